//! Which Region is lost, which takes over, and what that does to the names in calls and policies.

use kms_types::{KeyId, Region};
use serde_json::Value;
use std::collections::BTreeMap;
use wildmatch::WildMatch;

use crate::{account::IamName, document, traffic::Call};

pub struct Loss {
    pub region: Region,
    pub to: Region,
    /// The keys under which services keep their copies, by the key of the original.
    pub copies: BTreeMap<KeyId, KeyId>,
    /// Roles and users that put the Region into an ARN themselves.
    pub region_aware: Vec<WildMatch>,
    /// Whether services keep a copy of their data in the failover Region, under a key of that
    /// Region, as those of AWS do. Otherwise they need the same key, like any other caller.
    pub services_keep_copies: bool,
}

impl Loss {
    /// Returns a loss after which every client fails over correctly.
    pub fn with_correct_clients(region: &Region, to: &Region) -> Self {
        Self {
            region: region.clone(),
            to: to.clone(),
            copies: BTreeMap::new(),
            region_aware: vec![WildMatch::new("*")],
            services_keep_copies: false,
        }
    }

    /// Returns `true` if the call is repeated for a service's copy of its data.
    pub(super) fn is_copied(&self, call: &Call) -> bool {
        self.services_keep_copies && call.is_by_service()
    }

    /// Returns what a service calls its resource, or itself, in the survivor.
    pub(super) fn moved(&self, text: &str) -> String {
        text.replace(self.region.as_str(), self.to.as_str())
    }

    pub(super) fn moved_back(&self, text: &str) -> String {
        text.replace(self.to.as_str(), self.region.as_str())
    }

    /// Returns `true` if a service would write the text differently in the other Region.
    pub(super) fn is_named_in(&self, text: &str) -> bool {
        [&self.region, &self.to]
            .iter()
            .any(|it| text.contains(it.as_str()))
    }

    pub(super) fn is_region_aware(&self, principal: &str) -> bool {
        let name = IamName::of(principal).name;
        self.region_aware
            .iter()
            .any(|pattern| pattern.matches(name) || pattern.matches(principal))
    }

    /// Whether a policy's statements about STS tell the two Regions apart.
    pub(crate) fn may_change_sessions(&self, policy: &Value) -> bool {
        let statements = document::statements(policy).iter();
        statements
            .filter_map(|it| document::narrowed(it, &["sts"]))
            .any(|statement| {
                let lines = document::conditions(&statement);
                lines
                    .filter(|it| it.key == "aws:requestedregion")
                    .any(|it| {
                        let [home, there] = [&self.region, &self.to].map(|region| {
                            document::holds_in(region.as_str(), it.operator, it.name, it.values)
                        });
                        home.is_none() || home != there
                    })
            })
    }
}
