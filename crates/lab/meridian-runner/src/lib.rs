//! Runs the commands of users, for `meridian test` and drills.
//!
//! A command never passes through a shell, never has the user's AWS credentials, and leaves no
//! process behind.

mod environment;
pub mod home;
pub mod mirror;
mod process;
pub mod profiles;
mod workspace;

use kms_os::error::{FileError, io_error};
use std::{io, path::PathBuf};

pub use environment::{DEVELOPMENT_SECRET, Environment};
pub use process::{Process, output_end};
pub use workspace::{Workspace, clean_up};

/// The start of the name of every [`Workspace`].
pub const WORKSPACE_PREFIX: &str = "meridian-run-";

/// Why a command cannot be run, or cleaned up after.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The text is not one command.
    #[error("`{text}` is not a command: {reason}")]
    Syntax {
        /// The text as the user wrote it.
        text: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The program cannot be started or waited for.
    #[error("cannot run `{program}`")]
    Run {
        /// The first word of the command.
        program: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Processes of a command may still run.
    #[error(
        "cannot kill process group {0}, which may belong to another user; end it if it still runs"
    )]
    Survivor(i32),
    /// Another file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Returns this very program. On Linux its link is used, which works even after the file was
/// replaced by a new build.
pub fn own_program() -> Result<PathBuf, FileError> {
    let path = std::env::current_exe().ok().filter(|path| path.exists());
    let path = path.map_or_else(kms_os::platform::running_program, Ok);
    path.map_err(io_error("find", "meridian".as_ref()))
}

/// Splits a command into words, with the quoting rules of a POSIX shell and without expansions.
pub fn split(text: &str) -> Result<Vec<String>, CommandError> {
    const OPERATORS: [&str; 7] = ["&&", "||", "|", ";", ">", ">>", "<"];
    let invalid = |reason: String| CommandError::Syntax {
        text: text.to_owned(),
        reason,
    };
    let words = shell_words::split(text).map_err(|error| invalid(error.to_string()))?;
    let is_unquoted = |word: &str| !text.contains(&format!("'{word}'"));
    match words
        .iter()
        .find(|word| OPERATORS.contains(&word.as_str()) && is_unquoted(word))
    {
        Some(word) => Err(invalid(format!(
            "`{word}` needs a shell; write sh -c '...'"
        ))),
        None if words.is_empty() => Err(invalid("it is empty".to_owned())),
        None => Ok(words),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_split_and_never_expanded() {
        let words = split(r#"echo "a b" $(id) '|'"#).unwrap();
        assert_eq!(words, ["echo", "a b", "$(id)", "|"]);
        for text in ["", "a && b", "a > b", "a 'b"] {
            assert!(split(text).is_err(), "{text}");
        }
    }
}
