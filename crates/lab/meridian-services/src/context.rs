//! The service, Region and caller on whose behalf KMS and the emulator are called.

use bytes::Bytes;
use http::{Request, Response, request::Builder};
use kms_types::{AccountId, Region, Timestamp};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::sync::Arc;

use crate::{
    Body, Front,
    emulator::read_success,
    error::{Error, Result},
    form::Form,
    full,
    headers::HeadersExt,
    protocol::{FORM_TYPE, JSON_SERVICES},
    replay::AnonymousS3,
    shared::refusal,
    store::Store,
    xml::Element,
};

#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) front: Arc<Front>,
    /// The signing name, such as `ec2`.
    pub(crate) service: String,
    pub(crate) region: Region,
    pub(crate) account: AccountId,
    /// `None` for an anonymous request and for background work.
    pub(crate) caller: Option<Caller>,
    /// The Region's virtual time.
    pub(crate) now: Timestamp,
}

/// Credentials whose signature has been verified, or that STS has issued to a service.
#[derive(Clone, Default, serde::Deserialize, Serialize)]
pub(crate) struct Caller {
    pub(crate) access_key_id: String,
    pub(crate) session_token: Option<String>,
    /// Known only for a session that a service has begun.
    pub(crate) secret: Option<String>,
}

impl Caller {
    /// Makes a request that the service of `context` signs count as this caller's.
    pub(crate) fn delegate(&self, request: Builder, context: &Context) -> Builder {
        let request = request
            .header("x-meridian-via-service", context.host())
            .header("x-meridian-caller", &self.access_key_id);
        let request = match self.secret {
            Some(_) => request.header(crate::BACKGROUND_HEADER, "true"),
            None => request,
        };
        match &self.session_token {
            Some(token) => request.header("x-meridian-caller-token", token),
            None => request,
        }
    }
}

impl Context {
    /// Returns a context without a caller. Fails if the Region is down.
    pub(crate) async fn background(
        front: &Arc<Front>,
        service: &str,
        region: &Region,
        account: AccountId,
    ) -> Result<Self> {
        Ok(Self {
            now: front.time(region).await?,
            ..Self::new(front, service, region, account)
        })
    }

    /// Fails if `region` is down.
    pub(crate) async fn in_region(&self, region: &str) -> Result<Self> {
        let mut moved = self.clone();
        if region != self.region.as_str() {
            moved.region = parse_region(region)?;
            moved.now = self.front.time(&moved.region).await?;
        }
        Ok(moved)
    }

    pub(crate) fn in_account(&self, account: AccountId) -> Self {
        Self {
            account,
            ..self.clone()
        }
    }

    /// Returns a context without a caller, for work that needs no virtual time.
    pub(crate) fn new(
        front: &Arc<Front>,
        service: &str,
        region: &Region,
        account: AccountId,
    ) -> Self {
        Self {
            front: front.clone(),
            service: service.to_owned(),
            region: region.clone(),
            account,
            caller: None,
            now: kms_os::system::now(),
        }
    }

    /// Stands in for whoever has made a resource past the front.
    pub(crate) fn as_root(&self) -> Self {
        self.as_caller(&self.account.to_string())
    }

    /// `id` is one that nodes accept with the well-known secret.
    pub(crate) fn as_caller(&self, id: &str) -> Self {
        let caller = Caller {
            access_key_id: id.to_owned(),
            ..Caller::default()
        };
        Self {
            caller: Some(caller),
            ..self.clone()
        }
    }

    /// Assumes a role as this service. A refusal is an [`Error::Kms`].
    pub(crate) async fn assume_role(
        &self,
        role: &str,
        session_name: &str,
        source_arn: &str,
    ) -> Result<Caller> {
        let form = Form::new(&[
            ("Action", "AssumeRole"),
            ("Version", api_version("sts")),
            ("RoleArn", role),
            ("RoleSessionName", session_name),
        ]);
        let request = Request::post("/")
            .header("content-type", FORM_TYPE)
            .header("x-meridian-source-account", self.account.to_string())
            .header("x-meridian-source-arn", source_arn);
        let signer = format!("{}.amazonaws.com", self.service);
        let response = self
            .front
            .call_cluster(&self.region, "sts", &signer, request, form.to_string())
            .await?;
        if let Some(error) = refusal(&response) {
            return Err(Error::Kms(error));
        }
        let session = Element::parse(response.body())?;
        Ok(Caller {
            access_key_id: session.find_text("AccessKeyId").to_owned(),
            session_token: Some(session.find_text("SessionToken").to_owned()),
            secret: Some(session.find_text("SecretAccessKey").to_owned()),
        })
    }

    pub(crate) fn for_service(&self, service: &str) -> Self {
        Self {
            service: service.to_owned(),
            ..self.clone()
        }
    }

    pub(crate) fn store(&self) -> &Store {
        &self.front.store
    }

