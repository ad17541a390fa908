//! The text of a sealed root key file. The keys lie under one random key, and that lies under each
//! recipient's: a passphrase, the secret of a set of shares, or a secret that a PKCS#11 token has
//! sealed. Any recipient opens all of it.
//!
//! ```text
//! meridian-sealed-root-key-v1
//! passphrase MEMORY_KIB PASSES LANES SALT SEALED
//! shares NEEDED MADE SET SEALED
//! token LABEL_IN_HEX KEY SECRET SEALED
//! keys SEALED
//! ```
//!
//! A share is a line of its own, for one person each: `meridian-share-v1 SET NEEDED MADE SHARE`.

use kms_crypto::{PassphraseCost, RootKey, SealingKey, Share, ShareCount};
use kms_types::Entropy;
use std::str::FromStr;
use zeroize::Zeroizing;

use crate::{RootKeys, passphrase};

pub(crate) const HEADER: &str = "meridian-sealed-root-key-v1";
/// No file is longer.
pub(crate) const MOST_BYTES: u64 = 16_384;
const SHARE_HEADER: &str = "meridian-share-v1";
const KEYS: &str = "keys";

/// Root keys that are not open, and who can open them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SealedKeys {
    recipients: Vec<Recipient>,
    keys: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Recipient {
    Passphrase {
        cost: PassphraseCost,
        salt: [u8; 16],
        sealed: Vec<u8>,
    },
    Shares {
        count: ShareCount,
        set: [u8; 8],
        sealed: Vec<u8>,
    },
    Token {
        secret: TokenSecret,
        sealed: Vec<u8>,
    },
}

/// The secret of a recipient, as a PKCS#11 token has sealed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenSecret {
    /// The token's label.
    pub token: String,
    /// The label of the key in it; one word.
    pub key: String,
    /// What that key opens.
    pub sealed: Vec<u8>,
}

/// One person's share, as it is written down.
#[derive(Clone)]
pub struct WrittenShare {
    set: [u8; 8],
    count: ShareCount,
    share: Share,
}

/// What opens a sealed file.
pub enum Opener {
    /// Somebody knows the passphrase.
    Passphrase(Zeroizing<String>),
    /// Enough people have come together.
    Shares(Vec<WrittenShare>),
    /// A token has opened its [`TokenSecret`].
    Token(Zeroizing<Vec<u8>>),
}

/// For whom a file is sealed.
#[derive(Clone, Default)]
pub struct Recipients {
    /// A passphrase.
    pub passphrase: Option<Zeroizing<String>>,
    /// A set of shares.
    pub shares: Option<ShareCount>,
    /// For each token 32 random bytes, and what it has made of them.
    pub tokens: Vec<(Zeroizing<Vec<u8>>, TokenSecret)>,
}

impl SealedKeys {
    /// Seals keys for these recipients; the shares are for the people who keep them.
    pub(crate) fn seal(
        keys: &RootKeys,
        recipients: &Recipients,
        entropy: &mut dyn Entropy,
    ) -> Option<(Self, Zeroizing<[u8; 32]>, Vec<WrittenShare>)> {
        let secret = Zeroizing::new(entropy.array());
        let under = SealingKey::from_secret(secret.as_slice())?;
        let mut sealed = Self {
            recipients: Vec::new(),
            keys: Vec::new(),
        };
        if let Some(passphrase) = &recipients.passphrase {
            let cost = PassphraseCost::RECOMMENDED;
            let salt = entropy.array();
            let person = SealingKey::from_passphrase(passphrase, &salt, cost).ok()?;
            let recipient = Recipient::Passphrase {
                cost,
                salt,
                sealed: Vec::new(),
            };
            sealed.add(recipient, &under, &person, entropy)?;
        }
        let mut written = Vec::new();
        if let Some(count) = recipients.shares {
            let people = SealingKey::generate(entropy);
            let set = entropy.array();
            let shares = people.split(count, entropy).ok()?.into_iter();
            written = shares
                .map(|share| WrittenShare { set, count, share })
                .collect();
            let recipient = Recipient::Shares {
                count,
                set,
                sealed: Vec::new(),
            };
            sealed.add(recipient, &under, &people, entropy)?;
        }
        for (bytes, secret) in &recipients.tokens {
            let recipient = Recipient::Token {
                secret: secret.clone(),
                sealed: Vec::new(),
            };
            sealed.add(recipient, &under, &SealingKey::from_secret(bytes)?, entropy)?;
        }
        sealed.replace(keys, &under, entropy)?;
        Some((sealed, secret, written))
    }

