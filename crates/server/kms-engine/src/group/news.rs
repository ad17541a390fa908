//! What the log says of the group: who leads it, and who does not answer. One line for each change,
//! where the consensus library has one for every message that fails; its own lines are off.

use super::Group;
use crate::rounds::next_round;
use kms_types::NodeId;
use std::{collections::BTreeSet, fmt, time::Duration};

const INTERVAL: Duration = Duration::from_secs(1);

/// Something that an operator should find in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
enum News {
    Leads(NodeId),
    NobodyLeads,
    Silent(NodeId),
    Answers(NodeId),
}

impl fmt::Display for News {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leads(node) => write!(f, "node {node} is the leader"),
            Self::NobodyLeads => f.write_str("no leader is known to this node"),
            Self::Silent(node) => write!(f, "node {node} is unreachable"),
            Self::Answers(node) => write!(f, "node {node} is reachable again"),
        }
    }
}

/// The group as it was looked at last.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Seen {
    leader: Option<NodeId>,
    /// Who does not answer this node, while it leads.
    silent: BTreeSet<NodeId>,
}

/// Runs until it is dropped.
pub async fn run_group_news(group: Group) {
    let mut before = Seen::default();
    let mut suspects = BTreeSet::new();
    loop {
        next_round(INTERVAL).await;
        let silent = group.silent_members();
        let now = Seen {
            leader: group.leader(),
            // Twice in a row: a new leader has not heard anybody yet.
            silent: silent.intersection(&suspects).copied().collect(),
        };
        suspects = silent;
        for news in now.since(&before) {
            match news {
                News::Leads(_) | News::Answers(_) => tracing::info!("{news}"),
                News::NobodyLeads | News::Silent(_) => tracing::warn!("{news}"),
            }
        }
        before = now;
    }
}

impl Seen {
    fn since(&self, before: &Self) -> Vec<News> {
        let mut news = Vec::new();
        if self.leader != before.leader {
            news.push(self.leader.map_or(News::NobodyLeads, News::Leads));
        }
        // Another leader says it anew: this one does not know who answers there.
        if self.leader == before.leader {
            let back = before.silent.difference(&self.silent);
            news.extend(back.map(|node| News::Answers(*node)));
        }
        let gone = self.silent.difference(&before.silent);
        news.extend(gone.map(|node| News::Silent(*node)));
        news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(leader: Option<NodeId>, silent: &[NodeId]) -> Seen {
        let silent = silent.iter().copied().collect();
        Seen { leader, silent }
    }

    #[test]
    fn each_change_is_told_once() {
        let begin = Seen::default();
        let all = seen(Some(1), &[]);
        let two = seen(Some(1), &[3]);
        assert_eq!(all.since(&begin), [News::Leads(1)]);
        assert_eq!(two.since(&all), [News::Silent(3)]);
        assert_eq!(two.since(&two), []);
        assert_eq!(all.since(&two), [News::Answers(3)]);
        assert_eq!(seen(None, &[]).since(&two), [News::NobodyLeads]);
    }
}
