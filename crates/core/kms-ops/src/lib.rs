//! One file per API operation: resolve, authorize, decide, and build the answer or the command to
//! propose.
//!
//! Everything is a function of the call, a linearizable view of the Region's state, randomness and
//! the domain keys. Deliberately absent: JSON, HTTP, signatures, waiting for a log entry, and the
//! constraints of single members that the API model states ([KMS:model], checked in `kms-http`
//! before a request gets here).

pub mod iam;
pub mod key_stores;
pub mod operations;
pub mod xks_proxy;

mod answers;
mod authorization;
mod cryptography;
mod decision;
mod due;
mod env;
mod error;
mod grants;
mod keys;
mod resolution;
mod rewrap;
mod settings;
#[cfg(test)]
mod tests;

pub use answers::{
    entries::{
        AliasEntry, ContextConstraint, GrantConstraints, GrantEntry, ImportedEntry, KeyMetadata,
        MultiRegionConfiguration, MultiRegionKey, Recipient, RotationEntry, Secret, ShownPrincipal,
        Tag,
    },
    response_elements::key_metadata_elements,
};
pub use authorization::{
    explain,
    key_policy::default_policy,
    key_states::{StateName, state_allows},
    principals::managed_policy,
    shown_policy::shown_key_policy,
    successor,
};
pub use cryptography::{
    algorithm::Algorithms,
    identity_key::{create_identity_key, identity_admission, identity_replication},
};
pub use decision::propose::is_shared_change;
pub use decision::{
    AuditFacts, Call, Circumstances, Decision, Elsewhere, Pending, RecipientFacts, RespondError,
    Transport, Wait, prepare::prepare, weight::Weight,
};
pub use due::{due_proposals, forced_rotation};
pub use env::{Env, KeyRing};
pub use error::{AliasRule, Denial, Error, ImportFault, Quota, TagFault};
pub use kms_policy::{MalformedPolicy, PolicySource};
pub use kms_state::{
    Backend, CredentialRef, KeyAccess, KeyStore, KeyStoreConflict, LastUsage, Session, XksProxy,
};
pub use operations::{create_grant::GrantConstraintMembers, *};
pub use rewrap::{RewrapBatch, rewrap_batch};
pub use settings::{Settings, SuppliedConditions};
