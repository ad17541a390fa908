//! Grant tokens as text: issued by CreateGrant, and read by RetireGrant alone. The grants that are
//! there count without one, so that a token in any other request is not looked at (section 8.4):
//! clients take theirs along into every Region.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use kms_crypto::{DomainKey, GrantToken};
use kms_types::{Entropy, GrantId, KeyId};

use crate::{Env, Error, decision::DecisionContext};

/// A fresh token for a grant.
pub(crate) fn issue(
    domain: &DomainKey,
    key: KeyId,
    grant: GrantId,
    entropy: &mut dyn Entropy,
) -> String {
    URL_SAFE_NO_PAD.encode(GrantToken::issue(domain, key, grant, entropy).to_bytes())
}

/// The key and the grant that a token stands for. They may be gone.
pub(crate) fn read(
    context: &DecisionContext<'_>,
    env: &Env<'_>,
    text: &str,
) -> Result<(KeyId, GrantId), Error> {
    let bytes = URL_SAFE_NO_PAD
        .decode(text)
        .map_err(|_| Error::InvalidGrantToken)?;
    let token = GrantToken::parse(&bytes).map_err(|_| Error::InvalidGrantToken)?;
    let version = token.domain_version();
    match env.keyring.domain_key(version) {
        Some(domain) => token.verify(&domain).map_err(|_| Error::InvalidGrantToken),
        // The token may be genuine. That this node cannot tell is not the caller's mistake.
        None if context
            .view
            .domain_keys()
            .any(|wrapped| wrapped.version == version) =>
        {
            Err(Error::Internal(
                "the node cannot unwrap the domain key for a grant token",
            ))
        }
        // Clients keep tokens for as long as they like, and nobody can tell any more who made this
        // one. It opens nothing: whoever names a grant has to be let in by it.
        None if version > 0 && context.view.is_domain_key_retired(version) => Ok(token.named()),
        None => Err(Error::InvalidGrantToken),
    }
}
