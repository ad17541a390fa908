//! Finds plaintext and data keys in the files and the output of a run, unless the program also
//! puts them there when KMS works.

use aho_corasick::{AhoCorasick, MatchKind};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD},
};
use memchr::memmem;
use meridian_runner::output_end;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::Reference;
use crate::{
    files::changes::{FileChange, FileContent, InputFile},
    run::Run,
    trace::Call,
    weakness::{Observation, Weakness},
};

/// Shorter plaintext appears in messages by chance.
const MIN_SECRET_BYTES: usize = 8;
const MAX_SECRETS_PER_RUN: usize = 1_000;

/// The plaintexts and data keys of some runs, in the encodings in which programs print them.
pub(crate) struct SecretFinder<'a> {
    /// A secret's operation and bytes, for each pattern.
    secrets: Vec<Secret<'a>>,
    patterns: Option<AhoCorasick>,
}

type Secret<'a> = (&'a str, &'a [u8]);

impl<'a> SecretFinder<'a> {
    pub(crate) fn new(runs: impl IntoIterator<Item = &'a Run>, inputs: &'a [InputFile]) -> Self {
        let mut operations = BTreeMap::new();
        for run in runs {
            let printed = inputs.iter().filter(|input| has_input(&run.output, input));
            operations.extend(printed.map(|input| (input.text.as_bytes(), "a file")));
            let secrets = run
                .calls
                .iter()
                .filter_map(|call| Some((call.plaintext.as_deref()?, call)));
            for (bytes, call) in secrets.take(MAX_SECRETS_PER_RUN) {
                // The encryption context is public.
                let text = bytes.trim_ascii();
                if text.len() >= MIN_SECRET_BYTES
                    && text.iter().any(|it| Some(it) != text.first())
                    && !contains(call.context.to_string().as_bytes(), text)
                {
                    operations.entry(bytes).or_insert(call.operation.as_str());
                }
            }
        }
        let all = operations.into_iter().flat_map(|(bytes, operation)| {
            encodings(bytes)
                .into_iter()
                .map(move |pattern| ((operation, bytes), pattern))
        });
        let (secrets, patterns): (Vec<_>, Vec<_>) = all.unzip();
        // It fails only with gigabytes of patterns, which the limit above prevents.
        let patterns = AhoCorasick::builder()
            .kind(Some(aho_corasick::AhoCorasickKind::NoncontiguousNFA))
            .match_kind(MatchKind::LeftmostLongest)
            .build(patterns)
            .ok();
        Self { secrets, patterns }
    }

    /// Returns the end of a command's output, for a report.
    pub(crate) fn redact(&self, output: &[u8]) -> String {
        let replacements = vec!["[redacted]"; self.secrets.len()];
        let redacted = self
            .patterns
            .as_ref()
            .map(|it| it.replace_all_bytes(output, &replacements));
        output_end(&redacted.unwrap_or_default())
    }

    fn find(&self, bytes: &[u8]) -> BTreeSet<Secret<'a>> {
        let found = self
            .patterns
            .iter()
            .flat_map(|patterns| patterns.find_iter(bytes));
        found
            .filter_map(|it| self.secrets.get(it.pattern().as_usize()).copied())
            .collect()
    }

    fn in_files<'r>(&self, run: &'r Run) -> Vec<(&'r FileChange, Secret<'a>)> {
        let each = |file: &'r FileChange| {
            self.find(bytes(&file.after))
                .into_iter()
                .map(move |it| (file, it))
        };
        run.files.iter().flat_map(each).collect()
    }
}

pub(super) fn find(run: &Run, reference: &Reference, blamed: Option<&Call>) -> Vec<Observation> {
    let finder = SecretFinder::new([&reference.first, &reference.baseline, run], &[]);
    let describe = |(operation, _): Secret<'_>| match operation.starts_with("Generate") {
        true => format!("a data key from {operation}"),
        false => format!("the plaintext of {operation}"),
    };
    let mut found = Vec::new();
    let usual = finder.find(&reference.baseline.output);
    let printed = finder.find(&without_source_code(&run.output)).into_iter();
    for secret in printed.filter(|secret| usual.iter().all(|it| it.0 != secret.0)) {
        found.push((
            Weakness::PlaintextLeak,
            format!("the program printed {}", describe(secret)),
        ));
    }
    let [first, usual] = [&reference.first, &reference.baseline].map(|run| finder.in_files(run));
    let first_places = places(&first);
    let places = places(&usual);
    let stored: BTreeSet<_> = usual.iter().map(|(_, secret)| secret).collect();
    // These go into files whose names differ from run to run.
    let scattered: BTreeSet<&str> = places
        .difference(&first_places)
        .map(|(_, operation)| *operation)
        .collect();
    for (file, secret) in finder.in_files(run) {
        if places.contains(&(&file.path, secret.0))
            || stored.contains(&secret)
            || scattered.contains(secret.0)
            || was_there(run, &reference.baseline, file, |it| {
                finder.find(it).contains(&secret)
            })
        {
            continue;
        }
        let place = format!("{} in `{}`", describe(secret), file.path.display());
        if run.failed_at_ms.is_some()
            && file.after.as_ref().map(|it| it.changed_ms) > run.failed_at_ms
        {
            found.push((
                Weakness::PlaintextLeak,
                format!("the program stored {place}"),
            ));
        } else if run.has_succeeded() || run.has_failed() {
            found.push((Weakness::PlaintextLeft, format!("the program left {place}")));
        }
    }
    found.extend(
        unencrypted_copy(run, reference).map(|happened| (Weakness::PlaintextLeak, happened)),
    );
    found
        .into_iter()
        .map(|(weakness, happened)| weakness.at(blamed, happened))
        .collect()
}

