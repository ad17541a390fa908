//! What an answer says: to the history of the key, to the judge, and to whoever reads the trace.

use super::{Busy, Task};
use crate::address::RegionNumber;
use crate::call_history::Answered;
use crate::deployment::region_name;
use kms_ops::{Error, KeyMetadata, Response, StateName};
use kms_types::{KeyState, MaterialId};

/// Bytes of a ciphertext before the id of its material (docs/adr/0003).
const BEFORE_MATERIAL_BYTES: usize = 19;

/// What the history of the key remembers of an answer; none when [`KeyModel`] is not about it.
///
/// [`KeyModel`]: crate::key_model::KeyModel
pub(super) fn answered(answer: Option<&Result<Response, Error>>) -> Option<Answered> {
    Some(match answer {
        // The outcome is unknown: the change may still take effect (B4).
        None | Some(Err(Error::Internal(_) | Error::Unavailable(_))) => Answered::Nothing,
        Some(Ok(Response::DescribeKey(described))) => description(&described.key_metadata)?,
        Some(Ok(Response::CreateGrant(granted))) => Answered::Granted(granted.grant_id),
        Some(Ok(_)) => Answered::Done,
        Some(Err(Error::Disabled { .. })) => Answered::Disabled,
        Some(Err(Error::KeyNotFound { .. })) => Answered::NotFound,
        Some(Err(Error::AccessDenied { .. })) => Answered::Denied,
        Some(Err(Error::GrantNotFound { .. })) => Answered::NoSuchGrant,
        Some(Err(Error::InvalidState { state, .. })) => match state {
            StateName::NotPendingDeletion => Answered::NotPendingDeletion,
            StateName::Is(KeyState::PendingDeletion | KeyState::PendingReplicaDeletion) => {
                Answered::PendingDeletion
            }
            StateName::Is(_) => return None,
        },
        Some(Err(_)) => return None,
    })
}

fn description(metadata: &KeyMetadata) -> Option<Answered> {
    let number = match metadata.description.strip_prefix('d') {
        Some(number) => number.parse().ok()?,
        None => 0,
    };
    Some(Answered::Description(metadata.key_state, number))
}

/// The line of the trace about a call that ended.
pub(super) fn describe(
    busy: &Busy,
    region: RegionNumber,
    answer: Option<&Result<Response, Error>>,
) -> String {
    let Busy { call, at, task, .. } = busy;
    let name = region_name(region);
    let what = describe_task(task);
    let answer = describe_answer(answer);
    format!("call {call} from {name} at {at}: {what}: {answer}")
}

fn describe_task(task: &Task) -> String {
    match task {
        Task::Create { multi_region: true } => "create a multi-Region key".to_owned(),
        Task::Create {
            multi_region: false,
        } => "create a key".to_owned(),
        Task::Seal { key, .. } => format!("seal under {key}"),
        Task::SealInSetBack { key, .. } => {
            format!("seal under {key} in a Region that was set back")
        }
        Task::Open { blob } => format!("open of {} from {}", blob.key, region_name(blob.region)),
        Task::Ask { key, asked } => format!("{asked:?} {key}"),
        Task::Share { key, change } => format!("{change} of {key}"),
    }
}

fn describe_answer(answer: Option<&Result<Response, Error>>) -> String {
    match answer {
        None => "no answer".to_owned(),
        Some(Ok(Response::CreateKey(created))) => format!("key {}", created.key_metadata.key_id),
        Some(Ok(Response::DescribeKey(described))) => {
            let metadata = &described.key_metadata;
            format!("{:?} `{}`", metadata.key_state, metadata.description)
        }
        Some(Ok(_)) => "done".to_owned(),
        Some(Err(error)) => error.to_string(),
    }
}

/// Which material a ciphertext names.
pub(super) fn material_of(ciphertext: &[u8]) -> Option<MaterialId> {
    let (_, rest) = ciphertext.split_at_checked(BEFORE_MATERIAL_BYTES)?;
    let bytes = rest.first_chunk::<32>()?;
    Some(MaterialId::from_bytes(*bytes))
}
