//! Answers for the API server. When it asks how the plugin is, the plugin tries.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_client::KeyDescription;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status, async_trait};
use zeroize::Zeroizing;

use crate::{
    key_ids::{KeyIds, key_of},
    regions::{Regions, RequestError},
    v2::{
        DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, StatusRequest,
        StatusResponse, key_management_service_server::KeyManagementService,
    },
};

const VERSION: &str = "v2";
/// The plaintext that the health check encrypts and decrypts.
const PROBE: &[u8] = b"is it well?";
/// Under which name the encryption context stays beside the data: a cluster may be renamed.
const CLUSTER: &str = "cluster.meridian.internal";
/// So long a look at KMS counts. Health probes ask more often than the API server itself, which
/// does every minute.
const LOOK_LASTS: Duration = Duration::from_secs(5);
/// Shorter than the API server's three seconds, and longer than the limit of one request, whose
/// error says more than a timeout.
const LOOK_LIMIT: Duration = Duration::from_millis(2_750);

/// The plugin; clones are one.
#[derive(Clone)]
pub(crate) struct Plugin(Arc<Shared>);

struct Shared {
    regions: Regions,
    cluster: String,
    key_ids: Mutex<KeyIds>,
    /// The latest ciphertext of [`PROBE`].
    probe: Mutex<Option<Vec<u8>>>,
    last_look: tokio::sync::Mutex<Option<Look>>,
}

