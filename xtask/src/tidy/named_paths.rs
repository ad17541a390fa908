//! Files that documents name (`kms-state/src/record.rs`) exist, and documents that comments name.
//! The end of a path is enough: `apply/registers.rs`, `machine.rs`. Rows of the code map in
//! ARCHITECTURE.md name files of their own crate, by the path within its `src`.

use super::{
    markdown::{code_spans, outside_fences},
    prose::Prose,
};
use crate::{
    problem::Problem,
    repository::{Repository, SourceFile},
};

/// Tells what was, also of files that are gone.
const HISTORY: &str = "CHANGELOG.md";
/// Has the code map: a table of crates, whose last column says where to start reading.
const MAP: &str = "ARCHITECTURE.md";
/// Endings of names that can only be ours.
const OURS: [&str; 3] = [".rs", ".proto", ".md"];

/// Names of files that do not exist.
pub(crate) fn check(repository: &Repository) -> Vec<Problem> {
    let files = repository.files.iter().filter(|file| file.path != HISTORY);
    files
        .flat_map(|file| {
            let names = if file.path.ends_with(".md") {
                in_document(file)
            } else {
                in_comments(file)
            };
            let dead = names
                .into_iter()
                .filter(|(_, name)| !exists(repository, name));
            let problem = |(at, name)| Problem::at(&file.path, at, format!("no file `{name}`"));
            dead.map(problem).collect::<Vec<_>>()
        })
        .collect()
}

fn in_document(file: &SourceFile) -> Vec<(usize, String)> {
    let mut names = Vec::new();
    for (at, line) in outside_fences(&file.text) {
        match row_of_map(line).filter(|_| file.path == MAP) {
            Some((owner, files)) => {
                names.extend(code_spans(files).map(|name| (at, format!("{owner}/src/{name}"))));
            }
            None => {
                let spans = code_spans(line).filter(|span| is_name(span));
                names.extend(spans.map(|span| (at, span.to_owned())));
            }
        }
    }
    names
}

/// The crate and the files of a row such as "| `kms-state` | what it is | `state.rs`, `apply/` |".
fn row_of_map(line: &str) -> Option<(&str, &str)> {
    let (owner, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
    let (_, files) = rest.strip_suffix(" |")?.rsplit_once(" | ")?;
    Some((owner, files))
}

/// A comment names a document by its whole path.
fn in_comments(file: &SourceFile) -> Vec<(usize, String)> {
    let prose = Prose::of(&file.path, &file.text);
    let starts = prose.text().match_indices("docs/");
    let names = starts.filter_map(|(at, _)| {
        let rest = prose.text().get(at..)?;
        let end = rest.find(|c: char| !is_part_of_name(c))?;
        let name = rest.get(..end)?.trim_end_matches('.');
        name.ends_with(".md")
            .then(|| (prose.line(at), name.to_owned()))
    });
    names.collect()
}

fn is_part_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '/' | '.' | '_' | '-')
}

/// `kms-state/src` and `record.rs`; neither commands nor paths of a user's own files.
fn is_name(span: &str) -> bool {
    let plain = span.chars().all(is_part_of_name) && !span.starts_with(['/', '.', '-']);
    let is_ours = OURS.iter().any(|ending| span.ends_with(ending));
    let in_crate = span.starts_with("kms-") && span.contains("/src");
    plain && (is_ours || in_crate)
}

fn exists(repository: &Repository, name: &str) -> bool {
    let name = name.trim_end_matches('/');
    let end = format!("/{name}");
    let folder = format!("/{name}/");
    let mut paths = repository.files.iter().map(|file| &file.path);
    paths.any(|path| path == name || path.ends_with(&end) || format!("/{path}").contains(&folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(path: &str, text: &str) -> Vec<String> {
        let files = [
            ("crates/core/kms-state/src/apply/keys.rs", ""),
            (path, text),
        ];
        let found = check(&Repository::of(&files));
        found.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn files_and_folders_may_be_named_by_their_end() {
        let good = "`kms-state/src/apply/keys.rs`, `apply/keys.rs`, `keys.rs`, \
                    `kms-state/src/apply`\n\
                    `cargo test x.rs`, `/var/a.rs`, `<name>.rs`, `data/log`, `kms-state`\n";
        assert_eq!(problems("docs/a.md", good), [""; 0]);
        assert_eq!(problems("a.rs", "// see docs/a.txt and docs/\n"), [""; 0]);
    }

    #[test]
    fn a_row_of_the_code_map_names_files_of_its_own_crate() {
        let row =
            |owner: &str| format!("| `{owner}` | has `keys.rs` | `apply/`, `apply/keys.rs` |\n");
        assert_eq!(problems(MAP, &row("kms-state")), [""; 0]);
        let found = [
            "ARCHITECTURE.md:1: no file `kms-sim/src/apply/`",
            "ARCHITECTURE.md:1: no file `kms-sim/src/apply/keys.rs`",
        ];
        assert_eq!(problems(MAP, &row("kms-sim")), found);
        assert_eq!(problems("docs/a.md", &row("kms-sim")), [""; 0]);
    }

    #[test]
    fn a_file_that_moved_is_found_where_it_is_named() {
        let bad = "see\n`kms-state/src/keys.rs` or `kms-state/src/grants`\n";
        let found = [
            "docs/a.md:2: no file `kms-state/src/keys.rs`",
            "docs/a.md:2: no file `kms-state/src/grants`",
        ];
        assert_eq!(problems("docs/a.md", bad), found);
        let comment = "//! By the rules of\n//! docs/none.md.\n";
        assert_eq!(
            problems("a.rs", comment),
            ["a.rs:2: no file `docs/none.md`"]
        );
    }
}
