//! Random bytes in the place of imported material, so that such a key has its origin, and can lack
//! its material in one Region [KMS:ImportKeyMaterial].

use aws_lc_rs::rsa::{OAEP_SHA256_MGF1SHA256, OaepPublicEncryptingKey, PublicEncryptingKey};
use base64::{Engine, engine::general_purpose::STANDARD};
use kms_failover::{account::Key, json::Lenient};
use kms_os::system::OsEntropy;
use kms_types::{Entropy, KeyId, Region};
use serde_json::json;

use super::Builder;
use crate::Error;

/// None for a key whose material the cluster makes, as it does that of every key pair.
pub(super) fn material_for(key: &Key) -> Option<Vec<u8>> {
    let length = match (key.origin.as_str(), key.spec.as_str()) {
        ("EXTERNAL", "HMAC_224") => 28,
        ("EXTERNAL", "SYMMETRIC_DEFAULT" | "HMAC_256") => 32,
        ("EXTERNAL", "HMAC_384") => 48,
        ("EXTERNAL", "HMAC_512") => 64,
        _ => return None,
    };
    let mut material = vec![0; length];
    OsEntropy.fill(&mut material);
    Some(material)
}

impl Builder<'_> {
    pub(super) async fn import(
        &self,
        region: &Region,
        id: KeyId,
        material: Option<&[u8]>,
    ) -> Result<(), Error> {
        let Some(material) = material else {
            return Ok(());
        };
        let input = json!({
            "KeyId": id,
            "WrappingAlgorithm": "RSAES_OAEP_SHA_256",
            "WrappingKeySpec": "RSA_2048",
        });
        let parameters = self.kms(region, "GetParametersForImport", input).await?;
        let wrapped = wrap(parameters.text("PublicKey"), material)
            .ok_or_else(|| Error::Answer("it has no valid RSA wrapping key".into()))?;
        let input = json!({
            "KeyId": id,
            "ImportToken": parameters.at("ImportToken"),
            "EncryptedKeyMaterial": wrapped,
            "ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE",
        });
        self.kms(region, "ImportKeyMaterial", input).await?;
        self.wait_for_state(region, id, &["Enabled"]).await
    }
}

/// The key and the result are in base64.
fn wrap(public_key: &str, material: &[u8]) -> Option<String> {
    let key = PublicEncryptingKey::from_der(&STANDARD.decode(public_key).ok()?).ok()?;
    let key = OaepPublicEncryptingKey::new(key).ok()?;
    let mut buffer = vec![0; key.ciphertext_size()];
    let wrapped = key
        .encrypt(&OAEP_SHA256_MGF1SHA256, material, &mut buffer, None)
        .ok()?;
    Some(STANDARD.encode(wrapped))
}
