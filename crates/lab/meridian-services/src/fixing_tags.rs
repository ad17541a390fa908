//! The tags of CreateKey with which a client of a local cluster fixes a key's id or material.

/// The key's id.
pub const ID_TAG: &str = "_custom_id_";
/// The id that the key has in the emulator. The key does not keep this tag.
pub const EMULATOR_ID_TAG: &str = "_emulator_id_";
/// The key's material, in base64. The key does not keep this tag.
pub const MATERIAL_TAG: &str = "_custom_key_material_";
/// All of them.
pub const FIXING_TAGS: [&str; 3] = [ID_TAG, EMULATOR_ID_TAG, MATERIAL_TAG];
