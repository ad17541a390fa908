//! Recognizes whether a secret is still the one that was stolen.
//!
//! Below feature level 8, a theft leaves a notice for each secret, and those stay in force at every
//! level. `kms-failover` judges the thefts that were reported by an order.

use kms_admin::OperatorOrders;
use kms_crypto::sigv4::{SigningSecret, beginning};
use kms_failover::risk::{
    exposure::{Distrust, NodeSecrets, exposes_material},
    secrets::{SecretEntry, SecretKind},
};
use kms_ops::iam;
use kms_region::OrderAuthority;
use kms_state::{Command, DeploymentFact, Notice, SignedOrder, State};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::access_keys::AccessKeys;

const NOTICES_PER_ENTRY: usize = 1_000;
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) type NamedNotice = (String, Notice);

pub(crate) fn recorded(state: &State) -> Vec<NamedNotice> {
    state
        .exposure_notices()
        .map(|(name, notice)| (name.clone(), notice.clone()))
        .collect()
}

pub(crate) fn commands(add: &[NamedNotice], remove: &[NamedNotice]) -> Vec<Command> {
    let command = |add: &[_], remove: &[_]| Command::ChangeNotices {
        add: add.to_vec(),
        remove: remove.to_vec(),
    };
    let added = add.chunks(NOTICES_PER_ENTRY).map(|it| command(it, &[]));
    added
        .chain(remove.chunks(NOTICES_PER_ENTRY).map(|it| command(&[], it)))
        .collect()
}

/// Looks up the signer of each acknowledgement among the revocations and the retired authorities.
fn distrusted_signers(state: &State) -> BTreeMap<Vec<u8>, Distrust> {
    let orders = state.deployment_orders().map(|(_, order)| order);
    let orders = orders.filter(|order| matches!(order.fact, DeploymentFact::Acknowledgement(_)));
    let by_signer = BTreeMap::from_iter(orders.map(|it| (&it.signed.certificate, &it.signed)));
    let distrust = |signed: &SignedOrder| {
        let mut retired = state
            .trust_root()
            .into_iter()
            .flat_map(|root| &root.retired);
        let certifies = |pem: &str| {
            OperatorOrders::from_pem(pem.as_bytes()).is_ok_and(|it| it.read(signed, None).is_some())
        };
        Distrust {
            revoked_at: kms_admin::signer_of(signed).and_then(|key| state.revoked_since(&key)),
            retired_at: retired.find(|(pem, _)| certifies(pem)).map(|(_, at)| *at),
        }
    };
    by_signer
        .into_iter()
        .map(|(signer, signed)| (signer.clone(), distrust(signed)))
        .collect()
}

impl AccessKeys {
    pub(crate) fn node_secrets(&self, state: &State, has_issuer: bool) -> NodeSecrets {
        let mut in_file = self.configured.secrets();
        in_file.retain(|secret| self.standing(state, secret).is_accepted());
        let works = |id: &&String| {
            state.identity().access_key_secret(id).is_some()
                || in_file.iter().any(|secret| secret.id == *id)
        };
        let is_revived = |id: &&String| {
            let stored = self.with_env(|env| iam::access_key_signer(state, env, id));
            stored.is_some_and(|secret| state.identity().is_retired_secret(id, &secret))
        };
        NodeSecrets {
            credentials: self.configured.ids().filter(works).cloned().collect(),
            revived: self.configured.ids().filter(is_revived).cloned().collect(),
            has_issuer,
            distrusted: distrusted_signers(state),
        }
    }

    /// Returns a notice for each of the Region's present secrets of one kind.
    pub(crate) fn current_secrets(&self, state: &State, entry: &SecretEntry) -> Vec<NamedNotice> {
        let notice = |id: &str, version, fingerprint| {
            let separator = if id.is_empty() { "" } else { ":" };
            (
                [entry.name, id].join(separator),
                Notice::Exposed {
                    version,
                    fingerprint,
                },
            )
        };
        let plain = |id: &str| notice(id, 0, Vec::new());
        let secrets = state.identity().access_key_secrets();
        let signing_key = state
            .own_verifying_key()
            .map_or(Vec::new(), |it| it.0.into());
        let domain = state.domain_versions().last().copied();
        match entry.kind {
            SecretKind::SigningKey => vec![notice("", 0, signing_key)],
            SecretKind::Issuer => vec![notice("", retired_authorities(state), Vec::new())],
            // The number of retirements that ends the exposure. Release 0.3.0 stores zero.
            SecretKind::Authority => vec![notice("", retired_authorities(state) + 1, Vec::new())],
            SecretKind::Operator | SecretKind::NodeKey | SecretKind::ApiCertificate => {
                vec![plain("")]
            }
            // A witness has none of the others.
            _ if domain.is_none() => Vec::new(),
            // The Region may already list the new root key, so the whole rekey is awaited.
            SecretKind::RootKey => vec![notice("", 0, signing_key)],
            SecretKind::DomainKey | SecretKind::KeyMaterial => {
                Vec::from_iter(domain.map(|it| notice("", it, Vec::new())))
            }
            SecretKind::AccessKey => secrets
                .filter(|it| state.identity().access_key(&it.id).is_some())
                .map(|it| plain(&it.id))
                .collect(),
            SecretKind::Credential => {
                // Outside the home there are only keys for single days, and the last lasts longest.
                let day =
                    iam::access_key_day(state) + state.access_key_days_left().unwrap_or_default();
                self.configured
                    .ids()
                    .map(|id| notice(id, day, self.fingerprints(state, id, day).concat()))
                    .collect()
            }
            SecretKind::ThiefChanges
            | SecretKind::Sessions
            | SecretKind::External
            | SecretKind::OldData => vec![plain("")],
        }
    }

