//! One request to a service: its authentication, and the ways to forward it.

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, request::Parts};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use kms_os::system::now;
use kms_sigv4_verify::{
    SignatureError,
    delegated::{SignatureClaim, is_signature_parameter},
};
use kms_types::{AccountId, Region};
use parking_lot::Mutex;
use serde_json::Value;
use std::{collections::BTreeSet, fmt::Display, mem, sync::Arc, time::Duration};

use crate::{
    Body, Front, Peer,
    context::{Caller, Context, parse_json, parse_region},
    emulator::{VIA, read_success},
    error::{Error, Result},
    form::Form,
    full,
    headers::HeadersExt,
    payload,
    protocol::{self, Credential, FORM_TYPE, JSON_SERVICES, Protocol, closing},
    services,
    xml::Element,
};

/// Bodies up to this size are verified before anything else happens.
const SMALL_BODY_BYTES: u64 = 64 << 10;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// These return or export data, and have no handler.
const UNMODELED_READS: [&str; 5] = [
    "CreateExportTask",
    "ExportTableToPointInTime",
    "GetLogRecord",
    "GetRecords",
    "StartLiveTail",
];

pub(crate) type Reply = Result<Response<Body>>;

/// A request with a verified signature, or an anonymous one from this machine.
pub struct Call {
    pub(crate) context: Context,
    pub(crate) peer: Peer,
    pub(crate) head: Parts,
    pub(crate) operation: String,
    pub(crate) bucket: Option<String>,
    /// For S3: the signed Region, and that of the bucket from which it copies.
    pub(crate) other_regions: Vec<Region>,
    /// The parameters of the URL and of a form body.
    pub(crate) form: Form,
    pub(crate) protocol: Protocol,
    /// Empty if the body is streamed.
    pub(crate) body: Bytes,
    stream: Mutex<Option<Body>>,
    /// The buckets to which S3 replicates what the request has written.
    pub(crate) replica_buckets: Mutex<Vec<String>>,
}

impl Front {
    /// Authenticates a request. After an error, the call may only [fail](Call::fail) with it.
    pub fn accept(
        self: Arc<Self>,
        request: Request<Body>,
        peer: Peer,
    ) -> BoxFuture<'static, (Call, Result<()>)> {
        let (head, body) = request.into_parts();
        let mut call = Call {
            context: Context::new(
                &self,
                "unsigned",
                &self.settings.default_region,
                self.settings.drop_in.unwrap_or(AccountId::LOCAL),
            ),
            peer,
            protocol: Protocol::of(&head),
            head,
            operation: String::new(),
            bucket: None,
            other_regions: Vec::new(),
            form: Form::default(),
            body: Bytes::new(),
            stream: Mutex::new(Some(body)),
            replica_buckets: Mutex::default(),
        };
        Box::pin(async move {
            let prepared = call.prepare().await;
            if let Err(error) = &prepared {
                call.name_refused(error);
            }
            (call, prepared)
        })
    }
}

impl Call {
    /// Returns the signing name of the service.
    pub fn service(&self) -> &str {
        &self.context.service
    }

    /// Returns the name of the operation, or the HTTP method if the name is unknown.
    pub fn operation(&self) -> &str {
        &self.operation
    }

    /// Returns the Region that serves the request.
    pub fn region(&self) -> &Region {
        &self.context.region
    }

    /// Returns every Region without which the request would fail on AWS.
    pub fn regions(&self) -> impl Iterator<Item = &Region> {
        [self.region()].into_iter().chain(&self.other_regions)
    }

    /// Returns the bucket, table, parameter, secret or queue that the request names.
    pub fn resource(&self) -> Option<String> {
        Some(resource_name(self.service(), &self.resource_id()?).to_owned())
    }

    /// Like [`Self::resource`], but as the request has it, which may be an ARN.
    fn resource_id(&self) -> Option<String> {
        const MEMBERS: [&str; 11] = [
            "/TableName",
            "/TransactItems/0/Put/TableName",
            "/TransactItems/0/Update/TableName",
            "/SecretId",
            "/QueueUrl",
            "/QueueName",
            "/StreamName",
            "/logGroupName",
            "/Name",
            "/Names/0",
            "/Path",
        ];
        if self.bucket.is_some() {
            return self.bucket.clone();
        }
        let input: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let batched = input.get("RequestItems").and_then(Value::as_object);
        let named = MEMBERS.iter().find_map(|it| input.pointer(it)?.as_str());
        let named = named.or(self.form.non_empty("TopicArn"));
        named
            .or_else(|| Some(batched?.keys().next()?))
            .map(str::to_owned)
    }

