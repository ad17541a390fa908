//! S3: server-side encryption with KMS keys.

mod bucket;
mod form_upload;
mod object;
pub(crate) mod replication;
mod routing;

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderMap, Response};
use std::collections::BTreeMap;

use crate::{
    Body, Call,
    call::{Reply, reply},
    emulator::read_success,
    error::{Error, KeyProblem, KmsError, Result, ResultExt},
    full,
    headers::HeadersExt,
    kms::needs_signature,
    settings::{UNKNOWN_KEY, declared_key},
    xml::Element,
};
pub(crate) use bucket::declare_key;
use bucket::{Bucket, SseKms};
use object::{BUCKET_KEY, Encryption, Location, RECORD, SSE, SSE_CONTEXT, SSE_KEY, is_metadata};
pub(crate) use routing::{name_refused, route, virtual_bucket};

const KEYLESS: [&str; 9] = [
    "DeleteBucketConfiguration",
    "GetBucketConfiguration",
    "GetBucketEncryption",
    "HeadBucket",
    "OPTIONS",
    "PutBucketConfiguration",
    "PutObjectConfiguration",
    "GetBucketReplication",
    "RestoreObject",
];

/// Returns the key of the object that a routed request names.
pub(crate) fn object_key(call: &Call) -> String {
    Location::of(call).key
}

pub(super) async fn handle(call: &Call) -> Reply {
    dispatch(call, &Location::of(call)).await.map_kms(translate)
}

/// Refuses an encrypted object that the emulator returns for a request that was not recognized as
/// a read of it.
pub(super) fn withhold_unchecked_object(response: Response<Body>) -> Reply {
    match response.headers().contains_key(RECORD) {
        true => Err(needs_signature()),
        false => Ok(response),
    }
}

fn translate(error: &KmsError) -> Error {
    match error.problem() {
        KeyProblem::Denied => Error::api(403, "AccessDenied", &error.message),
        _ => Error::client(&format!("KMS.{}", error.code), &error.message),
    }
}

async fn dispatch(call: &Call, location: &Location) -> Reply {
    if call.operation == "PutBucketConfiguration" && call.form.has("logging") {
        bucket::note_access_log(&call.context, &location.bucket);
    } else if matches!(
        call.operation(),
        "PutObject" | "CopyObject" | "CreateMultipartUpload" | "PostObject"
    ) && !bucket::has_new_access_log(&call.context, &location.bucket)
    {
        bucket::refresh_encryption(&call.context, &location.bucket).await?;
    } else if call.operation == "PutBucketConfiguration" && call.form.has("notification") {
        super::sqs::delivery::check_notifications(call, &location.bucket).await?;
    }
    let bucket = Bucket::stored(&call.context, &location.bucket)?;
    let mut response = match (call.operation(), &bucket) {
        ("CreateBucket", _) => bucket::create(call, &location.bucket).await,
        ("GetObject" | "HeadObject", _) => read(call, location).await,
        ("GetObjectAttributes" | "SelectObjectContent", _) => read_derived(call, location).await,
        ("PutObject" | "CopyObject" | "CreateMultipartUpload", Some(bucket)) => {
            write(call, bucket, location).await
        }
        ("PostObject", Some(bucket)) => form_upload::post(call, bucket, location).await,
        ("UploadPart" | "UploadPartCopy", _) => upload_part(call, location).await,
        ("CompleteMultipartUpload", Some(bucket)) => complete_upload(call, bucket, location).await,
        ("AbortMultipartUpload", _) => {
            let response = call.exchange().await?;
            call.context
                .store()
                .remove(&upload_record(call, location))
                .await?;
            Ok(response.map(full))
        }
        ("DeleteObject" | "DeleteObjects", Some(bucket)) => {
            replication::delete(call, bucket, location).await
        }
        (
            "GetBucketReplication",
            Some(Bucket {
                replication: Some(document),
                ..
            }),
        ) => call.respond(document),
        (
            "DeleteBucket"
            | "PutBucketEncryption"
            | "DeleteBucketEncryption"
            | "PutBucketReplication"
            | "DeleteBucketReplication",
            _,
        ) => bucket::configure(call, &location.bucket).await,
        // An emulator that lacks the subresource returns the object, which is then withheld.
        ("GetObjectConfiguration", _) => return call.forward().await,
        _ => call.forward_other(&KEYLESS).await,
    }?;
    response.headers_mut().remove(RECORD);
    Ok(response)
}

