//! Property tests of ciphertexts, envelopes, wrapping and asymmetric keys.

mod prop_asymmetric;
mod prop_ciphertext;
mod prop_envelope;
mod prop_wrapping;
mod support;
