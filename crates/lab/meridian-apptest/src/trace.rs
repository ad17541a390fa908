//! The KMS requests of one run.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_client::KeyMetadata;
use kms_types::{KeyArn, Region};
use meridian_local::key_use::{self, KeyRequest};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

/// One attempt of a KMS request. It holds plaintext, which must stay in memory.
#[derive(Clone)]
pub(crate) struct Call {
    /// The time of arrival, since the start of the run.
    pub(crate) at: Duration,
    /// When the response was sent, or the program closed the connection.
    pub(crate) ended: Option<Duration>,
    pub(crate) region: Region,
    pub(crate) operation: String,
    /// The access key id.
    pub(crate) caller: String,
    pub(crate) session_token: Option<String>,
    /// The key as the request names it.
    pub(crate) key_name: Option<String>,
    /// Equal for requests with the same Region, operation and parameters.
    pub(crate) fingerprint: u64,
    /// The id that most SDKs send with all attempts of one request.
    pub(crate) invocation: Option<u64>,
    pub(crate) user_agent: String,
    /// Whether the run's fault has affected it.
    pub(crate) is_faulted: bool,
    /// Whether KMS has carried it out, even if the response was lost.
    pub(crate) took_effect: bool,
    pub(crate) outcome: Outcome,
    /// The key that the response names.
    pub(crate) key: Option<KeyArn>,
    /// The id of the key or grant that KMS created, even if the response was lost.
    pub(crate) created: Option<String>,
    /// The ciphertext that was returned or decrypted.
    pub(crate) ciphertext: Option<String>,
    pub(crate) context: Value,
    pub(crate) key_pair_spec: Option<String>,
    pub(crate) algorithm: Option<String>,
    /// What is needed to repeat it in another Region.
    pub(crate) repeatable: KeyRequest,
    /// The data or data key in the request or in its response.
    pub(crate) plaintext: Option<Vec<u8>>,
    /// Whether the response was a page of a list whose next page was never asked for.
    pub(crate) has_unread_page: bool,
    /// The signed request, for the first call of each operation that has rare responses.
    pub(crate) request: Option<Box<http::Request<bytes::Bytes>>>,
}

/// What the program received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    NoResponse,
    Success,
    Error(String),
}

impl Call {
    pub(crate) fn new(region: Region, operation: &str, caller: &str, body: &[u8]) -> Self {
        let input: Value = serde_json::from_slice(body).unwrap_or_default();
        let context = ["DestinationEncryptionContext", "EncryptionContext"];
        let context = context.into_iter().find_map(|name| input.get(name));
        Self {
            at: Duration::ZERO,
            ended: None,
            invocation: None,
            user_agent: String::new(),
            is_faulted: false,
            took_effect: false,
            has_unread_page: false,
            request: None,
            fingerprint: hash((&region, operation, body)),
            region,
            operation: operation.to_owned(),
            caller: caller.to_owned(),
            session_token: None,
            key_name: ["/KeyId", "/DestinationKeyId", "/TargetKeyId"]
                .iter()
                .find_map(|it| text(&input, it)),
            outcome: Outcome::NoResponse,
            key: None,
            created: None,
            ciphertext: text(&input, "/CiphertextBlob"),
            context: context.cloned().unwrap_or_default(),
            key_pair_spec: text(&input, "/KeyPairSpec"),
            algorithm: text(&input, "/DestinationEncryptionAlgorithm")
                .or_else(|| text(&input, "/EncryptionAlgorithm"))
                .or_else(|| text(&input, "/SigningAlgorithm")),
            plaintext: blob(&input, "/Plaintext"),
            repeatable: KeyRequest::new(operation, &input),
        }
    }

