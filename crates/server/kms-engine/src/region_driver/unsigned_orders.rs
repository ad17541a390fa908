//! Operators' commands where nobody has certificates: in tests of the driver and in the simulation.
//! Never a part of what ships.

use kms_region::{Order, OrderAuthority, OrderedAction};
use kms_state::{OperatorKey, SignedOrder, State};

/// Takes every order for an operator's.
#[derive(Debug)]
pub struct UnsignedOrders;

impl OrderAuthority for UnsignedOrders {
    fn signer(&self, _: &SignedOrder) -> Option<OperatorKey> {
        None
    }

    fn read(&self, signed: &SignedOrder, _: Option<&kms_state::TrustRoot>) -> Option<Order> {
        Order::decode(&signed.order)
    }
}

/// A command to the Region with this state, dated by its clocks.
pub fn order(state: &State, action: OrderedAction) -> Option<SignedOrder> {
    let order = Order {
        deployment: state.deployment()?,
        region: state.region()?.clone(),
        generation: state.directory()?.generation,
        issued_at: state.outside_time(),
        action,
    };
    Some(SignedOrder {
        order: order.encode(),
        certificate: Vec::new(),
        signature: Vec::new(),
    })
}
