//! Session tokens: from a session to the token of its caller, and back to what a verifier needs.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_crypto::{
    RegionReceiver, VerifyingKey,
    session_token::{self, SessionToken},
    sigv4::{DerivedKeys, IamRequests, SigningSecret, day},
};
use kms_state::{ClockStamp, Session, State, decode, encode};
use kms_types::{Region, limits::SIGNATURE_WINDOW_MS};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zeroize::Zeroizing;

use super::{IamError, session_limits::is_believed};
use crate::Env;

/// What a session token holds.
pub struct OpenedToken {
    /// The access key id that belongs to the token.
    pub access_key_id: String,
    /// What requests with it are checked with in this Region.
    pub secret: SigningSecret,
    /// Whose session it is.
    pub session: Arc<Session>,
}

/// What every data Region reads in a token.
#[derive(Serialize, Deserialize)]
struct Content {
    access_key_id: String,
    session: Session,
}

/// What is in a session token that any data Region of the deployment made, if that Region could
/// have made it (K3). Says nothing about whether it is over.
pub fn open_session_token(view: &State, env: &Env<'_>, token: &str) -> Option<OpenedToken> {
    let bytes = STANDARD.decode(token).ok()?;
    let token = SessionToken::parse(&bytes)?;
    let maker = token.issuer();
    let key = &view.directory()?.voters.get(maker)?.verifying_key;
    let deployment = view.deployment()?;
    let region = view.region()?;
    // A session lasts for hours, and this Region may have got another key since.
    let signing = env.keyring.signing_keys();
    let (content, keys) = signing.iter().find_map(|signing| {
        let own = RegionReceiver {
            deployment,
            region,
            key: signing.verifying(),
        };
        token.open(key, &own, signing)
    })?;
    let Content {
        access_key_id,
        mut session,
    } = decode(&content).ok()?;
    let stamp = token.note().map(decode).transpose().ok()?;
    session.stamp = Some((maker.clone(), stamp.unwrap_or_default()));
    // Who signed a token also vouches for what is in it, and goes on doing so at every call.
    let is_vouched_for = session.vouchers.get(maker) == Some(key);
    (is_vouched_for && is_believed(view, maker, &session)).then(|| OpenedToken {
        access_key_id,
        secret: SigningSecret::Derived(Arc::new(keys)),
        session: Arc::new(session),
    })
}

/// This Region with the key that it signs sessions with.
pub(super) fn own_voucher(view: &State, env: &Env<'_>) -> Result<(Region, VerifyingKey), IamError> {
    let signing = env.keyring.signing_key();
    let own = view.region().cloned().zip(signing);
    own.map(|(region, signing)| (region, signing.verifying()))
        .ok_or(IamError::Internal("this node has no signing key"))
}

/// Returns the percentage of a token's capacity that a session uses, rounded up.
pub(super) fn utilization_percent(session: &Session) -> usize {
    (encode(session).len() * 100).div_ceil(kms_types::limits::MAX_PLAINTEXT_BYTES)
}

/// The token of a new session.
pub fn seal_session_token(
    view: &State,
    env: &mut Env<'_>,
    access_key_id: &str,
    secret: &Zeroizing<String>,
    session: &Session,
) -> Result<String, IamError> {
    let content = encode(&Content {
        access_key_id: access_key_id.into(),
        session: session.clone(),
    });
    // A token is a header of every request.
    if content.len() > kms_types::limits::MAX_PLAINTEXT_BYTES {
        let percent = content.len() * 100 / kms_types::limits::MAX_PLAINTEXT_BYTES;
        return Err(IamError::PackedPolicyTooLarge(format!(
            "Packed size of session tags consumes {percent}% of allotted space."
        )));
    }
    let failed = IamError::Internal("the session cannot be signed");
    let signing = env.keyring.signing_key();
    let (Some(own), Some(deployment), Some(directory), Some(signing)) =
        (view.region(), view.deployment(), view.directory(), signing)
    else {
        return Err(failed);
    };
    // Requests are dated by the clients' clocks, which a virtual clock leaves behind.
    let now = view.outside_time();
    let length_ms = session.expires_at.millis_since(session.issued_at);
    let earliest = now.as_millis().saturating_sub(SIGNATURE_WINDOW_MS);
    let first_day = day(kms_types::Timestamp::from_millis(earliest));
    let last_day = day(now.plus_millis(length_ms + SIGNATURE_WINDOW_MS));
    let voters = directory.voters.iter();
    let parts: Vec<_> = voters
        .filter(|(region, _)| directory.is_data(region))
        .map(|(region, voter)| {
            let iam = if region == own || env.settings.needs_all_signing_keys(region) {
                IamRequests::Taken
            } else {
                IamRequests::LeftToTheHome
            };
            let receiver = RegionReceiver {
                deployment,
                region,
                key: voter.verifying_key,
            };
            let keys = DerivedKeys::derive(secret, region, iam, first_day..=last_day);
            (receiver, keys)
        })
        .collect();
    let stamp = view.clock_stamp();
    let note = (stamp != ClockStamp::default()).then(|| encode(&stamp));
    let token = session_token::issue(
        own,
        &signing,
        &content,
        note.as_deref(),
        &parts,
        env.entropy,
    );
    token
        .map(|token| STANDARD.encode(token))
        .map_err(|_| failed)
}
