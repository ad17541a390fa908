//! Decides, without I/O, when and where a change of the voters is proposed, and what it loses.

use kms_admin::admin_messages::RegisterView;
use kms_os::table::escape_text;
use kms_types::Region;

use crate::{ProcedureError, registers::is_live};

/// What one Region reports.
#[derive(Debug, Clone)]
pub(super) struct RegionState {
    pub(super) region: String,
    pub(super) has_leader: bool,
    pub(super) generation: u64,
    /// It reads what was agreed before the last change, and cannot vote on the next.
    pub(super) is_reading: bool,
    /// It was removed or rolled back.
    pub(super) is_excluded: bool,
    /// The Regions whose messages arrive.
    pub(super) hears: Vec<String>,
    /// Its last IAM changes as the home, which its successor lacks.
    pub(super) lost_iam_changes: Vec<String>,
}

impl RegionState {
    pub(super) fn can_vote(&self) -> bool {
        self.has_leader && !self.is_excluded
    }
}

/// What the operator finds at a Region's new addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Found {
    /// A node, at the address under which its own members know it.
    Member,
    /// A node under another address, such as a forwarded port that only the operator has.
    Forwarded,
    /// Something else, at this address.
    Stranger(String),
    Nothing,
}

impl Found {
    pub(super) fn is_node(&self) -> bool {
        matches!(self, Self::Member | Self::Forwarded)
    }
}

pub(super) struct LinkPlan {
    pub(super) announced: Vec<String>,
    pub(super) losses: Vec<String>,
}

