//! One file per operation: its JSON request to the typed one, its typed answer to JSON, and what of
//! the request the audit record shows.
//!
//! Deliberately absent: any rule that the API model does not state for a single member.

mod answer;
mod cancel_key_deletion;
mod connect_custom_key_store;
mod create_alias;
mod create_custom_key_store;
mod create_grant;
mod create_key;
mod custom_key_store_members;
mod decapsulate;
mod decrypt;
mod delete_alias;
mod delete_custom_key_store;
mod delete_imported_key_material;
mod derive_shared_secret;
mod describe_custom_key_stores;
mod describe_key;
mod disable_key;
mod disable_key_rotation;
mod disconnect_custom_key_store;
mod enable_key;
mod enable_key_rotation;
mod encapsulate;
mod encrypt;
mod entries;
mod generate_data_key;
mod generate_data_key_pair;
mod generate_data_key_pair_without_plaintext;
mod generate_data_key_without_plaintext;
mod generate_mac;
mod generate_random;
mod get_key_last_usage;
mod get_key_policy;
mod get_key_rotation_status;
mod get_parameters_for_import;
mod get_public_key;
mod import_key_material;
mod list_aliases;
mod list_grants;
mod list_key_policies;
mod list_key_rotations;
mod list_keys;
mod list_resource_tags;
mod list_retirable_grants;
mod put_key_policy;
mod re_encrypt;
mod replicate_key;
mod retire_grant;
mod revoke_grant;
mod rotate_key_on_demand;
mod schedule_key_deletion;
mod sign;
mod tag_resource;
mod untag_resource;
mod update_alias;
mod update_custom_key_store;
mod update_key_description;
mod update_primary_region;
mod verify;
mod verify_mac;

#[cfg(test)]
mod tests;

use kms_ops::{Request, Response};
use kms_types::{Operation, for_each_operation};
use serde_json::{Map, Value};

use crate::{
    target::TargetError,
    validate::{InputError, Members},
};
use answer::{Answer, Json};

/// What an operation's `parse` gives.
type Input<T> = Result<T, InputError>;

/// A request body as read: typed or refused, and in both cases what the audit record may show of
/// it.
pub(crate) struct Parsed {
    pub(crate) request: Result<Request, InputError>,
    pub(crate) audit_parameters: Value,
}

macro_rules! shapes {
    ($($operation:ident $file:ident $row:tt;)+) => {
        fn read_operation(operation: Operation, object: &Map<String, Value>) -> Parsed {
            match operation { $(Operation::$operation => read(object, $file::parse)),+ }
        }

        /// The JSON of an answer; operations without an output shape answer an empty body.
        pub fn response_json(response: &Response) -> Option<Vec<u8>> {
            let json: Option<Json> = match response {
                $(Response::$operation(response) => $file::render(response).into()),+
            };
            json.map(Vec::from)
        }
    };
}

for_each_operation!(shapes);

/// Reads the body of an operation that is implemented.
pub(crate) fn parse(
    operation: Operation,
    object: &Map<String, Value>,
) -> Result<Parsed, TargetError> {
    let parsed = read_operation(operation, object);
    Ok(match operation {
        // The record shows the grant's id instead (section 12.1).
        Operation::RetireGrant => Parsed {
            audit_parameters: Value::Null,
            ..parsed
        },
        _ => parsed,
    })
}

/// In a local cluster, fixed material is exempt from the constraints of tags. `kms-ops` limits it.
pub(crate) fn parse_local_create_key(
    mut object: Map<String, Value>,
) -> Result<Parsed, TargetError> {
    let mut materials = Vec::new();
    let tags = object.get_mut("Tags").and_then(Value::as_array_mut);
    for tag in tags.into_iter().flatten() {
        let is_material = tag
            .get("TagKey")
            .is_some_and(|it| it == kms_ops::create_key::MATERIAL_TAG);
        materials.push(match tag.get_mut("TagValue") {
            Some(Value::String(text)) if is_material => Some(std::mem::take(text)),
            _ => None,
        });
    }
    let mut parsed = parse(Operation::CreateKey, &object)?;
    if let Ok(Request::CreateKey(request)) = &mut parsed.request {
        for (tag, material) in request.tags.iter_mut().zip(materials) {
            tag.tag_value.extend(material);
        }
    }
    Ok(parsed)
}

fn read<R: Into<Request>>(
    object: &Map<String, Value>,
    parse: fn(&mut Members<'_>) -> Input<R>,
) -> Parsed {
    let mut members = Members::new(object);
    // `parse` fills in empty values for members that broke a constraint; `finish` keeps them from
    // being used.
    let request = parse(&mut members).and_then(|request| members.finish().map(|()| request.into()));
    Parsed {
        request,
        audit_parameters: members.into_parameters(),
    }
}

/// What an operation without an output shape renders.
fn no_output<R>(_: &R) -> Option<Json> {
    None
}

/// What an operation whose output shape has no members renders.
fn empty_output<R>(_: &R) -> Json {
    Answer::default().done()
}
