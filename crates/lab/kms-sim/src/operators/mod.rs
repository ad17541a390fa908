//! What operators do about nodes and Regions that do not come back by themselves: the commands of
//! docs/operate/nodes.md and docs/operate/regions.md, one after the other, each tried again
//! until it has worked.

mod node;
mod region;

pub(crate) use node::Repair;
pub(crate) use region::{Cause, Rebuild, lose};
