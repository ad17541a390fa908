//! The Region, default encryption and replication rules of S3 buckets.

use http::Request;
use kms_types::{AccountId, Region, percent};
use serde::{Deserialize, Serialize};

use crate::{
    Call,
    cache::MINUTE_MS,
    call::Reply,
    context::{Context, parse_region},
    error::{Error, Result, ResultExt},
    full,
    headers::HeadersExt,
    xml::Element,
};

const REGION_TTL_MS: u64 = 5_000;

#[derive(Serialize, Deserialize)]
pub(super) struct Bucket {
    pub(super) region: Region,
    /// For a bucket that was created past the front, the first account that could access it.
    pub(super) owner: AccountId,
    pub(super) default_encryption: Option<SseKms>,
    pub(super) has_bucket_key: bool,
    /// The replication configuration, as XML.
    pub(super) replication: Option<String>,
}

/// The settings for encrypting a new object.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SseKms {
    pub(super) algorithm: String,
    pub(super) key: String,
    pub(super) has_bucket_key: bool,
}

impl SseKms {
    pub(super) fn is_algorithm(algorithm: &str) -> bool {
        matches!(algorithm, "aws:kms" | "aws:kms:dsse")
    }

    pub(super) fn new(algorithm: &str, key: &str, wants_bucket_key: bool) -> Self {
        Self {
            algorithm: algorithm.to_owned(),
            key: if key.is_empty() { "alias/aws/s3" } else { key }.to_owned(),
            has_bucket_key: wants_bucket_key && algorithm == "aws:kms",
        }
    }
}

impl Bucket {
    pub(super) fn stored(context: &Context, name: &str) -> Result<Option<Self>> {
        context.store().get(&record_name(name))
    }

    /// Like [`Self::stored`], but looks for an unknown or moved bucket in the emulator.
    pub(super) async fn load(context: &Context, name: &str) -> Result<Option<Self>> {
        let stored = Self::stored(context, name)?;
        let is_fresh = format!("bucket {name}");
        if stored.is_some() && context.front.cache.get(&is_fresh, context.now) == Some(true) {
            return Ok(stored);
        }
        let Some(region) = find_region(context, name).await? else {
            return Ok(stored);
        };
        context
            .front
            .cache
            .insert(is_fresh, &true, context.now.plus_millis(REGION_TTL_MS));
        if stored.as_ref().is_some_and(|it| it.region == region) {
            return Ok(stored);
        }
        let located = Context {
            region: region.clone(),
            ..context.clone()
        };
        let (default_encryption, has_bucket_key) = fetch_encryption(&located, name).await?;
        let bucket = Self {
            region,
            owner: context.account,
            default_encryption,
            has_bucket_key,
            replication: None,
        };
        context.store().put(&record_name(name), &bucket).await?;
        Ok(Some(bucket))
    }
}

pub(super) async fn create(call: &Call, name: &str) -> Reply {
    let context = &call.context;
    // In us-east-1, creating an existing bucket succeeds and changes nothing.
    let is_stale =
        Bucket::stored(context, name)?.is_some() && find_region(context, name).await?.is_none();
    let response = call.exchange().await?;
    if is_stale {
        forget(context, name).await?;
    }
    Bucket::load(context, name).await?;
    Ok(response.map(full))
}

/// Forwards a change of a bucket, and updates the bucket's record.
pub(super) async fn configure(call: &Call, name: &str) -> Reply {
    let context = &call.context;
    let store = context.store();
    let record = record_name(name);
    let response = call.exchange().await?;
    match call.operation() {
        "DeleteBucket" => forget(context, name).await?,
        "PutBucketReplication" => {
            // The emulator has validated the rules. It must not apply them, because its replicas
            // would keep the data key of their source.
            context
                .fetch(Request::delete(uri(name, "?replication")), String::new())
                .await?;
            let document = Element::parse(&call.body)?.to_string();
            store
                .update(&record, |it: &mut Bucket| it.replication = Some(document))
                .await?;
        }
        "DeleteBucketReplication" => {
            store
                .update(&record, |it: &mut Bucket| it.replication = None)
                .await?
        }
        _ => refresh_encryption(context, name).await?,
    }
    Ok(response.map(full))
}

