//! Regions without nodes: real states, each changed together with its model.

use kms_crypto::{
    DomainKey, KeyMaterial, KeyPin, RootKey, VerifyingKey, WrappedDomainKey, commitment,
    material_id,
};
use kms_node::backup::{Authenticity, about};
use kms_raft::{Applied, Peer};
use kms_state::{
    iam::{AccessKey, AccessKeyOwner, AccessKeyStatus},
    *,
};
use kms_types::*;
use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};
use std::collections::BTreeSet;

use super::model::{Content, ModelKey, Timeline};
use crate::{
    candidate::{Candidate, Origin},
    recovered::{Recovered, apply},
};

const PROFILE: &str =
    r#"{"settings": {"credential": [{"access_key_id": "ROOT", "account": "111122223333"}]}}"#;
const DENY: &str =
    r#"{"Effect": "Deny", "Principal": "*", "Action": "kms:Decrypt", "Resource": "*"}"#;

pub(super) struct Dice(pub(super) StdRng);

impl Entropy for Dice {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }
}

impl Dice {
    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0.random_range(0..limit)
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T>(&mut self, among: impl IntoIterator<Item = T>) -> Option<T> {
        among.into_iter().choose(&mut self.0)
    }

    /// Hosts disagree by up to ten days.
    pub(super) fn clock(&mut self) -> Timestamp {
        Timestamp::from_millis(1_800_000_000_000 + self.below(864_000_000) as u64)
    }

    pub(super) fn voter(&mut self) -> Voter {
        Voter {
            incarnation: Incarnation::from_random(self.0.random()),
            verifying_key: VerifyingKey(self.0.random()),
            role: RegionRole::Data,
        }
    }

    pub(super) fn material(&mut self) -> KeyMaterial {
        KeyMaterial::generate(KeySpec::SymmetricDefault, self).unwrap()
    }
}

pub(super) fn root_key() -> RootKey {
    RootKey::from_bytes([7; 32].into())
}

pub(super) fn deployment() -> DeploymentId {
    DeploymentId::from_random([1; 16])
}

fn account() -> AccountId {
    "111122223333".parse().unwrap()
}

pub(super) fn policy(has_deny: bool) -> KeyPolicy {
    let default = kms_ops::default_policy(account());
    match has_deny {
        true => default.replacen('[', &format!("[{DENY},"), 1).into(),
        false => default.into(),
    }
}

/// One Region at one moment. A clone is a backup.
#[derive(Clone)]
pub(super) struct Site {
    pub(super) state: State,
    pub(super) index: u64,
    pub(super) node_key: KeyPin,
    pub(super) model: Timeline,
}

impl Site {
    pub(super) fn region(&self) -> &Region {
        self.state.region().unwrap()
    }

    pub(super) fn name(&self) -> String {
        format!("<{} {}>", self.region(), self.model.branch)
    }

    pub(super) fn is_signed(&self) -> bool {
        self.state.level().number() >= 7
    }

    pub(super) fn run(&mut self, command: Command) {
        apply(&mut self.state, &mut self.index, command);
    }

    pub(super) fn start(&mut self, dice: &mut Dice) {
        let leadership = LeadershipId(dice.0.random());
        self.run(Command::BeginLeadership { leadership });
        self.run(Command::Tick { now: dice.clock() });
        self.node_key = KeyPin::of(&leadership.0);
    }

    fn domain_key(&self) -> DomainKey {
        let wrapped: &WrappedDomainKey = self.state.domain_keys().next().unwrap();
        root_key().unwrap_domain_key(wrapped).unwrap()
    }

    pub(super) fn candidate(&self) -> Candidate {
        let host = format!(
            "10.0.{}.{}",
            self.model.branch,
            self.region().as_str().as_bytes()[0]
        );
        let peer = Peer {
            cluster: format!("{host}:9101"),
            api: format!("{host}:8101"),
            key: Some(self.node_key),
            ..Peer::default()
        };
        let applied = Applied::alone(1, peer, self.index, self.state.clone());
        let mut data = Recovered::new(
            about(&applied, None, None).unwrap(),
            applied,
            [self.domain_key()],
        );
        data.authenticity = match self.is_signed() {
            true => Authenticity::Signed {
                node: self.node_key,
                authority: Some(String::new()),
            },
            false => Authenticity::Unsigned,
        };
        Candidate {
            name: self.name(),
            origin: Origin::Backup,
            data,
        }
    }

