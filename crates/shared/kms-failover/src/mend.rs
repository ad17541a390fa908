//! Plans every fix for the loss of a Region, as typed changes, and writes them as commands and as
//! Terraform (docs/reference/fixes.md). This program never applies one.

mod changes;
mod guard;
mod keys;
mod policies;
mod syntax;
#[cfg(test)]
mod tests;

use kms_types::{KeyId, KeyIdKind};
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    rc::Rc,
};

use crate::{
    account::{Account, IamName},
    document,
    json::{Lenient, union},
    judge::{
        Judge,
        cause::Cause,
        draft::{Drafts, FailedCall},
        loss::Loss,
        policies::{Compiled, Place},
        verdict::{Doubt, Obstacle},
    },
    replicas::access::AccessEffect,
    traffic::Pool,
};
pub use syntax::{script, terraform};

const CONTROLS_ASSUMPTION: &str = "This assumes that the organization's policies, which could not be \
    read, decide alike in both Regions.";

/// The warning beside every fix that enables a key or restores access.
pub const REVOCATION_WARNING: &str =
    "This may undo a revocation: first check why access is missing.";

pub enum Mend {
    Edit(Edit),
    Change(Change),
}

/// A new statement for a policy. It is only about one key in the survivor.
pub struct Edit {
    pub key: KeyId,
    pub policy: Rc<Compiled>,
    pub statement: Value,
}

/// Any other mend, in the Region that takes over.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Change {
    EnableRegion,
    /// A multi-Region key in the place of this one.
    NewKey {
        key: KeyId,
    },
    KeyForCopies {
        key: KeyId,
    },
    Replica {
        key: KeyId,
    },
    Enable {
        key: KeyId,
        state: String,
    },
    Alias {
        name: String,
        key: KeyId,
    },
    Tag {
        key: KeyId,
        name: String,
        value: String,
    },
    Grant {
        key: KeyId,
        terms: Value,
    },
    Quota {
        pool: Pool,
        needed: u32,
    },
    Unpin {
        principal: String,
    },
    ByHand {
        fact: String,
    },
    Withheld {
        fact: String,
        reason: Withholding,
    },
}

/// Why a change is a person's decision, and gets no command.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Withholding {
    #[error("the call would still fail for another cause. Resolve that, and check again")]
    StillFails,
    #[error("it would let {caller} make a {action} request that the lost Region refuses")]
    Opens {
        caller: String,
        action: &'static str,
    },
    #[error("it would let federated sessions of {0} make a request that the lost Region refuses")]
    OpensFederation(String),
    #[error("it would stop a {action} request of {caller} that succeeds today")]
    Closes {
        caller: String,
        action: &'static str,
    },
    #[error("the policies of {caller} test too many values to check what it would change")]
    Undecided { caller: String },
    #[error("{0}")]
    Unreadable(#[from] Doubt),
    #[error("the replica has another value for that tag, on which its own callers may depend")]
    TagValue,
    #[error("requests that use the alias there today would no longer reach {0}")]
    AliasTaken(KeyId),
    #[error("the old key needs one more alias, with which a policy would decide differently")]
    AliasMatters,
    #[error("the key's policy denies that Region, which may be a legal duty")]
    DeniesSurvivor,
    #[error("the lost Region does not have that key, so nobody has access to it there")]
    OtherKey,
    #[error("the key is not enabled in the lost Region")]
    UnusableAtHome,
    #[error("the key's policy has no room for the statements that it needs")]
    PolicyTooLarge,
}

impl Mend {
    /// Returns the key whose callers it affects.
    fn key(&self) -> Option<KeyId> {
        use Change as C;
        match self {
            Self::Edit(Edit { key, .. })
            | Self::Change(
                C::NewKey { key }
                | C::KeyForCopies { key }
                | C::Replica { key }
                | C::Enable { key, .. }
                | C::Alias { key, .. }
                | C::Tag { key, .. }
                | C::Grant { key, .. },
            ) => Some(*key),
            Self::Change(
                C::EnableRegion
                | C::Quota { .. }
                | C::Unpin { .. }
                | C::ByHand { .. }
                | C::Withheld { .. },
            ) => None,
        }
    }
}

/// Returns an id for a key that the change creates. Like the real one, no policy names it.
pub(crate) fn stand_in(change: &Change) -> Option<KeyId> {
    let (old, kind) = match change {
        Change::NewKey { key } => (key, KeyIdKind::MultiRegion),
        Change::KeyForCopies { key } => (key, KeyIdKind::SingleRegion),
        _ => return None,
    };
    Some(KeyId::from_random(
        kind,
        *Sha256::digest(old.bytes()).first_chunk()?,
    ))
}

impl Change {
    /// Returns the alias of the key that it creates, by which a repetition finds that key.
    pub(crate) fn new_alias(&self) -> Option<String> {
        match self {
            Self::NewKey { key } => Some(format!("alias/multi-region/{key}")),
            Self::KeyForCopies { key } => Some(format!("alias/copies/{key}")),
            _ => None,
        }
    }
}