/// The data key arrives in the same response as the data, so a concurrent write cannot separate
/// them.
async fn read(call: &Call, location: &Location) -> Reply {
    let context = &call.context;
    let mut response = call.forward().await?;
    if !response.status().is_success() {
        return Ok(response);
    }
    let headers = response.headers_mut();
    if let Some(encryption) = stored_encryption(call, location, headers)? {
        if call.operation == "GetObject" || call.head.headers.contains_key("x-amz-checksum-mode") {
            encryption.decrypt(context).await?;
        }
        encryption.show(headers)?;
        if context
            .store()
            .get(&no_checksum_record(location, &encryption))?
            == Some(true)
        {
            headers.extract(|name| name.starts_with("x-amz-checksum-"));
        }
    }
    replication::show_status(context, location, headers)?;
    Ok(response)
}

/// Serves a read whose response lacks the object's metadata.
async fn read_derived(call: &Call, location: &Location) -> Reply {
    if let Some(headers) = location.head(&call.context).await?
        && let Some(encryption) = stored_encryption(call, location, &headers)?
    {
        encryption.decrypt(&call.context).await?;
        if call.operation == "GetObjectAttributes"
            && call
                .context
                .store()
                .get(&no_checksum_record(location, &encryption))?
                == Some(true)
        {
            return without_checksum(call.exchange().await?);
        }
    }
    call.forward().await
}

fn stored_encryption(
    call: &Call,
    location: &Location,
    headers: &HeaderMap,
) -> Result<Option<Encryption>> {
    let encryption = Encryption::read(headers)?.or_else(|| Encryption::named(location, headers));
    let declared = declared_key(&call.context, &location.bucket)?;
    if encryption.is_none() && declared.is_some_and(|it| it == UNKNOWN_KEY) {
        call.unchecked_read()?;
    }
    Ok(encryption)
}

async fn write(call: &Call, bucket: &Bucket, location: &Location) -> Reply {
    let context = &call.context;
    let mut head = call.head.clone();
    let headers = &mut head.headers;
    let source = read_copy_source(call).await?;
    let encryption = match requested_encryption(headers, bucket)? {
        Some(settings) => {
            Some(Encryption::generate(context, &settings, location, user_context(headers)?).await?)
        }
        None => None,
    };
    if let Some(mut source) = source
        && (source.remove(RECORD).is_some() || encryption.is_some())
    {
        // The copy must get its own data key, which is part of the metadata.
        if headers.text("x-amz-metadata-directive") != Some("REPLACE") {
            headers.extract(is_metadata);
            headers.extend(source.extract(is_metadata));
            headers.set("x-amz-metadata-directive", "REPLACE")?;
        }
        if !has_customer_key(headers) {
            headers.set(SSE, "AES256")?;
        }
    }
    if let Some(encryption) = &encryption {
        encryption.attach(headers)?;
    }
    headers.remove("accept-encoding");
    let mut response = read_success(call.forward_with_head(head).await?).await?;
    if let Some(encryption) = &encryption {
        encryption.show(response.headers_mut())?;
        if let Some(pairs) = call.head.headers.text(SSE_CONTEXT) {
            response.headers_mut().set(SSE_CONTEXT, pairs)?;
        }
    }
    if call.operation == "CreateMultipartUpload" {
        let name =
            location.record_name("upload", Element::parse(response.body())?.text("UploadId"));
        context.store().put(&name, &encryption).await?;
    } else {
        replication::object_written(
            call,
            bucket,
            location,
            response.headers(),
            encryption.is_some(),
        )
        .await?;
    }
    Ok(response.map(full))
}

