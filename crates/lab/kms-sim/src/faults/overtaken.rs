//! A leader that writes on alone is overtaken. Its entries are made void, entries of the new leader
//! take their place, and then it stops; the new leader stops as well, and the third node is left
//! with less (A1).
//!
//! ```text
//!            alone            electing        returning                 left
//! old     writes, no quorum    receives   void, then entries of new     stops, comes back
//! new     apart                leads      commits with old              stops
//! third   apart                follows    apart                         reachable again
//! ```
//!
//! Whoever forgets that entries were made void has a longer log with an older end, and gives its
//! vote to the third node, which lacks what the other two have committed.

use super::cuts::links;
use super::start::stop_for;
use super::{Context, Kind, Log, Needs};
use crate::address::{Address, RegionNumber};
use crate::deployment::{Deployment, region_name};
use crate::draw::Draw;
use crate::host::Host;
use std::collections::BTreeSet;

/// How long the old leader writes alone: least and most. Its clients have to fill its log with
/// entries that nobody else gets.
const ALONE_MS: (u64, u64) = (1_500, 5_000);
/// Longest wait for what has to happen next: several elections. Another fault may prevent it.
const PATIENCE_MS: u64 = 4_000;
/// How long the two leaders stay away: least and most. About an election timeout, so that the third
/// node, which has less than they, is often the first to ask for votes.
const AWAY_MS: (u64, u64) = (10, 400);

pub(super) const OVERTAKEN: Kind = Kind {
    weight: 2,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let Context {
            deployment,
            ongoing,
            log,
        } = context;
        if ongoing.overtaken.is_none() {
            let region = target.victim.region;
            ongoing.overtaken = Overtaken::begin(deployment, region, &mut ongoing.draw, *log);
        }
        Ok(())
    },
};

/// What comes next in the course of events that has begun, if it is time.
pub(super) fn go_on(context: &mut Context<'_>) {
    let Some(mut overtaken) = context.ongoing.overtaken.take() else {
        return;
    };
    let stopped = overtaken.advance(context.deployment, context.log);
    if overtaken.situation != Situation::Over {
        context.ongoing.overtaken = Some(overtaken);
    }
    for at in stopped {
        let how = match context.ongoing.draw.chance(500) {
            true => Host::kill,
            false => Host::cut_power,
        };
        stop_for(context, at, AWAY_MS, how);
    }
}

/// One such course of events.
pub(super) struct Overtaken {
    old: Address,
    situation: Situation,
    /// It ends by then, whatever happened.
    until_ms: u64,
    cut: BTreeSet<(Address, Address)>,
}

/// The columns of the drawing above.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Situation {
    Alone,
    /// `void_from` is where the log of the old leader ended, with entries that nobody else has.
    Electing {
        void_from: u64,
    },
    Returning {
        new: Address,
        third: Address,
        void_from: u64,
    },
    Over,
}

impl Overtaken {
    /// In a Region of three nodes that has a leader.
    fn begin(
        deployment: &Deployment,
        region: RegionNumber,
        draw: &mut Draw,
        log: Log<'_>,
    ) -> Option<Self> {
        let nodes: Vec<Address> = deployment
            .of_region(region)
            .filter(|h| h.is_up())
            .map(|h| h.address)
            .collect();
        // With three nodes, the two others can elect one of them.
        let old = deployment
            .leader(region)
            .filter(|_| nodes.len() == 3)?
            .address;
        log(format_args!(
            "the nodes of {} are apart, {old} leads on alone",
            region_name(region)
        ));
        let until_ms = deployment.world.now_ms() + draw.between(ALONE_MS.0, ALONE_MS.1);
        let mut course = Self {
            old,
            situation: Situation::Alone,
            until_ms,
            cut: BTreeSet::new(),
        };
        course.cut_off(deployment, &nodes, |_, _| true);
        Some(course)
    }