impl From<Change> for Mend {
    fn from(change: Change) -> Self {
        Self::Change(change)
    }
}

impl Edit {
    /// Only ever adds, so that the edits of many calls can be applied one after the other.
    pub fn applied_to(&self, document: &Value) -> Value {
        let mut statements = document::statements(document).to_vec();
        let mut document = document::with_statements(document, Vec::new());
        // An older version of the language would take a variable for text.
        if self.statement.to_string().contains("${") {
            statements
                .iter_mut()
                .for_each(|it| *it = document::for_variables(&document, it));
            document.set("Version", document::VERSION);
        }
        let mut known = statements.iter_mut();
        match known.find(|known| self.differs_in_actions_only(known)) {
            Some(known) => *known = union(known, &self.statement),
            None => statements.push(self.statement.clone()),
        }
        document::with_statements(&document, statements)
    }

    fn differs_in_actions_only(&self, other: &Value) -> bool {
        let is_no_action = |(name, _): &(&String, &Value)| *name != "Action";
        self.statement
            .members()
            .filter(is_no_action)
            .eq(other.members().filter(is_no_action))
    }
}

/// A mend as the report has it.
#[derive(Debug, Default, Clone, Serialize)]
pub struct Step {
    pub summary: String,
    pub causes: BTreeSet<Cause>,
    pub commands: Vec<String>,
    pub terraform: String,
    /// What no command does.
    pub by_hand: Option<String>,
    /// Why it cannot wait until the Region is lost; none if it can.
    pub only_before: Option<&'static str>,
    /// Whether it enables a key or restores access, which somebody may have taken away on purpose.
    pub may_undo_revocation: bool,
    /// Who gains and loses by the change of a key's policy.
    pub access: Option<AccessEffect>,
    /// What could not be checked, although the step is proposed.
    pub assumption: Option<&'static str>,
    /// The other account in which it has to be taken.
    #[serde(skip)]
    pub other_account: Option<String>,
    /// The obstacles that it removes, numbered in the order of [`Plan::add`].
    #[serde(skip)]
    pub obstacles: Vec<usize>,
    #[serde(skip)]
    pub(crate) stage: StepStage,
}

/// The order of the steps. A key's policy has the Denies, so it comes before all that gives access.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StepStage {
    Region,
    NewKey,
    KeyPolicy,
    KeyState,
    #[default]
    KeySetting,
    OtherPolicy,
}

/// Why a step is needed.
#[derive(Default)]
struct Reasons {
    causes: BTreeSet<Cause>,
    obstacles: Vec<usize>,
    adds_deny: bool,
}

/// One policy, as it was read and with all its edits.
struct EditedPolicy {
    read: Rc<Compiled>,
    intended: Value,
    reasons: Reasons,
}

/// The mends of all calls, each once.
pub struct Plan<'a> {
    account: &'a Account,
    loss: &'a Loss,
    drafts: Drafts<'a>,
    changes: HashMap<Change, Reasons>,
    policies: BTreeMap<Place, EditedPolicy>,
    /// The obstacles whose mends change access to each key. They all need its new Denies.
    by_key: HashMap<KeyId, Vec<usize>>,
    /// The same, by obstacle.
    key_of: HashMap<usize, KeyId>,
    obstacles: usize,
}

impl<'a> Plan<'a> {
    pub fn new(judge: &'a Judge<'a>) -> Self {
        Self {
            account: judge.account,
            loss: judge.loss,
            drafts: Drafts::new(judge),
            changes: HashMap::new(),
            policies: BTreeMap::new(),
            by_key: HashMap::new(),
            key_of: HashMap::new(),
            obstacles: 0,
        }
    }

    /// Adds the mends of one call, or those that a replica needs whoever calls. Those that change
    /// access are proposed all together, or not at all.
    pub fn add(&mut self, call: Option<FailedCall<'_>>, mut obstacles: Vec<Obstacle>) {
        let mends = Vec::from_iter(obstacles.iter().map(|it| &it.mend));
        let needs_person = mends
            .iter()
            .any(|it| matches!(it, Mend::Change(Change::ByHand { .. })));
        let denies = match mends.iter().find_map(|it| it.key()) {
            None => Ok(Vec::new()),
            Some(_) if needs_person => Err(Withholding::StillFails),
            Some(key) => self.drafts.accept(key, &mends, call),
        };
        let mut denies = denies.unwrap_or_else(|reason| {
            for obstacle in obstacles.iter_mut().filter(|it| it.mend.key().is_some()) {
                let fact = obstacle.fact.clone();
                let reason = reason.clone();
                obstacle.mend = Change::Withheld { fact, reason }.into();
            }
            Vec::new()
        });
        for obstacle in obstacles {
            if let Some(key) = obstacle.mend.key() {
                self.by_key.entry(key).or_default().push(self.obstacles);
                self.key_of.insert(self.obstacles, key);
                denies
                    .drain(..)
                    .for_each(|it| self.record(Mend::Edit(it), obstacle.cause));
            }
            self.record(obstacle.mend, obstacle.cause);
            self.obstacles += 1;
        }
    }

