//! The refusals and warnings of a seed.

use kms_client::CallFailure;
use kms_types::Region;

const REMEDY: &str = "to start over, run `meridian local down --wipe`, or if it is `meridian local \
    emulate`, stop it and delete the folder `meridian` in the directory that keeps its keys";

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum SeedRefusal {
    #[error("two keys have {0:?}; remove it from one")]
    Repeated(String),
    #[error("{0:?} is not an alias; write `alias/`, and then letters, digits, `/`, `_` or `-`")]
    InvalidAlias(String),
    #[error(
        "`{0}` has changed for key {1}, which exists and cannot take it; undo the edit, or give the \
         key another id; {REMEDY}"
    )]
    FixedField(&'static str, String),
    #[error("key {0} is pending deletion; undo the edit of its entry, or cancel the deletion")]
    PendingDeletion(String),
    #[error(
        "key {0} was seeded in account {1}; use that account, or give the key another id; {REMEDY}"
    )]
    OtherAccount(String, String),
    #[error("cannot read key `{0}` or its aliases: {1}")]
    Unreadable(String, CallFailure),
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum SeedWarning {
    #[error(
        "an earlier start has seeded the key {0}, and this one cannot complete it; it may be \
         deleted or in another account ({1}); {REMEDY}"
    )]
    Incomplete(String, CallFailure),
    #[error("key {0} of the seed file is pending deletion; {REMEDY}")]
    PendingDeletion(String),
    #[error("a client has moved `{0}` in {1} away from its key in the seed file")]
    MovedAlias(String, Region),
    #[error("key {1} exists, and keeps its own `{0}` instead of the seed file's")]
    OtherSetting(&'static str, String),
    #[error(
        "cannot check that key {0} has the seed file's `material` ({1}); the next start retries"
    )]
    UncheckedMaterial(String, CallFailure),
}
