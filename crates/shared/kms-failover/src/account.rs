//! An account as it was read: all that decides a call of KMS, and no material. Policies and grants
//! stay in AWS's JSON, since a mend hands them back.

use kms_types::{AccountId, KeyArn, KeyId, Region, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

use crate::{json::Lenient, traffic::Pool};

#[derive(Debug, Serialize, Deserialize)]
pub struct Account {
    pub id: AccountId,
    pub read_at: Timestamp,
    pub regions: BTreeMap<Region, Regional>,
    /// Roles, users and groups by ARN.
    pub identities: BTreeMap<String, Identity>,
    /// The default versions by ARN, those of AWS included.
    pub managed_policies: BTreeMap<String, Value>,
    pub organization: Organization,
    /// What could not be read, in sentences for the report.
    pub gaps: Vec<String>,
}

/// What the account has in one Region.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Regional {
    /// An opt-in Region that the account has not opted in to.
    pub is_disabled: bool,
    /// Why the Region could not be read. Nothing is known about it then.
    pub read_error: Option<String>,
    pub keys: BTreeMap<KeyId, Key>,
    /// Keys that are there, and whose policy shuts the reader out.
    pub unreadable_keys: Vec<KeyId>,
    pub aliases: BTreeMap<String, KeyId>,
    /// VPC endpoints of KMS by id; none if they could not be read.
    pub endpoints: Option<BTreeMap<String, VpcEndpoint>>,
    /// The ids of further endpoints, which are not in the state `available`.
    pub unusable_endpoints: Vec<String>,
    /// Requests a second, as far as they could be read.
    pub quotas: BTreeMap<Pool, u32>,
}

/// Specs, origins and states are texts: one that AWS adds must not keep an account from being read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Key {
    pub description: String,
    pub spec: String,
    pub usage: String,
    pub origin: String,
    pub state: String,
    pub is_aws_managed: bool,
    /// Of a multi-Region key.
    pub primary: Option<Region>,
    pub policy: Value,
    pub tags: BTreeMap<String, String>,
    pub grants: Vec<Value>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VpcEndpoint {
    pub vpc: String,
    pub policy: Option<Value>,
}

/// A role, a user or a group.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    pub unique_id: String,
    pub inline_policies: BTreeMap<String, Value>,
    pub attached_policies: Vec<String>,
    pub boundary: Option<String>,
    pub trust_policy: Value,
    /// By name.
    pub groups: Vec<String>,
    pub tags: BTreeMap<String, String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Organization {
    /// `aws:PrincipalOrgID` and its like.
    pub conditions: BTreeMap<String, String>,
    /// The policies of one type on the account, on a unit above it or on the root. Each level has
    /// to allow a call.
    pub levels: Vec<Vec<ControlPolicy>>,
}

/// The start of the gap for an organization's policies. Stored files are matched against it.
pub const CONTROL_POLICIES_GAP: &str = "Service control policies, which may deny a Region,";
/// The reason in the gap for a service that does not exist, such as Organizations at Meridian.
pub const NOT_OFFERED: &str = "the endpoint does not offer this";

pub const SERVICE_CONTROL: &str = "SERVICE_CONTROL_POLICY";
pub const RESOURCE_CONTROL: &str = "RESOURCE_CONTROL_POLICY";

/// A service control policy or a resource control policy.
#[derive(Debug, Serialize, Deserialize)]
pub struct ControlPolicy {
    pub id: String,
    pub name: String,
    pub kind: String,
    pub document: Value,
}

impl Account {
    pub(crate) fn empty(id: AccountId) -> Self {
        Self {
            id,
            read_at: Timestamp::from_millis(0),
            regions: BTreeMap::new(),
            identities: BTreeMap::new(),
            managed_policies: BTreeMap::new(),
            organization: Organization::default(),
            gaps: Vec::new(),
        }
    }