    /// Returns what a client would find. Panics if a listed material does not unwrap.
    pub(super) fn observe(&self) -> Content {
        let state = &self.state;
        let data = self.candidate().data;
        let keys = state.keys().map(|key| {
            let materials: BTreeSet<_> = key.materials.iter().map(|it| it.id).collect();
            assert!(
                materials
                    .iter()
                    .all(|id| data.material(&key.id, id).is_some())
            );
            assert!([policy(false), policy(true)].contains(&key.policy));
            let shown = key.state(self.region());
            assert!(
                matches!(shown, KeyState::Enabled | KeyState::Disabled),
                "{shown}"
            );
            let grants = state.grants_of(key.id, None);
            let found = ModelKey {
                materials,
                current: key.current,
                is_disabled: shown == KeyState::Disabled,
                has_deny: key.policy.document().contains("Deny"),
                grants: grants
                    .map(|it| it.terms.name.as_ref().unwrap().parse().unwrap())
                    .collect(),
            };
            (key.id, found)
        });
        let stops = state.stop_orders_after(0).map(|(_, it)| {
            (
                (it.restriction.key, it.restriction.nonce),
                it.stage == RestrictionStage::Lifted,
            )
        });
        let access_keys = state.identity().all().filter_map(|it| match &it.record {
            IdentityRecord::AccessKey(key) => Some(key.id.clone()),
            _ => None,
        });
        let destroyed = self.model.now().destroyed.iter().copied();
        Content {
            keys: keys.collect(),
            destroyed: destroyed.filter(|it| state.is_taken(it)).collect(),
            stops: stops.collect(),
            access_keys: access_keys.collect(),
        }
    }

    fn wrap(&self, key: KeyId, material: &KeyMaterial, dice: &mut Dice) -> NewMaterial {
        let id = material_id(&key, material);
        NewMaterial {
            id,
            commitment: commitment(&key, material),
            public_key: None,
            wrapped: self.domain_key().wrap(&key, &id, material, dice),
        }
    }

    fn change_key(&mut self, key: KeyId, command: Command, change: impl FnOnce(&mut ModelKey)) {
        self.run(command);
        self.model
            .change(|it| change(it.keys.entry(key).or_default()));
    }

    fn add_material(&mut self, key: KeyId, id: MaterialId, command: Command) {
        self.change_key(key, command, |it| {
            it.materials.insert(id);
            it.current = Some(id);
        });
    }

    pub(super) fn set_deny(&mut self, key: KeyId, has_deny: bool) {
        let policy = policy(has_deny);
        self.change_key(key, Command::PutPolicy { key, policy }, |it| {
            it.has_deny = has_deny
        });
    }

    pub(super) fn set_disabled(&mut self, key: KeyId, is_disabled: bool) {
        let enablement = [Enablement::Enabled, Enablement::Disabled][usize::from(is_disabled)];
        let command = Command::SetEnablement { key, enablement };
        self.change_key(key, command, |it| it.is_disabled = is_disabled);
    }

    fn toggle_grant(&mut self, key: KeyId, number: u8) {
        let grant = format!("{number:064x}").parse().unwrap();
        let terms = GrantTerms {
            name: Some(number.to_string()),
            issuing_account: account(),
            grantee: GrantPrincipal::Service("s3.amazonaws.com".parse().unwrap()),
            retiring: None,
            operations: [GrantOperation::Decrypt].into(),
            constraints: GrantConstraints::default(),
        };
        let command = match self.state.grant(&key, &grant) {
            Some(_) => Command::RevokeGrant { key, grant },
            None => Command::CreateGrant(Box::new(CreateGrant {
                key,
                grant,
                terms,
                most_grants: 99,
            })),
        };
        self.change_key(key, command, |it| it.grants = &it.grants ^ &[number].into());
    }

