//! Applies the fixes of each request to a copy of its key and policies, and keeps them only if the
//! request then succeeds and [`rules`](super::rules) hold for every caller that they may affect.

mod denies;

use kms_types::{KeyArn, KeyId};
use serde_json::Value;
use std::{
    borrow::Cow,
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use super::{
    Judge,
    policies::{Compiled, Place},
    replay::Replay,
    verdict::Doubt,
};
use crate::{
    account::{Key, grantee},
    mend::{Change, Edit, Mend, Withholding, stand_in},
    tested::Tested,
    traffic::Call,
};

/// [KMS:limits]
const MAX_KEY_POLICY_BYTES: usize = 32_768;
/// Each combination of a key's new tags and aliases that policies test is checked.
const MAX_TESTED_NAMES: usize = 5;

/// The keys that a plan changes, as they will be.
pub(crate) struct Drafts<'a> {
    judge: &'a Judge<'a>,
    keys: BTreeMap<KeyArn, KeyDraft>,
    tested: OnceCell<Tested>,
}

/// A request that fails.
#[derive(Clone, Copy)]
pub struct FailedCall<'a> {
    /// As it was made in the lost Region.
    pub recorded: &'a Call,
    /// As it would be made in the survivor, if the model can decide it there.
    pub moved: Option<&'a Call>,
}

#[derive(Clone)]
struct KeyDraft {
    arn: KeyArn,
    /// `None` before the plan creates it.
    key: Option<Key>,
    aliases: Vec<String>,
    /// The edited policies. Their new statements are only about this key.
    policies: BTreeMap<Place, Rc<Compiled>>,
    /// The requests that it serves only by this plan.
    repaired: Vec<Call>,
}

enum KeyName {
    Tag(String),
    Alias(String),
}

/// The callers whose requests a change may affect.
#[derive(Default)]
struct Affected {
    is_everybody: bool,
    named: BTreeSet<String>,
}

impl<'a> Drafts<'a> {
    pub(crate) fn new(judge: &'a Judge<'a>) -> Self {
        Self {
            judge,
            keys: BTreeMap::new(),
            tested: OnceCell::new(),
        }
    }

    /// Returns the policy of a key that the plan creates or changes.
    pub(crate) fn policy(&self, arn: &KeyArn) -> Option<&Value> {
        let draft = self.keys.get(arn)?;
        let edited = draft.policies.get(&Place::Key(arn.clone()));
        edited
            .map(|it| &it.document)
            .or(Some(&draft.key.as_ref()?.policy))
    }

    /// Accepts all `mends` of one key, or none. Returns the Denies that they need.
    pub(crate) fn accept(
        &mut self,
        key: KeyId,
        mends: &[&Mend],
        call: Option<FailedCall<'_>>,
    ) -> Result<Vec<Edit>, Withholding> {
        let Judge { account, loss, .. } = self.judge;
        let is_copied = call.is_some_and(|it| loss.is_copied(it.recorded));
        let origin = call
            .filter(|_| is_copied)
            .map_or(key, |it| it.recorded.key.key);
        let origin = account.key_arn(&loss.region, origin);
        let created = mends.iter().find_map(|mend| match mend {
            Mend::Change(change) => stand_in(change),
            Mend::Edit(_) => None,
        });
        let mut targets = vec![account.key_arn(&loss.to, created.unwrap_or(key))];
        let primary = created.filter(KeyId::is_multi_region);
        targets.extend(primary.map(|id| account.key_arn(&loss.region, id)));
        let is_unread = |arn: &KeyArn| {
            let regional = account.regions.get(&arn.region);
            regional.is_some_and(|it| it.unreadable_keys.contains(&arn.key))
        };
        if targets.iter().chain([&origin]).any(is_unread) {
            return Err(Doubt::UnreadKey.into());
        }
        let tested = self.tested.get_or_init(|| Tested::by(account));
        let change = |arn: KeyArn, mends: &[&Mend], call| {
            let before = self.keys.get(&arn).cloned();
            let before = before.unwrap_or_else(|| KeyDraft::present(self.judge, arn));
            before.with(self.judge, tested, &origin, mends, call)
        };
        let mut denies = Vec::new();
        let mut accepted = Vec::new();
        for arn in targets {
            let (after, needed) = change(arn, mends, call)?;
            denies.extend(needed);
            accepted.push((after.arn.clone(), after));
        }
        // The old key gets the alias of the key for its copies, but no Deny: it is in use.
        for mend in mends {
            if let Mend::Change(new @ Change::KeyForCopies { .. }) = mend
                && let Some(name) = new.new_alias()
            {
                let alias = Change::Alias {
                    name,
                    key: origin.key,
                };
                let checked = change(origin.clone(), &[&alias.into()], None).ok();
                let (after, _) = checked
                    .filter(|it| it.1.is_empty())
                    .ok_or(Withholding::AliasMatters)?;
                accepted.push((after.arn.clone(), after));
            }
        }
        self.keys.extend(accepted);
        Ok(denies)
    }
}

