//! Finds the lines of a masked source that only tests compile.

use std::ops::RangeInclusive;

/// Lines, counted from 0.
pub(crate) type Lines = RangeInclusive<usize>;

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
    fn what_only_tests_have_is_told_apart() {
        let code = "fn a() {}\n#[cfg(test)]\nmod tests;\n#[cfg(test)]\nimpl B {\n  fn c() {}\n}\n\
                    fn d() {}";
        assert_eq!(test_items(code), [1..=2, 3..=6]);
    }
}