    /// The tokens among its recipients.
    pub(crate) fn tokens(self) -> Vec<TokenSecret> {
        let tokens = self
            .recipients
            .into_iter()
            .filter_map(|recipient| match recipient {
                Recipient::Token { secret, .. } => Some(secret),
                _ => None,
            });
        tokens.collect()
    }

    fn add(
        &mut self,
        mut recipient: Recipient,
        under: &SealingKey,
        person: &SealingKey,
        entropy: &mut dyn Entropy,
    ) -> Option<()> {
        let for_person = under.seal_for(person, &recipient.about(), entropy).ok()?;
        *recipient.sealed_mut() = for_person;
        self.recipients.push(recipient);
        Some(())
    }

    /// Other keys for the same recipients, by whoever has opened the file.
    pub(crate) fn replace(
        &mut self,
        keys: &RootKeys,
        under: &SealingKey,
        entropy: &mut dyn Entropy,
    ) -> Option<()> {
        let mut plain = Zeroizing::new(Vec::with_capacity(32 * crate::file_format::MOST_KEYS));
        for key in keys.iter().take(crate::file_format::MOST_KEYS) {
            plain.extend_from_slice(key.expose_for_provider());
        }
        self.keys = under.seal(KEYS, &plain, entropy).ok()?;
        Some(())
    }

    /// What the keys lie under, if `opener` is one of the recipients. A passphrase takes a moment.
    pub(crate) fn open_by(&self, opener: &Opener) -> Option<SealingKey> {
        match opener {
            Opener::Passphrase(given) => passphrase::spellings(given)
                .into_iter()
                .find_map(|spelling| self.open_exactly_by(&Opener::Passphrase(spelling))),
            Opener::Shares(_) | Opener::Token(_) => self.open_exactly_by(opener),
        }
    }

    fn open_exactly_by(&self, opener: &Opener) -> Option<SealingKey> {
        let mut recipients = self.recipients.iter();
        recipients.find_map(|recipient| {
            let person = recipient.key_of(opener)?;
            SealingKey::opened_by(&person, &recipient.about(), recipient.sealed())
        })
    }

    /// Returns `true` if `share` belongs to the set that the keys are sealed for.
    pub(crate) fn is_sealed_for(&self, share: &WrittenShare) -> bool {
        let mut recipients = self.recipients.iter();
        recipients.any(|it| matches!(it, Recipient::Shares { set, .. } if *set == share.set))
    }

    /// The keys, with what they lie under.
    pub(crate) fn open(&self, under: &SealingKey) -> Option<RootKeys> {
        let plain = under.open(KEYS, &self.keys)?;
        let (keys, []) = plain.as_chunks::<32>() else {
            return None;
        };
        let keys = keys.iter();
        RootKeys::from_newest_on(keys.map(|key| RootKey::from_bytes(Zeroizing::new(*key))))
    }

    pub(crate) fn encode(&self) -> String {
        let recipients = self.recipients.iter();
        let lines = recipients.map(|recipient| {
            format!(
                "{} {}\n",
                recipient.about(),
                hex::encode(recipient.sealed())
            )
        });
        let keys = hex::encode(&self.keys);
        format!("{HEADER}\n{}{KEYS} {keys}\n", lines.collect::<String>())
    }