    /// Takes what KMS has done from a successful response.
    pub(crate) fn note_result(&mut self, output: &Value) {
        let metadata = match self.operation.as_str() {
            "CreateKey" | "DescribeKey" => KeyMetadata::parse(output).ok(),
            _ => None,
        };
        let key = text(output, "/KeyId").or_else(|| Some(metadata.as_ref()?.arn.clone()));
        self.key = key.and_then(|arn| arn.parse().ok());
        self.created = match self.operation.as_str() {
            "CreateKey" => metadata.map(|key| key.key_id),
            "CreateGrant" if !self.is_by_service() => text(output, "/GrantId"),
            _ => None,
        };
        let ciphertext = text(output, "/CiphertextBlob");
        let ciphertext = ciphertext.or_else(|| text(output, "/PrivateKeyCiphertextBlob"));
        self.ciphertext = ciphertext.or(self.ciphertext.take());
        let mut members = ["/Plaintext", "/PrivateKeyPlaintext", "/SharedSecret"].into_iter();
        // Random bytes need not be a secret.
        let secret = members
            .find_map(|it| blob(output, it))
            .filter(|_| self.uses_key());
        self.plaintext = secret.or(self.plaintext.take());
        self.took_effect = true;
    }

    /// Equal for the attempts of one request. Without an SDK's id, equal requests share it too.
    pub(crate) fn request_id(&self) -> u64 {
        self.invocation.unwrap_or(self.fingerprint)
    }

    /// Returns `true` if an SDK has marked both as attempts of one request.
    pub(crate) fn is_same_invocation(&self, other: &Self) -> bool {
        self.invocation.is_some() && self.invocation == other.invocation
    }

    /// Returns `true` if the program has changed something in KMS with it.
    pub(crate) fn has_written(&self) -> bool {
        self.took_effect && self.may_write() && !self.is_by_service()
    }

    /// Returns `true` if an AWS service has made the request for the program.
    pub(crate) fn is_by_service(&self) -> bool {
        self.caller.ends_with(".amazonaws.com")
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.outcome == Outcome::Success
    }

    pub(crate) fn has_error(&self, code: &str) -> bool {
        matches!(&self.outcome, Outcome::Error(found) if found == code)
    }

    pub(crate) fn encrypts(&self) -> bool {
        key_use::encrypts(&self.operation)
    }

    /// Returns `true` for a cryptographic operation with a key.
    pub(crate) fn uses_key(&self) -> bool {
        key_use::uses_key(&self.operation)
    }

    /// Returns `false` only for operations that are known to leave the cluster as it is.
    pub(crate) fn may_write(&self) -> bool {
        key_use::may_write(&self.operation)
    }

    /// Returns `alias/NAME` if the request names its key by an alias or an alias ARN.
    pub(crate) fn alias(&self) -> Option<&str> {
        key_use::alias_in(self.key_name.as_deref()?)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.operation, self.region)?;
        match (&self.key_name, &self.key) {
            (Some(name), _) => write!(f, " with {name}"),
            (None, Some(arn)) if self.created.is_none() => write!(f, " with {}", arn.key),
            (None, _) => Ok(()),
        }
    }
}

/// Whether the calls go to several Regions, or use a key that is made for several.
pub(crate) fn is_multi_region<'a>(calls: impl Iterator<Item = &'a Call> + Clone) -> bool {
    let mut keys = calls.clone().filter_map(|call| call.key.as_ref());
    keys.any(|arn| arn.key.is_multi_region())
        || BTreeSet::from_iter(calls.map(|call| &call.region)).len() > 1
}

/// Returns the operations of `calls`, in alphabetical order.
pub(crate) fn operations(calls: &[Call]) -> BTreeSet<&str> {
    calls.iter().map(|call| call.operation.as_str()).collect()
}

/// Returns the keys with which cryptographic operations have succeeded.
pub(crate) fn keys_used(calls: &[Call]) -> BTreeSet<&KeyArn> {
    let uses = calls.iter().filter(|call| call.uses_key());
    uses.filter_map(|call| call.key.as_ref()).collect()
}

pub(crate) fn text(value: &Value, pointer: &str) -> Option<String> {
    value.pointer(pointer)?.as_str().map(str::to_owned)
}

pub(crate) fn blob(value: &Value, pointer: &str) -> Option<Vec<u8>> {
    STANDARD.decode(value.pointer(pointer)?.as_str()?).ok()
}

pub(crate) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
