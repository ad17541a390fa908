//! What a call asks, and whether another Region may answer it.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use kms_crypto::ciphertext::Header;
use kms_types::{Operation, Region, UsageOperation};
use serde_json::{Map, Value};

use crate::aliases::{Alias, Aliases};

/// The members that name keys, in requests and answers.
const KEYS: [&str; 3] = ["KeyId", "SourceKeyId", "DestinationKeyId"];

/// A verified call of the KMS API.
pub(crate) struct Call {
    pub(crate) operation: Option<Operation>,
    /// Whose it is: the access key id.
    pub(crate) caller: String,
    /// The Region that it is signed for.
    pub(crate) region: Region,
    pub(crate) body: Bytes,
}

/// Who may answer a call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    /// The Region that was meant, alone.
    Own,
    /// Every Region of the key.
    Anywhere,
    /// Nobody here can read which key it is about. Another Region may be asked, and only its
    /// success counts.
    Perhaps,
}

impl Call {
    fn members(&self) -> Option<Map<String, Value>> {
        serde_json::from_slice(&self.body).ok()
    }

    /// Only multi-Region keys are the same elsewhere, and a change must not be sent twice.
    pub(crate) fn reach(&self, aliases: &Aliases) -> Reach {
        // Signers and vaults ask both of these before they use a key.
        let uses = self.operation.is_some_and(|operation| {
            matches!(operation, Operation::DescribeKey | Operation::GetPublicKey)
                || UsageOperation::of(operation).is_some()
        });
        let Some(members) = self.members().filter(|_| uses) else {
            return Reach::Own;
        };
        let named = KEYS.iter().filter_map(|name| members.get(*name)?.as_str());
        let mut keys = named.map(|name| self.resolve(name, aliases)).peekable();
        if keys.peek().is_some() {
            return match keys.all(|key| key.is_some_and(|key| is_multi_region(&key))) {
                true => Reach::Anywhere,
                false => Reach::Own,
            };
        }
        let blob = members.get("CiphertextBlob").and_then(Value::as_str);
        let blob = blob.and_then(|text| STANDARD.decode(text).ok());
        match blob.map(|blob| Header::parse(&blob)) {
            Some(Ok(header)) if header.key_id.is_multi_region() => Reach::Anywhere,
            Some(Ok(_)) | None => Reach::Own,
            // One of AWS itself, which says nothing to others.
            Some(Err(_)) => Reach::Perhaps,
        }
    }

    /// The key behind a name, as far as it is known without asking.
    fn resolve(&self, name: &str, aliases: &Aliases) -> Option<String> {
        match is_alias(name) {
            true => aliases.key(&self.alias(name)),
            false => Some(name.to_owned()),
        }
    }

    fn alias(&self, name: &str) -> Alias {
        Alias {
            caller: self.caller.clone(),
            region: self.region.clone(),
            name: name.to_owned(),
        }
    }

    /// The same call for another Region, with the keys by the names that they have there.
    pub(crate) fn body_for(&self, region: &Region, aliases: &Aliases) -> Bytes {
        let Some(mut members) = self.members().filter(|_| *region != self.region) else {
            return self.body.clone();
        };
        for name in KEYS {
            if let Some(Value::String(key)) = members.get_mut(name)
                && let Some(resolved) = self.resolve(key, aliases)
            {
                *key = in_region(&resolved, region);
            }
        }
        Bytes::from(Value::Object(members).to_string())
    }

    /// The answer of another Region with the ARNs that this call asked for: programs compare them.
    pub(crate) fn answer_from(&self, region: &Region, answer: Bytes) -> Bytes {
        let members = serde_json::from_slice::<Map<String, Value>>(&answer).ok();
        let Some(mut members) = members.filter(|_| *region != self.region) else {
            return answer;
        };
        for name in KEYS {
            if let Some(Value::String(arn)) = members.get_mut(name) {
                *arn = in_region(arn, &self.region);
            }
        }
        let described = members.get_mut("KeyMetadata");
        if let Some(Value::String(arn)) = described.and_then(|metadata| metadata.get_mut("Arn")) {
            *arn = in_region(arn, &self.region);
        }
        Bytes::from(Value::Object(members).to_string())
    }

