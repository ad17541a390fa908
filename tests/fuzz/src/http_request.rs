//! A request from its first byte to its verified caller: head, query, and signature. Nobody without
//! the secret is anybody (B5), and what is signed is covered whole.

use bytes::Bytes;
use http::Request;
use kms_http::{Authenticator, Credential};
use kms_sigv4::{PathForm, SigningContext, presign_request, sign_request};
use kms_types::{Principal, Timestamp};
use zeroize::Zeroizing;

use super::{Target, region};

pub(crate) const TARGET: Target = Target {
    name: "http_request",
    run,
    seeds,
};

const NOW: Timestamp = Timestamp::from_millis(1_770_106_449_000);
const ID: &str = "test";
const SECRET: &str = "the secret that inputs are not signed with";
/// As many as the server takes.
const MOST_HEADERS: usize = 64;

fn run(input: &[u8]) {
    let Some(mut request) = parse(input) else {
        return;
    };
    assert!(!verifies(&request), "B5: nobody signed this request");
    request.headers_mut().remove("authorization");
    if sign_request(&mut request, ID, SECRET, &context()).is_err() || !verifies(&request) {
        return;
    }
    let mut longer = request.clone();
    *longer.body_mut() = [request.body(), &b"x"[..]].concat().into();
    assert!(!verifies(&longer), "B5: the signature leaves out the body");
    *request.method_mut() = http::Method::TRACE;
    assert!(
        !verifies(&request),
        "B5: the signature leaves out the method"
    );
}

/// As hyper reads it; its own parser is what it uses.
fn parse(input: &[u8]) -> Option<Request<Bytes>> {
    let mut headers = [httparse::EMPTY_HEADER; MOST_HEADERS];
    let mut head = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(length) = head.parse(input).ok()? else {
        return None;
    };
    let mut request = Request::builder().method(head.method?).uri(head.path?);
    for header in head.headers.iter() {
        request = request.header(header.name, header.value);
    }
    let body = Bytes::copy_from_slice(input.get(length..)?);
    request
        .body(body)
        .ok()
        .filter(|request| request.method() != http::Method::TRACE)
}

fn verifies(request: &Request<Bytes>) -> bool {
    let account = region::OWN.parse().expect("an account id");
    let secret = Zeroizing::new(SECRET.to_owned());
    let known = vec![Credential::configured(
        ID.into(),
        secret,
        Principal::Root { account },
    )];
    let (head, body) = request.clone().into_parts();
    let authenticator = Authenticator::new("us-east-1".parse().expect("a Region"));
    authenticator.verify(&head, &body, NOW, &known).is_ok()
}

fn context() -> SigningContext {
    SigningContext {
        region: "us-east-1".into(),
        service: "kms".into(),
        time: NOW,
        path_form: PathForm::Normalized,
    }
}

fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let bare = || {
        Request::post("/?a=%7e&b")
            .header("host", "localhost:4599")
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", "TrentService.ListKeys")
            .body(Bytes::from_static(b"{}"))
            .expect("a request")
    };
    let mut signed = bare();
    let mut presigned = bare();
    sign_request(&mut signed, ID, "another secret", &context()).expect("it has a host");
    presign_request(
        &mut presigned,
        ID,
        "another secret",
        Some("token"),
        60,
        &context(),
    )
    .expect("it has a host");
    vec![
        ("bare", written(&bare())),
        ("signed", written(&signed)),
        ("presigned", written(&presigned)),
    ]
}

fn written(request: &Request<Bytes>) -> Vec<u8> {
    let mut text = format!("{} {} HTTP/1.1\r\n", request.method(), request.uri()).into_bytes();
    for (name, value) in request.headers() {
        text.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    [&text, &b"\r\n"[..], request.body()].concat()
}
