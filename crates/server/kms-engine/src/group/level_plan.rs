//! Decides when a Region raises its feature level (docs/adr/0040-upgrades.md).

use kms_state::Level;
use kms_transport::Release;
use kms_types::{NodeId, Timestamp};
use std::time::Duration;

/// When a node serves, and when it gives up the way back to the previous release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelPolicy {
    /// The lowest level at which the node serves.
    pub floor: Level,
    /// How long every member must have run before the level rises above the floor.
    pub uptime: Duration,
}

impl Default for LevelPolicy {
    fn default() -> Self {
        Self {
            floor: Level::FLOOR,
            uptime: Duration::from_secs(24 * 3600),
        }
    }
}

/// What the raise of the level waits for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LevelObstacle {
    #[error("a majority of the voters to respond")]
    NoMajority,
    #[error("node {0}, which does not respond: start it, or remove it")]
    Silent(NodeId),
    #[error(
        "node {node}, whose release {version} supports only levels up to {knows}: upgrade that node"
    )]
    OldRelease {
        node: NodeId,
        version: String,
        knows: Level,
    },
    #[error("{}, because of `raise_level_after` on node {node}", until.to_rfc3339())]
    Postponed { node: NodeId, until: Timestamp },
    #[error("{}, when node {node} has run this release long enough", until.to_rfc3339())]
    Uptime { node: NodeId, until: Timestamp },
}

#[derive(Debug, Clone, Copy)]
pub(super) struct MemberRelease<'a> {
    pub(super) node: NodeId,
    pub(super) is_voter: bool,
    /// `None` if the member did not respond.
    pub(super) release: Option<&'a Release>,
}

/// Returns the level to raise the Region to now, or `None` if no member knows a higher one.
pub(super) fn plan(
    present: Level,
    members: &[MemberRelease<'_>],
    policy: LevelPolicy,
    now: Timestamp,
) -> Result<Option<Level>, LevelObstacle> {
    let responding = || members.iter().filter_map(|it| Some((it.node, it.release?)));
    let oldest = responding().min_by_key(|(_, release)| release.knows);
    let too_old = |(node, release): (NodeId, &Release)| LevelObstacle::OldRelease {
        node,
        version: release.version.clone(),
        knows: release.knows,
    };

    // Nothing is served below the floor, so neither a dead minority nor a date may hold it up.
    if present < policy.floor {
        if let Some(oldest) = oldest.filter(|(_, release)| release.knows < policy.floor) {
            return Err(too_old(oldest));
        }
        let voters = || members.iter().filter(|member| member.is_voter);
        let heard = voters().filter(|voter| voter.release.is_some());
        return match heard.count() * 2 > voters().count() {
            true => Ok(Some(policy.floor)),
            false => Err(LevelObstacle::NoMajority),
        };
    }

    let has_news = responding().any(|(_, release)| release.knows > present);
    let Some(oldest) = oldest.filter(|_| has_news) else {
        return Ok(None);
    };
    if oldest.1.knows <= present {
        return Err(too_old(oldest));
    }
    if let Some(silent) = members.iter().find(|member| member.release.is_none()) {
        return Err(LevelObstacle::Silent(silent.node));
    }
    let waits = responding().flat_map(|(node, release)| {
        let left_ms = policy.uptime.saturating_sub(release.uptime).as_millis();
        let warm = now.plus_millis(left_ms.try_into().unwrap_or(u64::MAX));
        let date = release.raise_level_after.unwrap_or_default();
        [
            (warm, LevelObstacle::Uptime { node, until: warm }),
            (date, LevelObstacle::Postponed { node, until: date }),
        ]
    });
    match waits.max_by_key(|(until, _)| *until) {
        Some((until, obstacle)) if until > now => Err(obstacle),
        _ => Ok(Some(oldest.1.knows)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const NOW: Timestamp = Timestamp::from_millis(1_000 * HOUR_MS);

    fn release(knows: u32, uptime_h: u64, date_h: Option<u64>) -> Option<Release> {
        Some(Release {
            knows: knows.into(),
            uptime: Duration::from_millis(uptime_h * HOUR_MS),
            raise_level_after: date_h.map(|hour| Timestamp::from_millis(hour * HOUR_MS)),
            ..Release::present()
        })
    }

    /// Nodes 1 to 3 vote, and any further one is a learner.
    fn planned(present: u32, releases: &[&Option<Release>]) -> Result<Option<u32>, LevelObstacle> {
        let members = (1..).zip(releases).map(|(node, release)| MemberRelease {
            node,
            is_voter: node <= 3,
            release: release.as_ref(),
        });
        let policy = LevelPolicy {
            floor: 8.into(),
            ..LevelPolicy::default()
        };
        let level = plan(present.into(), &Vec::from_iter(members), policy, NOW)?;
        Ok(level.map(Level::number))
    }

    #[test]
    fn the_level_rises_exactly_when_the_manual_says_so() {
        let mut kinds = vec![None];
        for knows in [7, 8, 9, 10] {
            for (uptime_h, date_h) in [(23, None), (24, None), (24, Some(999)), (99, Some(1_001))] {
                kinds.push(release(knows, uptime_h, date_h));
            }
        }
        let mut seen = std::collections::BTreeSet::new();
        for case in 0..kinds.len().pow(4) {
            let members = [0, 1, 2, 3].map(|i| &kinds[case / kinds.len().pow(i) % kinds.len()]);
            let heard = || members.iter().copied().flatten();
            let common = heard().map(|it| it.knows.number()).min().unwrap_or(0);
            let has_majority = members[..3].iter().copied().flatten().count() >= 2;
            let all_agree = heard().count() == 4
                && heard().all(|it| it.uptime.as_secs() >= 86_400)
                && heard().all(|it| it.raise_level_after <= Some(NOW));
            for present in [1, 7, 8, 9] {
                let expected = match present {
                    ..8 => (has_majority && common >= 8).then_some(8),
                    _ => (all_agree && common > present).then_some(common),
                };
                let result = planned(present, &members);
                assert_eq!(result.clone().ok().flatten(), expected, "{members:?}");
                let is_due = present < 8 || heard().any(|it| it.knows.number() > present);
                assert_eq!(result != Ok(None), is_due, "{present} {members:?}");
                seen.insert(expected);
            }
        }
        assert_eq!(seen, [None, Some(8), Some(9), Some(10)].into());
    }

    #[test]
    fn the_obstacle_is_the_member_or_the_latest_time() {
        let at = |hour| Timestamp::from_millis(hour * HOUR_MS);
        let warm = &release(9, 30, None);
        let fresh = &release(9, 4, None);
        let obstacle = |present, last| planned(present, &[warm, fresh, &last]).unwrap_err();
        let uptime = LevelObstacle::Uptime {
            node: 2,
            until: at(1_020),
        };
        assert_eq!(obstacle(8, release(9, 30, Some(1_010))), uptime);
        let date = LevelObstacle::Postponed {
            node: 3,
            until: at(1_030),
        };
        assert_eq!(obstacle(8, release(9, 30, Some(1_030))), date);
        assert_eq!(obstacle(8, None), LevelObstacle::Silent(3));
        for (present, knows) in [(8, 8), (1, 7)] {
            let obstacle = obstacle(present, release(knows, 30, None));
            assert!(matches!(
                obstacle,
                LevelObstacle::OldRelease { node: 3, .. }
            ));
        }
        let learner_only = planned(1, &[warm, &None, &None, warm]);
        assert_eq!(learner_only, Err(LevelObstacle::NoMajority));
    }
}
