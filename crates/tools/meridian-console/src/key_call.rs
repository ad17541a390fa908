//! Forms that call KMS: their fields have the names of the API's parameters, and the answer is what
//! KMS said, with the command of the aws CLI that does the same.

use kms_types::Region;
use serde_json::{Map, Value, json};
use std::time::Duration;

use crate::{
    caller::{Caller, Refusal, key_metadata},
    form::Form,
    pages::layout::Note,
};

/// How a field becomes a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    /// Also when it is empty.
    AnyText,
    Number,
    /// Words with commas or spaces between them.
    Words,
}

type Field = (&'static str, Kind);

const KEY: Field = ("KeyId", Kind::Text);
/// What pages may call. Nothing here answers with a secret.
const CALLS: [(&str, &[Field]); 18] = [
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
            ("Operations", Kind::Words),
            ("Name", Kind::Text),
        ],
    ),
    ("RevokeGrant", &[KEY, ("GrantId", Kind::Text)]),
    (
        "TagResource",
        &[KEY, ("TagKey", Kind::Text), ("TagValue", Kind::AnyText)],
    ),
    ("UntagResource", &[KEY, ("TagKeys", Kind::Words)]),
    ("DeleteImportedKeyMaterial", &[KEY]),
];
/// Between tries to name a key in a Region that is still getting it.
const PAUSE: Duration = Duration::from_millis(250);
const TRIES: usize = 40;

/// What became of a form.
pub(crate) struct Done {
    pub(crate) note: Note,
    /// The page of what was made.
    pub(crate) goes_to: Option<String>,
}

/// Calls what the form says; none if it is about something else.
pub(crate) async fn carry_out(caller: &Caller, form: &Form) -> Option<Done> {
    let operation = form.get("call")?;
    let Some(region) = form
        .get("region")
        .and_then(|name| name.parse::<Region>().ok())
    else {
        return Some(refused(None, "the form names no Region".into()));
    };
    if operation == "CreateKey" {
        return Some(create(caller, &region, form).await);
    }
    let Some((name, fields)) = CALLS.iter().find(|(name, _)| *name == operation) else {
        return Some(refused(
            None,
            format!("`{operation}` is not available in the console"),
        ));
    };
    let body = body(name, fields, form);
    let command = command(name, &region, &body);
    Some(match caller.kms(&region, name, body).await {
        Ok(_) => done(Some(command), format!("{name}: done in {region}")),
        Err(refusal) => refused(Some(command), refusal.to_string()),
    })
}

fn done(command: Option<String>, text: String) -> Done {
    let note = Note {
        text,
        command,
        is_refusal: false,
    };
    Done {
        note,
        goes_to: None,
    }
}

fn refused(command: Option<String>, text: String) -> Done {
    let note = Note {
        text,
        command,
        is_refusal: true,
    };
    Done {
        note,
        goes_to: None,
    }
}

fn body(name: &str, fields: &[Field], form: &Form) -> Value {
    let mut body = Map::new();
    for (field, kind) in fields {
        let value = match (form.get(field), kind) {
            (None, Kind::AnyText) => json!(""),
            (None, _) => continue,
            (Some(text), Kind::Text | Kind::AnyText) => json!(text),
            // What is no number is for KMS to refuse, in its words.
            (Some(text), Kind::Number) => text
                .parse::<u64>()
                .map_or_else(|_| json!(text), |n| json!(n)),
            (Some(text), Kind::Words) => {
                let words = text.split([',', ' ']).filter(|word| !word.is_empty());
                words.collect::<Value>()
            }
        };
        body.insert((*field).to_owned(), value);
    }
    if name == "TagResource" {
        let tag = ["TagKey", "TagValue"].map(|name| body.remove(name).unwrap_or_default());
        let [key, value] = tag;
        body.insert("Tags".into(), json!([{ "TagKey": key, "TagValue": value }]));
    }
    if name == "PutKeyPolicy" {
        body.insert("PolicyName".into(), json!("default"));
    }
    Value::Object(body)
}

