//! The processes that a test starts besides the user's commands.

use clap::Subcommand;
use kms_os::error::{explain, io_error};
use meridian_runner::clean_up;
use std::{
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
};

use crate::{
    error::Error,
    files::{
        backup::Backup,
        overlay::{EnterArgs, JoinArgs},
    },
    progress,
};

const MAX_PRINTED_FILES: usize = 10;

/// The hidden commands of `meridian test`.
#[derive(Debug, Subcommand)]
pub enum HelperCommand {
    /// Run a command with overlays over the user's files.
    Enter(EnterArgs),
    /// Run a command with the overlays of another.
    Join(JoinArgs),
    /// Clean up after a test, once standard input ends.
    Watchdog {
        /// The test's record.
        record: PathBuf,
        /// Its temporary directory.
        workspace: PathBuf,
    },
}

impl HelperCommand {
    /// Must be called before the process starts a thread.
    pub fn run(self) -> ExitCode {
        let result = match self {
            Self::Enter(args) => args.run().map_err(Error::from),
            Self::Join(args) => args.run().map_err(Error::from),
            Self::Watchdog { record, workspace } => watch(&record, &workspace),
        };
        let Err(error) = result else {
            return ExitCode::SUCCESS;
        };
        progress(&format!("meridian: {}", explain(&error)));
        // As a shell reports a command that it cannot run.
        127.into()
    }
}

fn watch(record: &Path, workspace: &Path) -> Result<(), Error> {
    // An error means the same as the end of the input: the test is gone.
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    let cleaned = clean_up(workspace);
    let restored = Backup(record).finish();
    let kept = Backup(record).kept_files();
    if !kept.is_empty() {
        let lines: Vec<String> = kept
            .iter()
            .map(|it| format!("{} is kept as {}", it.path, it.copy))
            .collect();
        let list = record.join("kept.txt");
        progress(&format!(
            "Files changed during the test. `originals` has them as they were, and `displaced` has \
             the changes that were undone, yours included. The list is in `{}`.",
            list.display()
        ));
        lines
            .iter()
            .take(MAX_PRINTED_FILES)
            .for_each(|line| progress(&format!("  {line}")));
        fs::write(&list, lines.join("\n") + "\n").map_err(io_error("write", &list))?;
    }
    restored?;
    Ok(cleaned?)
}
