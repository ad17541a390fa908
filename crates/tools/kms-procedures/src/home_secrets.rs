//! Gives a new identity home the secrets of the access keys, which only the former home could read.

use futures::future::LocalBoxFuture;
use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{NodeStatus, RegionPromoteRequest},
    deployment::DeploymentView,
    pins::PinnedClient,
};
use kms_crypto::{RecoveryKey, RecoveryPublic};
use kms_types::Region;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use crate::{ProcedureError, Remainder, failback};

const HOME_WAIT: Duration = Duration::from_secs(5);
const HOME_PAUSE: Duration = Duration::from_millis(50);

/// An opened recovery kit. Its keys stay on the operator's machine.
pub trait OpenedKit {
    /// Returns the public halves of the keys with which it recovers secrets.
    fn recipients(&self) -> Vec<RecoveryPublic>;

    /// Sends the home the secrets that it lacks, and returns the home's summary.
    fn restore_secrets(
        &self,
        home: PinnedClient,
    ) -> LocalBoxFuture<'_, Result<Option<String>, ProcedureError>>;
}

/// What the operator has brought.
pub enum HomeSecrets {
    /// Nothing, which is enough in a local cluster.
    None,
    /// The seed of the recovery key.
    RecoveryKey(Zeroizing<[u8; 32]>),
    /// The recovery kit.
    Kit(Box<dyn OpenedKit>),
}

impl HomeSecrets {
    /// Returns `true` if this, or the node itself, opens the secrets in its identity records.
    pub(crate) async fn is_sufficient(
        &self,
        access: &Access,
        node: &mut AdminClient,
    ) -> Result<bool, ProcedureError> {
        let wanted = DeploymentView::of(node).await?.reply.recovery_key;
        Ok(access.local().is_some() || self.has_key(&wanted))
    }

    fn has_key(&self, id: &str) -> bool {
        let recipients = match self {
            Self::None => Vec::new(),
            Self::RecoveryKey(seed) => {
                Vec::from_iter(RecoveryKey::from_seed(seed).map(|key| key.public().clone()))
            }
            Self::Kit(kit) => kit.recipients(),
        };
        recipients.iter().any(|it| it.id().to_string() == id)
    }

    /// Does nothing unless `node`, which leads `region`, is the identity home. Updates `summary`,
    /// and returns what the home still lacks.
    pub(crate) async fn hand_over(
        &self,
        access: &Access,
        region: &Region,
        node: &mut AdminClient,
        summary: &mut String,
    ) -> Result<Option<Remainder>, ProcedureError> {
        let status = node.status(Default::default()).await?;
        if status.identity_home != status.region {
            return Ok(None);
        }
        // First, because the home names a newer key once it has the secrets.
        let has_source = self.is_sufficient(access, node).await?;
        let restored = match self {
            Self::None => None,
            Self::RecoveryKey(seed) => {
                let request = RegionPromoteRequest {
                    recovery_key: seed.to_vec(),
                    ..failback::request(&status.region, &[])
                };
                let mut home = PinnedClient::new(access, region, node).await?;
                Some(home.region_promote(request).await?.access_keys)
            }
            Self::Kit(kit) => {
                let home = PinnedClient::new(access, region, node).await?;
                kit.restore_secrets(home).await?
            }
        };
        if let Some(restored) = restored {
            *summary = restored;
        }
        let status = node.status(Default::default()).await?;
        Ok(lacking(status, has_source))
    }
}

/// Waits until a Region that should be the identity home knows that, as it must to change IAM.
pub(crate) async fn await_home(
    node: &mut AdminClient,
) -> Result<Option<Remainder>, ProcedureError> {
    let deadline = Instant::now() + HOME_WAIT;
    loop {
        let status = node.status(Default::default()).await?;
        if status.identity_home == status.region {
            return Ok(None);
        } else if Instant::now() >= deadline {
            return Ok(Some(Remainder::NotHome(status.region)));
        }
        sleep(HOME_PAUSE).await;
    }
}

fn lacking(home: NodeStatus, has_source: bool) -> Option<Remainder> {
    match home.access_keys_without_secret {
        Some(0) => None,
        Some(count) => Some(Remainder::SecretsMissing {
            home: home.region,
            count,
        }),
        None if has_source => None,
        None => Some(Remainder::Unchecked {
            what: format!("{} has the secrets of the access keys", home.region),
            why: "it runs an earlier release; repeat the command with the present --kit".into(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_present_recovery_key_opens_the_secrets() {
        let key = |byte| Zeroizing::new([byte; 32]);
        let id = RecoveryKey::from_seed(&key(1)).unwrap().public().id();
        assert!(HomeSecrets::RecoveryKey(key(1)).has_key(&id.to_string()));
        assert!(!HomeSecrets::RecoveryKey(key(2)).has_key(&id.to_string()));
        assert!(!HomeSecrets::RecoveryKey(key(1)).has_key(""));
        assert!(!HomeSecrets::None.has_key(""));
    }

    #[test]
    fn a_home_that_cannot_count_its_secrets_is_unchecked_without_a_source() {
        let result = |count, has_source| {
            let status = NodeStatus {
                access_keys_without_secret: count,
                ..NodeStatus::default()
            };
            Remainder::conclude(lacking(status, has_source).as_slice())
        };
        use kms_os::verdict::CheckError::{Failed, Skipped};
        assert_eq!(result(Some(0), false), Ok(()));
        assert!(matches!(result(Some(1), true), Err(Failed(_))));
        assert!(matches!(result(None, false), Err(Skipped(_))));
    }
}
