//! Derives the key of one message from a stored key and a salt, inside the token.
//!
//! ```text
//!  AesCbc              AES-256-CBC(key, zero IV, salt)
//!  CounterKdf          AES-CMAC(key, counter ‖ LABEL ‖ 0x00 ‖ salt ‖ 256), for counter 1 and 2
//!  CloudHsmCounterKdf  the same input under HMAC-SHA512, truncated to 256 bits
//! ```
//!
//! The counter and the length are 32-bit big-endian numbers [SP800-108 §4.1].

use cryptoki::{
    error::Error,
    mechanism::{
        Mechanism, MechanismType,
        ekdf::AesCbcDeriveParams,
        kbkdf::{
            Endianness, KbkdfCounterFormat, KbkdfDkmLengthFormat, KbkdfDkmLengthMethod,
            KbkdfParams, PrfDataParam, PrfDataParamType,
        },
        vendor_defined::VendorDefinedMechanism,
    },
    object::{Attribute, ObjectHandle},
    session::Session,
};
use std::{
    ffi::{c_ulong, c_void},
    marker::PhantomData,
    num::NonZeroUsize,
};

use super::keys::aes_key;
use crate::mechanisms::{CLOUDHSM_COUNTER_KDF, Derivation};

const LABEL: &[u8] = b"meridian/v1/token-message";
const WIDTH_BITS: NonZeroUsize = NonZeroUsize::new(32).unwrap();

/// Returns a non-extractable session key, which the caller must destroy.
pub(super) fn message_key(
    session: &Session,
    derivation: Derivation,
    key: ObjectHandle,
    salt: &[u8; 32],
) -> Result<ObjectHandle, Error> {
    let mut template = aes_key([
        Attribute::Token(false),
        Attribute::Encrypt(true),
        Attribute::Decrypt(true),
    ]);
    // AWS's samples leave this attribute to the HSM. The key is non-extractable either way.
    if derivation == Derivation::CloudHsmCounterKdf {
        template.retain(|attribute| !matches!(attribute, Attribute::Sensitive(_)));
    }
    let derive = |mechanism: Mechanism<'_>| session.derive_key(&mechanism, key, &template);
    match derivation {
        Derivation::AesCbc => derive(Mechanism::AesCbcEncryptData(AesCbcDeriveParams::new(
            [0; 16], salt,
        ))),
        Derivation::CounterKdf => {
            let counter = KbkdfCounterFormat::new(Endianness::Big, WIDTH_BITS);
            let length = KbkdfDkmLengthFormat::new(
                KbkdfDkmLengthMethod::SumOfKeys,
                Endianness::Big,
                WIDTH_BITS,
            );
            let fixed = [LABEL, &[0], salt].concat();
            let fields = [
                PrfDataParamType::IterationVariable(Some(&counter)),
                PrfDataParamType::ByteArray(&fixed),
                PrfDataParamType::DkmLength(&length),
            ]
            .map(PrfDataParam::new);
            derive(Mechanism::KbkdfCounter(KbkdfParams::new(
                MechanismType::AES_CMAC,
                &fields,
                None,
            )))
        }
        Derivation::CloudHsmCounterKdf => {
            let counter = [WIDTH_BITS.get() as c_ulong];
            let length = [CloudHsmField::SUM_OF_KEYS, WIDTH_BITS.get() as c_ulong];
            let fields = [
                CloudHsmField::new(CloudHsmField::COUNTER_FORMAT, &counter),
                CloudHsmField::new(CloudHsmField::LENGTH_FORMAT, &length),
                CloudHsmField::new(CloudHsmField::LABEL, LABEL),
                CloudHsmField::new(CloudHsmField::CONTEXT, salt),
            ];
            let params = CloudHsmKdfParams {
                prf: *MechanismType::SHA512_HMAC,
                field_count: fields.len() as c_ulong,
                fields: &fields,
            };
            let kind = MechanismType::new_vendor_defined(CLOUDHSM_COUNTER_KDF)?;
            derive(Mechanism::VendorDefined(VendorDefinedMechanism::new(
                kind,
                Some(&params),
            )))
        }
    }
}

/// CloudHSM's `CK_SP800_108_KDF_PARAMS`. Its layout and constants differ from those that PKCS#11
/// 3.0 defines under the same name [CLOUDHSM].
#[repr(C)]
struct CloudHsmKdfParams<'a> {
    prf: c_ulong,
    field_count: c_ulong,
    fields: &'a [CloudHsmField<'a>; 4],
}

/// CloudHSM's `CK_PRF_DATA_PARAM`.
#[repr(C)]
struct CloudHsmField<'a> {
    kind: c_ulong,
    value: *const c_void,
    length_bytes: c_ulong,
    borrowed: PhantomData<&'a ()>,
}

impl<'a> CloudHsmField<'a> {
    const COUNTER_FORMAT: c_ulong = 4;
    const LABEL: c_ulong = 5;
    const CONTEXT: c_ulong = 6;
    const LENGTH_FORMAT: c_ulong = 7;
    /// The method in a length format.
    const SUM_OF_KEYS: c_ulong = 1;

    fn new<T>(kind: c_ulong, value: &'a [T]) -> Self {
        Self {
            kind,
            value: value.as_ptr().cast(),
            length_bytes: size_of_val(value) as c_ulong,
            borrowed: PhantomData,
        }
    }
}