    pub(super) fn destroy(&mut self, key: KeyId) {
        self.run(Command::ScheduleDeletion {
            key,
            window_days: 7,
        });
        let now = self.state.latest_time().plus_days(8);
        self.run(Command::Tick { now });
        self.run(Command::DestroyKey { key });
        self.model.change(|it| {
            it.keys.remove(&key);
            it.destroyed.insert(key);
        });
    }

    pub(super) fn order_stop(&mut self, (key, nonce): (KeyId, u64), is_lifted: bool) {
        let restriction = Restriction {
            key,
            number: 1,
            nonce,
            kind: RestrictionKind::Stop,
        };
        let stage = [RestrictionStage::Imposed, RestrictionStage::Lifted][usize::from(is_lifted)];
        let action = kms_region::OrderedAction::Restrict { restriction, stage };
        let order = kms_admin::deployment::order(deployment(), self.region(), action).encode();
        let signed = SignedOrder {
            order,
            certificate: Vec::new(),
            signature: Vec::new(),
        };
        let orders = vec![StopOrder {
            restriction,
            stage,
            signed,
        }];
        self.run(Command::ApplyStopOrders { orders });
        self.model
            .change(|it| it.stops.extend([((key, nonce), is_lifted)]));
    }

    pub(super) fn order(&mut self, fact: DeploymentFact) {
        let action = kms_region::OrderedAction::Deployment(fact);
        let signed = SignedOrder {
            order: kms_admin::deployment::order(deployment(), self.region(), action).encode(),
            certificate: Vec::new(),
            signature: Vec::new(),
        };
        let verified =
            kms_region::deployment_orders::verify(&self.state, &super::AnyOperator, &[signed]);
        self.run(Command::ApplyDeploymentOrders {
            orders: verified.orders,
            revoked: [].into(),
        });
    }

    pub(super) fn toggle_access_key(&mut self, id: &str) {
        let mut change = IdentityChange::default();
        match self.state.identity().access_key(id) {
            Some(_) => change.deletes.push(IdentityKey::AccessKey(id.into())),
            None => change.puts.push(IdentityRecord::AccessKey(AccessKey {
                id: id.into(),
                account: account(),
                owner: AccessKeyOwner::Root,
                sealed_secret: Vec::new(),
                status: AccessKeyStatus::Active,
                created_at: Timestamp::default(),
            })),
        }
        self.state.amend_identity(&change).unwrap();
        self.index += 1;
        self.model
            .change(|it| it.access_keys = &it.access_keys ^ &[id.into()].into());
    }
}

/// Founds a deployment of up to three Regions.
pub(super) fn found(regions: usize, level: u32, dice: &mut Dice) -> Vec<Site> {
    let names = ["ap-south-1", "eu-west-1", "us-east-1"]
        .into_iter()
        .take(regions);
    let directory = Directory::first(
        names
            .map(|it| (it.parse().unwrap(), dice.voter()))
            .collect(),
    );
    let epoch = directory.voters.keys().next().map(|it| Epoch {
        counter: 1,
        region: it.clone(),
    });
    let sites = directory.voters.iter().map(|(region, voter)| {
        let model = Timeline {
            versions: vec![Default::default()],
            ..Timeline::default()
        };
        let mut site = Site {
            state: State::new(),
            index: 0,
            node_key: KeyPin::of(&[]),
            model,
        };
        site.run(Command::Bootstrap {
            deployment: deployment(),
            region: region.clone(),
            incarnation: voter.incarnation,
            directory: directory.clone(),
            domain_keys: vec![root_key().wrap_domain_key(&DomainKey::generate(1, dice), dice)],
            clock: RegionClock::Real,
            level: level.into(),
            identity_key: None,
        });
        site.start(dice);
        site.run(Command::RecordProfile {
            text: PROFILE.into(),
        });
        let position = Position {
            epoch: epoch.clone(),
            sequence: 1,
        };
        let copy = IdentityCopy {
            position,
            part: 0,
            parts: 1,
            records: Vec::new(),
        };
        site.run(Command::ReplaceIdentity(Box::new(copy)));
        site
    });
    sites.collect()
}

