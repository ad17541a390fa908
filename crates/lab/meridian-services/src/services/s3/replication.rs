//! S3 replication. The replication role re-encrypts each data key under the destination's key.

use http::{HeaderMap, Request};
use kms_os::system::now;
use kms_types::{AccountId, Region, Timestamp};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{Bucket, Encryption, Location, RECORD, SSE, is_metadata};
use crate::{
    Call, Front,
    call::Reply,
    context::{Context, own_request},
    emulator::read_success,
    error::{Error, KeyProblem, KmsError, Result, ResultExt},
    form::Form,
    full,
    headers::HeadersExt,
    protocol::new_uuid,
    xml::Element,
};

const JOBS: &str = "s3-replication/";
const VERSION: &str = "x-amz-version-id";
/// A write waits this long for its replicas, so that they normally exist when it returns.
const WRITER_WAIT: Duration = Duration::from_secs(2);
/// A denial is final only after this time, because a new role may not have reached every Region.
const IAM_PROPAGATION_MS: u64 = 3_000;

/// One version or delete marker that has yet to reach one destination.
#[derive(Serialize, Deserialize)]
struct Job {
    /// Has no version if a delete marker is replicated.
    source: Location,
    region: Region,
    owner: AccountId,
    role: String,
    destination: String,
    replica_key: String,
    storage_class: String,
    /// Encoded as in `x-amz-tagging`.
    tags: String,
    created_at: Timestamp,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    PlainObject,
    KmsObject,
    DeleteMarker,
}

pub(super) async fn object_written(
    call: &Call,
    bucket: &Bucket,
    location: &Location,
    response: &HeaderMap,
    is_kms: bool,
) -> Result<()> {
    let Some(version) = response.text(VERSION) else {
        return Ok(());
    };
    let source = Location {
        version: Some(version.to_owned()),
        ..location.clone()
    };
    enqueue(
        call,
        bucket,
        source,
        if is_kms {
            Change::KmsObject
        } else {
            Change::PlainObject
        },
    )
    .await
}

/// Serves DeleteObject and DeleteObjects. Deletions of specific versions are not replicated.
pub(super) async fn delete(call: &Call, bucket: &Bucket, location: &Location) -> Reply {
    if bucket.replication.is_none() {
        return call.forward().await;
    }
    let response = call.exchange().await?;
    let mut deleted = vec![location.clone()];
    if location.key.is_empty() {
        let locate = |object: &Element| Location {
            bucket: location.bucket.clone(),
            key: object.text("Key").to_owned(),
            version: object.at("VersionId").map(|id| id.content.clone()),
        };
        // A quiet response lists only the failures.
        let result = Element::parse(response.body())?;
        deleted = Element::parse(&call.body)?
            .find_all("Object")
            .into_iter()
            .map(locate)
            .collect();
        deleted.retain(|object| {
            result
                .find_all("Error")
                .iter()
                .all(|it| it.text("Key") != object.key)
        });
    }
    for object in deleted {
        match &object.version {
            Some(version) => {
                call.context
                    .store()
                    .remove_all(&status_record(&object, version, ""))
                    .await?
            }
            None => enqueue(call, bucket, object, Change::DeleteMarker).await?,
        }
    }
    Ok(response.map(full))
}

/// Sets `x-amz-replication-status` to the worst status among the object's destinations.
pub(super) fn show_status(
    context: &Context,
    location: &Location,
    headers: &mut HeaderMap,
) -> Result<()> {
    let Some(version) = headers.text(VERSION) else {
        return Ok(());
    };
    let found = context
        .store()
        .list::<String>(&status_record(location, version, ""))?;
    let mut ranked = ["FAILED", "PENDING", "COMPLETED", "REPLICA"].into_iter();
    match ranked.find(|status| found.iter().any(|(_, it)| it == status)) {
        Some(status) => headers.set("x-amz-replication-status", status),
        None => Ok(()),
    }
}

