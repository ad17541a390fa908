//! The four calls of a KMS to a proxy. Nothing that a proxy answers is believed unchecked. What it
//! has sealed is kept so:
//!
//! ```text
//!  ├ length ┼ ciphertextMetadata ┼ length ┼ IV ───────┼ tag ─┼ ciphertext
//!    1        0 to 20              1        12 or 16    16
//! ```

mod server;

use bytes::Bytes;
use http::{Request, header};
use kms_client::Endpoint;
use kms_crypto::xks::XksCiphertext;
use kms_ops::{XksProxy, key_stores::StoreFault};
use kms_sigv4::{PathForm, SigningContext, sign_request};
use kms_types::{Region, Timestamp};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};
use zeroize::Zeroizing;

use crate::{
    RequestMetadata, SERVICE,
    messages::{
        AES_256, AES_GCM, Blob, DecryptRequest, DecryptResponse, ENABLED, EncryptRequest,
        EncryptResponse, Health, HealthStatus, KeyMetadata, MOST_METADATA_BYTES, PlainRequest,
        SHA_256, USAGES,
    },
};
use server::Server;

/// The servers behind one endpoint.
pub struct XksClient {
    servers: Vec<Server>,
    /// The one that is asked first.
    preferred: AtomicUsize,
}

/// Who calls a proxy, and why.
pub struct Caller<'a> {
    /// The proxy as the store describes it.
    pub proxy: &'a XksProxy,
    /// The store's secret access key.
    pub secret: Zeroizing<String>,
    /// That of the calling KMS, which signatures name.
    pub region: &'a Region,
    /// The date of the signature.
    pub now: Timestamp,
    /// The call of KMS.
    pub metadata: RequestMetadata,
}

impl XksClient {
    /// `timeout` is for one request to one server, with its connection.
    pub fn new(servers: Vec<Endpoint>, timeout: Duration) -> Self {
        let servers = servers.into_iter().map(|at| Server::new(at, timeout));
        Self {
            servers: servers.collect(),
            preferred: AtomicUsize::new(0),
        }
    }

    /// GetHealthStatus: in order when one key manager serves.
    pub async fn health(&self, caller: &Caller<'_>) -> Result<(), StoreFault> {
        self.call(caller, "health", &caller.plain(), |health: Health| {
            let mut managers = health.ekm_fleet_details.iter();
            let serves = managers.any(|one| one.health_status != HealthStatus::Unavailable);
            serves.then_some(()).ok_or(StoreFault::ProxyUnreachable)
        })
        .await
    }

    /// GetKeyMetadata: in order for a key that a KMS key can stand for.
    pub async fn check_key(&self, caller: &Caller<'_>, key: &str) -> Result<(), StoreFault> {
        self.call(
            caller,
            &key_path(key, "metadata")?,
            &caller.plain(),
            |key: KeyMetadata| {
                let does = |needed: &&str| key.key_usage.iter().any(|usage| usage == needed);
                let fits =
                    key.key_spec == AES_256 && key.key_status == ENABLED && USAGES.iter().all(does);
                fits.then_some(()).ok_or(StoreFault::KeyUnfit)
            },
        )
        .await
    }

