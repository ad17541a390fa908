//! Rebuilding a Region that is lost for ever, was set back, or is replaced by plan:
//! docs/operate/regions.md, "Rebuild a Region". Its keys get another primary, it is
//! removed, and its name comes back with a new incarnation on empty disks (rules 12 and 13, failure
//! cases 17, 18 and 24).
//!
//! Or it has a backup and goes on from that, in its place: docs/operate/backup.md.

use crate::address::{Address, RegionNumber};
use crate::deployment::{Deployment, region_name};
use crate::draw::Draw;
use crate::faults::Log;
use crate::host::Host;
use crate::region_condition::RegionCondition;
use crate::running::{Progress, Running};
use kms_engine::simulation::SimulatedNode;
use kms_raft::Applied;
use kms_region::{DirectoryResult, Force, KeyResult, Losses, PromoteScope};
use kms_state::{DirectoryChange, DirectoryError};
use kms_types::{KeyId, Region};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Between two attempts: several round trips between Regions, so that what the last one began has
/// ended.
const PAUSE_MS: u64 = 500;
/// How long operators look on before they begin: least and most. Other faults may begin meanwhile.
const HESITATION_MS: (u64, u64) = (200, 3_000);

/// How often operators look for other primaries before they let a Region with a backup go on as
/// one.
const MOST_PROMOTIONS: usize = 12;

/// Why a Region is rebuilt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Nothing of it is left.
    Gone,
    /// It runs with an earlier state of all its disks, and must be found out first.
    SetBack,
    /// It serves until it is removed.
    Planned,
    /// Nothing of it is left but a backup.
    Restored,
}

/// What is to be done next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RegionStep {
    /// It learns from a peer that it went back.
    FoundOut,
    Promote,
    Remove,
    Invite,
    /// The others agree on its new incarnation in its old place.
    Renew,
    /// It reads what the others have agreed on.
    Reading,
    Done,
}

/// What came of a command.
enum Outcome {
    Done,
    /// What became of each key in the Region that was to lead it.
    Promoted {
        at: RegionNumber,
        results: BTreeMap<KeyId, KeyResult>,
    },
    /// Keys would be lost.
    Losing(String),
    /// Its keys need another primary first.
    PromoteFirst(String),
    Again(String),
}

/// One Region on its way.
pub(crate) struct Rebuild {
    pub(crate) region: RegionNumber,
    cause: Cause,
    step: RegionStep,
    running: Option<Running<Outcome>>,
    is_removed: bool,
    /// What the next removal does about keys that no other Region holds.
    losses: Losses,
    /// Deletions that keep keys from getting another primary.
    cancels: Vec<(RegionNumber, KeyId)>,
    /// What it goes on from.
    backup: Option<Arc<Applied>>,
    /// Its nodes that are to join the first one.
    joining: Vec<Address>,
    /// Which of the other Regions is commanded: each promotes itself for the keys that it has.
    turn: usize,
    next_ms: u64,
    draw: Draw,
}

impl Rebuild {
    pub(crate) fn new(
        region: RegionNumber,
        cause: Cause,
        deployment: &Deployment,
        mut draw: Draw,
    ) -> Self {
        let step = match cause {
            Cause::SetBack => RegionStep::FoundOut,
            Cause::Gone | Cause::Planned | Cause::Restored => RegionStep::Promote,
        };
        let hesitation_ms = draw.between(HESITATION_MS.0, HESITATION_MS.1);
        Self {
            region,
            cause,
            step,
            running: None,
            is_removed: false,
            losses: Losses::Refused,
            cancels: Vec::new(),
            backup: None,
            joining: Vec::new(),
            turn: 0,
            next_ms: deployment.world.now_ms() + hesitation_ms,
            draw,
        }
    }

