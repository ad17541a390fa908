//! Matching of a text by a pattern with `*` and `?`, in time that hostile patterns cannot blow up.
//!
//! The pattern is cut at its `*`. The first piece must begin the text and the last must end it;
//! those between are looked for from left to right, which is right because an earlier hit never
//! leaves less text for the rest. A piece without `?` is found by the standard library's two-way
//! search, in linear time. One with `?` is tried at each place, which takes the product of both
//! lengths where text and pattern repeat themselves: the steps of the decision bound it. Nothing is
//! allocated beyond the literals of the pattern.

use std::borrow::Cow;

use crate::Steps;

/// A part of a pattern, with its variables replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Piece<'a> {
    /// This text.
    Literal(Cow<'a, str>),
    /// `?`: any one character.
    One,
    /// `*`: any characters, or none.
    Many,
}

impl Piece<'_> {
    /// The least bytes of text that it takes.
    pub(crate) fn least_bytes(&self) -> usize {
        match self {
            Self::Literal(text) => text.len(),
            Self::One => 1,
            Self::Many => 0,
        }
    }
}

/// True when the pieces match the whole of `text`.
pub(crate) fn matches(pieces: &[Piece<'_>], text: &str, steps: &Steps) -> bool {
    if is_too_long(pieces, text) {
        return false;
    }
    let mut segments = pieces.split(|piece| *piece == Piece::Many);
    let Some(rest) = segments
        .next()
        .and_then(|head| after_prefix(head, text, steps))
    else {
        return false;
    };
    // Without a `*` the first piece has to be the whole text.
    let Some(tail) = segments.next_back() else {
        return rest.is_empty();
    };
    let found = segments.try_fold(rest, |rest, segment| after_first(segment, rest, steps));
    found.is_some_and(|rest| has_suffix(tail, rest, steps))
}

/// What a variable expands to is only looked at as far as the text could hold it.
fn is_too_long(pieces: &[Piece<'_>], text: &str) -> bool {
    let mut room = text.len();
    pieces
        .iter()
        .any(|piece| match room.checked_sub(piece.least_bytes()) {
            Some(left) => {
                room = left;
                false
            }
            None => true,
        })
}

fn after_prefix<'t>(segment: &[Piece<'_>], text: &'t str, steps: &Steps) -> Option<&'t str> {
    segment.iter().try_fold(text, |rest, piece| {
        if !steps.take_text(piece.least_bytes()) {
            return None;
        }
        match piece {
            Piece::Literal(literal) => rest.strip_prefix(&**literal),
            Piece::One => after_one(rest),
            Piece::Many => Some(rest),
        }
    })
}

fn after_one(text: &str) -> Option<&str> {
    let mut chars = text.chars();
    chars.next().map(|_| chars.as_str())
}

fn has_suffix(segment: &[Piece<'_>], text: &str, steps: &Steps) -> bool {
    let rest = segment.iter().rev().try_fold(text, |rest, piece| {
        if !steps.take_text(piece.least_bytes()) {
            return None;
        }
        match piece {
            Piece::Literal(literal) => rest.strip_suffix(&**literal),
            Piece::One => {
                let mut chars = rest.chars();
                chars.next_back().map(|_| chars.as_str())
            }
            Piece::Many => Some(rest),
        }
    });
    rest.is_some()
}

/// What follows the leftmost place where the segment fits.
fn after_first<'t>(segment: &[Piece<'_>], text: &'t str, steps: &Steps) -> Option<&'t str> {
    if segment.contains(&Piece::One) {
        return after_first_with_gaps(segment, text, steps);
    }
    let after = match segment {
        [] => Some(text),
        [Piece::Literal(literal)] => text.split_once(&**literal).map(|(_, after)| after),
        _ => {
            // Several literals in a row come from variables, and are searched for as one text.
            let literal: String = segment.iter().map(literal).collect();
            text.split_once(literal.as_str()).map(|(_, after)| after)
        }
    };
    // Taken afterwards, for as much as was searched: a hit near the beginning costs little.
    let searched = text.len() - after.map_or(0, str::len);
    let enough = steps.take_text(searched);
    after.filter(|_| enough)
}

fn literal<'a>(piece: &'a Piece<'_>) -> &'a str {
    match piece {
        Piece::Literal(text) => text,
        Piece::One | Piece::Many => "",
    }
}

fn after_first_with_gaps<'t>(
    segment: &[Piece<'_>],
    text: &'t str,
    steps: &Steps,
) -> Option<&'t str> {
    let mut place = text;
    loop {
        if let Some(after) = after_prefix(segment, place, steps) {
            return Some(after);
        }
        place = after_one(place).filter(|_| !steps.ran_out())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pieces(pattern: &str) -> Vec<Piece<'_>> {
        let one = |(at, c): (usize, char)| match c {
            '*' => Piece::Many,
            '?' => Piece::One,
            _ => Piece::Literal(pattern[at..at + c.len_utf8()].into()),
        };
        pattern.char_indices().map(one).collect()
    }

    #[test]
    fn wildcards_match_whole_texts() {
        for (pattern, text) in [
            ("*", ""),
            ("", ""),
            ("a*c", "abbc"),
            ("a*c", "ac"),
            ("?b*", "ab"),
            ("*a*b", "xaxbxb"),
            ("*a?c*", "abacc"),
            ("*??*", "äö"),
            ("a**b", "ab"),
        ] {
            assert!(
                matches(&pieces(pattern), text, &Steps::default()),
                "{pattern} {text}"
            );
        }
        for (pattern, text) in [
            ("a", "ab"),
            ("?", ""),
            ("a*c", "acd"),
            ("*ab", "ba"),
            ("a*a", "a"),
            ("*?", ""),
        ] {
            assert!(
                !matches(&pieces(pattern), text, &Steps::default()),
                "{pattern} {text}"
            );
        }
    }

    fn slow(p: &[char], t: &[char]) -> bool {
        match p.split_first() {
            None => t.is_empty(),
            Some(('*', rest)) => (0..=t.len()).any(|n| slow(rest, &t[n..])),
            Some((c, rest)) => t
                .split_first()
                .is_some_and(|(x, tail)| (c == x || *c == '?') && slow(rest, tail)),
        }
    }

    proptest! {
        #[test]
        fn matching_agrees_with_a_plain_recursion(pattern in "[abä*?]{0,9}", text in "[abä]{0,9}") {
            let p: Vec<char> = pattern.chars().collect();
            let t: Vec<char> = text.chars().collect();
            prop_assert_eq!(
                matches(&pieces(&pattern), &text, &Steps::default()),
                slow(&p, &t)
            );
        }
    }
}
