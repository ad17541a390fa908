//! A bucket of S3, or of what speaks like it [S3:API].
//!
//! ```text
//! up to 8 MiB      PUT object
//! more             POST ?uploads, PUT ?partNumber=1 .., POST ?uploadId: it has its name after the last
//! ```
//!
//! Every upload carries the SHA-256 and the MD5 of its body, so S3 refuses changed bytes before the
//! object gets its name. Object Lock requires the MD5.

mod download;
mod upload;
mod xml;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use kms_client::{
    AwsEnvironment, Credentials, Endpoint, read_text,
    retry::{PAUSES, with_retries},
    service::S3,
};
use kms_os::system::Clock;
use kms_sigv4::{PathForm, SigningContext};
use kms_types::percent;
use md5::Md5;
use sha2::{Digest, Sha256};
use std::{fmt, io, sync::Arc, time::Duration};
use tokio::sync::mpsc;

use crate::{
    ArchiveError, Content, Kept, Stored,
    archive::{IfExists, blocking},
};
use download::Download;
use upload::{PartWriter, Upload};

const DEFAULT_REGION: &str = "us-east-1";
/// How a bucket is reached.
#[derive(Debug, Clone, Default)]
pub struct BucketOptions {
    /// For example `https://minio.internal:9000` [default: that of AWS].
    pub endpoint: Option<String>,
    /// The Region that requests are signed for [default: that of the environment].
    pub region: Option<String>,
    /// Where credentials come from, and what is not said here.
    pub environment: AwsEnvironment,
    /// The pause before each attempt of a request [default: 0, 0.2, 1 and 4 seconds].
    pub pauses: Option<[Duration; 4]>,
}

pub(crate) struct Bucket {
    endpoint: Endpoint,
    /// What a path begins with: the bucket, where the name of the host does not say it.
    root: String,
    prefix: String,
    region: String,
    credentials: Credentials,
    clock: Clock,
    pauses: [Duration; 4],
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket({}{}{})", self.endpoint, self.root, self.prefix)
    }
}

/// What is asked of S3.
#[derive(Clone)]
struct Call {
    method: Method,
    /// The object; none for the bucket.
    object: Option<String>,
    query: String,
    body: Bytes,
    /// Only the object's bytes from here on.
    from_byte: u64,
    /// With [`IfExists::Fail`], S3 responds with 412 if the object exists.
    if_exists: IfExists,
}

impl Call {
    fn new(method: Method, object: Option<String>) -> Self {
        Self {
            method,
            object,
            query: String::new(),
            body: Bytes::new(),
            from_byte: 0,
            if_exists: IfExists::Replace,
        }
    }
}

impl Bucket {
    pub(crate) fn open(
        bucket: &str,
        prefix: &str,
        options: &BucketOptions,
        clock: Clock,
    ) -> Result<Self, ArchiveError> {
        let environment = &options.environment;
        let region = match &options.region {
            Some(region) => region.clone(),
            None => environment.region()?.unwrap_or(DEFAULT_REGION.to_owned()),
        };
        let configured = match &options.endpoint {
            Some(endpoint) => Some(endpoint.clone()),
            None => environment.configured_endpoints(&S3)?.into_iter().next(),
        };
        let (endpoint, root) = match configured {
            Some(endpoint) => (endpoint, format!("/{bucket}/")),
            None => endpoint_of_aws(bucket, &environment.aws_host(&S3, &region)?),
        };
        let endpoint = Endpoint::parse(&endpoint, environment)?;
        let path = endpoint.path().split('?').next().unwrap_or_default();
        let root = match path.trim_end_matches('/') {
            // Some providers show a bucket's URL as its endpoint.
            path if path.strip_prefix('/') == Some(bucket) => root,
            path => format!("{path}{root}"),
        };
        Ok(Self {
            endpoint,
            root,
            prefix: prefix.to_owned(),
            region,
            credentials: Credentials::new(environment.clone()),
            clock,
            pauses: options.pauses.unwrap_or(PAUSES),
        })
    }

    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<Stored>, ArchiveError> {
        let full_prefix = percent::encode(format!("{}{prefix}", self.prefix));
        let mut found = Vec::new();
        let mut next: Option<String> = None;
        loop {
            // Without the delimiter, every listing would page through the audit records.
            let mut query = format!("list-type=2&prefix={full_prefix}&delimiter=%2F");
            if let Some(token) = &next {
                query.push_str(&format!("&continuation-token={}", percent::encode(token)));
            }
            let call = Call {
                query,
                ..Call::new(Method::GET, None)
            };
            let page = xml::page(&self.text(&call).await?);
            let page = page.map_err(|error| self.unreachable(error))?;
            for (key, bytes) in page.objects {
                // What lies deeper is somebody else's.
                let is_own = |name: &&str| name.starts_with(prefix) && !name.contains('/');
                if let Some(name) = key.strip_prefix(&self.prefix).filter(is_own) {
                    let name = name.to_owned();
                    found.push(Stored { name, bytes });
                }
            }
            next = page.next_token;
            if next.is_none() {
                return Ok(found);
            }
        }
    }

