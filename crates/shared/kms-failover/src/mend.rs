//! What would let the calls go on, as commands and as Terraform. No mend deletes or replaces
//! anything, and none is ever applied by this program.

mod changes;
mod keys;
mod policies;
mod syntax;

use kms_types::KeyId;
use serde::Serialize;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    rc::Rc,
};

use crate::{
    account::{Account, IamName},
    document,
    json::{Lenient, union},
    judge::{
        cause::Cause,
        loss::Loss,
        policies::{Compiled, Place},
        verdict::Obstacle,
    },
    traffic::Pool,
};
pub use syntax::{script, terraform};

/// The warning beside every fix that enables a key or restores access.
pub const REVOCATION_WARNING: &str =
    "This may undo a revocation: first check why access is missing.";

pub enum Mend {
    Edit(Edit),
    Change(Change),
}

/// A statement for a policy.
pub struct Edit {
    pub policy: Rc<Compiled>,
    /// Of the statement that it widens; none for a new one.
    pub position: Option<usize>,
    pub statement: Value,
}

/// Any other mend, in the Region that takes over.
#[derive(Debug, PartialEq, Eq, Hash)]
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
    /// A permission fix after which the call would still fail.
    Withheld {
        fact: String,
    },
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
        let position = self.position.or_else(|| {
            statements
                .iter()
                .position(|known| self.differs_in_actions_only(known))
        });
        match position.and_then(|position| statements.get_mut(position)) {
            Some(known) => *known = union(known, &self.statement),
            None => statements.push(self.statement.clone()),
        }
        document::with_statements(document, statements)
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
#[derive(Debug, Default, Serialize)]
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
    /// The other account in which it has to be taken.
    #[serde(skip)]
    pub other_account: Option<String>,
    /// The obstacles that it removes, numbered in the order of [`Plan::add`].
    #[serde(skip)]
    pub obstacles: Vec<usize>,
}

/// Why a step is needed.
#[derive(Default)]
struct Reasons {
    causes: BTreeSet<Cause>,
    obstacles: Vec<usize>,
    adds_deny: bool,
}

/// The mends of all calls, each once, and each policy with all its edits.
pub struct Plan<'a> {
    account: &'a Account,
    loss: &'a Loss,
    changes: HashMap<Change, Reasons>,
    policies: BTreeMap<Place, (Value, Reasons)>,
    /// The policies that an earlier plan has edited.
    pub(crate) edited: BTreeMap<Place, Value>,
    obstacles: usize,
}

impl<'a> Plan<'a> {
    pub fn new(account: &'a Account, loss: &'a Loss) -> Self {
        Self {
            account,
            loss,
            changes: HashMap::new(),
            policies: BTreeMap::new(),
            edited: BTreeMap::new(),
            obstacles: 0,
        }
    }

    pub fn add(&mut self, obstacle: Obstacle) {
        let denies = obstacle.denies.into_iter().map(Mend::Edit);
        for mend in denies.chain([obstacle.mend]) {
            let reasons = match mend {
                Mend::Change(change) => self.changes.entry(change).or_default(),
                Mend::Edit(edit) => {
                    let entry = self.policies.entry(edit.policy.place.clone());
                    let (document, reasons) = entry.or_insert_with_key(|place| {
                        let present = self.edited.get(place).unwrap_or(&edit.policy.document);
                        (present.clone(), Reasons::default())
                    });
                    *document = edit.applied_to(document);
                    reasons.adds_deny |=
                        edit.position.is_none() && edit.statement.text("Effect") == "Deny";
                    reasons
                }
            };
            reasons.causes.insert(obstacle.cause);
            if reasons.obstacles.last() != Some(&self.obstacles) {
                reasons.obstacles.push(self.obstacles);
            }
        }
        self.obstacles += 1;
    }

    /// In an order in which they can be taken.
    pub fn steps(&self) -> Vec<Step> {
        let changes = self.changes.iter().filter_map(|(change, reasons)| {
            let rank = match change {
                Change::EnableRegion => 0,
                Change::NewKey { .. } | Change::KeyForCopies { .. } | Change::Replica { .. } => 2,
                Change::Enable { .. } => 3,
                _ => 4,
            };
            let mut step = self.change(change)?;
            step.may_undo_revocation = matches!(
                change,
                Change::Replica { .. }
                    | Change::Enable { .. }
                    | Change::Alias { .. }
                    | Change::Tag { .. }
                    | Change::Grant { .. }
            );
            Some((rank, step, reasons))
        });
        let policies = self.policies.iter().map(|(place, (document, reasons))| {
            // What shuts the Region out would stop the other mends as well.
            let rank = if matches!(place, Place::Key(_)) { 4 } else { 1 };
            let owner = match place {
                Place::Inline { owner: arn, .. } | Place::Managed { arn } => {
                    Some(IamName::of(arn).account.to_owned())
                }
                Place::Key(_) | Place::Control { .. } | Place::Endpoint { .. } => None,
            };
            let step = Step {
                may_undo_revocation: true,
                other_account: owner.filter(|owner| *owner != self.account.id.to_string()),
                ..self.policy(place, document, reasons.adds_deny)
            };
            (rank, step, reasons)
        });
        let mut steps: Vec<_> = changes.chain(policies).collect();
        steps.sort_by_cached_key(|(rank, step, _)| {
            (*rank, step.summary.clone(), step.commands.clone())
        });
        steps
            .into_iter()
            .map(|(_, step, reasons)| Step {
                causes: reasons.causes.clone(),
                obstacles: reasons.obstacles.clone(),
                ..step
            })
            .collect()
    }

    /// Returns the policies as they are after this plan and the earlier ones.
    pub(crate) fn into_edited(mut self) -> BTreeMap<Place, Value> {
        let own = self.policies.into_iter();
        self.edited
            .extend(own.map(|(place, (document, _))| (place, document)));
        self.edited
    }

    /// IAM, Organizations and the settings of an account are changed in us-east-1 alone.
    fn needs_global_control_plane(&self) -> Option<&'static str> {
        (self.loss.region.as_str() == "us-east-1")
            .then_some("the control plane for this change is in us-east-1")
    }
}
