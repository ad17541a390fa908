//! The pages, as functions from what is known to HTML. They ask nobody.

pub(crate) mod access;
pub(crate) mod breaking;
pub(crate) mod drills;
pub(crate) mod failover;
pub(crate) mod key;
pub(crate) mod keys;
pub(crate) mod layout;
pub(crate) mod map;
pub(crate) mod policy;
pub(crate) mod times;
