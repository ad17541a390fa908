//! Picks one state for each Region, all of one history of the deployment.
//!
//! A state is passed over only if nothing is lost by that, or if the operator or a running majority
//! has decided. Neither the order of the sources nor their clocks matter.

use kms_state::Directory;
use kms_types::Region;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    ancestry,
    candidate::{Candidate, Origin},
    compare::Extra,
    error::RecoveryError,
    merge::Sources,
    request::RecoveryRequest,
};

/// The states that a recovery uses.
pub(crate) struct Choice {
    /// At most one for each Region.
    pub(crate) chosen: Vec<Candidate>,
    pub(crate) passed_over: Vec<Candidate>,
    pub(crate) directory: Directory,
}

/// What has been decided before any two states are compared.
struct Decisions<'a> {
    request: &'a RecoveryRequest,
    all: &'a [Candidate],
    named: Vec<&'a Candidate>,
    running: Vec<&'a Candidate>,
    /// A Region that runs together with a majority.
    majority: Option<&'a Candidate>,
}

/// `serving` returns the voters of a directory that serve. Returns `None` without a candidate.
pub(crate) fn choose(
    request: &RecoveryRequest,
    mut all: Vec<Candidate>,
    serving: impl Fn(&Directory) -> BTreeSet<Region>,
) -> Result<Option<Choice>, RecoveryError> {
    all.sort_by_key(|it| {
        (
            it.region().clone(),
            it.origin == Origin::Backup,
            it.name.clone(),
        )
    });
    let decisions = Decisions::new(request, &all, serving)?;
    let mut chosen = Vec::new();
    for own in all.chunk_by(|a, b| a.region() == b.region()) {
        chosen.extend(decisions.newest(own)?);
    }
    let heads = chosen.clone();
    chosen.retain(|it| {
        decisions.is_fixed(it)
            || !heads
                .iter()
                .any(|head| head.has_rejected(it) && decisions.doubt(it, head).is_none())
    });
    let mut chosen = decisions.without_doubtful(&chosen)?;
    let Some(leading) = decisions.leading(&chosen)? else {
        return Ok(None);
    };
    let directory = leading.directory().clone();
    // A removed Region comes back only if the operator names it.
    chosen.retain(|it| {
        it.data.about.deployment == leading.data.about.deployment
            && (directory.voters.contains_key(it.region()) || request.is_lost(it.region()))
    });
    let mut is_chosen = Vec::from_iter(all.iter().map(|it| it.is_among(&chosen))).into_iter();
    let (chosen, passed_over) = all
        .into_iter()
        .partition(|_| is_chosen.next() == Some(true));
    Ok(Some(Choice {
        chosen,
        passed_over,
        directory,
    }))
}

impl<'a> Decisions<'a> {
    fn new(
        request: &'a RecoveryRequest,
        all: &'a [Candidate],
        serving: impl Fn(&Directory) -> BTreeSet<Region>,
    ) -> Result<Self, RecoveryError> {
        let mut named = Vec::new();
        for name in &request.histories {
            let found = Vec::from_iter(all.iter().filter(|it| it.has_name(name)));
            if found.is_empty() {
                return Err(RecoveryError::UnknownHistory(name.clone()));
            }
            named.extend(found);
        }

        // A lab's copy responds to the same kit as production.
        let mut running = Vec::from_iter(all.iter().filter(|it| it.is_running()));
        let is_split = |running: &[&Candidate]| {
            running
                .iter()
                .any(|a| running.iter().any(|b| !a.has_voter(b) && !b.has_voter(a)))
        };
        if is_split(&running) {
            let question = RecoveryError::SeveralRunning(describe_choices(&running));
            running.retain(|it| named.iter().any(|named| named.has_voter(it)));
            if running.is_empty() || is_split(&running) {
                return Err(question);
            }
        }
        let newest = running
            .iter()
            .copied()
            .max_by_key(|it| it.directory().generation);
        let majority = newest.filter(|newest| {
            let mut regions = serving(newest.directory());
            regions.extend(running.iter().map(|it| it.region().clone()));
            newest.directory().is_majority(&regions)
        });
        if let Some(other) = named
            .iter()
            .find(|it| majority.is_some_and(|real| !real.knows(it)))
        {
            return Err(RecoveryError::AgainstMajority(other.name.clone()));
        }
        Ok(Self {
            request,
            all,
            named,
            running,
            majority,
        })
    }