    fn record(&mut self, mend: Mend, cause: Cause) {
        let reasons = match mend {
            Mend::Change(change) => self.changes.entry(change).or_default(),
            Mend::Edit(edit) => {
                let entry = self.policies.entry(edit.policy.place.clone());
                let policy = entry.or_insert_with(|| EditedPolicy {
                    read: edit.policy.clone(),
                    intended: edit.policy.document.clone(),
                    reasons: Reasons::default(),
                });
                policy.intended = edit.applied_to(&policy.intended);
                policy.reasons.adds_deny |= edit.statement.text("Effect") == "Deny";
                &mut policy.reasons
            }
        };
        reasons.causes.insert(cause);
        if reasons.obstacles.last() != Some(&self.obstacles) {
            reasons.obstacles.push(self.obstacles);
        }
    }

    /// Gives each policy that several plans edit all their statements, so that it has one new text.
    pub(crate) fn share_policies(plans: &mut [Self]) {
        let mut merged: BTreeMap<Place, Value> = BTreeMap::new();
        for (place, policy) in plans.iter().flat_map(|it| &it.policies) {
            let known = merged
                .entry(place.clone())
                .or_insert_with(|| policy.intended.clone());
            let statements = [&*known, &policy.intended].map(document::statements);
            let new = statements[1]
                .iter()
                .filter(|it| !statements[0].contains(it));
            *known = document::with_statements(
                known,
                statements[0].iter().chain(new).cloned().collect(),
            );
        }
        for (place, policy) in plans.iter_mut().flat_map(|it| &mut it.policies) {
            merged
                .get(place)
                .inspect(|it| policy.intended.clone_from(it));
        }
    }

    /// In an order in which they can be taken.
    pub fn steps(&self) -> Vec<Step> {
        let changes = self.changes.iter().filter_map(|(change, reasons)| {
            use Change as C;
            let mut step = self.change(change)?;
            step.stage = match change {
                C::EnableRegion => StepStage::Region,
                C::Replica { key } if self.is_evicted(*key) => StepStage::KeyState,
                C::NewKey { .. } | C::KeyForCopies { .. } | C::Replica { .. } => StepStage::NewKey,
                C::Enable { .. } => StepStage::KeyState,
                _ => StepStage::KeySetting,
            };
            step.may_undo_revocation = matches!(
                change,
                C::Replica { .. }
                    | C::Enable { .. }
                    | C::Alias { .. }
                    | C::Tag { .. }
                    | C::Grant { .. }
            );
            step.obstacles.clone_from(&reasons.obstacles);
            Some((step, reasons))
        });
        let policies = self.policies.iter().filter_map(|(place, policy)| {
            let (stage, owner) = match place {
                // The step that creates the key gives it its policy.
                Place::Key(arn) if !self.exists(arn) => return None,
                Place::Key(_) => (StepStage::KeyPolicy, None),
                Place::Inline { owner: arn, .. } | Place::Managed { arn } => (
                    StepStage::OtherPolicy,
                    Some(IamName::of(arn).account.to_owned()),
                ),
                Place::Control { .. } | Place::Endpoint { .. } => (StepStage::OtherPolicy, None),
            };
            let step = Step {
                may_undo_revocation: true,
                other_account: owner.filter(|owner| *owner != self.account.id.to_string()),
                stage,
                obstacles: match place {
                    Place::Key(arn) if policy.reasons.adds_deny => {
                        self.by_key.get(&arn.key)?.clone()
                    }
                    _ => policy.reasons.obstacles.clone(),
                },
                ..self.policy(policy)
            };
            Some((step, &policy.reasons))
        });
        let assumption = self
            .account
            .has_unread_control_policies()
            .then_some(CONTROLS_ASSUMPTION);
        let steps = changes.chain(policies);
        let steps = steps.map(|(step, reasons)| (self.after_denies(step), reasons));
        let steps = steps.map(|(step, reasons)| Step {
            causes: reasons.causes.clone(),
            assumption: assumption
                .filter(|_| step.may_undo_revocation || step.stage == StepStage::NewKey),
            ..step
        });
        let mut steps = Vec::from_iter(steps);
        steps.sort_by_cached_key(|it| {
            (
                it.stage,
                it.summary.clone(),
                it.commands.clone(),
                it.by_hand.clone(),
            )
        });
        steps
    }

    fn exists(&self, arn: &kms_types::KeyArn) -> bool {
        let regional = self.account.regions.get(&arn.region);
        regional.is_some_and(|it| it.has_key(arn.key))
    }

    /// IAM, Organizations and the settings of an account are changed in us-east-1 alone.
    fn needs_global_control_plane(&self) -> Option<&'static str> {
        (self.loss.region.as_str() == "us-east-1")
            .then_some("the control plane for this change is in us-east-1")
    }
}
