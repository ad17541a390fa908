//! The recorded calls of an account, those that no policy can tell apart counted as one.

use kms_types::{GrantOperation, KeyArn, Region, Timestamp};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Traffic {
    /// Each with how often it was made.
    pub(crate) calls: Vec<(Call, u64)>,
    /// How many records became no call, by the reason.
    pub(crate) left_aside: BTreeMap<String, u64>,
    /// The times of the first and of the last call.
    pub(crate) period: Option<(Timestamp, Timestamp)>,
    /// The most requests in one second. The result of a query has none.
    pub(crate) peaks: BTreeMap<Region, BTreeMap<Pool, u32>>,
    /// There were more records than were looked up.
    pub(crate) is_sample: bool,
}

/// One use of one key. A ReEncrypt is two.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Call {
    /// The ARN of a role, user or root, or the name of a service.
    pub(crate) principal: String,
    pub(crate) operation: GrantOperation,
    pub(crate) key: KeyArn,
    /// `KeyId` as the caller wrote it, which decides what it finds in another Region.
    pub(crate) key_id: Option<String>,
    /// The name of the role's session, if a policy or grant tests it.
    pub(crate) session: Option<String>,
    /// The service that called with the principal's identity.
    pub(crate) via: Option<String>,
    #[serde(default)]
    pub(crate) context: BTreeMap<String, String>,
    /// Further condition keys that the record gives and a policy tests.
    #[serde(default)]
    pub(crate) conditions: BTreeMap<String, Vec<String>>,
    pub(crate) source_ip: Option<IpAddr>,
    pub(crate) vpc_endpoint: Option<String>,
    /// The error that AWS answered with.
    pub(crate) recorded_error: Option<String>,
}

impl Call {
    /// A service makes the call, for a resource that it keeps.
    pub(crate) fn is_by_service(&self) -> bool {
        self.via.is_some() || !self.principal.starts_with("arn:")
    }

    /// The alias by which the key was named, bare or in an ARN.
    pub(crate) fn alias(&self) -> Option<&str> {
        let key_id = self.key_id.as_deref()?;
        key_id.get(key_id.find("alias/")?..)
    }

    pub(crate) fn names_an_arn(&self) -> bool {
        self.key_id
            .as_ref()
            .is_some_and(|text| text.starts_with("arn:"))
    }
}

/// Requests that share a quota [KMS:requests-per-second].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Pool {
    Symmetric,
    Rsa,
    Ecc,
}

impl Pool {
    pub(crate) const ALL: [Self; 3] = [Self::Symmetric, Self::Rsa, Self::Ecc];

    pub(crate) fn of(operation: GrantOperation, spec: &str) -> Option<Self> {
        use GrantOperation as O;
        match (operation, spec.split('_').next()?) {
            // Each has a quota of its own.
            (O::DescribeKey | O::GetPublicKey | O::CreateGrant, _) => None,
            (O::GenerateDataKeyPair | O::GenerateDataKeyPairWithoutPlaintext, _) => None,
            // Counted with its other half.
            (O::ReEncryptTo, _) => None,
            (_, "SYMMETRIC" | "HMAC") => Some(Self::Symmetric),
            (_, "RSA") => Some(Self::Rsa),
            (_, "ECC") => Some(Self::Ecc),
            _ => None,
        }
    }

    /// Its name in Service Quotas.
    pub(crate) fn quota_code(self) -> &'static str {
        match self {
            Self::Symmetric => "L-6E3AF000",
            Self::Rsa => "L-2AC98190",
            Self::Ecc => "L-DC14942D",
        }
    }

    pub(crate) fn default_quota(self, region: &Region) -> u32 {
        match (self, region.as_str()) {
            (Self::Rsa | Self::Ecc, _) => 1_000,
            (_, "us-east-1" | "us-west-2" | "eu-west-1") => 100_000,
            (_, "us-east-2" | "eu-central-1" | "eu-west-2") => 20_000,
            (_, "ap-northeast-1" | "ap-southeast-1" | "ap-southeast-2") => 20_000,
            _ => 10_000,
        }
    }
}
