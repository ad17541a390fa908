//! Finds dependencies that their crate never names, and workspace entries that no crate uses.

use std::collections::BTreeSet;

use crate::{metadata::Workspace, problem::Problem, repository::Repository};

/// Packages that another word gives away: their library's name, or the generator of their callers.
const USED_AS: [(&str, &str); 4] = [
    ("md-5", "md5"),
    ("rustls-webpki", "webpki"),
    ("prost", "tonic_prost_build"),
    ("tonic-prost", "tonic_prost_build"),
];
/// It only enables features, as its manifest explains.
const EXCEPTION: (&str, &str) = ("kms-state", "rand_core");

pub(crate) fn check(repository: &Repository, workspace: &Workspace) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut unclaimed = workspace_entries(repository);
    for (name, declared) in workspace {
        let words = words_of(repository, name);
        for package in declared
            .normal
            .iter()
            .chain(&declared.build)
            .chain(&declared.dev)
        {
            unclaimed.remove(package.as_str());
            let is_used = words.contains(&package.replace('-', "_"))
                || USED_AS
                    .iter()
                    .any(|it| it.0 == package && words.contains(it.1))
                || (name.as_str(), package.as_str()) == EXCEPTION;
            if !is_used {
                problems.push(Problem::new(name, format!("does not use `{package}`")));
            }
        }
    }
    let unclaimed = unclaimed.iter().map(|it| format!("no crate uses `{it}`"));
    problems.extend(unclaimed.map(|text| Problem::new("Cargo.toml", text)));
    problems
}

fn workspace_entries(repository: &Repository) -> BTreeSet<&str> {
    let text = repository.file("Cargo.toml").map_or("", |it| &it.text);
    let table = text
        .split("\n[")
        .filter(|it| it.starts_with("workspace.dependencies]"));
    let entries = table.flat_map(str::lines).filter(|it| !it.starts_with('#'));
    entries
        .filter_map(|it| Some(it.split_once(" = ")?.0))
        .collect()
}

/// Strings count, because of attributes such as `#[serde(with = "serde_bytes")]`.
fn words_of(repository: &Repository, name: &str) -> BTreeSet<String> {
    let mut folders = vec![repository.crate_folder(name)];
    // A test of that crate includes the fuzz targets.
    folders.extend((name == "kms-node").then(|| "tests/fuzz/src/".into()));
    let files = folders.iter().flat_map(|it| repository.under(it, ".rs"));
    files
        .flat_map(|file| file.text.lines())
        .filter(|line| !line.trim_start().starts_with("//"))
        .flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'))
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::CrateDependencies;

    #[test]
    fn a_name_in_a_comment_or_in_another_crate_is_no_use() {
        let repository = Repository::of(&[
            (
                "Cargo.toml",
                "\n[workspace.dependencies]\nhex = 1\nold = 1\n[lints]\nx = 1",
            ),
            ("crates/a/Cargo.toml", ""),
            (
                "crates/a/src/lib.rs",
                "// hex\nuse {kms_os::say, md5::Md5};",
            ),
            ("crates/b/src/lib.rs", "use hex::encode;"),
        ]);
        let declared = CrateDependencies {
            normal: ["hex", "kms-os", "md-5"].map(String::from).into(),
            ..CrateDependencies::default()
        };
        assert_eq!(
            check(&repository, &[("a".into(), declared)].into()),
            [
                Problem::new("a", "does not use `hex`"),
                Problem::new("Cargo.toml", "no crate uses `old`")
            ]
        );
    }
}
