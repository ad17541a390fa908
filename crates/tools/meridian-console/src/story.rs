//! What is true now, in words for somebody who was woken at night: what is lost, what that costs,
//! and the next sensible step. Says nothing that was not seen.

use kms_types::Region;
use std::{cmp::Reverse, time::Instant};

use crate::{
    deployment::{Node, Process, RegionView, View},
    heart::Outcome,
    watch::Now,
};

/// The Regions with the most replicas are named, and the others counted.
const MAX_NAMED_REGIONS: usize = 3;

/// The head of the map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Story {
    /// One sentence.
    pub(crate) say: String,
    /// What follows from it.
    pub(crate) cost: Vec<String>,
    /// What one would do next.
    pub(crate) next: Option<Step>,
}

/// A button.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) label: String,
    /// The command behind it.
    pub(crate) order: String,
}

/// What a Region is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Serves,
    /// It serves, with so many of its nodes.
    Hurt(usize),
    /// No process runs.
    Down,
    /// Its processes are there and do nothing.
    Frozen,
    /// None of its nodes answers.
    Unheard,
    /// Fewer nodes run than decide anything.
    Stuck(usize),
    /// Its nodes run, and none answers clients: it is coming up, or cut off from itself.
    Silent,
}

impl Condition {
    pub(crate) fn of(region: &RegionView) -> Self {
        let serving = region.nodes.iter().filter(|node| node.serves).count();
        let is_unheard = |node: &Node| node.process == Process::Unheard;
        let frozen = |process: &Process| *process == Process::Frozen;
        let running = region.running();
        match serving {
            all if all == region.nodes.len() => Self::Serves,
            1.. => Self::Hurt(serving),
            0 if running >= region.majority() => Self::Silent,
            0 if running > 0 => Self::Stuck(running),
            0 if region.nodes.iter().any(|node| frozen(&node.process)) => Self::Frozen,
            0 if region.nodes.iter().any(is_unheard) => Self::Unheard,
            0 => Self::Down,
        }
    }

    pub(crate) fn is_lost(self) -> bool {
        !matches!(self, Self::Serves | Self::Hurt(_))
    }

    /// In the corner of its card.
    pub(crate) fn tag(self, of: usize) -> String {
        match self {
            Self::Serves => "serving".into(),
            Self::Hurt(serving) => format!("{serving} of {of} serving"),
            Self::Down => "down".into(),
            Self::Frozen => "frozen".into(),
            Self::Unheard => "no response".into(),
            Self::Stuck(running) => format!("{running} of {of} running"),
            Self::Silent => "not ready".into(),
        }
    }

    fn verb(self) -> &'static str {
        match self {
            Self::Serves | Self::Hurt(_) => "is available",
            Self::Down => "is down",
            Self::Frozen => "is frozen",
            Self::Unheard => "is not responding",
            Self::Stuck(_) => "has lost its majority",
            Self::Silent => "is not ready",
        }
    }
}

/// Something that is wrong on purpose, and what ends it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) what: String,
    pub(crate) end: Step,
}

/// Tells it.
pub(crate) fn tell(now: &Now) -> Story {
    let view = &now.view;
    if let Some(refused) = now.refused.as_ref().filter(|_| view.regions.is_empty()) {
        return Story {
            say: "No node reports its status.".into(),
            cost: vec![refused.0.clone()],
            next: None,
        };
    }
    let all: Vec<&RegionView> = view.data_regions().collect();
    let is_lost = |region: &&&RegionView| Condition::of(region).is_lost();
    let lost: Vec<&RegionView> = all.iter().filter(is_lost).copied().collect();
    let left: Vec<&RegionView> = all
        .iter()
        .filter(|region| !is_lost(region))
        .copied()
        .collect();
    match lost.as_slice() {
        [] => all_serve(now, &all),
        [one, ..] => Story {
            say: format!("{} {}", losses(&lost), others(&left, all.len())),
            cost: lost
                .iter()
                .flat_map(|region| replicas(now, &region.name, &left))
                .chain(blocked_changes(now, one, &left))
                .collect(),
            next: next(now, one, &left),
        },
    }
}

