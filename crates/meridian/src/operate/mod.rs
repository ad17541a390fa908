//! Operators' commands against a Region: `meridian region`, `key`, `rotation`, `node`,
//! `root-key`, `domain-key`, `authz` and `audit`.
//! Passes them on; the nodes decide.

pub mod audit;
pub mod authz;
pub mod console;
pub(crate) mod forecast;
mod grouping;
pub mod key;
pub mod key_list;
pub mod key_stop;
pub mod key_target;
pub mod node;
pub(crate) mod patience;
pub mod query_error;
pub mod region;
pub mod rescue;
pub mod root_key;
pub mod rotation;
pub mod safe_to_delete;
pub(crate) mod secrets;
pub mod target;
pub(crate) mod theft;

use kms_os::{say, say_err};
use kms_procedures::{ChangeReport, Remainder};

use crate::failure::Failure;

/// Prints what a change did, as a line or as JSON.
pub(crate) fn print_summary(summary: &str, as_json: bool) {
    let answer = serde_json::json!({ "summary": summary });
    say::answer(as_json, &answer, || say!("{summary}"));
}

/// Prints a procedure's last step, and fails if anything is left.
pub(crate) fn print_report(mut report: ChangeReport, as_json: bool) -> Result<(), Failure> {
    print_summary(&report.steps.pop().unwrap_or_default(), as_json);
    Ok(Remainder::conclude(&report.remainders)?)
}

/// Prints all steps of a procedure, and fails if anything is left.
pub(crate) fn print_steps(report: &ChangeReport, as_json: bool) -> Result<(), Failure> {
    print_summary(&report.steps.join("\n"), as_json);
    Ok(Remainder::conclude(&report.remainders)?)
}

/// Prints a notice of a procedure.
pub(crate) fn notify(notice: &str) {
    say_err!("{notice}");
}
