//! The caller that the console acts as: an IAM identity with an access key, like any client. Every
//! call is signed, authorized and recorded; none is tried twice.

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, StatusCode, header};
use http_body_util::Full;
use kms_client::{AwsEnvironment, ClientError, Credentials, Endpoint, read_text};
use kms_os::system::Clock;
use kms_sigv4::{PathForm, SigningContext, sign_request};
use kms_types::{Region, Timestamp};
use serde_json::Value;
use std::{collections::BTreeMap, io, time::Duration};

/// For pages: somebody waits.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// Who calls, and where.
pub struct Caller {
    endpoint: Endpoint,
    /// Regions that are elsewhere.
    others: BTreeMap<Region, Endpoint>,
    credentials: Credentials,
    clock: Clock,
}

/// A call without a result, as AWS's own programs show it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub(crate) struct Refusal {
    /// For example `AccessDeniedException`.
    pub(crate) code: String,
    /// Its words.
    pub(crate) message: String,
}

/// The code of a [`Refusal`] that came from nobody.
const SILENCE: &str = "NoAnswer";
/// By which audit records tell this page's calls from those of applications.
pub(crate) const USER_AGENT: &str = concat!("meridian-console/", env!("CARGO_PKG_VERSION"));

impl Refusal {
    /// Nobody has judged the call.
    pub(crate) fn is_silence(&self) -> bool {
        self.code == SILENCE
    }

    fn silence(error: impl ToString) -> Self {
        Self {
            code: SILENCE.into(),
            message: error.to_string(),
        }
    }
}

/// The services of AWS that the console asks.
#[derive(Debug, Clone, Copy)]
enum Service {
    Kms,
    Iam,
    Sts,
    CloudTrail,
}

impl Service {
    fn name(self) -> &'static str {
        match self {
            Self::Kms => "kms",
            Self::Iam => "iam",
            Self::Sts => "sts",
            Self::CloudTrail => "cloudtrail",
        }
    }
}

