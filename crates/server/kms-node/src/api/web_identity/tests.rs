use jsonwebtoken::{EncodingKey, Header, encode};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use serde_json::{Value, json};

use super::*;

const NOW: Timestamp = Timestamp::from_millis(1_770_000_000_000);
const ISSUER: &str = "https://id.example/realms/ci";

struct Provider {
    signing: EncodingKey,
    jwk: Jwk,
}

impl Provider {
    fn new(name: &str) -> Self {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let signing = EncodingKey::from_ec_der(&key.serialize_der());
        let mut jwk = Jwk::from_encoding_key(&signing, Algorithm::ES256).unwrap();
        jwk.common.key_id = Some(name.into());
        Self { signing, jwk }
    }

    fn token(&self, claims: &Value) -> String {
        let header = Header {
            kid: self.jwk.common.key_id.clone(),
            ..Header::new(Algorithm::ES256)
        };
        encode(&header, claims, &self.signing).unwrap()
    }

    fn issuers(&self) -> OidcIssuers {
        let entry = OidcIssuerEntry {
            issuer: ISSUER.into(),
            keys: Some("unread".into()),
            keys_url: None,
            ca: None,
        };
        let issuers = OidcIssuers::new(&[entry]);
        let keys = vec![self.jwk.clone()];
        let issuer = issuers.0.values().next().unwrap();
        *issuer.keys.write() = Arc::new(JwkSet { keys });
        issuers
    }
}

fn claims(change: impl FnOnce(&mut Value)) -> Value {
    let now = NOW.as_secs();
    let mut claims = json!({
        "iss": ISSUER, "sub": "repo:octo/app", "aud": "sts.amazonaws.com",
        "iat": now - 10, "exp": now + 600,
    });
    change(&mut claims);
    claims
}

#[test]
fn a_token_of_a_known_issuer_says_who_asks() {
    let provider = Provider::new("1");
    let issuers = provider.issuers();
    let verified = issuers.verify(&provider.token(&claims(|_| {})), NOW);
    let expected = TokenClaims {
        issuer: "id.example/realms/ci".into(),
        subject: "repo:octo/app".into(),
        audiences: vec!["sts.amazonaws.com".into()],
    };
    assert_eq!(verified, Ok(expected));
    let several = provider.token(&claims(|c| c["aud"] = json!(["a", "b"])));
    assert_eq!(issuers.verify(&several, NOW).unwrap().audiences, ["a", "b"]);
}

#[test]
fn what_nobody_known_signed_for_now_is_refused() {
    let provider = Provider::new("1");
    let issuers = provider.issuers();
    let refused = |token: &str| match issuers.verify(token, NOW) {
        Err(IamError::InvalidIdentityToken(text) | IamError::ExpiredIdentityToken(text)) => text,
        other => panic!("{token}: {other:?}"),
    };
    let now = NOW.as_secs();
    let with = |change: fn(&mut Value, u64)| provider.token(&claims(|c| change(c, now)));
    assert!(refused(&with(|c, now| c["exp"] = now.into())).starts_with("Token expired"));
    assert!(refused(&with(|c, now| c["nbf"] = (now + 400).into())).contains("not valid yet"));
    assert!(refused(&with(|c, _| c["iss"] = "https://else.example".into())).contains("not an [["));
    assert!(refused(&with(|c, _| c["sub"] = Value::Null)).contains("lacks iss, sub"));
    // Of the same name, and another key.
    let other = Provider::new("1").token(&claims(|_| {}));
    assert!(refused(&other).contains("signature is not valid"));
    assert!(refused(&Provider::new("2").token(&claims(|_| {}))).contains("has the name"));
    for text in ["", "a.b.c", &"x".repeat(20_001)] {
        assert!(refused(text).contains("not a valid JWT"), "{text}");
    }
}

/// Whoever can read the public key could make such a token.
#[test]
fn a_mac_under_a_public_key_is_no_signature() {
    let provider = Provider::new("1");
    let secret = serde_json::to_vec(&provider.jwk).unwrap();
    let header = Header {
        kid: Some("1".into()),
        ..Header::new(Algorithm::HS256)
    };
    let key = EncodingKey::from_secret(&secret).unwrap();
    let token = encode(&header, &claims(|_| {}), &key).unwrap();
    let error = provider.issuers().verify(&token, NOW).unwrap_err();
    assert!(error.to_string().contains("not signed with a private key"));
}
