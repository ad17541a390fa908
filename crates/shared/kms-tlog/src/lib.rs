//! Transparency logs: who has signed how many records there were, and which, cannot take one back
//! without being found out.
//!
//! ```text
//!   record ──leaf()──► Frontier ──► Checkpoint (size, root) ──► Note, signed ──► cosigned elsewhere
//! ```
//!
//! The tree is that of RFC 6962, the texts are those of C2SP, so that other tools read them
//! [RFC6962 §2.1; C2SP:tlog]. Keeps nothing and sends nothing: that is for `kms-audit` and
//! `kms-node`.

mod checkpoint;
mod note;
mod proof;
mod tree;

pub use checkpoint::Checkpoint;
pub use note::{Note, NoteError, Role};
pub use proof::Proof;
pub use tree::{Frontier, Hash, Tree, included, leaf};
