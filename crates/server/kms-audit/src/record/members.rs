//! From API members to what CloudTrail shows of them: lower camel case, dates for people, nothing
//! secret (G3).

use kms_types::Timestamp;
use serde_json::Value;

/// Members that never enter a record, in lower camel case. [KMS:logging-using-cloudtrail]
const WITHHELD: [&str; 18] = [
    "attestationDocument",
    "ciphertext",
    "ciphertextBlob",
    "ciphertextForRecipient",
    "encryptedKeyMaterial",
    "grantToken",
    "grantTokens",
    "importToken",
    "keyStorePassword",
    "mac",
    "message",
    "plaintext",
    "privateKeyCiphertextBlob",
    "privateKeyPlaintext",
    "rawSecretAccessKey",
    "sharedSecret",
    "signature",
    "xksProxyAuthenticationCredential",
];

/// Members whose names below are the caller's own and stay as they are.
const CALLERS_OWN: [&str; 5] = [
    "destinationEncryptionContext",
    "encryptionContext",
    "encryptionContextEquals",
    "encryptionContextSubset",
    "sourceEncryptionContext",
];

/// Members that carry a time, in seconds on the wire.
const TIMES: [&str; 5] = [
    "creationDate",
    "deletionDate",
    "lastUpdatedDate",
    "rotationDate",
    "validTo",
];

/// The members of a request or response as a record shows them. Applying it twice changes nothing.
pub(crate) fn shown(value: Value) -> Value {
    match value {
        // Most are: `kms-http` and `kms-ops` have noted them so.
        _ if is_shown(&value) => value,
        Value::Object(members) => {
            Value::Object(members.into_iter().filter_map(shown_member).collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(shown).collect()),
        scalar => scalar,
    }
}

/// True only for what [`shown`] would leave as it is.
fn is_shown(value: &Value) -> bool {
    match value {
        Value::Object(members) => members.iter().all(is_shown_member),
        Value::Array(items) => items.iter().all(is_shown),
        _ => true,
    }
}

fn is_shown_member((name, value): (&String, &Value)) -> bool {
    let name = name.as_str();
    !name.starts_with(|first: char| first.is_ascii_uppercase())
        && !WITHHELD.contains(&name)
        && match value {
            Value::Object(_) if CALLERS_OWN.contains(&name) => true,
            Value::Number(_) => !TIMES.contains(&name),
            other => is_shown(other),
        }
}

fn shown_member((mut name, value): (String, Value)) -> Option<(String, Value)> {
    // AWS lowers the first letter only, hence its `aWSAccountId`.
    if let Some(first) = name.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    if WITHHELD.contains(&name.as_str()) {
        return None;
    }
    let value = match value {
        Value::Object(own) if CALLERS_OWN.contains(&name.as_str()) => Value::Object(own),
        Value::Number(seconds) if TIMES.contains(&name.as_str()) => date(&seconds),
        other => shown(other),
    };
    Some((name, value))
}

fn date(seconds: &serde_json::Number) -> Value {
    // Times of the API are seconds with a fraction of at most milliseconds, far inside what a f64
    // holds.
    let ms = seconds.as_f64().map_or(0.0, |s| (s * 1000.0).round());
    Value::String(human_date(Timestamp::from_millis(ms as u64)))
}

/// `Nov 18, 2020, 1:29:18 AM`, as `keyMetadata` in records shows times.
pub fn human_date(time: Timestamp) -> String {
    time.format("%b %-d, %Y, %-I:%M:%S %p")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_are_lowered_and_secrets_withheld_at_every_depth() {
        let made = shown(json!({
            "KeyId": "k",
            "Plaintext": "c2VjcmV0",
            "CiphertextBlob": "AQ==",
            "GrantTokens": ["t"],
            "DryRun": true,
            "Tags": [{"TagKey": "Team", "TagValue": "Blue"}],
            "Recipient": {
                "AttestationDocument": "AA==",
                "KeyEncryptionAlgorithm": "RSAES_OAEP_SHA_256",
            },
        }));
        let answer = json!({
            "keyId": "k", "dryRun": true, "tags": [{"tagKey": "Team", "tagValue": "Blue"}],
            "recipient": {"keyEncryptionAlgorithm": "RSAES_OAEP_SHA_256"},
        });
        assert_eq!(made, answer);
        assert_eq!(shown(made), answer);
    }

    #[test]
    fn a_secret_is_withheld_also_among_members_that_need_no_change() {
        let made = shown(json!({"keyId": "k", "plaintext": "c2VjcmV0"}));
        assert_eq!(made, json!({"keyId": "k"}));
        let made = shown(json!({"all": [{"one": {"mac": "c2VjcmV0"}}, {"validTo": 0}]}));
        let date = "Jan 1, 1970, 12:00:00 AM";
        assert_eq!(made, json!({"all": [{"one": {}}, {"validTo": date}]}));
    }

    #[test]
    fn encryption_context_keeps_the_callers_names() {
        let made = shown(
            json!({"EncryptionContext": {"Tenant": "Blue", "Plaintext": "a name like any other"}}),
        );
        let answer =
            json!({"encryptionContext": {"Tenant": "Blue", "Plaintext": "a name like any other"}});
        assert_eq!(made, answer);
    }

    #[test]
    fn key_metadata_has_awss_spelling_and_dates() {
        let made =
            shown(json!({"KeyMetadata": {"AWSAccountId": "1", "CreationDate": 1_605_662_958.25}}));
        let answer = json!({
            "keyMetadata": {"aWSAccountId": "1", "creationDate": "Nov 18, 2020, 1:29:18 AM"},
        });
        assert_eq!(made, answer);
    }
}