    pub(crate) async fn keep<C: Content>(
        self: &Arc<Self>,
        name: &str,
        mut content: C,
        if_exists: IfExists,
    ) -> Result<Kept<C>, ArchiveError> {
        let (parts, mut written) = mpsc::channel(1);
        let writing = blocking(move || {
            let mut out = PartWriter::new(parts);
            let result = content.write(&mut out).and_then(|()| Ok(out.end()?));
            Ok((content, result))
        });
        let sending = async {
            let mut upload = Upload::new(self, name, if_exists);
            while let Some(part) = written.recv().await {
                if let Err(error) = upload.add(part).await {
                    // Whoever writes is told that nobody takes it any more.
                    written.close();
                    return (upload, Err(error));
                }
            }
            (upload, Ok(()))
        };
        let (writing, (upload, sent)) = tokio::join!(writing, sending);
        let (content, written) = writing?;
        if let Err(error) = sent.and(written.map_err(ArchiveError::Content)) {
            upload.abort().await;
            return Err(error);
        }
        let bytes = upload.bytes();
        match upload.complete().await {
            // The object may be this one, stored by an attempt whose response was lost.
            Err(ArchiveError::Refused { status: 412, .. }) => {
                let content = self.check(name, content).await;
                let content = content.map_err(|_| ArchiveError::AlreadyExists(name.to_owned()))?;
                return Ok(Kept { content, bytes });
            }
            // The same for an upload in parts, which no longer exists once it is complete.
            Err(error) if error.code() == Some("NoSuchUpload") => {
                let content = self.check(name, content).await.map_err(|_| error)?;
                return Ok(Kept { content, bytes });
            }
            completed => completed?,
        }
        let checked = self.check(name, content).await;
        if checked.is_err()
            && let Err(error) = self.remove(name).await
        {
            tracing::warn!(name, %error, "cannot delete a backup that failed verification");
        }
        Ok(Kept {
            content: checked?,
            bytes,
        })
    }

    async fn check<C: Content>(
        self: &Arc<Self>,
        name: &str,
        mut content: C,
    ) -> Result<C, ArchiveError> {
        let mut input = self.read(name).await?;
        blocking(move || {
            let checked = content.check(&mut input);
            checked.map_err(ArchiveError::Content)?;
            Ok(content)
        })
        .await
    }

    pub(crate) async fn read(self: &Arc<Self>, name: &str) -> Result<Download, ArchiveError> {
        let answer = self.get(name, 0).await?;
        Ok(Download::start(self.clone(), name.to_owned(), answer))
    }

    async fn get(&self, name: &str, from_byte: u64) -> Result<Response<Incoming>, ArchiveError> {
        let call = Call {
            from_byte,
            ..Call::new(Method::GET, Some(name.to_owned()))
        };
        let answer = self.send(&call).await?;
        // The whole object again would look like a damaged one.
        if from_byte > 0 && answer.status() != StatusCode::PARTIAL_CONTENT {
            let ignored = io::Error::other("the download was interrupted and cannot be resumed");
            return Err(self.unreachable(ignored));
        }
        Ok(answer)
    }

    /// Sends the request that gives an object its name.
    async fn create(&self, mut call: Call) -> Result<String, ArchiveError> {
        match self.text(&call).await {
            // Some S3-compatible servers have no conditional writes.
            Err(ArchiveError::Refused { status: 501, .. }) if call.if_exists == IfExists::Fail => {
                call.if_exists = IfExists::Replace;
                self.text(&call).await
            }
            result => result,
        }
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), ArchiveError> {
        let call = Call::new(Method::DELETE, Some(name.to_owned()));
        self.text(&call).await.map(drop)
    }

