//! All machines of all Regions, their network and their time.

use crate::address::{Address, REGIONS, RegionNumber};
use crate::clock::WorldClock;
use crate::disk::SimDisk;
use crate::draw::Draw;
use crate::host::{Host, Setup, StartError};
use crate::net::{Body, Envelope, Net};
use crate::region_condition::{Beginning, RegionConditions};
use kms_crypto::{RootKey, SigningKey};
use kms_engine::EngineConfig;
use kms_raft::{Applied, Peer};
use kms_state::{
    Directory, RegionClock, RegionRole, Restoration, RestoredKeys, RestoredPlace, Voter,
};
use kms_transport::{CallError, Release};
use kms_types::{DeploymentId, Entropy, HistoryId, Incarnation, Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long every process runs at a time; no message is faster.
pub(crate) const STEP_MS: u64 = 2;

/// How large a deployment is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    /// Regions that hold material. With the witness, there are at most five.
    pub data_regions: usize,
    /// Nodes in each of them.
    pub nodes: u64,
    /// Whether there is a witness Region of one node.
    pub witness: bool,
}

impl Shape {
    /// Three Regions of three nodes and a witness.
    pub const FULL: Self = Self {
        data_regions: 3,
        nodes: 3,
        witness: true,
    };
    /// One Region of three nodes.
    pub const ONE_REGION: Self = Self {
        data_regions: 1,
        nodes: 3,
        witness: false,
    };

    /// How many nodes each Region has.
    pub(crate) fn nodes(self) -> Vec<u64> {
        let data = std::iter::repeat_n(self.nodes, self.data_regions.min(REGIONS.len()));
        data.chain(self.witness.then_some(1)).collect()
    }
}

/// A deployment.
pub(crate) struct Deployment {
    pub(crate) shape: Shape,
    pub(crate) world: WorldClock,
    pub(crate) net: Net,
    pub(crate) hosts: BTreeMap<Address, Host>,
    /// Stopped and to go on, as by SIGSTOP or a suspended machine.
    pub(crate) paused: BTreeSet<Address>,
    pub(crate) conditions: RegionConditions,
    id: DeploymentId,
    secrets: Vec<Secrets>,
}

/// A Region's secrets, the same on all its nodes.
struct Secrets {
    incarnation: Incarnation,
    signing: Arc<SigningKey>,
    root: Option<Arc<RootKey>>,
}

impl Secrets {
    fn draw(holds_material: bool, entropy: &mut dyn Entropy) -> Self {
        Self {
            incarnation: Incarnation::from_random(entropy.array()),
            signing: Arc::new(SigningKey::generate(entropy)),
            root: holds_material.then(|| Arc::new(RootKey::generate(entropy))),
        }
    }

    fn voter(&self) -> Voter {
        let role = if self.root.is_some() {
            RegionRole::Data
        } else {
            RegionRole::Witness
        };
        Voter {
            incarnation: self.incarnation,
            verifying_key: self.signing.verifying(),
            role,
        }
    }
}

impl Deployment {
    /// Machines with empty disks; nothing runs yet.
    pub(crate) fn new(shape: Shape, lease: Duration, seed: u64) -> Result<Self, String> {
        let world = WorldClock::default();
        let net = Net::new(world.clone(), Draw::new(seed, "network"));
        let mut draw = Draw::new(seed, "secrets");
        let nodes = shape.nodes();
        let mut secrets = Vec::new();
        let deployment = DeploymentId::from_random((&mut draw as &mut dyn Entropy).array());
        for number in 0..nodes.len() {
            secrets.push(Secrets::draw(number < shape.data_regions, &mut draw));
        }
        let mut hosts = BTreeMap::new();
        for region in 0..nodes.len() {
            for node in 1..=nodes.get(region).copied().unwrap_or(0) {
                let address = Address { region, node };
                let setup = setup(deployment, address, &nodes, &secrets, None)?;
                let disk = SimDisk::new(Draw::new(seed, &format!("disk {address}")));
                hosts.insert(
                    address,
                    Host::new(address, setup, disk, world.clone(), net.clone(), lease),
                );
            }
        }
        Ok(Self {
            shape,
            world,
            net,
            hosts,
            paused: BTreeSet::new(),
            conditions: RegionConditions::default(),
            id: deployment,
            secrets,
        })
    }

    /// Another incarnation, signing key and root key for a Region that is to come back.
    pub(crate) fn draw_incarnation(&mut self, region: RegionNumber, draw: &mut Draw) {
        if let Some(secrets) = self.secrets.get_mut(region) {
            *secrets = Secrets::draw(secrets.root.is_some(), draw);
        }
    }

