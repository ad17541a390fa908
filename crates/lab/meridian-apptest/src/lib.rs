//! `meridian test`: runs an unchanged program against a local cluster, reruns it under KMS faults,
//! and reports how it fails.
//!
//! The program's requests pass through `proxy`, which records them and injects faults. `scenario`
//! chooses the runs from the requests of a fault-free baseline, `examination` carries them out, and
//! `judge` turns each run into a result. `files` keeps the user's files out of harm's way.

mod accepted;
mod cluster;
mod cost;
mod error;
mod examination;
mod files;
mod helper;
mod job;
mod judge;
mod keys;
mod options;
mod proxy;
mod record;
mod replicas;
mod report;
mod run;
mod scenario;
mod services;
mod session;
mod timeout_advice;
mod trace;
mod weakness;

use futures::future::LocalBoxFuture;
use kms_os::{error::explain, say, signal::Interrupt, table::escape_text, verdict::CommandResult};
use meridian_report::Verdict;
use std::io::{self, Write};

pub use files::view::{FileView, ViewError};
pub use helper::HelperCommand;
pub use options::{EXAMPLES, TestArgs};

use crate::{error::Error, options::Options};

/// The name under which the program must offer [`HelperCommand`].
pub const HELPER_COMMAND: &str = "test-helper";

/// Runs the command.
#[inline(never)]
pub fn run(args: TestArgs) -> LocalBoxFuture<'static, CommandResult> {
    Box::pin(run_to_result(args))
}

async fn run_to_result(args: TestArgs) -> CommandResult {
    let (error, result) = match Options::read(args) {
        Err(error) => (error, CommandResult::Misuse),
        Ok(options) => match test(&options).await {
            Ok(verdict) => return verdict.into(),
            Err(error) => (error, CommandResult::Unchecked),
        },
    };
    kms_os::say_err!("meridian: {}", explain(&error));
    result
}

async fn test(options: &Options) -> Result<Verdict, Error> {
    if let Some(directory) = &options.report_dir {
        meridian_report::remove_reports(directory)?;
    }
    let interrupt = Interrupt::catch().map_err(Error::System)?;
    let report = session::run(options, &interrupt).await?;
    say::answer(options.json, &report, || {
        say!("{}", report.text().trim_end())
    });
    if let Some(directory) = &options.report_dir {
        report.write(directory)?;
    }
    if let Some(path) = &options.add_accepted_to {
        let failures = report.failures();
        failures.append_to(path)?;
        progress(&format!(
            "Added {} findings to `{}`.",
            failures.finding.len(),
            path.display()
        ));
    }
    Ok(report.verdict)
}

/// Prints a line of progress. A closed pipe must not keep the test from cleaning up.
fn progress(line: &str) {
    let _ = io::stderr().write_all((escape_text(line) + "\n").as_bytes());
}
