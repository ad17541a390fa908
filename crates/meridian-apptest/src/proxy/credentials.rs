//! The credentials of the program's requests.

use bytes::Bytes;
use http::{Request, header};
use kms_types::AccountId;
use meridian_local::{
    credentials::{ACCESS_KEY_ID, SECOND_ACCESS_KEY, SECRET_ACCESS_KEY},
    gateway::signed_by,
};

fn development_secret(key_id: &str) -> &'static str {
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
    let service = service.to_owned();
    meridian_services::sign_again(
        request,
        (&key_id, development_secret(&key_id)),
        region.as_str(),
        &service,
    )
    .ok()
}
