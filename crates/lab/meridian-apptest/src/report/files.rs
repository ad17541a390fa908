//! The warnings that name files.

use std::collections::BTreeSet;

use super::Report;
use crate::files::Isolation;

const MAX_NAMED_FILES: usize = 10;

impl Report {
    pub(super) fn file_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for files in self.changed_files.chunk_by(|a, b| a.keys == b.keys) {
            warnings.push(format!(
                "the real {} changed during the test, and no earlier version is kept. If the \
                 program encrypted anything there, the keys stay in {} until you delete them",
                list(files.iter().map(|it| &it.path)),
                list(files.iter().map(|it| &it.keys)),
            ));
        }
        if !self.kept_files.is_empty() && self.isolation != Isolation::InPlace {
            warnings.push(format!(
                "the real {} changed during the test. If the program did that, the change was \
                 not judged: restore from {}, and use --in-place with --state",
                list(self.kept_files.iter().map(|it| &it.path)),
                list(self.kept_files.iter().map(|it| &it.copy)),
            ));
        }
        if !self.destroyed_outputs.is_empty() {
            warnings.push(format!(
                "a failed run deleted or emptied {}, which only the next successful run wrote \
                 again; if that is a backup, you have none during an outage. Write to a new \
                 file, and rename it on success",
                list(&self.destroyed_outputs)
            ));
        }
        let unchecked = list(self.unchecked_files.difference(&self.destroyed_outputs));
        if !unchecked.is_empty() {
            warnings.push(format!(
                "a failed run changed {unchecked}; only --check can tell whether records were lost"
            ));
        }
        warnings
    }
}

pub(super) fn list<'a>(paths: impl IntoIterator<Item = &'a String>) -> String {
    let paths = BTreeSet::from_iter(paths);
    let named = paths.iter().take(MAX_NAMED_FILES);
    let named = Vec::from_iter(named.map(|path| format!("`{path}`"))).join(", ");
    match paths.len().saturating_sub(MAX_NAMED_FILES) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