    /// The next situation, if it is time; names the nodes that stop now.
    fn advance(&mut self, deployment: &Deployment, log: Log<'_>) -> Vec<Address> {
        let now_ms = deployment.world.now_ms();
        let over = now_ms >= self.until_ms;
        let mut stopped = Vec::new();
        match self.situation {
            Situation::Alone if over => {
                self.heal(deployment);
                let nodes = self.nodes(deployment);
                let old = self.old;
                // It receives all that the new leader sends, and reaches nobody.
                self.cut_off(deployment, &nodes, |from, _| from == old);
                let void_from = last_index(deployment, old).unwrap_or_default();
                self.enter(Situation::Electing { void_from }, now_ms);
            }
            Situation::Electing { void_from } => match self.successor(deployment, void_from) {
                Some(next) => {
                    log(format_args!("{} is overtaken and learns of it", self.old));
                    self.heal(deployment);
                    if let Situation::Returning { third, .. } = next {
                        let nodes = self.nodes(deployment);
                        self.cut_off(deployment, &nodes, |a, b| (a == third) != (b == third));
                    }
                    self.enter(next, now_ms);
                }
                None if over => self.end(deployment),
                None => {}
            },
            Situation::Returning {
                new,
                third,
                void_from,
            } => {
                if self.has_replaced(deployment, new, third, void_from) {
                    log(format_args!(
                        "{} and {new} stop, {third} is reachable again",
                        self.old
                    ));
                    stopped = vec![self.old, new];
                    self.end(deployment);
                } else if over {
                    self.end(deployment);
                }
            }
            Situation::Alone | Situation::Over => {}
        }
        stopped
    }

    fn enter(&mut self, situation: Situation, now_ms: u64) {
        self.situation = situation;
        self.until_ms = now_ms + PATIENCE_MS;
    }

    /// Another node leads in a higher term, and the third one has followed it.
    fn successor(&self, deployment: &Deployment, void_from: u64) -> Option<Situation> {
        let new = deployment
            .leader(self.old.region)
            .filter(|host| host.address != self.old)?
            .address;
        let third = self
            .nodes(deployment)
            .into_iter()
            .find(|at| *at != self.old && *at != new)?;
        let committed = committed(deployment, new)?;
        let follows = last_index(deployment, new)? == committed
            && last_index(deployment, third)? >= committed;
        follows.then_some(Situation::Returning {
            new,
            third,
            void_from,
        })
    }

    /// The old leader has fewer entries than it had, some of them committed by the new one without
    /// the third.
    fn has_replaced(
        &self,
        deployment: &Deployment,
        new: Address,
        third: Address,
        void_from: u64,
    ) -> bool {
        let replaced = || {
            let own = last_index(deployment, self.old)?;
            let third = last_index(deployment, third)?;
            let committed = committed(deployment, new)?;
            Some(own < void_from && committed > third && own >= committed)
        };
        replaced().unwrap_or(false)
    }

    fn nodes(&self, deployment: &Deployment) -> Vec<Address> {
        deployment
            .of_region(self.old.region)
            .map(|host| host.address)
            .collect()
    }

    fn cut_off(
        &mut self,
        deployment: &Deployment,
        nodes: &[Address],
        cut: impl Fn(Address, Address) -> bool,
    ) {
        self.cut = links(nodes, cut);
        deployment
            .net
            .change_rules(|rules| rules.cut.extend(self.cut.iter().copied()));
    }

    fn heal(&mut self, deployment: &Deployment) {
        let healed = std::mem::take(&mut self.cut);
        deployment
            .net
            .change_rules(|rules| rules.cut.retain(|pair| !healed.contains(pair)));
    }

    fn end(&mut self, deployment: &Deployment) {
        self.heal(deployment);
        self.situation = Situation::Over;
    }
}

fn last_index(deployment: &Deployment, at: Address) -> Option<u64> {
    deployment
        .hosts
        .get(&at)
        .and_then(Host::node)?
        .group
        .status()
        .last_log_index
}

fn committed(deployment: &Deployment, at: Address) -> Option<u64> {
    deployment
        .hosts
        .get(&at)
        .and_then(Host::node)?
        .group
        .status()
        .committed_index
}