async fn enqueue(call: &Call, bucket: &Bucket, source: Location, change: Change) -> Result<()> {
    let Some(document) = &bucket.replication else {
        return Ok(());
    };
    let context = &call.context;
    let configuration = Element::parse(document.as_bytes())?;
    let mut tags = Form::default();
    if change != Change::DeleteMarker {
        let response = context
            .in_account(bucket.owner)
            .fetch(Request::get(source.uri("tagging")), String::new())
            .await?;
        for tag in Element::parse(response.body())?.find_all("Tag") {
            tags.set(tag.text("Key"), tag.text("Value"));
        }
    }
    for (destination, rule) in select_rules(&configuration, &source.key, &tags, change) {
        let job = Job {
            source: source.clone(),
            region: bucket.region.clone(),
            owner: bucket.owner,
            role: configuration.text("Role").to_owned(),
            destination: destination.to_owned(),
            replica_key: rule.find_text("ReplicaKmsKeyID").to_owned(),
            storage_class: rule.find_text("StorageClass").to_owned(),
            tags: tags.to_string().replace('+', "%20"),
            created_at: now(),
        };
        job.set_status(&context.front, "PENDING").await?;
        call.replica_buckets.lock().push(destination.to_owned());
        context
            .store()
            .put(
                &format!("{JOBS}{:020}-{}", now().as_millis(), new_uuid()),
                &job,
            )
            .await?;
    }
    // Behind a backlog, as during an outage, the wait would only slow the writer down.
    let oldest = context.store().first::<Job>(JOBS)?;
    if oldest
        .is_some_and(|it| Duration::from_millis(now().millis_since(it.created_at)) > WRITER_WAIT)
    {
        return Ok(());
    }
    match tokio::time::timeout(
        WRITER_WAIT,
        tokio::spawn(run_pending(context.front.clone())),
    )
    .await
    {
        Ok(finished) => finished.map_err(Error::internal),
        // The task continues, and the object stays PENDING until then.
        Err(_) => Ok(()),
    }
}

/// Returns the matching rule with the highest priority for each destination bucket.
fn select_rules<'a>(
    configuration: &'a Element,
    key: &str,
    tags: &Form,
    change: Change,
) -> BTreeMap<&'a str, &'a Element> {
    let has_tag = |tag: &Element| {
        tags.has(tag.text("Key")) && tags.text(tag.text("Key")) == tag.text("Value")
    };
    let mut rules = configuration.find_all("Rule");
    rules.retain(|rule| {
        rule.text("Status") == "Enabled"
            && key.starts_with(rule.find_text("Prefix"))
            && rule.find_all("Tag").into_iter().all(has_tag)
    });
    rules.sort_by_key(|rule| rule.text("Priority").parse::<i64>().ok());
    let destination = |rule: &'a Element| {
        rule.text("Destination/Bucket")
            .rsplit(':')
            .next()
            .unwrap_or_default()
    };
    let mut selected: BTreeMap<_, _> = rules
        .into_iter()
        .map(|rule| (destination(rule), rule))
        .collect();
    selected.retain(|_, rule| match change {
        Change::PlainObject => true,
        Change::KmsObject => {
            rule.text("SourceSelectionCriteria/SseKmsEncryptedObjects/Status") == "Enabled"
                && !rule.find_text("ReplicaKmsKeyID").is_empty()
        }
        // Rules of the first schema version have no filter, and always replicate delete markers.
        Change::DeleteMarker => {
            rule.at("Filter").is_none() || rule.text("DeleteMarkerReplication/Status") == "Enabled"
        }
    });
    selected
}

/// Returns the Regions of the buckets that get a copy of the object that `call` has written.
pub(crate) async fn destinations(call: &Call) -> Result<BTreeSet<Region>> {
    let names = call.replica_buckets.lock().clone();
    let mut regions = BTreeSet::new();
    for name in names {
        regions.extend(
            Bucket::load(&call.context, &name)
                .await?
                .map(|it| it.region),
        );
    }
    Ok(regions)
}

/// Returns the names of the pending jobs.
pub(crate) fn pending(front: &Front) -> Result<BTreeSet<String>> {
    let jobs = front.store.list::<Job>(JOBS)?;
    Ok(jobs.into_iter().map(|(name, _)| name).collect())
}

/// Attempts the pending jobs, oldest first.
pub(crate) async fn run_pending(front: Arc<Front>) {
    let _exclusive = front.replicating.lock().await;
    if let Err(error) = attempt_all(&front).await {
        tracing::warn!(%error, "cannot record the progress of S3 replication");
    }
}

async fn attempt_all(front: &Arc<Front>) -> Result<()> {
    // Later versions must not overtake one that is waiting.
    let mut blocked = BTreeSet::new();
    for (name, job) in front.store.list::<Job>(JOBS)? {
        let buckets = (job.source.bucket.clone(), job.destination.clone());
        if blocked.contains(&buckets) {
            continue;
        }
        let status = match job.attempt(front).await {
            Ok(()) => "COMPLETED",
            Err(error) if job.may_retry(&error) => {
                blocked.insert(buckets);
                continue;
            }
            Err(reason) => {
                front.count_replication_failure(&format!("{}: {reason}", job.destination));
                "FAILED"
            }
        };
        job.set_status(front, status).await?;
        front.store.remove(&name).await?;
    }
    Ok(())
}

impl Job {
    fn may_retry(&self, error: &Error) -> bool {
        match error {
            Error::RegionDown { .. } | Error::EmulatorDown { .. } | Error::Throttled => true,
            Error::Api { status: 403, .. } => {
                now().millis_since(self.created_at) < IAM_PROPAGATION_MS
            }
            _ => false,
        }
    }

    async fn set_status(&self, front: &Front, status: &str) -> Result<()> {
        match &self.source.version {
            Some(version) => {
                front
                    .store
                    .put(
                        &status_record(&self.source, version, &self.destination),
                        &status,
                    )
                    .await
            }
            None => Ok(()),
        }
    }

