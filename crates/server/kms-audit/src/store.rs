//! The files of an audit log: their names, formats, compression and integrity checks.

pub(crate) mod compare;
pub(crate) mod compressed;
pub(crate) mod disk;
pub(crate) mod full_file;
pub(crate) mod gap;
pub(crate) mod listing;
pub(crate) mod record_tree;
pub(crate) mod scrub;
pub(crate) mod slice;
pub(crate) mod tree_file;
pub(crate) mod verify;
pub(crate) mod watermark;
