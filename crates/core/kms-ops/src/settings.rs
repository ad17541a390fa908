use kms_types::Quotas;
use std::collections::{BTreeMap, BTreeSet};

/// What a deployment is configured to allow. The node that decides a call applies its own; what
/// `apply` needs of it travels in the entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// How much of everything there may be.
    pub quotas: Quotas,
    /// The services that have AWS managed keys, by the name in `alias/aws/<service>`.
    pub managed_services: BTreeSet<String>,
    /// The root certificate, in DER, that attestation documents must lead to; without one there are
    /// no recipients.
    pub attestation_root: Option<Vec<u8>>,
    /// Whether this is a cluster for development and tests on one machine: calls may fix the id and
    /// the material of a new key, and the identity home checks IAM requests for any Region.
    pub is_local: bool,
    /// Present in a local cluster that is the twin of an account at AWS, and takes what only AWS
    /// can make: its ids, aliases and policies (docs/adr/0053). Holds what every call has there.
    pub twin: Option<SuppliedConditions>,
}

/// Values of condition keys that a node cannot see for itself, such as `aws:SourceVpce`. An empty
/// one takes the key away.
pub type SuppliedConditions = BTreeMap<String, String>;

impl Settings {
    /// What a call is believed that says `KEY=VALUE,KEY=VALUE` of itself.
    pub fn supplied(&self, said: Option<&str>) -> SuppliedConditions {
        // Anywhere else a caller could meet every condition by saying so.
        let Some(mut supplied) = self.twin.clone() else {
            return SuppliedConditions::new();
        };
        let pairs = said.unwrap_or_default().split(',');
        for (key, value) in pairs.filter_map(|pair| pair.split_once('=')) {
            supplied.insert(key.trim().into(), value.trim().into());
        }
        supplied
    }

    /// Returns whether `region` is us-east-1 in a local cluster with AWS services. It then verifies
    /// requests to any service, even if it is not the identity home (docs/adr/0080).
    pub(crate) fn needs_all_signing_keys(&self, region: &kms_types::Region) -> bool {
        self.is_local
            && !self.managed_services.is_empty()
            && region.as_str() == kms_crypto::sigv4::GLOBAL_REGION
    }
}
