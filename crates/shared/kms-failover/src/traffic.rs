//! The recorded calls of an account, those that no policy can tell apart counted as one.

use kms_types::{GrantOperation, KeyArn, Region, Timestamp};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr};

/// Begins the name of a caller that is neither an IAM principal nor a service.
pub const UNIDENTIFIED: &str = "unidentified:";
const MAX_NAMED_SOURCES: usize = 1_000;
/// Earlier releases left such records aside, although they may be uses of keys.
const LEGACY_NOT_UNDERSTOOD: &str = "records that name no key or no caller";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// Each with how often it was made.
    pub calls: Vec<(Call, u64)>,
    /// The number of records that cannot affect the verdict, by reason.
    pub left_aside: BTreeMap<String, u64>,
    /// The times of the first and of the last call.
    pub period: Option<(Timestamp, Timestamp)>,
    /// The most requests in one second. The result of a query has none.
    pub peaks: BTreeMap<Region, BTreeMap<Pool, u32>>,
    /// There were more records than were looked up.
    pub is_sample: bool,
    /// The number of records that may be uses of keys, by reason and then by Region. The Region is
    /// empty if it is not known.
    pub not_understood: BTreeMap<String, BTreeMap<String, u64>>,
    /// The number of calls whose time could not be read.
    pub undated: u64,
    /// Some calls come from the result of a query, so `peaks` does not include them.
    pub has_grouped_calls: bool,
    pub sources: Sources,
}

/// The files, or the event histories of Regions, that were to be read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sources {
    pub total: u64,
    /// Wholly or in part.
    pub skipped: u64,
    /// Why each of the first was skipped, by name.
    pub reasons: BTreeMap<String, String>,
}

impl Sources {
    pub fn skip(&mut self, name: String, reason: String) {
        self.skipped += 1;
        if self.reasons.len() < MAX_NAMED_SOURCES {
            self.reasons.insert(name, reason);
        }
    }
}

impl Traffic {
    /// Counts the records that were not understood and may belong to `region`, by reason.
    pub fn not_understood_in(&self, region: Option<&Region>) -> BTreeMap<&str, u64> {
        let may_belong =
            |own: &str| own.is_empty() || region.is_none_or(|region| region.as_str() == own);
        let counts = self.not_understood.iter().map(|(reason, regions)| {
            let relevant = regions.iter().filter(|(own, _)| may_belong(own));
            (
                reason.as_str(),
                relevant
                    .map(|(_, count)| *count)
                    .fold(0, u64::saturating_add),
            )
        });
        let legacy = self
            .left_aside
            .get(LEGACY_NOT_UNDERSTOOD)
            .map(|count| (LEGACY_NOT_UNDERSTOOD, *count));
        counts
            .chain(legacy)
            .filter(|(_, count)| *count > 0)
            .collect()
    }
}

/// The result of a query may claim any number of calls.
pub fn increase(sum: &mut u64, by: u64) {
    *sum = sum.saturating_add(by);
}

/// One use of one key. A ReEncrypt is two.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Call {
    /// The ARN of a role, user or root, the name of a service, or see [`UNIDENTIFIED`].
    pub principal: String,
    pub operation: GrantOperation,
    pub key: KeyArn,
    /// `KeyId` as the caller wrote it, which decides what it finds in another Region.
    pub key_id: Option<String>,
    /// The name of the role's session, if a policy or grant tests it.
    pub session: Option<String>,
    /// The service that called with the principal's identity.
    pub via: Option<String>,
    #[serde(default)]
    pub context: BTreeMap<String, String>,
    /// Further condition keys that the record gives and a policy tests.
    #[serde(default)]
    pub conditions: BTreeMap<String, Vec<String>>,
    pub source_ip: Option<IpAddr>,
    pub vpc_endpoint: Option<String>,
    /// The error that AWS answered with.
    pub recorded_error: Option<String>,
}

impl Call {
    /// A service makes the call, for a resource that it keeps.
    pub fn is_by_service(&self) -> bool {
        self.service().is_some()
    }

    /// The service that calls, in its own name or in the principal's.
    pub fn service(&self) -> Option<&str> {
        self.via
            .as_deref()
            .or(self.is_service_principal().then_some(&self.principal))
    }

    pub fn is_service_principal(&self) -> bool {
        !self.principal.starts_with("arn:") && !self.principal.starts_with(UNIDENTIFIED)
    }

    /// The alias by which the key was named, bare or in an ARN.
    pub fn alias(&self) -> Option<&str> {
        let key_id = self.key_id.as_deref()?;
        key_id.get(key_id.find("alias/")?..)
    }

    pub fn names_an_arn(&self) -> bool {
        self.key_id
            .as_ref()
            .is_some_and(|text| text.starts_with("arn:"))
    }
}

/// Requests that share a quota [KMS:requests-per-second].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Pool {
    Symmetric,
    Rsa,
    Ecc,
}

impl Pool {
    pub const ALL: [Self; 3] = [Self::Symmetric, Self::Rsa, Self::Ecc];

    pub fn of(operation: GrantOperation, spec: &str) -> Option<Self> {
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
    pub fn quota_code(self) -> &'static str {
        match self {
            Self::Symmetric => "L-6E3AF000",
            Self::Rsa => "L-2AC98190",
            Self::Ecc => "L-DC14942D",
        }
    }

    pub fn default_quota(self, region: &Region) -> u32 {
        match (self, region.as_str()) {
            (Self::Rsa | Self::Ecc, _) => 1_000,
            (_, "us-east-1" | "us-west-2" | "eu-west-1") => 100_000,
            (_, "us-east-2" | "eu-central-1" | "eu-west-2") => 20_000,
            (_, "ap-northeast-1" | "ap-southeast-1" | "ap-southeast-2") => 20_000,
            _ => 10_000,
        }
    }
}