impl LinkPlan {
    /// Addresses may be announced before the nodes move. The earlier ones then stay, so that a
    /// wrong address cuts nothing off. With `others_have_majority`, a mistake can be corrected.
    pub(super) fn new(
        region: &Region,
        nodes: &[String],
        earlier: &[String],
        found: &Found,
        others_have_majority: bool,
    ) -> Self {
        let kept = earlier
            .iter()
            .filter(|it| !found.is_node() && !nodes.contains(it));
        let mut losses = Vec::new();
        if let Found::Stranger(address) = found {
            losses.push(format!(
                "{address} is in use, and is not the cluster port of a node of `{region}`"
            ));
        }
        if *found != Found::Member && !others_have_majority {
            losses.push(format!(
                "no member of `{region}` responds under these addresses of its own, and the other \
                 Regions have no majority without it. If they cannot reach it there, no command \
                 can correct that"
            ));
        }
        let announced = nodes.iter().chain(kept).cloned().collect();
        Self { announced, losses }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RemovalPlan {
    /// An interrupted run has removed it.
    Finished,
    /// The proposer knows the other losses.
    Remove { losses: Vec<String> },
}

impl RemovalPlan {
    /// `removed_as_of` is the proposer's generation, if the Region is a former voter in it.
    pub(super) fn new(
        region: &Region,
        is_data: bool,
        removed_as_of: Option<u64>,
        states: &[RegionState],
    ) -> Self {
        // A later generation may have invited it again.
        if removed_as_of.is_some_and(|own| states.iter().all(|it| it.generation <= own)) {
            return Self::Finished;
        }
        // Only this Region has that alarm, so the alarm would end with it.
        let Some(own) = states.iter().find(|it| it.region == region.as_str()) else {
            let loss = format!(
                "`{region}` does not respond, so IAM changes that only it has cannot be listed"
            );
            let losses = Vec::from_iter(is_data.then_some(loss));
            return Self::Remove { losses };
        };
        let loss = |change: &String| {
            let change = escape_text(change);
            format!("the last change of {change} stays undone, because only `{region}` has it")
        };
        let losses = own.lost_iam_changes.iter().map(loss).collect();
        Self::Remove { losses }
    }
}

/// Nothing makes the identity key anew. Only an unsafe removal may lose it, and returns that loss.
pub(super) fn check_iam_survives(
    leaving: &Region,
    voters: &[&str],
    identity: Option<&RegisterView>,
    is_unsafe: bool,
) -> Result<Option<String>, ProcedureError> {
    let is_lost = identity.is_some_and(|it| {
        it.primary == leaving.as_str() && is_live(it) && !has_other_holder(it, leaving, voters)
    });
    match is_lost && !is_unsafe {
        true => Err(ProcedureError::LastIdentityHolder(leaving.clone())),
        false => Ok(is_lost.then(|| {
            format!("only `{leaving}` has the identity key, so IAM can never change again")
        })),
    }
}

pub(super) fn has_other_holder(register: &RegisterView, leaving: &Region, voters: &[&str]) -> bool {
    let mut members = register.members.iter().map(String::as_str);
    members.any(|member| member != leaving.as_str() && voters.contains(&member))
}

/// Returns `false` while a voter is digesting the last change, and would refuse the next. One that
/// hears no other Region makes no progress, so waiting for it cannot help.
pub(super) fn is_settled(changed: &Region, states: &[RegionState]) -> bool {
    let newest = voters(changed, states).map(|it| it.generation).max();
    voters(changed, states)
        .filter(|it| !it.hears.is_empty())
        .all(|it| !it.is_reading && Some(it.generation) == newest)
}

/// Returns the first other Region that can propose now, or else the first other one.
pub(super) fn proposer<'a>(
    changed: &Region,
    listed: &[&'a Region],
    states: &[RegionState],
) -> Option<&'a Region> {
    let newest = voters(changed, states).map(|it| it.generation).max();
    let fitness = |region: &Region| {
        let own = voters(changed, states).find(|it| it.region == region.as_str())?;
        let is_current = Some(own.generation) == newest && !own.is_reading;
        Some((is_current, !own.hears.is_empty()))
    };
    let others = listed.iter().copied().filter(|region| *region != changed);
    others.rev().max_by_key(|region| fitness(region))
}

fn voters<'a>(
    changed: &'a Region,
    states: &'a [RegionState],
) -> impl Iterator<Item = &'a RegionState> {
    let is_voter = move |it: &&RegionState| it.can_vote() && it.region != changed.as_str();
    states.iter().filter(is_voter)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::regions) const NAMES: [&str; 5] = [
        "us-east-1",
        "us-east-2",
        "us-west-1",
        "us-west-2",
        "eu-west-1",
    ];

    #[derive(Debug, Clone, Copy, PartialEq)]
    pub(in crate::regions) enum Condition {
        Healthy,
        Dead,
        Lagging,
        Reading,
        Isolated,
        Removed,
        FormerHome,
        FormerHomeWithoutLeader,
    }
    use Condition::*;

    /// Every condition of each of five Regions.
    pub(in crate::regions) fn deployments()
    -> impl Iterator<Item = ([Condition; 5], Vec<RegionState>)> {
        let all = [
            Healthy,
            Dead,
            Lagging,
            Reading,
            Isolated,
            Removed,
            FormerHome,
            FormerHomeWithoutLeader,
        ];
        (0..8_usize.pow(5)).map(move |case| {
            let conditions = std::array::from_fn(|at| all[case / 8_usize.pow(at as u32) % 8]);
            let running = NAMES.iter().zip(conditions).filter(|it| it.1 != Dead);
            let states = running.map(|(name, condition)| RegionState {
                region: (*name).into(),
                has_leader: condition != FormerHomeWithoutLeader,
                generation: 5 - u64::from(matches!(condition, Lagging | Isolated)),
                is_reading: condition == Reading,
                is_excluded: condition == Removed,
                hears: match condition {
                    Isolated => Vec::new(),
                    _ => NAMES.map(String::from).into(),
                },
                lost_iam_changes: Vec::from_iter(
                    matches!(condition, FormerHome | FormerHomeWithoutLeader).then(|| "ann".into()),
                ),
            });
            (conditions, states.collect())
        })
    }

    #[test]
    fn a_change_goes_to_the_first_healthy_other_region_and_waits_only_for_those_that_progress() {
        let regions: Vec<Region> = NAMES.iter().map(|it| it.parse().unwrap()).collect();
        let listed = Vec::from_iter(&regions);
        let mut settled = [0; 2];
        for ([_, others @ ..], states) in deployments() {
            let chosen = proposer(&regions[0], &listed, &states).unwrap();
            assert_ne!(chosen, &regions[0]);
            let healthy = others
                .iter()
                .position(|it| matches!(it, Healthy | FormerHome));
            let Some(healthy) = healthy else { continue };
            assert_eq!(chosen, &regions[healthy + 1], "{others:?}");
            let is_moving = others.iter().any(|it| matches!(it, Lagging | Reading));
            assert_eq!(is_settled(&regions[0], &states), !is_moving, "{others:?}");
            settled[usize::from(is_moving)] += 1;
        }
        assert!(settled.iter().all(|count| *count > 1_000), "{settled:?}");
    }

    #[test]
    fn a_removal_that_would_end_the_only_record_of_a_revocation_is_a_loss() {
        let region = NAMES[0].parse().unwrap();
        for ([own, ..], states) in deployments() {
            let plan = RemovalPlan::new(&region, true, None, &states);
            let may_have_changes = matches!(own, Dead | FormerHome | FormerHomeWithoutLeader);
            let is_free = plan == RemovalPlan::Remove { losses: Vec::new() };
            assert_eq!(is_free, !may_have_changes, "{own:?}");
            let again = |generation| RemovalPlan::new(&region, true, Some(generation), &states);
            assert_eq!(again(5), RemovalPlan::Finished);
            assert!(own != Healthy || again(4) != RemovalPlan::Finished);
        }
    }

    #[test]
    fn a_link_that_may_be_wrong_needs_a_majority_to_correct_it_and_keeps_what_works() {
        let region = NAMES[0].parse().unwrap();
        let names = |text: &str| Vec::from_iter(text.chars().map(String::from));
        for (found, announced, losses) in [
            (Found::Member, "bc", [0, 0]),
            (Found::Forwarded, "bc", [1, 0]),
            (Found::Nothing, "bca", [1, 0]),
            (Found::Stranger("c".into()), "bca", [2, 1]),
        ] {
            for (has_majority, losses) in [false, true].into_iter().zip(losses) {
                let plan = LinkPlan::new(&region, &names("bc"), &names("ab"), &found, has_majority);
                assert_eq!(
                    (plan.announced, plan.losses.len()),
                    (names(announced), losses)
                );
            }
        }
    }

    #[test]
    fn the_last_holder_of_the_identity_key_leaves_only_by_an_unsafe_removal() {
        let leaving = NAMES[0].parse().unwrap();
        for (primary, member, is_lost) in [
            (NAMES[0], NAMES[1], false),
            (NAMES[1], NAMES[1], false),
            (NAMES[0], "us-east-2 (joining)", true),
            (NAMES[0], NAMES[4], true),
        ] {
            let register = RegisterView {
                primary: primary.into(),
                members: vec![NAMES[0].into(), member.into()],
                ..RegisterView::default()
            };
            let check =
                |is_unsafe| check_iam_survives(&leaving, &NAMES[..3], Some(&register), is_unsafe);
            assert_eq!(check(false).is_err(), is_lost, "{member}");
            assert_eq!(check(true).unwrap().is_some(), is_lost, "{member}");
        }
    }
}
