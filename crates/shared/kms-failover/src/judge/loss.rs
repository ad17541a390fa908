//! Which Region is lost, which takes over, and what that does to the names in calls and policies.

use kms_types::{KeyId, Region};
use serde_json::Value;
use std::collections::BTreeMap;
use wildmatch::WildMatch;

use crate::{
    account::IamName,
    document,
    json::{Lenient, map_texts, union},
    traffic::Call,
};

pub struct Loss {
    pub region: Region,
    pub to: Region,
    /// The keys under which services keep their copies, by the key of the original.
    pub copies: BTreeMap<KeyId, KeyId>,
    /// Roles and users that put the Region into an ARN themselves.
    pub region_aware: Vec<WildMatch>,
    /// Whether a fix may add the failover Region to the exceptions of a Deny that exempts the lost
    /// one. Organizations on AWS list their Regions and endpoints in that form.
    pub extends_exceptions: bool,
    /// Whether services keep a copy of their data in the failover Region, under a key of that
    /// Region, as those of AWS do. Otherwise they need the same key, like any other caller.
    pub services_keep_copies: bool,
}

impl Loss {
    /// Returns a loss after which every client fails over correctly, and no Deny may change.
    pub fn with_correct_clients(region: &Region, to: &Region) -> Self {
        Self {
            region: region.clone(),
            to: to.clone(),
            copies: BTreeMap::new(),
            region_aware: vec![WildMatch::new("*")],
            extends_exceptions: false,
            services_keep_copies: false,
        }
    }

    /// Returns `true` if the call is repeated for a service's copy of its data.
    pub(super) fn is_copied(&self, call: &Call) -> bool {
        self.services_keep_copies && call.is_by_service()
    }

    pub fn moved(&self, text: &str) -> String {
        text.replace(self.region.as_str(), self.to.as_str())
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
                let mut lines =
                    document::conditions(&statement).filter(|it| it.key == "aws:requestedregion");
                lines.any(|line| {
                    let names = |region: &Region| {
                        line.values
                            .texts()
                            .any(|it| WildMatch::new(it).matches(region.as_str()))
                    };
                    names(&self.region) != names(&self.to)
                })
            })
    }

    /// A key policy that says of both Regions what this one says of the lost one.
    pub fn widened_policy(&self, policy: &Value) -> Value {
        let statements = document::statements(policy)
            .iter()
            .filter_map(document::without_deleted);
        let statements = statements.map(|statement| {
            let wide = widened(&statement, &|text| self.moved(text));
            match statement.text("Effect") == "Deny" && !self.extends_exceptions {
                true => with_exceptions_of(&statement, wide),
                false => wide,
            }
        });
        document::with_statements(policy, statements.collect())
    }
}

/// Takes from a widened Deny the exceptions that `original` does not have.
fn with_exceptions_of(original: &Value, mut wide: Value) -> Value {
    for element in ["NotResource", "NotPrincipal"] {
        if let Some(exceptions) = original.get(element) {
            wide.set(element, exceptions.clone());
        }
    }
    for (operator, lines) in original.at("Condition").members() {
        if let Some(condition) = wide
            .get_mut("Condition")
            .filter(|_| operator.contains("Not"))
        {
            condition.set(operator, lines.clone());
        }
    }
    wide
}

/// The statement with each resource, service and condition value joined by what it is moved to.
/// Nothing is replaced: a ciphertext keeps its encryption context, and a Deny must not lose its
/// hold.
pub(super) fn widened(statement: &Value, moved: &dyn Fn(&str) -> String) -> Value {
    let mut widened = statement.clone();
    for element in [
        "/Resource",
        "/NotResource",
        "/Principal/Service",
        "/NotPrincipal/Service",
        "/Condition",
    ] {
        if let Some(value) = widened.pointer_mut(element) {
            *value = union(value, &map_texts(value, moved));
        }
    }
    widened
}