/// Trusts the record for a minute, because the front's own requests would appear in the log.
pub(super) fn note_access_log(context: &Context, name: &str) {
    for entry in [format!("bucket {name}"), format!("bucket {name} log")] {
        context
            .front
            .cache
            .insert(entry, &true, context.now.plus_millis(MINUTE_MS));
    }
}

pub(super) fn has_new_access_log(context: &Context, name: &str) -> bool {
    context
        .front
        .cache
        .get(&format!("bucket {name} log"), context.now)
        == Some(true)
}

pub(super) async fn refresh_encryption(context: &Context, name: &str) -> Result<()> {
    let Some(bucket) = Bucket::stored(context, name)? else {
        return Ok(());
    };
    let settings = fetch_encryption(&context.in_account(bucket.owner), name).await?;
    let update = |it: &mut Bucket| (it.default_encryption, it.has_bucket_key) = settings;
    context.store().update(&record_name(name), update).await
}

/// Applies a template's change of a bucket's key, unless the emulator has done so.
pub(crate) async fn declare_key(context: &Context, name: &str, new: &str) -> Result<()> {
    let current = fetch_encryption(context, name).await?.0.map(|it| it.key);
    if current.as_deref() == Some(new) {
        return Ok(());
    }
    let uri = uri(name, "?encryption");
    let default = Element::new(
        "ApplyServerSideEncryptionByDefault",
        &[("SSEAlgorithm", "aws:kms"), ("KMSMasterKeyID", new)],
    );
    let root = "ServerSideEncryptionConfiguration";
    let (request, body) = match new {
        "" => (Request::delete(uri), String::new()),
        _ => (
            Request::put(uri),
            format!("<{root}><Rule>{default}</Rule></{root}>"),
        ),
    };
    context.fetch(request, body).await.optional().map(drop)
}

/// Returns `None` if the bucket does not exist or is not accessible.
async fn find_region(context: &Context, name: &str) -> Result<Option<Region>> {
    if name.is_empty() {
        return Ok(None);
    }
    let response = match context
        .fetch(Request::head(uri(name, "")), String::new())
        .await
    {
        Err(Error::Emulator(response)) if response.status().is_redirection() => Some(*response),
        other => other.optional()?,
    };
    let Some(response) = response else {
        return Ok(None);
    };
    parse_region(
        response
            .headers()
            .text("x-amz-bucket-region")
            .unwrap_or(context.region.as_str()),
    )
    .map(Some)
}

/// Returns the default encryption, and whether Bucket Keys are enabled.
async fn fetch_encryption(context: &Context, name: &str) -> Result<(Option<SseKms>, bool)> {
    let response = context
        .fetch(Request::get(uri(name, "?encryption")), String::new())
        .await;
    let Some(response) = response.optional()? else {
        return Ok((None, false));
    };
    let rule = Element::parse(response.body())?;
    let algorithm = rule.find_text("SSEAlgorithm");
    let has_bucket_key = rule
        .find_text("BucketKeyEnabled")
        .eq_ignore_ascii_case("true");
    let settings = SseKms::new(algorithm, rule.find_text("KMSMasterKeyID"), has_bucket_key);
    Ok((
        SseKms::is_algorithm(algorithm).then_some(settings),
        has_bucket_key,
    ))
}

async fn forget(context: &Context, name: &str) -> Result<()> {
    context.store().remove_all(&record_name(name)).await
}

/// Also the prefix of the records of the bucket's objects.
fn record_name(bucket: &str) -> String {
    format!("s3/{bucket}/")
}

fn uri(bucket: &str, query: &str) -> String {
    format!("/{}{query}", percent::encode(bucket))
}
