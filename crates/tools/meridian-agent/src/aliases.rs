//! The aliases of one Region, which cannot be looked up there during an outage.

use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, HashMap},
    str::FromStr,
    sync::Arc,
};
use tokio::sync::Notify;

use crate::names::{account_of, is_multi_region, key_id, region_of, resource};

/// Beyond this number, the oldest alias is dropped; first those that never had a key.
const MAX_ALIASES: usize = 10_000;
const ANY_ACCOUNT: &str = "*";
const MAX_ALIAS_BYTES: usize = 256;
/// Beyond this number, the accounts of access keys are found out again.
const MAX_ACCESS_KEYS: usize = 10_000;

/// The value of `--alias`.
#[derive(Debug, Clone)]
pub struct PinnedAlias {
    pub(crate) region: String,
    pub(crate) alias: AccountAlias,
    pub(crate) key: String,
}

impl FromStr for PinnedAlias {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let form = "use alias/NAME=arn:aws:kms:REGION:ACCOUNT:key/mrk-ID, with the alias's Region";
        let (name, key) = text.split_once('=').ok_or(form)?;
        let name = name.trim();
        let key = key.trim();
        let (region, account) = region_of(key).zip(account_of(key)).ok_or(form)?;
        let is_valid = name.starts_with("alias/")
            && name.len() <= MAX_ALIAS_BYTES
            && account.parse::<kms_types::AccountId>().is_ok()
            && resource(key).starts_with("key/")
            && key_id(key).parse::<kms_types::KeyId>().is_ok();
        if !is_valid {
            return Err(form);
        }
        if !is_multi_region(key) {
            return Err("only a multi-Region key can fail over; its id starts with mrk-");
        }
        Ok(Self {
            region: region.to_owned(),
            alias: AccountAlias::new(name, account),
            key: key.to_owned(),
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AccountAlias {
    pub(crate) name: String,
    account: String,
}

impl AccountAlias {
    fn new(name_or_arn: &str, account: &str) -> Self {
        Self {
            name: resource(name_or_arn).to_owned(),
            account: account.to_owned(),
        }
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AliasTarget {
    /// The id or ARN of a key in the alias's account.
    Key(String),
    /// The alias is missing, or may have moved. Neither a pin nor a fallback may resolve it.
    Blocked,
}

pub(crate) struct Aliases {
    /// Each target with the tick at which it was true, and whether the alias has ever existed.
    learned: BTreeMap<AccountAlias, (AliasTarget, u64, bool)>,
    pinned: BTreeMap<AccountAlias, String>,
    /// By access key id.
    accounts: HashMap<String, String>,
    ticks: u64,
    changed: Arc<Notify>,
}

impl Aliases {
    pub(crate) fn new(
        saved: Vec<(AccountAlias, AliasTarget)>,
        pinned: BTreeMap<AccountAlias, String>,
        changed: Arc<Notify>,
    ) -> Self {
        let learned = saved.into_iter().map(|(alias, target)| {
            let has_existed = target != AliasTarget::Blocked || pinned.contains_key(&alias);
            (alias, (target, 0, has_existed))
        });
        Self {
            learned: learned.collect(),
            pinned,
            accounts: HashMap::new(),
            ticks: 0,
            changed,
        }
    }

    pub(crate) fn learned(&self) -> Vec<(AccountAlias, AliasTarget)> {
        let all = self.learned.iter();
        all.map(|(alias, (target, ..))| (alias.clone(), target.clone()))
            .collect()
    }

    /// Advances the logical clock that keeps a late response from replacing a newer one.
    pub(crate) fn tick(&mut self) -> u64 {
        self.ticks += 1;
        self.ticks
    }

    pub(crate) fn target(&self, caller: &str, name: &str) -> Option<AliasTarget> {
        let alias = self.qualify(caller, name)?;
        let learned = self
            .learned
            .get(&alias)
            .or_else(|| self.learned.get(&AccountAlias::new(name, ANY_ACCOUNT)));
        let learned = learned.map(|(target, ..)| target.clone());
        learned.or_else(|| self.pinned.get(&alias).cloned().map(AliasTarget::Key))
    }

    pub(crate) fn key_id(&self, caller: &str, name: &str) -> Option<String> {
        match self.target(caller, name)? {
            AliasTarget::Key(key) => Some(key_id(&key).to_owned()),
            AliasTarget::Blocked => None,
        }
    }

    /// Returns whether [`Self::target`] might succeed if the caller's account were known.
    pub(crate) fn needs_account(&self, caller: &str, name: &str) -> bool {
        self.qualify(caller, name).is_none() && !self.in_any_account(name).is_empty()
    }

    /// Records that `arn` is in the caller's own account.
    pub(crate) fn learn_account(&mut self, caller: &str, arn: &str) {
        if self.accounts.len() >= MAX_ACCESS_KEYS {
            self.accounts.clear();
        }
        if let Some(account) = account_of(arn) {
            self.accounts.insert(caller.to_owned(), account.to_owned());
        }
    }

    pub(crate) fn learn(&mut self, caller: &str, name: &str, target: AliasTarget, tick: u64) {
        // The refusal of a malformed ARN says nothing about any alias.
        if let Some(account) = account_of(name)
            && (account.parse::<kms_types::AccountId>().is_err()
                || name.split(':').nth(2) != Some("kms"))
        {
            return;
        }
        match self.qualify(caller, name) {
            Some(alias) => self.insert(alias, target, tick),
            None => {
                for alias in self.in_any_account(name) {
                    self.insert(alias, AliasTarget::Blocked, tick);
                }
            }
        }
    }

    /// The block holds for each account until its alias is resolved again.
    pub(crate) fn block_if_account_is_unknown(&mut self, caller: &str, name: &str, tick: u64) {
        if self.qualify(caller, name).is_none() {
            self.insert(
                AccountAlias::new(name, ANY_ACCOUNT),
                AliasTarget::Blocked,
                tick,
            );
        }
    }

    fn insert(&mut self, alias: AccountAlias, target: AliasTarget, tick: u64) {
        let before = self.learned.get(&alias);
        if alias.name.len() > MAX_ALIAS_BYTES || before.is_some_and(|(_, since, _)| *since > tick) {
            return;
        }
        if before.is_none_or(|(known, ..)| *known != target) {
            self.changed.notify_one();
            if let (Some(pinned), AliasTarget::Key(key)) = (self.pinned.get(&alias), &target)
                && key_id(pinned) != key_id(key)
            {
                tracing::warn!(alias = alias.name, pinned, key, "--alias is out of date");
            }
        }
        let has_existed = target != AliasTarget::Blocked
            || alias.account == ANY_ACCOUNT
            || self.pinned.contains_key(&alias)
            || before.is_some_and(|(.., has_existed)| *has_existed);
        self.learned.insert(alias, (target, tick, has_existed));
        if self.learned.len() > MAX_ALIASES
            && let Some((oldest, _)) = self
                .learned
                .iter()
                .min_by_key(|(_, (_, tick, has_existed))| (*has_existed, *tick))
        {
            self.learned.remove(&oldest.clone());
        }
    }

    fn qualify(&self, caller: &str, name: &str) -> Option<AccountAlias> {
        let own = self.accounts.get(caller).map(String::as_str);
        Some(AccountAlias::new(name, account_of(name).or(own)?))
    }

    fn in_any_account(&self, name: &str) -> Vec<AccountAlias> {
        let known = self.learned.keys().chain(self.pinned.keys());
        known.filter(|alias| alias.name == name).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_aliases_and_malformed_arns_leave_a_known_alias_alone() {
        let mut aliases = Aliases::new(Vec::new(), BTreeMap::new(), Arc::default());
        let arn = "arn:aws:kms:us-east-1:111122223333:alias/app";
        aliases.learn("", arn, AliasTarget::Key("mrk-1".into()), 0);
        aliases.learn("", &arn.replace("kms", "s3"), AliasTarget::Blocked, 1);
        for number in 0..=MAX_ALIASES {
            aliases.learn("", &format!("{arn}{number}"), AliasTarget::Blocked, 2);
        }
        assert_eq!(aliases.key_id("", arn).as_deref(), Some("mrk-1"));
    }
}
