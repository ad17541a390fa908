//! Finds the bucket, the Region and the operation of an S3 request.

use std::net::Ipv4Addr;

use super::{Bucket, Location, RECORD};
use crate::{
    Call,
    context::Context,
    error::{Error, Result},
    headers::HeadersExt,
};

/// Rewrites the request to path style, so that the front and the emulator see the same object.
pub(crate) async fn route(call: &mut Call) -> Result<()> {
    let (host, path) = host_and_path(call);
    let location = Location::parse(&path);
    call.head.headers.remove(RECORD);
    // S3 Control has the same signing name.
    if call.head.uri.path().starts_with("/v20180820/") {
        return Ok(());
    }
    call.bucket = Some(location.bucket.clone()).filter(|it| !it.is_empty());
    if let Some(source) = call.head.headers.text("x-amz-copy-source")
        && call.caller().is_some()
    {
        let source = Bucket::load(&call.context, &Location::parse(source).bucket).await?;
        call.other_regions.extend(source.map(|it| it.region));
    }
    let bucket = match call.caller() {
        Some(_) => Bucket::load(&call.context, &location.bucket).await?,
        None => Bucket::stored(&call.context, &location.bucket)?,
    };
    let context = &mut call.context;
    match (bucket, context.caller.is_some()) {
        (Some(bucket), false) => {
            *context =
                Context::background(&context.front, "s3", &bucket.region, bucket.owner).await?;
        }
        (None, false) => return Ok(()),
        // The record may have outlived its bucket, which can then be created in any Region.
        (Some(bucket), true) if operation(call, &location) != Some("CreateBucket") => {
            let signed = Some(call.context.region.clone());
            call.other_regions
                .extend(signed.filter(|it| *it != bucket.region));
            call.context = call.context.in_region(bucket.region.as_str()).await?;
        }
        (_, true) => {}
    }
    call.head.uri = path.parse().map_err(Error::internal)?;
    if host.contains('.') && host.parse::<Ipv4Addr>().is_err() {
        call.head.headers.set("host", "localhost")?;
    }
    // Some SDKs move headers into the query of a presigned URL.
    for (name, value) in call.form.pairs("x-amz-") {
        if name != RECORD && !name.contains("checksum") {
            call.head.headers.set(name, value)?;
        }
    }
    call.operation = operation(call, &location)
        .unwrap_or(call.head.method.as_str())
        .to_owned();
    if matches!(call.operation(), "PutBucketReplication" | "DeleteObjects")
        || call.form.has("notification")
    {
        call.buffer().await?;
    }
    Ok(())
}

/// Names the bucket and the operation of a request that was refused before it was routed.
///
/// A drill compares it with what the application asks of the other Regions.
pub(crate) fn name_refused(call: &mut Call) {
    let location = Location::parse(&host_and_path(call).1);
    let query = call.head.uri.query().unwrap_or_default();
    call.form.add_encoded(query.as_bytes());
    if let Some(operation) = operation(call, &location) {
        call.operation = operation.to_owned();
    }
    call.bucket = Some(location.bucket).filter(|it| !it.is_empty());
}

/// Returns the host without its port, and the path in path style.
fn host_and_path(call: &Call) -> (String, String) {
    let host = call
        .head
        .headers
        .text("host")
        .unwrap_or_default()
        .to_ascii_lowercase();
    let host = host.split(':').next().unwrap_or_default();
    let path = call
        .head
        .uri
        .path_and_query()
        .map_or("/", |path| path.as_str());
    let path =
        virtual_bucket(host).map_or_else(|| path.to_owned(), |bucket| format!("/{bucket}{path}"));
    (host.to_owned(), path)
}

pub(crate) fn virtual_bucket(host: &str) -> Option<&str> {
    let before_s3 = host
        .rsplit_once(".s3.")
        .or(host.rsplit_once(".s3-"))
        .map(|(bucket, _)| bucket);
    before_s3.or(host
        .strip_suffix(".localhost")
        .filter(|name| name.split('.').next() != Some("s3")))
}

fn operation(call: &Call, location: &Location) -> Option<&'static str> {
    let has = |name: &str| call.form.has(name);
    let method = call.head.method.as_str();
    if location.bucket.is_empty() {
        return (method == "GET").then_some("ListBuckets");
    }
    if location.key.is_empty() {
        // A subresource, such as `?versioning`, is a parameter without a value.
        let is_subresource = |&(name, value): &(&str, &str)| {
            value.is_empty() && !matches!(name, "prefix" | "delimiter" | "marker")
        };
        let has_subresource = call.form.pairs("").iter().any(is_subresource);
        return Some(match method {
            "GET" if has("encryption") => "GetBucketEncryption",
            "GET" if has("replication") => "GetBucketReplication",
            "GET" if has("list-type") => "ListObjectsV2",
            "GET" if has("versions") => "ListObjectVersions",
            "GET" if has("uploads") => "ListMultipartUploads",
            "GET" if has_subresource => "GetBucketConfiguration",
            "GET" => "ListObjects",
            "HEAD" => "HeadBucket",
            "PUT" if has("encryption") => "PutBucketEncryption",
            "PUT" if has("replication") => "PutBucketReplication",
            "PUT" if has_subresource => "PutBucketConfiguration",
            "PUT" => "CreateBucket",
            "DELETE" if has("encryption") => "DeleteBucketEncryption",
            "DELETE" if has("replication") => "DeleteBucketReplication",
            "DELETE" if has_subresource => "DeleteBucketConfiguration",
            "DELETE" => "DeleteBucket",
            "POST" if has("delete") => "DeleteObjects",
            "POST" if !has_subresource => "PostObject",
            _ => return None,
        });
    }
    let is_copy = call.head.headers.contains_key("x-amz-copy-source");
    let is_configuration = ["acl", "legal-hold", "retention", "tagging"]
        .into_iter()
        .any(has);
    Some(match method {
        "GET" if is_configuration => "GetObjectConfiguration",
        "GET" if has("uploadId") => "ListParts",
        "GET" if has("attributes") => "GetObjectAttributes",
        "GET" => "GetObject",
        "HEAD" => "HeadObject",
        "PUT" if is_configuration => "PutObjectConfiguration",
        "PUT" if has("encryption") => "UpdateObjectEncryption",
        "PUT" if has("renameObject") => "RenameObject",
        "PUT" if has("uploadId") && is_copy => "UploadPartCopy",
        "PUT" if has("uploadId") => "UploadPart",
        "PUT" if is_copy => "CopyObject",
        "PUT" => "PutObject",
        "POST" if has("uploads") => "CreateMultipartUpload",
        "POST" if has("uploadId") => "CompleteMultipartUpload",
        "POST" if has("select") => "SelectObjectContent",
        "POST" if has("restore") => "RestoreObject",
        "DELETE" if has("tagging") => "DeleteObjectTagging",
        "DELETE" if has("uploadId") => "AbortMultipartUpload",
        "DELETE" => "DeleteObject",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_may_name_the_bucket() {
        for host in [
            "a.b.localhost",
            "a.b.s3.localhost",
            "a.b.s3.eu-west-1.example",
        ] {
            assert_eq!(virtual_bucket(host), Some("a.b"));
        }
        for host in [
            "localhost",
            "s3.localhost",
            "127.0.0.1",
            "host.docker.internal",
        ] {
            assert_eq!(virtual_bucket(host), None);
        }
    }
}
