//! Reads and writes files.
//!
//! Reading ignores byte order marks and the kind of line ending, and has a size limit. Writing is
//! atomic and durable.

mod compare;
mod git;
mod private;
mod read;
mod text;
mod write;

pub use compare::has_same_bytes;
pub use git::{GITIGNORE, ignore_dir_in_git, ignore_file_in_git, secret_dir};
pub use private::{private_dir, replace_private, write_private};
pub use read::{
    MAX_FILE_BYTES, MAX_TEXT_FILE_BYTES, PrivateFileError, check_secret, read, read_secret,
    read_secret_verbatim, read_text_file, read_text_file_verbatim, read_to_string,
};
pub use text::{BOM, EncodingError, decode_stream, normalize, normalize_line};
pub use write::{
    AtomicFile, create, is_stream, remove, rename, rename_new, replace, sync, sync_parent, update,
    write_output,
};