fn losses(lost: &[&RegionView]) -> String {
    match lost {
        [one] => format!("{} {}.", one.name, Condition::of(one).verb()),
        several => format!("{} are unavailable.", list(several)),
    }
}

fn others(left: &[&RegionView], all: usize) -> String {
    match (left, all) {
        ([], 1) => String::new(),
        ([], _) => "No Region is available.".into(),
        ([one], _) => format!("{} is available.", one.name),
        (several, _) => format!("The other {} are available.", count(several.len())),
    }
}

fn all_serve(now: &Now, all: &[&RegionView]) -> Story {
    let cut = now.view.links.iter().find(|link| link.is_cut);
    let serve = match all {
        [one] => format!("{} is available.", one.name),
        [_, _] => "Both Regions are available.".into(),
        several => format!("All {} Regions are available.", count(several.len())),
    };
    let say = match cut {
        Some(link) if link.one_way => {
            format!(
                "{} receives no traffic from {}. {serve}",
                link.to, link.from
            )
        }
        Some(link) => format!(
            "{} and {} cannot reach each other. {serve}",
            link.from, link.to
        ),
        None => serve,
    };
    let mut cost: Vec<String> = tries(now).into_iter().collect();
    if let Some(link) = cut {
        cost.push("Each Region keeps serving. Shared changes need a majority of Regions.".into());
        let next = Some(Step {
            label: "Heal the link".into(),
            order: format!("local heal {} {}", link.from, link.to),
        });
        return Story { say, cost, next };
    }
    let thin = |region: &&&RegionView| {
        region.nodes.len() > 1
            && region.running() == region.majority()
            && region.running() < region.nodes.len()
    };
    if let Some(region) = all.iter().find(thin) {
        cost.push(format!(
            "{} cannot tolerate another node failure: {} of {} are running.",
            region.name,
            region.running(),
            region.nodes.len()
        ));
    }
    Story {
        say,
        cost,
        next: None,
    }
}

/// What the heartbeat has found out in the last minute.
fn tries(now: &Now) -> Option<String> {
    if now.view.data_regions().count() < 2 {
        return None;
    }
    let cells = now.heart.cells.values();
    let outcomes: Vec<Outcome> = cells
        .flat_map(|cell| cell.outcomes.iter().map(|(_, o)| *o))
        .collect();
    let failed = outcomes
        .iter()
        .filter(|outcome| **outcome == Outcome::Failed)
        .count();
    match (outcomes.len(), failed) {
        (0, _) => None,
        (all, 0) => Some(format!(
            "All {all} cross-Region decryption tests of the console's own key passed in the last \
             minute."
        )),
        (all, failed) => Some(format!(
            "{} of {all} cross-Region decryption tests of the console's own key passed in the \
             last minute; {failed} failed.",
            all - failed
        )),
    }
}

/// Says where the user's keys of a lost Region are enabled. It does not promise that ciphertexts
/// decrypt: that also depends on permissions, and the heartbeat tests only its own key.
fn replicas(now: &Now, lost: &Region, left: &[&RegionView]) -> Vec<String> {
    let survivors: Vec<&Region> = left.iter().map(|region| &region.name).collect();
    let coverage = now.keys.coverage(lost, &survivors);
    let noun = if coverage.total == 1 { "key" } else { "keys" };
    let share = |count: usize| format!("{count} of {} known {noun} of {lost}", coverage.total);
    let mut sentences = Vec::new();
    if coverage.unavailable > 0 {
        let keys = share(coverage.unavailable);
        sentences.push(format!("No available Region can use {keys}."));
    }
    let mut enabled: Vec<_> = coverage.enabled.iter().collect();
    if enabled.len() > MAX_NAMED_REGIONS {
        enabled.sort_by_key(|(_, count)| Reverse(*count));
    }
    for (region, count) in enabled.iter().copied().take(MAX_NAMED_REGIONS) {
        let keys = share(*count);
        sentences.push(format!("{region} has an enabled replica of {keys}."));
    }
    if enabled.len() > MAX_NAMED_REGIONS {
        sentences.push(format!(
            "In all, {} Regions have enabled replicas.",
            enabled.len()
        ));
    }
    if coverage.unchecked > 0 {
        let keys = share(coverage.unchecked);
        sentences.push(format!("The replicas of {keys} could not be checked."));
    }
    sentences
}

