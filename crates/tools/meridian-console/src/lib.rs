//! The console: a web page about a deployment, served by the program itself.
//!
//! Pages are made here and sent whole; a page that lives is sent again when it has changed, and the
//! browser keeps what is the same. Keys are read and changed by signed calls, as any client does
//! it; what is done to the deployment itself is a command of this program. Deliberately absent:
//! rights of its own, state that outlives the process, anything that has to be built or fetched.
//!
//! ```text
//!   browser ──► port.rs ──► guard.rs: who may ask? ──► answer.rs ──► pages/
//!                                                        │ watch.rs: what is there, while somebody looks
//!                     deployment.rs ◄── nodes, faults ───┼─── keys, heartbeat ──► caller.rs ══signed══► KMS
//! ```

mod access;
mod answer;
mod assets;
mod caller;
mod deployment;
mod details;
mod drills;
mod events;
mod forecast;
mod form;
mod guard;
mod heart;
mod key_call;
mod key_creation;
mod key_query;
mod keys;
mod order;
mod pages;
mod policy_text;
mod port;
mod program;
mod questions;
mod story;
mod watch;

pub use caller::Caller;
pub use deployment::{
    Deployment, LinkFault, Node, Peer, Process, Purpose, Refused, RegionView, Reply, View,
};
pub use guard::Token;
pub use port::{Console, serve};
pub use watch::Heartbeat;
