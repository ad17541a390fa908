//! The conventions of the LocalStack and local-kms containers, which `local emulate` follows.

mod catalog;
mod hooks;
pub(crate) mod key_ids;
mod plan;
mod status;
mod storage;
mod summary;
mod variables;

pub(crate) use hooks::{Hook, HookRunner, HookStage, find_hooks, find_old_hooks, skipped_scripts};
pub(crate) use plan::{EmulationPlan, INIT_DIR, LOCAL_KMS_VOLUME, OLD_HOOK_DIR};
pub(crate) use status::{EmulatorStatus, plain_response};
pub(crate) use storage::unwritable_volume;
pub(crate) use summary::describe_ports;
