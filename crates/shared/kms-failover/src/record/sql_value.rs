//! Nested values as Athena and CloudTrail Lake print them: JSON, or `{name=value, list=[a, b]}`.

use serde_json::Value;

const MAX_DEPTH: usize = 8;

/// Returns `None` if the text is neither a structure, nor a list, nor null.
pub fn parse(text: &str) -> Option<Value> {
    parse_nested(text, 0).filter(|value| !value.is_string())
}

fn parse_nested(text: &str, depth: usize) -> Option<Value> {
    let text = text.trim();
    if is_null(text) {
        return Some(Value::Null);
    }
    if !text.starts_with(['{', '[']) {
        return Some(text.into());
    }
    if let Ok(json) = serde_json::from_str(text) {
        return Some(json);
    }
    if depth == MAX_DEPTH {
        return None;
    }
    if let Some(list) = text.strip_prefix('[') {
        return split(list.strip_suffix(']')?)
            .into_iter()
            .map(|item| parse_nested(item, depth + 1))
            .collect();
    }
    let members = split(text.strip_prefix('{')?.strip_suffix('}')?)
        .into_iter()
        .map(|member| {
            let (name, value) = member
                .split_once('=')
                .filter(|(name, _)| !name.contains(['"', '\'']))?;
            Some((name.trim(), parse_nested(value, depth + 1)?))
        });
    members.collect()
}

pub fn is_null(text: &str) -> bool {
    matches!(text, "" | "null" | "NULL" | "\\N")
}

/// Splits at each `, ` outside brackets. The names of roles and sessions may contain a bare comma.
fn split(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut depth = 0usize;
    let mut start = 0;
    for (at, pair) in text.as_bytes().windows(2).enumerate() {
        match pair {
            [b'{' | b'[', _] => depth += 1,
            [b'}' | b']', _] => depth = depth.saturating_sub(1),
            b", " if depth == 0 => {
                parts.extend(text.get(start..at));
                start = at + pair.len();
            }
            _ => {}
        }
    }
    parts.extend(text.get(start..));
    parts
}
