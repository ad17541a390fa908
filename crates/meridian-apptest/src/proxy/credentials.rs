//! The credentials of the program's requests.

use bytes::Bytes;
use http::{HeaderMap, Request, header};
use kms_sigv4::{PathForm, SigningContext, sign_request};
use kms_types::AccountId;
use meridian_local::{
    credentials::{ACCESS_KEY_ID, SECOND_ACCESS_KEY, SECRET_ACCESS_KEY},
    gateway::signed_by,
};
use std::collections::BTreeMap;

/// The secret access key and the session token of an access key id.
pub(crate) type Secrets = BTreeMap<String, (String, String)>;

pub(crate) fn development_secret(key_id: &str) -> &'static str {
    match key_id {
        SECOND_ACCESS_KEY => SECOND_ACCESS_KEY,
        _ => SECRET_ACCESS_KEY,
    }
}

/// Signs a request again, unless IAM or STS may have issued its access key. Suites that were
/// written for a mock overwrite any of the key, the secret and the token with a placeholder.
pub(super) fn replace_placeholder(request: &mut Request<Bytes>, account: AccountId) -> Option<()> {
    let (key_id, region) = signed_by(request)?;
    let authorization = request
        .headers()
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?;
    let service = authorization
        .split_once("/aws4_request")?
        .0
        .rsplit('/')
        .next()?;
    let is_issued = ["AKIA", "ASIA"]
        .iter()
        .any(|start| key_id.starts_with(start))
        && key_id.len() == 20
        && !key_id.ends_with("EXAMPLE");
    if is_issued {
        return None;
    }
    let is_known = [ACCESS_KEY_ID, SECOND_ACCESS_KEY].contains(&key_id.as_str())
        || key_id.parse::<AccountId>().is_ok()
        || key_id.ends_with(".amazonaws.com");
    let key_id = if is_known {
        key_id
    } else {
        account.to_string()
    };
    let context = SigningContext {
        region: region.to_string(),
        service: service.to_owned(),
        time: kms_os::system::now(),
        path_form: PathForm::Normalized,
    };
    // Other headers may change on the way to a node.
    let mut headers = std::mem::take(request.headers_mut());
    headers.remove("x-amz-security-token");
    let signed = headers.iter().filter(|(name, _)| {
        matches!(name.as_str(), "host" | "content-type") || name.as_str().starts_with("x-amz-")
    });
    *request.headers_mut() = signed
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect::<HeaderMap>();
    let result = sign_request(request, &key_id, development_secret(&key_id), &context);
    headers.extend(std::mem::take(request.headers_mut()));
    *request.headers_mut() = headers;
    result.ok()
}

/// Reads the access key from a response of CreateAccessKey, AssumeRole and the like.
pub(super) fn issued(response: &[u8]) -> Option<(String, (String, String))> {
    let document = roxmltree::Document::parse(str::from_utf8(response).ok()?).ok()?;
    let member = |name: &str| {
        let node = document
            .descendants()
            .find(|node| node.has_tag_name(name))?;
        node.text().map(str::to_owned)
    };
    let secrets = (
        member("SecretAccessKey")?,
        member("SessionToken").unwrap_or_default(),
    );
    Some((member("AccessKeyId")?, secrets))
}
