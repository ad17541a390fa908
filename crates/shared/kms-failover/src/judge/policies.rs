//! The policies of an account, each compiled when it is first needed, and known by where it stands.

use kms_policy::{Context, NamedPolicy, Policy, PolicyKind};
use kms_types::{KeyArn, Region};
use serde_json::{Value, json};
use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeSet, HashMap},
    fmt,
    rc::Rc,
    sync::Arc,
};

use super::{
    access::{ActionSet, action_set},
    verdict::Doubt,
};
use crate::{
    account::{Account, ControlPolicy, Identity, RESOURCE_CONTROL},
    document,
    json::Lenient,
};

/// Where a policy stands.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Place {
    Key(KeyArn),
    Inline {
        owner: String,
        name: String,
    },
    Managed {
        arn: String,
    },
    Control {
        id: String,
        name: String,
        kind: String,
    },
    Endpoint {
        region: Region,
        id: String,
    },
}

impl Place {
    /// Returns the inline policy that has a caller's fixes for a Region.
    pub(super) fn of_fix(owner: &str, region: &Region) -> Self {
        Self::Inline {
            owner: owner.to_owned(),
            name: format!("kms-in-{region}"),
        }
    }

    pub(super) fn grammar(&self) -> PolicyKind {
        match self {
            Self::Key(_) | Self::Endpoint { .. } => PolicyKind::Key,
            Self::Control { kind, .. } if kind == RESOURCE_CONTROL => PolicyKind::Key,
            Self::Inline { .. } | Self::Managed { .. } | Self::Control { .. } => {
                PolicyKind::Identity
            }
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(arn) => write!(f, "the policy of key {} in {}", arn.key, arn.region),
            Self::Inline { owner, name } => write!(f, "the inline policy `{name}` of {owner}"),
            Self::Managed { arn } => write!(f, "the policy {arn}"),
            Self::Control { id, name, .. } => write!(f, "the organization's policy {name} ({id})"),
            Self::Endpoint { id, .. } => write!(f, "the policy of endpoint {id}"),
        }
    }
}

/// A document, and what it says about KMS as the policy engine takes it.
pub struct Compiled {
    pub place: Place,
    pub document: Value,
    pub(super) named: NamedPolicy,
    /// With the policy variables in conditions, in lower case.
    pub(super) condition_keys: BTreeSet<String>,
    /// Where each statement of `named` is in the document.
    positions: Vec<usize>,
    /// The actions of each statement of `named`.
    actions: OnceCell<Vec<ActionSet>>,
    may_allow_federation: OnceCell<bool>,
}

/// One statement of a document.
#[derive(Clone)]
pub struct Cited {
    pub policy: Rc<Compiled>,
    pub position: usize,
}

impl Cited {
    /// Returns the statement as it has to be written in a policy that expands variables.
    pub(super) fn portable(&self) -> Value {
        document::for_variables(&self.policy.document, self.json())
    }

    pub fn json(&self) -> &Value {
        document::statements(&self.policy.document)
            .get(self.position)
            .unwrap_or(&Value::Null)
    }
}

impl Compiled {
    pub(super) fn new(place: Place, document: Value) -> Result<Rc<Self>, Doubt> {
        let relevant =
            |statement| document::without_deleted(&document::narrowed(statement, &["kms"])?);
        let numbered = document::statements(&document).iter().enumerate();
        let (positions, mut statements): (Vec<_>, Vec<_>) = numbered
            .filter_map(|(position, statement)| Some((position, relevant(statement)?)))
            .unzip();
        if statements.is_empty() {
            statements.push(without_effect(place.grammar()));
        }
        let name = place.to_string();
        let text = document::with_statements(&document, statements).to_string();
        let policy = Policy::parse(place.grammar(), &text).map_err(|error| Doubt::Policy {
            place: name.clone(),
            why: error.to_string(),
        })?;
        let tests = (0..positions.len()).flat_map(|index| policy.tests(index));
        let condition_keys = tests
            .flat_map(document::inputs)
            .map(str::to_owned)
            .collect();
        let named = NamedPolicy {
            name,
            policy: Arc::new(policy),
        };
        Ok(Rc::new(Self {
            place,
            document,
            named,
            condition_keys,
            positions,
            actions: OnceCell::new(),
            may_allow_federation: OnceCell::new(),
        }))
    }

