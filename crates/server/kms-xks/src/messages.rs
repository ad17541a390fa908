//! The JSON of requests and answers. Unknown members are ignored: more may come [XKS].

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_crypto::xks::XksCiphertext;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use zeroize::Zeroizing;

pub(crate) const AES_GCM: &str = "AES_GCM";
pub(crate) const SHA_256: &str = "SHA_256";
pub(crate) const AES_256: &str = "AES_256";
pub(crate) const USAGES: [&str; 2] = ["ENCRYPT", "DECRYPT"];
pub(crate) const ENABLED: &str = "ENABLED";

/// `requestMetadata`: the call of KMS that a request goes back to, by the word of that KMS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RequestMetadata {
    /// As in that KMS's audit record.
    pub kms_request_id: String,
    /// For example `GenerateDataKey`.
    pub kms_operation: String,
    /// Its caller; absent in GetHealthStatus.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_principal_arn: Option<String>,
    /// Its key; absent before there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kms_key_arn: Option<String>,
    /// The VPC that the call came from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_source_vpc: Option<String>,
    /// The VPC endpoint that it came through.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_source_vpce: Option<String>,
    /// The service that called for the principal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kms_via_service: Option<String>,
}

/// Bytes in base64 with padding [RFC4648 §4].
#[derive(Default)]
pub(crate) struct Blob(pub(crate) Zeroizing<Vec<u8>>);

impl Blob {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(bytes.to_vec().into())
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Zeroizing::new(STANDARD.encode(&self.0)).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Zeroizing::<String>::deserialize(deserializer)?;
        let bytes = STANDARD.decode(&*text);
        Ok(Self(
            bytes.map_err(|_| D::Error::custom("not base64"))?.into(),
        ))
    }
}

/// All that GetHealthStatus and GetKeyMetadata ask with.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PlainRequest {
    pub(crate) request_metadata: RequestMetadata,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Health {
    pub(crate) xks_proxy_fleet_size: usize,
    pub(crate) xks_proxy_vendor: String,
    pub(crate) xks_proxy_model: String,
    pub(crate) ekm_vendor: String,
    pub(crate) ekm_fleet_details: Vec<KeyManager>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyManager {
    pub(crate) id: String,
    pub(crate) model: String,
    pub(crate) health_status: HealthStatus,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum HealthStatus {
    Active,
    Degraded,
    Unavailable,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyMetadata {
    pub(crate) key_spec: String,
    pub(crate) key_usage: Vec<String>,
    pub(crate) key_status: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EncryptRequest {
    pub(crate) request_metadata: RequestMetadata,
    pub(crate) plaintext: Blob,
    pub(crate) encryption_algorithm: String,
    pub(crate) additional_authenticated_data: Option<Blob>,
    pub(crate) ciphertext_data_integrity_value_algorithm: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EncryptResponse {
    #[serde(flatten)]
    pub(crate) sealed: Sealed,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ciphertext_data_integrity_value: Option<Blob>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DecryptRequest {
    pub(crate) request_metadata: RequestMetadata,
    #[serde(flatten)]
    pub(crate) sealed: Sealed,
    pub(crate) encryption_algorithm: String,
    pub(crate) additional_authenticated_data: Option<Blob>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DecryptResponse {
    pub(crate) plaintext: Blob,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ErrorResponse {
    pub(crate) error_name: String,
    pub(crate) error_message: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Sealed {
    ciphertext: Blob,
    #[serde(skip_serializing_if = "Option::is_none")]
    ciphertext_metadata: Option<Blob>,
    initialization_vector: Blob,
    authentication_tag: Blob,
}

impl From<&XksCiphertext> for Sealed {
    fn from(sealed: &XksCiphertext) -> Self {
        Self {
            ciphertext: Blob::of(&sealed.ciphertext),
            ciphertext_metadata: (!sealed.metadata.is_empty()).then(|| Blob::of(&sealed.metadata)),
            initialization_vector: Blob::of(&sealed.iv),
            authentication_tag: Blob::of(&sealed.tag),
        }
    }
}

impl From<Sealed> for XksCiphertext {
    fn from(sealed: Sealed) -> Self {
        Self {
            metadata: sealed.ciphertext_metadata.unwrap_or_default().0.to_vec(),
            iv: sealed.initialization_vector.0.to_vec(),
            ciphertext: sealed.ciphertext.0.to_vec(),
            tag: sealed.authentication_tag.0.to_vec(),
        }
    }
}

/// Of `ciphertextMetadata`.
pub(crate) const MOST_METADATA_BYTES: usize = 20;
