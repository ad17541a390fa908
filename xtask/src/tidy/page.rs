//! What rustfmt leaves alone: a comment stays within 100 columns, and a `let` names one thing.

use super::width::is_too_wide;
use crate::{problem::Problem, repository::Repository};

/// Lines of Rust that hide something from the eye.
pub(crate) fn check(repository: &Repository) -> Vec<Problem> {
    let mut problems = Vec::new();
    for file in repository.under("", ".rs") {
        let mut is_fenced = false;
        for (line, at) in file.text.lines().zip(1..) {
            let comment = line.trim_start().strip_prefix("//");
            let comment = comment.map(|text| text.trim_start_matches(['/', '!', ' ']));
            is_fenced ^= comment.is_some_and(|text| text.starts_with("```"));
            let is_prose = comment.is_some_and(|text| !is_fenced && !text.starts_with('|'));
            if is_prose && is_too_wide(line) {
                problems.push(Problem::at(
                    &file.path,
                    at,
                    "has a comment that is too wide",
                ));
            }
            if is_packed(line.trim()) {
                problems.push(Problem::at(&file.path, at, "packs several `let` into one"));
            }
        }
    }
    problems
}

/// A tuple that is made only to be taken apart.
fn is_packed(line: &str) -> bool {
    let names = line
        .strip_prefix("let (")
        .and_then(|rest| rest.split_once(") = ("));
    names.is_some_and(|(names, values)| {
        names.contains(',') && !names.contains('(') && (values.is_empty() || values.ends_with(");"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(text: &str) -> usize {
        check(&Repository::of(&[("crates/a.rs", text)])).len()
    }

    #[test]
    fn a_wide_comment_is_found_and_a_wide_drawing_is_not() {
        let wide = format!("/// {}", "x ".repeat(50));
        assert_eq!(problems(&wide), 1);
        assert_eq!(problems(&format!("/// ```text\n{wide}\n/// ```")), 0);
    }

    #[test]
    fn a_packed_let_is_found_and_a_pattern_is_not() {
        assert_eq!(problems("    let (a, mut b) = (x, y);"), 1);
        assert_eq!(problems("let (a, b) = pair();"), 0);
        assert_eq!(
            problems("let (Some(a), Some(b)) = (x, y) else { return };"),
            0
        );
    }
}
