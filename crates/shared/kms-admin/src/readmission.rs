//! The operator's order that lets a removed node sign backups again (docs/adr/0035-backups.md).

use kms_crypto::KeyPin;
use kms_region::{Order, OrderAuthority, OrderedAction};
use kms_state::{Level, SignedOrder, State, decode};
use kms_types::NodeId;

use crate::{
    AdminClient, OperatorError, OperatorOrders, admin_messages as messages,
    deployment::{DeploymentView, unreadable},
};

/// Signs a member's readmission, unless its Region has a current one or cannot store one yet.
/// Returns the Region's feature level.
///
/// A node that seems new gets one too, because a removal below level 8 leaves no lasting record.
pub async fn sign(leader: &mut AdminClient, node: NodeId) -> Result<Level, OperatorError> {
    let status = leader.status(messages::StatusRequest::default()).await?;
    let level = Level::from(status.level);
    if level < Level::READMISSIONS {
        return Ok(level);
    }
    let request = |order| messages::ReadmitNodeRequest { node, order };
    if let Some(statement) = leader.readmit_node(request(None)).await?.to_sign {
        let action = OrderedAction::ReadmitNode(decode(&statement).map_err(unreadable)?);
        let order = DeploymentView::of(leader).await?.order(action);
        let order = leader.sign_order(&order)?;
        leader.readmit_node(request(Some(order))).await?;
    }
    Ok(level)
}

/// Returns `true` if an order readmits `key` after every removal that `judge` knows. This does not
/// check the signature.
pub fn covers(judge: &State, key: &KeyPin, signed: &SignedOrder) -> bool {
    Order::decode(&signed.order).is_some_and(|order| {
        let OrderedAction::ReadmitNode(readmission) = &order.action else {
            return false;
        };
        Some(order.deployment) == judge.deployment()
            && Some(&order.region) == judge.region()
            && readmission.key == *key
            && judge.accepts_readmission(readmission)
    })
}

/// Returns `true` if an operator has signed whom `judge` still trusts.
///
/// A readmission is later than the state that judges it. So an early date, which a thief could
/// choose, excuses neither a revoked operator nor a retired authority.
pub fn is_authentic(judge: &State, operators: &OperatorOrders, signed: &SignedOrder) -> bool {
    let current = operators.current_authorities(judge.trust_root());
    let is_certified = OperatorOrders::from_pem(current.as_bytes())
        .is_ok_and(|current| current.read(signed, None).is_some());
    let signer = operators.signer(signed);
    is_certified && signer.is_some_and(|key| judge.revoked_since(&key).is_none())
}
