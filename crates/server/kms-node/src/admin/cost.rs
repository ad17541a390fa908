//! What a command takes away that does not come back (invariant K5). Operators are told before they
//! give it, and accept it by typing a name. Every command that can cost something asks here, so
//! that none is carried out without.

use kms_admin::{AdminError, OrderedRequest, admin_messages as pb};
use kms_region::{EvictScope, OrderedAction};
use kms_state::{RegionRole, State};
use kms_types::{AccountId, NodeId, Region};

use super::{Admin, Reply, changed, driver, other_action, parse, regions::committed_of};
use crate::region::failover_risks::ALIVE_MS;

/// What is lost, and the name whose typing accepts that.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cost {
    losses: Vec<String>,
    name: String,
}

impl Cost {
    fn new(name: impl ToString, losses: impl IntoIterator<Item = String>) -> Self {
        Self {
            losses: losses.into_iter().collect(),
            name: name.to_string(),
        }
    }

    /// The command may go on: it costs nothing, or the name was typed.
    pub(super) fn accept(&self, typed: &str) -> Reply<()> {
        let Self { losses, name } = self;
        if losses.is_empty() || typed == name {
            return Ok(());
        }
        Err(AdminError::Refused(format!(
            "{}. Accept that by typing the name `{name}` (--confirm {name})",
            losses.join(". ")
        )))
    }
}

impl From<Cost> for pb::CostReply {
    fn from(cost: Cost) -> Self {
        Self {
            losses: cost.losses,
            name: cost.name,
        }
    }
}

impl Admin {
    pub(super) async fn cost_of(&self, request: pb::CostRequest) -> Reply<Cost> {
        use pb::cost_request::Command;
        match request.command {
            Some(Command::RemoveNode(request)) => self.cost_of_node(request.node).await,
            Some(Command::RegionRemove(request)) => self.cost_of_region(&request).await,
            Some(Command::RegionPromote(request)) => Ok(self.cost_of_promotion(&request)),
            Some(Command::RegionEvict(request)) => self.cost_of_eviction(&request),
            Some(Command::AdvanceClock(request)) => Ok(self.cost_of_time(&request)),
            Some(Command::RegionRekey(request)) => Ok(self.cost_of_rekey(&request)),
            None => Err(AdminError::Invalid("the request has no command".to_owned())),
        }
    }

    /// Checked by the leader, which alone hears who answers.
    pub(super) async fn cost_of_node(&self, node: NodeId) -> Reply<Cost> {
        let left = self.group.voters_without(node).await.map_err(changed)?;
        let mut loss = (!left.can_agree()).then(|| {
            format!(
                "without node {node}, `{}` loses its quorum: of the {} remaining voters {}, and a \
                 quorum needs {}",
                self.config.region,
                left.count(),
                answering(&left.live),
                left.majority()
            )
        });
        // A sealed node votes, so a quorum alone serves no request.
        if loss.is_none()
            && !self.group.can_any_serve(&left.live).await
            && self.group.can_any_serve(&[node]).await
        {
            loss = Some(format!(
                "without node {node}, `{}` stops serving: the remaining voters are sealed, cannot \
                 write to their disks, or do not respond",
                self.config.region
            ));
        }
        Ok(Cost::new(format!("{}/{node}", self.config.region), loss))
    }

    pub(super) async fn cost_of_region(&self, request: &pb::RegionRemoveRequest) -> Reply<Cost> {
        let region: Region = parse(&request.region)?;
        let state = self.group.applied().state.clone();
        let voter = state.directory().and_then(|now| now.voters.get(&region));
        // Others have nothing to lose, or cannot be removed, which the removal itself says.
        let may_hold = voter.is_some_and(|voter| voter.role == RegionRole::Data)
            && region != self.config.region;
        let keys = match may_hold {
            true => self.keys_lost_with(&region, &state).await?,
            false => None,
        };
        let agreements = request.unsafe_without_majority.then(|| {
            "without a majority of Regions, changes that the others committed without this Region \
             are lost, and the removed Region must be rebuilt before it can rejoin"
                .to_owned()
        });
        Ok(Cost::new(region, keys.into_iter().chain(agreements)))
    }

    /// The Region itself knows, while it answers.
    async fn keys_lost_with(&self, region: &Region, state: &State) -> Reply<Option<String>> {
        self.require_floor().await?;
        let Some(holdings) = self.region.holdings(region).await.map_err(driver)? else {
            return Ok(Some(format!(
                "`{region}` is unreachable, so the keys that only it holds cannot be listed{}. \
                 They will be lost with it",
                known_alone(state, region)
            )));
        };
        Ok((holdings.keys > 0).then(|| {
            format!(
                "`{region}` is running and holds the only copy of {}, including {}. Removing it \
                 loses those keys and all data encrypted under them",
                count(holdings.keys, "key"),
                holdings.examples.join(", ")
            )
        }))
    }

