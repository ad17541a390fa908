//! A path of the XKS proxy on one line, then a body: a refusal blames the request, in a text that
//! the protocol allows (H1).

use kms_xks::{ErrorName, proxy::Route};

use super::Target;

pub(crate) const TARGET: Target = Target {
    name: "xks_request",
    run,
    seeds,
};

fn run(input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let path = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let body = parts.next().unwrap_or_default();
    if let Some(Err(error)) = Route::of(&path).map(|route| route.parse(body)) {
        assert!([ErrorName::Validation, ErrorName::UnsupportedOperation].contains(&error.name));
        assert!(error.message.len() < 512 && error.message.is_ascii());
    }
}

fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    vec![
        (
            "encrypt",
            include_bytes!("../corpus/xks_request/encrypt").to_vec(),
        ),
        (
            "decrypt",
            include_bytes!("../corpus/xks_request/decrypt").to_vec(),
        ),
    ]
}
