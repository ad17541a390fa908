//! Documents stay within 100 columns, as code does. Tables, code fences, links and long commands,
//! which cannot be wrapped, may be wider.

use super::markdown::{code_spans, outside_fences};
use crate::{problem::Problem, repository::Repository};

const WIDTH: usize = 100;
/// A code span of so many characters may not find a place on any line.
const LONG_SPAN: usize = 60;

/// Lines that could be wrapped and are not.
pub(crate) fn check(repository: &Repository) -> Vec<Problem> {
    let documents = repository.under("", ".md");
    documents
        .flat_map(|file| {
            let wide = outside_fences(&file.text)
                .into_iter()
                .filter(|(_, line)| is_too_wide(line));
            let problem = |(at, line): (usize, &str)| {
                let columns = line.chars().count();
                Problem::at(
                    &file.path,
                    at,
                    format!("has {columns} columns, not {WIDTH}"),
                )
            };
            wide.map(problem).collect::<Vec<_>>()
        })
        .collect()
}

/// True for a line that could be wrapped and is not.
pub(super) fn is_too_wide(line: &str) -> bool {
    line.chars().count() > WIDTH && can_be_wrapped(line)
}

fn can_be_wrapped(line: &str) -> bool {
    let is_row = line.trim_start().starts_with('|');
    let has_link = line.contains("](") || line.contains("://");
    let has_command = code_spans(line).any(|span| span.chars().count() > LONG_SPAN);
    !is_row && !has_link && !has_command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(line: &str) -> usize {
        check(&Repository::of(&[("docs/a.md", line)])).len()
    }

    #[test]
    fn a_wide_paragraph_is_found() {
        assert_eq!(problems(&"ö ".repeat(50)), 0);
        assert_eq!(problems(&"ö ".repeat(51)), 1);
    }

    #[test]
    fn what_cannot_be_wrapped_may_be_wide() {
        let wide = "x ".repeat(60);
        for good in [
            format!("| {wide} |"),
            format!("[a]({wide})"),
            format!("`{wide}`"),
            format!("```text\n{wide}\n```"),
        ] {
            assert_eq!(problems(&good), 0, "{good}");
        }
    }
}