    /// For a write that has succeeded, returns the other Regions that get a copy.
    pub async fn copied_to(&self) -> Option<BTreeSet<Region>> {
        let name = self.resource_id()?;
        let regions = match (self.service(), self.operation()) {
            ("s3", "PutObject" | "PostObject" | "CopyObject" | "CompleteMultipartUpload") => {
                services::s3::replication::destinations(self).await
            }
            ("dynamodb", "PutItem" | "UpdateItem" | "BatchWriteItem" | "TransactWriteItems") => {
                services::dynamodb::replica_regions(&self.context, &name).await
            }
            ("secretsmanager", "CreateSecret" | "PutSecretValue" | "UpdateSecret") => {
                let input: Value = serde_json::from_slice(&self.body).ok()?;
                // A change of its description alone leaves no data behind.
                input.get("SecretString").or(input.get("SecretBinary"))?;
                services::secrets_manager::replica_regions(&self.context, &name).await
            }
            ("ssm", "PutParameter") | ("sqs", "SendMessage" | "SendMessageBatch") => {
                Ok(BTreeSet::new())
            }
            _ => return None,
        };
        // What cannot be read must not count as a copy.
        Some(regions.unwrap_or_default())
    }

    /// Notes what a request was for that has failed before it was read.
    fn name_refused(&mut self, error: &Error) {
        if let Some(credential) = Credential::of(&self.head) {
            self.context.service = credential.service;
        }
        if let Error::RegionDown { region, .. } = error {
            self.context.region = region.clone();
        }
        if self.operation.is_empty() {
            let named = protocol::target(&self.head).rsplit_once('.');
            self.operation = named
                .map_or(self.head.method.as_str(), |it| it.1)
                .to_owned();
        }
        if self.service() == "s3" && self.operation == self.head.method.as_str() {
            services::s3::name_refused(self);
        }
    }

    /// Returns the signer's access key id.
    pub fn caller(&self) -> Option<&str> {
        Some(&self.context.caller.as_ref()?.access_key_id)
    }

    /// Returns the body, or nothing if it is streamed.
    pub fn buffered_body(&self) -> &[u8] {
        &self.body
    }

