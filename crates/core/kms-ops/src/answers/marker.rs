//! Markers of every paged list, of keys and of identities: opaque to callers, and taken only by the
//! list that gave them out.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use kms_crypto::Marker;

use crate::{Error, KeyRing};

/// The marker behind `last` in `list`.
pub(crate) fn write(keyring: &dyn KeyRing, list: &str, last: &str) -> Result<String, Error> {
    let domain = keyring
        .current_domain_key()
        .ok_or(Error::Internal("this node holds no domain key"))?;
    Ok(URL_SAFE_NO_PAD.encode(Marker::issue(&domain, list, last).to_bytes()))
}

/// The last item that the caller has; none when this Region gave no such marker out for `list`.
pub(crate) fn read(keyring: &dyn KeyRing, list: &str, marker: &str) -> Option<String> {
    let marker = Marker::parse(&URL_SAFE_NO_PAD.decode(marker).ok()?)?;
    let domain = keyring.domain_key(marker.domain_version())?;
    marker.verify(&domain, list)
}