impl KeyDraft {
    fn present(judge: &Judge<'_>, arn: KeyArn) -> Self {
        let regional = judge.account.regions.get(&arn.region);
        let aliases = judge.aliases.get(&(&arn.region, arn.key));
        Self {
            key: regional.and_then(|it| it.keys.get(&arn.key)).cloned(),
            aliases: aliases.cloned().unwrap_or_default(),
            arn,
            policies: BTreeMap::new(),
            repaired: Vec::new(),
        }
    }

    fn with(
        &self,
        judge: &Judge<'_>,
        tested: &Tested,
        origin: &KeyArn,
        mends: &[&Mend],
        call: Option<FailedCall<'_>>,
    ) -> Result<(Self, Vec<Edit>), Withholding> {
        let home = Self::present(judge, origin.clone());
        let original = home.key.as_ref().ok_or(Withholding::OtherKey)?;
        if !matches!(&*original.state, "Enabled" | "Updating") {
            return Err(Withholding::UnusableAtHome);
        }
        if let Some(FailedCall { recorded, .. }) = call
            && Replay::new(
                judge,
                Call {
                    key: origin.clone(),
                    ..recorded.clone()
                },
                Cow::Borrowed(original),
            )?
            .has_unread_policies()
        {
            return Err(Doubt::ForeignCaller.into());
        }
        let mut after = self.clone();
        let mut affected = Affected::default();
        for mend in mends {
            match mend {
                Mend::Change(change) => {
                    after.change(judge, (origin, original), change, &mut affected)?
                }
                Mend::Edit(edit) if after.edit(edit)? => {
                    affected
                        .named
                        .extend(call.map(|it| it.moved.unwrap_or(it.recorded).principal.clone()));
                }
                Mend::Edit(_) => {}
            }
        }
        // Each tag and alias has its own command, so the rules must hold without any of them too.
        let names = after.new_names(judge, tested);
        if names.len() > MAX_TESTED_NAMES {
            let caller = "its callers".to_owned();
            return Err(Withholding::Undecided { caller });
        }
        let mut denies = Vec::new();
        for choice in 0..1_u32 << names.len() {
            let missing = names
                .iter()
                .enumerate()
                .filter(|(bit, _)| choice >> bit & 1 == 1);
            let [before, after] =
                [self, &after].map(|it| it.without(missing.clone().map(|it| it.1)));
            denies.extend(before.denies_for(judge, &home, &after, &affected, call)?);
        }
        after.add_denies(&denies)?;
        let moved = call.and_then(|it| it.moved);
        // A new Deny may stop a request that an earlier fix was for.
        let earlier = after.repaired.iter().filter(|_| !denies.is_empty());
        for call in earlier.chain(moved) {
            let replay = after.replay(judge, call.clone()).transpose()?;
            if replay.is_none_or(|it| it.error().is_some()) {
                return Err(Withholding::StillFails);
            }
        }
        after.repaired.extend(moved.cloned());
        Ok((after, denies))
    }

