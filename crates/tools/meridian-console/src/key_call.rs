//! Forms that call KMS: their fields have the names of the API's parameters, and the answer is what
//! KMS said, with the command of the aws CLI that does the same.

use kms_types::Region;
use serde_json::{Map, Value, json};

use crate::{
    caller::Caller, details, form::Form, keys::Keys, pages::layout::Note, policy_text::fingerprint,
};

/// How a field becomes a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    /// Also when it is empty.
    AnyText,
    Number,
    /// One member for each field of this name.
    List,
}

type Field = (&'static str, Kind);

const KEY: Field = ("KeyId", Kind::Text);
/// What pages may call. Nothing here answers with a secret.
const CALLS: [(&str, &[Field]); 17] = [
    ("EnableKey", &[KEY]),
    ("DisableKey", &[KEY]),
    (
        "UpdateKeyDescription",
        &[KEY, ("Description", Kind::AnyText)],
    ),
    (
        "CreateAlias",
        &[("AliasName", Kind::Text), ("TargetKeyId", Kind::Text)],
    ),
    ("DeleteAlias", &[("AliasName", Kind::Text)]),
    (
        "ScheduleKeyDeletion",
        &[KEY, ("PendingWindowInDays", Kind::Number)],
    ),
    ("CancelKeyDeletion", &[KEY]),
    ("RotateKeyOnDemand", &[KEY]),
    (
        "EnableKeyRotation",
        &[KEY, ("RotationPeriodInDays", Kind::Number)],
    ),
    ("DisableKeyRotation", &[KEY]),
    ("ReplicateKey", &[KEY, ("ReplicaRegion", Kind::Text)]),
    ("UpdatePrimaryRegion", &[KEY, ("PrimaryRegion", Kind::Text)]),
    ("PutKeyPolicy", &[KEY, ("Policy", Kind::Text)]),
    (
        "CreateGrant",
        &[
            KEY,
            ("GranteePrincipal", Kind::Text),
            ("Operations", Kind::List),
            ("Name", Kind::Text),
        ],
    ),
    ("RevokeGrant", &[KEY, ("GrantId", Kind::Text)]),
    (
        "TagResource",
        &[KEY, ("TagKey", Kind::Text), ("TagValue", Kind::AnyText)],
    ),
    ("UntagResource", &[KEY, ("TagKeys", Kind::List)]),
];

/// Makes the request that the form describes.
pub(crate) async fn carry_out(
    caller: &Caller,
    keys: &Keys,
    region: &Region,
    operation: &str,
    form: &Form,
) -> Note {
    let Some((name, fields)) = CALLS.iter().find(|(name, _)| *name == operation) else {
        return Note::refusal(format!("`{operation}` is not available in the console"));
    };
    if let Some((base, key)) = form.get("base").zip(form.get("KeyId")) {
        match details::policy(caller, region, key).await {
            Ok(current) if fingerprint(&current) == base => {}
            Ok(_) => {
                return Note::refusal(
                    "Nothing was saved, because the policy has changed since you opened it. The \
                     preview now compares your text with the new policy.",
                );
            }
            Err(refusal) => return Note::refusal(format!("Nothing was saved: {refusal}")),
        }
    }
    // DeleteAlias names no key, so it would also delete an alias that has moved to another one.
    if let ("DeleteAlias", Some(alias)) = (operation, form.get("AliasName")) {
        let key = form.get("KeyId").and_then(|id| keys.all.get(id));
        if !key.is_some_and(|key| key.aliases_in(region).any(|it| it == alias)) {
            return Note::refusal(format!(
                "Nothing was removed: {alias} no longer names this key."
            ));
        }
    }
    let body = body(name, fields, form);
    // Unlike flags, this input has no syntax that could change a value, such as `file://`.
    let url = caller.endpoint(region).to_string();
    let command = format!("aws kms {} --region {region} ", dashes(name))
        + &shell_words::join([
            "--endpoint-url",
            &url,
            "--cli-input-json",
            &body.to_string(),
        ]);
    let note = match caller.kms(region, name, body).await {
        Ok(_) => Note::done(format!("{name}: done in {region}")),
        Err(refusal) => Note::refusal(refusal.outcome()),
    };
    note.with_command(command)
}

fn body(name: &str, fields: &[Field], form: &Form) -> Value {
    let mut body = Map::new();
    for (field, kind) in fields {
        let value = match (form.all(field).next().unwrap_or_default(), kind) {
            (_, Kind::List) => form.all(field).collect(),
            ("", Kind::Text | Kind::Number) => continue,
            (text, Kind::Text | Kind::AnyText) => json!(text),
            // What is no number is for KMS to refuse, in its words.
            (text, Kind::Number) => text.trim().parse::<u64>().map_or(json!(text), Value::from),
        };
        body.insert((*field).to_owned(), value);
    }
    if name == "TagResource" {
        let [key, value] = ["TagKey", "TagValue"].map(|name| body.remove(name).unwrap_or_default());
        body.insert("Tags".into(), json!([{ "TagKey": key, "TagValue": value }]));
    }
    Value::Object(body)
}

/// `ScheduleKeyDeletion` is `schedule-key-deletion`.
fn dashes(name: &str) -> String {
    let mut text = String::new();
    for character in name.chars() {
        if character.is_ascii_uppercase() && !text.is_empty() {
            text.push('-');
        }
        text.push(character.to_ascii_lowercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(text: &str) -> Value {
        let form = Form::parse(text.as_bytes());
        let mut calls = CALLS.iter();
        let (name, fields) = calls
            .find(|(name, _)| Some(*name) == form.get("call"))
            .unwrap();
        body(name, fields, &form)
    }

    #[test]
    fn the_text_of_a_field_is_neither_split_nor_trimmed() {
        let days = call("call=ScheduleKeyDeletion&KeyId=1&PendingWindowInDays=7&other=x");
        assert_eq!(days, json!({ "KeyId": "1", "PendingWindowInDays": 7 }));
        let untag = call("call=UntagResource&TagKeys=+Cost+Center,a");
        assert_eq!(untag, json!({ "TagKeys": [" Cost Center,a"] }));
        let grant = call("call=CreateGrant&Operations=Encrypt&Operations=Sign&Name=");
        assert_eq!(grant, json!({ "Operations": ["Encrypt", "Sign"] }));
        let tag = call("call=TagResource&TagKey=a+&TagValue=");
        assert_eq!(tag, json!({ "Tags": [{ "TagKey": "a ", "TagValue": "" }] }));
    }
}