/// As one would type it with the aws CLI.
fn command(operation: &str, region: &Region, body: &Value) -> String {
    let mut text = format!("aws kms {} --region {region}", dashes(operation));
    for (name, value) in body.as_object().into_iter().flatten() {
        let value = match value {
            Value::Array(words) if words.iter().all(Value::is_string) => {
                let words: Vec<&str> = words.iter().filter_map(Value::as_str).collect();
                words.join(" ")
            }
            Value::String(text) if name == "Policy" && text.len() > 40 => {
                "file://policy.json".into()
            }
            Value::String(text) if text.contains([' ', '*', '"']) || text.is_empty() => {
                format!("'{text}'")
            }
            Value::String(text) => text.clone(),
            Value::Array(_) => format!("'{value}'"),
            other => other.to_string(),
        };
        match value.as_str() {
            "true" => text.push_str(&format!(" --{}", dashes(name))),
            value => text.push_str(&format!(" --{} {value}", dashes(name))),
        }
    }
    text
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

/// Makes a key, its replicas and its name in each of their Regions.
async fn create(caller: &Caller, region: &Region, form: &Form) -> Done {
    let replicas: Vec<Region> = form
        .pairs()
        .filter(|(name, _)| *name == "Replica")
        .filter_map(|(_, value)| value.parse().ok())
        .filter(|replica| replica != region)
        .collect();
    let (usage, spec) = form
        .get("Kind")
        .and_then(|kind| kind.split_once(' '))
        .unwrap_or(("ENCRYPT_DECRYPT", "SYMMETRIC_DEFAULT"));
    let mut body =
        json!({ "KeyUsage": usage, "KeySpec": spec, "MultiRegion": !replicas.is_empty() });
    if let (Some(description), Some(body)) = (form.get("Description"), body.as_object_mut()) {
        body.insert("Description".into(), json!(description));
    }
    let command = command("CreateKey", region, &body);
    let created = caller.kms(region, "CreateKey", body).await;
    let id = match created.and_then(key_metadata) {
        Ok(key) => key.key_id,
        Err(refusal) => return refused(Some(command), refusal.to_string()),
    };
    let alias = form
        .get("Alias")
        .map(|name| format!("alias/{}", name.trim_start_matches("alias/")));
    let mut troubles = Vec::new();
    for replica in &replicas {
        let body = json!({ "KeyId": id, "ReplicaRegion": replica.as_str() });
        let replicated = caller.kms(region, "ReplicateKey", body).await;
        troubles.extend(
            replicated
                .err()
                .map(|refusal| format!("replication to {replica} failed: {refusal}")),
        );
    }
    for place in [region].into_iter().chain(&replicas) {
        if let Some(alias) = &alias {
            let named = name(caller, place, &id, alias).await;
            troubles.extend(
                named
                    .err()
                    .map(|refusal| format!("creating its alias in {place} failed: {refusal}")),
            );
        }
    }
    let goes_to = Some(format!("/keys/{id}"));
    let made = match troubles.is_empty() {
        true => done(
            Some(command),
            format!("Created {}", alias.as_deref().unwrap_or(&id)),
        ),
        false => refused(
            Some(command),
            format!("The key was created, but {}", troubles.join("; ")),
        ),
    };
    Done { goes_to, ..made }
}

/// Names a key in a Region that may not have it yet.
pub(crate) async fn name(
    caller: &Caller,
    region: &Region,
    key: &str,
    alias: &str,
) -> Result<(), Refusal> {
    let mut last = Ok(());
    for _ in 0..TRIES {
        let state = caller
            .kms(region, "DescribeKey", json!({ "KeyId": key }))
            .await;
        match state.and_then(key_metadata) {
            Ok(metadata) if metadata.key_state == "Creating" => {}
            Err(refusal) if refusal.code == "NotFoundException" => last = Err(refusal),
            Err(refusal) => return Err(refusal),
            Ok(_) => {
                let body = json!({ "AliasName": alias, "TargetKeyId": key });
                return caller.kms(region, "CreateAlias", body).await.map(drop);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    last
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(text: &str) -> (Value, String) {
        let form = Form::parse(text.as_bytes());
        let (name, fields) = CALLS
            .iter()
            .find(|(name, _)| Some(*name) == form.get("call"))
            .unwrap();
        let body = body(name, fields, &form);
        let command = command(name, &"eu-west-1".parse().unwrap(), &body);
        (body, command)
    }

    #[test]
    fn a_form_becomes_a_call_and_a_command() {
        let (body, command) =
            call("call=ScheduleKeyDeletion&KeyId=1&PendingWindowInDays=7&other=x");
        assert_eq!(body, json!({ "KeyId": "1", "PendingWindowInDays": 7 }));
        assert_eq!(
            command,
            "aws kms schedule-key-deletion --region eu-west-1 --key-id 1 --pending-window-in-days 7"
        );
        let (body, _) =
            call("call=CreateGrant&KeyId=1&GranteePrincipal=a&Operations=Encrypt,+Decrypt&Name=");
        assert_eq!(body["Operations"], json!(["Encrypt", "Decrypt"]));
        assert!(body.get("Name").is_none());
        let (body, _) = call("call=TagResource&KeyId=1&TagKey=a&TagValue=b");
        assert_eq!(
            body,
            json!({ "KeyId": "1", "Tags": [{ "TagKey": "a", "TagValue": "b" }] })
        );
    }
}
