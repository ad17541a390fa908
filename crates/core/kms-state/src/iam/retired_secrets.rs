//! The earlier secrets of configured access keys, which must never work again (ADR 0013).
//!
//! They are stored as OIDC providers of the system account, because Regions of earlier releases
//! must be able to follow the identity home, and to keep these records if they are promoted.

use kms_crypto::sigv4::{SigningSecret, beginning};
use kms_types::{AccountId, Timestamp};

use super::{Identity, IdentityKey, IdentityRecord, OidcProvider};

/// Recognizes a secret without revealing it: `REGION/DAY/SIGNATURE`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretFingerprint(String);

impl SecretFingerprint {
    /// Returns `None` if `secret` has only derived keys, and none for this Region and day.
    pub fn new(secret: &SigningSecret, region: &str, day: u32) -> Option<Self> {
        let signature = secret
            .request_key(beginning(day), region, "kms")?
            .sign("fingerprint");
        Some(Self(format!("{region}/{day}/{}", hex::encode(signature))))
    }

    /// Returns `true` if it was made from `secret`.
    pub fn matches(&self, secret: &SigningSecret) -> bool {
        let mut parts = self.0.split('/');
        let mut repeat = || Self::new(secret, parts.next()?, parts.next()?.parse().ok()?);
        repeat().as_ref() == Some(self)
    }

    /// Returns the stored form.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl IdentityKey {
    /// Returns the access key id, if this record lists its retired secrets.
    pub fn of_retired_secrets(&self) -> Option<&str> {
        match self {
            Self::OidcProvider(AccountId::SYSTEM, id) => Some(id),
            _ => None,
        }
    }
}

impl Identity {
    /// Returns the earlier secrets of an access key, oldest first.
    pub fn retired_secrets(&self, id: &str) -> Vec<SecretFingerprint> {
        let record = self.oidc_provider(AccountId::SYSTEM, id);
        let stored = record.into_iter().flat_map(|record| &record.thumbprints);
        stored.cloned().map(SecretFingerprint).collect()
    }

    /// Returns `true` if `secret` is among them.
    pub fn is_retired_secret(&self, id: &str, secret: &SigningSecret) -> bool {
        self.retired_secrets(id)
            .iter()
            .any(|retired| retired.matches(secret))
    }

    /// Returns the records that retire a secret here, and not in `other`.
    pub fn retirements_missing_in(&self, other: &Self) -> Vec<IdentityKey> {
        let records = self.from(&IdentityKey::OidcProvider(AccountId::SYSTEM, String::new()));
        let is_missing =
            |id: &str| is_retirement_missing(&self.retired_secrets(id), &other.retired_secrets(id));
        let keys = records.map(IdentityRecord::key);
        keys.filter(|key| key.of_retired_secrets().is_some_and(is_missing))
            .collect()
    }

    /// Returns when an edit last gave an access key a new secret, or zero if none is recorded.
    pub fn secret_set_at(&self, id: &str) -> Timestamp {
        let record = self.oidc_provider(AccountId::SYSTEM, id);
        record.map(|record| record.created_at).unwrap_or_default()
    }

    /// Returns the record that retires one more secret, without setting a new one.
    pub fn retiring(&self, id: &str, secret: SecretFingerprint) -> IdentityRecord {
        self.replacing(id, Some(secret), self.secret_set_at(id))
    }

    /// Returns the record that dates a new secret, and retires the `old` one.
    pub fn replacing(
        &self,
        id: &str,
        old: Option<SecretFingerprint>,
        at: Timestamp,
    ) -> IdentityRecord {
        let mut retired = self.retired_secrets(id);
        if let Some(old) = old.filter(|old| !retired.contains(old)) {
            retired.push(old);
        }
        IdentityRecord::OidcProvider(OidcProvider {
            account: AccountId::SYSTEM,
            url: id.to_owned(),
            thumbprints: retired
                .into_iter()
                .map(|SecretFingerprint(text)| text)
                .collect(),
            client_ids: [].into(),
            created_at: at,
            tags: [].into(),
        })
    }
}

/// Fingerprints of one secret differ by Region and day. But the first replacement in each of two
/// histories retires the same secret: the one that was in force when they forked.
fn is_retirement_missing(own: &[SecretFingerprint], theirs: &[SecretFingerprint]) -> bool {
    let lost = own.iter().filter(|it| !theirs.contains(it)).count();
    let is_repeated = theirs.iter().any(|it| !own.contains(it));
    lost > usize::from(is_repeated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_that_the_new_home_has_repeated_is_not_missing() {
        let list =
            |names: &str| Vec::from_iter(names.chars().map(|it| SecretFingerprint(it.into())));
        for (own, theirs, is_missing) in [
            ("a", "a", false),
            ("a", "ab", false),
            ("ab", "a", true),
            ("ab", "aB", false),
            ("abc", "aB", true),
            ("abc", "aBD", true),
        ] {
            assert_eq!(
                is_retirement_missing(&list(own), &list(theirs)),
                is_missing,
                "{own} {theirs}"
            );
        }
    }
}
