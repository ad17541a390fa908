//! One prefix of the proxy: its credentials, and its request rate.

use http::request::Parts;
use kms_http::{SignatureError, sigv4::verify_for_service};
use kms_os::file::read_secret;
use kms_types::{KeyId, Principal, ServicePrincipal, Timestamp};
use kms_xks::{ErrorName, SERVICE, XksError, proxy::KeyUsage};
use parking_lot::{Mutex, RwLock};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::{config::XksTenantConfig, rates::Bucket};

/// What AWS sends to one store at most [KMS:requests-per-second].
const REQUESTS_PER_SECOND: u32 = 1_800;

/// Secrets by access key id.
type Secrets = BTreeMap<String, Zeroizing<String>>;

pub(crate) struct Tenant {
    pub(super) prefix: String,
    pub(super) principal: Principal,
    key_usage: BTreeMap<KeyId, KeyUsage>,
    file: PathBuf,
    secrets: RwLock<Secrets>,
    is_file_unusable: AtomicBool,
    rate: f64,
    bucket: Mutex<Bucket>,
}

impl Tenant {
    pub(crate) fn open(config: &XksTenantConfig) -> Result<Self, String> {
        let rate = f64::from(
            config
                .requests_per_second
                .map_or(REQUESTS_PER_SECOND, u32::from),
        );
        Ok(Self {
            prefix: config.prefix.clone(),
            principal: Principal::Service(ServicePrincipal {
                name: config.service.to_string(),
                account: config.account,
                on_behalf_of: None,
            }),
            key_usage: config.key_usage.clone(),
            file: config.credentials.clone(),
            secrets: RwLock::new(read(&config.credentials)?),
            is_file_unusable: AtomicBool::new(false),
            rate,
            bucket: Mutex::new(Bucket::full(rate, Instant::now())),
        })
    }

    /// A file that is half written, or mistyped, changes nothing.
    pub(super) fn reload(&self) {
        let read = read(&self.file);
        let was_unusable = self.is_file_unusable.swap(read.is_err(), Relaxed);
        match read {
            Ok(secrets) => *self.secrets.write() = secrets,
            Err(_) if was_unusable => {}
            Err(error) => tracing::warn!(
                error,
                "cannot reload the XKS proxy's credentials; keeping the previous ones"
            ),
        }
    }

    /// The access key id that has signed the request.
    pub(super) fn verify(
        &self,
        head: &Parts,
        body: &[u8],
        now: Timestamp,
    ) -> Result<String, SignatureError> {
        let secrets = self.secrets.read();
        verify_for_service(head, body, SERVICE, now, |id| {
            Some(secrets.get(id)?.as_str())
        })
    }

    pub(super) fn usage_of(&self, key_id: &str) -> KeyUsage {
        let restricted = key_id
            .parse()
            .ok()
            .and_then(|id: KeyId| self.key_usage.get(&id));
        restricted.copied().unwrap_or_default()
    }

    /// Counts a verified request.
    pub(super) fn admit(&self) -> Result<(), XksError> {
        let mut bucket = self.bucket.lock();
        match bucket.take(self.rate, Instant::now()) {
            true => Ok(()),
            false => Err(ErrorName::Throttling.because("the prefix has exceeded its request rate")),
        }
    }
}

fn read(path: &Path) -> Result<Secrets, String> {
    let text = Zeroizing::new(read_secret(path).map_err(|error| error.to_string())?);
    let lines = text
        .lines()
        .filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    let secrets: Option<Secrets> = lines.map(credential).collect();
    // A file of comments shuts everybody out; an empty one is being written.
    secrets.filter(|_| !text.is_empty()).ok_or_else(|| {
        format!(
            "`{}`: each line must have an access key id (20 to 30 characters from A-Z and 2-7) and \
             a secret (43 to 64 characters)",
            path.display()
        )
    })
}

/// In the forms that CreateCustomKeyStore takes, which leave no room for a short secret.
fn credential(line: &str) -> Option<(String, Zeroizing<String>)> {
    let [id, secret] = *line.split_whitespace().collect::<Vec<_>>() else {
        return None;
    };
    let is_base32 = id.chars().all(|c| matches!(c, 'A'..='Z' | '2'..='7'));
    let fits = is_base32 && (20..=30).contains(&id.len()) && (43..=64).contains(&secret.len());
    fits.then(|| (id.to_owned(), secret.to_owned().into()))
}
