//! What a key is to the operations: how it is shown, and the rules of its parts.

pub(crate) mod aws_managed;
mod expiration;
pub(crate) mod fixed;
pub(crate) mod imported;
pub(crate) mod metadata;
pub(crate) mod rotation_schedule;
pub(crate) mod shared_properties;
pub(crate) mod tags;
