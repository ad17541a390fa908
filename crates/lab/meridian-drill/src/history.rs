//! Earlier runs of a drill, as their reports tell it: how its figures change with time.

use kms_os::table::{
    Align::{Left, Right},
    Table,
};
use meridian_local::error::io_error;
use serde::{Deserialize, Serialize};
use std::{fs, path::Path};

use crate::{error::Error, verdict::RunStatus};

/// One run, as far as a comparison needs it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Past {
    /// When it began, UTC.
    pub started: String,
    /// The same in milliseconds since 1970.
    pub started_ms: u64,
    /// Its result.
    pub verdict: RunStatus,
    /// Tells an inconclusive run from a failed one in a report of version 2.
    #[serde(skip_serializing)]
    pub outcome: Option<meridian_report::Verdict>,
    /// What ran it.
    pub program: PastProgram,
    /// What clients did. Runs under another load are no comparison.
    pub load: PastLoad,
    /// Its figures.
    pub measures: Vec<PastMeasure>,
}

/// See [`crate::conditions::Program`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastProgram {
    /// Its version.
    pub version: String,
    /// How it was compiled.
    pub build: String,
}

/// See [`crate::conditions::Load`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PastLoad {
    /// Operations per second in each Region.
    pub rate: u32,
    /// What the `hold` times of the definition were multiplied by.
    pub pace: f64,
}

/// See [`crate::figures::Measure`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastMeasure {
    /// What it is called.
    pub name: String,
    /// `fault`, `return` or `throughout`.
    pub phase: String,
    /// How much; absent if the moment until which it counts never came.
    pub value: Option<u64>,
    /// `ms` or `count`.
    pub unit: String,
}

/// The figures of a comparison: name, phase, and the head of the column.
const COLUMNS: [(&str, &str, &str); 7] = [
    ("crypto RTO", "fault", "crypto RTO"),
    ("control RTO", "fault", "control RTO"),
    ("crypto RTO", "return", "at return"),
    ("catch-up", "return", "catch-up"),
    ("p99 of calls", "throughout", "p99"),
    ("failed calls", "throughout", "failed"),
    ("RPO", "throughout", "RPO"),
];

impl Past {
    /// The values of the columns.
    fn values(&self) -> [Option<u64>; COLUMNS.len()] {
        COLUMNS.map(|(name, phase, _)| {
            let mut measures = self.measures.iter();
            let found = measures.find(|m| m.name == name && m.phase == phase)?;
            found.value
        })
    }

    /// What each column shows if it has no value.
    pub fn placeholders(&self) -> [&'static str; COLUMNS.len()] {
        COLUMNS.map(|(name, phase, _)| {
            match self
                .measures
                .iter()
                .any(|m| m.name == name && m.phase == phase)
            {
                true => self.verdict.missing_value(),
                false => "-",
            }
        })
    }
}

/// The runs below `folder`, the oldest first. Runs of a series have folders of their own in that of
/// the series. Also returns whether a report could not be read, and is left out with a warning.
pub fn runs(folder: &Path) -> Result<(Vec<Past>, bool), Error> {
    let mut all = Vec::new();
    let is_partial = collect(folder, 2, &mut all)?;
    for run in all.iter_mut().filter(|it| it.verdict == RunStatus::Failed) {
        run.verdict = run.outcome.map_or(run.verdict, RunStatus::from);
    }
    all.sort_by_key(|run| run.started_ms);
    Ok((all, is_partial))
}

fn collect(folder: &Path, depth: usize, all: &mut Vec<Past>) -> Result<bool, Error> {
    let mut is_partial = false;
    for entry in fs::read_dir(folder).map_err(io_error("read", folder))? {
        let entry = entry.map_err(io_error("read", folder))?;
        // `latest` is a link, and would count a run twice.
        if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            continue;
        }
        let path = entry.path().join("report.json");
        let run = fs::read_to_string(&path).and_then(|text| Ok(serde_json::from_str(&text)?));
        match run {
            Ok(run) => all.push(run),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                is_partial = true;
                kms_os::say_err!(
                    "warning: the run in `{}` is left out: {error}",
                    path.display()
                );
            }
            Err(_) if depth > 1 => is_partial |= collect(&entry.path(), depth - 1, all)?,
            Err(_) => {}
        }
    }
    Ok(is_partial)
}

/// One line per run.
pub fn table(drill: &str, runs: &[Past]) -> String {
    let mut table = Table::new(
        "",
        &[&[Left; 2][..], &COLUMNS.map(|_| Right), &[Left]].concat(),
    );
    table.row(
        ["", ""]
            .into_iter()
            .chain(COLUMNS.map(|(_, _, head)| head))
            .chain(["conditions"]),
    );
    for run in runs {
        let started = run.started.get(..16).unwrap_or(&run.started);
        let mut cells = vec![started.to_owned(), run.verdict.word().to_owned()];
        for (value, placeholder) in run.values().into_iter().zip(run.placeholders()) {
            cells.push(value.map_or_else(|| placeholder.to_owned(), |value| value.to_string()));
        }
        table.row(cells.into_iter().chain([conditions(run)]));
    }
    format!(
        "Drill {drill}, runs (oldest first): {}; milliseconds\n\n",
        runs.len()
    ) + &table.to_string()
}

/// Only runs under the same conditions can be compared.
pub fn conditions(run: &Past) -> String {
    format!(
        "{} {}, {}/s, pace {}",
        run.program.version, run.program.build, run.load.rate, run.load.pace
    )
}

/// The heads of the columns, and one row per run with the share of the longest that each value has.
pub fn shares(runs: &[Past]) -> Vec<Vec<Option<(u64, f64)>>> {
    let rows: Vec<_> = runs.iter().map(Past::values).collect();
    let longest = |column: usize| {
        let values = rows
            .iter()
            .filter_map(|row| row.get(column).copied().flatten());
        values.max().unwrap_or(0).max(1)
    };
    let row = |row: &[Option<u64>; COLUMNS.len()]| {
        let cells = row.iter().enumerate();
        cells
            .map(|(column, value)| value.map(|v| (v, v as f64 / longest(column) as f64)))
            .collect()
    };
    rows.iter().map(row).collect()
}

/// The heads of the columns.
pub fn heads() -> impl Iterator<Item = &'static str> {
    COLUMNS.into_iter().map(|(_, _, head)| head)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path, text: &str) {
        fs::create_dir_all(folder).unwrap();
        fs::write(folder.join("report.json"), text).unwrap();
    }

    #[test]
    fn reports_are_read_again_in_order_also_those_of_a_series() {
        let store = tempfile::tempdir().unwrap();
        let report = |started_ms| crate::report::Report {
            started_ms,
            ..crate::html::tests::report()
        };
        let json = |started_ms| serde_json::to_string(&report(started_ms)).unwrap();
        write(&store.path().join("b/001"), &json(20));
        write(&store.path().join("b/002"), &json(30));
        write(&store.path().join("a"), &json(10));
        write(&store.path().join("old"), "{\"version\":2}");
        std::os::unix::fs::symlink("a", store.path().join("latest")).unwrap();
        let (runs, _) = runs(store.path()).unwrap();
        let times: Vec<u64> = runs.iter().map(|run| run.started_ms).collect();
        assert_eq!(times, [10, 20, 30]);
        assert_eq!(runs[0].values()[0], Some(1_234));
        let table = table("region-loss", &runs);
        assert!(
            table.contains("FAILED") && table.contains("1234"),
            "{table}"
        );
    }
}
