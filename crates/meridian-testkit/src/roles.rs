//! Clients of a new IAM role, for tests of a policy.
//!
//! It sends its few IAM and STS requests itself, so that no project has to compile two more SDKs.

use aws_credential_types::Credentials;
use aws_sdk_kms::Client;
use aws_sigv4::{
    http_request::{SignableBody, SignableRequest, SigningSettings, sign},
    sign::v4::SigningParams,
};
use http::Request;
use http_body_util::BodyExt;
use hyper_util::{client::legacy::Client as HttpClient, rt::TokioExecutor};
use serde_json::json;
use std::{
    error::Error as StdError,
    hash::{BuildHasher, RandomState},
    time::{Duration, SystemTime},
};

use crate::{client, cluster::Cluster, error::Error, wait::wait_until};

const REPLICATION_LIMIT: Duration = Duration::from_secs(60);

impl Cluster {
    /// A client of `region` that acts, for an hour, as a new IAM role with only this policy.
    pub async fn client_with_policy(&self, region: &str, policy: &str) -> Result<Client, Error> {
        let root = client::root_credentials();
        let iam =
            async |action, fields: &[(&str, &str)]| self.query(&root, region, action, fields).await;
        let name = format!("test-{:016x}", RandomState::new().hash_one(()));
        let user = ("UserName", &*name);
        let role = ("RoleName", &*name);
        // As on AWS, the root cannot assume a role.
        let principal = json!({ "AWS": iam("CreateUser", &[user]).await?.text("Arn")? });
        let trust =
            json!({ "Effect": "Allow", "Principal": principal, "Action": "sts:AssumeRole" });
        let trust = json!({ "Version": "2012-10-17", "Statement": [trust] }).to_string();
        let created = iam("CreateRole", &[role, ("AssumeRolePolicyDocument", &trust)]).await?;
        let fields = [role, ("PolicyName", "test"), ("PolicyDocument", policy)];
        iam("PutRolePolicy", &fields).await?;
        // IAM changes arrive in order, so a Region that knows this key also knows the policy.
        let key = iam("CreateAccessKey", &[user]).await?.credentials()?;
        let fields = [
            ("RoleArn", created.text("Arn")?),
            ("RoleSessionName", "test"),
        ];
        let what = format!("{region} knows the role {name}");
        let session = wait_until(what, REPLICATION_LIMIT, || async {
            match self.query(&key, region, "AssumeRole", &fields).await {
                Err(Error::Call { why, .. }) if why.contains(">InvalidClientTokenId<") => None,
                result => Some(result),
            }
        });
        let session = session.await??.credentials()?;
        iam(
            "DeleteAccessKey",
            &[user, ("AccessKeyId", key.access_key_id())],
        )
        .await?;
        iam("DeleteUser", &[user]).await?;
        let config = self.config(region).credentials_provider(session);
        Ok(Client::from_conf(config.build()))
    }

    async fn query(
        &self,
        credentials: &Credentials,
        region: &str,
        operation: &'static str,
        fields: &[(&str, &str)],
    ) -> Result<QueryResponse, Error> {
        let (service, version) = match operation {
            "AssumeRole" => ("sts", "2011-06-15"),
            _ => ("iam", "2010-05-08"),
        };
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("Action", operation), ("Version", version)])
            .extend_pairs(fields)
            .finish();
        match post(self.endpoint(), credentials, region, service, &body).await {
            Ok(xml) => Ok(QueryResponse { operation, xml }),
            Err(error) => Err(Error::Call {
                operation,
                why: error.to_string(),
            }),
        }
    }
}

struct QueryResponse {
    operation: &'static str,
    xml: String,
}

impl QueryResponse {
    /// Only for values without escapes.
    fn text(&self, element: &str) -> Result<&str, Error> {
        let after_tag = self.xml.split(&format!("<{element}>")).nth(1);
        let text = after_tag.and_then(|rest| rest.split('<').next());
        text.ok_or_else(|| Error::Call {
            operation: self.operation,
            why: format!("the response has no {element}"),
        })
    }

    fn credentials(&self) -> Result<Credentials, Error> {
        let id = self.text("AccessKeyId")?;
        let secret = self.text("SecretAccessKey")?;
        let token = self.text("SessionToken").ok().map(str::to_owned);
        Ok(Credentials::from_keys(id, secret, token))
    }
}

/// Returns the body of a successful response.
#[expect(clippy::disallowed_methods, reason = "a signature needs the real time")]
async fn post(
    endpoint: &str,
    credentials: &Credentials,
    region: &str,
    service: &str,
    body: &str,
) -> Result<String, Box<dyn StdError + Send + Sync>> {
    let identity = credentials.clone().into();
    let signer = SigningParams::builder()
        .identity(&identity)
        .region(region)
        .name(service)
        .time(SystemTime::now())
        .settings(SigningSettings::default());
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    let payload = SignableBody::Bytes(body.as_bytes());
    let request = SignableRequest::new("POST", endpoint, headers.into_iter(), payload)?;
    let (signed, _) = sign(request, &signer.build()?.into())?.into_parts();
    let mut request = Request::post(endpoint);
    for (name, value) in headers.into_iter().chain(signed.headers()) {
        request = request.header(name, value);
    }
    let client = HttpClient::builder(TokioExecutor::new()).build_http();
    let (head, body) = client
        .request(request.body(body.to_owned())?)
        .await?
        .into_parts();
    let body = String::from_utf8(body.collect().await?.to_bytes().into())?;
    match head.status.is_success() {
        true => Ok(body),
        false => Err(body.into()),
    }
}
