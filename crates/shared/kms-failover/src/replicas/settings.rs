//! The settings that each Region of a multi-Region key has for itself.

use serde::Deserialize;
use serde_json::{Map, Value};
use std::{collections::BTreeMap, rc::Rc};

/// The members of a grant that determine what it allows.
const GRANT_TERMS: [&str; 6] = [
    "GranteePrincipal",
    "GranteeServicePrincipal",
    "RetiringPrincipal",
    "RetiringServicePrincipal",
    "Operations",
    "Constraints",
];

/// A key in one Region.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReplicaName {
    pub arn: String,
    pub region: String,
}

/// The id of the key that each alias of a Region points to.
pub type AliasTargets = Rc<BTreeMap<String, String>>;

/// The settings in each Region of a key, or the reason why they were not read.
pub type SettingsByRegion = BTreeMap<String, Result<KeySettings, String>>;

/// The settings of a key in one Region.
#[derive(Deserialize)]
pub struct KeySettings {
    pub key: ReplicaName,
    pub state: String,
    pub policy: Value,
    pub tags: BTreeMap<String, String>,
    pub grants: Vec<Grant>,
    /// Includes the aliases of other keys, which may have taken a name.
    pub aliases: AliasTargets,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Grant {
    #[serde(default)]
    pub grant_id: String,
    #[serde(default)]
    pub name: String,
    #[serde(flatten)]
    members: Map<String, Value>,
}

impl Grant {
    /// Returns what the grant allows, as parameters of CreateGrant.
    pub fn terms(&self) -> Value {
        let mut terms = self.members.clone();
        terms.retain(|name, _| GRANT_TERMS.contains(&name.as_str()));
        if let Some(Value::Array(operations)) = terms.get_mut("Operations") {
            operations.sort_by_cached_key(Value::to_string);
            operations.dedup();
        }
        terms.into()
    }
}