impl Caller {
    /// Calls the address of all Regions with the access key that the environment names.
    pub fn new(
        endpoint: &str,
        environment: AwsEnvironment,
        clock: Clock,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            endpoint: Endpoint::parse(endpoint, &environment)?,
            others: BTreeMap::new(),
            credentials: Credentials::new(environment),
            clock,
        })
    }

    /// Calls one Region at an address of its own.
    pub fn with(
        mut self,
        region: Region,
        endpoint: &str,
        environment: &AwsEnvironment,
    ) -> Result<Self, ClientError> {
        self.others
            .insert(region, Endpoint::parse(endpoint, environment)?);
        Ok(self)
    }

    fn endpoint(&self, region: &Region) -> &Endpoint {
        self.others.get(region).unwrap_or(&self.endpoint)
    }

    /// The time now, by the clock that signs.
    pub(crate) fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Calls an operation of KMS, and waits for it as long as a person would.
    pub(crate) async fn kms(
        &self,
        region: &Region,
        operation: &str,
        body: Value,
    ) -> Result<Value, Refusal> {
        self.kms_within(PATIENCE, region, operation, body).await
    }

    /// Calls an operation of KMS.
    pub(crate) async fn kms_within(
        &self,
        limit: Duration,
        region: &Region,
        operation: &str,
        body: Value,
    ) -> Result<Value, Refusal> {
        let target = format!("TrentService.{operation}");
        let asked = self.json(Service::Kms, region, &target, &body);
        within(limit, asked).await
    }

    /// Asks for calls on record.
    pub(crate) async fn lookup_events(
        &self,
        region: &Region,
        body: Value,
    ) -> Result<Value, Refusal> {
        const TARGET: &str = "com.amazonaws.cloudtrail.v20131101.CloudTrail_20131101.LookupEvents";
        let asked = self.json(Service::CloudTrail, region, TARGET, &body);
        within(PATIENCE, asked).await
    }

    /// The ARNs of the account's users or roles: `ListUsers`, `ListRoles`.
    pub(crate) async fn identities(
        &self,
        region: &Region,
        action: &str,
    ) -> Result<Vec<String>, Refusal> {
        let body = format!("Action={action}&Version=2010-05-08&MaxItems=100");
        let asked = self.form(Service::Iam, region, body);
        Ok(elements(&within(PATIENCE, asked).await?, "Arn"))
    }

    /// The text of an identity policy, by the name that an explanation gives it.
    pub(crate) async fn identity_policy(
        &self,
        region: &Region,
        name: &str,
    ) -> Result<String, Refusal> {
        let pairs = match inline_policy(name) {
            Some(pairs) => pairs,
            None => {
                let arn = ("PolicyArn", name.to_owned());
                let policy = vec![("Action", "GetPolicy".to_owned()), arn.clone()];
                let answer = self.identity_call(region, policy).await?;
                let version = elements(&answer, "DefaultVersionId").pop();
                let version = ("VersionId", version.unwrap_or_default());
                vec![("Action", "GetPolicyVersion".to_owned()), arn, version]
            }
        };
        let answer = self.identity_call(region, pairs).await?;
        let inline = || elements(&answer, "PolicyDocument").pop();
        let escaped = elements(&answer, "Document").pop().or_else(inline);
        Ok(unescaped(&escaped.unwrap_or_default()))
    }

    async fn identity_call(
        &self,
        region: &Region,
        pairs: Vec<(&str, String)>,
    ) -> Result<String, Refusal> {
        // In a block of its own: what writes it must not be held while the answer is awaited.
        let body = {
            let mut body = form_urlencoded::Serializer::new(String::new());
            body.extend_pairs(pairs);
            body.append_pair("Version", "2010-05-08").finish()
        };
        within(PATIENCE, self.form(Service::Iam, region, body)).await
    }

    /// The ARN that this caller has.
    pub(crate) async fn own_name(&self, region: &Region) -> Result<String, Refusal> {
        let body = "Action=GetCallerIdentity&Version=2011-06-15".to_owned();
        let answer = within(PATIENCE, self.form(Service::Sts, region, body)).await?;
        Ok(elements(&answer, "Arn").pop().unwrap_or_default())
    }

    /// Boxed, as everything that sends: pages make many calls at once, and what they wait for would
    /// lie on a thread's stack.
    fn json<'a>(
        &'a self,
        service: Service,
        region: &'a Region,
        target: &'a str,
        body: &'a Value,
    ) -> BoxFuture<'a, Result<Value, Refusal>> {
        Box::pin(self.json_unboxed(service, region, target, body))
    }

    async fn json_unboxed(
        &self,
        service: Service,
        region: &Region,
        target: &str,
        body: &Value,
    ) -> Result<Value, Refusal> {
        let head = Request::post("/")
            .header(header::CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("x-amz-target", target);
        let (status, text) = self.send(service, region, head, body.to_string()).await?;
        // DisableKey and others answer nothing.
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        if status == StatusCode::OK {
            return Ok(answer);
        }
        let text = |name: &str| answer.get(name).and_then(Value::as_str);
        let code = text("__type").and_then(|code| code.rsplit('#').next());
        Err(Refusal {
            code: code.map_or_else(|| status.to_string(), str::to_owned),
            message: text("message")
                .or_else(|| text("Message"))
                .unwrap_or_default()
                .to_owned(),
        })
    }

    fn form<'a>(
        &'a self,
        service: Service,
        region: &'a Region,
        body: String,
    ) -> BoxFuture<'a, Result<String, Refusal>> {
        Box::pin(self.form_unboxed(service, region, body))
    }

    async fn form_unboxed(
        &self,
        service: Service,
        region: &Region,
        body: String,
    ) -> Result<String, Refusal> {
        let head =
            Request::post("/").header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let (status, text) = self.send(service, region, head, body).await?;
        if status == StatusCode::OK {
            return Ok(text);
        }
        let first = |name| elements(&text, name).into_iter().next();
        Err(Refusal {
            code: first("Code").unwrap_or_else(|| status.to_string()),
            message: first("Message").unwrap_or_default(),
        })
    }

    async fn send(
        &self,
        service: Service,
        region: &Region,
        head: http::request::Builder,
        body: String,
    ) -> Result<(StatusCode, String), Refusal> {
        let request = self.signed(service, region, head, body);
        let request = request.await.map_err(Refusal::silence)?;
        let answer = self.endpoint(region).exchange(request).await;
        let answer = answer.map_err(Refusal::silence)?;
        let status = answer.status();
        let text = read_text(answer).await.map_err(Refusal::silence)?;
        Ok((status, text))
    }

    async fn signed(
        &self,
        service: Service,
        region: &Region,
        head: http::request::Builder,
        body: String,
    ) -> io::Result<Request<Full<Bytes>>> {
        let time = (self.clock)();
        let keys = self.credentials.current(time).await;
        let keys = keys.map_err(io::Error::other)?;
        let mut head = head
            .header(header::HOST, self.endpoint(region).authority())
            .header(header::USER_AGENT, USER_AGENT);
        if let Some(token) = &keys.session_token {
            head = head.header("x-amz-security-token", token);
        }
        let mut request = head.body(Bytes::from(body)).map_err(io::Error::other)?;
        let context = SigningContext {
            region: region.to_string(),
            service: service.name().into(),
            time,
            path_form: PathForm::Normalized,
        };
        sign_request(&mut request, &keys.access_key_id, &keys.secret, &context)
            .map_err(io::Error::other)?;
        Ok(request.map(Full::new))
    }
}

