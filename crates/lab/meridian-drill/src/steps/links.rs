//! Steps on links: partition, isolate, delay, loss, rate, slow-replication, latency, heal. The
//! supervisor disturbs connections between nodes; clients and operators still reach every node.

use kms_types::Region;
use meridian_local::{
    error::RequestError,
    fault::{Fault, names},
    faults,
    links::{Latency, LinkFault, Sides, Way},
    node_key::NodeKey,
    round_trips::Matrix,
};

use crate::{
    context::Context,
    definition::{Aim, Delay, Latencies, Loss, Partition, Place, Rate, SlowReplication},
    error::{Error, StepError},
};

/// The two sides of a fault, with their names.
struct Between {
    a: String,
    b: String,
    sides: Sides,
}

impl Between {
    /// Who is concerned, with `there` between the names.
    fn named(&self, way: Way) -> String {
        match way {
            Way::Both => format!("{} and {}", self.a, self.b),
            Way::OneWay => format!("{} to {}", self.a, self.b),
        }
    }
}

fn way(one_way: bool) -> Way {
    if one_way { Way::OneWay } else { Way::Both }
}

impl Context<'_> {
    pub(super) async fn partition(&mut self, wanted: &Partition) -> Result<(), Error> {
        let between = self.between(&wanted.between).await?;
        let what = match way(wanted.one_way) {
            Way::OneWay => format!("{} receives nothing from {}", between.b, between.a),
            Way::Both => format!("{} cannot reach each other", between.named(Way::Both)),
        };
        self.disturb(
            what,
            LinkFault::Partition,
            between.sides,
            way(wanted.one_way),
        )
        .await
    }

    pub(super) async fn delay(&mut self, wanted: &Delay) -> Result<(), Error> {
        let between = self.between(&wanted.between).await?;
        let way = way(wanted.one_way);
        let jitter = wanted
            .jitter
            .map_or_else(String::new, |jitter| format!(" ± {jitter}"));
        let what = format!("{}: delay of {}{jitter}", between.named(way), wanted.by);
        let fault = Fault::Link {
            fault: wanted.fault(),
            sides: between.sides,
            way,
        };
        self.inject(what, fault, wanted.seed).await
    }

    pub(super) async fn loss(&mut self, wanted: &Loss) -> Result<(), Error> {
        let between = self.between(&wanted.between).await?;
        let way = way(wanted.one_way);
        let what = format!("{}: {} packet loss", between.named(way), wanted.share.0);
        let fault = Fault::Link {
            fault: wanted.fault(),
            sides: between.sides,
            way,
        };
        self.inject(what, fault, wanted.seed).await
    }

    pub(super) async fn rate(&mut self, wanted: &Rate) -> Result<(), Error> {
        let between = self.between(&wanted.between).await?;
        let way = way(wanted.one_way);
        let what = format!("{}: {} per second", between.named(way), wanted.at.0);
        self.disturb(what, wanted.fault(), between.sides, way).await
    }

    pub(super) async fn slow_replication(&mut self, wanted: &SlowReplication) -> Result<(), Error> {
        let between = self.between(&wanted.between).await?;
        let what = format!(
            "{}: key material takes {}",
            between.named(way(wanted.one_way)),
            wanted.by
        );
        self.disturb(what, wanted.fault(), between.sides, way(wanted.one_way))
            .await
    }

    /// Pairs of Regions that the cluster lacks are left out of a preset.
    pub(super) async fn latency(&mut self, wanted: &Latencies) -> Result<(), Error> {
        let pairs = match wanted {
            Latencies::Preset(preset) => {
                let all = Matrix::of_preset(*preset)
                    .map_err(RequestError::from)
                    .map_err(meridian_local::error::Error::from)?;
                let here = |region: &Region| self.environment.region(region).is_some();
                all.pairs()
                    .iter()
                    .filter(|(a, b, _)| here(a) && here(b))
                    .cloned()
                    .collect()
            }
            Latencies::RoundTrips(pairs) => pairs
                .iter()
                .map(|(a, b, time)| Ok((self.region(a)?, self.region(b)?, time.0)))
                .collect::<Result<Vec<_>, Error>>()?,
        };
        if pairs.is_empty() {
            return Err(StepError::NoRoundTrips.into());
        }
        for (a, b, time) in pairs {
            self.round_trip(&a, &b, time).await?;
        }
        Ok(())
    }

    async fn round_trip(&mut self, a: &Region, b: &Region, time: Latency) -> Result<(), Error> {
        let fault = LinkFault::Delay {
            // A round trip takes the link both ways.
            delay_us: time.us / 2,
            jitter_us: 0,
        };
        let sides = Sides {
            from: self.nodes_of(a),
            to: self.nodes_of(b),
        };
        self.disturb(
            format!("{a} and {b}: a round trip takes {time}"),
            fault,
            sides,
            Way::Both,
        )
        .await
    }

    pub(super) async fn isolate(&mut self, aim: &Aim) -> Result<(), Error> {
        let from = self.nodes(aim).await?;
        let what = format!("{} is isolated", self.side_name(&from));
        self.inject(
            what,
            faults::isolation(&self.environment.cluster(), from)?,
            None,
        )
        .await
    }

    /// Cuts everything from `a` to `others`, and back unless it is one way.
    pub(super) async fn cut(
        &mut self,
        what: String,
        a: &Region,
        others: &[Region],
        way: Way,
    ) -> Result<(), Error> {
        let to = others
            .iter()
            .flat_map(|region| self.nodes_of(region))
            .collect();
        self.disturb(
            what,
            LinkFault::Partition,
            Sides {
                from: self.nodes_of(a),
                to,
            },
            way,
        )
        .await
    }

    /// Puts a fault in force, and writes it down.
    async fn disturb(
        &mut self,
        what: String,
        fault: LinkFault,
        sides: Sides,
        way: Way,
    ) -> Result<(), Error> {
        self.inject(what, Fault::Link { fault, sides, way }, None)
            .await
    }

    pub(super) async fn heal(&mut self, places: &[Place]) -> Result<(), Error> {
        let regions = places
            .iter()
            .map(|place| self.region(place))
            .collect::<Result<Vec<_>, _>>()?;
        match regions.as_slice() {
            [] => self.heal_all().await,
            // Among all Regions is the Region itself: that heals what is between its own nodes.
            [a] => {
                let all: Vec<Region> = self
                    .environment
                    .cluster()
                    .regions
                    .iter()
                    .map(|plan| plan.name.clone())
                    .collect();
                self.heal_between(a, &all).await
            }
            [a, rest @ ..] => self.heal_between(a, rest).await,
        }
    }

    /// Mends every link, disk and clock. Nodes that ended for want of room are started, and not
    /// waited for.
    pub(super) async fn heal_all(&mut self) -> Result<(), Error> {
        faults::mend(self.environment.dir()?, None).await?;
        let at_ms = self
            .observer
            .event("all network, call, disk and clock faults are healed");
        self.update_faults(at_ms).await
    }

    /// Mends the links from `a` to each of `others`.
    async fn heal_between(&mut self, a: &Region, others: &[Region]) -> Result<(), Error> {
        let to = others
            .iter()
            .flat_map(|region| self.nodes_of(region))
            .collect();
        faults::mend(
            self.environment.dir()?,
            Some(Sides {
                from: self.nodes_of(a),
                to,
            }),
        )
        .await?;
        let names: Vec<&str> = others
            .iter()
            .filter(|b| *b != a)
            .map(Region::as_str)
            .collect();
        let at_ms = self.observer.event(format!(
            "healed: the links between {a} and {}",
            names.join(", ")
        ));
        self.update_faults(at_ms).await
    }

    /// A node that both sides name counts for the first.
    async fn between(&mut self, [a, b]: &[Aim; 2]) -> Result<Between, Error> {
        let from = self.nodes(a).await?;
        let to: Vec<NodeKey> = self
            .nodes(b)
            .await?
            .into_iter()
            .filter(|node| !from.contains(node))
            .collect();
        if to.is_empty() {
            let a = a.clone();
            let b = b.clone();
            return Err(StepError::SameSides { a, b }.into());
        }
        Ok(Between {
            a: self.side_name(&from),
            b: self.side_name(&to),
            sides: Sides { from, to },
        })
    }

    /// A whole Region by its name, otherwise the nodes.
    fn side_name(&self, nodes: &[NodeKey]) -> String {
        names(&self.environment.cluster(), nodes)
    }

    pub(super) fn others(&self, region: &Region) -> Vec<Region> {
        let cluster = self.environment.cluster();
        cluster
            .regions
            .iter()
            .map(|plan| &plan.name)
            .filter(|name| *name != region)
            .cloned()
            .collect()
    }

    pub(super) fn nodes_of(&self, region: &Region) -> Vec<NodeKey> {
        self.environment
            .cluster()
            .nodes()
            .map(|(key, _)| key)
            .filter(|key| key.region == *region)
            .collect()
    }
}
