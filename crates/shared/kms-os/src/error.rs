//! Errors that name a file, and the text of an error with its causes.

use std::{
    io,
    path::{Path, PathBuf},
};

/// A file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The system refuses.
    #[error("cannot {action} `{}`", path.display())]
    Io {
        /// What was tried, as a verb.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// It does not parse.
    #[error("`{}` is damaged", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// It was written by another version of this program.
    #[error("`{}` has version {found}, but this program reads version {known}", path.display())]
    UnknownVersion {
        /// The file.
        path: PathBuf,
        /// What it says.
        found: u32,
        /// What this program writes.
        known: u32,
    },
    /// A key, certificate or configuration cannot be made.
    #[error("cannot create {what}: {why}")]
    Create {
        /// Which.
        what: String,
        /// Why.
        why: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// For `map_err`: names the action and the file of an I/O error.
pub fn io_error<'a>(action: &'static str, path: &'a Path) -> impl Fn(io::Error) -> FileError + 'a {
    move |source| FileError::Io {
        action,
        path: path.to_owned(),
        source,
    }
}

/// For `map_err`: a file that does not parse, or a value that cannot be serialized.
pub fn damaged(path: &Path) -> impl Fn(serde_json::Error) -> FileError + '_ {
    move |source| FileError::Damaged {
        path: path.to_owned(),
        source: source.into(),
    }
}

/// For `map_err`: names what cannot be created.
pub fn cannot_create<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
    what: impl Into<String>,
) -> impl FnOnce(E) -> FileError {
    let what = what.into();
    move |why| FileError::Create {
        what,
        why: why.into(),
    }
}

/// Returns the message of an error followed by those of its causes, separated by colons.
pub fn explain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        // Some messages already end with their cause, for callers that print only the message.
        let suffix = format!(": {error}");
        if !text.ends_with(&suffix) {
            text.push_str(&suffix);
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    enum Outer {
        #[error("cannot read")]
        Plain(#[source] std::io::Error),
        #[error("cannot read: {0}")]
        WithCause(#[source] std::io::Error),
    }

    #[test]
    fn a_cause_is_explained_once() {
        for outer in [Outer::Plain, Outer::WithCause] {
            let error = outer(std::io::Error::other("no such file"));
            assert_eq!(explain(&error), "cannot read: no such file");
        }
    }
}
