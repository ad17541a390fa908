//! A bucket of S3, or of what speaks like it [S3:API].
//!
//! ```text
//! up to 8 MiB      PUT object
//! more             POST ?uploads, PUT ?partNumber=1 .., POST ?uploadId: it has its name after the last
//! ```
//!
//! Every request is signed with the hash of its body, so that S3 refuses what was changed on the
//! way. Deliberately absent: streaming signatures, buckets that are made, proxies.

mod download;
mod upload;
mod xml;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use kms_client::{AwsEnvironment, Credentials, Endpoint, aws_domain, read_text};
use kms_os::system::Clock;
use kms_sigv4::{PathForm, SigningContext, sign_request};
use sha2::{Digest, Sha256};
use std::{fmt, io, sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::sleep};

use crate::{
    ArchiveError, Content, Kept, Stored,
    archive::{IfExists, blocking},
};
use download::Download;
use upload::{PartWriter, Upload};

const SERVICE: &str = "s3";
const DEFAULT_REGION: &str = "us-east-1";
/// Before each attempt.
const PAUSES: [Duration; 4] = [
    Duration::ZERO,
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(5),
];

/// How a bucket is reached.
#[derive(Debug, Clone, Default)]
pub struct BucketOptions {
    /// For example `https://minio.internal:9000` [default: that of AWS].
    pub endpoint: Option<String>,
    /// The Region that requests are signed for [default: that of the environment].
    pub region: Option<String>,
    /// Where credentials come from, and what is not said here.
    pub environment: AwsEnvironment,
    /// The pause before each attempt of a request [default: 0, 0.2, 1 and 5 seconds].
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
        let region = options.region.as_deref();
        let region = region
            .or_else(|| environment.first(&["AWS_REGION", "AWS_DEFAULT_REGION"]))
            .unwrap_or(DEFAULT_REGION);
        let endpoint = options.endpoint.as_deref();
        let endpoint =
            endpoint.or_else(|| environment.first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
        let (endpoint, root) = match endpoint {
            Some(endpoint) => (endpoint.to_owned(), format!("/{bucket}/")),
            None => endpoint_of_aws(bucket, region),
        };
        Ok(Self {
            endpoint: Endpoint::parse(&endpoint, environment)?,
            root,
            prefix: prefix.to_owned(),
            region: region.to_owned(),
            credentials: Credentials::new(environment.clone()),
            clock,
            pauses: options.pauses.unwrap_or(PAUSES),
        })
    }

    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<Stored>, ArchiveError> {
        let full_prefix = xml::in_query(&format!("{}{prefix}", self.prefix));
        let mut found = Vec::new();
        let mut next: Option<String> = None;
        loop {
            let mut query = format!("list-type=2&prefix={full_prefix}");
            if let Some(token) = &next {
                query.push_str(&format!("&continuation-token={}", xml::in_query(token)));
            }
            let call = Call {
                query,
                ..Call::new(Method::GET, None)
            };
            let page = self.text(&call).await?;
            for object in page.split("<Contents>").skip(1) {
                let name = xml::element(object, "Key");
                let name = name.and_then(|key| Some(key.strip_prefix(&self.prefix)?.to_owned()));
                let bytes = xml::element(object, "Size").and_then(|size| size.parse().ok());
                // What lies deeper is somebody else's.
                let name = name.filter(|name| name.starts_with(prefix) && !name.contains('/'));
                if let Some((name, bytes)) = name.zip(bytes) {
                    found.push(Stored { name, bytes });
                }
            }
            // Only a list that is cut off has one.
            next = xml::element(&page, "NextContinuationToken");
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
            completed => completed?,
        }
        let checked = self.check(name, content).await;
        if checked.is_err()
            && let Err(error) = self.remove(name).await
        {
            tracing::warn!(name, %error, "a backup that cannot be read back is still there");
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
            let ignored = io::Error::other("the download broke off, and cannot be resumed");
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

    /// The whole answer, which is short.
    async fn text(&self, call: &Call) -> Result<String, ArchiveError> {
        let answer = self.send(call).await?;
        read_text(answer).await.map_err(|e| self.unreachable(e))
    }

    /// Repeats what may fare better. All calls can be repeated: an upload that has begun twice
    /// leaves one without parts.
    async fn send(&self, call: &Call) -> Result<Response<Incoming>, ArchiveError> {
        let mut result = Err(self.unreachable(io::ErrorKind::TimedOut.into()));
        for pause in self.pauses {
            sleep(pause).await;
            result = self.attempt(call).await;
            match &result {
                Err(ArchiveError::Unreachable { .. }) => {}
                Err(ArchiveError::Refused { status, .. }) if is_transient(*status) => {}
                _ => break,
            }
        }
        result
    }

    async fn attempt(&self, call: &Call) -> Result<Response<Incoming>, ArchiveError> {
        let request = self.request(call).await?;
        let sent = self.endpoint.exchange(request).await;
        let answer = sent.map_err(|error| self.unreachable(error))?;
        if answer.status().is_success() {
            return Ok(answer);
        }
        let status = answer.status();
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
        if let Some(token) = &keys.session_token {
            let token = HeaderValue::from_str(token).map_err(|error| settings(&error))?;
            headers.insert("x-amz-security-token", token);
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
            service: SERVICE.into(),
            time: now,
            path_form: PathForm::AsSent,
        };
        sign_request(&mut request, &keys.access_key_id, &keys.secret, &context)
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

/// S3 is busy, or something between it and here is.
fn is_transient(status: u16) -> bool {
    matches!(status, 429 | 500 | 502 | 503 | 504)
}

/// With the bucket in the name of the host, unless the certificate would not fit it.
fn endpoint_of_aws(bucket: &str, region: &str) -> (String, String) {
    let domain = aws_domain(region);
    match bucket.contains('.') {
        true => (
            format!("https://s3.{region}.{domain}"),
            format!("/{bucket}/"),
        ),
        false => (
            format!("https://{bucket}.s3.{region}.{domain}"),
            "/".to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests;
