//! The tidy checks, run together. Each is a function of the repository or of cargo's answers; none
//! writes.

mod adr;
mod books;
mod circles;
pub(crate) mod citations;
mod comment;
mod core_tree;
mod layers;
mod links;
mod machine_paths;
mod markdown;
mod named_paths;
mod operations_table;
mod page;
mod prose;
mod unused_dependencies;
mod width;

use crate::{metadata, problem::Problem, repository::Repository};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Runs every check and prints what it found.
pub(crate) fn run() -> ExitCode {
    match reports() {
        Ok(reports) => print(&reports),
        Err(error) => {
            eprintln!("tidy: {error}");
            ExitCode::FAILURE
        }
    }
}

type Report = (&'static str, Vec<Problem>);

fn reports() -> Result<Vec<Report>, String> {
    let root = root();
    let repository =
        Repository::read(&root).map_err(|error| format!("{}: {error}", root.display()))?;
    let workspace = metadata::workspace(&root)?;
    Ok(vec![
        (
            "crates and the direction of their dependencies",
            layers::check(&layers::order(&repository), &workspace),
        ),
        (
            "the folders of crates follow the code map",
            layers::check_folders(&layers::order(&repository), &repository),
        ),
        (
            "a core without clock, randomness, files, sockets, async",
            core_tree::check(&root)?,
        ),
        (
            "citations resolve in docs/internals/references.md",
            citations::check(&repository),
        ),
        (
            "rules, cases, sections and invariants are in their books",
            books::check(&repository),
        ),
        (
            "the program's files form no circle",
            circles::check(&repository),
        ),
        (
            "the folders of a crate import in one direction",
            circles::folder_order::check(&repository),
        ),
        ("decision records have their parts", adr::check(&repository)),
        (
            "the operations table names every operation",
            operations_table::check(&repository),
        ),
        ("documents within 100 columns", width::check(&repository)),
        (
            "comments within 100 columns, one name to a `let`",
            page::check(&repository),
        ),
        ("links lead somewhere", links::check(&repository)),
        (
            "files that are named exist",
            named_paths::check(&repository),
        ),
        (
            "every dependency is used",
            unused_dependencies::check(&repository, &workspace),
        ),
        ("no path of one machine", machine_paths::check(&repository)),
    ])
}

pub(crate) fn root() -> PathBuf {
    // Of the tree that cargo runs in: the one that it was compiled in may be another.
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR");
    let manifest = manifest.unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let manifest = Path::new(&manifest);
    manifest.parent().unwrap_or(manifest).to_path_buf()
}

fn print(reports: &[Report]) -> ExitCode {
    for (check, problems) in reports {
        println!(
            "tidy: {} {check}",
            if problems.is_empty() {
                "ok    "
            } else {
                "FAILED"
            }
        );
        problems.iter().for_each(|problem| println!("  {problem}"));
    }
    let problems: usize = reports.iter().map(|(_, problems)| problems.len()).sum();
    println!("tidy: {} checks, {problems} problems", reports.len());
    if problems == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
