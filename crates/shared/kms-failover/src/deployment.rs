//! The keys and identities of a Meridian deployment, as the nodes of each Region report them.

use kms_types::{AccountId, KeyId, Region, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    account::{Account, IamName, Identity, Regional},
    tested::Tested,
    traffic::Call,
};

/// Everything in one Region that decides a request, or a page of it. It has no secret.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RegionModel {
    /// The Region's time, in milliseconds since 1970.
    pub time_ms: u64,
    /// How many IAM changes it has, or `None` if it cannot authenticate users and roles.
    pub identity_sequence: Option<u64>,
    /// The `[[oidc_issuer]]` entries of the node that reports.
    pub token_issuers: BTreeSet<String>,
    /// Its `[[credential]]` and `[[service]]` entries, by root ARN or name.
    pub configured_callers: BTreeSet<String>,
    pub accounts: BTreeMap<AccountId, Regional>,
    /// The roles, users and groups of all accounts, by ARN.
    pub identities: BTreeMap<String, Identity>,
    pub managed_policies: BTreeMap<String, Value>,
    /// Where the next page starts.
    pub next: Option<String>,
}

/// The Regions that have reported.
#[derive(Debug, Default)]
pub struct Deployment(pub BTreeMap<Region, RegionModel>);

impl RegionModel {
    /// Puts the pages before this one in front of it.
    #[must_use]
    pub fn after(mut self, mut earlier: Self) -> Self {
        for (id, page) in self.accounts {
            let all = earlier.accounts.entry(id).or_default();
            all.keys.extend(page.keys);
            all.aliases.extend(page.aliases);
            all.unreadable_keys.extend(page.unreadable_keys);
        }
        self.accounts = earlier.accounts;
        self.identities.append(&mut earlier.identities);
        self.managed_policies.append(&mut earlier.managed_policies);
        self
    }

    /// Returns the account of a key that the Region has.
    pub fn owner(&self, key: KeyId) -> Option<AccountId> {
        let mut accounts = self.accounts.iter();
        let (id, _) = accounts.find(|(_, regional)| regional.has_key(key))?;
        Some(*id)
    }

    /// Returns `true` if the Region has the key, and has not been evicted from it.
    pub fn holds(&self, key: KeyId) -> bool {
        let mut copies = self.accounts.values().filter_map(|it| it.keys.get(&key));
        let is_evicted = key.is_multi_region() && copies.any(|it| it.state == "Unavailable");
        self.owner(key).is_some() && !is_evicted
    }

    /// Returns the policies of a user or a role, with those of its groups and its boundary.
    pub(crate) fn policies_of(&self, arn: &str) -> Vec<&Value> {
        let Some(own) = self.identities.get(arn) else {
            return Vec::new();
        };
        let account = IamName::of(arn).account;
        let groups = with_prefix(&self.identities, format!("arn:aws:iam::{account}:group/"));
        let groups =
            groups.filter(|(arn, _)| own.groups.iter().any(|name| name == IamName::of(arn).name));
        let holders = groups.map(|(_, group)| group).chain([own]);
        let policies = holders.flat_map(|it| {
            let managed = it.attached_policies.iter().chain(&it.boundary);
            it.inline_policies
                .values()
                .chain(managed.filter_map(|arn| self.managed_policies.get(arn)))
        });
        policies.collect()
    }

    pub(crate) fn alias_target(&self, account: AccountId, alias: &str) -> Option<KeyId> {
        self.accounts.get(&account)?.aliases.get(alias).copied()
    }
}

impl Deployment {
    /// Returns what the policies and grants of any Region can tell apart.
    pub fn tested(&self) -> Tested {
        let keys = || {
            let accounts = self.0.values().flat_map(|model| model.accounts.values());
            accounts.flat_map(|regional| regional.keys.values())
        };
        let none = RegionModel::default();
        let iam = self.newest_identities().unwrap_or(&none);
        let inline = iam
            .identities
            .values()
            .flat_map(|identity| identity.inline_policies.values());
        let documents = keys()
            .map(|key| &key.policy)
            .chain(inline)
            .chain(iam.managed_policies.values());
        Tested::new(
            self.0.keys().cloned().collect(),
            &iam.identities,
            documents,
            keys(),
        )
    }

    /// Returns the account that owns the keys of `calls`, with the identities of their callers.
    pub(crate) fn account<'a>(
        &self,
        id: AccountId,
        regions: [&Region; 2],
        calls: impl Iterator<Item = &'a Call>,
    ) -> Account {
        self.account_with(id, regions, calls.map(|call| call.principal.as_str()))
    }

    /// Returns an account with every identity that a change of its keys may affect.
    pub(crate) fn account_with_everybody(&self, id: AccountId, regions: [&Region; 2]) -> Account {
        let root = format!("arn:aws:iam::{id}:root");
        let identities = self
            .newest_identities()
            .into_iter()
            .flat_map(|it| it.identities.keys());
        self.account_with(id, regions, identities.chain([&root]).map(String::as_str))
    }

    fn account_with<'a>(
        &self,
        id: AccountId,
        regions: [&Region; 2],
        callers: impl Iterator<Item = &'a str>,
    ) -> Account {
        let mut account = Account::empty(id);
        for region in regions {
            let model = self.0.get(region);
            let regional = model.and_then(|model| model.accounts.get(&id)).cloned();
            account
                .regions
                .insert(region.clone(), regional.unwrap_or_default());
        }
        let time_ms = self.0.values().map(|model| model.time_ms).max();
        account.read_at = Timestamp::from_millis(time_ms.unwrap_or_default());
        let Some(iam) = self.newest_identities() else {
            return account;
        };
        let owners = BTreeSet::from_iter(callers.map(|arn| IamName::of(arn).account));
        for owner in owners.into_iter().chain(["aws"]) {
            let prefix = format!("arn:aws:iam::{owner}:");
            account
                .identities
                .extend(with_prefix(&iam.identities, prefix.clone()).map(cloned));
            account
                .managed_policies
                .extend(with_prefix(&iam.managed_policies, prefix.clone()).map(cloned));
            // In a node's record, unlike in AWS's, this is the root user and nobody else.
            account
                .identities
                .insert(prefix + "root", Identity::default());
        }
        account
    }

    /// Returns the Region with the most IAM changes.
    pub(crate) fn newest_identities(&self) -> Option<&RegionModel> {
        self.0.values().max_by_key(|model| model.identity_sequence)
    }
}

fn with_prefix<T>(
    by_arn: &BTreeMap<String, T>,
    prefix: String,
) -> impl Iterator<Item = (&String, &T)> {
    let rest = by_arn.range(prefix.clone()..);
    rest.take_while(move |(arn, _)| arn.starts_with(&prefix))
}

fn cloned<T: Clone>((arn, value): (&String, &T)) -> (String, T) {
    (arn.clone(), value.clone())
}