    /// Returns the ARN of a resource. `name` may already be one.
    pub(crate) fn arn(&self, prefix: &str, name: &str) -> String {
        match name.starts_with("arn:") {
            true => name.to_owned(),
            false => format!(
                "arn:aws:{}:{}:{}:{prefix}{name}",
                self.service, self.region, self.account
            ),
        }
    }

    /// Returns the value of `kms:ViaService`.
    pub(crate) fn host(&self) -> String {
        format!("{}.{}.amazonaws.com", self.service, self.region)
    }

    /// Awaits `compute` unless it has succeeded under this name in the last `ttl_ms`.
    pub(crate) async fn cached<T: Serialize + DeserializeOwned>(
        &self,
        name: String,
        ttl_ms: u64,
        compute: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if let Some(value) = self.front.cache.get(&name, self.now) {
            return Ok(value);
        }
        let value = compute.await?;
        if ttl_ms > 0 {
            self.front
                .cache
                .insert(name, &value, self.now.plus_millis(ttl_ms));
        }
        Ok(value)
    }

    /// Sends a request to the emulator, in this account and Region.
    pub(crate) async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>> {
        // The emulator does not know Meridian's credentials. moto takes the account from a header
        // and MiniStack from the access key id; neither checks the signature.
        let Self {
            account,
            region,
            service,
            ..
        } = self;
        let now = kms_os::system::now();
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={account}/{}/{region}/{service}/aws4_request, \
             SignedHeaders=host;x-amz-date, Signature={:064}",
            now.format("%Y%m%d"),
            0
        );
        let headers = request.headers_mut();
        headers.set("authorization", &authorization)?;
        headers.set("x-amz-date", &now.to_iso_basic())?;
        headers.set("x-moto-account-id", &account.to_string())?;
        headers.remove("x-amz-security-token");
        self.front.emulator.send(request).await
    }

    /// Like [`Self::send`], but an anonymous request stays anonymous.
    pub(crate) async fn send_as_caller(
        &self,
        mut request: Request<Body>,
    ) -> Result<Response<Body>> {
        if self.caller.is_none() && self.service == "s3" {
            request.extensions_mut().insert(AnonymousS3);
        }
        match self.caller {
            Some(_) => self.send(request).await,
            None => self.front.emulator.send(request).await,
        }
    }

    /// Makes a request of the front's own, and reads the successful response.
    pub(crate) async fn fetch(&self, request: Builder, body: String) -> Result<Response<Bytes>> {
        read_success(self.send(own_request(request, full(body))?).await?).await
    }

    /// Calls an operation of a JSON service in the emulator.
    pub(crate) async fn fetch_json(&self, operation: &str, input: Value) -> Result<Value> {
        let known = JSON_SERVICES
            .iter()
            .find(|(name, ..)| *name == self.service);
        let (_, prefix, version) =
            known.ok_or_else(|| Error::Internal(format!("{} has no JSON API", self.service)))?;
        let request = Request::post("/")
            .header("x-amz-target", format!("{prefix}{operation}"))
            .header("content-type", format!("application/x-amz-json-{version}"));
        parse_json(self.fetch(request, input.to_string()).await?.body())
    }

    /// Calls an action of a Query service in the emulator.
    pub(crate) async fn fetch_xml(
        &self,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Element> {
        let mut form = Form::new(parameters);
        form.set("Action", action);
        form.set("Version", api_version(&self.service));
        let request = Request::post("/").header("content-type", FORM_TYPE);
        Element::parse(self.fetch(request, form.to_string()).await?.body())
    }
}

/// Returns the version of a Query service's API.
pub(crate) fn api_version(service: &str) -> &'static str {
    match service {
        "cloudformation" => "2010-05-15",
        "ec2" => "2016-11-15",
        "rds" => "2014-10-31",
        "sns" => "2010-03-31",
        "sts" => "2011-06-15",
        _ => "2010-05-08",
    }
}

/// Completes a request with a host that no emulator mistakes for the name of a bucket.
pub(crate) fn own_request(request: Builder, body: Body) -> Result<Request<Body>> {
    request
        .header("host", "localhost")
        .body(body)
        .map_err(Error::internal)
}

/// Parses a response. Operations without output may return no body.
pub(crate) fn parse_json(body: &[u8]) -> Result<Value> {
    serde_json::from_slice(if body.is_empty() { b"{}" } else { body }).map_err(Error::internal)
}

pub(crate) fn parse_region(text: &str) -> Result<Region> {
    text.parse().map_err(|_| {
        Error::client(
            "InvalidParameterValue",
            format!("`{text}` is not a Region."),
        )
    })
}

pub(crate) fn arn_region(arn: &str) -> &str {
    arn.split(':').nth(3).unwrap_or_default()
}

/// Returns the ARN of the resource with the same name in another Region.
pub(crate) fn replica_arn(arn: &str, region: &str) -> String {
    arn.replacen(arn_region(arn), region, 1)
}

pub(crate) fn arn_account(arn: &str) -> Option<AccountId> {
    arn.split(':').nth(4)?.parse().ok()
}
