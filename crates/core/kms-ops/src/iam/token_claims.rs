//! The session tags and the source identity that an identity provider puts into its token
//! [STS:API].

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

use super::{IamError, Params};

const TAGS: &str = "https://aws.amazon.com/tags";
/// The flattened form of the tags, for providers that cannot issue nested claims.
const FLAT_TAG_PREFIX: &str = "https://aws.amazon.com/tags/principal_tags/";
const FLAT_TRANSITIVE_KEYS: &str = "https://aws.amazon.com/tags/transitive_tag_keys";
const SOURCE_IDENTITY: &str = "https://aws.amazon.com/source_identity";

/// Returns the claims as the equivalent parameters of AssumeRole, so that the same rules validate
/// both. The token's signature must have been verified.
pub(super) fn session_params(token: &str) -> Result<Params, IamError> {
    let claims = payload(token).ok_or_else(|| invalid("payload"))?;
    let mut tags: Vec<(&str, &Value)> = claims
        .iter()
        .filter_map(|(name, value)| Some((name.strip_prefix(FLAT_TAG_PREFIX)?, value)))
        .collect();
    let mut transitive: Vec<&Value> = claims.get(FLAT_TRANSITIVE_KEYS).into_iter().collect();
    if let Some(nested) = claims.get(TAGS) {
        let nested = nested.as_object().ok_or_else(|| invalid(TAGS))?;
        if let Some(nested_tags) = nested.get("principal_tags") {
            let nested_tags = nested_tags.as_object().ok_or_else(|| invalid(TAGS))?;
            tags.extend(nested_tags.iter().map(|(key, value)| (key.as_str(), value)));
        }
        transitive.extend(nested.get("transitive_tag_keys"));
    }
    let mut params = BTreeMap::new();
    for (n, (key, value)) in (1..).zip(tags) {
        let [Value::String(value)] = elements(value) else {
            return Err(invalid(TAGS));
        };
        params.insert(format!("Tags.member.{n}.Key"), key.to_owned());
        params.insert(format!("Tags.member.{n}.Value"), value.clone());
    }
    for (n, key) in (1..).zip(transitive.into_iter().flat_map(elements)) {
        let key = key.as_str().ok_or_else(|| invalid(TAGS))?;
        params.insert(format!("TransitiveTagKeys.member.{n}"), key.to_owned());
    }
    if let Some(identity) = claims.get(SOURCE_IDENTITY) {
        let identity = identity.as_str().ok_or_else(|| invalid(SOURCE_IDENTITY))?;
        params.insert("SourceIdentity".to_owned(), identity.to_owned());
    }
    Ok(Params::new(params))
}

/// Returns the values of a verified token's `aud`.
pub(super) fn audiences(token: &str) -> Vec<String> {
    let claim = payload(token).and_then(|mut claims| claims.remove("aud"));
    let values = claim.iter().flat_map(elements).filter_map(Value::as_str);
    values.map(str::to_owned).collect()
}

fn payload(token: &str) -> Option<Map<String, Value>> {
    let json = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&json).ok()
}

/// Providers write a single value either alone or as a list of one.
fn elements(value: &Value) -> &[Value] {
    match value {
        Value::Array(elements) => elements,
        single => std::slice::from_ref(single),
    }
}

fn invalid(part: &str) -> IamError {
    IamError::InvalidIdentityToken(format!("The token's {part} is malformed."))
}
