//! Picks one state for each Region. A state is passed over only if another provably follows it.

use kms_state::Directory;
use kms_types::Region;
use std::collections::BTreeSet;

use crate::{
    error::RecoveryError,
    request::RecoveryRequest,
    survey::{Candidate, Origin},
};

/// The states that a recovery uses.
pub(crate) struct Choice {
    /// At most one for each Region.
    pub(crate) chosen: Vec<Candidate>,
    pub(crate) passed_over: Vec<Candidate>,
    pub(crate) directory: Directory,
}

/// Returns `None` if there is no candidate.
pub(crate) fn choose(
    request: &RecoveryRequest,
    mut rest: Vec<Candidate>,
) -> Result<Option<Choice>, RecoveryError> {
    let has_name = |it: &Candidate, name: &String| it.name.eq_ignore_ascii_case(name);
    let is_named = |it: &Candidate| request.histories.iter().any(|name| has_name(it, name));
    if let Some(name) = request
        .histories
        .iter()
        .find(|name| !rest.iter().any(|it| has_name(it, name)))
    {
        return Err(RecoveryError::UnknownHistory(name.clone()));
    }
    let regions: BTreeSet<Region> = rest.iter().map(|it| it.region().clone()).collect();
    let mut chosen = Vec::new();
    let mut passed_over = Vec::new();
    for region in regions {
        let mut own: Vec<_> = rest.extract_if(.., |it| *it.region() == region).collect();
        let rank = |it: &Candidate| {
            (
                it.is_running(),
                is_named(it),
                !it.data.state().is_excluded(),
            )
        };
        let best = own.iter().map(rank).max();
        passed_over.extend(own.extract_if(.., |it| Some(rank(it)) < best));
        let mut heads = Vec::new();
        while let Some(next) = own.pop() {
            match own.iter().chain(&heads).any(|other| other.follows(&next)) {
                true => passed_over.push(next),
                false => heads.push(next),
            }
        }
        match heads.len() {
            1 => chosen.extend(heads),
            _ if request.is_lost(&region) || request.lost.is_empty() => {
                let found = heads.iter().map(Candidate::describe).collect();
                return Err(RecoveryError::SeveralHistories { region, found });
            }
            _ => passed_over.extend(heads),
        }
    }
    let newest = |among: &dyn Fn(&Candidate) -> bool| {
        let among = chosen.iter().filter(|it| among(it));
        among.max_by_key(|it| (it.is_running(), it.data.about().generation))
    };
    let Some(mut leading) = newest(&|_| true) else {
        return Ok(None);
    };
    if let Some(other) = chosen
        .iter()
        .find(|it| !leading.is_running() && !leading.knows(it))
    {
        let found = vec![leading.describe(), other.describe()];
        let split = RecoveryError::Split(leading.region().clone(), other.region().clone(), found);
        leading = newest(&is_named).ok_or(split)?;
    }
    let deployment = leading.data.about().deployment;
    let directory = leading
        .data
        .state()
        .directory()
        .cloned()
        .unwrap_or_default();
    // A removed Region comes back only if the operator names it.
    passed_over.extend(chosen.extract_if(.., |it| {
        it.data.about().deployment != deployment
            || !(directory.voters.contains_key(it.region()) || request.is_lost(it.region()))
    }));
    Ok(Some(Choice {
        chosen,
        passed_over,
        directory,
    }))
}

impl Candidate {
    pub(crate) fn region(&self) -> &Region {
        &self.data.about().region
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.origin, Origin::Running(_))
    }

    pub(crate) fn describe(&self) -> String {
        let about = self.data.about();
        let kind = match self.origin {
            Origin::Backup => "backups",
            Origin::Disk => "disk",
            Origin::Running(_) => "running node",
        };
        let time = about.region_time.to_rfc3339();
        format!(
            "{} ({kind} of {}: {} keys at {time}, log entry {})",
            self.name, about.region, about.keys, about.log_index
        )
    }

    /// Returns `true` for a later state of the same history, or an incarnation that replaced it.
    fn follows(&self, other: &Self) -> bool {
        let directory = self.data.state().directory();
        self.data.continues(&other.data)
            || directory.is_some_and(|it| it.removed.contains_key(&other.data.about().incarnation))
    }

    fn knows(&self, other: &Self) -> bool {
        let incarnation = other.data.about().incarnation;
        let directory = self.data.state().directory();
        directory.is_some_and(|it| it.verifying_key(other.region(), incarnation).is_some())
    }
}
