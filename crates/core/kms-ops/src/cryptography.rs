//! What every cryptographic call checks besides the key: algorithm, usage, context size, dry run.

pub(crate) mod algorithm;
pub(crate) mod data_key;
pub(crate) mod data_key_pair;
pub(crate) mod encryption;
pub(crate) mod identity_key;
pub(crate) mod material;
pub(crate) mod message;
pub(crate) mod recipient;
pub(crate) mod source;

use kms_types::{DryRunModifier, EncryptionAlgorithm, EncryptionContext, KeySpec, limits};

use crate::{
    Error,
    authorization::{
        authorize::Authorized, conditions::KeyFacts, permission::Permission, usable::Usable,
    },
    cryptography::algorithm::Algorithm,
};

/// Usage, state and algorithm, in the order of section 1.8.
pub(crate) fn usable_with<'a, P: Permission, A: Algorithm>(
    key: Authorized<'a, P>,
    algorithm: A,
) -> Result<Usable<'a, P>, Error> {
    let KeyFacts { spec, usage, .. } = key.facts();
    if usage != A::USAGE {
        return Err(Error::InvalidKeyUsage {
            arn: key.arn().clone(),
            usage,
            operation: P::OPERATION,
        });
    }
    let key = key.check_state()?;
    match A::of(spec).contains(&algorithm) {
        true => Ok(key),
        false => Err(Error::IncompatibleAlgorithm {
            algorithm: algorithm.name(),
            spec,
        }),
    }
}

/// Refuses a context that nothing may be sealed with: AWS takes no empty names or values.
pub(crate) fn check_pairs(encryption_context: &EncryptionContext) -> Result<(), Error> {
    let mut pairs = encryption_context.pairs().iter();
    match pairs.all(|(name, value)| !name.is_empty() && !value.is_empty()) {
        true => Ok(()),
        false => Err(invalid_context()),
    }
}

/// Section 10.1: only symmetric ciphertext has a context, of a limited size. Enough for opening:
/// ciphertexts outlive releases, and earlier ones sealed with empty values.
pub(crate) fn check_context<P>(
    key: &Usable<'_, P>,
    encryption_context: &EncryptionContext,
) -> Result<(), Error> {
    // Asymmetric ciphertext cannot be bound to a context.
    if key.key().spec != KeySpec::SymmetricDefault && !encryption_context.is_empty() {
        let text = "EncryptionContext is supported for symmetric encryption keys only.";
        return Err(Error::Validation(text.into()));
    }
    // AWS documents no largest size: this one is ours (section 10.1).
    match encryption_context.canonical_bytes().len() <= limits::MAX_ENCRYPTION_CONTEXT_BYTES {
        true => Ok(()),
        false => Err(invalid_context()),
    }
}

fn invalid_context() -> Error {
    Error::Validation("Invalid EncryptionContext".into())
}

/// Without an algorithm SYMMETRIC_DEFAULT counts, for conditions as well (section 2.2).
pub(crate) fn algorithm(requested: Option<EncryptionAlgorithm>) -> EncryptionAlgorithm {
    requested.unwrap_or(EncryptionAlgorithm::SymmetricDefault)
}

/// Ends a dry run: after the work that changes nothing, so that it fails where the call would, and
/// before signing, drawing a key pair and every change (section 1.8).
pub(crate) fn end_dry_run(dry_run: bool) -> Result<(), Error> {
    if dry_run { Err(Error::DryRun) } else { Ok(()) }
}

/// Whether a call names its blob, or only asks what would happen with one.
pub(crate) enum Blob<'a> {
    Given(&'a [u8]),
    /// `DryRunModifiers: ["IGNORE_CIPHERTEXT"]`.
    Ignored,
}

/// Section 2.6: the blob may be left out only in a dry run that ignores it, and then the key must
/// be named.
pub(crate) fn blob<'a>(
    blob: Option<&'a [u8]>,
    key_id: Option<&str>,
    dry_run: bool,
    modifiers: &[DryRunModifier],
) -> Result<Blob<'a>, Error> {
    if modifiers.contains(&DryRunModifier::IgnoreCiphertext) {
        return match (dry_run, key_id) {
            (true, Some(_)) => Ok(Blob::Ignored),
            (true, None) => Err(Error::Validation(
                "IGNORE_CIPHERTEXT requires a key ID.".into(),
            )),
            (false, _) => Err(Error::Validation("DryRunModifiers requires DryRun.".into())),
        };
    }
    // The model lets the blob be absent, for such dry runs. Every other call needs it, and is told
    // so in the words of a constraint (section 1.5).
    blob.map(Blob::Given).ok_or_else(|| {
        Error::Validation(
            "1 validation error detected: Value null at 'ciphertextBlob' failed to satisfy \
             constraint: Member must not be null"
                .into(),
        )
    })
}
