//! What the console knows of a deployment beyond its API, and what it can have done to it. Who
//! serves the console implements it.

use futures::future::BoxFuture;
use kms_types::Region;
use std::path::Path;
use tokio::process::Command;

/// An answer that may take a while.
pub type Reply<'a, T> = BoxFuture<'a, Result<T, Refused>>;

/// A deployment as its operators see it.
pub trait Deployment: Send + Sync {
    /// What is there now.
    fn view(&self) -> Reply<'_, View>;

    /// Returns the view of a drill's own cluster, which is in `dir`.
    fn drill_view<'a>(&'a self, _dir: &'a Path) -> Reply<'a, View> {
        Box::pin(async { Err(Refused("drills need a local cluster".into())) })
    }

    /// Returns why the keys that `proposer` knows keep this Region from being removed.
    fn removal_obstacle<'a>(
        &'a self,
        _proposer: &'a RegionView,
        _region: &'a Region,
    ) -> Reply<'a, Option<String>> {
        Box::pin(async { Err(Refused("a removal needs a local cluster".into())) })
    }

    /// Returns the flags with which a command in a terminal selects this deployment.
    fn flags(&self) -> Vec<String>;

    /// Runs a fault or a promotion, given as the words of its command. Returns its result as text.
    fn perform(&self, words: Vec<String>) -> Reply<'_, String>;

    /// This program with these words about this deployment, for a drill or a query.
    fn program(&self, words: &[String]) -> Result<Command, Refused>;
}

/// Why something is not done, in the words of whoever refused it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refused(pub String);

/// A whole deployment at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    /// The Regions, in the order they were named.
    pub regions: Vec<RegionView>,
    /// What is wrong on purpose with connections between nodes.
    pub links: Vec<LinkFault>,
    /// The faults that the map does not draw: the id and a description of each.
    pub other_faults: Vec<(u64, String)>,
    /// The Region where users and roles are changed.
    pub identity_home: Option<Region>,
    /// Why its time cannot be moved now.
    pub clock_obstacle: Option<String>,
    /// Whether it exists to be broken.
    pub purpose: Purpose,
}

/// What a deployment is there for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Purpose {
    /// Applications rely on it: no fault can be ordered, and no drill.
    #[default]
    Service,
    /// To be broken: `meridian local` has faults for it.
    Rehearsal,
}

/// One Region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionView {
    /// Its name.
    pub name: Region,
    /// It only votes, and holds no key.
    pub is_witness: bool,
    /// Its nodes.
    pub nodes: Vec<Node>,
    /// The verdict that `meridian status` gives too.
    pub availability: kms_types::Availability,
    /// What needs attention.
    pub alarms: Vec<String>,
    /// Differs after each change of a key. `None` if no leader reports it.
    pub revision: Option<u64>,
    /// The node that leads.
    pub leader: Option<u64>,
    /// The other Regions, as its leader hears them.
    pub peers: Vec<Peer>,
    /// Why it cannot agree with the others on a change now.
    pub shared_obstacle: Option<String>,
    /// Why no other Region can be promoted in its place now.
    pub promotion_obstacle: Option<String>,
    /// The Region that would propose its removal, or why none can.
    pub removal_proposer: Result<String, String>,
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Its number.
    pub number: u64,
    /// Its process.
    pub process: Process,
    /// It answers clients.
    pub serves: bool,
    /// None of its files can grow, on purpose.
    pub disk_full: bool,
    /// How far its clock is ahead on purpose, in milliseconds.
    pub skew_ms: i64,
}

/// What became of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Process {
    /// It runs.
    Running,
    /// It is there and does nothing, on purpose.
    Frozen,
    /// It was ended on purpose.
    Killed,
    /// It ended by itself.
    Died(String),
    /// It does not answer, and nobody here sees why.
    Unheard,
}

/// Another Region, as one hears it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its name.
    pub region: Region,
    /// Changes that it has not acknowledged.
    pub lag: Option<u64>,
    /// Seconds since its last message.
    pub silent_s: Option<u64>,
    /// What an operator should look at.
    pub alarms: Vec<String>,
}

/// A fault between two sides: Regions, or nodes as `eu-west-1/2`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkFault {
    /// In a few words.
    pub what: String,
    /// Nothing gets through.
    pub is_cut: bool,
    /// The one side.
    pub from: String,
    /// The other.
    pub to: String,
    /// Only from the first side to the second.
    pub one_way: bool,
}

impl View {
    /// Faults can be ordered.
    pub(crate) fn can_be_broken(&self) -> bool {
        self.purpose == Purpose::Rehearsal
    }

    /// The Regions that hold keys.
    pub(crate) fn data_regions(&self) -> impl Iterator<Item = &RegionView> {
        self.regions.iter().filter(|region| !region.is_witness)
    }

    /// Returns why this Region cannot agree with the others on a change now.
    pub(crate) fn shared_obstacle(&self, region: &Region) -> Option<&String> {
        self.region(region.as_str())?.shared_obstacle.as_ref()
    }

    /// The Region of this name.
    pub(crate) fn region(&self, name: &str) -> Option<&RegionView> {
        self.regions
            .iter()
            .find(|region| region.name.as_str() == name)
    }
}

impl RegionView {
    /// Some node answers clients.
    pub(crate) fn serves(&self) -> bool {
        self.nodes.iter().any(|node| node.serves)
    }

    /// How many nodes can take part in a decision.
    pub(crate) fn running(&self) -> usize {
        let running = |node: &&Node| node.process == Process::Running;
        self.nodes.iter().filter(running).count()
    }

    /// The fewest nodes that decide anything.
    pub(crate) fn majority(&self) -> usize {
        self.nodes.len() / 2 + 1
    }
}