    async fn attempt(&self, front: &Arc<Front>) -> Result<()> {
        let origin = Context::background(front, "s3", &self.region, self.owner).await?;
        let bucket = Bucket::load(&origin, &self.destination)
            .await?
            .ok_or_else(|| failure(404, "DstBucketNotFound"))?;
        let target = origin
            .in_region(bucket.region.as_str())
            .await?
            .in_account(bucket.owner);
        let replica = Location {
            bucket: self.destination.clone(),
            key: self.source.key.clone(),
            version: None,
        };
        if self.source.version.is_none() {
            return target
                .fetch(Request::delete(replica.uri("")), String::new())
                .await
                .map(drop);
        }
        let request = own_request(Request::get(self.source.uri("")), full(""))?;
        let (mut source, data) = origin.send(request).await?.into_parts();
        match source.status.as_u16() {
            200 => {}
            // The version was deleted while it waited, so nothing is left to copy.
            404 => return Ok(()),
            status => return Err(failure(status, "SrcGetObjectFailed")),
        }
        let encryption = match (
            Encryption::read(&source.headers)?,
            &bucket.default_encryption,
        ) {
            (Some(original), _) => Some(
                self.re_encrypt(original, &origin, &target, &bucket, &replica)
                    .await?,
            ),
            (None, Some(settings)) => {
                let role = self.assume_role(&target).await?;
                Some(
                    Encryption::generate(&role, settings, &replica, BTreeMap::new())
                        .await
                        .map_kms(destination_failure)?,
                )
            }
            (None, None) => None,
        };
        let mut request = own_request(Request::put(replica.uri("")), data)?;
        let headers = request.headers_mut();
        headers.extend(source.headers.extract(|name| {
            is_metadata(name) && name != RECORD || [SSE, "content-length"].contains(&name)
        }));
        for (name, value) in [
            ("x-amz-tagging", &self.tags),
            ("x-amz-storage-class", &self.storage_class),
        ] {
            if !value.is_empty() {
                headers.set(name, value)?;
            }
        }
        if let Some(encryption) = encryption {
            encryption.attach(headers)?;
        }
        let response = read_success(target.send(request).await?).await?;
        let version = response.headers().text(VERSION).unwrap_or_default();
        front
            .store
            .put(&status_record(&replica, version, ""), &"REPLICA")
            .await
    }

    /// S3 decrypts and encrypts again even if both keys are replicas of one multi-Region key.
    async fn re_encrypt(
        &self,
        original: Encryption,
        origin: &Context,
        target: &Context,
        bucket: &Bucket,
        replica: &Location,
    ) -> Result<Encryption> {
        let reader = self.assume_role(origin).await?;
        let writer = self.assume_role(target).await?;
        let plaintext =
            reader
                .kms()
                .decrypt(&original.data_key)
                .await
                .map_kms(|error| match error.problem() {
                    KeyProblem::Denied => failure(403, "SrcGetObjectNotPermitted"),
                    _ => failure(400, "SrcKmsKeyInvalidState"),
                })?;
        let has_bucket_key = original.has_bucket_key || bucket.has_bucket_key;
        let pairs =
            replica.encryption_context(original.data_key.encryption_context, has_bucket_key);
        let data_key = writer
            .kms()
            .encrypt(&self.replica_key, &plaintext, pairs)
            .await
            .map_kms(destination_failure)?;
        if has_bucket_key {
            writer
                .kms()
                .decrypt(&data_key)
                .await
                .map_kms(destination_failure)?;
        }
        Ok(Encryption {
            algorithm: original.algorithm,
            has_bucket_key,
            data_key,
        })
    }

    /// Returns `context` with a session of the replication role as its caller.
    async fn assume_role(&self, context: &Context) -> Result<Context> {
        let source = format!("arn:aws:s3:::{}", self.source.bucket);
        let owner = context.in_account(self.owner).for_service("s3");
        let caller = owner
            .assume_role(&self.role, "s3-replication", &source)
            .await;
        let caller = caller.map_kms(|_| failure(403, "AssumeRoleNotPermitted"))?;
        Ok(Context {
            caller: Some(caller),
            ..context.clone()
        })
    }
}

fn destination_failure(error: &KmsError) -> Error {
    match error.problem() {
        KeyProblem::Denied => failure(403, "DstPutObjectNotPermitted"),
        KeyProblem::NotFound => failure(400, "DstKmsKeyNotFound"),
        _ => failure(400, "DstKmsKeyInvalidState"),
    }
}

/// `reason` is one of the reasons in S3's replication failure events.
fn failure(status: u16, reason: &str) -> Error {
    Error::api(status, reason, reason)
}

fn status_record(object: &Location, version: &str, destination: &str) -> String {
    object.record_name("replication", &format!("{version}/{destination}"))
}
