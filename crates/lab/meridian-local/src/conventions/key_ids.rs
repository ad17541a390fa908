//! The emulators take any word as a key id. Ciphertexts hold an id in 16 bytes, so each word
//! stands for a fixed UUID.

use kms_types::{KeyId, KeyIdKind};
use meridian_services::fixing_tags::ID_TAG;
use serde_json::Value;

const KEY_PARAMETERS: [&str; 4] = ["KeyId", "TargetKeyId", "SourceKeyId", "DestinationKeyId"];
/// KMS refuses longer parameters, and should go on doing so.
const MAX_NAME_BYTES: usize = 2048;

/// Returns the id for any spelling. Stored keys have these ids, so the result must never change.
pub(crate) fn fixed_id(name: &str) -> KeyId {
    name.to_ascii_lowercase().parse().unwrap_or_else(|_| {
        let digest = kms_crypto::sha256(&[b"meridian key id ", name.as_bytes()]);
        let kind = match name.starts_with("mrk-") {
            true => KeyIdKind::MultiRegion,
            false => KeyIdKind::SingleRegion,
        };
        KeyId::from_random(kind, digest.first_chunk().copied().unwrap_or_default())
    })
}

/// Returns the parameters of a KMS request that name a key.
pub(crate) fn named_keys(input: &Value) -> impl Iterator<Item = &str> {
    KEY_PARAMETERS
        .iter()
        .filter_map(|name| input.get(name)?.as_str())
}

/// Returns the id that a CreateKey request asks for.
pub(crate) fn custom_id(input: &mut Value) -> Option<&mut Value> {
    let tags = input.get_mut("Tags")?.as_array_mut()?;
    let tag = tags
        .iter_mut()
        .find(|it| it.get("TagKey").is_some_and(|name| name == ID_TAG))?;
    tag.get_mut("TagValue")
}

/// Replaces the words in a KMS request, and returns whether it had any.
pub(crate) fn translate(operation: &str, input: &mut Value) -> bool {
    let replace = |value: Option<&mut Value>| {
        let value = value?;
        let name = value.as_str()?;
        *value = translated(name).filter(|it| it != name)?.into();
        Some(())
    };
    let mut is_changed = operation == "CreateKey" && replace(custom_id(input)).is_some();
    for name in KEY_PARAMETERS {
        is_changed |= replace(input.get_mut(name)).is_some();
    }
    is_changed
}

/// Returns `None` for an alias, and for what KMS must refuse.
pub(crate) fn translated(name: &str) -> Option<String> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.starts_with("alias/") {
        return None;
    } else if !name.starts_with("arn:") {
        return Some(fixed_id(name).to_string());
    }
    let (place, id) = name.split_once(":key/").filter(|(_, id)| !id.is_empty())?;
    // Compose keeps the quotes of KMS_REGION='us-east-1', and local-kms puts them in its ARNs.
    Some(format!(
        "{}:key/{}",
        place.replace(['"', '\''], ""),
        fixed_id(id)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn a_word_keeps_its_id_in_every_release() {
        assert_eq!(
            fixed_id("ledger-key").to_string(),
            "195247c8-12f0-4c90-9b05-5c952ace19b7"
        );
        assert!(fixed_id("mrk-ledger").is_multi_region());
    }

    #[test]
    fn what_kms_understands_or_must_refuse_is_left_alone() {
        let id = "1234abcd-12ab-34cd-56ef-1234567890ab";
        let place = "arn:aws:kms:us-east-1:111122223333";
        let arns = [
            format!("{place}:key/{id}"),
            format!("{place}:alias/a"),
            format!("{place}:key/"),
        ];
        let names = [id, "alias/a", "", &"a".repeat(2049)].map(str::to_owned);
        for name in names.into_iter().chain(arns) {
            assert!(
                !translate("Encrypt", &mut json!({ "KeyId": name, "Policy": "word" })),
                "{name}"
            );
        }
        let mut input = json!({ "KeyId": id.to_uppercase() });
        assert!(translate("Encrypt", &mut input) && input["KeyId"] == id);
    }

    proptest! {
        #[test]
        fn a_word_names_one_key_in_every_parameter(word in "[b-zA-Z0-9_./ -]{1,40}") {
            let id = fixed_id(&word).to_string();
            let mut input = json!({
                "KeyId": word,
                "DestinationKeyId": format!("arn:aws:kms:'eu-west-2':111122223333:key/{word}"),
                "Tags": [{ "TagKey": "name", "TagValue": word }, { "TagKey": ID_TAG, "TagValue": word }],
            });
            prop_assert!(translate("CreateKey", &mut input));
            prop_assert_eq!(&input, &json!({
                "KeyId": id,
                "DestinationKeyId": format!("arn:aws:kms:eu-west-2:111122223333:key/{id}"),
                "Tags": [{ "TagKey": "name", "TagValue": word }, { "TagKey": ID_TAG, "TagValue": id }],
            }));
            prop_assert!(!translate("CreateKey", &mut input));
        }
    }
}