    /// For a Region that is lost, and has this backup.
    pub(crate) fn with_backup(
        region: RegionNumber,
        backup: Arc<Applied>,
        deployment: &mut Deployment,
        mut draw: Draw,
    ) -> Self {
        deployment.draw_renewed(region, &mut draw);
        Self {
            backup: Some(backup),
            ..Self::new(region, Cause::Restored, deployment, draw)
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.step == RegionStep::Done
    }

    /// What it waits for.
    pub(crate) fn waits_for(&self) -> String {
        let name = region_name(self.region);
        let Self { cause, step, .. } = self;
        format!("{name} is being rebuilt ({cause:?}, {step:?})")
    }

    /// Where operators want deletions cancelled.
    pub(crate) fn take_cancels(&mut self) -> Vec<(RegionNumber, KeyId)> {
        std::mem::take(&mut self.cancels)
    }

    /// Nodes that a Region has to let in.
    pub(crate) fn take_joining(&mut self) -> Vec<Address> {
        std::mem::take(&mut self.joining)
    }

    /// The next step, once the last one is over.
    pub(crate) fn advance(&mut self, deployment: &mut Deployment, log: Log<'_>) {
        let now_ms = deployment.world.now_ms();
        match self.running.take().map(Running::poll) {
            Some(Progress::Answered(outcome)) => self.conclude(outcome, deployment, log),
            Some(Progress::Lost) => self.next_ms = now_ms + PAUSE_MS,
            Some(Progress::Open(running)) => self.running = Some(running),
            None => {}
        }
        if self.running.is_some() || now_ms < self.next_ms {
            return;
        }
        self.next_ms = now_ms + PAUSE_MS;
        let name = region_name(self.region);
        match self.step {
            RegionStep::FoundOut if self.is_found_out(deployment) => {
                log(format_args!("{name} knows that it went back"));
                lose(deployment, self.region);
                self.step = RegionStep::Promote;
            }
            RegionStep::Reading if self.has_read(deployment) => {
                log(format_args!("{name} has a vote"));
                self.step = RegionStep::Done;
            }
            RegionStep::Promote | RegionStep::Remove | RegionStep::Invite | RegionStep::Renew => {
                self.running = self.begin(deployment);
            }
            RegionStep::FoundOut | RegionStep::Reading | RegionStep::Done => {}
        }
    }

    fn is_found_out(&self, deployment: &Deployment) -> bool {
        let applied = deployment.newest(self.region);
        applied.is_some_and(|applied| applied.state.rolled_back().is_some())
    }

    fn has_read(&self, deployment: &Deployment) -> bool {
        let applied = deployment.newest(self.region);
        applied.is_some_and(|applied| applied.state.has_vote() && !applied.state.is_survey_open())
    }

    fn begin(&self, deployment: &Deployment) -> Option<Running<Outcome>> {
        let others = (0..deployment.shape.data_regions).filter(|region| *region != self.region);
        let leaders: Vec<&Host> = others
            .filter_map(|region| deployment.leader(region))
            .collect();
        let leader = *leaders.get(self.turn.checked_rem(leaders.len())?)?;
        let region: Region = region_name(self.region).parse().ok()?;
        match self.step {
            RegionStep::Promote => {
                let at = leader.address.region;
                Some(Running::begin(leader, move |on| promote(on, region, at)))
            }
            RegionStep::Remove => {
                let remove = DirectoryChange::Remove { region };
                let losses = self.losses;
                Some(Running::begin(leader, move |on| change(on, remove, losses)))
            }
            RegionStep::Renew => {
                let renew = DirectoryChange::Renew {
                    region,
                    voter: deployment.voter(self.region)?,
                    nodes: vec!["simulated:1".to_owned()],
                };
                // The others may be holders without a copy, from backups of their own.
                let losses = match self.turn < MOST_PROMOTIONS {
                    true => Losses::Refused,
                    false => Losses::Accepted,
                };
                Some(Running::begin(leader, move |on| change(on, renew, losses)))
            }
            RegionStep::Invite => {
                let add = DirectoryChange::Add {
                    region,
                    voter: deployment.voter(self.region)?,
                    nodes: vec!["simulated:1".to_owned()],
                };
                Some(Running::begin(leader, move |on| {
                    change(on, add, Losses::Refused)
                }))
            }
            RegionStep::FoundOut | RegionStep::Reading | RegionStep::Done => None,
        }
    }

    fn conclude(&mut self, outcome: Outcome, deployment: &mut Deployment, log: Log<'_>) {
        let now_ms = deployment.world.now_ms();
        let step = self.step;
        let name = region_name(self.region);
        match outcome {
            Outcome::Done => self.finished(deployment, log),
            Outcome::Promoted { at, results } => {
                for (key, result) in &results {
                    log(format_args!("{step:?} {name}: {key}: {result}"));
                }
                // Until they have another primary, the removal is refused and leads back here.
                let pending = results
                    .into_iter()
                    .filter(|(_, result)| *result == KeyResult::PendingDeletion);
                self.cancels = pending.map(|(key, _)| (at, key)).collect();
                self.finished(deployment, log);
            }
            Outcome::Losing(why) => {
                log(format_args!("{step:?} {name}: {why}"));
                // Only the lost Region held them, and nobody waits for it (docs/adr/0018).
                self.losses = Losses::Accepted;
                self.next_ms = now_ms + PAUSE_MS;
            }
            Outcome::PromoteFirst(why) => {
                log(format_args!("{step:?} {name}: {why}"));
                self.step = RegionStep::Promote;
                // Another Region may have the keys that this one lacks.
                self.turn += 1;
            }
            Outcome::Again(why) => {
                log(format_args!("{step:?} {name}: {why}"));
                self.next_ms = now_ms + PAUSE_MS;
            }
        }
    }

    fn finished(&mut self, deployment: &mut Deployment, log: Log<'_>) {
        let name = region_name(self.region);
        log(format_args!("{:?} {name}: done", self.step));
        self.step = match self.step {
            // A key still listed the Region when it was to be invited.
            RegionStep::Promote if self.is_removed => RegionStep::Invite,
            RegionStep::Promote if self.cause == Cause::Restored => RegionStep::Renew,
            RegionStep::Promote => RegionStep::Remove,
            RegionStep::Remove => {
                // One that is replaced by plan has served until now.
                self.is_removed = true;
                lose(deployment, self.region);
                deployment.draw_incarnation(self.region, &mut self.draw);
                RegionStep::Invite
            }
            RegionStep::Invite => match deployment.begin_again(self.region) {
                Ok(()) => RegionStep::Reading,
                Err(why) => {
                    log(format_args!("{name} does not begin: {why}"));
                    RegionStep::Invite
                }
            },
            RegionStep::Renew => self.go_on(deployment, log),
            RegionStep::FoundOut | RegionStep::Reading | RegionStep::Done => RegionStep::Done,
        };
    }

    fn go_on(&mut self, deployment: &mut Deployment, log: Log<'_>) -> RegionStep {
        let Some(backup) = &self.backup else {
            return RegionStep::Done;
        };
        match deployment.go_on(self.region, backup) {
            Ok(()) => {
                let nodes = deployment.of_region(self.region).map(|host| host.address);
                self.joining = nodes.filter(|at| at.node != 1).collect();
                RegionStep::Reading
            }
            Err(why) => {
                let name = region_name(self.region);
                log(format_args!("{name} does not go on: {why}"));
                RegionStep::Renew
            }
        }
    }
}

/// All nodes of a Region stop, and are not started again with what they have.
pub(crate) fn lose(deployment: &mut Deployment, region: RegionNumber) {
    deployment.conditions.set(region, RegionCondition::Lost);
    for host in deployment.hosts.values_mut() {
        if host.address.region != region {
            continue;
        }
        if host.is_up() {
            host.cut_power();
        }
        host.broken = true;
    }
    deployment.paused.retain(|at: &Address| at.region != region);
}

async fn promote(on: SimulatedNode, region: Region, at: RegionNumber) -> Outcome {
    let scope = PromoteScope::AllOf(region);
    match on.promote(scope, Force::Safe).await {
        Ok(results) => Outcome::Promoted { at, results },
        Err(error) => Outcome::Again(error.to_string()),
    }
}

async fn change(on: SimulatedNode, change: DirectoryChange, losses: Losses) -> Outcome {
    use DirectoryResult::{Changed, LastHolder, Refused, StillPrimary};
    let result = on.change_directory(change, Force::Safe, losses).await;
    match result {
        Ok(Changed { .. }) => Outcome::Done,
        // An earlier attempt did it, and its answer was lost.
        Ok(Refused(
            DirectoryError::Unknown(_) | DirectoryError::Known(_) | DirectoryError::Used(_),
        )) => Outcome::Done,
        Ok(why @ LastHolder { .. }) => Outcome::Losing(why.to_string()),
        // It became the primary of a key meanwhile.
        Ok(why @ (StillPrimary { .. } | Refused(DirectoryError::StillMember { .. }))) => {
            Outcome::PromoteFirst(why.to_string())
        }
        Ok(other) => Outcome::Again(other.to_string()),
        Err(error) => Outcome::Again(error.to_string()),
    }
}
