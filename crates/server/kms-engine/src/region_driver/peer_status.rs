//! What is known of each peer Region and of the link to all of them, for operators.

use kms_region::{Alarm, IdentityStatus, Machine, SenderRefused, Status};
use kms_state::Level;
use kms_types::{KeyId, MaterialId, Region, Timestamp};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, atomic::Ordering},
};
use tokio::time::{Duration, Instant};

use super::signed_message::{Counters, ReadError};

/// Regions send a message every second.
const REMOVED_SENDER_MS: u64 = 20_000;
/// Newest alarms kept per peer, and of those about none.
const MOST_ALARMS: usize = 8;
/// Rotations that are named of those which wait for a peer.
const MOST_NAMED: usize = 16;
/// For so many keys, rotations are counted a millisecond later: that takes a fiftieth of the time.
const KEYS_PER_MS: u64 = 8;

/// What is known of a peer Region by the node that leads this one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerStatus {
    /// Time since its last valid message.
    pub last_heard_ms: Option<u64>,
    /// Its newest position minus what is known of it here, in entries of its log.
    pub lag: Option<u64>,
    /// Time since all that it had committed was known here.
    pub canary_age_ms: u64,
    /// The newest alarms about it, one sentence each, oldest first.
    pub alarms: Vec<String>,
    /// How many rotations wait for it.
    pub rotations_waiting: u64,
    /// The keys of the first few.
    pub rotations_held_up: Vec<KeyId>,
    /// Messages in its name that were refused by this leader, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Why the last of them was.
    pub last_refusal: Option<String>,
    /// The feature level that it goes by.
    pub level: Option<Level>,
}

/// What the leader knows besides its peers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkStatus {
    /// Keys whose control record is being agreed on.
    pub unsettled_keys: u64,
    /// Rotations that wait for members, in the order of their keys.
    pub rotations: Arc<[WaitingRotation]>,
    /// Alarms since this node leads, by kind.
    pub alarm_counts: BTreeMap<&'static str, u64>,
    /// The newest alarms about no single peer, oldest first.
    pub alarms: Vec<String>,
    /// Messages taken and refused since the process began.
    pub messages: (u64, u64),
}

/// A rotation that is not complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingRotation {
    /// The key.
    pub key: KeyId,
    /// The new material.
    pub material: MaterialId,
    /// The members that have not acknowledged it.
    pub regions: Vec<Region>,
    /// For how long this leader has seen it.
    pub waiting_ms: u64,
}

/// The same with times that do not age.
#[derive(Debug, Clone, Default)]
pub(super) struct Peers {
    known: BTreeMap<Region, Known>,
    /// Present while this node leads.
    identity: Option<IdentityStatus>,
    link: Option<LinkStatus>,
}

#[derive(Debug, Clone)]
struct Known {
    heard_at: Option<Instant>,
    level_at: Instant,
    status: PeerStatus,
}

/// Rotations that wait, as they were counted last.
#[derive(Debug, Default)]
pub(super) struct Rotations {
    all: Arc<[WaitingRotation]>,
    by_peer: BTreeMap<Region, Waiting>,
    counted_at: Timestamp,
}

#[derive(Debug, Clone, Default)]
struct Waiting {
    count: u64,
    named: Vec<KeyId>,
}

impl Rotations {
    /// Counts them anew, the less often the more keys there are to look at. `now` is the machine's.
    pub(super) fn follow(&mut self, machine: &Machine, status: &Status, now: Timestamp) {
        if now.millis_since(self.counted_at) < status.watched_keys as u64 / KEYS_PER_MS {
            return;
        }
        self.counted_at = now;
        self.by_peer.clear();
        let counted = machine.held_up().into_iter().map(|held| {
            for region in &held.regions {
                let waiting = self.by_peer.entry(region.clone()).or_default();
                waiting.count += 1;
                if waiting.named.len() < MOST_NAMED {
                    waiting.named.push(held.key);
                }
            }
            WaitingRotation {
                key: held.key,
                material: held.material,
                regions: held.regions,
                waiting_ms: now.millis_since(held.since),
            }
        });
        self.all = counted.collect();
    }
}

