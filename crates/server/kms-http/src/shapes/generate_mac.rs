//! [KMS:GenerateMac]

use kms_ops::generate_mac::{Request, Response};

use super::{
    Input,
    answer::{Answer, Json},
    entries::{MAC_ALGORITHMS, grant_tokens, key_id, message},
};
use crate::validate::Members;

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    let message = message(members)?;
    let key_id = key_id(members)?;
    let mac_algorithm = members.required_choice("MacAlgorithm", &MAC_ALGORITHMS)?;
    let grant_tokens = grant_tokens(members)?;
    let dry_run = members.flag("DryRun")?.unwrap_or(false);
    let Some(mac_algorithm) = mac_algorithm else {
        return Err(members.refusal());
    };
    Ok(Request {
        message,
        key_id,
        mac_algorithm,
        grant_tokens,
        dry_run,
    })
}

pub(super) fn render(response: &Response) -> Json {
    Answer::default()
        .with_blob("Mac", &response.mac)
        .with_text("MacAlgorithm", &response.mac_algorithm)
        .with_text("KeyId", &response.key_id)
        .done()
}
