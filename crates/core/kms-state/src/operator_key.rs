//! How an operator's certificate is known, whoever issued it and however often it was renewed.

use serde::{Deserialize, Serialize};
use std::fmt;

/// SHA-256 of the certificate's SubjectPublicKeyInfo in DER [RFC7469 §2.4].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OperatorKey(pub [u8; 32]);

impl fmt::Display for OperatorKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for OperatorKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OperatorKey({self})")
    }
}