#[derive(Clone)]
struct Look {
    at: Instant,
    /// `ok`, or what is wrong.
    health: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Encrypted {
    ciphertext_blob: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Decrypted {
    plaintext: Zeroizing<String>,
}

impl Plugin {
    pub(crate) fn new(regions: Regions, cluster: String, key_ids: KeyIds) -> Self {
        Self(Arc::new(Shared {
            regions,
            cluster,
            key_ids: Mutex::new(key_ids),
            probe: Mutex::default(),
            last_look: tokio::sync::Mutex::default(),
        }))
    }

    /// `ok`, or what is wrong. One look for all who ask at the same time.
    async fn health(&self) -> String {
        let mut last = self.0.last_look.lock().await;
        if let Some(look) = last.as_ref().filter(|look| look.at.elapsed() < LOOK_LASTS) {
            return look.health.clone();
        }
        let health = match timeout(LOOK_LIMIT, self.look()).await {
            Ok(Ok(())) => "ok".to_owned(),
            Ok(Err(why)) => why,
            Err(_) => "KMS did not respond in time".to_owned(),
        };
        if last.as_ref().is_none_or(|look| look.health != health) {
            match health.as_str() {
                "ok" => tracing::info!("the KMS key is available"),
                why => tracing::error!(why, "reporting an unhealthy status to the API server"),
            }
        }
        *last = Some(Look {
            at: Instant::now(),
            health: health.clone(),
        });
        health
    }

    /// The key is there, and this plugin may use it both ways.
    async fn look(&self) -> Result<(), String> {
        let (described, decrypted) = tokio::join!(self.check_key(), self.round_trip());
        described?;
        match decrypted.map_err(|error| said(&error))? == PROBE {
            true => Ok(()),
            false => Err("KMS decrypted the test ciphertext to the wrong plaintext".to_owned()),
        }
    }

    /// Checks the key's state, and records its current material.
    async fn check_key(&self) -> Result<(), String> {
        let regions = &self.0.regions;
        let question = |arn: &str| json!({ "KeyId": arn });
        let found = regions.call("DescribeKey", regions.key(), question);
        let KeyDescription { metadata: key, .. } = found.await.map_err(|error| said(&error))?;
        // A key stays usable while its primary Region changes.
        if !matches!(key.key_state.as_str(), "Enabled" | "Updating") {
            return Err(format!("the key is {}", key.key_state));
        }
        // Keys whose material is imported, or lies elsewhere, may not name it.
        let material = key.current_key_material_id.unwrap_or_else(|| "1".into());
        self.0
            .key_ids
            .lock()
            .see(regions.key(), &material)
            .map_err(|error| error.to_string())
    }

    /// Encrypts [`PROBE`] while it decrypts the previous check's ciphertext. A check thus takes as
    /// long as one request, and passes with any Region that is fast enough for the API server.
    async fn round_trip(&self) -> Result<Vec<u8>, RequestError> {
        let Shared {
            regions,
            cluster,
            probe,
            ..
        } = &*self.0;
        let previous = probe.lock().clone();
        let encrypt = async {
            let ciphertext = self.seal(PROBE).await?;
            *probe.lock() = Some(ciphertext.clone());
            Ok::<_, RequestError>(ciphertext)
        };
        let Some(previous) = previous else {
            return self.open(regions.key(), &encrypt.await?, cluster).await;
        };
        let (encrypted, decrypted) =
            tokio::join!(encrypt, self.open(regions.key(), &previous, cluster));
        encrypted.and(decrypted)
    }

    async fn seal(&self, plaintext: &[u8]) -> Result<Vec<u8>, RequestError> {
        let text = Zeroizing::new(STANDARD.encode(plaintext));
        let question = |arn: &str| {
            json!({
                "KeyId": arn,
                "Plaintext": *text,
                "EncryptionContext": context(&self.0.cluster),
            })
        };
        let regions = &self.0.regions;
        let sealed: Encrypted = regions.call("Encrypt", regions.key(), question).await?;
        let ciphertext = STANDARD.decode(sealed.ciphertext_blob);
        ciphertext.map_err(|_| RequestError::Malformed("ciphertext"))
    }

    async fn open(&self, key: &str, sealed: &[u8], cluster: &str) -> Result<Vec<u8>, RequestError> {
        let blob = STANDARD.encode(sealed);
        let question = |arn: &str| {
            json!({
                "KeyId": arn, "CiphertextBlob": blob,
                "EncryptionContext": context(cluster),
            })
        };
        let opened: Decrypted = self.0.regions.call("Decrypt", key, question).await?;
        let plaintext = STANDARD.decode(opened.plaintext.as_bytes());
        plaintext.map_err(|_| RequestError::Malformed("plaintext"))
    }

    fn key_id(&self) -> String {
        self.0
            .key_ids
            .lock()
            .current()
            .unwrap_or_default()
            .to_owned()
    }
}

fn context(cluster: &str) -> Value {
    json!({ "kubernetes-cluster": cluster })
}

fn said(error: &RequestError) -> String {
    error.to_string()
}

fn status(error: &RequestError) -> Status {
    match error.is_retryable() {
        true => Status::unavailable(said(error)),
        false => Status::failed_precondition(said(error)),
    }
}

#[async_trait]
impl KeyManagementService for Plugin {
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        // First, because it may find a rotation.
        let healthz = self.health().await;
        // The API server extends the life of its cached seed whenever it sees a key id, whatever
        // the health. It would then keep writing under a disabled or unreachable key.
        let key_id = match healthz.as_str() {
            "ok" => self.key_id(),
            _ => String::new(),
        };
        Ok(Response::new(StatusResponse {
            version: VERSION.to_owned(),
            healthz,
            key_id,
        }))
    }

    async fn encrypt(
        &self,
        request: Request<EncryptRequest>,
    ) -> Result<Response<EncryptResponse>, Status> {
        let EncryptRequest { plaintext, uid } = request.into_inner();
        let plaintext = Zeroizing::new(plaintext);
        // Before the key is asked for: what is encrypted meanwhile is at most newer than its name.
        let key_id = self.key_id();
        if key_id.is_empty() {
            return Err(Status::unavailable(
                "the key ID is not known yet: call Status first",
            ));
        }
        let ciphertext = self.seal(&plaintext).await.map_err(|error| {
            tracing::warn!(uid, %error, "encryption failed");
            status(&error)
        })?;
        let cluster = self.0.cluster.clone().into_bytes();
        Ok(Response::new(EncryptResponse {
            ciphertext,
            key_id,
            annotations: HashMap::from([(CLUSTER.to_owned(), cluster)]),
        }))
    }

    async fn decrypt(
        &self,
        request: Request<DecryptRequest>,
    ) -> Result<Response<DecryptResponse>, Status> {
        let request = request.into_inner();
        let key = key_of(&request.key_id)
            .ok_or_else(|| Status::invalid_argument("this plugin did not issue that key_id"))?;
        let cluster = request.annotations.get(CLUSTER);
        let cluster = cluster.map_or(Ok(self.0.cluster.as_str()), |name| str::from_utf8(name));
        let cluster =
            cluster.map_err(|_| Status::invalid_argument("the annotation is not valid UTF-8"))?;
        let plaintext = self.open(key, &request.ciphertext, cluster).await;
        let plaintext = plaintext.map_err(|error| {
            tracing::warn!(uid = request.uid, %error, "decryption failed");
            status(&error)
        })?;
        Ok(Response::new(DecryptResponse { plaintext }))
    }
}

#[cfg(test)]
mod tests;
