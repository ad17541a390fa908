//! A proxy's side: from path and body to a typed request, and from its outcome to an answer.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use kms_ops::xks_proxy::{ProxyAnswer, ProxyRequest, ProxyTask};
use kms_types::{EncryptionContext, KeySpec};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    ErrorName::{InvalidKeyUsage, UnsupportedOperation, Validation},
    RequestMetadata, XksError,
    messages::{
        AES_256, AES_GCM, Blob, DecryptRequest, DecryptResponse, ENABLED, EncryptRequest,
        EncryptResponse, ErrorResponse, Health, HealthStatus, KeyManager, KeyMetadata,
        MOST_METADATA_BYTES, PlainRequest, SHA_256, USAGES,
    },
};

pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// What every proxy has to take [XKS].
const MOST_PLAINTEXT_BYTES: usize = 4300;
const MOST_AAD_BYTES: usize = 8192;

/// The calls of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Api {
    GetHealthStatus,
    GetKeyMetadata,
    Encrypt,
    Decrypt,
}

/// The operations that a key allows through the proxy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyUsage {
    /// Both operations.
    #[default]
    EncryptDecrypt,
    /// Decrypt is refused.
    EncryptOnly,
    /// Encrypt is refused.
    DecryptOnly,
}

impl KeyUsage {
    /// Fails with `InvalidKeyUsageException` if the key does not allow `api`.
    pub fn check(self, api: Api) -> Result<(), XksError> {
        match (self, api) {
            (Self::EncryptOnly, Api::Decrypt) | (Self::DecryptOnly, Api::Encrypt) => {
                Err(InvalidKeyUsage.because(format!("the key does not allow {api:?}")))
            }
            _ => Ok(()),
        }
    }

    fn names(self) -> &'static [&'static str] {
        match self {
            Self::EncryptDecrypt => &USAGES,
            Self::EncryptOnly => &["ENCRYPT"],
            Self::DecryptOnly => &["DECRYPT"],
        }
    }
}

/// What a path says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route<'a> {
    /// What stands before `/kms/xks/v1`, and tells tenants apart.
    pub prefix: &'a str,
    /// What is called.
    pub api: Api,
    /// `externalKeyId`; empty in GetHealthStatus.
    key: &'a str,
}

/// A request whose body is in order.
pub struct Parsed {
    /// The call of KMS behind it.
    pub metadata: RequestMetadata,
    /// Absent in GetHealthStatus.
    pub request: Option<ProxyRequest>,
    wants_integrity: bool,
}

impl<'a> Route<'a> {
    /// None for a path that the protocol does not have.
    pub fn of(path: &'a str) -> Option<Self> {
        let (prefix, rest) = path.rsplit_once("/kms/xks/v1/")?;
        let (api, key) = match *rest.split('/').collect::<Vec<_>>() {
            ["health"] => (Api::GetHealthStatus, ""),
            ["keys", key, "metadata"] => (Api::GetKeyMetadata, key),
            ["keys", key, "encrypt"] => (Api::Encrypt, key),
            ["keys", key, "decrypt"] => (Api::Decrypt, key),
            _ => return None,
        };
        Some(Self { prefix, api, key })
    }

    /// Reads the body of a verified request.
    pub fn parse(&self, body: &[u8]) -> Result<Parsed, XksError> {
        match self.api {
            Api::GetHealthStatus => Ok(Parsed {
                metadata: read::<PlainRequest>(body)?.request_metadata,
                request: None,
                wants_integrity: false,
            }),
            Api::GetKeyMetadata => self.about_key(
                read::<PlainRequest>(body)?.request_metadata,
                None,
                ProxyTask::Metadata,
            ),
            Api::Encrypt => self.encrypt(read(body)?),
            Api::Decrypt => self.decrypt(read(body)?),
        }
    }

    fn encrypt(&self, request: EncryptRequest) -> Result<Parsed, XksError> {
        check(
            request.encryption_algorithm == AES_GCM,
            "encryptionAlgorithm",
        )?;
        let integrity = request.ciphertext_data_integrity_value_algorithm;
        check(
            integrity.as_ref().is_none_or(|name| name == SHA_256),
            "ciphertextDataIntegrityValueAlgorithm",
        )?;
        check_size(&request.plaintext.0, MOST_PLAINTEXT_BYTES, "plaintext")?;
        let task = ProxyTask::Encrypt(request.plaintext.0);
        Ok(Parsed {
            wants_integrity: integrity.is_some(),
            ..self.about_key(
                request.request_metadata,
                request.additional_authenticated_data,
                task,
            )?
        })
    }

    fn decrypt(&self, request: DecryptRequest) -> Result<Parsed, XksError> {
        check(
            request.encryption_algorithm == AES_GCM,
            "encryptionAlgorithm",
        )?;
        let sealed = kms_crypto::xks::XksCiphertext::from(request.sealed);
        check(
            sealed.metadata.len() <= MOST_METADATA_BYTES,
            "ciphertextMetadata",
        )?;
        self.about_key(
            request.request_metadata,
            request.additional_authenticated_data,
            ProxyTask::Decrypt(sealed),
        )
    }

