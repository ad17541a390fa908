//! The node's side of `meridian key stop`, `key resume`, `key bound` and `key status`.

use kms_admin::{AdminError, admin_messages as pb};
use kms_engine::stop_orders::{StopOrderError, apply_stop_orders};
use kms_region::{
    Order, OrderAuthority, OrderedAction,
    stop::{MAX_STOP_ORDERS, StopStatus},
};
use kms_state::{RestrictionStage, SignedOrder, encode};
use kms_types::KeyRef;
use serde_json::{Value, json};

use super::{Admin, Reply, audited::Answer, records::find_key};
use crate::region::directory_watch::addresses;

impl Answer for pb::RestrictKeyReply {}

impl Admin {
    /// A request without orders only reads, and is not audited.
    pub(super) async fn restrict(
        &self,
        request: pb::RestrictKeyRequest,
    ) -> Reply<pb::RestrictKeyReply> {
        let orders: Vec<SignedOrder> = request.orders.into_iter().map(Into::into).collect();
        let work = self.apply_orders(&request.key, orders.clone());
        let Some(first) = orders.first() else {
            return work.await;
        };
        let described = orders
            .iter()
            .take(MAX_STOP_ORDERS)
            .map(|order| self.describe_order(order));
        let parameters = json!({ "orders": described.collect::<Vec<_>>() });
        self.audited(command_name(first), parameters, work).await
    }

    async fn apply_orders(
        &self,
        name: &str,
        orders: Vec<SignedOrder>,
    ) -> Reply<pb::RestrictKeyReply> {
        let state = apply_stop_orders(&self.group, &*self.operators, orders).await;
        let state = state.map_err(admin_error)?;
        if matches!(name.parse(), Ok(KeyRef::AliasArn(arn)) if arn.region != self.config.region) {
            return Err(AdminError::NoSuchAlias(
                "the alias belongs to another Region".into(),
            ));
        }
        let status = StopStatus::of(&state, find_key(&state, name)?).ok_or_else(|| {
            AdminError::Refused("the Region was removed from its deployment, or rolled back".into())
        })?;
        let mut regions = addresses(&state, &self.addresses);
        regions.insert(self.config.region.clone(), self.own_addresses());
        let regions = regions
            .into_iter()
            .map(|(region, nodes)| (region.to_string(), pb::NodeAddresses { nodes }));
        Ok(pb::RestrictKeyReply {
            status: encode(&status),
            regions: regions.collect(),
        })
    }

    /// Describes an order that is not verified yet. If it is invalid, a second record says so.
    fn describe_order(&self, signed: &SignedOrder) -> Option<Value> {
        let OrderedAction::Restrict { restriction, stage } = Order::decode(&signed.order)?.action
        else {
            return None;
        };
        Some(json!({
            "keyId": restriction.key.to_string(),
            "number": restriction.number,
            "boundMs": restriction.bound_ms(),
            "stage": stage,
            "operatorKey": self.operators.signer(signed).map(|key| key.to_string()),
        }))
    }
}

fn command_name(signed: &SignedOrder) -> &'static str {
    match Order::decode(&signed.order).map(|order| order.action) {
        Some(OrderedAction::Restrict { restriction, .. }) if !restriction.is_stop() => {
            "SetKeyBound"
        }
        Some(OrderedAction::Restrict {
            stage: RestrictionStage::Lifted,
            ..
        }) => "ResumeKey",
        _ => "StopKey",
    }
}

fn admin_error(error: StopOrderError) -> AdminError {
    use StopOrderError as E;
    match error {
        E::Read(_) | E::Propose(_) | E::BelowFloor(_) => AdminError::Unavailable(error.to_string()),
        E::Order(_) | E::Refused(_) => AdminError::Refused(error.to_string()),
        E::TooMany => AdminError::Invalid(error.to_string()),
    }
}
