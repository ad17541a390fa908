//! Session tokens: made by one Region, read by every data Region, each with keys of its own.
//!
//! ```text
//!  label │ issuer │ content │ ( Region │ encapsulated key │ sealed )* │ signature of the issuer
//!                      │                                      │              over all before it
//!                      └── under a key of this token          ├── the key of the token
//!                                                             └── keys of SigV4 for this Region
//! ```
//!
//! Every field but the signature stands behind its length. The signature says who made the token
//! and no more: what a Region believes of another's sessions is decided above (`kms-ops`).

use kms_types::{Entropy, Region};
use zeroize::Zeroizing;

use crate::{
    CryptoError, Envelope, Signature, SigningKey, VerifyingKey,
    aead::{self, NONCE_BYTES},
    region_text::RegionReceiver,
    sigv4::DerivedKeys,
    transcript::{self, Transcript},
};

const LABEL: &str = "meridian/v2/session-token";
const PART_LABEL: &str = "meridian/v1/session-of-region";
/// Names the part that holds the note. No Region has this name, so earlier releases skip it.
const NOTE: &[u8] = b"#";
const SIGNED_AS: &str = "session-token";
/// Each token has a key of its own, which seals once.
const NONCE: [u8; NONCE_BYTES] = [0; NONCE_BYTES];

