//! `meridian agent`: one address of KMS on this machine for programs that know one Region only
//! (docs/integrate/agent.md). When that Region is lost, calls that seal, open and sign under a
//! multi-Region key go to another one.
//!
//! ```text
//!   SDK ──signed──► port.rs ──► callers.rs: is it one of ours?
//!                      │
//!                      ▼
//!                   call.rs: which key, and may it move? ──► regions.rs ──signed anew──► the Region that was meant,
//!                      ▲                                                                 or the next that answers
//!                   aliases.rs: what an alias meant there
//! ```
//!
//! A call keeps its caller: it is signed anew with the access key that it came with. Deliberately
//! absent: retries of anything that changes something, and any answer of the agent's own about
//! keys.

mod aliases;
mod call;
mod callers;
pub mod commands;
mod error;
mod fallback;
mod learning;
mod memory;
mod names;
mod port;
mod regions;
mod upstream;

pub use aliases::PinnedAlias;
pub use call::Call;
pub use error::Error;
pub use regions::{AliasArgs, NoAnswer, Regions};
pub use upstream::Transport;
