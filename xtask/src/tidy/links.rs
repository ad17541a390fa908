//! Relative links of documents lead to a file, and to a heading in it if they name one. Does not
//! follow links to other places.

use super::markdown::outside_fences;
use crate::{
    problem::Problem,
    repository::{Repository, SourceFile, joined},
};

/// Links that lead nowhere.
pub(crate) fn check(repository: &Repository) -> Vec<Problem> {
    let documents = repository.under("", ".md");
    documents
        .flat_map(|file| {
            let links = outside_fences(&file.text)
                .into_iter()
                .flat_map(|(at, line)| targets(line).map(move |target| (at, target)));
            let dead = links.filter_map(|(at, target)| {
                let what = what_is_missing(repository, file, target)?;
                Some(Problem::at(&file.path, at, format!("`{target}`: {what}")))
            });
            dead.collect::<Vec<_>>()
        })
        .collect()
}

fn targets(line: &str) -> impl Iterator<Item = &str> {
    let links = line.split("](").skip(1);
    links
        .filter_map(|rest| rest.split_once(')'))
        .map(|(target, _)| target)
        .filter(|target| !target.contains("://") && !target.starts_with("mailto:"))
}

fn what_is_missing(
    repository: &Repository,
    from: &SourceFile,
    target: &str,
) -> Option<&'static str> {
    let (path, heading) = target.split_once('#').unwrap_or((target, ""));
    let path = match path {
        "" => from.path.clone(),
        path => joined(&from.path, path),
    };
    if !repository.has(&path) {
        return Some("no such file");
    }
    let document = repository.file(&path)?;
    let found = outside_fences(&document.text)
        .into_iter()
        .any(|(_, line)| line.starts_with('#') && anchor(line) == heading);
    (!heading.is_empty() && !found).then_some("no such heading")
}

/// The anchor of a heading as GitHub makes it.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text
        .chars()
        .filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> Vec<String> {
        let files = [
            ("README.md", "# Read me\n"),
            ("docs/b.md", "## Two words: here\n"),
            ("docs/a.md", text),
        ];
        let found = check(&Repository::of(&files));
        found.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn files_folders_headings_and_other_places_may_be_linked() {
        let good = "# Own\n\
                    [a](b.md) [b](../README.md#read-me) [c](#own) [d](https://x.y/z) \
                    [e](../docs/)\n\
                    [f](b.md#two-words-here)\n\
                    ```text\n\
                    [g](none.md)\n\
                    ```\n";
        assert_eq!(problems(good), [""; 0]);
    }

    #[test]
    fn a_link_without_its_file_or_heading_is_found() {
        let found = [
            "docs/a.md:2: `none.md`: no such file",
            "docs/a.md:2: `b.md#three`: no such heading",
        ];
        assert_eq!(problems("x\n[a](none.md) and [b](b.md#three)\n"), found);
    }
}