async fn within<T>(
    limit: Duration,
    asked: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let late = |_| Refusal::silence(format!("nothing within {limit:?}"));
    tokio::time::timeout(limit, asked).await.map_err(late)?
}

/// How to ask for `inline policy NAME of user OWNER`.
fn inline_policy(name: &str) -> Option<Vec<(&'static str, String)>> {
    let (policy, owner) = name.strip_prefix("inline policy ")?.rsplit_once(" of ")?;
    let (kind, owner) = owner.split_once(' ')?;
    let (action, member) = match kind {
        "user" => ("GetUserPolicy", "UserName"),
        "role" => ("GetRolePolicy", "RoleName"),
        "group" => ("GetGroupPolicy", "GroupName"),
        _ => return None,
    };
    Some(vec![
        ("Action", action.to_owned()),
        (member, owner.to_owned()),
        ("PolicyName", policy.to_owned()),
    ])
}

/// IAM escapes documents as addresses are, but for blanks.
fn unescaped(text: &str) -> String {
    let pair = format!("text={}", text.replace('+', "%2B").replace('&', "%26"));
    let read = form_urlencoded::parse(pair.as_bytes()).next();
    read.map(|(_, text)| text.into_owned()).unwrap_or_default()
}

/// The texts of all elements of this name. Answers of IAM and STS have names and ARNs in them, and
/// nothing that XML would have to escape but quotes and ampersands.
fn elements(xml: &str, name: &str) -> Vec<String> {
    let begin = format!("<{name}>");
    let end = format!("</{name}>");
    let found = xml.split(&begin).skip(1);
    let texts = found.filter_map(|rest| rest.split(&end).next());
    let plain = |text: &str| {
        text.replace("&quot;", "\"")
            .replace("&apos;", "'")
            .replace("&lt;", "<")
            .replace("&gt;", ">")
            .replace("&amp;", "&")
    };
    texts.map(plain).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_is_asked_for_by_the_name_that_explanations_give_it() {
        let pairs = inline_policy("inline policy own of it of user ann").unwrap();
        let values: Vec<&str> = pairs.iter().map(|(_, value)| value.as_str()).collect();
        assert_eq!(values, ["GetUserPolicy", "ann", "own of it"]);
        assert!(inline_policy("arn:aws:iam::1:policy/own").is_none());
        assert_eq!(
            unescaped("%7B%22a%22%3A%20%22b+c%22%7D"),
            "{\"a\": \"b+c\"}"
        );
    }

    #[test]
    fn texts_of_elements_are_found() {
        let xml = "<Users><member><Arn>arn:aws:iam::1:user/a</Arn></member><member><Arn>b&amp;c</Arn></member></Users>";
        assert_eq!(elements(xml, "Arn"), ["arn:aws:iam::1:user/a", "b&c"]);
        assert!(elements(xml, "Code").is_empty());
    }
}
