//! What a call asks, and whether another Region may answer it.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use kms_client::{Response, Scope};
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

/// A call that uses keys and changes nothing.
pub(crate) struct KeyUsage {
    operation: Operation,
    /// The request, as it was sent.
    request: Value,
    /// Each key of the request with the member that names it, if one does. `None` is an alias that
    /// has not been resolved, or a ciphertext of AWS, which does not show its key.
    keys: Vec<(Option<&'static str>, Option<String>)>,
    pub(crate) may_fail_over: bool,
}

impl KeyUsage {
    pub(crate) fn scope(&self, call: &Call) -> Scope {
        let keys: Vec<_> = self.keys.iter().map(|(_, key)| key.clone()).collect();
        Scope::new(&call.caller, self.operation.name(), &self.request, &keys)
    }

    /// The same call for another Region, with the keys by the names that they have there.
    pub(crate) fn body_for(&self, region: &Region) -> Bytes {
        let mut request = self.request.clone();
        for (member, key) in &self.keys {
            if let (Some(name), Some(key)) = (member.and_then(|name| request.get_mut(name)), key) {
                *name = in_region(key, region).into();
            }
        }
        Bytes::from(request.to_string())
    }
}

impl Call {
    /// Returns `None` for a call that uses no key or changes something, which is never sent twice.
    pub(crate) fn key_usage(&self, aliases: &Aliases) -> Option<KeyUsage> {
        // Signers and vaults ask both of these before they use a key.
        let operation = self.operation.filter(|operation| {
            matches!(operation, Operation::DescribeKey | Operation::GetPublicKey)
                || UsageOperation::of(*operation).is_some()
        })?;
        let request: Value = serde_json::from_slice(&self.body).ok()?;
        let text = |member: &str| request.get(member).and_then(Value::as_str);
        let members: &[&'static str] = match operation {
            Operation::ReEncrypt => &["SourceKeyId", "DestinationKeyId"],
            _ => &["KeyId"],
        };
        let mut keys = Vec::new();
        for &member in members {
            keys.push(match text(member) {
                Some(name) => (Some(member), self.resolve(name, aliases)),
                None => {
                    let blob = STANDARD.decode(text("CiphertextBlob")?).ok()?;
                    let header = Header::parse(&blob).ok();
                    (None, header.map(|header| header.key_id.to_string()))
                }
            });
        }
        // Only multi-Region keys are the same elsewhere. A ciphertext of AWS may be under one.
        let may_fail_over = keys
            .iter()
            .all(|(member, key)| key.as_deref().map_or(member.is_none(), is_multi_region));
        Some(KeyUsage {
            operation,
            request,
            keys,
            may_fail_over,
        })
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

    /// The answer of another Region with the ARNs that this call asked for: programs compare them.
    pub(crate) fn with_own_arns(&self, answer: Bytes) -> Bytes {
        let Ok(mut members) = serde_json::from_slice::<Map<String, Value>>(&answer) else {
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

    /// Notes what a response of the intended Region shows of an alias.
    pub(crate) fn learn(&self, response: &Response, aliases: &Aliases) {
        // Looked for in the text first: most calls name keys by their ids.
        if !self.body.windows(5).any(|part| part == b"alias") {
            return;
        }
        let parse = serde_json::from_slice::<Value>;
        let (Ok(request), Some(operation)) = (parse(&self.body), self.operation) else {
            return;
        };
        let named = |member: &str| request.get(member)?.as_str().filter(|name| is_alias(name));
        let error = response.error_code();
        let outdated: &[&str] = match (operation, error.as_deref()) {
            (Operation::UpdateAlias | Operation::DeleteAlias, None) => &["AliasName"],
            // The alias may have been deleted, or moved to a key that is refused.
            (_, Some("NotFoundException" | "DisabledException" | "KMSInvalidStateException")) => {
                &KEYS
            }
            _ => &[],
        };
        for name in outdated.iter().filter_map(|member| named(member)) {
            aliases.forget(&self.region, name);
        }
        let (None, Ok(body)) = (error, parse(&response.body)) else {
            return;
        };
        // ReEncrypt answers under which key the new ciphertext is as `KeyId`.
        for (member, pointer) in [
            ("KeyId", "/KeyId"),
            ("KeyId", "/KeyMetadata/Arn"),
            ("SourceKeyId", "/SourceKeyId"),
            ("DestinationKeyId", "/KeyId"),
        ] {
            if let (Some(name), Some(Value::String(arn))) = (named(member), body.pointer(pointer)) {
                aliases.learn(self.alias(name), arn);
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

    fn response(status: u16, body: Value) -> Response {
        Response {
            region: "us-east-1".into(),
            status: status.try_into().unwrap(),
            headers: Default::default(),
            body: body.to_string().into(),
        }
    }

    fn moves(call: &Call, aliases: &Aliases) -> bool {
        call.key_usage(aliases)
            .is_some_and(|usage| usage.may_fail_over)
    }

    #[test]
    fn only_the_use_of_a_multi_region_key_may_move() {
        use Operation::*;
        let single = "1234abcd-12ab-34cd-56ef-1234567890ab";
        // Version, suite and a single-Region key id, then zeros.
        let mut blob = vec![0; 200];
        blob[..3].copy_from_slice(&[1, 1, 1]);
        assert!(!Header::parse(&blob).unwrap().key_id.is_multi_region());
        let blob = STANDARD.encode(blob);
        for (operation, body, expected) in [
            (Encrypt, json!({"KeyId": MRK}), true),
            (Sign, json!({"KeyId": arn("us-east-1")}), true),
            (DescribeKey, json!({"KeyId": MRK}), true),
            (DisableKey, json!({"KeyId": MRK}), false),
            (Encrypt, json!({"KeyId": single}), false),
            (Encrypt, json!({"KeyId": "alias/app"}), false),
            (GenerateRandom, json!({}), false),
            (
                ReEncrypt,
                json!({"SourceKeyId": MRK, "DestinationKeyId": MRK}),
                true,
            ),
            (
                ReEncrypt,
                json!({"SourceKeyId": MRK, "DestinationKeyId": single}),
                false,
            ),
            (
                ReEncrypt,
                json!({"CiphertextBlob": blob, "DestinationKeyId": MRK}),
                false,
            ),
            (Decrypt, json!({"CiphertextBlob": blob}), false),
            (Decrypt, json!({"CiphertextBlob": "AQID"}), true),
        ] {
            let found = moves(&call(operation, body.clone()), &Aliases::default());
            assert_eq!(found, expected, "{operation} {body}");
        }
    }

    #[test]
    fn an_alias_means_elsewhere_what_it_meant_here() {
        let aliases = Aliases::default();
        let asked = call(
            Operation::Encrypt,
            json!({"KeyId": "alias/app", "Plaintext": "YQ=="}),
        );
        asked.learn(&response(200, json!({"KeyId": arn("us-east-1")})), &aliases);
        assert!(moves(&asked, &aliases));
        let body = asked
            .key_usage(&aliases)
            .unwrap()
            .body_for(&"eu-west-1".parse().unwrap());
        let body: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(
            body,
            json!({"KeyId": arn("eu-west-1"), "Plaintext": "YQ=="})
        );
        let answer = json!({"KeyId": arn("eu-west-1")}).to_string();
        let answer = asked.with_own_arns(answer.into());
        assert_eq!(answer, json!({"KeyId": arn("us-east-1")}).to_string());
        let answer = json!({"KeyMetadata": {"Arn": arn("eu-west-1")}}).to_string();
        let answer = asked.with_own_arns(answer.into());
        assert!(str::from_utf8(&answer).unwrap().contains(&arn("us-east-1")));
        let other = Call {
            caller: "AKIA2".into(),
            ..call(Operation::Encrypt, json!({"KeyId": "alias/app"}))
        };
        assert!(!moves(&other, &aliases), "perhaps of another account");
    }

    #[test]
    fn an_alias_is_learned_from_describe_key_and_forgotten_when_it_may_have_changed() {
        let aliases = Aliases::default();
        let describe = call(Operation::DescribeKey, json!({"KeyId": "alias/app"}));
        let encrypt = call(Operation::Encrypt, json!({"KeyId": "alias/app"}));
        let update = call(Operation::UpdateAlias, json!({"AliasName": "alias/app"}));
        for (call, outcome) in [
            (&update, response(200, json!({}))),
            (
                &encrypt,
                response(400, json!({"__type": "NotFoundException"})),
            ),
            (
                &encrypt,
                response(400, json!({"__type": "DisabledException"})),
            ),
        ] {
            let described = json!({"KeyMetadata": {"Arn": arn("us-east-1")}});
            describe.learn(&response(200, described), &aliases);
            assert!(moves(&encrypt, &aliases));
            call.learn(&outcome, &aliases);
            assert!(!moves(&encrypt, &aliases));
        }
    }
}
