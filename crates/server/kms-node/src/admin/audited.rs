//! What operators do and what they were refused, in the audit log (invariant G3).

use kms_admin::{AdminError, admin_messages as pb};
use kms_audit::{Event, Record, UserIdentity};
use kms_engine::entropy::OsEntropy;
use kms_types::Entropy;
use serde_json::Value;

use super::{Admin, Reply};
use crate::region::denials::operator_denials;

/// What an answer to an operator says of itself.
pub(super) trait Answer {
    /// Why all or a part of what was asked for was not done, if so.
    fn refusal(&self) -> Option<String> {
        None
    }
}

impl Answer for pb::ChangeReply {}
impl Answer for pb::RegionInviteReply {}
impl Answer for pb::ClockReply {}
impl Answer for pb::UpgradeReply {}

impl Answer for pb::RegionPromoteReply {
    fn refusal(&self) -> Option<String> {
        let refused = || self.keys.iter().filter(|key| !key.promoted);
        let first = refused().next()?;
        let count = refused().count();
        let all = self.keys.len();
        Some(format!(
            "{count} of {all} keys not promoted; the first is {}: {}",
            first.key, first.detail
        ))
    }
}

impl Admin {
    /// Carries out a command between two records: one before, without which it is not begun, and
    /// one after it if it was refused or its outcome is not known. What makes no sense is recorded
    /// as well: somebody may be trying.
    pub(super) async fn audited<T: Answer>(
        &self,
        command: &'static str,
        parameters: Value,
        work: impl Future<Output = Reply<T>>,
    ) -> Reply<T> {
        self.catch_up().await?;
        self.group.refresh_time().await;
        let applied = self.startup_records.apply_orders().await;
        applied.map_err(|error| AdminError::Unavailable(error.to_string()))?;
        self.record(command, parameters.clone(), None).await?;
        let reply = work.await;
        // An answer may hold a refusal as well: two of ten keys, for instance, were not promoted.
        let refusal = match &reply {
            Ok(answer) => answer.refusal().map(|reason| ("Refused", reason)),
            Err(error) => Some((code(error), error.to_string())),
        };
        if let Some((code, reason)) = refusal {
            self.record(command, parameters, Some((code, &reason)))
                .await?;
        }
        reply
    }

    /// The caller was admitted before the catch-up, which may bring its revocation. Without a
    /// quorum the wait ends, because a node must still be unlocked then.
    async fn catch_up(&self) -> Reply<()> {
        let denials = || operator_denials(&self.group.applied().state);
        let before = denials();
        if self.readiness.catch_up.start_if_due()
            && self.readiness.until_checked().await
            && denials() != before
        {
            let why = "an operator was revoked while this node was away: repeat the command";
            return Err(AdminError::Unavailable(why.into()));
        }
        Ok(())
    }

    async fn record(
        &self,
        command: &'static str,
        parameters: Value,
        refusal: Option<(&str, &str)>,
    ) -> Reply<()> {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let now = self.group.record_time();
        let identity = UserIdentity::service("operator.meridian.internal");
        let event = Event::Operator(command);
        let record = Record::builder(event, identity, now, &self.config.region, entropy.array())
            .request_parameters(parameters);
        let record = match refusal {
            Some((code, reason)) => record.error(code, reason),
            None => record,
        };
        let written = self.audit.append(record.build()).await;
        written.map_err(|error| {
            AdminError::Unavailable(format!("the audit log cannot be written: {error}"))
        })
    }
}

fn code(error: &AdminError) -> &'static str {
    match error {
        AdminError::Invalid(_) | AdminError::NoSuchAlias(_) => "Invalid",
        AdminError::Refused(_) => "Refused",
        AdminError::NotLeader { .. } => "NotLeader",
        AdminError::Unavailable(_) => "Unavailable",
        AdminError::NotOperator(_) => "NotOperator",
        AdminError::Internal(_) => "Internal",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_is_refused_when_any_key_is() {
        let key = |key: &str, promoted| pb::PromotedKey {
            key: key.into(),
            promoted,
            detail: "why".into(),
        };
        let reply = pb::RegionPromoteReply {
            keys: vec![key("a", true), key("b", false), key("c", false)],
            ..Default::default()
        };
        assert_eq!(
            reply.refusal().unwrap(),
            "2 of 3 keys not promoted; the first is b: why"
        );
        assert_eq!(
            pb::RegionPromoteReply {
                keys: vec![key("a", true)],
                ..Default::default()
            }
            .refusal(),
            None
        );
    }
}
