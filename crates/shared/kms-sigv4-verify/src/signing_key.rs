//! Derived keys of the credentials that call, so that a call looks its key up.

use kms_crypto::sigv4::{RequestKey, SigningSecret};
use kms_sigv4::scope::Scope;
use kms_types::Timestamp;
use parking_lot::Mutex;
use std::{borrow::Cow, collections::HashMap};

/// Most derived keys kept; beyond it the cache starts afresh.
const CAPACITY: usize = 1024;

/// An access key id and a scope.
type Name<'a> = (Cow<'a, str>, Scope<'a>);

struct Cached {
    // A replaced secret under an old access key id must not verify with the old derived key.
    secret: SigningSecret,
    key: RequestKey,
}

/// Derived keys by access key id and scope. Bounded; only known credentials get in.
#[derive(Default)]
pub(crate) struct SigningKeyCache(Mutex<HashMap<Name<'static>, Cached>>);

impl SigningKeyCache {
    /// The key of the scope, from memory or derived now; `at` is a time on the scope's day. None
    /// when the secret does not reach so far.
    pub(crate) fn key(
        &self,
        access_key_id: &str,
        secret: &SigningSecret,
        scope: &Scope<'_>,
        at: Timestamp,
    ) -> Option<RequestKey> {
        let name = (access_key_id.into(), scope.clone());
        if let Some(hit) = self.lookup(&name, secret) {
            return Some(hit);
        }
        // Outside the lock: two calls at a time may derive the same key, which costs less than
        // waiting.
        let key = secret.request_key(at, &scope.region, &scope.service)?;
        let cached = Cached {
            secret: secret.clone(),
            key: key.clone(),
        };
        let mut keys = self.0.lock();
        if keys.len() >= CAPACITY {
            keys.clear();
        }
        let name = (access_key_id.to_owned().into(), scope.clone().into_owned());
        keys.insert(name, cached);
        Some(key)
    }

    fn lookup(&self, name: &Name<'_>, secret: &SigningSecret) -> Option<RequestKey> {
        let keys = self.0.lock();
        let cached = keys.get(name)?;
        cached.secret.is(secret).then(|| cached.key.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeroize::Zeroizing;

    const AT: Timestamp = Timestamp::from_millis(1_770_000_000_000);

    fn scope(region: &str) -> Scope<'_> {
        Scope {
            date: AT.format("%Y%m%d").into(),
            region: region.into(),
            service: "kms".into(),
        }
    }

    fn secret(text: &str) -> SigningSecret {
        SigningSecret::whole(Zeroizing::new(text.into()))
    }

    #[test]
    fn a_replaced_secret_is_not_served_from_the_cache() {
        let cache = SigningKeyCache::default();
        let sign = |secret: &SigningSecret| {
            let key = cache.key("AK", secret, &scope("us-east-1"), AT).unwrap();
            key.sign("x")
        };
        let old = secret("old");
        let new = secret("new");
        let signed = sign(&old);
        assert_ne!(sign(&new), signed);
        assert_eq!(sign(&old), signed);
        assert_eq!(sign(&secret("old")), signed, "the same text, read again");
    }

    #[test]
    fn the_cache_stays_bounded() {
        let cache = SigningKeyCache::default();
        let secret = secret("secret");
        for n in 0..CAPACITY + 10 {
            let _ = cache.key("AK", &secret, &scope(&n.to_string()), AT);
        }
        assert!(cache.0.lock().len() <= CAPACITY);
    }
}
