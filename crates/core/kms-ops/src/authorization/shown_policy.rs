//! A stored policy as GetKeyPolicy and GetRole show it: with the present names of the users and
//! roles that it means (section 9.4).

use kms_state::{Key, State};

/// Returns a key's policy with the present names of its principals.
pub fn shown_key_policy(key: &Key, view: &State) -> String {
    translated(key.policy.document(), key.policy.bindings().iter(), view)
}

/// A policy as it is shown: where it names a user or role that is gone, its unique id; one that was
/// renamed, its present ARN (section 9.4). Only inside Principal elements.
pub(crate) fn translated<'a>(
    document: &str,
    ids: impl IntoIterator<Item = (&'a str, &'a str)>,
    view: &State,
) -> String {
    let changes: Vec<(String, String)> = ids
        .into_iter()
        .filter_map(|(arn, id)| {
            let current = view.arn_of_id(id);
            let is_session = arn.starts_with("arn:aws:sts:");
            match current {
                // The id is that of the role: its ARN would name every session and not this one.
                Some(_) if is_session => None,
                Some(current) if current == arn => None,
                Some(current) => Some((quoted(arn), quoted(&current))),
                None => Some((quoted(arn), quoted(id))),
            }
        })
        .collect();
    if changes.is_empty() {
        document.to_owned()
    } else {
        in_principals(document, &changes)
    }
}

fn quoted(text: &str) -> String {
    format!("\"{text}\"")
}

fn in_principals(document: &str, changes: &[(String, String)]) -> String {
    let mut out = String::with_capacity(document.len());
    let mut rest = document;
    // Edited as text, so that the rest comes back byte for byte as it was put. Finds NotPrincipal
    // too.
    while let Some(at) = rest.find("Principal\"") {
        let (before, from) = rest.split_at(at + "Principal\"".len());
        let (value, after) = from.split_at(value_end(from));
        out.push_str(before);
        out.push_str(
            &changes
                .iter()
                .fold(value.to_owned(), |text, (old, new)| text.replace(old, new)),
        );
        rest = after;
    }
    out.push_str(rest);
    out
}

/// Where the JSON value after a name ends: at the end of the braces or brackets that it opens, or
/// of a string.
fn value_end(text: &str) -> usize {
    let mut depth = 0_u32;
    let mut in_string = false;
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' if in_string => escaped = true,
            '"' if in_string && depth == 0 => return at + 1,
            '"' => in_string = !in_string,
            _ if in_string => {}
            '{' | '[' => depth += 1,
            '}' | ']' if depth <= 1 => return at + 1,
            '}' | ']' => depth -= 1,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_shown_in_principals_only() {
        let arn = "arn:aws:iam::111122223333:user/ann";
        let document = format!(
            r#"{{"Statement":[{{"Principal":{{"AWS":["{arn}","x"]}},"Condition":{{"ArnEquals":{{"aws:PrincipalArn":"{arn}"}}}}}},{{"NotPrincipal":{{"AWS":"{arn}"}}}}]}}"#
        );
        let shown = translated(&document, [(arn, "AIDAGONE")], &State::new());
        assert_eq!(
            shown,
            format!(
                r#"{{"Statement":[{{"Principal":{{"AWS":["AIDAGONE","x"]}},"Condition":{{"ArnEquals":{{"aws:PrincipalArn":"{arn}"}}}}}},{{"NotPrincipal":{{"AWS":"AIDAGONE"}}}}]}}"#
            )
        );
        assert_eq!(translated(&document, [], &State::new()), document);
    }
}