    fn is_fixed(&self, candidate: &Candidate) -> bool {
        candidate.is_among(&self.named) || candidate.is_among(&self.running)
    }

    /// Naming one Region's history also decides for the Regions that ran with it.
    fn is_decided(&self, candidate: &Candidate) -> bool {
        let mut deciding = self.named.iter().chain(&self.majority);
        deciding.any(|it| it.has_voter(candidate))
    }

    fn is_eligible(&self, candidate: &Candidate) -> bool {
        if candidate.is_running() {
            return candidate.is_among(&self.running);
        }
        let mut fixed = self.named.iter().chain(&self.running);
        self.is_fixed(candidate)
            || self.is_decided(candidate)
            || self.majority.is_none_or(|it| it.knows(candidate))
                && !fixed.any(|it| it.is_rival(candidate))
    }

    fn supersedes(&self, new: &Candidate, old: &Candidate) -> bool {
        let is_successor = new.data.state().supersedes(old.data.about.incarnation);
        old.data.distrust(&new.data).is_none()
            && (new.data.continues(&old.data)
                || is_successor
                    && (self.is_decided(new)
                        || ancestry::was_added_after(&new.data, &old.data)
                        || !ancestry::has_unseen(&new.data, &old.data)))
    }

    /// Picks among the states of one Region.
    fn newest(&self, own: &'a [Candidate]) -> Result<Option<&'a Candidate>, RecoveryError> {
        let rank = |it: &&Candidate| {
            (
                it.is_running(),
                it.is_among(&self.named),
                !it.data.state().is_excluded(),
            )
        };
        let mut own = Vec::from_iter(own.iter().filter(|it| self.is_eligible(it)));
        let best = own.iter().map(rank).max();
        own.retain(|it| Some(rank(it)) == best);
        let heads = own.iter().enumerate().filter(|(at, old)| {
            let mut others = own.iter().enumerate().filter(|it| it.0 != *at);
            // Of two equal states, the first stays.
            !others.any(|(other, new)| {
                self.supersedes(new, old)
                    && (other < *at
                        || !new.data.continues(&old.data)
                        || !old.data.continues(&new.data))
            })
        });
        let heads = Vec::from_iter(heads.map(|it| *it.1));
        let is_needed =
            |region: &&Region| self.request.is_lost(region) || self.request.lost.is_empty();
        match (
            heads.as_slice(),
            own.first().map(|it| it.region()).filter(is_needed),
        ) {
            ([only], _) => Ok(Some(only)),
            (_, None) => Ok(None),
            (_, Some(region)) => Err(RecoveryError::SeveralHistories {
                region: region.clone(),
                found: describe_choices(if heads.is_empty() { &own } else { &heads }),
            }),
        }
    }

    /// Shared data comes from the newest source, so one forged Region would decide for all.
    fn without_doubtful(
        &self,
        chosen: &[&'a Candidate],
    ) -> Result<Vec<&'a Candidate>, RecoveryError> {
        let mut kept = Vec::new();
        for &candidate in chosen {
            let doubting = chosen
                .iter()
                .filter_map(|it| Some((*it, self.doubt(it, candidate)?)));
            let (better, reasons): (Vec<_>, Vec<_>) = doubting.unzip();
            // A witness writes no backups.
            let is_witness = |it: &&Candidate| {
                it.has_voter(candidate) && !it.directory().is_data(candidate.region())
            };
            if better.iter().any(is_witness) {
                continue;
            }
            let sources = Sources(better.iter().map(|it| &it.data).collect());
            match better.first().zip(reasons.first()) {
                Some((other, why))
                    if !self.is_fixed(candidate) && sources.is_behind(&candidate.data) =>
                {
                    if !better.iter().any(|it| it.is_among(&self.named)) {
                        return Err(RecoveryError::DoubtfulSource {
                            source_name: candidate.name.clone(),
                            region: candidate.region().clone(),
                            why,
                            other: other.name.clone(),
                        });
                    }
                }
                _ => kept.push(candidate),
            }
        }
        Ok(kept)
    }

    fn doubt(&self, judge: &Candidate, source: &Candidate) -> Option<&'static str> {
        let signer = source.data.authenticity.signer();
        // The node of a removed Region can claim any incarnation, but keeps its key.
        let mut removed = self.all.iter().filter(|it| judge.replaces(it));
        let is_removed = signer.is_some_and(|key| match judge.knows(source) {
            true => {
                judge.replaces(source) && judge.directory().voters.contains_key(source.region())
            }
            false => {
                removed.any(|it| it.data.applied.member_keys().contains(&key))
                    && !judge.directory().voters.contains_key(source.region())
            }
        });
        let removed = is_removed.then_some("is signed by a Region that was removed or replaced");
        judge.data.distrust(&source.data).or(removed)
    }

