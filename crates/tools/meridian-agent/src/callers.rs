//! Who may call: whoever signs with an access key that the agent has as well. So a page in a
//! browser, or a program of somebody else, gets nothing that it could not get without the agent.

use http::request::Parts;
use kms_client::{AccessKeys, Credentials};
use kms_http::{Authenticator, Credential, SignatureError, sigv4};
use kms_types::{AccountId, Principal, Region, Timestamp};

/// Why a call is not passed on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unknown {
    /// It is not signed as KMS wants it.
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// The scope has no Region's name.
    #[error("the request's credential scope has no valid Region")]
    Region,
}

/// The caller's access key, if the signature over head and body was made with it.
pub(crate) async fn verify(
    credentials: &Credentials,
    head: &Parts,
    body: &[u8],
    now: Timestamp,
) -> Result<(AccessKeys, Region), Unknown> {
    let claimed = sigv4::claimed_caller(head).ok_or(SignatureError::MissingToken)?;
    let region: Region = claimed.region.parse().map_err(|_| Unknown::Region)?;
    // Without one that works here, nothing is known of the caller's.
    let known = credentials.with_id(&claimed.access_key_id, now).await;
    let keys = known.ok_or(SignatureError::UnknownCredential)?;
    let one = One(&keys);
    let verified = Authenticator::new(region.clone()).verify(head, body, now, &one)?;
    debug_assert_eq!(verified.access_key_id(), keys.access_key_id);
    Ok((keys, region))
}

struct One<'a>(&'a AccessKeys);

impl kms_http::Credentials for One<'_> {
    fn credential(&self, access_key_id: &str, session_token: Option<&str>) -> Option<Credential> {
        let own = self.0;
        let is_it = own.access_key_id == access_key_id;
        // Who it is, the Region finds out: here it only has to be the same.
        let nobody = Principal::Root {
            account: AccountId::LOCAL,
        };
        (is_it && own.session_token.as_deref() == session_token)
            .then(|| Credential::configured(access_key_id.to_owned(), own.secret.clone(), nobody))
    }
}