    fn change(
        &mut self,
        judge: &Judge<'_>,
        (origin, original): (&KeyArn, &Key),
        change: &Change,
        affected: &mut Affected,
    ) -> Result<(), Withholding> {
        let copy = || {
            let copy = judge.copy_of(original, origin, &self.arn)?;
            match judge.denies_region((origin, original), (&self.arn, &copy))? {
                true => Err(Withholding::DeniesSurvivor),
                false => Ok(copy),
            }
        };
        if matches!(change, Change::Replica { .. })
            && self
                .key
                .as_ref()
                .is_some_and(|it| it.state == "Unavailable")
        {
            copy()?;
        }
        let Some(key) = &mut self.key else {
            self.key = Some(copy()?);
            self.aliases.extend(change.new_alias());
            affected.is_everybody = true;
            return Ok(());
        };
        affected.is_everybody |= match change {
            Change::Enable { .. } | Change::Replica { .. } => {
                std::mem::replace(&mut key.state, "Enabled".into()) != "Enabled"
            }
            Change::Tag { name, value, .. } => match key.tags.insert(name.clone(), value.clone()) {
                Some(present) if present != *value => return Err(Withholding::TagValue),
                present => present.is_none(),
            },
            Change::Alias { name, .. } if !self.aliases.contains(name) => {
                if let Some(other) = judge.successor.aliases.get(name) {
                    return Err(Withholding::AliasTaken(*other));
                }
                self.aliases.push(name.clone());
                true
            }
            Change::Grant { terms, .. } if !key.grants.contains(terms) => {
                key.grants.push(terms.clone());
                affected.named.insert(grantee(terms).to_owned());
                false
            }
            _ => false,
        };
        Ok(())
    }

    /// Returns the tags and aliases that the plan adds to the key, and that some policy tests.
    fn new_names(&self, judge: &Judge<'_>, tested: &Tested) -> Vec<KeyName> {
        let present = Self::present(judge, self.arn.clone());
        // A new key gets its tags in the call that creates it.
        let tags =
            self.key.iter().zip(&present.key).flat_map(|(new, old)| {
                new.tags.keys().filter(|name| !old.tags.contains_key(*name))
            });
        let tags =
            tags.filter(|name| tested.tests(&format!("aws:resourcetag/{}", name.to_lowercase())));
        let aliases = self
            .aliases
            .iter()
            .filter(|it| !present.aliases.contains(it));
        let aliases = aliases.filter(|_| tested.tests("kms:resourcealiases"));
        tags.cloned()
            .map(KeyName::Tag)
            .chain(aliases.cloned().map(KeyName::Alias))
            .collect()
    }

    fn without<'n>(&self, names: impl Iterator<Item = &'n KeyName>) -> Cow<'_, Self> {
        let mut draft = Cow::Borrowed(self);
        for name in names {
            let Self { key, aliases, .. } = draft.to_mut();
            match name {
                KeyName::Tag(name) => drop(key.as_mut().map(|it| it.tags.remove(name))),
                KeyName::Alias(name) => aliases.retain(|it| it != name),
            }
        }
        draft
    }

    /// Returns `false` if the policy had the statement already.
    fn edit(&mut self, edit: &Edit) -> Result<bool, Withholding> {
        let place = &edit.policy.place;
        let present = self.policies.get(place).unwrap_or(&edit.policy);
        let document = edit.applied_to(&present.document);
        let is_new = document != present.document;
        if is_new {
            self.put(place, document)?;
        }
        Ok(is_new)
    }

    fn add_denies(&mut self, denies: &[Edit]) -> Result<(), Withholding> {
        for own in denies.chunk_by(|one, other| one.policy.place == other.policy.place) {
            let Some(Edit { policy, .. }) = own.first() else {
                continue;
            };
            let present = self.policies.get(&policy.place).unwrap_or(policy);
            let all = own
                .iter()
                .fold(present.document.clone(), |it, deny| deny.applied_to(&it));
            self.put(&policy.place, all)?;
        }
        Ok(())
    }

    fn put(&mut self, place: &Place, document: Value) -> Result<(), Withholding> {
        if matches!(place, Place::Key(_)) && document.to_string().len() > MAX_KEY_POLICY_BYTES {
            return Err(Withholding::PolicyTooLarge);
        }
        self.policies
            .insert(place.clone(), Compiled::new(place.clone(), document)?);
        Ok(())
    }

    /// Returns `None` if the key does not exist.
    fn replay<'r>(&'r self, judge: &'r Judge<'r>, call: Call) -> Option<Result<Replay<'r>, Doubt>> {
        let replay = Replay::new(judge, call, Cow::Borrowed(self.key.as_ref()?));
        Some(replay.map(|mut replay| {
            replay.aliases.clone_from(&self.aliases);
            self.policies.values().for_each(|it| replay.replace(it));
            replay
        }))
    }
}
