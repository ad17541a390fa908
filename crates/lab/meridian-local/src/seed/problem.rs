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
        "`{0}` has changed for key {1}, which exists and cannot take it; make the entry match \
         the key, or give the entry a new id; {REMEDY}"
    )]
    FixedField(&'static str, String),
    #[error(
        "key {0} is pending deletion, so it cannot take its entry; remove that, or start without \
         the seed and call CancelKeyDeletion"
    )]
    PendingDeletion(String),
    #[error(
        "key {0} was seeded in account {1}; use that account, or give the key another id; {REMEDY}"
    )]
    OtherAccount(String, String),
    #[error(
        "cannot compare key `{0}` and its aliases with the entry ({1}); start without the seed and \
         allow that request, or remove the entry; {REMEDY}"
    )]
    Unreadable(String, CallFailure),
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum SeedWarning {
    #[error(
        "an earlier start has seeded the key {0}, and this one cannot complete it; a client \
         may have deleted or locked it ({1}); {REMEDY}"
    )]
    Incomplete(String, CallFailure),
    #[error("a client has deleted the key of {0}, so that entry of the seed file gets a new one")]
    Replaced(String),
    #[error("key {0} of the seed file is pending deletion; call CancelKeyDeletion, or {REMEDY}")]
    PendingDeletion(String),
    #[error("a client has moved `{0}` in {1} away from its key in the seed file")]
    MovedAlias(String, Region),
}
