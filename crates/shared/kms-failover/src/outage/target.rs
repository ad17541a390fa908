//! What a program's request asks for, and how much its failure matters.

use kms_types::{OWN_SERVICES, Region};
use serde::{Deserialize, Serialize};

/// What a request asks, and of whom.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestTarget {
    /// The signing name, such as `kms`.
    pub service: String,
    /// The name of the operation.
    pub operation: String,
    /// The Region that it needs.
    pub region: Region,
    /// The key as the request names it, or else that of its ciphertext. For an emulated service,
    /// the bucket, table or other resource, and for STS the role.
    pub key: Option<String>,
}

impl RequestTarget {
    /// Whether an emulator serves it.
    pub fn is_emulated(&self) -> bool {
        !OWN_SERVICES.contains(&self.service.as_str())
    }

    /// Whether both name one bucket, table or key, in one Region.
    pub fn has_same_resource(&self, other: &Self) -> bool {
        (&self.service, &self.region, &self.key) == (&other.service, &other.region, &other.key)
    }

    /// Whether it reads data of another service, which may be a setting.
    pub fn reads_setting(&self) -> bool {
        let others = ["GetQueue", "GetBucket", "Receive"];
        let is_other = others.iter().any(|it| self.operation.starts_with(it));
        self.is_emulated() && is_essential(self) && returns_data(self) && !is_other
    }

    /// Whether it asks STS for credentials.
    pub fn begins_session(&self) -> bool {
        self.service == "sts"
            && (self.operation.starts_with("AssumeRole") || self.operation.ends_with("Token"))
    }
}

/// What a client received.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RequestResult {
    /// The operation's result.
    Succeeded,
    /// A client error with this code, which a retry would not fix.
    Refused(String),
    /// A server error or throttling, with this code.
    Failed(String),
    /// Nothing.
    NoResponse,
}

/// Returns `true` for an operation that returns a ciphertext.
pub fn encrypts(operation: &str) -> bool {
    operation.ends_with("Encrypt") || operation.starts_with("GenerateDataKey")
}

/// Returns `true` for a cryptographic operation with a key.
pub fn uses_key(operation: &str) -> bool {
    const OTHERS: [&str; 8] = [
        "Decrypt",
        "Sign",
        "Verify",
        "GenerateMac",
        "VerifyMac",
        "DeriveSharedSecret",
        "Encapsulate",
        "Decapsulate",
    ];
    encrypts(operation) || OTHERS.contains(&operation)
}

/// Returns `false` only for operations that are known to leave the cluster as it is.
pub fn may_write(operation: &str) -> bool {
    let reads = ["Describe", "Get", "List", "GenerateRandom", "AssumeRole"];
    !uses_key(operation) && !reads.iter().any(|start| operation.starts_with(start))
}

/// Reduces an ARN to its key id, or to `alias/NAME`.
pub fn key_name(name: &str) -> &str {
    let resource = name.rsplit(':').next().unwrap_or(name);
    resource.strip_prefix("key/").unwrap_or(resource)
}

/// Whether the user's word names this key or resource. The parameter `/flag` is recorded as `flag`.
pub fn is_named(name: &str, word: &str) -> bool {
    name == key_name(word) || Some(name) == word.strip_prefix('/')
}

/// Equal for operations that can replace each other.
pub fn purpose(target: &RequestTarget) -> &str {
    match target.operation.as_str() {
        operation if encrypts(operation) => "Encrypt",
        operation => operation,
    }
}

/// Whether a request uses a key, fetches credentials, or reads or writes the application's data.
pub fn is_essential(target: &RequestTarget) -> bool {
    const TELEMETRY: [&str; 3] = ["logs", "monitoring", "xray"];
    const QUERIES: [&str; 3] = ["Describe", "Head", "List"];
    match target.is_emulated() {
        true => {
            !TELEMETRY.contains(&target.service.as_str())
                && !QUERIES.iter().any(|it| target.operation.starts_with(it))
        }
        false => {
            uses_key(&target.operation)
                || target.service == "sts" && target.operation != "GetCallerIdentity"
        }
    }
}

/// Whether an emulated service responds with stored data.
pub fn returns_data(target: &RequestTarget) -> bool {
    let reads = [
        "Get",
        "BatchGet",
        "TransactGet",
        "Query",
        "Scan",
        "Execute",
        "Receive",
    ];
    reads.iter().any(|it| target.operation.starts_with(it))
}
