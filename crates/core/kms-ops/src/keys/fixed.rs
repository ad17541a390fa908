//! Ids and materials that a test fixes, in the tags that LocalStack has for it. Only a local
//! cluster looks at them: elsewhere they are tags like any other, as in AWS KMS.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_crypto::KeyMaterial;
use kms_state::is_made_by;
use kms_types::{KeyId, KeySpec};
use zeroize::Zeroizing;

use crate::{Error, Tag, decision::DecisionContext};

const ID: &str = "_custom_id_";
/// Like [`ID`], but the key does not keep the tag. It is for keys that an emulator has too.
const SHARED_ID: &str = "_emulator_id_";
/// The tag whose value is a new key's material in a local cluster.
pub const MATERIAL_TAG: &str = "_custom_key_material_";
/// The largest key, ML-DSA-87 as PEM in base64, takes 9 KiB.
const MAX_MATERIAL_BYTES: usize = 16 << 10;

/// What a new key is to have; nothing unless a test asks for it.
#[derive(Default)]
pub(crate) struct Fixed {
    pub(crate) id: Option<KeyId>,
    pub(crate) material: Option<KeyMaterial>,
    /// The tags that the key keeps.
    pub(crate) tags: Vec<Tag>,
}

/// What the tags of a CreateKey fix.
pub(crate) fn of(
    context: &DecisionContext<'_>,
    tags: &[Tag],
    (spec, is_multi_region): (KeySpec, bool),
) -> Result<Fixed, Error> {
    if !context.settings.is_local {
        return Ok(Fixed {
            tags: tags.to_vec(),
            ..Fixed::default()
        });
    }
    let value = |name: &str| {
        let tag = tags.iter().find(|tag| tag.tag_key == name);
        tag.map(|tag| tag.tag_value.as_str())
    };
    let kept = tags
        .iter()
        .filter(|tag| ![MATERIAL_TAG, SHARED_ID].contains(&&*tag.tag_key));
    Ok(Fixed {
        id: value(ID)
            .or(value(SHARED_ID))
            .map(|text| id(context, text, is_multi_region))
            .transpose()?,
        material: value(MATERIAL_TAG)
            .map(|text| material(text, spec))
            .transpose()?,
        tags: kept.cloned().collect(),
    })
}

fn id(context: &DecisionContext<'_>, text: &str, is_multi_region: bool) -> Result<KeyId, Error> {
    let refused = |reason: String| Err(Error::Validation(format!("Invalid tag {ID}: {reason}")));
    let id: KeyId = match text.to_ascii_lowercase().parse() {
        Ok(id) => id,
        Err(error) => {
            return refused(format!(
                "{error}. Ciphertexts hold the ID in 16 bytes, so use a UUID, and give the key \
                 its name with CreateAlias."
            ));
        }
    };
    if id.is_multi_region() != is_multi_region {
        return refused(
            "a key ID must begin with mrk- if and only if the key is multi-Region. Change the ID \
             or MultiRegion."
                .into(),
        );
    }
    if is_multi_region && context.settings.twin.is_none() && !may_create(context, &id) {
        let home = context
            .view
            .identity_home()
            .map_or("none now", |(home, _)| home.as_str());
        return refused(format!(
            "the last 12 digits of a multi-Region key ID identify the Region that created it, and \
             these do not match {}. Use an ID that CreateKey returned in this Region, or create \
             the key with an ID of your own in the identity home ({home}) and replicate it.",
            context.region
        ));
    }
    match context.view.key(&id) {
        Some(_) => refused(format!(
            "a key with the ID {id} already exists, and is never replaced. Use that key, or \
             choose another ID."
        )),
        None if context.view.is_taken(&id) => refused(format!(
            "the ID {id} belongs to a deleted key or to a key of another Region, and cannot be \
             used again. Choose another ID, or start a new cluster."
        )),
        None => Ok(id),
    }
}

/// A key's first record needs no majority, so only one Region may create each id: the one that it
/// names, or else the identity home.
fn may_create(context: &DecisionContext<'_>, id: &KeyId) -> bool {
    let mut voters = context
        .view
        .directory()
        .into_iter()
        .flat_map(|it| it.voters.keys());
    is_made_by(id, context.region)
        || context.view.is_identity_home() && !voters.any(|it| is_made_by(id, it))
}

/// No error repeats the value.
fn material(text: &str, spec: KeySpec) -> Result<KeyMaterial, Error> {
    let invalid = |reason| Error::Validation(format!("Invalid tag {MATERIAL_TAG}: {reason}."));
    if text.len() > MAX_MATERIAL_BYTES {
        return Err(invalid(format!(
            "the value exceeds {MAX_MATERIAL_BYTES} bytes. Pass only the key"
        )));
    }
    let bytes = match text.contains("-----BEGIN ") {
        true => Some(text.as_bytes().to_vec()),
        // The `base64` program wraps its lines.
        false => STANDARD
            .decode(Zeroizing::new(String::from_iter(text.split_whitespace())))
            .ok(),
    };
    let material =
        bytes.and_then(|it| KeyMaterial::import_any_format(spec, &Zeroizing::new(it)).ok());
    material.ok_or_else(|| {
        invalid(format!(
            "the value must be base64-encoded {spec} key material, which is {}. Correct it or the \
             KeySpec, or omit the tag for random material",
            KeyMaterial::accepted_formats(spec)
        ))
    })
}
