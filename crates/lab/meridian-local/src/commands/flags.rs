//! Flags that many commands have: which cluster is meant, and how to print.

use clap::Args;
use kms_os::say;
use std::{env, path::PathBuf};

use crate::{
    error::{ClusterError, Error},
    layout::DataDir,
};

/// Names the local cluster of a command without `--data-dir`.
pub const DATA_DIR_VARIABLE: &str = "MERIDIAN_DATA_DIR";
/// Names a deployment, which operator commands prefer to [`DATA_DIR_VARIABLE`].
pub const OPERATOR_VARIABLE: &str = "MERIDIAN_OPERATOR";
const DEFAULT_DIR: &str = ".meridian/local";
/// Tells the path that `local env` exports from one that the user has set, without changing where
/// it leads. A second variable would go stale when somebody sets only the first.
const SELECTION_SUFFIX: &str = "/.";

/// Which local cluster is meant.
#[derive(Debug, Clone, Args)]
pub struct DirArgs {
    /// The cluster's directory.
    #[arg(
        long,
        value_name = "DIR",
        env = DATA_DIR_VARIABLE,
        default_value = DEFAULT_DIR
    )]
    pub data_dir: PathBuf,
}

impl DirArgs {
    /// The directory, made absolute.
    pub fn data_dir(&self) -> Result<DataDir, Error> {
        DataDir::new(&self.data_dir)
    }

    /// Returns the directory to start a cluster in. One that only `local env` has selected, and
    /// that `is_taken`, gives way to the default.
    pub fn dir_to_start(&self, is_taken: impl Fn(&DataDir) -> bool) -> Result<DataDir, Error> {
        let named = self.data_dir()?;
        let default = DataDir::new(DEFAULT_DIR.as_ref())?;
        if !self.is_selection() || named.root() == default.root() {
            return Ok(named);
        }
        if !is_taken(&named) {
            let verb = match named.cluster_file().exists() {
                true => "restarting the",
                false => "creating a",
            };
            kms_os::say_err!(
                "meridian: {verb} cluster in `{}`, which `meridian local env` has selected; for \
                 one in the working directory, add --data-dir {DEFAULT_DIR}",
                named.root().display()
            );
            return Ok(named);
        }
        if is_taken(&default) {
            return Ok(named);
        }
        kms_os::say_err!(
            "meridian: using `{DEFAULT_DIR}`; other commands act on `{}` until you evaluate \
             `meridian local env` again",
            named.root().display()
        );
        Ok(default)
    }

    /// Returns the cluster whose keys are to be destroyed. A script that was written for its own
    /// default directory must not destroy what the shell has selected for another project.
    pub(crate) fn dir_to_destroy(&self) -> Result<DataDir, Error> {
        let named = self.data_dir()?;
        match self.is_selection() && named.root() != DataDir::new(DEFAULT_DIR.as_ref())?.root() {
            true => Err(ClusterError::OnlySelected(named.root().to_owned()).into()),
            false => Ok(named),
        }
    }

    /// Returns the cluster for `local env`, and the value of [`DATA_DIR_VARIABLE`] that selects it.
    /// A cluster in the default directory replaces an earlier selection.
    pub(crate) fn select(&self) -> Result<(DataDir, String), Error> {
        let default = DataDir::new(DEFAULT_DIR.as_ref())?;
        let dir = match self.is_selection() && default.cluster_file().exists() {
            true => default,
            false => self.data_dir()?,
        };
        if dir.root() != self.data_dir()?.root() {
            kms_os::say_err!(
                "meridian: using `{DEFAULT_DIR}`; for the selected cluster, add --data-dir \"${DATA_DIR_VARIABLE}\""
            );
        }
        let is_users_own = env::var_os(DATA_DIR_VARIABLE).as_deref()
            == Some(self.data_dir.as_os_str())
            && !self.is_selection();
        let suffix = if is_users_own { "" } else { SELECTION_SUFFIX };
        let value = format!("{}{suffix}", dir.root().display());
        Ok((dir, value))
    }

    fn is_selection(&self) -> bool {
        // `--data-dir "$MERIDIAN_DATA_DIR"` has the same value, and a flag always wins.
        let is_typed = env::args_os().any(|word| word.to_string_lossy().starts_with("--data-dir"));
        !is_typed && self.data_dir.to_string_lossy().ends_with(SELECTION_SUFFIX)
    }
}

/// Which cluster, and how to print.
#[derive(Debug, Args)]
pub(crate) struct OutputArgs {
    #[command(flatten)]
    pub(crate) dir: DirArgs,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

impl OutputArgs {
    /// The cluster's directory.
    pub(crate) fn data_dir(&self) -> Result<DataDir, Error> {
        self.dir.data_dir()
    }

    /// Returns what was done, in both forms.
    pub(crate) fn reply(&self, text: &str, value: impl serde::Serialize) -> CommandOutput {
        CommandOutput {
            text: text.to_owned(),
            json: serde_json::to_string_pretty(&value).unwrap_or_default(),
            wants_json: self.json,
        }
    }
}

/// The result of a command, for a terminal, the console or the control API.
#[derive(Debug)]
#[must_use]
pub struct CommandOutput {
    /// For people.
    pub text: String,
    /// For programs.
    pub json: String,
    pub(crate) wants_json: bool,
}

impl CommandOutput {
    pub(crate) fn print(self) {
        say!(
            "{}",
            if self.wants_json {
                self.json
            } else {
                self.text
            }
        );
    }
}
