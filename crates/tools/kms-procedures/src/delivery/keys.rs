//! Replaces a Region's root key, its signing key or both, in one run.
//!
//! The job saves the new keys, gives them to the members, and only then lets the Region use them.

mod plan;

use futures::future::join_all;
use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{NodeStatus, RegionRekeyRequest, RetireRootKeysRequest},
    delivery::{Delivery, are_enough},
};
use kms_crypto::RootKey;
use kms_os::{
    file::{replace_private, secret_dir},
    system::OsEntropy,
};
use kms_rootkey::{Recipients, RootKeys, Seal};
use kms_types::{NodeId, Region};
use std::{collections::BTreeSet, path::Path};

use self::plan::KeyPlan;
pub(super) use self::plan::KeyRun;
use super::{
    Addressee, failure,
    saved::{RegionKeys, SavedRootKey, SavedSecrets, root_name, signing_name},
};
use crate::{
    ChangeReport, KeyError, ProcedureError, Remainder, files,
    kit::{Kit, draw_seed},
    pins::parse_region,
    rekey::{self, NewKeys},
    root_key::{retire::retire_when_enrolled, rotate_domain_key},
    serving::leader_status,
    thefts::Exposures,
};

/// What the operator asks for.
pub struct KeyDelivery<'a> {
    /// The deployment.
    pub access: &'a Access,
    /// The Region; by default the first.
    pub region: Option<&'a Region>,
    /// Signs the deliveries.
    pub kit: &'a Kit,
    /// Keeps the new keys.
    pub saved: &'a SavedSecrets,
    /// The keys to replace.
    pub change: KeyChange<'a>,
}

/// The keys that a job replaces. A new root key comes with a new domain key.
#[derive(Clone, Copy)]
pub enum KeyChange<'a> {
    /// The root key.
    RootKey,
    /// The root key, by one that only these recipients open.
    Seal {
        /// The passphrase, the number of shares and the tokens.
        recipients: &'a Recipients,
        /// The directory for the shares.
        output: Option<&'a Path>,
    },
    /// The signing key, which ends the Region's sessions.
    SigningKey,
    /// Both.
    Rekey,
    /// Both, once for the theft of this name. A majority of the members is enough.
    AfterTheft(&'a str),
}

