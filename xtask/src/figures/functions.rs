//! Functions of a masked source, and what only tests have.

use std::ops::RangeInclusive;

/// Lines, counted from 0.
pub(crate) type Lines = RangeInclusive<usize>;

/// From `fn` to the closing brace, for each function that has a body; those inside others as well.
pub(crate) fn functions(code: &str) -> Vec<Lines> {
    let lines = Index::of(code);
    let starts = code.match_indices("fn ").filter(|(at, _)| {
        let before = code.get(..*at).unwrap_or_default();
        let after = code.get(at + 3..).unwrap_or_default();
        // `$name` is a macro's, and belongs to who calls it.
        !before.ends_with(is_part_of_name) && after.starts_with(is_part_of_name)
    });
    starts
        .filter_map(|(at, _)| {
            let end = body(code, at)?;
            Some(lines.line(at)..=lines.line(end))
        })
        .collect()
}

/// Items behind `#[cfg(test)]`; a module in a file of its own is one line.
pub(crate) fn test_items(code: &str) -> Vec<Lines> {
    let lines = Index::of(code);
    let marks = ["#[cfg(test)]", "#[cfg(all(test,"];
    let starts = marks.into_iter().flat_map(|mark| code.match_indices(mark));
    starts
        .map(|(at, mark)| {
            let item = at + mark.len();
            let end = body(code, item).or_else(|| semicolon(code, item));
            lines.line(at)..=lines.line(end.unwrap_or(code.len()))
        })
        .collect()
}

fn is_part_of_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Where the braces close that open next; none if a semicolon comes first.
fn body(code: &str, from: usize) -> Option<usize> {
    let mut braces = 0_usize;
    let mut others = 0_usize; // the `;` of `[u8; 32]` ends nothing
    for (at, c) in code.get(from..)?.char_indices() {
        match c {
            '{' => braces += 1,
            '}' if braces <= 1 => return (braces == 1).then_some(from + at),
            '}' => braces -= 1,
            '(' | '[' => others += 1,
            ')' | ']' => others = others.saturating_sub(1),
            ';' if braces == 0 && others == 0 => return None,
            _ => {}
        }
    }
    None
}

fn semicolon(code: &str, from: usize) -> Option<usize> {
    code.get(from..)?.find(';').map(|at| from + at)
}

/// Finds the line of a place.
struct Index(Vec<usize>);

impl Index {
    fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    fn line(&self, at: usize) -> usize {
        self.0.partition_point(|end| *end < at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_reach_from_their_name_to_their_last_brace() {
        let code = "trait A {\n  fn a(&self);\n  fn b(x: [u8; 3]) -> fn(u8) {\n    if x {}\n  }\n\
                    }\n\
                    fn c() where T: X {\n  fn d() {}\n\
                    }\n\
                    macro { fn $e() {} }";
        assert_eq!(functions(code), [2..=4, 6..=8, 7..=7]);
    }

    #[test]
    fn what_only_tests_have_is_told_apart() {
        let code = "fn a() {}\n#[cfg(test)]\nmod tests;\n#[cfg(test)]\nimpl B {\n  fn c() {}\n}\n\
                    fn d() {}";
        assert_eq!(test_items(code), [1..=2, 3..=6]);
    }
}
