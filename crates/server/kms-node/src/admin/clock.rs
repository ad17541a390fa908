//! Region time for operators, and moving it where the configuration allows that.

use kms_admin::{AdminError, admin_messages as pb};
use kms_engine::{entropy::OsEntropy, group::Group};
use kms_state::{Command, Key, Lifecycle, Origin, Outcome, Proposal, RegionClock, State};
use kms_types::{Entropy, ProposalId, Region, Timestamp, limits};
use std::time::Duration;

use crate::config::NodeConfig;

/// Keys that are named before an operator confirms a jump.
const MOST_NAMED: usize = 20;
/// Region time follows with the next second.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// Far more than the time of a Region is old, and less than a signature may be off.
const MOST_CLOCK_ERROR_MS: u64 = 60_000;
/// A Region that starts reports the time at which it stopped, until its first tick.
const MIN_DISAGREEMENT_MS: u64 = 3_000;

/// What the Region's time is, and what of its work has fallen due and is not done.
pub(super) fn reply(region: &Region, state: &State) -> pb::ClockReply {
    let now = state.region_time();
    let shown = state.calendar_time();
    let falling = || {
        let deadlines = state.due_after(None, shown);
        let news = deadlines.skip_while(|(at, _)| *at <= now);
        let keys = news.filter_map(|(_, id)| state.key(&id));
        keys.filter_map(|key| falls_due(key, now, shown))
    };
    pb::ClockReply {
        calendar_ms: shown.as_millis(),
        falls_due: falling().take(MOST_NAMED).collect(),
        falls_due_count: count(falling()),
        region: region.to_string(),
        region_time_ms: now.as_millis(),
        offset_ms: state.clock().offset_ms(),
        is_virtual: matches!(state.clock(), RegionClock::Virtual { .. }),
        due: count(state.due(now)),
        under_way: under_way(state),
    }
}

/// What a jump of the clocks would end, begin or take away; none for a key that is due already.
fn falls_due(key: &Key, now: Timestamp, shown: Timestamp) -> Option<String> {
    let is_news = |at: Timestamp| at > now && at <= shown;
    let id = key.id;
    match key.lifecycle {
        Lifecycle::PendingDeletion { delete_at, .. } if is_news(delete_at) => {
            return Some(format!("key {id} is destroyed"));
        }
        _ => {}
    }
    if key.expiries().any(is_news) {
        return Some(format!("imported material of key {id} expires"));
    }
    let rotation = key.rotation.automatic;
    let rotates = rotation.is_some_and(|rotation| is_news(rotation.next_at));
    rotates.then(|| format!("key {id} is rotated"))
}

/// True when the clocks have jumped and nobody has confirmed it.
fn is_held(state: &State) -> bool {
    state.held_back_ms() > limits::MOST_CLOCK_STEP_MS
}

/// What an operator should know of the time, if anything.
pub(super) fn alarm(state: &State) -> Option<String> {
    is_held(state).then(|| {
        let hours = state.held_back_ms() / 3_600_000;
        format!(
            "the clocks of this Region jumped {hours} hours ahead of Region time. Deletion, \
             rotation and expiry ignore the jump until other Regions or an operator confirm it. \
             See `meridian region clock`"
        )
    })
}

/// Names the peers whose clocks are over a minute from this Region's.
pub(super) fn peer_alarms(state: &State, now: Timestamp) -> impl Iterator<Item = String> {
    let peers = state
        .directory()
        .into_iter()
        .flat_map(|it| it.voters.keys());
    peers.filter_map(move |peer| {
        let offset = state.peer_clock_offset(peer)?;
        (now.millis_since(offset.disagrees_since?) >= MIN_DISAGREEMENT_MS).then(|| {
            format!(
                "the clocks of {peer} are {} those of this Region: check time synchronization in \
                 both",
                describe_offset(offset.ahead_ms)
            )
        })
    })
}

fn describe_offset(ahead_ms: i64) -> String {
    let minutes = ahead_ms.unsigned_abs().saturating_add(30_000) / 60_000;
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("{minutes} min {side}")
}

/// The median hides one wrong clock until a second one is wrong. Which of the two is right, this
/// node does not know.
pub(super) fn own_alarm(error_ms: i64) -> Option<String> {
    (error_ms.unsigned_abs() > MOST_CLOCK_ERROR_MS).then(|| {
        format!(
            "the clock of this node is {} that of its Region: check time synchronization on all \
             of the Region's nodes",
            describe_offset(error_ms)
        )
    })
}

/// An operator who has seen what falls due says that the clocks are right.
pub(super) async fn confirm(
    config: &NodeConfig,
    group: &Group,
    request: &pb::ConfirmClockRequest,
) -> Result<(), AdminError> {
    if request.confirmation != config.region.as_str() {
        return Err(AdminError::Invalid(format!(
            "confirm the clock jump by typing the name of the Region, `{}`",
            config.region
        )));
    }
    let state = group.applied().state.clone();
    let seen = Timestamp::from_millis(request.calendar_ms);
    let shown = state.calendar_time();
    let difference_ms = shown.millis_since(seen).max(seen.millis_since(shown));
    if difference_ms > limits::MOST_CLOCK_STEP_MS {
        return Err(AdminError::Refused(
            "the clocks no longer match the time that you confirmed, which without --clocks is that \
             of your machine: check `meridian region clock` again"
                .into(),
        ));
    }
    group.confirm_time(state.clock().clocks(seen));
    let mut applied = group.watch_applied();
    let follows = applied.wait_for(|applied| !is_held(&applied.state));
    match tokio::time::timeout(CONFIRM_TIMEOUT, follows).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(AdminError::Unavailable(
            "Region time has not advanced yet: no majority of the nodes is reachable".into(),
        )),
    }
}

/// Agreements between Regions that are not finished, as far as this Region has a part in them.
fn under_way(state: &State) -> u64 {
    let waits = state.registers().filter(|(_, register)| {
        let committed = register.committed.as_deref();
        register.is_unsettled()
            || committed
                .is_some_and(|record| !record.is_destroyed() && record.awaits_installation())
    });
    count(waits)
}

fn count<T>(items: impl Iterator<Item = T>) -> u64 {
    u64::try_from(items.count()).unwrap_or(u64::MAX)
}

/// Refused on a node that is not told to have a virtual clock, whatever the Region's state says.
pub(super) fn check_movable(config: &NodeConfig, offset_ms: u64) -> Result<(), AdminError> {
    if config.clock() == RegionClock::Real {
        return Err(AdminError::Refused(
            "this node has a real clock; only `meridian local` clusters have a clock that can be \
             advanced"
                .into(),
        ));
    }
    match offset_ms > limits::MAX_CLOCK_OFFSET_MS {
        true => Err(AdminError::Invalid(format!(
            "a virtual clock can be at most {} years ahead",
            limits::MAX_CLOCK_OFFSET_MS / (365 * 86_400_000)
        ))),
        false => Ok(()),
    }
}

/// Moves the clock to an offset, not by one, so that asking twice does not move it twice.
pub(super) async fn advance(group: &Group, offset_ms: u64) -> Result<(), AdminError> {
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let proposal = Proposal {
        id: ProposalId::from_random(entropy.array()),
        origin: Origin::Operator { node: group.node() },
        expect: None,
        command: Command::AdvanceClock { offset_ms },
    };
    match group.propose(proposal).await {
        Ok(Outcome::Refused(refusal)) => Err(AdminError::Refused(refusal.to_string())),
        Ok(_) => Ok(()),
        Err(error) => Err(AdminError::Unavailable(error.to_string())),
    }
}