/// Decrypts the data key of a copy's source, and returns the source's headers. If there is no such
/// object, the emulator will refuse the copy.
async fn read_copy_source(call: &Call) -> Result<Option<HeaderMap>> {
    let Some(source) = call
        .head
        .headers
        .text("x-amz-copy-source")
        .map(Location::parse)
    else {
        return Ok(None);
    };
    let Some(bucket) = Bucket::load(&call.context, &source.bucket).await? else {
        return Ok(None);
    };
    let context = call.context.in_region(bucket.region.as_str()).await?;
    let mut request = http::Request::head(source.uri(""));
    // An object under SSE-C shows its metadata only with the customer's key.
    for (name, value) in &call.head.headers {
        if let Some(rest) = name.as_str().strip_prefix("x-amz-copy-source-server-side-") {
            request = request.header(format!("x-amz-server-side-{rest}"), value);
        }
    }
    let Some(response) = context
        .in_account(bucket.owner)
        .fetch(request, String::new())
        .await
        .optional()?
    else {
        return Ok(None);
    };
    if let Some(encryption) = stored_encryption(call, &source, response.headers())? {
        encryption.decrypt(&context).await?;
    }
    Ok(Some(response.into_parts().0.headers))
}

fn requested_encryption(headers: &HeaderMap, bucket: &Bucket) -> Result<Option<SseKms>> {
    let mut settings = match (headers.text(SSE), headers.text(SSE_KEY)) {
        (Some(algorithm), key) if SseKms::is_algorithm(algorithm) => Some(SseKms::new(
            algorithm,
            key.unwrap_or_default(),
            bucket.has_bucket_key,
        )),
        (_, Some(_)) => {
            return Err(Error::client(
                "InvalidArgument",
                "Server Side Encryption with AWS KMS managed key requires HTTP header \
                 x-amz-server-side-encryption : aws:kms",
            ));
        }
        (None, None) if !has_customer_key(headers) => bucket.default_encryption.clone(),
        (_, None) => None,
    };
    if let Some((settings, flag)) = settings.as_mut().zip(headers.text(BUCKET_KEY)) {
        *settings = SseKms::new(
            &settings.algorithm,
            &settings.key,
            flag.eq_ignore_ascii_case("true"),
        );
    }
    Ok(settings)
}

fn has_customer_key(headers: &HeaderMap) -> bool {
    headers.contains_key("x-amz-server-side-encryption-customer-algorithm")
}

fn user_context(headers: &HeaderMap) -> Result<BTreeMap<String, String>> {
    let Some(encoded) = headers.get(SSE_CONTEXT) else {
        return Ok(BTreeMap::new());
    };
    let pairs = STANDARD
        .decode(encoded)
        .ok()
        .and_then(|json| serde_json::from_slice(&json).ok());
    pairs.ok_or_else(|| {
        Error::client(
            "InvalidArgument",
            format!("{SSE_CONTEXT} must be a JSON object of strings, in base64."),
        )
    })
}

async fn upload_part(call: &Call, location: &Location) -> Reply {
    read_copy_source(call).await?;
    let Some(encryption) = call
        .context
        .store()
        .get::<Encryption>(&upload_record(call, location))?
    else {
        return call.forward().await;
    };
    encryption.decrypt(&call.context).await?;
    let mut response = call.exchange().await?;
    encryption.show(response.headers_mut())?;
    Ok(response.map(full))
}

async fn complete_upload(call: &Call, bucket: &Bucket, location: &Location) -> Reply {
    let context = &call.context;
    let name = upload_record(call, location);
    let encryption: Option<Encryption> = context.store().get(&name)?;
    // The checksums of the parts are encrypted. Without them, S3 creates an object that has none.
    let lacks_checksum = match &encryption {
        Some(encryption) => encryption.decrypt(context).await.split_kms()?.is_err(),
        None => false,
    };
    let mut response = call.exchange().await?;
    if let Some(encryption) = &encryption {
        encryption.show(response.headers_mut())?;
        context
            .store()
            .put(
                &no_checksum_record(location, encryption),
                &lacks_checksum.then_some(true),
            )
            .await?;
        context.store().remove(&name).await?;
    }
    replication::object_written(
        call,
        bucket,
        location,
        response.headers(),
        encryption.is_some(),
    )
    .await?;
    match lacks_checksum {
        true => without_checksum(response),
        false => Ok(response.map(full)),
    }
}

fn without_checksum(response: Response<bytes::Bytes>) -> Reply {
    let mut document = Element::parse(response.body())?;
    document
        .children
        .retain(|child| !child.name.starts_with("Checksum"));
    reply(response.map(|_| document))
}

fn upload_record(call: &Call, location: &Location) -> String {
    location.record_name("upload", call.form.text("uploadId"))
}

fn no_checksum_record(location: &Location, encryption: &Encryption) -> String {
    location.record_name("no-checksum", &encryption.data_key.ciphertext)
}
