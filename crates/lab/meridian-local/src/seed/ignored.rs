//! Finds what a seed file has that would take no effect, although its author meant it to.

use kms_config::yaml::items;
use serde_json::Value;

const FILE_FIELDS: [&str; 3] = ["keys", "aliases", "version"];
const ALIAS_FIELDS: [&str; 2] = ["aliasname", "targetkeyid"];
const KEY_FIELDS: [&str; 13] = [
    "metadata",
    "material",
    "keyid",
    "keyspec",
    "customermasterkeyspec",
    "enabled",
    "keystate",
    "keyusage",
    "origin",
    "description",
    "backingkeys",
    "privatekeypem",
    "nextkeyrotation",
];
/// local-kms has these fields too, and like KMS computes their values itself.
const COMPUTED_FIELDS: [&str; 7] = [
    "aliasarn",
    "arn",
    "awsaccountid",
    "creationdate",
    "encryptionalgorithms",
    "keymanager",
    "signingalgorithms",
];
/// Anything longer may be key material.
const MAX_NAME_BYTES: usize = 40;

/// Returns the first field that a seed of local-kms does not have at its place. As in Compose
/// files, names that begin with `x-` are free, for anchors.
pub(super) fn field<'a>(
    source: &str,
    document: &'a Value,
    keys: impl Iterator<Item = &'a Value>,
) -> Option<String> {
    let aliases = document.get("aliases").map(items).unwrap_or_default();
    let key_parts = keys.flat_map(|key| [Some(key), key.get("metadata"), key.get("material")]);
    let places = [(document, &FILE_FIELDS[..])]
        .into_iter()
        .chain(aliases.iter().map(|it| (it, &ALIAS_FIELDS[..])))
        .chain(key_parts.flatten().map(|it| (it, &KEY_FIELDS[..])));
    let mut unknown = places.flat_map(|(value, known)| {
        let names = value.as_object().into_iter().flat_map(|it| it.keys());
        let is_known = |name: &str| known.contains(&name) || COMPUTED_FIELDS.contains(&name);
        names.filter(move |name| !is_known(name) && !name.starts_with("x-"))
    });
    // The parser has turned the names into lower case.
    let lower = source.to_ascii_lowercase();
    let spelling = |name: &'a str| {
        let start = [":", "\"", "'"]
            .iter()
            .find_map(|end| lower.find(&format!("{name}{end}")));
        start
            .and_then(|it| source.get(it..it + name.len()))
            .unwrap_or(name)
            .to_owned()
    };
    unknown
        .next()
        .map(|name| match name.len() > MAX_NAME_BYTES {
            true => "...".to_owned(),
            false => spelling(name).escape_debug().to_string(),
        })
}

/// Names the first character that looks like a space or like nothing, as text from a web page has.
pub(super) fn odd_space(source: &str) -> Option<String> {
    (1..).zip(source.lines()).find_map(|(number, line)| {
        let is_odd = |it: &char| {
            it.is_whitespace() && !it.is_ascii() || matches!(it, '\u{200b}' | '\u{feff}')
        };
        let found = line.chars().find(is_odd)?;
        let name = if found == '\u{a0}' {
            "a no-break space"
        } else {
            "an unusual space"
        };
        Some(format!(
            "line {number} has {name} (U+{:04X}), which must be a plain one",
            u32::from(found)
        ))
    })
}
