//! One use of a key by a user's program: enough to repeat it elsewhere, and no plaintext.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_crypto::ciphertext::Header;
pub use kms_failover::outage::{encrypts, may_write, uses_key};
use kms_types::{KeyArn, KeyId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    fmt,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

/// A page of recorded requests must fit into one line of the control socket.
const MAX_REQUEST_BYTES: usize = 32 << 10;
/// SHA-512, in Base64.
const MAX_DIGEST_CHARS: usize = 88;

/// Names whoever signed a request. It has no secret access key, so it cannot sign one.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerId {
    /// The access key id.
    pub access_key_id: String,
    /// Holds the role and the policies of a session.
    pub session_token: Option<String>,
}

/// A successful cryptographic operation, or an attempt to decrypt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUse {
    /// The key, in the Region that served the request.
    pub key: KeyArn,
    /// `alias/NAME`, if the request named the key by an alias or an alias ARN.
    pub alias: Option<String>,
    /// Who sent the request.
    pub caller: CallerId,
    /// Absent for signatures and MACs.
    pub ciphertext: Option<String>,
    /// Whether the program presented the ciphertext, instead of receiving it.
    pub is_presented: bool,
    /// Whether KMS decrypted it for the program.
    pub is_decrypted: bool,
    /// The ciphertext's encryption context.
    pub context: Value,
    /// The ciphertext's encryption algorithm.
    pub algorithm: Option<String>,
    /// The key as the request names it, if it does.
    #[serde(default)]
    pub key_name: Option<String>,
    /// The request itself.
    #[serde(default)]
    pub request: KeyRequest,
    /// A hash of the ciphertext, MAC or signature, by which a later use of it is recognized.
    #[serde(default)]
    pub fingerprint: Option<u64>,
}

/// A request with everything that policies can test. Zeros stand in for the program's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRequest {
    /// The name of the operation.
    pub operation: String,
    /// Its members.
    pub parameters: Value,
}

impl KeyRequest {
    /// Keeps only members that are known to hold no secret.
    pub fn new(operation: &str, input: &Value) -> Self {
        const KEPT_ENDINGS: [&str; 13] = [
            "KeyId",
            "Algorithm",
            "EncryptionContext",
            "Spec",
            "MessageType",
            "NumberOfBytes",
            "PublicKey",
            "Recipient",
            "CiphertextBlob",
            "Ciphertext",
            "Principal",
            "Operations",
            "Constraints",
        ];
        let members = input.as_object().into_iter().flatten();
        let kept = members.filter_map(|(name, value)| match name.as_str() {
            "Plaintext" | "Message" | "Signature" | "Mac" => {
                Some((name.clone(), zeros(value.as_str()?).into()))
            }
            _ if KEPT_ENDINGS.iter().any(|ending| name.ends_with(ending)) => {
                Some((name.clone(), value.clone()))
            }
            _ => None,
        });
        let parameters = Some(Value::from_iter(kept));
        Self {
            operation: operation.to_owned(),
            parameters: parameters
                .filter(|all| all.to_string().len() <= MAX_REQUEST_BYTES)
                .unwrap_or_default(),
        }
    }

    /// Returns the key of the ciphertext that the request presents.
    pub fn ciphertext_key(&self) -> Option<KeyId> {
        key_of_ciphertext(&self.parameters)
    }
}

/// Returns Base64 of zeros. A digest must keep its length.
fn zeros(base64: &str) -> String {
    match base64.len() <= MAX_DIGEST_CHARS {
        true => base64.replace(|character| character != '=', "A"),
        false => "AAAA".to_owned(),
    }
}

pub(crate) fn key_of_ciphertext(input: &Value) -> Option<KeyId> {
    let blob = STANDARD
        .decode(input.get("CiphertextBlob")?.as_str()?)
        .ok()?;
    Some(Header::parse(&blob).ok()?.key_id)
}

impl CallerId {
    /// Adds the session token of the request that claims this access key id.
    pub fn of<B>(access_key_id: String, request: &http::Request<B>) -> Self {
        let token = request.headers().get("x-amz-security-token");
        Self {
            access_key_id,
            session_token: token.and_then(|it| it.to_str().ok()).map(str::to_owned),
        }
    }

    /// Returns `true` for an AWS service that calls for the program.
    pub fn is_service(&self) -> bool {
        self.access_key_id.ends_with(".amazonaws.com")
    }
}

impl fmt::Debug for CallerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.access_key_id)
    }
}

impl KeyUse {
    /// Returns the uses in a successful request. ReEncrypt has two.
    pub fn all_of(operation: &str, caller: &CallerId, input: &Value, output: &Value) -> Vec<Self> {
        let text = |of: &Value, name: &str| Some(of.get(name)?.as_str()?.to_owned());
        let side = |prefix: &str, key: &str, is_presented: bool| {
            let name = text(input, &format!("{prefix}KeyId"));
            let holder = if is_presented { input } else { output };
            let ciphertext =
                text(holder, "CiphertextBlob").or(text(holder, "PrivateKeyCiphertextBlob"));
            let mut tokens = [input, output]
                .into_iter()
                .flat_map(|it| text(it, "Mac").or(text(it, "Signature")));
            let data = ciphertext.clone().or_else(|| tokens.next());
            Some(Self {
                key: text(output, key)?.parse().ok()?,
                alias: name.as_deref().and_then(alias_in).map(str::to_owned),
                caller: caller.clone(),
                ciphertext,
                is_presented,
                is_decrypted: is_presented && output.get("Plaintext").is_some(),
                context: input
                    .get(format!("{prefix}EncryptionContext"))
                    .cloned()
                    .unwrap_or_default(),
                algorithm: text(input, &format!("{prefix}EncryptionAlgorithm")),
                key_name: name,
                request: KeyRequest::new(operation, input),
                fingerprint: data.map(|it| BuildHasherDefault::<DefaultHasher>::new().hash_one(it)),
            })
        };
        match operation {
            "ReEncrypt" => side("Source", "SourceKeyId", true)
                .into_iter()
                .chain(side("Destination", "KeyId", false))
                .collect(),
            _ if uses_key(operation) => Vec::from_iter(side("", "KeyId", operation == "Decrypt")),
            _ => Vec::new(),
        }
    }
}

/// Returns `alias/NAME` for an alias or an alias ARN.
pub fn alias_in(key_name: &str) -> Option<&str> {
    key_name.get(key_name.find("alias/")?..)
}