fn blocked_changes(now: &Now, lost: &RegionView, left: &[&RegionView]) -> Option<String> {
    let name = &lost.name;
    let led = now.keys.promotable_from(name);
    let is_home = now.view.identity_home.as_ref() == Some(name);
    let keys = match led {
        0 => None,
        1 => Some("1 key cannot be rotated".to_owned()),
        led => Some(format!("{led} keys cannot be rotated")),
    };
    let users = is_home.then(|| "users and roles cannot be changed".to_owned());
    let waits: Vec<String> = keys.into_iter().chain(users).collect();
    (!waits.is_empty() && !left.is_empty())
        .then(|| format!("Until another Region takes over, {}.", waits.join(", and ")))
}

fn next(now: &Now, lost: &RegionView, left: &[&RegionView]) -> Option<Step> {
    let name = &lost.name;
    let is_needed =
        now.keys.promotable_from(name) > 0 || now.view.identity_home.as_ref() == Some(name);
    match successor(now, lost, left).filter(|_| is_needed) {
        Some(successor) => Some(Step {
            label: format!("Make {successor} primary instead of {name}"),
            order: format!("region promote {name} --in {successor}"),
        }),
        None => back(lost),
    }
}

/// Chooses among the Regions that can be promoted. The first of many may hold none of the keys.
pub(crate) fn successor<'a>(
    now: &Now,
    lost: &RegionView,
    left: &[&'a RegionView],
) -> Option<&'a Region> {
    let able = left.iter().filter(|it| it.shared_obstacle.is_none());
    let able = Vec::from_iter(able.map(|it| &it.name));
    let replicas = now.keys.coverage(&lost.name, &able).enabled;
    let best = able.iter().min_by_key(|it| Reverse(replicas.get(**it)));
    best.copied().filter(|_| lost.promotion_obstacle.is_none())
}

/// What brings a Region back that was hurt on purpose.
fn back(lost: &RegionView) -> Option<Step> {
    let name = &lost.name;
    let step = |label: String, order: String| Some(Step { label, order });
    match Condition::of(lost) {
        Condition::Down | Condition::Stuck(_) => {
            step(format!("Start {name}"), format!("local start {name}"))
        }
        Condition::Frozen => step(format!("Resume {name}"), format!("local resume {name}")),
        Condition::Serves | Condition::Hurt(_) | Condition::Silent | Condition::Unheard => None,
    }
}

/// Everything that is wrong on purpose.
pub(crate) fn faults(view: &View) -> Vec<Fault> {
    let fault = |what: String, label: &str, order: String| Fault {
        what,
        end: Step {
            label: label.into(),
            order,
        },
    };
    let mut found = Vec::new();
    for region in &view.regions {
        let name = region.name.as_str();
        for (process, what, label, verb) in [
            (Process::Killed, "killed", "Start", "start"),
            (Process::Frozen, "frozen", "Resume", "resume"),
        ] {
            let is_so = |node: &&Node| node.process == process;
            let nodes: Vec<u64> = region
                .nodes
                .iter()
                .filter(is_so)
                .map(|node| node.number)
                .collect();
            let targets = match nodes.len() == region.nodes.len() {
                true => vec![name.to_owned()],
                false => nodes.iter().map(|node| format!("{name}/{node}")).collect(),
            };
            found.extend(targets.iter().map(|target| {
                fault(
                    format!("{target} {what}"),
                    label,
                    format!("local {verb} {target}"),
                )
            }));
        }
        for node in &region.nodes {
            let target = format!("{name}/{}", node.number);
            if let Process::Died(how) = &node.process {
                found.push(fault(
                    format!("{target} died: {how}"),
                    "Start",
                    format!("local start {target}"),
                ));
            }
            if node.disk_full {
                found.push(fault(
                    format!("{target} disk full"),
                    "Free disk space",
                    format!("local disk-free {target}"),
                ));
            }
            if node.skew_ms != 0 {
                let what = format!("{target} clock {}", skew(node.skew_ms));
                found.push(fault(what, "Reset", format!("local skew {target} 0")));
            }
        }
    }
    found.extend(view.links.iter().map(|link| {
        let arrow = if link.one_way { "→" } else { "↔" };
        let what = format!("{} {arrow} {} {}", link.from, link.to, link.what);
        fault(
            what,
            "Heal",
            format!("local heal {} {}", link.from, link.to),
        )
    }));
    found.extend(
        view.other_faults
            .iter()
            .map(|(id, what)| fault(what.clone(), "End", format!("local heal --id {id}"))),
    );
    found
}

