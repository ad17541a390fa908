//! Prints each alarm or warning once, below the Regions that it concerns. The loss of one Region
//! raises the same alarms in all others.

use kms_os::table::escape_text;
use std::collections::{BTreeMap, BTreeSet};

/// A status of up to so many Regions shows the details of each.
pub const MAX_DETAILED_REGIONS: usize = 6;
/// Peers send a hint far more often.
const MAX_CANARY_AGE_MS: u64 = 5_000;
const COLUMNS: usize = 90;

/// Returns whether a summary may count a peer as current. A dead one has no lag either.
pub fn is_in_sync(lag: Option<u64>, canary_age_ms: Option<u64>) -> bool {
    lag == Some(0) && canary_age_ms.is_some_and(|age| age < MAX_CANARY_AGE_MS)
}

/// Returns paragraphs for the notes of all Regions, starting with those that concern the fewest.
pub fn render(regions: &[(&str, Vec<String>)]) -> String {
    let mut by_note: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (region, notes) in regions {
        for note in notes {
            by_note.entry(note).or_default().insert(region);
        }
    }
    let all = regions.iter().map(|(region, _)| *region).collect();
    let mut paragraphs = BTreeMap::new();
    for (note, concerned) in by_note {
        let paragraph = paragraphs
            .entry((concerned.len(), heading(&concerned, &all)))
            .or_insert_with_key(|(_, heading)| format!("\n{}\n", wrapped(heading, "")));
        paragraph.push_str(&wrapped(&format!("  {}", escape_text(note)), "    "));
        paragraph.push('\n');
    }
    paragraphs.into_values().collect()
}

fn heading(concerned: &BTreeSet<&str>, all: &BTreeSet<&str>) -> String {
    let list =
        |names: &BTreeSet<&str>| escape_text(&Vec::from_iter(names.iter().copied()).join(", "));
    match all - concerned {
        others if others.is_empty() => "all Regions".to_owned(),
        others if others.len() < concerned.len() => format!("all Regions except {}", list(&others)),
        _ => list(concerned),
    }
}

fn wrapped(text: &str, indent: &str) -> String {
    let mut column = 0;
    let words = text.split_inclusive(' ').map(|word| {
        column += word.len();
        if column <= COLUMNS {
            return word.to_owned();
        }
        column = indent.len() + word.len();
        format!("\n{indent}{word}")
    });
    String::from_iter(words).replace(" \n", "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_peer_is_not_in_sync() {
        let verdicts = [Some(900), Some(9_000), None].map(|age| is_in_sync(Some(0), age));
        assert_eq!(verdicts, [true, false, false]);
    }

    #[test]
    fn each_note_is_printed_once_with_its_regions() {
        let notes = |own: &str| vec![own.to_owned(), "no backup".to_owned()];
        let regions = [
            ("a", notes("b is silent")),
            ("b", notes("down")),
            ("c", notes("b is silent")),
        ];
        assert_eq!(
            render(&regions),
            "\nb\n  down\n\nall Regions except b\n  b is silent\n\nall Regions\n  no backup\n"
        );
        assert_eq!(render(&[("a", Vec::new())]), "");
        assert!(!render(&[("\x1b", notes("\x1b")), ("b", Vec::new())]).contains('\x1b'));
    }
}
