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
const MATERIAL: &str = "_custom_key_material_";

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
        .filter(|tag| ![MATERIAL, SHARED_ID].contains(&&*tag.tag_key));
    Ok(Fixed {
        id: value(ID)
            .or(value(SHARED_ID))
            .map(|text| id(context, text, is_multi_region))
            .transpose()?,
        material: value(MATERIAL)
            .map(|text| material(text, spec))
            .transpose()?,
        tags: kept.cloned().collect(),
    })
}

fn id(context: &DecisionContext<'_>, text: &str, is_multi_region: bool) -> Result<KeyId, Error> {
    let refused = |reason: String| Err(Error::Validation(format!("Invalid tag {ID}: {reason}")));
    let id: KeyId = match text.parse() {
        Ok(id) => id,
        Err(error) => return refused(format!("{error}.")),
    };
    if id.is_multi_region() != is_multi_region {
        return refused(
            "a key ID must begin with mrk- if and only if the key is multi-Region.".into(),
        );
    }
    // Other Regions would not believe that this one made the key; those of a twin do.
    if is_multi_region && context.settings.twin.is_none() && !is_made_by(&id, context.region) {
        return refused(format!(
            "the last 12 digits of a multi-Region key ID identify the Region that created it, and \
             these do not match {}. Use an ID that CreateKey returned in this Region.",
            context.region
        ));
    }
    match context.view.key(&id) {
        Some(_) => refused(format!("a key with the ID {id} already exists.")),
        None if context.view.is_taken(&id) => refused(format!(
            "the ID {id} belongs to a deleted key or to a key of another Region, and cannot be \
             used again. Choose another ID, or start a new cluster."
        )),
        None => Ok(id),
    }
}

fn material(text: &str, spec: KeySpec) -> Result<KeyMaterial, Error> {
    let bytes = STANDARD.decode(text).map(Zeroizing::new).ok();
    let material = bytes.and_then(|bytes| KeyMaterial::import(spec, &bytes).ok());
    // Never repeats the value.
    material.ok_or_else(|| {
        Error::Validation(format!(
            "Invalid tag {MATERIAL}: the value must be base64-encoded {spec} key material."
        ))
    })
}
