//! Rules 15 and 16: how stops and bounds reach every Region, and what an operator may conclude.
//!
//! This is separate from [`crate::Machine`], because it involves no control record and no primary.

mod exchange;
mod messages;
mod status;

pub use exchange::StopExchange;
pub use messages::{MAX_STOP_ORDERS, PollId, StopPoll, StopProgress, StopReply, verify_orders};
pub use status::{StopStatus, stop_deadline_ms};
