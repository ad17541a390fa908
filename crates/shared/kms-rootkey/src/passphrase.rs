//! Normalizes passphrases, so that a typed one and the same one in a file are equal.

use kms_os::file::normalize_line;
use zeroize::Zeroizing;

use crate::RootKeyError;

/// Returns the passphrase that a file is sealed with.
pub(crate) fn for_sealing(given: &str) -> Result<Zeroizing<String>, RootKeyError> {
    let passphrase = normalize_line(given).map_err(RootKeyError::PassphraseEncoding)?;
    match passphrase.is_empty() {
        true => Err(RootKeyError::EmptyPassphrase),
        false => Ok(passphrase),
    }
}

/// Returns the spellings to try on a sealed file, the most likely first.
///
/// Earlier releases sealed with the bytes of a passphrase file, including a byte order mark and a
/// carriage return. Such a file opens with those bytes, and with the passphrase as it is typed.
pub(crate) fn spellings(given: &str) -> Vec<Zeroizing<String>> {
    let verbatim = Zeroizing::new(given.to_owned());
    let Ok(normalized) = normalize_line(given) else {
        return vec![verbatim];
    };
    let decorations = [("", ""), ("", "\r"), ("\u{feff}", "\r"), ("\u{feff}", "")];
    let decorate = |(before, after)| Zeroizing::new([before, normalized.as_str(), after].concat());
    let mut spellings = Vec::from(decorations.map(decorate));
    if !spellings.contains(&verbatim) {
        spellings.push(verbatim);
    }
    spellings
}