impl Peers {
    /// The machine's time was the second of `since` at the first of it.
    pub(super) fn new(
        machine: &Status,
        rotations: &Rotations,
        levels: &BTreeMap<Region, Level>,
        alarms: &Alarms,
        refusals: &Refusals,
        counters: &Counters,
        since: (Instant, Timestamp),
    ) -> Self {
        let (started, started_at) = since;
        let elapsed_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let now = started_at.plus_millis(elapsed_ms);
        let instant = |at: Timestamp| started + Duration::from_millis(at.millis_since(started_at));
        let known = |(region, peer): (&Region, &kms_region::PeerStatus)| {
            let waiting = rotations.by_peer.get(region).cloned().unwrap_or_default();
            let (refused, last_refusal) = refusals.of(region);
            let status = PeerStatus {
                last_heard_ms: None,
                lag: peer.last_heard.map(|_| peer.lag()),
                canary_age_ms: 0,
                alarms: alarms.about(region),
                rotations_waiting: waiting.count,
                rotations_held_up: waiting.named,
                refused,
                last_refusal,
                level: levels.get(region).copied(),
            };
            let heard_at = peer.last_heard.map(instant);
            (
                region.clone(),
                Known {
                    heard_at,
                    level_at: instant(peer.level_at),
                    status,
                },
            )
        };
        let link = LinkStatus {
            unsettled_keys: u64::try_from(machine.unsettled_keys).unwrap_or(u64::MAX),
            rotations: rotations.all.clone(),
            alarm_counts: alarms.counts.clone(),
            alarms: Vec::from_iter(alarms.general.iter().cloned().chain(refusals.alarms(now))),
            messages: (
                counters.taken.load(Ordering::Relaxed),
                counters.refused.load(Ordering::Relaxed),
            ),
        };
        let known = machine.peers.iter().map(known).collect();
        Self {
            known,
            identity: Some(machine.identity.clone()),
            link: Some(link),
        }
    }

    pub(super) fn shown(&self, now: Instant) -> BTreeMap<Region, PeerStatus> {
        let shown = |(region, known): (&Region, &Known)| {
            let last_heard_ms = known.heard_at.map(|at| elapsed_ms(now, at));
            let canary_age_ms = elapsed_ms(now, known.level_at);
            (
                region.clone(),
                PeerStatus {
                    last_heard_ms,
                    canary_age_ms,
                    ..known.status.clone()
                },
            )
        };
        self.known.iter().map(shown).collect()
    }

    pub(super) fn identity(&self) -> Option<IdentityStatus> {
        self.identity.clone()
    }

    pub(super) fn link(&self) -> Option<LinkStatus> {
        self.link.clone()
    }
}

fn elapsed_ms(now: Instant, since: Instant) -> u64 {
    u64::try_from(now.saturating_duration_since(since).as_millis()).unwrap_or(u64::MAX)
}

/// The newest alarms by the Region that they are about, and how many there were of each kind.
#[derive(Debug, Default)]
pub(super) struct Alarms {
    about: BTreeMap<Region, VecDeque<String>>,
    general: VecDeque<String>,
    counts: BTreeMap<&'static str, u64>,
}

impl Alarms {
    pub(super) fn count(&mut self, alarm: &Alarm) {
        *self.counts.entry(alarm.name()).or_default() += 1;
    }

    /// Remembers an alarm under every Region that it names.
    pub(super) fn add(&mut self, alarm: &Alarm, at: Timestamp) {
        let text = format!("{}: {alarm}", at.to_rfc3339());
        let regions = regions(alarm);
        if regions.is_empty() {
            keep(&mut self.general, text.clone());
        }
        for region in regions {
            keep(self.about.entry(region).or_default(), text.clone());
        }
    }

    fn about(&self, region: &Region) -> Vec<String> {
        self.about
            .get(region)
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }
}

fn keep(alarms: &mut VecDeque<String>, text: String) {
    alarms.push_back(text);
    if alarms.len() > MOST_ALARMS {
        alarms.pop_front();
    }
}

fn regions(alarm: &Alarm) -> Vec<Region> {
    match alarm {
        Alarm::RotationHeldUp { regions, .. } => regions.clone(),
        Alarm::MaterialRefused { from, .. }
        | Alarm::ForeignEpoch { from, .. }
        | Alarm::MaterialDenied { from, .. } => vec![from.clone()],
        Alarm::PeerBehind { region, .. }
        | Alarm::PromotionUnfinished {
            primary: region, ..
        } => {
            vec![region.clone()]
        }
        Alarm::RotationAborted { .. }
        | Alarm::ImportGivenUp { .. }
        | Alarm::KeyLost { .. }
        | Alarm::ForcedDirectory { .. }
        | Alarm::UnsafePromotion { .. } => Vec::new(),
        Alarm::IdentitiesUnchecked { regions } => regions.clone(),
    }
}