    /// Reads what [`Self::encode`] wrote; `None` for anything else.
    pub(crate) fn decode(text: &str) -> Option<Self> {
        let mut lines = text.strip_suffix('\n')?.split('\n');
        (lines.next()? == HEADER).then_some(())?;
        let mut lines: Vec<&str> = lines.collect();
        let keys = lines.pop()?.strip_prefix(KEYS)?.strip_prefix(' ')?;
        let recipients = lines.into_iter().map(Recipient::decode);
        Some(Self {
            recipients: recipients.collect::<Option<_>>()?,
            keys: hex::decode(keys).ok()?,
        })
    }
}

impl Recipient {
    /// What the file says of it, which goes into the sealing: nobody makes a guess cheaper by
    /// changing the file.
    fn about(&self) -> String {
        match self {
            Self::Passphrase { cost, salt, .. } => {
                let PassphraseCost {
                    memory_kib,
                    passes,
                    lanes,
                } = cost;
                let salt = hex::encode(salt);
                format!("passphrase {memory_kib} {passes} {lanes} {salt}")
            }
            Self::Shares { count, set, .. } => {
                let ShareCount { needed, made } = count;
                format!("shares {needed} {made} {}", hex::encode(set))
            }
            Self::Token { secret, .. } => {
                let TokenSecret { token, key, sealed } = secret;
                format!("token {} {key} {}", hex::encode(token), hex::encode(sealed))
            }
        }
    }

    fn sealed(&self) -> &[u8] {
        let (Self::Passphrase { sealed, .. }
        | Self::Shares { sealed, .. }
        | Self::Token { sealed, .. }) = self;
        sealed
    }

    fn sealed_mut(&mut self) -> &mut Vec<u8> {
        let (Self::Passphrase { sealed, .. }
        | Self::Shares { sealed, .. }
        | Self::Token { sealed, .. }) = self;
        sealed
    }

    fn key_of(&self, opener: &Opener) -> Option<SealingKey> {
        match (self, opener) {
            (Self::Passphrase { cost, salt, .. }, Opener::Passphrase(passphrase)) => {
                SealingKey::from_passphrase(passphrase, salt, *cost).ok()
            }
            (Self::Shares { set, .. }, Opener::Shares(shares)) => {
                let shares = shares.iter().filter(|share| share.set == *set);
                let shares: Vec<Share> = shares.map(|share| share.share.clone()).collect();
                SealingKey::combine(&shares).ok()
            }
            (Self::Token { .. }, Opener::Token(secret)) => SealingKey::from_secret(secret),
            _ => None,
        }
    }

    fn decode(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["passphrase", memory_kib, passes, lanes, salt, sealed] => Some(Self::Passphrase {
                cost: PassphraseCost {
                    memory_kib: memory_kib.parse().ok()?,
                    passes: passes.parse().ok()?,
                    lanes: lanes.parse().ok()?,
                },
                salt: hex::decode(salt).ok()?.try_into().ok()?,
                sealed: hex::decode(sealed).ok()?,
            }),
            ["token", token, key, secret, sealed] => Some(Self::Token {
                secret: TokenSecret {
                    token: String::from_utf8(hex::decode(token).ok()?).ok()?,
                    key: (*key).to_owned(),
                    sealed: hex::decode(secret).ok()?,
                },
                sealed: hex::decode(sealed).ok()?,
            }),
            ["shares", needed, made, set, sealed] => Some(Self::Shares {
                count: count(needed, made)?,
                set: hex::decode(set).ok()?.try_into().ok()?,
                sealed: hex::decode(sealed).ok()?,
            }),
            _ => None,
        }
    }
}

fn count(needed: &str, made: &str) -> Option<ShareCount> {
    Some(ShareCount {
        needed: needed.parse().ok()?,
        made: made.parse().ok()?,
    })
}

impl WrittenShare {
    /// The line that a person keeps.
    pub fn to_text(&self) -> Zeroizing<String> {
        let ShareCount { needed, made } = self.count;
        let share = Zeroizing::new(hex::encode(self.share.as_slice()));
        let set = hex::encode(self.set);
        Zeroizing::new(format!(
            "{SHARE_HEADER} {set} {needed} {made} {}\n",
            share.as_str()
        ))
    }

