//! Tokens signed with ES512 (ECDSA on P-521), which STS accepts and `jsonwebtoken` lacks.

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk};
use serde::{Deserialize, de::IgnoredAny};

const COORDINATE_BYTES: usize = 66;
const UNCOMPRESSED_POINT: u8 = 4;

#[derive(Deserialize)]
pub(super) struct Header {
    alg: String,
    pub(super) kid: Option<String>,
    /// Extensions that a verifier must understand. None is supported.
    crit: Option<IgnoredAny>,
}

impl Header {
    /// Returns the header of an ES512 token, and `None` for anything else.
    pub(super) fn of(token: &str) -> Option<Self> {
        let json = URL_SAFE_NO_PAD.decode(token.split('.').next()?).ok()?;
        let header: Self = serde_json::from_slice(&json).ok()?;
        let has_three_parts = token.split('.').count() == 3;
        (header.alg == "ES512" && header.crit.is_none() && has_three_parts).then_some(header)
    }
}

/// Returns `Some` if `key` signed the token.
pub(super) fn verify(token: &str, key: &Jwk) -> Option<()> {
    let key = match &key.algorithm {
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P521 => key,
        _ => return None,
    };
    let mut point = vec![UNCOMPRESSED_POINT];
    for coordinate in [&key.x, &key.y] {
        let bytes = URL_SAFE_NO_PAD.decode(coordinate).ok()?;
        // Half of all coordinates begin with a zero byte, which some providers omit.
        point.extend(std::iter::repeat_n(
            0,
            COORDINATE_BYTES.checked_sub(bytes.len())?,
        ));
        point.extend(bytes);
    }
    let (message, signature) = token.rsplit_once('.')?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point)
        .verify(message.as_bytes(), &signature)
        .ok()
}
