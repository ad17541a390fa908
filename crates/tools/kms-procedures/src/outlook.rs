//! Predicts which changes the Regions would refuse now, for a user interface. The Regions
//! themselves decide, so this names only an obstacle that it has seen.

use kms_admin::operator::NodeView;
use std::collections::{BTreeMap, BTreeSet};

/// Idle Regions exchange messages every two seconds, and a busy machine adds to that.
const MAX_SILENCE_MS: u64 = 5_000;

/// Why a change cannot work now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The Region that would propose it cannot get it accepted.
    #[error("{0} reaches no majority of Regions.")]
    NoMajority(String),
    /// The same holds for every Region that could propose it.
    #[error("No majority of Regions can agree on it.")]
    NoProposer,
    /// The Region that would be replaced still takes part in decisions.
    #[error("This Region is not lost.")]
    NotLost,
    /// The Region that would be removed leads keys that another Region can take over.
    #[error("It is the primary of keys, or the identity home. Move those first.")]
    StillPrimary,
}

/// What the leaders of the Regions report.
#[derive(Debug, Default)]
pub struct Outlook {
    reports: BTreeMap<String, LeaderReport>,
    witnesses: BTreeSet<String>,
}

#[derive(Debug)]
struct LeaderReport {
    voters: Vec<String>,
    /// Includes its own Region.
    heard: BTreeSet<String>,
}

impl Outlook {
    /// Uses the views of the leaders.
    pub fn new<'a>(views: impl IntoIterator<Item = &'a NodeView>) -> Self {
        let mut leaders = Vec::from_iter(views.into_iter().filter(|it| it.is_leader()));
        // A deposed leader may not know it yet, and the last entry for a Region wins.
        leaders.sort_by_key(|it| it.term);
        let peers = leaders.iter().flat_map(|it| &it.peers);
        let witnesses = peers.filter(|it| it.role == "witness");
        let reports = leaders.iter().filter_map(|view| {
            let heard = view.peers.iter().filter(|peer| {
                // A new leader has no last message, but has waited for one since its election.
                let silence_ms = peer.last_heard_ms.or(peer.canary_age_ms);
                silence_ms.is_some_and(|ms| ms <= MAX_SILENCE_MS)
            });
            let heard = heard.map(|it| &it.region).chain([&view.region]);
            let report = LeaderReport {
                voters: view.directory.as_ref()?.voters.clone(),
                heard: heard.cloned().collect(),
            };
            Some((view.region.clone(), report))
        });
        Self {
            reports: reports.collect(),
            witnesses: witnesses.map(|it| it.region.clone()).collect(),
        }
    }

    /// Returns why the Region cannot change a multi-Region key or become a primary.
    pub fn for_shared_change(&self, region: &str) -> Option<Obstacle> {
        (!self.has_majority(region, None)).then(|| Obstacle::NoMajority(region.to_owned()))
    }

    /// Returns why no other Region can be promoted in place of this one.
    pub fn for_promotion(&self, lost: &str) -> Option<Obstacle> {
        if self.has_majority(lost, None) {
            return Some(Obstacle::NotLost);
        }
        self.proposers()
            .next()
            .is_none()
            .then_some(Obstacle::NoProposer)
    }

    /// Returns a Region that can propose the removal. The remaining voters must accept it too.
    pub fn for_removal(&self, leaving: &str) -> Result<&str, Obstacle> {
        let mut others = self.proposers().filter(|it| *it != leaving);
        let proposer = others.find(|it| self.has_majority(it, Some(leaving)));
        proposer.ok_or(Obstacle::NoProposer)
    }

    fn proposers(&self) -> impl Iterator<Item = &str> {
        let regions = self.reports.keys().map(String::as_str);
        regions.filter(|it| !self.witnesses.contains(*it) && self.has_majority(it, None))
    }

    fn has_majority(&self, region: &str, without: Option<&str>) -> bool {
        self.reports.get(region).is_some_and(|own| {
            let voters = own.voters.iter().filter(|it| Some(it.as_str()) != without);
            let reached = voters.clone().filter(|voter| {
                // The operator may reach fewer Regions than this one does.
                let other = self.reports.get(*voter);
                own.heard.contains(*voter) && other.is_none_or(|it| it.heard.contains(region))
            });
            reached.count() * 2 > voters.count()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Obstacle::*, *};

    /// Each Region is a letter, and `w` a witness. Each word is a Region and those that it hears.
    fn outlook(voters: &str, words: &str) -> Outlook {
        let report = |word: &str| {
            let report = LeaderReport {
                voters: voters.chars().map(String::from).collect(),
                heard: word.chars().map(String::from).collect(),
            };
            (word[..1].to_owned(), report)
        };
        Outlook {
            reports: words.split(' ').map(report).collect(),
            witnesses: ["w".to_owned()].into(),
        }
    }

    #[test]
    fn a_change_needs_a_majority_that_exchanges_messages_with_its_region() {
        for (voters, words, able, promotion_for_a) in [
            ("a", "a", "a", Some(NotLost)),
            ("abc", "abc bac cab", "abc", Some(NotLost)),
            ("abc", "abc", "a", Some(NotLost)),
            ("abc", "bc cb", "bc", None),
            ("abc", "c", "", Some(NoProposer)),
            ("abcd", "cd dc", "", Some(NoProposer)),
            ("abc", "ac bc cab", "abc", Some(NotLost)),
            ("abc", "a bac cab", "bc", None),
            ("abc", "abc bc cb", "bc", None),
            ("abc", "b cb", "", Some(NoProposer)),
            ("abw", "wb", "w", Some(NoProposer)),
        ] {
            let outlook = outlook(voters, words);
            let is_able = |it: &char| outlook.for_shared_change(&it.to_string()).is_none();
            let found = String::from_iter(voters.chars().filter(is_able));
            assert_eq!(
                (found.as_str(), outlook.for_promotion("a")),
                (able, promotion_for_a),
                "{words} of {voters}"
            );
        }
    }

    #[test]
    fn a_removal_needs_a_majority_with_and_without_the_region() {
        for (voters, words, proposer) in [
            ("ab", "ab ba", Ok("b")),
            ("ab", "b", Err(NoProposer)),
            ("abc", "bc cb", Ok("b")),
            ("abc", "ac ca", Err(NoProposer)),
            ("aw", "aw wa", Err(NoProposer)),
        ] {
            assert_eq!(outlook(voters, words).for_removal("a"), proposer, "{words}");
        }
    }
}
