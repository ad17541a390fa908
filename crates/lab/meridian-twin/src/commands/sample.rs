//! `meridian twin sample`.

use clap::Args;
use kms_os::{file, say};
use serde_json::json;
use std::{io::ErrorKind, path::PathBuf};

use crate::Error;

pub(super) const EXAMPLES: &str = "Examples:
  meridian twin sample
  meridian twin lose us-east-1 sample.twin --report-dir report/";

const SAMPLE: &[u8] = include_bytes!("sample.json");

/// Flags of `twin sample`.
#[derive(Debug, Args)]
pub struct SampleArgs {
    /// The file to write. An existing file is never replaced.
    #[arg(long, short, value_name = "FILE", default_value = "sample.twin")]
    output: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &SampleArgs) -> Result<(), Error> {
    let path = &args.output;
    match file::create(path, SAMPLE) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            if !file::read(path).is_ok_and(|bytes| *bytes == SAMPLE) {
                return Err(Error::Exists(path.clone()));
            }
        }
        result => result.map_err(Error::file(path))?,
    }
    let name = path.display().to_string();
    say::answer(args.json, &json!({ "file": name }), || {
        say!("Wrote a fictional account with a week of calls in us-east-1.");
        say!(
            "Next: meridian twin lose us-east-1 {} --report-dir report/",
            shell_words::quote(&name)
        );
    });
    Ok(())
}