    /// How many open the file.
    pub fn needed(&self) -> u8 {
        self.count.needed
    }
}

/// A text that is no share.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not a share written by `meridian root-key seal`")]
pub struct NotAShare;

impl FromStr for WrittenShare {
    type Err = NotAShare;

    fn from_str(text: &str) -> Result<Self, NotAShare> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let [SHARE_HEADER, set, needed, made, share] = words.as_slice() else {
            return Err(NotAShare);
        };
        let share = hex::decode(share).map_err(|_| NotAShare)?;
        Ok(Self {
            set: hex::decode(set)
                .ok()
                .and_then(|set| set.try_into().ok())
                .ok_or(NotAShare)?,
            count: count(needed, made).ok_or(NotAShare)?,
            share: Zeroizing::new(share),
        })
    }
}

impl std::fmt::Debug for WrittenShare {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "WrittenShare({}, ..)", hex::encode(self.set))
    }
}

impl std::fmt::Debug for Opener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Passphrase(_) => "Passphrase(..)",
            Self::Shares(_) => "Shares(..)",
            Self::Token(_) => "Token(..)",
        })
    }
}

impl std::fmt::Debug for Recipients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let passphrase = self.passphrase.is_some();
        write!(f, "Recipients({passphrase}, {:?})", self.shares)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seeded::Seeded;

    fn sealed() -> (SealedKeys, RootKeys, Vec<WrittenShare>) {
        let entropy = &mut Seeded::new(1);
        let keys = RootKeys::one(RootKey::generate(entropy));
        let keys = keys.followed_by(RootKey::generate(entropy));
        let recipients = Recipients {
            tokens: Vec::new(),
            passphrase: Some(Zeroizing::new("correct horse".to_owned())),
            shares: Some(ShareCount { needed: 2, made: 3 }),
        };
        let (sealed, _, shares) = SealedKeys::seal(&keys, &recipients, entropy).unwrap();
        (sealed, keys, shares)
    }

    #[test]
    fn each_recipient_opens_the_file_alone_and_nobody_else_does() {
        let (sealed, keys, shares) = sealed();
        let sealed = SealedKeys::decode(&sealed.encode()).unwrap();
        let opened = |opener: Opener| sealed.open(&sealed.open_by(&opener)?);
        let passphrase = |text: &str| Opener::Passphrase(Zeroizing::new(text.to_owned()));
        assert_eq!(opened(passphrase("correct horse")), Some(keys.clone()));
        assert_eq!(opened(passphrase("correct horse ")), None);
        let written = shares.iter().map(|share| share.to_text().parse().unwrap());
        let written: Vec<WrittenShare> = written.collect();
        let [one, two, three] = written.as_slice() else {
            panic!("three were made");
        };
        for pair in [[one, two], [three, one]] {
            let pair = Opener::Shares(pair.map(Clone::clone).into());
            assert_eq!(opened(pair), Some(keys.clone()));
        }
        assert_eq!(opened(Opener::Shares(vec![two.clone()])), None);
    }

    #[test]
    fn whatever_is_changed_in_the_file_opens_nothing() {
        let (sealed, _, shares) = sealed();
        let text = sealed.encode();
        for (from, to) in [
            ("shares 2 3", "shares 2 4"),
            ("shares 2 3", "shares 2 3 "),
            (HEADER, "meridian-sealed-root-key-v2"),
            ("\nkeys ", "\nkeys 00"),
        ] {
            assert!(text.contains(from));
            let changed = SealedKeys::decode(&text.replacen(from, to, 1));
            let opener = Opener::Shares(shares.clone());
            let opened = changed.and_then(|changed| changed.open(&changed.open_by(&opener)?));
            assert_eq!(opened, None, "{to}");
        }
        assert!(SealedKeys::decode("").is_none());
        assert!("meridian-share-v1 00".parse::<WrittenShare>().is_err());
    }
}