fn places<'a>(found: &[(&'a FileChange, Secret<'a>)]) -> BTreeSet<(&'a Path, &'a str)> {
    found
        .iter()
        .map(|(file, secret)| (file.path.as_path(), secret.0))
        .collect()
}

/// Returns `true` if the file had this content before, perhaps under another name.
fn was_there(run: &Run, baseline: &Run, file: &FileChange, has_it: impl Fn(&[u8]) -> bool) -> bool {
    let is_output = baseline.files.iter().any(|it| it.path == file.path);
    let is_origin = |it: &&FileChange| {
        it.path == file.path
            || !is_output && it.after.is_none() && bytes(&it.before) == bytes(&file.after)
    };
    run.files
        .iter()
        .filter(is_origin)
        .any(|it| has_it(bytes(&it.before)))
}

/// With envelope encryption KMS never sees the data, so this looks for the program's input files.
fn unencrypted_copy(run: &Run, reference: &Reference) -> Option<String> {
    let baseline = &reference.baseline;
    if run.failed_at_ms.is_none() || run.effects(Call::encrypts) >= baseline.effects(Call::encrypts)
    {
        return None;
    }
    let output = without_source_code(&run.output);
    reference.inputs.iter().find_map(|input| {
        let has_it = |content: &[u8]| has_input(content, input);
        // A program that fails may show any other file, such as its help text.
        let is_data = input.is_named || baseline.files.iter().any(|it| it.path == input.path);
        let name = input.path.display();
        if is_data && has_it(&output) && !has_it(&baseline.output) {
            return Some(format!("the program printed the content of `{name}`"));
        }
        let mut written = run
            .files
            .iter()
            .filter(|file| file.after.as_ref().map(|it| it.changed_ms) > run.failed_at_ms);
        let is_copy = |file: &FileChange| has_it(bytes(&file.after));
        let is_output = |file: &FileChange| baseline.files.iter().any(|it| it.path == file.path);
        let copy = written.find(|file| {
            (is_data || run.has_succeeded() || is_output(file))
                && is_copy(file)
                && !was_there(run, baseline, file, has_it)
        })?;
        (!baseline.files.iter().any(is_copy)).then(|| {
            format!(
                "the program stored `{name}` unencrypted in `{}`",
                copy.path.display()
            )
        })
    })
}

fn has_input(content: &[u8], input: &InputFile) -> bool {
    let text = input.text.as_bytes();
    (MIN_SECRET_BYTES..=content.len()).contains(&text.len())
        && encodings(text).iter().any(|form| contains(content, form))
}

/// A stack trace quotes the program, whose test data is no disclosure.
fn without_source_code(output: &[u8]) -> Vec<u8> {
    let mut lines = output.split_inclusive(|byte| *byte == b'\n').peekable();
    let mut kept = Vec::new();
    let mut is_in_frame = false;
    let mut is_pytest = false;
    let mut is_in_pytest_report = false;
    while let Some(line) = lines.next() {
        is_pytest |= contains(line, b"== FAILURES ==") || contains(line, b"== ERRORS ==");
        is_in_pytest_report |= is_pytest && (line.starts_with(b"==") || line.starts_with(b"_"));
        is_in_pytest_report &= !contains(line, b"-- Captured ");
        is_in_frame = contains(line, b" File \"") || is_in_frame && line.starts_with(b"  ");
        let is_underlined = lines
            .peek()
            .is_some_and(|next| next.trim_ascii().starts_with(b"^"));
        if !is_in_frame && !is_underlined && !is_in_pytest_report {
            kept.extend(line);
        }
    }
    kept
}

fn encodings(secret: &[u8]) -> BTreeSet<Vec<u8>> {
    let text = secret.trim_ascii();
    // Python escapes a quote only if the bytes have both kinds.
    let python = text.escape_ascii().to_string().replace("\\\"", "\"");
    let json = serde_json::Value::from(String::from_utf8_lossy(text)).to_string();
    let encoded = [
        STANDARD_NO_PAD.encode(secret),
        URL_SAFE_NO_PAD.encode(secret),
        hex::encode(secret),
        hex::encode_upper(secret),
        python.replace("\\'", "'"),
        python,
        json.get(1..json.len() - 1).unwrap_or(&json).to_owned(),
    ];
    encoded
        .into_iter()
        .map(String::into_bytes)
        .chain([text.to_vec()])
        .collect()
}

fn bytes(content: &Option<FileContent>) -> &[u8] {
    content.as_ref().map_or(&[], |it| &it.bytes)
}

fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    memmem::find(haystack, needle).is_some()
}