    pub fn key_arn(&self, region: &Region, key: KeyId) -> KeyArn {
        KeyArn {
            region: region.clone(),
            account: self.id,
            key,
        }
    }

    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.regions
            .values()
            .flat_map(|region| region.keys.values())
    }

    pub fn has_unread_control_policies(&self) -> bool {
        self.gaps
            .iter()
            .any(|gap| gap.starts_with(CONTROL_POLICIES_GAP) && !gap.contains(NOT_OFFERED))
    }

    /// Returns the quota in requests per second, or AWS's default if it was not read.
    pub fn quota(&self, region: &Region, pool: Pool) -> u32 {
        self.regions
            .get(region)
            .and_then(|regional| regional.quotas.get(&pool).copied())
            .unwrap_or(pool.default_quota(region))
    }

    pub fn role_count(&self) -> usize {
        self.identities
            .keys()
            .filter(|arn| IamName::of(arn).kind == "role")
            .count()
    }

    /// Every policy that may have a say in a call of KMS.
    pub fn documents(&self) -> impl Iterator<Item = &Value> {
        let endpoints = self
            .regions
            .values()
            .flat_map(|region| region.endpoints.iter().flatten());
        let controls = self.organization.levels.iter().flatten();
        let identities = self.identities.values();
        self.keys()
            .map(|key| &key.policy)
            .chain(identities.flat_map(|identity| identity.inline_policies.values()))
            .chain(self.managed_policies.values())
            .chain(endpoints.filter_map(|(_, endpoint)| endpoint.policy.as_ref()))
            .chain(controls.map(|policy| &policy.document))
    }

    /// Completes the ARN of a role. That of a session lacks the role's path, but a role's name is
    /// unique in its account.
    pub(crate) fn with_path(&self, arn: String) -> String {
        let wanted = IamName::of(&arn);
        let found = self.identities.keys().find(|known| {
            let known = IamName::of(known);
            (known.account, known.kind, known.name) == (wanted.account, wanted.kind, wanted.name)
        });
        found.cloned().unwrap_or(arn)
    }

    /// The groups of a user, with their ARNs.
    pub fn groups_of(
        &self,
        arn: &str,
        user: &Identity,
    ) -> impl Iterator<Item = (&String, &Identity)> {
        let account = IamName::of(arn).account;
        user.groups.iter().filter_map(move |group| {
            self.identities.iter().find(|(arn, _)| {
                let found = IamName::of(arn);
                (found.account, found.kind, found.name) == (account, "group", group)
            })
        })
    }
}

impl Regional {
    pub(crate) fn has_key(&self, key: KeyId) -> bool {
        self.keys.contains_key(&key) || self.unreadable_keys.contains(&key)
    }

    pub fn is_usable(&self) -> bool {
        !self.is_disabled && self.read_error.is_none()
    }
}

impl Key {
    /// Without those that only AWS may set.
    pub fn own_tags(&self) -> impl Iterator<Item = (&str, &str)> {
        let tags = self
            .tags
            .iter()
            .filter(|(name, _)| !name.starts_with("aws:"));
        tags.map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Those as the API takes them.
    pub fn tag_list(&self) -> Value {
        self.own_tags()
            .map(|(name, value)| json!({ "TagKey": name, "TagValue": value }))
            .collect()
    }

    pub(crate) fn is_imported(&self) -> bool {
        self.origin == "EXTERNAL"
    }

    pub fn is_in_custom_store(&self) -> bool {
        matches!(self.origin.as_str(), "AWS_CLOUDHSM" | "EXTERNAL_KEY_STORE")
    }
}

/// Whom a grant is for.
pub fn grantee(grant: &Value) -> &str {
    let service = grant.at("GranteeServicePrincipal").as_str();
    service.unwrap_or(grant.text("GranteePrincipal"))
}

/// The parts of `arn:aws:iam::<account>:<kind><path><name>`.
pub struct IamName<'a> {
    pub account: &'a str,
    pub kind: &'a str,
    pub path: &'a str,
    pub name: &'a str,
}

impl<'a> IamName<'a> {
    pub fn of(arn: &'a str) -> Self {
        let mut fields = arn.splitn(6, ':').skip(4);
        let account = fields.next().unwrap_or_default();
        let resource = fields.next().unwrap_or_default();
        let (kind, rest) = resource.split_at(resource.find('/').unwrap_or(resource.len()));
        let (path, name) = rest.split_at(rest.rfind('/').map_or(0, |slash| slash + 1));
        Self {
            account,
            kind,
            path,
            name,
        }
    }

    /// AWS calls as roles that IAM does not list, such as `aws:ec2-infrastructure`.
    pub fn is_internal_role(&self) -> bool {
        self.kind == "role" && self.name.starts_with("aws:")
    }

    /// Returns the permission set of a role that IAM Identity Center manages.
    pub fn permission_set(&self) -> Option<&'a str> {
        let (name, _suffix) = self
            .name
            .strip_prefix("AWSReservedSSO_")?
            .rsplit_once('_')?;
        Some(name)
    }

    /// No policy of an organization limits such a role [IAM:service-linked].
    pub fn is_service_linked(&self) -> bool {
        self.path.starts_with("/aws-service-role/")
    }
}