impl KeyDelivery<'_> {
    /// Runs the job, or finishes an interrupted one. The caller has had the end of the sessions
    /// confirmed.
    pub async fn run(&self) -> Result<ChangeReport, ProcedureError> {
        let Self {
            access,
            kit,
            change,
            ..
        } = *self;
        let before = leader_status(access, self.region).await?;
        let region = parse_region(&before.region)?;
        let _lock = self.saved.lock(region.as_str())?;
        if !change.has_signing_key() && before.root_keys.is_empty() {
            return Err(KeyError::Witness(region).into());
        }
        if !change.is_after_theft() {
            (Exposures::recorded(access).await).check_may_get_secrets(&region)?;
        }
        let mut keys = self.saved.of_region(&region)?;
        // The operator may have copied the keys of an earlier run to a node that cannot store them.
        let is_served = |node: &NodeStatus| {
            change.is_after_theft()
                && keys.finished.contains(&change.name())
                && matches!(keys.lacked_by(node, &before, &change.name()), Ok(None))
        };
        let (mut nodes, mut failures) =
            Addressee::of_region(access, kit, &before, is_served).await?;
        for node in nodes.extract_if(.., |it| it.status.needs_unlock) {
            failures.push(failure(&before, node.status.node, &KeyError::Locked));
        }
        let clear =
            change.unsealed_to_skip(&before, &Vec::from_iter(nodes.iter().map(|it| &it.status)));
        for node in nodes.extract_if(.., |it| clear.contains(&it.status.node)) {
            failures.push(failure(&before, node.status.node, &KeyError::PartlySealed));
        }
        self.check_served(&before, &nodes, &failures)?;

        self.prepare(&mut keys, &before, &region)?;
        failures.extend(self.deliver(&mut keys, &before, &mut nodes).await);
        self.saved.write(region.as_str(), &keys)?;
        self.check_served(&before, &nodes, &failures)?;
        let mut report = ChangeReport::default();
        if let Some(run) = keys.run.take_if(|run| run.name == change.name()) {
            report.steps = self.switch(&region, &before, &run, &keys).await?;
            keys.finished
                .retain(|name| run.seal.is_none() || !name.starts_with("seal "));
            keys.finished.insert(run.name);
            keys.root_keys
                .truncate(if run.has_root_key { 1 } else { usize::MAX });
            self.saved.write(region.as_str(), &keys)?;
        }
        if !failures.is_empty() {
            report.remainders.push(Remainder::NotServed(failures));
        }
        Ok(report)
    }

    /// The leader makes the changes, so it must have the keys itself.
    fn check_served(
        &self,
        leader: &NodeStatus,
        served: &[Addressee],
        failures: &[String],
    ) -> Result<(), KeyError> {
        let has = |node: NodeId| served.iter().any(|it| it.status.node == node);
        match has(leader.node) && are_enough(&leader.members, self.change.is_after_theft(), has) {
            true => Ok(()),
            false => Err(KeyError::NotDelivered(failures.to_vec())),
        }
    }

    /// Saves new keys, unless an earlier run has, and writes their shares.
    fn prepare(
        &self,
        keys: &mut RegionKeys,
        status: &NodeStatus,
        region: &Region,
    ) -> Result<(), ProcedureError> {
        let change = self.change;
        let pins = self.access.operator().pins().get().of(region);
        let members = BTreeSet::from_iter(pins.values().map(|it| it.key().to_string()));
        let output = change.share_directory();
        let is_once = change.is_after_theft();
        if KeyPlan::new(keys, &change.name(), is_once, &members, status) == KeyPlan::NewKeys {
            if let Some(dir) = output.filter(|dir| files::require_empty(dir).is_err()) {
                return Err(match keys.finished.contains(&change.name()) {
                    true => KeyError::SealedForShares(dir.to_owned()).into(),
                    false => ProcedureError::OutputExists(dir.to_owned()),
                });
            }
            keys.keep_used(status);
            let mut run = KeyRun::new(change, members, status);
            if run.has_root_key {
                let key = draw_seed();
                if let KeyChange::Seal { recipients, .. } = change {
                    let new = RootKeys::one(RootKey::from_bytes(key.clone()));
                    let path = Path::new("root.key");
                    let (seal, shares) = Seal::new(&new, recipients, path, &mut OsEntropy)?;
                    run.seal = Some(seal);
                    run.shares = shares.iter().map(|share| share.to_text()).collect();
                }
                let is_sealed = run.seal.is_some() || status.is_root_key_sealed == Some(true);
                let sealed = is_sealed.then(String::new);
                keys.root_keys.insert(0, SavedRootKey { key, sealed });
            }
            if run.has_signing_key {
                keys.signing_keys.insert(0, draw_seed());
            }
            keys.run = Some(run);
            self.saved.write(region.as_str(), keys)?;
        }
        let run = keys.run.as_ref().filter(|run| run.name == change.name());
        if let Some((dir, run)) = output.zip(run) {
            secret_dir(dir)?;
            for (number, share) in (1..=u8::MAX).zip(&run.shares) {
                replace_private(&dir.join(format!("{number}.share")), share.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Leaves in `nodes` those that have the keys, and says why the others do not.
    async fn deliver(
        &self,
        keys: &mut RegionKeys,
        leader: &NodeStatus,
        nodes: &mut Vec<Addressee>,
    ) -> Vec<String> {
        let name = self.change.name();
        let sent = nodes.iter_mut().map(async |node| {
            match keys.lacked_by(&node.status, leader, &name)? {
                Some(delivery) => Ok(node.send(self.kit, &delivery).await?.sealed_root_key),
                None => Ok(String::new()),
            }
        });
        let results: Vec<Result<_, ProcedureError>> = join_all(sent).await;
        let is_new = keys
            .run
            .as_ref()
            .is_some_and(|it| it.name == name && it.has_root_key);
        let mut failures = Vec::new();
        for (node, result) in std::mem::take(nodes).into_iter().zip(results) {
            match result {
                Ok(sealed) => {
                    if let Some(new) = keys.root_keys.first_mut().filter(|_| is_new) {
                        new.sealed = Some(sealed)
                            .filter(|it| !it.is_empty())
                            .or(new.sealed.take());
                    }
                    nodes.push(node);
                }
                Err(error) => failures.push(failure(leader, node.status.node, &error)),
            }
        }
        failures
    }

    /// Lets the Region use the new keys, and checks that it uses no others.
    async fn switch(
        &self,
        region: &Region,
        before: &NodeStatus,
        run: &KeyRun,
        keys: &RegionKeys,
    ) -> Result<Vec<String>, ProcedureError> {
        let access = self.access;
        let mut steps = Vec::new();
        let signing_key = keys.signing_keys.first().filter(|_| run.has_signing_key);
        let root_key = keys.root_keys.first().filter(|_| run.has_root_key);
        if let Some(key) = signing_key {
            let recorded = Exposures::recorded(access).await;
            let request = RegionRekeyRequest {
                region: region.to_string(),
                confirmation: region.to_string(),
                verifying_key: signing_name(key),
                stolen_credentials_replaced: recorded.are_credentials_replaced(),
                ..Default::default()
            };
            let rekey =
                async |leader: &mut AdminClient| Ok(leader.region_rekey(request.clone()).await?);
            steps.push(access.command(Some(region), rekey).await?.summary);
        }
        if let Some(SavedRootKey { key, .. }) = root_key {
            let request = RetireRootKeysRequest {
                keep: root_name(key),
                accepts_majority: self.change.is_after_theft(),
                enroll: false,
            };
            steps.push(
                retire_when_enrolled(access, Some(region), request)
                    .await?
                    .summary,
            );
            // Older log entries hold the present domain key under the retired root keys.
            steps.push(rotate_domain_key(access, Some(region)).await?);
        }
        let next = NewKeys {
            root_key: root_key.map(|it| RootKey::from_bytes(it.key.clone()).recipient()),
            signing_key: signing_key.map_or(before.known_signing_key.clone(), signing_name),
            predate_theft: false,
        };
        rekey::verify(before, &leader_status(access, Some(region)).await?, &next)?;
        Ok(steps)
    }
}

impl RegionKeys {
    /// Returns what a member needs: the keys of the job `name`, or else those that are in use.
    fn lacked_by(
        &self,
        node: &NodeStatus,
        leader: &NodeStatus,
        name: &str,
    ) -> Result<Option<Delivery>, KeyError> {
        let run = self.run.as_ref().filter(|run| run.name == name);
        let has_root_key = run.map_or_else(
            || !leader.root_keys.is_empty() && !leader.root_keys.contains(&node.own_root_key),
            |run| run.has_root_key,
        );
        let has_signing_key = run.map_or_else(
            || !node.signing_keys.contains(&leader.known_signing_key),
            |run| run.has_signing_key,
        );
        let is_wanted = |position: usize, is_used: bool| is_used || run.is_some() && position == 0;
        let root = self.root_keys.iter().map(|it| &it.key).enumerate();
        let root =
            root.filter(|(at, key)| is_wanted(*at, leader.root_keys.contains(&root_name(key))));
        let root = Vec::from_iter(root.filter(|_| has_root_key).map(|it| it.1.clone()));
        let signing = self.signing_keys.iter().enumerate();
        let signing = signing
            .filter(|(at, key)| is_wanted(*at, leader.known_signing_key == signing_name(key)));
        let signing = Vec::from_iter(signing.filter(|_| has_signing_key).map(|it| it.1.clone()));
        if has_root_key && root.is_empty() || has_signing_key && signing.is_empty() {
            return Err(KeyError::NotSaved);
        }
        let seal = run.and_then(|run| run.seal.clone());
        Ok((has_root_key || has_signing_key).then_some(Delivery::Keys {
            root,
            seal,
            signing,
        }))
    }
}