/// Makes a token with `content` for these Regions. One whose key is none is left out: it could read
/// nothing. The `note` is signed, but not encrypted.
pub fn issue(
    issuer: &Region,
    signing: &SigningKey,
    content: &[u8],
    note: Option<&[u8]>,
    parts: &[(RegionReceiver<'_>, DerivedKeys)],
    entropy: &mut dyn Entropy,
) -> Result<Vec<u8>, CryptoError> {
    let key = Zeroizing::new(entropy.array::<32>());
    let content = aead::seal_secret(&key, &NONCE, issuer.as_str().as_bytes(), content)?;
    let mut token = Transcript::new(LABEL)
        .field(issuer.as_str().as_bytes())
        .field(&content);
    for (to, keys) in parts {
        let secret = Zeroizing::new([key.as_slice(), &keys.to_bytes()].concat());
        let Ok(part) = to.seal(PART_LABEL, issuer.as_str(), &secret, entropy) else {
            continue;
        };
        token = token
            .field(to.region.as_str().as_bytes())
            .field(&part.encapsulated)
            .field(&part.sealed);
    }
    if let Some(note) = note {
        token = token.field(NOTE).field(note).field(&[]);
    }
    let mut token = token.into_bytes();
    let signature = signing.sign(SIGNED_AS, &token);
    token.extend_from_slice(signature.bytes());
    Ok(token)
}

/// A well-formed token. Whose it is, is proven only by [`SessionToken::open`].
#[derive(Debug)]
pub struct SessionToken<'a> {
    signed: &'a [u8],
    signature: Signature,
    issuer: Region,
    content: &'a [u8],
    parts: Vec<&'a [u8]>,
}

impl<'a> SessionToken<'a> {
    /// Reads a token; none for anything else.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (signed, signature) = bytes.split_last_chunk::<64>()?;
        let fields = transcript::fields(signed)?;
        let ([label, issuer, content], parts) = fields.split_first_chunk::<3>()?;
        let issuer = std::str::from_utf8(issuer).ok()?.parse().ok()?;
        let known = *label == LABEL.as_bytes() && parts.len() % 3 == 0;
        known.then(|| Self {
            signed,
            signature: Signature::from(*signature),
            issuer,
            content,
            parts: parts.to_vec(),
        })
    }

    /// The Region that says to have made it.
    pub fn issuer(&self) -> &Region {
        &self.issuer
    }

    /// Returns the issuer's note, which is proven once [`Self::open`] has succeeded.
    pub fn note(&self) -> Option<&'a [u8]> {
        let mut parts = self.parts.chunks(3);
        parts
            .find(|part| part.first() == Some(&NOTE))?
            .get(1)
            .copied()
    }

    /// What is in it for the Region `at`, if the holder of `issuer` made it.
    pub fn open(
        &self,
        issuer: &VerifyingKey,
        at: &RegionReceiver<'_>,
        with: &SigningKey,
    ) -> Option<(Zeroizing<Vec<u8>>, DerivedKeys)> {
        issuer
            .verify(SIGNED_AS, self.signed, &self.signature)
            .ok()?;
        let own = |part: &&[&[u8]]| part.first() == Some(&at.region.as_str().as_bytes());
        let [_, encapsulated, sealed] = self.parts.chunks(3).find(own)? else {
            return None;
        };
        let part = Envelope {
            encapsulated: encapsulated.to_vec(),
            sealed: sealed.to_vec(),
        };
        let secret = at.open(with, PART_LABEL, self.issuer.as_str(), &part)?;
        let (key, keys) = secret.split_first_chunk::<32>()?;
        let additional = self.issuer.as_str().as_bytes();
        let content = aead::open_secret(key, &NONCE, additional, self.content).ok()?;
        Some((content, DerivedKeys::from_bytes(keys)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{entropy_rng::test_entropy::Seeded, sigv4::IamRequests};
    use kms_types::DeploymentId;

    struct Site {
        name: Region,
        key: SigningKey,
    }

    impl Site {
        fn new(name: &str, seed: u64) -> Self {
            Self {
                name: name.parse().unwrap(),
                key: SigningKey::generate(&mut Seeded::new(seed)),
            }
        }

        fn receiver(&self) -> RegionReceiver<'_> {
            RegionReceiver {
                deployment: DeploymentId::from_random([1; 16]),
                region: &self.name,
                key: self.key.verifying(),
            }
        }

        fn part(&self) -> (RegionReceiver<'_>, DerivedKeys) {
            let keys = DerivedKeys::derive("s", &self.name, IamRequests::LeftToTheHome, 9..=10);
            (self.receiver(), keys)
        }

        fn open(&self, token: &[u8], issuer: &Site) -> Option<(Zeroizing<Vec<u8>>, DerivedKeys)> {
            SessionToken::parse(token)?.open(&issuer.key.verifying(), &self.receiver(), &self.key)
        }
    }

    fn token(maker: &Site, parts: &[&Site]) -> Vec<u8> {
        let parts: Vec<_> = parts.iter().map(|site| site.part()).collect();
        issue(
            &maker.name,
            &maker.key,
            b"content",
            None,
            &parts,
            &mut Seeded::new(9),
        )
        .unwrap()
    }

    #[test]
    fn every_region_reads_the_content_and_keys_of_its_own() {
        let a = Site::new("eu-west-1", 1);
        let b = Site::new("ap-south-1", 2);
        let token = token(&a, &[&a, &b]);
        for (site, other) in [(&a, &b), (&b, &a)] {
            let (content, keys) = site.open(&token, &a).unwrap();
            assert_eq!(content.as_slice(), b"content");
            assert!(keys.request_key(9, site.name.as_str(), "kms").is_some());
            assert!(keys.request_key(9, other.name.as_str(), "kms").is_none());
        }
        let window = |text: &[u8]| token.windows(text.len()).any(|window| window == text);
        assert!(!window(b"content"), "it tells its bearer nothing");
    }

    #[test]
    fn it_opens_for_whom_it_was_made_and_by_the_key_that_made_it() {
        let a = Site::new("eu-west-1", 1);
        let b = Site::new("ap-south-1", 2);
        let for_a = token(&a, &[&a]);
        assert!(
            b.open(&for_a, &a).is_none(),
            "nothing in it for this Region"
        );
        assert!(a.open(&for_a, &b).is_none(), "another key signed it");
        // Whoever has b's key says to be a.
        let forger = Site {
            name: a.name.clone(),
            key: SigningKey::generate(&mut Seeded::new(2)),
        };
        assert!(b.open(&token(&forger, &[&b]), &a).is_none());
    }

    #[test]
    fn every_changed_byte_closes_it() {
        let a = Site::new("eu-west-1", 1);
        let good = token(&a, &[&a]);
        for at in 0..good.len() {
            let mut changed = good.clone();
            changed[at] ^= 1;
            assert!(a.open(&changed, &a).is_none(), "byte {at}");
        }
        assert!(SessionToken::parse(&[]).is_none());
    }
}
