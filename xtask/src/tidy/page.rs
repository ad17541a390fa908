//! What rustfmt leaves alone: a comment stays within 100 columns, and a `let` names one thing.

use super::width::is_too_wide;
use crate::{problem::Problem, repository::Repository};

/// Lines of Rust that hide something from the eye.
pub(crate) fn check(repository: &Repository) -> Vec<Problem> {
    let mut problems = Vec::new();
    for file in repository.under("", ".rs") {
        let mut is_fenced = false;
        let mut lines = file.text.lines().zip(1..).peekable();
        while let Some((line, at)) = lines.next() {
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
            let next = lines.peek().map_or("", |(next, _)| next);
            if is_packed(line.trim(), next.trim()) {
                problems.push(Problem::at(&file.path, at, "packs several `let` into one"));
            }
        }
    }
    problems
}

/// A tuple or an array that is made only to be taken apart, on this line or the next.
fn is_packed(line: &str, next: &str) -> bool {
    let Some((names, values)) = line
        .strip_prefix("let ")
        .and_then(|rest| rest.split_once(" ="))
    else {
        return false;
    };
    let values = if values.is_empty() {
        next
    } else {
        values.trim()
    };
    // `Some(a)` is a pattern that may not match.
    let is_refutable = names.contains("Some(") || names.contains("Ok(");
    let is_alike = ['(', '['].map(|open| names.starts_with(open) && values.starts_with(open));
    names.contains(',') && !is_refutable && is_alike.contains(&true) && is_one_bracket(values)
}

/// Nothing follows the bracket that the text begins with, such as the call of a method.
fn is_one_bracket(text: &str) -> bool {
    let mut depth = 0;
    let is_closed = |c: &char| {
        depth += i32::from("([".contains(*c)) - i32::from(")]".contains(*c));
        depth == 0
    };
    let mut rest = text.chars();
    match rest.find(is_closed) {
        Some(_) => rest.as_str() == ";",
        // A tuple of many lines. An array of many is mostly mapped.
        None => text == "(",
    }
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
        assert_eq!(problems("let (a, b): (A, B) =\n    (x, y);"), 1);
        assert_eq!(problems("let ((a, b), c) = (pair(), z);"), 1);
        assert_eq!(problems("let [a, b] = [x, y];"), 1);
        assert_eq!(problems("let [a, b] = [x, y].map(name);"), 0);
        assert_eq!(problems("let (a, b) = (0..2).map(pair).unzip();"), 0);
        assert_eq!(problems("let (a, b) = pair();"), 0);
        assert_eq!(
            problems("let (Some(a), Some(b)) = (x, y) else { return };"),
            0
        );
    }
}
