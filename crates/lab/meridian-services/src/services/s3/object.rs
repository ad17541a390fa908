//! The location and the encrypted data key of an S3 object.

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderMap, Request};
use kms_types::percent;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::SseKms;
use crate::{
    Call,
    cache::MINUTE_MS,
    context::Context,
    error::{Error, Result, ResultExt},
    headers::HeadersExt,
    json::JsonExt,
    kms::DataKey,
};

pub(super) const SSE: &str = "x-amz-server-side-encryption";
pub(super) const SSE_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
pub(super) const SSE_CONTEXT: &str = "x-amz-server-side-encryption-context";
pub(super) const BUCKET_KEY: &str = "x-amz-server-side-encryption-bucket-key-enabled";
/// The metadata entry that holds an object's [`Encryption`]. Clients can neither see nor set it.
pub(super) const RECORD: &str = "x-amz-meta-meridian-data-key";
/// AWS does not document how long a Bucket Key is used.
const BUCKET_KEY_TTL_MS: u64 = 5 * MINUTE_MS;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Location {
    pub(super) bucket: String,
    pub(super) key: String,
    pub(super) version: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Encryption {
    pub(super) algorithm: String,
    pub(super) has_bucket_key: bool,
    pub(super) data_key: DataKey,
}

impl Location {
    pub(super) fn of(call: &Call) -> Self {
        Self::parse(
            call.head
                .uri
                .path_and_query()
                .map_or("", |path| path.as_str()),
        )
    }

    /// Parses `[/]BUCKET/KEY[?versionId=ID]`.
    pub(super) fn parse(text: &str) -> Self {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let path = percent::decode_lossy(path);
        let path = path.trim_start_matches('/');
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        let version = query
            .split('&')
            .find_map(|pair| pair.strip_prefix("versionId="));
        Self {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            version: version.map(percent::decode_lossy),
        }
    }

    /// `subresource` may be empty.
    pub(super) fn uri(&self, subresource: &str) -> String {
        let path = percent::encode_path(&format!("/{}/{}", self.bucket, self.key));
        match &self.version {
            Some(version) => format!(
                "{path}?versionId={}&{subresource}",
                percent::encode(version)
            ),
            None => format!("{path}?{subresource}"),
        }
    }

    /// Returns the name of a record that is removed with the bucket.
    pub(super) fn record_name(&self, kind: &str, id: &str) -> String {
        format!(
            "s3/{}/{kind}/{}/{id}",
            self.bucket,
            percent::encode(&self.key)
        )
    }

    pub(super) async fn head(&self, context: &Context) -> Result<Option<HeaderMap>> {
        let response = context
            .fetch(Request::head(self.uri("")), String::new())
            .await
            .optional()?;
        Ok(response.map(|response| response.into_parts().0.headers))
    }

    /// Adds S3's own pair to `pairs`.
    pub(super) fn encryption_context(&self, mut pairs: Value, has_bucket_key: bool) -> Value {
        let arn = match has_bucket_key {
            true => format!("arn:aws:s3:::{}", self.bucket),
            false => format!("arn:aws:s3:::{}/{}", self.bucket, self.key),
        };
        pairs.set("aws:s3:arn", arn);
        pairs
    }
}

impl Encryption {
    pub(super) async fn generate(
        context: &Context,
        settings: &SseKms,
        location: &Location,
        pairs: BTreeMap<String, String>,
    ) -> Result<Self> {
        let has_bucket_key = settings.has_bucket_key;
        let pairs = location.encryption_context(json!(pairs), has_bucket_key);
        let data_key = context
            .kms()
            .generate_cached(&settings.key, pairs, ttl_ms(has_bucket_key))
            .await?;
        Ok(Self {
            algorithm: settings.algorithm.clone(),
            has_bucket_key,
            data_key,
        })
    }

    pub(super) async fn decrypt(&self, context: &Context) -> Result<()> {
        context
            .kms()
            .decrypt_cached(&self.data_key, ttl_ms(self.has_bucket_key))
            .await
    }

    pub(super) fn read(headers: &HeaderMap) -> Result<Option<Self>> {
        let Some(record) = headers.get(RECORD) else {
            return Ok(None);
        };
        serde_json::from_slice(&STANDARD.decode(record).map_err(Error::internal)?)
            .map_err(Error::internal)
    }

    /// Describes an object that the emulator has written itself, and that so has no data key.
    pub(super) fn named(location: &Location, headers: &HeaderMap) -> Option<Self> {
        let settings = SseKms::new(
            headers.text(SSE).filter(|it| SseKms::is_algorithm(it))?,
            headers.text(SSE_KEY).unwrap_or_default(),
            headers
                .text(BUCKET_KEY)
                .is_some_and(|it| it.eq_ignore_ascii_case("true")),
        );
        let pairs = location.encryption_context(json!({}), settings.has_bucket_key);
        Some(Self {
            data_key: DataKey::unknown(&settings.key, pairs),
            algorithm: settings.algorithm,
            has_bucket_key: settings.has_bucket_key,
        })
    }

    /// Sets the headers of a request that stores the object.
    pub(super) fn attach(&self, headers: &mut HeaderMap) -> Result<()> {
        self.show(headers)?;
        // MiniStack does not know `aws:kms:dsse`.
        headers.set(SSE, "aws:kms")?;
        headers.set(RECORD, &self.record())
    }

    /// Returns the value of [`RECORD`].
    pub(super) fn record(&self) -> String {
        STANDARD.encode(json!(self).to_string())
    }

    /// Sets the headers of a response.
    pub(super) fn show(&self, headers: &mut HeaderMap) -> Result<()> {
        headers.remove(BUCKET_KEY);
        if self.has_bucket_key {
            headers.set(BUCKET_KEY, "true")?;
        }
        headers.set(SSE, &self.algorithm)?;
        headers.set(SSE_KEY, &self.data_key.key_arn)
    }
}

/// Returns whether a copy of an object inherits this header.
pub(super) fn is_metadata(name: &str) -> bool {
    const STANDARD_HEADERS: [&str; 6] = [
        "cache-control",
        "content-disposition",
        "content-encoding",
        "content-language",
        "content-type",
        "expires",
    ];
    name.starts_with("x-amz-meta-") || STANDARD_HEADERS.contains(&name)
}

fn ttl_ms(has_bucket_key: bool) -> u64 {
    if has_bucket_key { BUCKET_KEY_TTL_MS } else { 0 }
}
