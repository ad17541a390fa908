//! Rules for a program that meets a real outage, as in a drill or in `meridian test`.

mod cache;
mod cause;
mod diagnosis;
mod extra;
mod obstacle;
mod requests;
mod target;
mod unmet;

pub use cache::{BRANCH_KEY_NAME, CacheState, KeyJob, KeyTraffic, TrafficKind};
pub use cause::FailureCause;
pub use diagnosis::{Diagnosis, MIN_HANG_MS, ObstacleFinder, Sequel, diagnose};
pub use extra::ProbeCounts;
pub use obstacle::{Obstacle, ObstacleKind};
pub use requests::{RegionLoss, RequestBucket, RequestLog, RequestSource, UserRequest, loss_at};
pub use target::{
    RequestResult, RequestTarget, encrypts, is_essential, is_named, key_name, may_write, purpose,
    returns_data, uses_key,
};
pub use unmet::{FAILOVER_MS, OutageHistory, UnmetRequest, Wait};