    fn about_key(
        &self,
        metadata: RequestMetadata,
        aad: Option<Blob>,
        task: ProxyTask,
    ) -> Result<Parsed, XksError> {
        // No ARN has this form, so that a tenant names keys of its own account only.
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        check(
            (1..=128).contains(&self.key.len()) && self.key.bytes().all(is_allowed),
            "externalKeyId",
        )?;
        check(metadata.aws_principal_arn.is_some(), "awsPrincipalArn")?;
        check(
            metadata.kms_key_arn.is_some() || self.api == Api::GetKeyMetadata,
            "kmsKeyArn",
        )?;
        let aad = aad.unwrap_or_default().0.to_vec();
        check_size(&aad, MOST_AAD_BYTES, "additionalAuthenticatedData")?;
        let request = ProxyRequest {
            key_id: self.key.to_owned(),
            metadata: for_conditions(&metadata),
            aad,
            task,
        };
        Ok(Parsed {
            metadata,
            request: Some(request),
            wants_integrity: false,
        })
    }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, XksError> {
    serde_json::from_slice(body).map_err(|error| match error.to_string() {
        text if text.starts_with("missing field") => Validation.because(text),
        // Other texts of the parser quote values, and the message goes into logs.
        _ => Validation.because(format!(
            "the body is malformed at line {} column {}",
            error.line(),
            error.column()
        )),
    })
}

fn check(holds: bool, member: &str) -> Result<(), XksError> {
    holds
        .then_some(())
        .ok_or_else(|| Validation.because(format!("{member} is missing or invalid")))
}

fn check_size(bytes: &[u8], most: usize, member: &str) -> Result<(), XksError> {
    match bytes.len() <= most {
        true => Ok(()),
        false => Err(UnsupportedOperation.because(format!("{member} has more than {most} bytes"))),
    }
}

fn for_conditions(metadata: &RequestMetadata) -> EncryptionContext {
    let members = [
        ("kmsOperation", Some(&metadata.kms_operation)),
        ("awsPrincipalArn", metadata.aws_principal_arn.as_ref()),
        ("kmsKeyArn", metadata.kms_key_arn.as_ref()),
        ("awsSourceVpc", metadata.aws_source_vpc.as_ref()),
        ("awsSourceVpce", metadata.aws_source_vpce.as_ref()),
        ("kmsViaService", metadata.kms_via_service.as_ref()),
    ];
    let given = members
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?.clone())));
    EncryptionContext::new(given.collect())
}

impl Parsed {
    /// The answer to this request.
    pub fn response(&self, answer: ProxyAnswer, usage: KeyUsage) -> Response<Bytes> {
        match answer {
            ProxyAnswer::Metadata { spec, is_enabled } => {
                json(&key_metadata(spec, usage, is_enabled))
            }
            ProxyAnswer::Sealed(sealed, integrity) => json(&EncryptResponse {
                sealed: (&sealed).into(),
                ciphertext_data_integrity_value: self.wants_integrity.then(|| Blob::of(&integrity)),
            }),
            ProxyAnswer::Opened(plaintext) => json(&DecryptResponse {
                plaintext: Blob(plaintext),
            }),
        }
    }
}

fn key_metadata(spec: KeySpec, usage: KeyUsage, is_enabled: bool) -> KeyMetadata {
    let (spec, usages) = match spec {
        KeySpec::SymmetricDefault => (AES_256, usage.names()),
        // Through a proxy such a key does nothing.
        other => (other.as_str(), &[][..]),
    };
    KeyMetadata {
        key_spec: spec.into(),
        key_usage: usages.iter().map(ToString::to_string).collect(),
        key_status: if is_enabled { ENABLED } else { "DISABLED" }.into(),
    }
}

/// The answer to GetHealthStatus by one of `fleet_size` nodes, each its own key manager.
pub fn health(id: String, fleet_size: usize, serves: bool) -> Response<Bytes> {
    let model = format!("Meridian {}", env!("CARGO_PKG_VERSION"));
    let health_status = match serves {
        true => HealthStatus::Active,
        false => HealthStatus::Unavailable,
    };
    json(&Health {
        xks_proxy_fleet_size: fleet_size.max(1),
        xks_proxy_vendor: "Meridian".into(),
        xks_proxy_model: model.clone(),
        ekm_vendor: "Meridian".into(),
        ekm_fleet_details: vec![KeyManager {
            id,
            model,
            health_status,
        }],
    })
}

/// The answer that refuses.
pub fn refusal(error: &XksError) -> Response<Bytes> {
    let mut response = json(&ErrorResponse {
        error_name: error.name.as_str().into(),
        error_message: Some(error.message.clone()),
    });
    *response.status_mut() = error.name.status();
    response
}

/// An answer without a body.
pub fn empty(status: StatusCode) -> Response<Bytes> {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}

fn json(body: &impl Serialize) -> Response<Bytes> {
    let Ok(body) = serde_json::to_vec(body) else {
        return empty(StatusCode::INTERNAL_SERVER_ERROR);
    };
    let mut response = Response::new(body.into());
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}