/// `+90 s`, `−5 min`.
pub(crate) fn skew(ms: i64) -> String {
    let sign = if ms < 0 { '−' } else { '+' };
    match ms.unsigned_abs() / 1_000 {
        s @ 0..120 => format!("{sign}{s} s"),
        s @ 120..7_200 => format!("{sign}{} min", s / 60),
        s => format!("{sign}{} h", s / 3_600),
    }
}

/// `42 s`, `5 min`.
pub(crate) fn since(begin: Instant) -> String {
    match begin.elapsed().as_secs() {
        s @ 0..120 => format!("{s} s"),
        s @ 120..7_200 => format!("{} min", s / 60),
        s => format!("{} h", s / 3_600),
    }
}

fn list(regions: &[&RegionView]) -> String {
    let names: Vec<&str> = regions.iter().map(|region| region.name.as_str()).collect();
    match names.split_last() {
        Some((last, [])) => (*last).to_owned(),
        Some((last, first)) => format!("{} and {last}", first.join(", ")),
        None => String::new(),
    }
}

fn count(number: usize) -> String {
    let words = [
        "two", "three", "four", "five", "six", "seven", "eight", "nine",
    ];
    let word = number.checked_sub(2).and_then(|index| words.get(index));
    word.map_or_else(|| number.to_string(), |word| (*word).to_owned())
}

