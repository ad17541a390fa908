//! A body of the KMS API, and the decision of a Region that has read it: every refusal has a class,
//! none is the service's own failure (H1).
//!
//! An input is the name of an operation, a line break, and the body.

use kms_http::{ApiError, response_json};
use kms_ops::{Decision, Error, Request, RespondError, Weight};
use kms_types::Operation;

use super::{ALIAS, Target, region, site};

pub(crate) const TARGET: Target = Target {
    name: "api_body",
    run,
    seeds,
};

fn run(input: &[u8]) {
    let at = input.iter().position(|byte| *byte == b'\n');
    let (name, body) = input.split_at(at.unwrap_or(0));
    let named = std::str::from_utf8(name).ok();
    let named = named.and_then(|name| name.parse().ok());
    // Also what does not begin with a name is read as something.
    let any = usize::from(name.first().copied().unwrap_or_default()) % Operation::ALL.len();
    let operation = named.unwrap_or(Operation::ALL[any]);
    match kms_http::fuzzing::operation(operation, body) {
        // RSA keys are not made by the thousand.
        Ok(request) if request.weight() < Weight::Heavy => decide(request),
        Ok(_) => {}
        Err(error) => assert!(error.status < 500, "H1: {operation}: {error:?}"),
    }
}

fn decide(request: Request) {
    let mut site = site();
    let root = region::root(region::OWN).expect("an account id");
    match site.prepare(&root, request) {
        Ok(Decision::Answer(response)) => drop(response_json(&response)),
        Ok(Decision::Propose(pending)) => {
            let outcome = site.apply(&pending.proposal);
            if let Err(RespondError::Failed(error)) = pending.respond(&site.state, outcome) {
                classified(&error);
            }
        }
        Err(error) => classified(&error),
    }
}

fn classified(error: &Error) {
    assert!(
        !matches!(error, Error::Internal(_)),
        "H1: an input is answered with {:?}",
        ApiError::from(error)
    );
}

fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let on_key = |name: &str, members: &str| {
        format!("{name}\n{{\"KeyId\":\"{ALIAS}\"{members}}}").into_bytes()
    };
    vec![
        (
            "encrypt",
            on_key(
                "Encrypt",
                r#","Plaintext":"aGVsbG8=","EncryptionContext":{"tenant":"blue"},"GrantTokens":["AQ"]"#,
            ),
        ),
        ("decrypt", on_key("Decrypt", r#","CiphertextBlob":"AQE=""#)),
        (
            "create_grant",
            on_key(
                "CreateGrant",
                r#","GranteePrincipal":"arn:aws:iam::111122223333:user/ann","Operations":["Decrypt"],"Constraints":{"EncryptionContextSubset":{"a":"b"}}"#,
            ),
        ),
        (
            "create_key",
            br#"CreateKey
{"Description":"d","KeySpec":"HMAC_256","KeyUsage":"GENERATE_VERIFY_MAC","MultiRegion":true,"Tags":[{"TagKey":"a","TagValue":"b"}]}"#
                .to_vec(),
        ),
        (
            "put_key_policy",
            on_key(
                "PutKeyPolicy",
                r#","Policy":"{\"Statement\":{\"Effect\":\"Allow\",\"Principal\":\"*\",\"Action\":\"kms:*\",\"Resource\":\"*\"}}""#,
            ),
        ),
        ("schedule_key_deletion", on_key("ScheduleKeyDeletion", r#","PendingWindowInDays":7"#)),
        ("list_grants", on_key("ListGrants", r#","Limit":5,"Marker":"AA==""#)),
    ]
}
