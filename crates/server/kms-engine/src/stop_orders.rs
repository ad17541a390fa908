//! Applies the stop orders that an operator hands to this node (rule 15).

use kms_region::{
    OrderAuthority, OrderError,
    stop::{MAX_STOP_ORDERS, verify_orders},
};
use kms_state::{Command, Origin, Outcome, Proposal, Refusal, SignedOrder, State};

use crate::group::{Group, ProposeError, ReadError};

/// Why orders are not known to be applied.
#[derive(Debug, thiserror::Error)]
pub enum StopOrderError {
    #[error(transparent)]
    BelowFloor(#[from] crate::group::BelowFloor),
    /// The request has too many orders.
    #[error("a request may contain at most {MAX_STOP_ORDERS} orders")]
    TooMany,
    /// An order is invalid.
    #[error(transparent)]
    Order(#[from] OrderError),
    /// The state machine refused the orders.
    #[error(transparent)]
    Refused(Refusal),
    /// There is no linearizable view.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The orders may or may not be committed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Verifies and commits orders, and returns a linearizable view that contains them. Every request
/// that starts afterwards sees them too, on any node of the Region (invariant B6).
pub async fn apply_stop_orders(
    group: &Group,
    operators: &dyn OrderAuthority,
    orders: Vec<SignedOrder>,
) -> Result<State, StopOrderError> {
    if orders.len() > MAX_STOP_ORDERS {
        return Err(StopOrderError::TooMany);
    }
    let mut state = group.read_view().await?.state;
    group.check_floor()?;
    let orders = verify_orders(&state, operators, orders);
    let orders: Vec<_> = orders.into_iter().collect::<Result<_, _>>()?;
    if !orders.is_empty() {
        let proposal = Proposal {
            origin: Origin::Operator { node: group.node() },
            ..group.own_proposal(Command::ApplyStopOrders { orders })
        };
        let committed = group.commit(proposal).await?;
        if let Outcome::Refused(refusal) = committed.outcome {
            return Err(StopOrderError::Refused(refusal));
        }
        state = group.view_from(committed.index).await?.state;
    }
    Ok(group.with_stop_lease(state))
}