    pub(super) fn cost_of_promotion(&self, request: &pb::RegionPromoteRequest) -> Cost {
        let loss = request.unsafe_without_majority.then(|| {
            "without a majority of Regions, changes that the lost Regions acknowledged may be lost \
             permanently. Even with a majority, an unfinished eviction or deletion of this \
             Region's replica is undone if no other Region holds the key, although it may have \
             been acknowledged; and a removed Region's key is abandoned if no Region has a copy of \
             it"
            .to_owned()
        });
        Cost::new(&self.config.region, loss)
    }

    /// An eviction is for a Region that is away. One that answers stops serving the keys.
    pub(super) fn cost_of_eviction(&self, request: &pb::RegionEvictRequest) -> Reply<Cost> {
        let OrderedAction::Evict { region, scope } = request.action()? else {
            return Err(other_action());
        };
        let peers = self.region.peers();
        let heard = peers.get(&region).and_then(|peer| peer.last_heard_ms);
        let is_alive = heard.is_some_and(|ms| ms < ALIVE_MS);
        let state = &self.group.applied().state;
        let only = match scope {
            EvictScope::All => None,
            EvictScope::Key(key) => Some(key),
        };
        let evicted = committed_of(state, only)
            .filter(|record| record.primary == self.config.region && record.is_member(&region));
        let keys = u64::try_from(evicted.count()).unwrap_or(u64::MAX);
        let loss = (is_alive && keys > 0).then(|| {
            format!(
                "`{region}` is running, and {} cannot be used there until replicated to it again",
                count(keys, "key")
            )
        });
        Ok(Cost::new(region, loss))
    }

    /// Whoever has the earlier key could have made every session of the Region.
    pub(super) fn cost_of_rekey(&self, request: &pb::RegionRekeyRequest) -> Cost {
        let region = &request.region;
        let loss = format!(
            "sessions that `{region}` has issued become invalid immediately in every Region: their \
             users must request new credentials"
        );
        Cost::new(region, Some(loss))
    }

    /// A clock that is moved does not come back.
    pub(super) fn cost_of_time(&self, request: &pb::AdvanceClockRequest) -> Cost {
        let state = &self.group.applied().state;
        let ahead_ms = request.offset_ms.saturating_sub(state.clock().offset_ms());
        let then = state.region_time().plus_millis(ahead_ms);
        let destroyed = state.keys().filter(|key| {
            key.account != AccountId::SYSTEM && key.lifecycle.is_due(then) && !key.held.is_empty()
        });
        let keys = u64::try_from(destroyed.count()).unwrap_or(u64::MAX);
        let region = &self.config.region;
        let loss = (keys > 0).then(|| {
            format!(
                "the deletion of {} in `{region}` becomes due in that time",
                count(keys, "key")
            )
        });
        Cost::new(region, loss)
    }
}

/// Multi-Region keys of which the Region is the last holder, as far as their records tell.
fn known_alone(state: &State, region: &Region) -> String {
    let Some(directory) = state.directory() else {
        return String::new();
    };
    let mut alone = committed_of(state, None).filter(|record| {
        record.primary == *region
            && !record.is_destroyed()
            && record
                .other_holder(directory, region, state.rules())
                .is_none()
    });
    let Some(example) = alone.next().map(|record| record.key) else {
        return String::new();
    };
    match alone.count() {
        0 => format!("; the multi-Region key {example} is known"),
        others => format!("; the multi-Region key {example} and {others} others are known"),
    }
}

fn count(number: u64, what: &str) -> String {
    match number {
        1 => format!("1 {what}"),
        _ => format!("{number} {what}s"),
    }
}

fn answering(live: &[NodeId]) -> String {
    let nodes: Vec<String> = live.iter().map(NodeId::to_string).collect();
    match nodes.as_slice() {
        [] => "none responds".to_owned(),
        [one] => format!("only node {one} responds"),
        _ => format!("only nodes {} respond", nodes.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_accepted_by_the_name_alone() {
        let free = Cost::new("us-east-1", None);
        assert_eq!(free.accept(""), Ok(()));
        let cost = Cost::new("us-east-1", Some("3 keys are lost".to_owned()));
        assert_eq!(cost.accept("us-east-1"), Ok(()));
        for typed in ["", "eu-west-1", "us-east-1 ", "yes"] {
            let Err(AdminError::Refused(why)) = cost.accept(typed) else {
                panic!("`{typed}` is no confirmation");
            };
            assert!(why.contains("3 keys are lost") && why.contains("--confirm us-east-1"));
        }
    }
}
