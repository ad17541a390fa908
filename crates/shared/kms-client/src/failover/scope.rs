//! The parts of a request by which its refusal is remembered.

use serde_json::Value;
use std::{
    collections::BTreeMap,
    hash::{BuildHasher, Hash, RandomState},
    sync::LazyLock,
};

use super::refusals::OperationKind;

const CONTEXT_MEMBERS: [&str; 3] = [
    "EncryptionContext",
    "SourceEncryptionContext",
    "DestinationEncryptionContext",
];
/// The other members that a policy can test, with their defaults.
const PARAMETERS: [(&str, &str); 9] = [
    ("EncryptionAlgorithm", "SYMMETRIC_DEFAULT"),
    ("SourceEncryptionAlgorithm", "SYMMETRIC_DEFAULT"),
    ("DestinationEncryptionAlgorithm", "SYMMETRIC_DEFAULT"),
    ("MessageType", "RAW"),
    ("SigningAlgorithm", ""),
    ("MacAlgorithm", ""),
    ("KeyAgreementAlgorithm", ""),
    ("EncapsulationAlgorithm", ""),
    ("KeyPairSpec", ""),
];

/// The parts of a request by which its refusal is remembered.
pub struct Scope {
    /// The ids of the request's keys, as far as they are known.
    pub(super) key_ids: Vec<String>,
    pub(super) has_unknown_key: bool,
    pub(super) has_alias: bool,
    pub(super) kind: OperationKind,
    pub(super) caller_digest: u64,
    /// Covers everything that a policy can tell apart, including how the keys are named. Only the
    /// success of such a request proves that its denial has ended.
    pub(super) exact_digest: u64,
    /// Covers the caller, the operation and the encryption context.
    action_digest: u64,
}

impl Scope {
    /// `keys` has the id or ARN of each key that `request` uses, or `None` where it is not known.
    /// The source of a ReEncrypt comes first.
    pub fn new(caller: &str, operation: &str, request: &Value, keys: &[Option<String>]) -> Self {
        let text = |member: &str| request.get(member).and_then(Value::as_str);
        let contexts = CONTEXT_MEMBERS.map(|member| {
            let pairs = request.get(member).and_then(Value::as_object);
            let pairs = pairs.into_iter().flatten();
            BTreeMap::from_iter(pairs.map(|(key, value)| (key, value.as_str())))
        });
        let first_name = text("KeyId").or(text("SourceKeyId"));
        let names = [first_name, text("DestinationKeyId")];
        // A ciphertext that does not show its key stands for it.
        let unnamed = first_name.is_none().then(|| {
            let key = keys.first().and_then(Option::as_deref);
            key.or(text("CiphertextBlob"))
        });
        let parameters = PARAMETERS.map(|(member, default)| text(member).unwrap_or(default));
        let has_recipient = request.get("Recipient").is_some_and(Value::is_object);
        let action_digest = digest((caller, operation, contexts));
        Self {
            key_ids: keys.iter().flatten().map(|key| key_id(key)).collect(),
            has_unknown_key: keys.iter().any(Option::is_none),
            has_alias: names.iter().flatten().any(|name| name.contains("alias/")),
            kind: match operation {
                "DescribeKey" => OperationKind::DescribeKey,
                "GetPublicKey" => OperationKind::GetPublicKey,
                _ => OperationKind::Cryptography,
            },
            caller_digest: digest(caller),
            exact_digest: digest((action_digest, names, unnamed, parameters, has_recipient)),
            action_digest,
        }
    }

    /// Covers the requests that differ only in their parameters and in how they name these keys.
    pub(super) fn similar_digest(&self, key_ids: &[String]) -> u64 {
        digest((self.action_digest, key_ids))
    }
}

pub(super) fn key_id(id_or_arn: &str) -> String {
    id_or_arn.rsplit('/').next().unwrap_or(id_or_arn).to_owned()
}

/// A hash with a random key, so that entries have a fixed size and callers cannot aim collisions.
fn digest(value: impl Hash) -> u64 {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    KEY.hash_one(value)
}
