//! Rule 17: verifies orders about authorities, operator revocations, node addresses and thefts.

use kms_crypto::{Signature, SigningKey};
use kms_state::{DeploymentFact, DeploymentOrder, SignedOrder, State};
use std::collections::BTreeMap;

use crate::{Order, OrderAuthority, OrderError, OrderedAction};

const KIT_CONTEXT: &str = "meridian/v1/kit-order";
/// Room for about 40 retired authorities.
const MAX_ORDER_BYTES: usize = 32 << 10;

/// The result of [`verify`].
#[derive(Debug)]
pub struct VerifiedOrders {
    /// The valid orders that the state lacked.
    pub orders: Vec<DeploymentOrder>,
    /// Why the others are invalid.
    pub errors: Vec<OrderError>,
    /// The state with the valid orders, by which later orders are verified.
    pub state: State,
}

/// Verifies the orders about the deployment among `signed`, which may be in any sequence.
pub fn verify(
    state: &State,
    authority: &dyn OrderAuthority,
    signed: &[SignedOrder],
) -> VerifiedOrders {
    let mut claimed: Vec<_> = signed.iter().filter_map(parse).collect();
    claimed.retain(|(_, order)| order.fact.level() <= state.level());
    // Trust roots decide who is an operator, and earlier revocations who may sign later ones.
    claimed.sort_by_key(|(_, order)| match &order.fact {
        DeploymentFact::Trust(root) => (0, root.version),
        _ => (1, order.issued_at.as_millis()),
    });
    let mut state = state.clone();
    let mut orders = Vec::new();
    let mut invalid = Vec::new();
    for (header, order) in claimed {
        if state.has_deployment_order(&order) {
            continue;
        }
        match check(&state, authority, &header, &order) {
            Ok(()) => {
                state.apply_deployment_orders(std::slice::from_ref(&order), &BTreeMap::new());
                orders.push(order);
            }
            Err(error) => invalid.push((order, error)),
        }
    }
    // A new Region cannot verify the trust roots from before its authority, and needs none of them.
    invalid.retain(|(order, _)| !state.has_deployment_order(order));
    VerifiedOrders {
        orders,
        errors: invalid.into_iter().map(|(_, error)| error).collect(),
        state,
    }
}

/// Returns the content of an order about the deployment, without verifying it.
pub fn claimed_fact(signed: &SignedOrder) -> Option<DeploymentFact> {
    parse(signed).map(|(_, order)| order.fact)
}

/// Signs an order with the key of a recovery kit.
pub fn sign_with_kit(kit: &SigningKey, order: &Order) -> SignedOrder {
    let order = order.encode();
    SignedOrder {
        signature: kit.sign(KIT_CONTEXT, &order).into(),
        certificate: Vec::new(),
        order,
    }
}

/// Returns `true` if the registered recovery kit has signed.
pub fn is_signed_by_kit(state: &State, signed: &SignedOrder) -> bool {
    let signature = Signature::try_from(signed.signature.clone()).ok();
    let both = state.trust_root().zip(signature);
    both.is_some_and(|(root, it)| root.kit.verify(KIT_CONTEXT, &signed.order, &it).is_ok())
}

/// Returns `true` if the registered recovery kit or a current authority has signed. Unlike an
/// operator's, their earlier signatures end with them, because a thief could backdate an order.
pub fn is_signed_offline(
    state: &State,
    authority: &dyn OrderAuthority,
    signed: &SignedOrder,
) -> bool {
    is_signed_by_kit(state, signed) || authority.is_signed_by_authority(signed, state.trust_root())
}

fn parse(signed: &SignedOrder) -> Option<(Order, DeploymentOrder)> {
    let header = Order::decode(&signed.order)?;
    let OrderedAction::Deployment(fact) = &header.action else {
        return None;
    };
    let order = DeploymentOrder {
        fact: fact.clone(),
        issued_at: header.issued_at,
        signed: signed.clone(),
    };
    Some((header, order))
}

fn check(
    state: &State,
    authority: &dyn OrderAuthority,
    header: &Order,
    DeploymentOrder { fact, signed, .. }: &DeploymentOrder,
) -> Result<(), OrderError> {
    if signed.order.len() + signed.certificate.len() + signed.signature.len() > MAX_ORDER_BYTES {
        return Err(OrderError::TooLarge(MAX_ORDER_BYTES));
    }
    if Some(header.deployment) != state.deployment() {
        return Err(OrderError::Other);
    }
    let is_operator = authority.read(signed, state.trust_root()).is_some()
        && !header.is_revoked(state, authority.signer(signed));
    let rules = state.rules();
    let (is_valid, otherwise) = match fact {
        DeploymentFact::Trust(_) => (
            rules.accepts_trust_root(is_signed_offline(state, authority, signed), is_operator),
            OrderError::NotOffline,
        ),
        // The limit grows with time, so that every announcement can be superseded.
        DeploymentFact::Addresses(it)
            if it.version > state.outside_time().as_millis().max(u32::MAX.into()) =>
        {
            (false, OrderError::Untimely)
        }
        DeploymentFact::Revocation(_)
        | DeploymentFact::Addresses(_)
        | DeploymentFact::Theft(_)
        | DeploymentFact::Acknowledgement(_) => {
            (rules.accepts_order(is_operator), OrderError::Unsigned)
        }
    };
    is_valid.then_some(()).ok_or(otherwise)
}