    /// Serves the request.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move {
            // A separate task, so that a client that hangs up leaves no resource without its key.
            let call = self.clone();
            let served = tokio::spawn(async move { services::handle(&call).await }).await;
            match served.map_err(Error::internal).flatten() {
                Ok(response) => self.finish(response).await,
                Err(error) => self.fail(error).await,
            }
        })
    }

    /// Responds with an error in the service's protocol.
    pub async fn fail(&self, error: Error) -> Response<Body> {
        self.finish(self.protocol.error_response(error).map(full))
            .await
    }

    async fn finish(&self, response: Response<Body>) -> Response<Body> {
        let headers = &self.head.headers;
        match (self.take_stream(), headers.contains_key("expect")) {
            // The client is still sending, and would miss the response if the connection closed.
            (Some(mut body), false) => {
                let drain = async { while let Some(Ok(_)) = body.frame().await {} };
                match tokio::time::timeout(DRAIN_TIMEOUT, drain).await {
                    Ok(()) => response,
                    Err(_) => closing(response),
                }
            }
            // botocore cannot reuse a connection on which it has waited for "100 Continue" in vain.
            (unread, true) if unread.is_some() || headers.text("content-length") == Some("0") => {
                closing(response)
            }
            _ => response,
        }
    }

    async fn prepare(&mut self) -> Result<()> {
        if self.head.headers.text("via") == Some(VIA) {
            return Err(Error::client(
                "InvalidRequest",
                "--services names Meridian instead of an emulator.",
            ));
        }
        let target = protocol::target(&self.head).to_owned();
        let is_small = self
            .stream
            .lock()
            .as_ref()
            .and_then(|body| body.size_hint().exact())
            .is_some_and(|bytes| bytes <= SMALL_BODY_BYTES);
        // An emulator may route by the target or the path, whatever the request is signed for.
        let addressed = JSON_SERVICES
            .iter()
            .find(|(_, prefix, _)| target.starts_with(prefix));
        let addressed = addressed.map(|(service, ..)| *service);
        let addressed = addressed.or(self
            .head
            .uri
            .path()
            .starts_with(services::LAMBDA_PATH)
            .then_some("lambda"));
        match Credential::of(&self.head) {
            Some(credential) if addressed.is_some_and(|it| it != credential.service) => {
                return Err(SignatureError::Service.into());
            }
            Some(credential) => self.authenticate(credential).await?,
            None if self.peer.is_near && addressed.is_none() => {}
            None => return Err(SignatureError::MissingToken.into()),
        }
        if let Some(authority) = self.head.uri.authority() {
            self.head.headers.set("host", authority.as_str())?;
        }
        self.form
            .add_encoded(self.head.uri.query().unwrap_or_default().as_bytes());
        if is_small || services::reads_bodies(self.service()) {
            self.buffer().await?;
        }
        if matches!(self.protocol, Protocol::Ec2 | Protocol::Query) {
            self.form.add_encoded(&self.body);
        }
        let named = target
            .rsplit_once('.')
            .map(|(_, operation)| operation)
            .or(self.form.non_empty("Action"));
        self.operation = named.unwrap_or(self.head.method.as_str()).to_owned();
        crate::shared::adoption::catch_up(&self.context).await;
        // A service works while the identity home is down. The next request tries again.
        if !services::ignores_iam(self.service())
            && let Err(error) =
                crate::shared::adoption::copy_iam(&self.context, self.may_name_role()).await
        {
            tracing::warn!(%error, "cannot copy IAM to the emulator");
        }
        services::route(self).await
    }

    /// A stack may have its template at a URL.
    fn may_name_role(&self) -> bool {
        self.service() == "cloudformation"
            || self
                .body
                .windows(4)
                .any(|it| it.eq_ignore_ascii_case(b"role"))
    }

    async fn authenticate(&mut self, credential: Credential) -> Result<()> {
        let is_presigned = !self.head.headers.contains_key("authorization");
        let declared = match self.head.headers.text("x-amz-content-sha256") {
            _ if is_presigned && credential.service == "s3" => payload::UNSIGNED.to_owned(),
            Some(declared) => declared.to_owned(),
            None => {
                self.buffer().await?;
                kms_sigv4::sha256_hex(&self.body)
            }
        };
        match self
            .context
            .front
            .placeholder_of(&self.head, Some(&credential), self.peer)
            .await?
        {
            Some(context) => {
                self.context = Context {
                    now: context.front.time(&context.region).await?,
                    ..context
                }
            }
            None => self.verify(credential.service, &declared).await?,
        }
        if is_presigned {
            // The emulator would try to verify the signature, with a secret that it lacks.
            remove_query_signature(&mut self.head.uri)?;
        }
        Ok(())
    }

    async fn verify(&mut self, service: String, declared: &str) -> Result<()> {
        let claim = SignatureClaim::read(&self.head, declared, now())?;
        let context = &mut self.context;
        context.region = parse_region(&claim.region)?;
        if context.front.settings.drop_in.is_some() && self.peer.is_trusted {
            // This adds the Region, which alone has the signing key.
            context.front.query_region(&context.region, None).await?;
            context.await_identities().await?;
        }
        (context.account, context.now) = context.front.verify(&claim).await?;
        context.service = service;
        context.caller = Some(Caller {
            access_key_id: claim.access_key_id.clone(),
            session_token: claim.session_token.clone(),
            secret: None,
        });
        self.context = self.context.clone().with_function_role().await?;
        let stream = self
            .take_stream()
            .map(|body| payload::verified(body, declared, &self.context.front, claim));
        self.stream = Mutex::new(stream);
        Ok(())
    }

    fn take_stream(&self) -> Option<Body> {
        mem::take(&mut self.stream.lock())
    }

    pub(crate) fn take_body(&self) -> Body {
        self.take_stream()
            .unwrap_or_else(|| full(self.body.clone()))
    }

    /// Puts back the unread part of the result of [`Self::take_body`].
    pub(crate) fn restore_body(&self, rest: Body) {
        *self.stream.lock() = Some(rest);
    }

    /// Reads the body into `self.body`.
    pub(crate) async fn buffer(&mut self) -> Result<()> {
        if let Some(stream) = self.take_stream() {
            self.body = payload::read(stream).await?;
        }
        Ok(())
    }

    pub(crate) fn input(&self) -> Result<Value> {
        parse_json(&self.body)
            .map_err(|_| Error::client("SerializationException", "The body is not valid JSON."))
    }

    pub(crate) async fn forward(&self) -> Reply {
        self.forward_with_head(self.head.clone()).await
    }

    pub(crate) async fn forward_with_head(&self, head: Parts) -> Reply {
        self.context
            .send_as_caller(Request::from_parts(head, self.take_body()))
            .await
    }

    /// Forwards a request that has no handler. It counts as unchecked unless it only concerns
    /// metadata, or is one of the `keyless` operations, which use no key on AWS.
    pub(crate) async fn forward_other(&self, keyless: &[&str]) -> Reply {
        let is_metadata = ["Describe", "List"]
            .iter()
            .any(|verb| self.operation.starts_with(verb))
            || ["Tag", "Untag"]
                .iter()
                .any(|word| self.operation.contains(word));
        if UNMODELED_READS.contains(&self.operation()) {
            self.unchecked_read()?;
        } else if !is_metadata && !keyless.contains(&self.operation()) {
            self.count_unchecked();
        }
        self.forward().await
    }

    pub(crate) fn unchecked_read(&self) -> Result<()> {
        self.context
            .front
            .unchecked_read(&format!("{}:{}", self.service(), self.operation))
    }

    pub(crate) fn count_unchecked(&self) {
        self.context
            .front
            .count_unchecked(&format!("{}:{}", self.service(), self.operation));
    }

    /// Forwards the request, and reads the successful response.
    pub(crate) async fn exchange(&self) -> Result<Response<Bytes>> {
        let mut head = self.head.clone();
        head.headers.remove("accept-encoding");
        read_success(self.forward_with_head(head).await?).await
    }

    /// Like [`Self::exchange`], with `input` as the body.
    pub(crate) async fn exchange_json(&self, input: &Value) -> Result<Response<Value>> {
        let body = if self.body.is_empty() {
            String::new()
        } else {
            input.to_string()
        };
        let (head, body) = self
            .exchange_edited(self.head.clone(), body)
            .await?
            .into_parts();
        Ok(Response::from_parts(head, parse_json(&body)?))
    }

    /// Like [`Self::exchange`], with `form` as the parameters.
    pub(crate) async fn exchange_xml(&self, form: &Form) -> Result<Response<Element>> {
        let mut head = self.head.clone();
        (head.method, head.uri) = (http::Method::POST, http::Uri::from_static("/"));
        head.headers.set("content-type", FORM_TYPE)?;
        let (head, body) = self
            .exchange_edited(head, form.to_string())
            .await?
            .into_parts();
        Ok(Response::from_parts(head, Element::parse(&body)?))
    }

    pub(crate) async fn exchange_edited(
        &self,
        mut head: Parts,
        body: String,
    ) -> Result<Response<Bytes>> {
        head.headers
            .extract(|name| describes_body(name) || name == "accept-encoding");
        read_success(
            self.context
                .send(Request::from_parts(head, full(body)))
                .await?,
        )
        .await
    }

    /// Responds without the emulator.
    pub(crate) fn respond(&self, document: impl Display) -> Reply {
        let content_type = match self.protocol {
            Protocol::Json | Protocol::SqsJson => "application/x-amz-json-1.1",
            Protocol::S3 | Protocol::Ec2 | Protocol::Query => "text/xml",
        };
        let response = Response::builder().header("content-type", content_type);
        response
            .body(full(document.to_string()))
            .map_err(Error::internal)
    }
}