    /// The same for a Region that is to go on from a backup: under its root key, so that its domain
    /// keys need no other.
    pub(crate) fn draw_renewed(&mut self, region: RegionNumber, draw: &mut Draw) {
        if let Some(secrets) = self.secrets.get_mut(region) {
            let root = secrets.root.take();
            *secrets = Secrets {
                root,
                ..Secrets::draw(false, draw)
            };
        }
    }

    /// A Region as the directory has to name it.
    pub(crate) fn voter(&self, region: RegionNumber) -> Option<Voter> {
        self.secrets.get(region).map(Secrets::voter)
    }

    /// Returns a Region's signing key, as a thief would have it.
    pub(crate) fn signing_key(&self, region: RegionNumber) -> Option<&SigningKey> {
        self.secrets.get(region).map(|secrets| &*secrets.signing)
    }

    /// The Region's nodes start on empty disks, with the directory that names its present
    /// incarnation.
    pub(crate) fn begin_again(&mut self, region: RegionNumber) -> Result<(), String> {
        let directory = self
            .directory_naming(region)
            .ok_or("no Region goes by a directory with it yet")?;
        // From here on, whoever remembers the last incarnation drops what it knows.
        self.conditions.begin_again(region, Beginning::Empty);
        let nodes = self.shape.nodes();
        for host in self
            .hosts
            .values_mut()
            .filter(|host| host.address.region == region)
        {
            host.begin_again(setup(
                self.id,
                host.address,
                &nodes,
                &self.secrets,
                Some(directory.clone()),
            )?);
            host.start().map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// The Region's first node goes on from a backup, as the present incarnation. The others start
    /// on empty disks, and are to join it.
    pub(crate) fn go_on(&mut self, region: RegionNumber, backup: &Applied) -> Result<(), String> {
        let directory = self
            .directory_naming(region)
            .ok_or("no Region goes by a directory with it yet")?;
        let voter = self.voter(region).ok_or("there is no such Region")?;
        let with = Restoration {
            // Each incarnation is restored once here, so its random bytes serve as the history id.
            history: HistoryId::from_random(*voter.incarnation.bytes()),
            voter,
            place: RestoredPlace::Among(Box::new(directory)),
            domain_keys: backup.state.domain_keys().cloned().collect(),
            clocks: Timestamp::from_millis(self.world.calendar_ms()),
            keys: RestoredKeys::AsTheyWere,
        };
        let restored = backup.state.restored(&with).ok_or("it never began")?;
        let state = restored.map_err(|error| error.to_string())?;
        self.conditions.begin_again(region, Beginning::FromBackup);
        let nodes = self.shape.nodes();
        let hosts = self.hosts.values_mut();
        for host in hosts.filter(|host| host.address.region == region) {
            let setup = setup(self.id, host.address, &nodes, &self.secrets, None)?;
            let begun = match host.address.node {
                1 => host.go_on(setup, backup.index, state.clone()),
                _ => {
                    host.begin_again(setup);
                    Ok(())
                }
            };
            begun
                .and_then(|()| host.start())
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn directory_naming(&self, region: RegionNumber) -> Option<Directory> {
        let name = region_name(region);
        let voter = self.voter(region)?;
        let others = (0..self.regions()).filter(|other| *other != region);
        let directories = others.filter_map(|other| self.newest(other)?.state.directory().cloned());
        let named = |directory: &Directory| {
            directory
                .voters
                .iter()
                .any(|(known, present)| known.as_str() == name && *present == voter)
        };
        directories
            .filter(named)
            .max_by_key(|directory| directory.generation)
    }

    /// Starts every process.
    pub(crate) fn start(&mut self) -> Result<(), StartError> {
        self.hosts.values_mut().try_for_each(Host::start)
    }

    /// One step of time: what is due arrives, then every process runs.
    pub(crate) fn step(&mut self, seen: &mut dyn FnMut(&Envelope)) {
        while let Some(envelope) = self.net.next_due() {
            self.deliver(envelope, seen);
        }
        for (address, host) in &self.hosts {
            if !self.paused.contains(address) {
                let _node = tracing::info_span!("node", at = %address).entered();
                host.step(STEP_MS);
            }
        }
        self.world.set(self.world.now_ms() + STEP_MS);
    }

    fn deliver(&self, envelope: Envelope, seen: &mut dyn FnMut(&Envelope)) {
        let sender = envelope.from;
        let to = envelope.to;
        // Cut since it was sent: it does not arrive any more.
        if self.net.is_cut(sender.address, to) {
            return;
        }
        if self.paused.contains(&to) {
            // A machine that stands still loses nothing: it reads this when it goes on.
            self.net.postpone(envelope, STEP_MS);
            return;
        }
        seen(&envelope);
        let Some(host) = self.hosts.get(&to) else {
            return;
        };
        match envelope.body {
            Body::Request {
                call,
                history,
                request,
            } => {
                if !host.take(sender, history, call, request) {
                    // The machine is there and refuses the connection.
                    let refused = CallError::Unreachable("connection refused".to_owned());
                    self.net.hand_over(call, Err(refused));
                }
            }
            Body::Reply { call, answer } => self.net.hand_over(call, answer),
        }
    }

    /// The nodes of a Region.
    pub(crate) fn of_region(&self, region: RegionNumber) -> impl Iterator<Item = &Host> {
        self.hosts
            .values()
            .filter(move |host| host.address.region == region)
    }

    /// The node that leads a Region in the highest term, by its own account.
    pub(crate) fn leader(&self, region: RegionNumber) -> Option<&Host> {
        self.of_region(region)
            .filter(|host| host.term_as_leader().is_some())
            .max_by_key(|host| host.term_as_leader())
    }

    /// The newest state that any running node of the Region has applied.
    pub(crate) fn newest(&self, region: RegionNumber) -> Option<Arc<Applied>> {
        self.of_region(region)
            .filter_map(Host::applied)
            .max_by_key(|applied| applied.index)
    }

    /// Days pass, and a Region without others has nobody but its operator to confirm that.
    pub(crate) fn confirm_lone_clock(&self) {
        if self.regions() > 1 {
            return;
        }
        if let Some(node) = self.leader(0).and_then(Host::node) {
            node.confirm_time(Timestamp::from_millis(self.world.calendar_ms()));
        }
    }

    /// How many Regions there are, the witness included.
    pub(crate) fn regions(&self) -> usize {
        self.shape.nodes().len()
    }
}

/// The name of a Region.
pub(crate) fn region_name(number: RegionNumber) -> &'static str {
    REGIONS.get(number).copied().unwrap_or_default()
}

/// The number of a Region.
pub(crate) fn region_number(region: &Region) -> Option<RegionNumber> {
    REGIONS.iter().position(|name| *name == region.as_str())
}

/// What a node is configured with.
fn setup(
    deployment: DeploymentId,
    address: Address,
    nodes: &[u64],
    secrets: &[Secrets],
    joining: Option<Directory>,
) -> Result<Setup, String> {
    let own = secrets
        .get(address.region)
        .ok_or("there is no such Region")?;
    let config = config(deployment, address, nodes, secrets).ok_or("there is no such Region")?;
    let root = own.root.clone();
    let signing = own.signing.clone();
    Ok(Setup {
        config,
        root,
        signing,
        nodes: nodes.to_vec(),
        joining,
    })
}

fn config(
    deployment: DeploymentId,
    own: Address,
    nodes: &[u64],
    secrets: &[Secrets],
) -> Option<EngineConfig> {
    let mut voters = BTreeMap::new();
    let mut identity_home = None;
    for (number, secrets) in secrets.iter().enumerate() {
        let name: Region = region_name(number).parse().ok()?;
        let role = match secrets.root {
            Some(_) => RegionRole::Data,
            None => RegionRole::Witness,
        };
        if role == RegionRole::Data {
            identity_home.get_or_insert_with(|| name.clone());
        }
        let voter = Voter {
            incarnation: secrets.incarnation,
            verifying_key: secrets.signing.verifying(),
            role,
        };
        voters.insert(name, voter);
    }
    let region = region_name(own.region);
    let member = |node| {
        let peer = Peer {
            cluster: format!("{region}-{node}"),
            api: "-".to_owned(),
            ..Peer::default()
        };
        (node, peer)
    };
    Some(EngineConfig {
        deployment,
        region: region.parse().ok()?,
        node: own.node,
        incarnation: secrets.get(own.region)?.incarnation,
        bootstrap: own.node == 1,
        members: (1..=*nodes.get(own.region)?).map(member).collect(),
        directory: Directory::first(voters),
        identity_home,
        // A simulated node has its root key from the start, so it never waits for one.
        has_root_key: false,
        release: Release::present(),
        clock: RegionClock::Real,
    })
}
