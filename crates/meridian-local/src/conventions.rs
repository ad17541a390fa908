//! The conventions of the LocalStack and local-kms containers, which `local emulate` follows.

mod hooks;
mod status;
mod variables;

pub(crate) use hooks::{HookRunner, HookStage, find_hooks};
pub(crate) use status::{EmulatorStatus, plain_response};
pub(crate) use variables::EmulationPlan;