    /// Returns the state whose directory the recovery continues.
    fn leading(&self, chosen: &[&'a Candidate]) -> Result<Option<&'a Candidate>, RecoveryError> {
        let order = |it: &&Candidate| {
            (
                it.is_running(),
                it.directory().generation,
                it.data.trust_level(),
            )
        };
        let Some(newest) = chosen.iter().copied().max_by_key(order) else {
            return Ok(None);
        };
        let is_apart = |it: &&&Candidate| {
            it.region() != newest.region() && (!newest.knows(it) || it.replaces(newest))
        };
        let Some(other) = chosen
            .iter()
            .find(is_apart)
            .filter(|_| !newest.is_running())
        else {
            return Ok(Some(newest));
        };
        let named = chosen.iter().copied().filter(|it| it.is_among(&self.named));
        named.max_by_key(order).map(Some).ok_or_else(|| {
            RecoveryError::Split(
                newest.region().clone(),
                other.region().clone(),
                describe_choices(&[newest, other]),
            )
        })
    }
}

/// Says for each history what tells it apart from the others.
fn describe_choices(choices: &[&Candidate]) -> Vec<String> {
    let describe = |choice: &&Candidate| {
        let nodes = Vec::from_iter(choice.data.members().map(|it| it.1)).join(", ");
        let mut facts = vec![format!("{} has nodes at {nodes}", choice.describe())];
        facts.extend(
            choices
                .iter()
                .find_map(|it| choice.data.doubt_beside(&it.data))
                .map(str::to_owned),
        );
        let mut keys = BTreeSet::new();
        let mut denials = 0;
        let others = choices.iter().filter(|it| !it.is_among(&[choice]));
        for other in others.filter(|it| it.region() == choice.region()) {
            facts.extend(
                choice
                    .replaces(other)
                    .then(|| format!("was recovered in place of {}", other.name)),
            );
            let mut found = ancestry::since_fork(
                &other.data,
                other.data.state(),
                &BTreeMap::new(),
                &choice.data,
            );
            found.retain(|it| match it.extra {
                Extra::Key(key, _) | Extra::Replica(key) => {
                    keys.insert(key);
                    false
                }
                _ => it.is_certain,
            });
            denials = denials.max(found.len());
        }
        facts.push(format!(
            "in this Region, new or rotated keys: {}, new denials: {denials}",
            keys.len()
        ));
        facts.join("; ")
    };
    choices.iter().map(describe).collect()
}
