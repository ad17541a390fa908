//! Looks for the programs of `run` steps before any fault is injected.

use kms_os::{say_err, table::escape_text};
use meridian_runner::split;
use std::{env, os::unix::fs::PermissionsExt, path::Path};

use crate::{
    definition::{Definition, Step},
    error::SetupError,
    steps::search_path,
};

/// Refuses a missing program, or only warns if the application or an earlier step may create it.
pub(super) fn check_programs(definition: &Definition) -> Result<(), SetupError> {
    let mut may_be_created = definition.application.exists();
    for written in definition.steps() {
        let Step::Run(run) = written.step else {
            continue;
        };
        // Parsing the definition has checked the syntax.
        let words = split(&run.command).unwrap_or_default();
        if let Some(program) = words.first().filter(|it| !can_run(it)) {
            let missing = SetupError::NoProgram {
                line: written.line,
                program: escape_text(program),
            };
            if !may_be_created {
                return Err(missing);
            }
            say_err!("warning: {missing}, unless an earlier command creates it");
        }
        may_be_created = true;
    }
    Ok(())
}

fn can_run(program: &str) -> bool {
    match program {
        "meridian" => true,
        path if path.contains('/') => is_executable(Path::new(path)),
        name => env::split_paths(&search_path()).any(|dir| is_executable(&dir.join(name))),
    }
}

fn is_executable(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}
