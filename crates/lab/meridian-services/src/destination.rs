//! Decides whether a request is for the cluster, or for the emulator and its applications.
//!
//! A request that names its service, in its signature, target or form, goes there under any host
//! name. Otherwise the host decides, and an unknown name may be an application's custom domain.

use futures::{StreamExt, stream};
use http::{Request, request::Parts};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Incoming;
use kms_sigv4_verify::Api;
pub use kms_types::OWN_SERVICES;
use kms_types::limits::MAX_REQUEST_BYTES;
use std::net::Ipv4Addr;

use crate::{
    Body, Error,
    form::Form,
    headers::HeadersExt,
    protocol::{has_form, is_kms, signing_name, target},
    services::s3::virtual_bucket,
};

/// Docker, Podman and Kubernetes give such names to machines.
const MACHINE_DOMAINS: [&str; 4] = [
    ".docker.internal",
    ".containers.internal",
    ".svc",
    ".cluster.local",
];

/// Where a request goes.
pub struct Destination {
    /// The signing name of the service in the request's signature or target.
    pub service: Option<String>,
    /// `false` for the requests that the cluster serves.
    pub is_for_emulator: bool,
}

/// The meaning of a request's host name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostKind {
    /// The gateway itself.
    Gateway,
    /// A bucket, an API, a function or the like, named as emulators do.
    Resource,
    /// An application's custom domain, or a name that somebody has given to the gateway.
    Unknown,
}

impl Destination {
    /// May read the start of the body. The returned request still has all of it.
    pub async fn of(request: Request<Incoming>) -> (Self, Request<Body>) {
        let incomplete = |error: hyper::Error| Error::client("IncompleteBody", error.to_string());
        Self::of_boxed(request.map(|body| body.map_err(incomplete).boxed_unsync())).await
    }

    async fn of_boxed(request: Request<Body>) -> (Self, Request<Body>) {
        let (head, mut body) = request.into_parts();
        let service = is_kms(&head)
            .then(|| "kms".to_owned())
            .or_else(|| signing_name(&head));
        let is_for_emulator = match service.as_deref() {
            Some("cloudtrail") => !target(&head).ends_with(".LookupEvents"),
            Some(service) => Api::named(service).is_none(),
            None if head.uri.path() != "/" || !has_form(&head) => true,
            None if HostKind::of(&head, &[]) == HostKind::Gateway => false,
            None => {
                let mut form = peek_form(&mut body).await;
                form.add_encoded(head.uri.query().unwrap_or_default().as_bytes());
                // An application's form may well have a field named `Action`.
                let is_aws = form.has("Action") && form.has("Version");
                !is_aws && form.text("Action") != "AssumeRoleWithWebIdentity"
            }
        };
        (
            Self {
                service,
                is_for_emulator,
            },
            Request::from_parts(head, body),
        )
    }
}

impl HostKind {
    /// `own_names` are those that the user has declared for the gateway.
    pub fn of(head: &Parts, own_names: &[String]) -> Self {
        let host = head.uri.host().or(head.headers.text("host"));
        let host = host.unwrap_or_default().to_ascii_lowercase();
        // This leaves no dot in an IPv6 address.
        let host = host
            .split(':')
            .next()
            .unwrap_or_default()
            .trim_end_matches('.');
        let local = host.strip_suffix(".localstack.cloud").unwrap_or(host);
        let subdomain = local.strip_suffix(".localhost");
        if !local.contains('.')
            || host.parse::<Ipv4Addr>().is_ok()
            || subdomain.is_some_and(|it| OWN_SERVICES.contains(&it))
            || MACHINE_DOMAINS.iter().any(|it| host.ends_with(it))
            || own_names.iter().any(|it| it == host)
        {
            Self::Gateway
        } else if virtual_bucket(local).is_some() {
            Self::Resource
        } else {
            Self::Unknown
        }
    }
}

/// Parses as much of a body as a node would accept, and puts it back, with any error.
async fn peek_form(body: &mut Body) -> Form {
    let mut frames = Vec::new();
    let mut bytes = Vec::new();
    while bytes.len() <= MAX_REQUEST_BYTES
        && let Some(frame) = body.frame().await
    {
        let data = frame.as_ref().ok().and_then(|it| it.data_ref()).cloned();
        frames.push(frame);
        let Some(data) = data else { break };
        bytes.extend_from_slice(&data);
    }
    let rest = BodyStream::new(std::mem::take(body));
    *body = StreamBody::new(stream::iter(frames).chain(rest)).boxed_unsync();
    let mut form = Form::default();
    form.add_encoded(&bytes);
    form
}

#[cfg(test)]
mod tests {
    use super::{
        HostKind::{Gateway, Resource, Unknown},
        *,
    };
    use crate::{payload, protocol::FORM_TYPE};
    use hyper::body::Frame;

    const HOSTS: [(&str, HostKind); 15] = [
        ("127.0.0.1:4566", Gateway),
        ("[::ffff:127.0.0.1]:4566", Gateway),
        ("s3:4566", Gateway),
        ("KMS.localhost.:4566", Gateway),
        ("localhost.localstack.cloud", Gateway),
        ("host.docker.internal", Gateway),
        ("kms.default.svc", Gateway),
        ("site.localhost:4566", Resource),
        ("a1.execute-api.localhost:4566", Resource),
        (
            "A1.Lambda-URL.us-east-1.localhost.localstack.cloud",
            Resource,
        ),
        ("kms.s3-website.localhost", Resource),
        ("site.s3.example", Resource),
        ("shop.example", Unknown),
        ("sts.us-east-1.amazonaws.com", Unknown),
        ("kms-1.elb.us-east-1.amazonaws.com", Unknown),
    ];

    fn head(host: &str) -> Parts {
        let request = Request::post("/")
            .header("host", host)
            .header("content-type", FORM_TYPE);
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn a_host_is_the_gateways_by_its_form_or_by_declaration() {
        for (host, kind) in HOSTS {
            assert_eq!(HostKind::of(&head(host), &[]), kind, "{host}");
        }
        assert_eq!(
            HostKind::of(&head("a.localhost:1"), &["a.localhost".into()]),
            Gateway
        );
    }

    #[tokio::test]
    async fn sts_gets_its_forms_under_any_name_and_applications_get_theirs_whole() {
        let long = "a".repeat(2 * MAX_REQUEST_BYTES);
        for (host, kind) in HOSTS {
            for (form, is_aws) in [
                ("RoleArn=r&Action=AssumeRoleWithWebIdentity", true),
                ("Action=GetCallerIdentity&Version=2011-06-15", true),
                ("Action=Save&name=ann", false),
                ("", false),
                (&long, false),
            ] {
                let chunks = form.as_bytes().chunks(form.len() / 8 + 1);
                let frames = Vec::from_iter(chunks.map(|it| Ok(Frame::data(it.to_vec().into()))));
                let body = StreamBody::new(stream::iter(frames)).boxed_unsync();
                let (found, request) =
                    Destination::of_boxed(Request::from_parts(head(host), body)).await;
                assert_eq!(
                    found.is_for_emulator,
                    !is_aws && kind != Gateway,
                    "{host} {form:.50}"
                );
                assert!(payload::read(request.into_body()).await.unwrap() == form);
            }
        }
    }
}