pub(super) fn create_key(sites: &mut [Site], at: usize, kind: KeyIdKind, dice: &mut Dice) -> KeyId {
    let key = KeyId::from_random(kind, dice.0.random());
    let material = dice.material();
    let new = sites[at].wrap(key, &material, dice);
    let create = CreateKey {
        policy: policy(false),
        ..CreateKey::symmetric(account(), key, new.clone())
    };
    sites[at].add_material(key, new.id, Command::CreateKey(Box::new(create)));
    if key.is_multi_region() {
        share(sites, at, key, &material, dice);
    }
    key
}

/// Makes a material current in all Regions, as the Region protocol would.
pub(super) fn share(
    sites: &mut [Site],
    at: usize,
    id: KeyId,
    material: &KeyMaterial,
    dice: &mut Dice,
) {
    let original = sites[at].state.key(&id).unwrap().clone();
    let mut record = ControlRecord::clone(sites[at].state.committed(&id).unwrap());
    let new = sites[at].wrap(id, material, dice);
    record.version = record.version.next();
    record.members = sites
        .iter()
        .map(|it| (it.region().clone(), Membership::Active))
        .collect();
    if record.current.replace(new.id) != Some(new.id) {
        let first = record.materials[0].clone();
        record.materials.push(MaterialInfo {
            id: new.id,
            commitment: new.commitment,
            ..first
        });
    }
    for site in sites {
        let mut key = Key::clone(site.state.key(&id).unwrap_or(&original));
        key.held
            .insert(new.id, site.wrap(id, material, dice).wrapped);
        site.state.recover_key(key);
        site.add_material(
            id,
            new.id,
            Command::CommitRecords {
                records: vec![record.clone()],
            },
        );
    }
}

/// Does one thing that users do.
pub(super) fn use_once(sites: &mut [Site], dice: &mut Dice) {
    let at = dice.below(sites.len());
    let now = sites[at].model.now().clone();
    let Some((&key, known)) = dice.pick(&now.keys).filter(|_| !dice.one_in(7)) else {
        let kind = [KeyIdKind::SingleRegion, KeyIdKind::MultiRegion][dice.below(2)];
        create_key(sites, at, kind, dice);
        return;
    };
    let site = &mut sites[at];
    match dice.below(11) {
        0 if key.is_multi_region() => share(sites, at, key, &dice.material(), dice),
        0 if !known.is_disabled => {
            let material = site.wrap(key, &dice.material(), dice);
            let id = material.id;
            let trigger = RotationType::OnDemand;
            site.add_material(
                key,
                id,
                Command::Rotate {
                    key,
                    material,
                    trigger,
                    most_on_demand: 99,
                },
            );
        }
        1 | 2 => site.set_disabled(key, !known.is_disabled),
        3 => site.set_deny(key, !known.has_deny),
        4 | 5 if !known.is_disabled => site.toggle_grant(
            key,
            known.grants.first().copied().unwrap_or(dice.0.random()),
        ),
        6 if !key.is_multi_region() => site.destroy(key),
        7 => {
            let lifted = dice
                .pick(now.stops.keys().copied())
                .filter(|_| dice.one_in(2));
            let stop = lifted.unwrap_or((key, dice.0.random()));
            sites
                .iter_mut()
                .for_each(|it| it.order_stop(stop, lifted.is_some()));
        }
        8 | 9 => {
            let deleted = dice
                .pick(now.access_keys.clone())
                .filter(|_| dice.one_in(2));
            let id = deleted.unwrap_or(format!("AKIA{}", dice.0.random::<u64>()));
            sites.iter_mut().for_each(|it| it.toggle_access_key(&id));
        }
        _ => {
            let description = dice.below(99).to_string();
            site.change_key(key, Command::SetDescription { key, description }, |_| {});
        }
    }
}