    /// Returns `false` only if this node can tell that the secret has been replaced.
    pub(crate) fn is_exposed(&self, state: &State, (name, notice): &NamedNotice) -> bool {
        let (
            Some((entry, id)),
            Notice::Exposed {
                version,
                fingerprint,
            },
        ) = (SecretEntry::parse(name), notice)
        else {
            return true;
        };
        let has_same_signing_key = state
            .own_verifying_key()
            .is_none_or(|it| *fingerprint == it.0);
        match entry.kind {
            SecretKind::Authority => {
                retired_authorities(state) < *version
                    || state.trust_root().is_none_or(|it| it.authorities.len() > 1)
            }
            SecretKind::Issuer => retired_authorities(state) <= *version,
            SecretKind::SigningKey => has_same_signing_key,
            SecretKind::RootKey => has_same_signing_key || state.root_keys().len() > 1,
            SecretKind::DomainKey => state.domain_versions().last() <= Some(version),
            SecretKind::KeyMaterial => exposes_material(state, *version),
            SecretKind::AccessKey => state.identity().access_key(id).is_some(),
            SecretKind::Credential => {
                let current = self.fingerprints(state, id, *version);
                let is_unknown = current.is_empty() || fingerprint.is_empty();
                self.configured.contains(id)
                    && (is_unknown
                        || current
                            .iter()
                            .any(|it| fingerprint.as_chunks().0.contains(it)))
            }
            SecretKind::Operator
            | SecretKind::NodeKey
            | SecretKind::ApiCertificate
            | SecretKind::ThiefChanges
            | SecretKind::Sessions
            | SecretKind::External
            | SecretKind::OldData => true,
        }
    }

    /// Covers the home's secret, and any in this node's configuration that it accepts.
    fn fingerprints(&self, state: &State, id: &str, day: u32) -> Vec<[u8; 32]> {
        let region = state.region().map_or("", |it| it.as_str());
        let own = self
            .configured
            .secrets()
            .into_iter()
            .filter(|it| it.id == id && self.standing(state, it).is_accepted());
        let own = own.map(|it| SigningSecret::whole(it.secret.to_owned().into()));
        let all = own.chain(self.with_env(|env| iam::access_key_signer(state, env, id)));
        all.filter_map(|it| {
            Some(
                it.request_key(beginning(day), region, "kms")?
                    .sign("exposed"),
            )
        })
        .collect()
    }

    /// Deletes the notices of replaced secrets. Runs until it is dropped.
    pub(super) async fn prune_exposures(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(PRUNE_INTERVAL).await;
            self.group.until_leader().await;
            let state = self.group.applied().state.clone();
            let mut notices = recorded(&state);
            // Another node may still be configured with a stolen credential, so its notice stays
            // for as long as its fingerprint can be derived.
            notices.retain(|it| matches!(it.1, Notice::Exposed { version, .. } if version <= iam::access_key_day(&state)));
            if notices.is_empty() {
                continue;
            }
            let keys = self.clone();
            let replaced = kms_raft::blocking(move || {
                notices.retain(|it| !keys.is_exposed(&state, it));
                notices
            });
            for command in commands(&[], &replaced.await.unwrap_or_default()) {
                if let Err(error) = self.group.propose(self.group.own_proposal(command)).await {
                    tracing::warn!(%error, "cannot delete the notices of replaced secrets");
                }
            }
        }
    }
}

fn retired_authorities(state: &State) -> u32 {
    let count = state.trust_root().map_or(0, |it| it.retired.len());
    count.try_into().unwrap_or(u32::MAX)
}
