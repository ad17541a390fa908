//! Stores the operator's order that lets a removed node sign backups again.

use kms_admin::{AdminError, admin_messages as pb, readmission};
use kms_region::OrderError;
use kms_state::{Command, SignedOrder, encode};
use serde_json::json;

use super::{Admin, Reply, audited::Answer, deployment::refused};

impl Answer for pb::ReadmitNodeReply {}

impl Admin {
    /// A request without an order only reads, and is not audited.
    pub(super) async fn take_readmission(
        &self,
        pb::ReadmitNodeRequest { node, order }: pb::ReadmitNodeRequest,
    ) -> Reply<pb::ReadmitNodeReply> {
        // Read before the member's key, so that a removal in between is not covered.
        let state = self.linearizable_state().await?;
        let key = self.group.member_key(node).await.ok_or_else(|| {
            AdminError::Refused(format!(
                "node {node} is not a member, or does not report its key"
            ))
        })?;
        let Some(order) = order.map(SignedOrder::from) else {
            let stored = state.readmission_order(&key);
            let is_current = stored.is_some_and(|order| readmission::covers(&state, &key, &order));
            let statement = state.readmission_to_sign(key).filter(|_| !is_current);
            let to_sign = statement.as_ref().map(encode);
            return Ok(pb::ReadmitNodeReply { to_sign });
        };
        let parameters = json!({ "node": node, "key": key.to_string() });
        self.audited("ReadmitNode", parameters, async {
            if !readmission::is_authentic(&state, &self.operators, &order) {
                return Err(refused(OrderError::Unsigned));
            }
            if !readmission::covers(&state, &key, &order) {
                return Err(refused(OrderError::Other));
            }
            self.change(Command::ReadmitNode { key, order }).await?;
            Ok(pb::ReadmitNodeReply::default())
        })
        .await
    }
}
