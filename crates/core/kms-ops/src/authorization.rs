//! Who may do what: policies, permissions, and the states in which a key lets an operation through.

pub(crate) mod authorize;
pub(crate) mod aws_policies;
pub(crate) mod conditions;
pub(crate) mod creation;
pub mod explain;
pub(crate) mod key_policy;
pub(crate) mod key_states;
pub(crate) mod permission;
pub(crate) mod policy_layout;
pub(crate) mod principals;
pub(crate) mod shown_policy;
pub mod successor;
pub(crate) mod usable;

/// The name of a key's only policy.
pub(crate) const KEY_POLICY_NAME: &str = "default";
