//! The keys that a request uses, and whether another Region may serve it.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use kms_client::{KeyMetadata, Scope};
use kms_crypto::ciphertext::Header;
use kms_types::{Operation, Region, UsageOperation};
use serde_json::{Map, Value};

use crate::{
    aliases::Aliases,
    names::{in_region, is_alias, is_multi_region, key_id, region_of, resource},
};

/// The members that name keys, in requests and responses.
const KEYS: [&str; 3] = ["KeyId", "SourceKeyId", "DestinationKeyId"];

/// A verified call of the KMS API.
pub struct Call {
    /// `None` for an operation that is newer than this program.
    pub operation: Option<Operation>,
    /// The access key id.
    pub caller: String,
    /// The Region that it is signed for.
    pub region: Region,
    /// The request, in JSON.
    pub body: Bytes,
}

/// A call that uses keys and changes nothing.
#[derive(Clone)]
pub(crate) struct KeyUsage {
    pub(crate) operation: Operation,
    /// The request, as it was sent.
    request: Value,
    pub(crate) keys: Vec<UsedKey>,
}

#[derive(Clone)]
pub(crate) struct UsedKey {
    member: &'static str,
    /// The value of `member`. A ciphertext needs none.
    pub(crate) name: Option<String>,
    /// `None` for an unresolved alias, or a ciphertext of AWS, which does not show its key.
    pub(crate) id: Option<String>,
    /// The key that the request's ciphertext shows.
    pub(crate) id_in_ciphertext: Option<String>,
}

impl UsedKey {
    /// The name counts first, because a ciphertext of AWS may only look like one with a header.
    fn likely_id(&self) -> Option<&String> {
        self.id.as_ref().or(self.id_in_ciphertext.as_ref())
    }

    pub(crate) fn alias(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| is_alias(name))
    }

    /// Returns the ARN that a successful response gives for this key.
    pub(crate) fn arn_in(&self, response: &Value) -> Option<String> {
        let arn = match (self.member, response.get("KeyId")) {
            ("SourceKeyId", _) => response.get("SourceKeyId")?,
            (_, Some(arn)) => arn,
            (_, None) => return Some(KeyMetadata::parse(response).ok()?.arn),
        };
        arn.as_str().map(str::to_owned)
    }
}

impl KeyUsage {
    pub(crate) fn scope(&self, call: &Call) -> Scope {
        let id = |key: &UsedKey| key.likely_id().cloned();
        let ids: Vec<_> = self.keys.iter().map(id).collect();
        Scope::new(&call.caller, self.operation.name(), &self.request, &ids)
    }

    /// Only multi-Region keys are the same elsewhere. A key that is still unknown may be one.
    pub(crate) fn may_fail_over(&self) -> bool {
        self.keys
            .iter()
            .filter_map(UsedKey::likely_id)
            .all(|id| is_multi_region(id))
    }

    /// Returns the request for another Region, with each resolved alias replaced by its key.
    pub(crate) fn body_with_keys(&self, region: &Region) -> Bytes {
        // A name stays a name and an ARN an ARN, so that the account stays the same.
        self.body(region, |name, id| match name.strip_suffix(resource(name)) {
            None | Some("") => id.to_owned(),
            Some(prefix) => format!("{prefix}key/{id}"),
        })
    }

    /// Returns the request for another Region, which then resolves the aliases itself.
    pub(crate) fn body_with_aliases(&self, region: &Region) -> Bytes {
        self.body(region, |name, _| name.to_owned())
    }

    fn body(&self, region: &Region, rename: fn(&str, &str) -> String) -> Bytes {
        let mut request = self.request.clone();
        for key in &self.keys {
            if let Some(Value::String(name)) = request.get_mut(key.member) {
                let renamed = key
                    .alias()
                    .zip(key.id.as_ref())
                    .map(|(alias, id)| rename(alias, id));
                *name = in_region(renamed.as_ref().unwrap_or(name), region);
            }
        }
        Bytes::from(request.to_string())
    }
}

impl Call {
    /// Returns the id of the key that is unusable once this call has succeeded.
    pub(crate) fn disabled_key(&self) -> Option<String> {
        self.operation
            .filter(|it| matches!(it, Operation::DisableKey | Operation::ScheduleKeyDeletion))?;
        let request: Value = serde_json::from_slice(&self.body).ok()?;
        Some(key_id(request.get("KeyId")?.as_str()?).to_owned())
    }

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
        let mut ciphertext = text("CiphertextBlob");
        // The ciphertext of a key pair has no header, though it may look like one by chance.
        let algorithm = text("EncryptionAlgorithm").or(text("SourceEncryptionAlgorithm"));
        let has_header = matches!(operation, Operation::Decrypt | Operation::ReEncrypt)
            && algorithm.is_none_or(|name| name == "SYMMETRIC_DEFAULT");
        let mut keys = Vec::new();
        for &member in members {
            let name = text(member);
            let blob = ciphertext.take();
            // The intended Region refuses the ARN of another Region, so no fallback may accept it.
            if region_of(name.or(blob)?).is_some_and(|region| region != self.region.as_str()) {
                return None;
            }
            let id_in_ciphertext = blob.filter(|_| has_header).and_then(key_of_ciphertext);
            let id = match name {
                None => id_in_ciphertext.clone(),
                Some(name) if !is_alias(name) => Some(key_id(name).to_owned()),
                Some(name) => aliases.key_id(&self.caller, name),
            };
            let name = name.map(str::to_owned);
            keys.push(UsedKey {
                member,
                name,
                id,
                id_in_ciphertext,
            });
        }
        Some(KeyUsage {
            operation,
            request,
            keys,
        })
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
}

fn key_of_ciphertext(blob: &str) -> Option<String> {
    let blob = STANDARD.decode(blob).ok()?;
    Some(Header::parse(&blob).ok()?.key_id.to_string())
}