    /// Encrypt.
    pub async fn encrypt(
        &self,
        caller: &Caller<'_>,
        key: &str,
        aad: &[u8],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, StoreFault> {
        let request = EncryptRequest {
            request_metadata: caller.metadata.clone(),
            plaintext: Blob::of(plaintext),
            encryption_algorithm: AES_GCM.into(),
            additional_authenticated_data: Some(Blob::of(aad)),
            ciphertext_data_integrity_value_algorithm: Some(SHA_256.into()),
        };
        self.call(
            caller,
            &key_path(key, "encrypt")?,
            &request,
            |answer: EncryptResponse| {
                let sealed = XksCiphertext::from(answer.sealed);
                let integrity = answer.ciphertext_data_integrity_value.unwrap_or_default();
                // A ciphertext that is damaged now would be found out when its plaintext is long
                // gone.
                let is_whole = has_form(&sealed)
                    && sealed.ciphertext.len() == plaintext.len()
                    && *integrity.0 == sealed.integrity_value(aad);
                is_whole
                    .then(|| pack(&sealed))
                    .ok_or(StoreFault::InvalidResponse)
            },
        )
        .await
    }

    /// Decrypt, of what [`Self::encrypt`] gave.
    pub async fn decrypt(
        &self,
        caller: &Caller<'_>,
        key: &str,
        aad: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, StoreFault> {
        let sealed = unpack(sealed).filter(has_form);
        let request = DecryptRequest {
            request_metadata: caller.metadata.clone(),
            sealed: sealed.as_ref().ok_or(StoreFault::InvalidCiphertext)?.into(),
            encryption_algorithm: AES_GCM.into(),
            additional_authenticated_data: Some(Blob::of(aad)),
        };
        let plaintext = |answer: DecryptResponse| Ok(answer.plaintext.0);
        self.call(caller, &key_path(key, "decrypt")?, &request, plaintext)
            .await
    }

    /// Each server once, or the only one twice if it was late, as AWS does. A refusal of the
    /// request itself is final: another Region's word must not get around it.
    async fn call<A: DeserializeOwned, T>(
        &self,
        caller: &Caller<'_>,
        path: &str,
        body: &impl Serialize,
        judge: impl Fn(A) -> Result<T, StoreFault>,
    ) -> Result<T, StoreFault> {
        use StoreFault::{
            InvalidPath, InvalidResponse, ProxyFailed, ProxyUnreachable, TimedOut, Tls,
        };
        let request = caller.signed(path, body).ok_or(InvalidPath)?;
        let count = self.servers.len();
        let in_turn = self.servers.iter().enumerate().cycle();
        let mut outcome = Err(ProxyUnreachable);
        for (number, server) in in_turn
            .skip(self.preferred.load(Relaxed))
            .take(count.max(2))
        {
            let answer = server
                .exchange(&request, &caller.metadata.kms_request_id)
                .await;
            outcome = answer.and_then(|body| {
                judge(serde_json::from_slice(&body).map_err(|_| InvalidResponse)?)
            });
            match outcome {
                Err(TimedOut) => {}
                Err(ProxyUnreachable | ProxyFailed | Tls | InvalidResponse | InvalidPath)
                    if count > 1 => {}
                Ok(_) | Err(StoreFault::InvalidCiphertext) => {
                    self.preferred.store(number, Relaxed);
                    break;
                }
                // One that stands in may lack a key or a credential that the first has.
                Err(_) => {
                    self.preferred.store(0, Relaxed);
                    break;
                }
            }
        }
        outcome
    }
}

impl Caller<'_> {
    fn plain(&self) -> PlainRequest {
        PlainRequest {
            request_metadata: self.metadata.clone(),
        }
    }

    fn signed(&self, path: &str, body: &impl Serialize) -> Option<Request<Bytes>> {
        let proxy = self.proxy;
        let mut request = Request::post(format!("{}/{path}", proxy.path))
            .header(header::HOST, proxy.endpoint.strip_prefix("https://")?)
            .body(serde_json::to_vec(body).ok()?.into())
            .ok()?;
        let context = SigningContext {
            region: self.region.to_string(),
            service: SERVICE.into(),
            time: self.now,
            path_form: PathForm::Normalized,
        };
        sign_request(&mut request, &proxy.access_key_id, &self.secret, &context).ok()?;
        request
            .headers_mut()
            .insert(header::CONTENT_TYPE, crate::proxy::JSON);
        Some(request)
    }
}

fn key_path(key: &str, api: &str) -> Result<String, StoreFault> {
    match key {
        // The model lets a tenant write these, which a server would take for a way to another path.
        "." | ".." => Err(StoreFault::KeyNotFound),
        _ => Ok(format!("keys/{key}/{api}")),
    }
}

fn has_form(sealed: &XksCiphertext) -> bool {
    sealed.metadata.len() <= MOST_METADATA_BYTES
        && matches!(sealed.iv.len(), 12 | 16)
        && sealed.tag.len() == 16
}

fn pack(sealed: &XksCiphertext) -> Vec<u8> {
    let counted = |field: &[u8]| [&[field.len() as u8], field].concat();
    [
        &counted(&sealed.metadata)[..],
        &counted(&sealed.iv),
        &sealed.tag,
        &sealed.ciphertext,
    ]
    .concat()
}

fn unpack(bytes: &[u8]) -> Option<XksCiphertext> {
    fn counted(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
        let (length, rest) = bytes.split_first()?;
        rest.split_at_checked((*length).into())
    }
    let (metadata, rest) = counted(bytes)?;
    let (iv, rest) = counted(rest)?;
    let (tag, ciphertext) = rest.split_at_checked(16)?;
    Some(XksCiphertext {
        metadata: metadata.into(),
        iv: iv.into(),
        ciphertext: ciphertext.into(),
        tag: tag.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The signature was computed with botocore.
    #[test]
    fn a_request_is_signed_as_aws_signs_it() {
        let caller = Caller {
            proxy: &XksProxy {
                endpoint: "https://proxy.example.test".into(),
                path: "/a/kms/xks/v1".into(),
                access_key_id: "MERIDIANXKSEXAMPLE22".into(),
                vpc_service: None,
            },
            secret: "0123456789abcdefghijklmnopqrstuvwxyzABCDEFG"
                .to_owned()
                .into(),
            region: &"us-east-1".parse().unwrap(),
            now: Timestamp::parse_iso("20260102T030405Z").unwrap(),
            metadata: RequestMetadata {
                kms_request_id: "r1".into(),
                kms_operation: "KmsHealthCheck".into(),
                ..RequestMetadata::default()
            },
        };
        let request = caller.signed("health", &caller.plain()).unwrap();
        let signature = "2b5a2207b84c85604752d4d6e531e4250e05197ecee6f490c0e9fe84015f9ba6";
        assert!(
            request.headers()["authorization"]
                .to_str()
                .unwrap()
                .ends_with(signature)
        );
    }

    #[test]
    fn what_is_cut_short_before_its_ciphertext_is_not_unpacked() {
        let bytes = [&[1, 7, 12][..], &[2; 12], &[3; 16], b"text"].concat();
        assert_eq!(pack(&unpack(&bytes).unwrap()), bytes);
        assert!((0..bytes.len() - 4).all(|length| unpack(&bytes[..length]).is_none()));
    }
}