    /// Sends a request with retries, and reads the whole response.
    async fn text(&self, call: &Call) -> Result<String, ArchiveError> {
        let attempt = || async {
            let text = read_text(self.attempt(call).await?).await;
            let text = text.map_err(|error| self.unreachable(error))?;
            // S3 sends the status of a long operation before it knows the result [S3:API].
            match xml::is_error(&text) {
                true => Err(self.refused(call, StatusCode::OK, &text)),
                false => Ok(text),
            }
        };
        with_retries(&self.pauses, ArchiveError::is_retryable, attempt).await
    }

    /// Sends a request with retries. All requests can be repeated: an upload that has begun twice
    /// leaves one without parts.
    async fn send(&self, call: &Call) -> Result<Response<Incoming>, ArchiveError> {
        with_retries(&self.pauses, ArchiveError::is_retryable, || {
            self.attempt(call)
        })
        .await
    }

    async fn attempt(&self, call: &Call) -> Result<Response<Incoming>, ArchiveError> {
        let request = self.request(call).await?;
        let sent = self.endpoint.exchange(request).await;
        let answer = sent.map_err(|error| self.unreachable(error))?;
        if answer.status().is_success() {
            return Ok(answer);
        }
        let status = answer.status();
        let actual = answer.headers().get("x-amz-bucket-region");
        if let Some(actual) = actual.and_then(|region| region.to_str().ok())
            && actual != self.region
            && matches!(status.as_u16(), 301 | 307 | 400)
        {
            return Err(ArchiveError::Settings(format!(
                "the bucket is in {actual}, not in {}; set `s3_region` or AWS_REGION to {actual}",
                self.region
            )));
        }
        // The status says enough where the text does not come.
        let text = read_text(answer).await.unwrap_or_default();
        Err(self.refused(call, status, &text))
    }

    async fn request(&self, call: &Call) -> Result<Request<Full<Bytes>>, ArchiveError> {
        let settings = |error: &dyn fmt::Display| ArchiveError::Settings(error.to_string());
        let now = (self.clock)();
        let keys = self.credentials.current(now).await?;
        let mut path = self.root.clone();
        if let Some(object) = &call.object {
            path.push_str(&self.prefix);
            path.push_str(object);
        }
        if !call.query.is_empty() {
            path = format!("{path}?{}", call.query);
        }
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(path)
            .header(header::HOST, self.endpoint.authority())
            .header(
                "x-amz-content-sha256",
                hex::encode(Sha256::digest(&call.body)),
            )
            .body(call.body.clone())
            .map_err(|error| settings(&error))?;
        let headers = request.headers_mut();
        if matches!(call.method, Method::PUT | Method::POST) {
            // hyper omits the length of an empty body, and S3 then responds with 411.
            headers.insert(header::CONTENT_LENGTH, call.body.len().into());
        }
        if call.method == Method::PUT {
            let md5 = HeaderValue::from_str(&BASE64_STANDARD.encode(Md5::digest(&call.body)));
            headers.insert("content-md5", md5.map_err(|error| settings(&error))?);
        }
        if call.if_exists == IfExists::Fail {
            headers.insert(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
        if call.from_byte > 0 {
            headers.insert(
                header::RANGE,
                HeaderValue::from_str(&format!("bytes={}-", call.from_byte))
                    .map_err(|error| settings(&error))?,
            );
        }
        let context = SigningContext {
            region: self.region.clone(),
            service: S3.name.into(),
            time: now,
            path_form: PathForm::AsSent,
        };
        keys.sign(&mut request, &context)
            .map_err(|error| settings(&error))?;
        Ok(request.map(Full::new))
    }

    fn unreachable(&self, source: io::Error) -> ArchiveError {
        ArchiveError::Unreachable {
            endpoint: self.endpoint.to_string(),
            source,
        }
    }

    fn refused(&self, call: &Call, status: StatusCode, text: &str) -> ArchiveError {
        let object = call.object.as_deref().unwrap_or_default();
        ArchiveError::Refused {
            endpoint: self.endpoint.to_string(),
            what: format!("{} {}{}{object}", call.method, self.root, self.prefix),
            status: status.as_u16(),
            code: xml::element(text, "Code").unwrap_or_else(|| "no code".into()),
            message: xml::element(text, "Message").unwrap_or_default(),
        }
    }
}

/// Puts the bucket into the host name, unless a dot in it would not match S3's certificate.
fn endpoint_of_aws(bucket: &str, host: &str) -> (String, String) {
    match bucket.contains('.') {
        true => (format!("https://{host}"), format!("/{bucket}/")),
        false => (format!("https://{bucket}.{host}"), "/".to_owned()),
    }
}

#[cfg(test)]
mod tests;
