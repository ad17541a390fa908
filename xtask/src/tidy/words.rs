//! Rejects retired words in code, documents and protocols.
//!
//! The table in `xtask/retired-words.md` lists the words, their replacements, and the phrases or
//! files that are exempt.

use crate::{
    problem::Problem,
    repository::{Repository, SourceFile},
};

const WORD_LIST: &str = "xtask/retired-words.md";
const TABLE: &str = "\n## Words that are not used any more\n";
const PLACES: [&str; 3] = ["crates/", "docs/", "proto/"];
/// Files of prose or code; others may hold anything, such as base64.
const ENDINGS: [&str; 6] = [".rs", ".md", ".proto", ".toml", ".html", ".snap"];

/// One row of the table.
#[derive(Debug, PartialEq, Eq)]
struct Retired {
    /// Each a word or a few.
    words: Vec<String>,
    say: String,
    except: Vec<String>,
}

/// Places where a retired word stands.
pub(crate) fn check(repository: &Repository) -> Vec<Problem> {
    let list = repository.file(WORD_LIST);
    let retired = list.map_or_else(Vec::new, |file| table(&file.text));
    if retired.is_empty() {
        return vec![Problem::new(WORD_LIST, "has no table of retired words")];
    }
    let is_checked = |file: &&SourceFile| {
        let in_place = PLACES.iter().any(|place| file.path.starts_with(place));
        let readable = ENDINGS.iter().any(|ending| file.path.ends_with(ending));
        in_place && readable
    };
    let files = repository.files.iter().filter(is_checked);
    files.flat_map(|file| of_file(file, &retired)).collect()
}

fn table(list: &str) -> Vec<Retired> {
    let (_, section) = list.split_once(TABLE).unwrap_or_default();
    let rows = section
        .lines()
        .filter(|line| line.starts_with("| "))
        .skip(1); // its head
    let list = |cell: &str| -> Vec<String> {
        let items = cell.split(',').map(str::trim);
        items
            .filter(|item| !item.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let row = |line: &str| {
        let mut cells = line.trim_matches('|').split('|').map(str::trim);
        Some(Retired {
            words: list(cells.next()?),
            say: cells.next()?.to_owned(),
            except: list(cells.next()?),
        })
    };
    rows.filter_map(row).collect()
}

fn of_file(file: &SourceFile, retired: &[Retired]) -> Vec<Problem> {
    let retired = retired.iter().filter(|row| !row.excepts(&file.path));
    let name = retired.clone().filter_map(|row| {
        let word = row.found_in(&file.path)?;
        Some(Problem::new(&file.path, row.advice(word)))
    });
    // One search of the whole file rules out most rows.
    let retired: Vec<_> = {
        let lowercase = file.text.to_ascii_lowercase();
        retired.filter(|row| row.may_occur_in(&lowercase)).collect()
    };
    let lines = file.text.lines().enumerate();
    let text = lines.flat_map(|(at, line)| {
        let rows = retired.iter();
        rows.filter_map(move |row| {
            let word = row.found_in(line)?;
            Some(Problem::at(&file.path, at + 1, row.advice(word)))
        })
    });
    name.chain(text).collect()
}

impl Retired {
    /// Files are named by the end of their path.
    fn excepts(&self, path: &str) -> bool {
        self.except.iter().any(|end| path.ends_with(end))
    }

    /// The first of the words that stands in the line and means what the row is about.
    fn found_in(&self, line: &str) -> Option<&str> {
        // Most lines have no such word, and splitting names takes time.
        if !self.may_occur_in(&line.to_ascii_lowercase()) {
            return None;
        }
        let mut text = line.to_owned();
        for phrase in &self.except {
            text = without(&text, phrase);
        }
        let parts = format!(" {} ", parts(&text).join(" ").to_lowercase());
        let names = format!(" {} ", names(&text).join(" "));
        let stands = |word: &&String| {
            let exact = word.starts_with(|c: char| c.is_ascii_uppercase());
            let place = if exact { &names } else { &parts };
            place.contains(&format!(" {word} "))
        };
        self.words.iter().find(stands).map(String::as_str)
    }

    /// Returns whether the text contains the first word of any of the row's phrases.
    fn may_occur_in(&self, lowercase: &str) -> bool {
        let mut first_words = self.words.iter().filter_map(|word| word.split(' ').next());
        first_words.any(|word| lowercase.contains(&word.to_ascii_lowercase()))
    }

    fn advice(&self, word: &str) -> String {
        format!("`{word}`: say {}", self.say)
    }
}

/// The text without a phrase, in whatever case.
fn without(text: &str, phrase: &str) -> String {
    let lower = text.to_ascii_lowercase();
    let mut kept = String::new();
    let mut from = 0;
    for (at, _) in lower.match_indices(&phrase.to_ascii_lowercase()) {
        kept.push_str(text.get(from..at).unwrap_or_default());
        from = at + phrase.len();
    }
    kept + text.get(from..).unwrap_or_default()
}

/// Words as a person reads them: `peer`, `mark`, `Error` of `peer_mark` and `MarkError`.
fn parts(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut before = ' ';
    for c in text.chars() {
        let begins = c.is_uppercase() && before.is_lowercase();
        if begins || !c.is_alphabetic() {
            parts.push(String::new());
        }
        if let Some(part) = parts.last_mut().filter(|_| c.is_alphabetic()) {
            part.push(c);
        }
        before = c;
    }
    parts.retain(|part| !part.is_empty());
    parts
}

/// Names as code has them: `peer_mark`, `MarkError`.
fn names(text: &str) -> Vec<&str> {
    let names = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    names.filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORDS: &str = "# Retired words\n\n## Words that are not used any more\n\n\
                         | Word | Say | Except in |\n|---|---|---|\n\
                         | letter, letters | message | capital letter, first letter, html.rs |\n\
                         | peer mark | peer position | |\n| Stage | a word of its own | |\n";

    fn problems(path: &str, text: &str) -> Vec<String> {
        let found = check(&Repository::of(&[(WORD_LIST, WORDS), (path, text)]));
        found.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_retired_word_is_found_in_prose_and_in_names() {
        let bad =
            "// A letter.\nstruct LetterError;\nfn read_letters() {}\nPeerMark\nenum Stage {}\n";
        let found = [
            "crates/a.rs:1: `letter`: say message",
            "crates/a.rs:2: `letter`: say message",
            "crates/a.rs:3: `letters`: say message",
            "crates/a.rs:4: `peer mark`: say peer position",
            "crates/a.rs:5: `Stage`: say a word of its own",
        ];
        assert_eq!(problems("crates/a.rs", bad), found);
        let name = ["crates/letter.rs: `letter`: say message"];
        assert_eq!(problems("crates/letter.rs", ""), name);
    }

    #[test]
    fn other_senses_other_words_and_other_places_pass() {
        let good =
            "// A Capital letter, the first letter; staged, stage, newsletter, PromiseStage\n";
        assert_eq!(problems("crates/a.rs", good), [""; 0]);
        assert_eq!(problems("crates/a/html.rs", "letter"), [""; 0]);
        assert_eq!(problems("xtask/a.rs", "letter"), [""; 0]);
        assert_eq!(problems("crates/a.pem", "letter"), [""; 0]);
    }

    #[test]
    fn a_word_list_without_its_table_is_a_problem_of_its_own() {
        assert_eq!(check(&Repository::of(&[])).len(), 1);
    }
}