    pub(super) fn actions(&self, index: usize) -> ActionSet {
        let of = |index| action_set(|action| self.named.policy.covers_action(index, action));
        let all = self
            .actions
            .get_or_init(|| (0..self.positions.len()).map(of).collect());
        all.get(index).copied().unwrap_or_default()
    }

    pub(super) fn may_allow_federation(&self) -> bool {
        *self.may_allow_federation.get_or_init(|| {
            let statements = document::statements(&self.document).iter();
            let mut allows = statements
                .filter(|it| it.text("Effect") == "Allow")
                .filter_map(|it| document::narrowed(it, &["sts"]));
            allows.any(|it| document::may_cover(&it, &["sts:GetFederationToken".into()]))
        })
    }

    /// Returns the values that its conditions test, with `filler` for each `*`.
    pub(super) fn tested_values(&self, filler: &str) -> Vec<(&str, kms_policy::Value)> {
        let of = |index| {
            self.named
                .policy
                .tested_values(index, &Context::default(), filler)
        };
        (0..self.positions.len()).flat_map(of).collect()
    }

    /// The statement that the policy engine knows by this index.
    pub(super) fn cite(self: &Rc<Self>, index: usize) -> Option<Cited> {
        Some(Cited {
            policy: self.clone(),
            position: *self.positions.get(index)?,
        })
    }
}

/// For a policy that has nothing else to say: the grammar wants one statement.
pub fn without_effect(kind: PolicyKind) -> Value {
    let mut statement = json!({ "Effect": "Deny", "Action": "sts:Nothing" });
    if kind != PolicyKind::Trust {
        statement.set("Resource", "*");
    }
    if kind != PolicyKind::Identity {
        statement.set("Principal", json!({ "AWS": "*" }));
    }
    statement
}

type Found = Result<Rc<Compiled>, Doubt>;

pub(super) struct Policies<'a> {
    account: &'a Account,
    compiled: RefCell<HashMap<Place, Found>>,
}

impl<'a> Policies<'a> {
    pub(super) fn of(account: &'a Account) -> Self {
        Self {
            account,
            compiled: RefCell::default(),
        }
    }

    pub(super) fn at(&self, place: Place, document: &Value) -> Found {
        let mut compiled = self.compiled.borrow_mut();
        compiled
            .entry(place)
            .or_insert_with_key(|place| Compiled::new(place.clone(), document.clone()))
            .clone()
    }

    pub(super) fn managed(&self, arn: &str) -> Found {
        let place = Place::Managed {
            arn: arn.to_owned(),
        };
        match self.account.managed_policies.get(arn) {
            Some(document) => self.at(place, document),
            None => Err(Doubt::Policy {
                place: place.to_string(),
                why: "it was not read".into(),
            }),
        }
    }

    /// Those of a role, or of a user and its groups.
    pub(super) fn of_identity(
        &self,
        arn: &str,
        identity: &Identity,
    ) -> Result<Vec<Rc<Compiled>>, Doubt> {
        let groups = self
            .account
            .groups_of(arn, identity)
            .map(|(arn, group)| (arn.as_str(), group));
        let mut policies = Vec::new();
        for (owner, holder) in std::iter::once((arn, identity)).chain(groups) {
            for (name, document) in &holder.inline_policies {
                let place = Place::Inline {
                    owner: owner.to_owned(),
                    name: name.clone(),
                };
                policies.push(self.at(place, document)?);
            }
            for arn in &holder.attached_policies {
                policies.push(self.managed(arn)?);
            }
        }
        Ok(policies)
    }

    /// The levels of the organization that have policies of this type.
    pub(super) fn levels(&self, kind: &str) -> Result<Vec<Vec<Rc<Compiled>>>, Doubt> {
        let compile = |policy: &ControlPolicy| {
            let place = Place::Control {
                id: policy.id.clone(),
                name: policy.name.clone(),
                kind: policy.kind.clone(),
            };
            self.at(place, &policy.document)
        };
        let levels = self.account.organization.levels.iter();
        levels
            .filter(|level| level.iter().any(|policy| policy.kind == kind))
            .map(|level| level.iter().map(compile).collect())
            .collect()
    }
}
