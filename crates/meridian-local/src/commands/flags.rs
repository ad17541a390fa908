//! Flags that many commands have: which cluster is meant, and how to print.

use clap::Args;
use kms_os::say;
use std::path::PathBuf;

use crate::{error::Error, layout::DataDir};

/// Which local cluster is meant.
#[derive(Debug, Clone, Args)]
pub struct DirArgs {
    /// The cluster's directory.
    #[arg(
        long,
        value_name = "DIR",
        env = "MERIDIAN_DATA_DIR",
        default_value = ".meridian/local"
    )]
    pub data_dir: PathBuf,
}

impl DirArgs {
    /// The directory, made absolute.
    pub fn data_dir(&self) -> Result<DataDir, Error> {
        DataDir::new(&self.data_dir)
    }
}

/// Which cluster, and how to print.
#[derive(Debug, Args)]
pub(crate) struct OutputArgs {
    #[command(flatten)]
    dir: DirArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl OutputArgs {
    /// The cluster's directory.
    pub(crate) fn data_dir(&self) -> Result<DataDir, Error> {
        self.dir.data_dir()
    }

    /// Prints what was done.
    pub(crate) fn print(&self, text: &str, value: serde_json::Value) {
        say::answer(self.json, &value, || say!("{text}"));
    }
}
