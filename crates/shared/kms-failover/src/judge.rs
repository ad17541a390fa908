//! Replays each recorded call of one Region, first as it was and then in the Region that takes
//! over.

mod access;
pub mod cause;
mod conditions;
mod copied_policy;
mod diagnosis;
pub mod draft;
mod failover;
mod grants;
mod key_callers;
mod key_choice;
pub mod loss;
pub mod policies;
mod principal;
mod replay;
mod rules;
mod search;
mod survivor;
pub mod verdict;

use kms_types::{GrantOperation, KeyId, Region};
use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
    rc::Rc,
};

use crate::{
    account::{Account, IamName, Regional},
    service_name,
    traffic::{Call, Traffic},
};
pub use access::ACTIONS;
use failover::Failover;
use loss::Loss;
use policies::{Compiled, Policies};
use replay::Replay;
use verdict::{Doubt, Outcome, Verdict};

/// A Region of the loss that the account's model does not describe.
#[derive(Debug)]
pub enum UnreadRegion {
    Absent(Region),
    Failed { region: Region, reason: String },
}

pub struct Judge<'a> {
    pub(crate) account: &'a Account,
    traffic: &'a Traffic,
    pub(crate) loss: &'a Loss,
    lost: &'a Regional,
    successor: &'a Regional,
    policies: Policies<'a>,
    aliases: HashMap<(&'a Region, KeyId), Vec<String>>,
    /// Who does more with a key than to describe it.
    users: HashSet<(&'a str, KeyId)>,
    /// Who was seen to name a key by its ARN in the Region that takes over.
    region_aware: HashSet<(&'a str, KeyId)>,
}

impl<'a> Judge<'a> {
    pub fn new(
        account: &'a Account,
        traffic: &'a Traffic,
        loss: &'a Loss,
    ) -> Result<Self, UnreadRegion> {
        let regional = |region: &Region| {
            let regional = account
                .regions
                .get(region)
                .ok_or_else(|| UnreadRegion::Absent(region.clone()))?;
            match regional.read_error.clone() {
                Some(reason) => Err(UnreadRegion::Failed {
                    region: region.clone(),
                    reason,
                }),
                None => Ok(regional),
            }
        };
        let uses = traffic
            .calls
            .iter()
            .map(|(call, _)| call)
            .filter(|call| call.operation != GrantOperation::DescribeKey);
        let pair = |call: &'a Call| (call.principal.as_str(), call.key.key);
        let is_aware = |call: &&Call| {
            call.key.region == loss.to && call.names_an_arn() && !call.is_by_service()
        };
        Ok(Self {
            account,
            traffic,
            loss,
            lost: regional(&loss.region)?,
            successor: regional(&loss.to)?,
            policies: Policies::of(account),
            aliases: aliases_by_key(account),
            users: uses.clone().map(pair).collect(),
            region_aware: uses.filter(is_aware).map(pair).collect(),
        })
    }

    /// One for each call in the lost Region.
    pub fn verdicts(&self) -> impl Iterator<Item = Verdict<'a>> {
        let calls = self
            .traffic
            .calls
            .iter()
            .filter(|(call, _)| call.key.region == self.loss.region);
        calls.map(|(call, count)| self.verdict(call, *count))
    }

    pub(crate) fn verdict(&self, call: &'a Call, count: u64) -> Verdict<'a> {
        let before = self
            .reproduce(call)
            .or_else(|doubt| self.reproduce_via_other_service(call).ok_or(doubt));
        let is_reproduced = before.is_ok();
        // Scanners, and `twin read` itself, describe every key that they find, and need none.
        let only_describes = !self
            .users
            .contains(&(call.principal.as_str(), call.key.key));
        let judged = match before {
            Ok(_) if call.recorded_error.is_some() => Ok(Outcome::FailedAlready),
            _ if only_describes => Ok(Outcome::OnlyDescribes),
            Ok(before) => Failover {
                judge: self,
                before: &before,
            }
            .outcome(),
            Err(doubt) => Err(doubt),
        };
        let (outcome, doubt) = match judged {
            Ok(outcome) => (outcome, None),
            Err(doubt) => match self.missing_key(call, &doubt) {
                Some(finding) => (finding, Some(doubt)),
                None => (Outcome::NotJudged(doubt), None),
            },
        };
        Verdict {
            call,
            count,
            is_reproduced,
            doubt,
            outcome,
        }
    }

    /// Returns `true` if the lost Region refuses the call by now, for a reason that the model shows
    /// completely. Otherwise a refusal may only mean that the record lacks a condition's value.
    pub(crate) fn is_refused_at_home(&self, call: &Call) -> bool {
        let key = self.lost.keys.get(&call.key.key);
        let replay = key.and_then(|key| Replay::new(self, call.clone(), Cow::Borrowed(key)).ok());
        replay.is_some_and(|replay| {
            let is_session = IamName::of(&call.principal).kind == "role";
            let has_variables = |policy: &Rc<Compiled>| policy.named.policy.has_variables();
            let may_lack_value = call.is_by_service()
                || is_session && replay.policies().any(has_variables)
                || !replay.tested(conditions::may_be_missing).is_empty();
            replay.state_error().is_some() || replay.error().is_some() && !may_lack_value
        })
    }

    /// Returns a condition of the survivor that a session's own tags or source identity decide.
    pub(crate) fn session_condition(&self, call: &Call) -> Option<String> {
        let id = self.key_there(call, self.lost.keys.get(&call.key.key)?);
        let moved = Call {
            key: self.account.key_arn(&self.loss.to, id),
            ..call.clone()
        };
        let replay = Replay::new(self, moved, Cow::Borrowed(self.successor.keys.get(&id)?)).ok()?;
        let is_of_session =
            |key: &str| key.starts_with("aws:principaltag/") || key == "aws:sourceidentity";
        replay
            .tested(is_of_session)
            .pop_first()
            .map(|(name, _)| name)
    }

    /// A record may name the first service of a chain, such as Auto Scaling, where
    /// `kms:ViaService` is the last one, such as EC2.
    fn reproduce_via_other_service(&self, call: &Call) -> Option<Replay<'a>> {
        let recorded = call
            .via
            .as_deref()
            .filter(|_| call.recorded_error.is_none())?;
        let mut services = service_name::from_context(&call.context)
            .into_iter()
            .chain(service_name::parent(recorded));
        services.find_map(|service| {
            self.reproduce(&Call {
                via: Some(service),
                ..call.clone()
            })
            .ok()
        })
    }

    /// A twin that is wrong about a call with its Region alive has nothing to say about its loss.
    fn reproduce(&self, call: &Call) -> Result<Replay<'a>, Doubt> {
        if call.key.account != self.account.id {
            return Err(Doubt::ForeignKey);
        }
        let key = self.lost.keys.get(&call.key.key).ok_or(Doubt::UnreadKey)?;
        if call
            .alias()
            .is_some_and(|alias| self.lost.aliases.get(alias) != Some(&call.key.key))
        {
            return Err(Doubt::AliasMoved);
        }
        if call
            .service()
            .is_some_and(|name| !service_name::is_service(name))
        {
            return Err(Doubt::UnknownService);
        }
        let replay = Replay::new(self, call.clone(), Cow::Borrowed(key))?;
        let replayed = replay.error();
        match replayed == call.recorded_error.as_deref() {
            true => Ok(replay),
            false => Err(Doubt::Disagrees {
                recorded: call
                    .recorded_error
                    .as_deref()
                    .unwrap_or("success")
                    .to_owned(),
                replayed: replayed.unwrap_or("success"),
            }),
        }
    }
}

fn aliases_by_key(account: &Account) -> HashMap<(&Region, KeyId), Vec<String>> {
    let mut aliases: HashMap<_, Vec<String>> = HashMap::new();
    for (region, regional) in &account.regions {
        for (alias, key) in &regional.aliases {
            aliases
                .entry((region, *key))
                .or_default()
                .push(alias.clone());
        }
    }
    aliases
}