    /// Notes what an answer of the Region that was meant shows of an alias.
    pub(crate) fn learn(&self, answer: &[u8], aliases: &Aliases) {
        // Looked for in the text first: most calls name keys by their ids.
        if !self.body.windows(6).any(|part| part == b"alias/") {
            return;
        }
        let answer = serde_json::from_slice::<Map<String, Value>>(answer).ok();
        let (Some(asked), Some(answer)) = (self.members(), answer) else {
            return;
        };
        // ReEncrypt answers under which key the new ciphertext is as `KeyId`.
        for (asked_as, answered_as) in [
            ("KeyId", "KeyId"),
            ("SourceKeyId", "SourceKeyId"),
            ("DestinationKeyId", "KeyId"),
        ] {
            let text = |members: &Map<String, Value>, name: &str| {
                members.get(name).and_then(Value::as_str).map(str::to_owned)
            };
            if let (Some(name), Some(arn)) = (text(&asked, asked_as), text(&answer, answered_as))
                && is_alias(&name)
            {
                aliases.learn(self.alias(&name), &arn);
            }
        }
    }
}

fn is_alias(name: &str) -> bool {
    name.starts_with("alias/") || name.contains(":alias/")
}

fn is_multi_region(key: &str) -> bool {
    key.rsplit('/').next().unwrap_or(key).starts_with("mrk-")
}

/// An ARN with another Region in it; an id is the same everywhere.
fn in_region(key: &str, region: &Region) -> String {
    let mut fields: Vec<&str> = key.splitn(5, ':').collect();
    match fields.as_mut_slice() {
        [_, _, "kms", own, _] => {
            *own = region.as_str();
            fields.join(":")
        }
        _ => key.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const MRK: &str = "mrk-1234abcd12ab34cd56ef1234567890ab";

    fn call(operation: Operation, body: Value) -> Call {
        Call {
            operation: Some(operation),
            caller: "AKIA1".into(),
            region: "us-east-1".parse().unwrap(),
            body: body.to_string().into(),
        }
    }

    fn arn(region: &str) -> String {
        format!("arn:aws:kms:{region}:111122223333:key/{MRK}")
    }

    #[test]
    fn only_the_use_of_a_multi_region_key_may_move() {
        let aliases = Aliases::default();
        let reach = |operation, body| call(operation, body).reach(&aliases);
        assert_eq!(
            reach(Operation::Encrypt, json!({"KeyId": MRK})),
            Reach::Anywhere
        );
        assert_eq!(
            reach(Operation::Sign, json!({"KeyId": arn("us-east-1")})),
            Reach::Anywhere
        );
        assert_eq!(
            reach(Operation::DisableKey, json!({"KeyId": MRK})),
            Reach::Own
        );
        assert_eq!(
            reach(Operation::DescribeKey, json!({"KeyId": MRK})),
            Reach::Anywhere
        );
        let single = "1234abcd-12ab-34cd-56ef-1234567890ab";
        assert_eq!(
            reach(Operation::Encrypt, json!({"KeyId": single})),
            Reach::Own
        );
        assert_eq!(
            reach(Operation::Encrypt, json!({"KeyId": "alias/app"})),
            Reach::Own
        );
        assert_eq!(reach(Operation::GenerateRandom, json!({})), Reach::Own);
        let both = json!({"SourceKeyId": MRK, "DestinationKeyId": single, "CiphertextBlob": ""});
        assert_eq!(reach(Operation::ReEncrypt, both), Reach::Own);
        assert_eq!(
            reach(Operation::Decrypt, json!({"CiphertextBlob": "AQID"})),
            Reach::Perhaps
        );
    }

    #[test]
    fn an_alias_means_elsewhere_what_it_meant_here() {
        let aliases = Aliases::default();
        let asked = call(
            Operation::Encrypt,
            json!({"KeyId": "alias/app", "Plaintext": "YQ=="}),
        );
        let answer = json!({"KeyId": arn("us-east-1"), "CiphertextBlob": "AQID"}).to_string();
        asked.learn(answer.as_bytes(), &aliases);
        assert_eq!(asked.reach(&aliases), Reach::Anywhere);
        let elsewhere = "eu-west-1".parse().unwrap();
        let body: Value = serde_json::from_slice(&asked.body_for(&elsewhere, &aliases)).unwrap();
        assert_eq!(body["KeyId"], arn("eu-west-1"));
        assert_eq!(asked.body_for(&asked.region, &aliases), asked.body);
        let answer = json!({"KeyId": arn("eu-west-1")}).to_string();
        let answer = asked.answer_from(&elsewhere, answer.into());
        assert_eq!(answer, json!({"KeyId": arn("us-east-1")}).to_string());
        let answer = json!({"KeyMetadata": {"Arn": arn("eu-west-1")}}).to_string();
        let answer = asked.answer_from(&elsewhere, answer.into());
        assert!(str::from_utf8(&answer).unwrap().contains(&arn("us-east-1")));
        let other = Call {
            caller: "AKIA2".into(),
            ..call(Operation::Encrypt, json!({"KeyId": "alias/app"}))
        };
        assert_eq!(
            other.reach(&aliases),
            Reach::Own,
            "perhaps of another account"
        );
    }
}
