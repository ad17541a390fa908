//! Rules for a program that meets a real outage, as in a drill or in `meridian test`.

mod cache;
mod cause;
mod obstacle;

pub use cache::{CacheState, KeyJob, KeyTraffic};
pub use cause::FailureCause;
pub use obstacle::{Obstacle, ObstacleKind};
