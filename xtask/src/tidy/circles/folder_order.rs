//! The folders of a crate import only those before them in its row of the code map.

use super::{
    modules::{Module, paths, resolve},
    shipped_sources,
};
use crate::{problem::Problem, repository::Repository};
use std::collections::BTreeSet;

const ORDERED_CRATES: [&str; 2] = ["kms-audit", "kms-node"];

pub(crate) fn check(repository: &Repository) -> Vec<Problem> {
    let of_crate = |name| {
        violations(repository, name)
            .into_iter()
            .map(move |text| Problem::new(name, text))
    };
    ORDERED_CRATES.into_iter().flat_map(of_crate).collect()
}

fn violations(repository: &Repository, name: &str) -> BTreeSet<String> {
    let order = order(repository, name).unwrap_or_default();
    let rank = |module: &Module| {
        order
            .iter()
            .position(|folder| module.first().is_some_and(|first| first == folder))
    };
    let sources = shipped_sources(repository, name);
    let root = Module::new();
    let exports = sources
        .get(&root)
        .map(|code| paths(code))
        .unwrap_or_default();
    let mut found = BTreeSet::new();
    for (module, code) in &sources {
        let Some(own_rank) = rank(module) else {
            if let [folder, _, ..] = module.as_slice() {
                found.insert(format!(
                    "`{folder}` is missing from the order in ARCHITECTURE.md"
                ));
            }
            continue;
        };
        for path in paths(code) {
            // `crate::Item` comes from the folder from which the root exports it.
            let exported = || {
                let item = path
                    .get(1)
                    .filter(|_| path.first().is_some_and(|first| first == "crate"))?;
                let export = exports.iter().find(|export| export.last() == Some(item))?;
                resolve(&root, export, &sources)
            };
            if let Some(imported) = resolve(module, &path, &sources).or_else(exported)
                && rank(imported) > Some(own_rank)
            {
                let [module, imported] = [module, imported].map(|path| path.join("::"));
                found.insert(format!(
                    "{module} imports {imported}, which is in a later folder"
                ));
            }
        }
    }
    found
}

/// Reads "its folders `a`, `b` and `c` import in that order".
fn order<'a>(repository: &'a Repository, name: &str) -> Option<Vec<&'a str>> {
    let start = format!("| `{name}` |");
    let mut lines = repository.file("ARCHITECTURE.md")?.text.lines();
    let row = lines.find(|line| line.starts_with(&start))?;
    let (_, rest) = row.split_once("its folders ")?;
    let (folders, _) = rest.split_once(" import in that order")?;
    Some(folders.split('`').skip(1).step_by(2).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_of_a_later_folder_and_an_unlisted_folder_are_reported() {
        let with = |file: &str, code| {
            let row = "| `kms-node` | its folders `a` and `b` import in that order | `b.rs` |";
            let problems = check(&Repository::of(&[
                ("ARCHITECTURE.md", row),
                ("crates/kms-node/Cargo.toml", ""),
                ("crates/kms-node/src/lib.rs", "pub use b::B;\n"),
                ("crates/kms-node/src/a.rs", ""),
                ("crates/kms-node/src/b.rs", ""),
                (&format!("crates/kms-node/src/{file}"), code),
            ]));
            Vec::from_iter(problems.iter().map(Problem::to_string))
        };
        assert_eq!(with("b/x.rs", "use crate::a::A;\n"), [""; 0]);
        for code in ["use crate::{b::B};\n", "fn f(_: crate::B) {}\n"] {
            let expected = "kms-node: a::x imports b, which is in a later folder";
            assert_eq!(with("a/x.rs", code), [expected]);
        }
        assert!(with("c/x.rs", "")[0].contains("`c` is missing"));
    }
}