/// Messages that were refused, by the Region that they name as their sender. A name alone proves
/// nothing, and names nobody that is not known here.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<Region, Refused>);

#[derive(Debug, Default)]
struct Refused {
    by_reason: BTreeMap<&'static str, u64>,
    last: Option<String>,
    /// The first and the last of the recent messages from an incarnation that was removed.
    from_removed: Option<(Timestamp, Timestamp)>,
}

impl Refusals {
    /// Returns an alarm for each removed incarnation that has had time to stop, and still sends.
    pub(super) fn alarms(&self, now: Timestamp) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(move |(region, refused)| {
            let (first, last) = refused.from_removed?;
            let is_lasting = last.millis_since(first) >= REMOVED_SENDER_MS;
            (is_lasting && now.millis_since(last) < REMOVED_SENDER_MS).then(|| {
                format!(
                    "an old copy of `{region}` still runs, and may serve keys that you have since \
                     revoked: stop its nodes, and destroy their disks"
                )
            })
        })
    }

    pub(super) fn add(&mut self, error: &ReadError, at: Timestamp) {
        let Some((region, reason)) = sender(error) else {
            return;
        };
        let refused = self.0.entry(region.clone()).or_default();
        *refused.by_reason.entry(reason).or_default() += 1;
        if matches!(
            error,
            ReadError::SenderRefused(SenderRefused::Removed { .. })
        ) {
            let recent = (refused.from_removed)
                .filter(|(_, last)| at.millis_since(*last) < REMOVED_SENDER_MS);
            refused.from_removed = Some((recent.map_or(at, |(first, _)| first), at));
        }
        refused.last = Some(format!("{}: {error}", at.to_rfc3339()));
    }

    fn of(&self, region: &Region) -> (BTreeMap<&'static str, u64>, Option<String>) {
        self.0
            .get(region)
            .map(|refused| (refused.by_reason.clone(), refused.last.clone()))
            .unwrap_or_default()
    }
}

/// None for messages that name nobody, for repeats, which a network makes, and for the first words
/// of a new leader.
fn sender(error: &ReadError) -> Option<(&Region, &'static str)> {
    match error {
        ReadError::Forged(region) => Some((region, "forged")),
        ReadError::SenderRefused(SenderRefused::Removed { region, .. }) => {
            Some((region, "removed"))
        }
        ReadError::SenderRefused(SenderRefused::WrongIncarnation { region, .. }) => {
            Some((region, "incarnation"))
        }
        ReadError::SenderRefused(SenderRefused::WrongGeneration { region, .. }) => {
            Some((region, "generation"))
        }
        ReadError::SenderRefused(SenderRefused::Isolated(region)) => Some((region, "isolated")),
        ReadError::Invented(peer) => Some((peer, "invented-position")),
        ReadError::RolledBack { peer, .. } => Some((peer, "rolled-back-here")),
        ReadError::UnknownVersion { from, .. } => Some((from, "version")),
        ReadError::Message { from, .. } => Some((from, "message")),
        ReadError::Unproven { from, .. } => Some((from, "unproven")),
        ReadError::Unconfirmed(region) => Some((region, "unconfirmed")),
        ReadError::Malformed(_)
        | ReadError::NotBootstrapped
        | ReadError::SenderRefused(SenderRefused::NotBootstrapped | SenderRefused::Unknown(_))
        | ReadError::UnknownSender(_)
        | ReadError::WrongDeployment(_)
        | ReadError::WrongReceiver(_)
        | ReadError::Replayed(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_incarnation_is_an_alarm_while_it_keeps_sending() {
        let removed = ReadError::SenderRefused(SenderRefused::Removed {
            region: "us-east-1".parse().unwrap(),
            incarnation: kms_types::Incarnation::from_random([1; 16]),
        });
        let mut refusals = Refusals::default();
        for (step, (sends, expected)) in
            "xx..xxxx...".chars().zip("------!!!--".chars()).enumerate()
        {
            let now = Timestamp::from_millis(step as u64 * 10_000);
            if sends == 'x' {
                refusals.add(&removed, now);
            }
            assert_eq!(refusals.alarms(now).count() == 1, expected == '!', "{step}");
        }
    }
}