/// Serializes a response whose document may have been edited.
pub(crate) fn reply(mut response: Response<impl Display>) -> Reply {
    response.headers_mut().extract(describes_body);
    Ok(response.map(|document| full(document.to_string())))
}

pub(crate) fn remove_query_signature(uri: &mut http::Uri) -> Result<()> {
    if let Some(query) = uri.query() {
        let kept: Vec<_> = query
            .split('&')
            .filter(|pair| !is_signature_parameter(pair))
            .collect();
        *uri = format!("{}?{}", uri.path(), kept.join("&"))
            .parse()
            .map_err(Error::internal)?;
    }
    Ok(())
}

fn describes_body(header: &str) -> bool {
    matches!(
        header,
        "content-length" | "content-md5" | "x-amz-content-sha256" | "x-amz-crc32"
    )
}

/// A program may write a secret, table or parameter by its name, and read it by its ARN.
pub(crate) fn resource_name<'a>(service: &str, id: &'a str) -> &'a str {
    let resource = id
        .strip_prefix("arn:")
        .and_then(|arn| arn.splitn(5, ':').nth(4));
    match resource.and_then(|it| it.split_once([':', '/'])) {
        Some(("secret", name)) => match name.rsplit_once('-') {
            // A complete ARN ends with six random characters.
            Some((name, suffix)) if suffix.len() == 6 => name,
            _ => name,
        },
        Some(("table", name)) => name,
        Some(("parameter", name)) if !name.contains('/') => name,
        Some(("parameter", _)) => resource.map_or(id, |it| it.trim_start_matches("parameter")),
        // The ARN of `/flag` is that of `flag`.
        _ => id
            .strip_prefix('/')
            .filter(|it| service == "ssm" && !it.contains('/'))
            .unwrap_or(id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_arn_and_a_name_are_one_resource() {
        for (resource, name) in [
            ("secret:prod/db-login-Ab12Cd", "prod/db-login"),
            ("secret:prod/db-login", "prod/db-login"),
            ("secret:/db-Ab12Cd", "/db"),
            ("table/orders", "orders"),
            ("parameter/flag", "flag"),
            ("parameter/prod/flag", "/prod/flag"),
        ] {
            assert_eq!(
                resource_name("s", &format!("arn:aws:s:r:1:{resource}")),
                name
            );
            assert_eq!(resource_name("s", name), name);
        }
        assert_eq!(resource_name("ssm", "/flag"), "flag");
    }
}