/// Whether two Regions are the sides of a fault, by themselves or by a node.
pub(crate) fn is_between(link: &crate::deployment::LinkFault, a: &Region, b: &Region) -> bool {
    let is = |side: &str, region: &Region| side.split('/').next() == Some(region.as_str());
    (is(&link.from, a) && is(&link.to, b)) || (is(&link.from, b) && is(&link.to, a))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::LinkFault;
    use std::sync::Arc;

    fn region(name: &str, processes: &[Process]) -> RegionView {
        let node = |(process, number): (&Process, u64)| Node {
            number,
            process: process.clone(),
            serves: *process == Process::Running,
            disk_full: false,
            skew_ms: 0,
        };
        RegionView {
            name: name.parse().unwrap(),
            is_witness: false,
            nodes: processes.iter().zip(1..).map(node).collect(),
            leader: Some(1),
            revision: None,
            availability: Default::default(),
            alarms: Vec::new(),
            peers: Vec::new(),
            shared_obstacle: None,
            promotion_obstacle: None,
            removal_proposer: Err(String::new()),
        }
    }

    fn now(regions: Vec<RegionView>) -> Now {
        let identity_home = regions.first().map(|region| region.name.clone());
        let view = View {
            regions,
            identity_home,
            ..View::default()
        };
        Now {
            view: Arc::new(view),
            ..Now::default()
        }
    }

    const ALIVE: [Process; 3] = [Process::Running, Process::Running, Process::Running];
    const DEAD: [Process; 3] = [Process::Killed, Process::Killed, Process::Killed];

    #[test]
    fn a_lost_region_is_named_with_the_next_step() {
        let story = tell(&now(vec![
            region("us-east-1", &DEAD),
            region("eu-west-1", &ALIVE),
            region("ap-southeast-2", &ALIVE),
        ]));
        assert_eq!(story.say, "us-east-1 is down. The other two are available.");
        assert_eq!(
            story.cost,
            ["Until another Region takes over, users and roles cannot be changed."]
        );
        assert_eq!(
            story.next.unwrap().order,
            "region promote us-east-1 --in eu-west-1"
        );
    }

    /// Returns the sentences about one key of the lost us-east-1, while the heartbeat succeeds.
    fn about_key(replica_state: Option<&str>, eu_west: &[Process]) -> Vec<String> {
        let names = ["us-east-1", "eu-west-1", "ap-southeast-2"];
        let mut now = now(vec![
            region(names[0], &DEAD),
            region(names[1], eu_west),
            region(names[2], &ALIVE),
        ]);
        Arc::make_mut(&mut now.view).identity_home = None;
        let [us, eu, ap] = names.map(|name| name.parse::<Region>().unwrap());
        for to in [eu.clone(), ap] {
            now.heart.cells.entry((us.clone(), to)).or_default();
        }
        let key = Arc::make_mut(&mut now.keys)
            .all
            .entry("1".into())
            .or_default();
        key.members.insert(us);
        if let Some(state) = replica_state {
            key.members.insert(eu.clone());
            let place = key.places.entry(eu).or_default();
            place.key_state = state.into();
        }
        tell(&now).cost
    }

    #[test]
    fn only_a_region_with_an_enabled_replica_is_said_to_have_the_users_key() {
        let unavailable = "No available Region can use 1 of 1 known key of us-east-1.";
        assert_eq!(about_key(None, &ALIVE), [unavailable]);
        assert_eq!(about_key(Some("Disabled"), &ALIVE), [unavailable]);
        assert_eq!(about_key(Some("Enabled"), &DEAD)[0], unavailable);
        assert_eq!(
            about_key(Some("Enabled"), &ALIVE),
            ["eu-west-1 has an enabled replica of 1 of 1 known key of us-east-1."]
        );
        assert_eq!(
            about_key(Some(""), &ALIVE),
            ["The replicas of 1 of 1 known key of us-east-1 could not be checked."]
        );
    }

    #[test]
    fn no_promotion_is_proposed_without_a_majority() {
        let mut alone = region("eu-west-1", &ALIVE);
        alone.shared_obstacle = Some(String::new());
        let story = tell(&now(vec![region("us-east-1", &DEAD), alone]));
        assert_eq!(story.say, "us-east-1 is down. eu-west-1 is available.");
        assert_eq!(story.next.unwrap().order, "local start us-east-1");
    }

    #[test]
    fn regions_that_cannot_hear_each_other_serve() {
        let mut now = now(vec![
            region("us-east-1", &ALIVE),
            region("eu-west-1", &ALIVE),
        ]);
        Arc::make_mut(&mut now.view).links.push(LinkFault {
            what: "partition".into(),
            is_cut: true,
            from: "us-east-1".into(),
            to: "eu-west-1".into(),
            one_way: false,
        });
        let story = tell(&now);
        assert_eq!(
            story.say,
            "us-east-1 and eu-west-1 cannot reach each other. Both Regions are available."
        );
        assert_eq!(
            faults(&now.view)[0].end.order,
            "local heal us-east-1 eu-west-1"
        );
    }

    #[test]
    fn conditions_are_told_apart() {
        let of = |processes: &[Process]| Condition::of(&region("us-east-1", processes));
        use Process::{Frozen, Killed, Running};
        assert_eq!(of(&ALIVE), Condition::Serves);
        assert_eq!(of(&DEAD), Condition::Down);
        assert_eq!(of(&[Running, Running, Killed]), Condition::Hurt(2));
        assert_eq!(of(&[Frozen, Frozen, Frozen]), Condition::Frozen);
        let mut stuck = region("us-east-1", &[Running, Killed, Killed]);
        stuck.nodes[0].serves = false;
        assert_eq!(Condition::of(&stuck), Condition::Stuck(1));
        assert_eq!(faults(&now(vec![region("us-east-1", &DEAD)]).view).len(), 1);
    }
}
