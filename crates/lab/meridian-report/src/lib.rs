//! The report formats that drills, `meridian test` and the twin share.

pub mod html;
pub mod junit;
pub mod text;

use kms_os::error::{FileError, io_error};
use std::{fs, path::Path};

pub use kms_os::verdict::Verdict;

/// The files that `--report-dir` gets.
pub const REPORTS: [&str; 3] = ["report.html", "report.json", "junit.xml"];

/// Returns the class of a verdict in the style sheet.
pub fn class_of(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Passed => "ok",
        Verdict::Inconclusive => "open",
        Verdict::Failed => "bad",
    }
}

/// Removes earlier reports, so that a run which ends without one does not leave their verdict.
pub fn remove_reports(dir: &Path) -> Result<(), FileError> {
    for path in REPORTS
        .map(|name| dir.join(name))
        .iter()
        .filter(|it| it.is_file())
    {
        fs::remove_file(path).map_err(io_error("remove", path))?;
    }
    Ok(())
}
