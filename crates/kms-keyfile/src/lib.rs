//! Reads and writes the files that hold keys, certificates, shares, passphrases and PINs.
//!
//! Reading ignores byte order marks and the kind of line ending, rejects UTF-16 by name, and has a
//! size limit. Writing is atomic and durable.

mod read;
mod text;
mod write;

pub use read::{
    MAX_FILE_BYTES, PrivateFileError, check_secret, read, read_secret, read_secret_verbatim,
    read_to_string,
};
pub use text::{EncodingError, normalize, normalize_line};
pub use write::{create, remove, replace, sync_parent, update};
