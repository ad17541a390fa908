//! The faults that a drill has caused and not yet mended, and the times of all. Book-keeping only;
//! carries nothing out.

use kms_types::Region;
use meridian_local::{
    call_fault::{CallFault, Outcome, Selection},
    fault::{Fault, FaultRecord},
    layout::{Cluster, RegionPlan},
    links::LinkFault,
    node_fault::NodeFault,
    node_key::NodeKey,
    report::Report,
};
use std::collections::{BTreeMap, BTreeSet};

use crate::timeline::FaultWindow;

/// Faults that one step ends share their end, although the supervisor's times differ this much.
const SAME_END_MS: u64 = 250;

/// What is wrong with a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ill {
    /// It does not run.
    Down,
    /// It is frozen.
    Frozen,
}

/// The two ends of a link, in the order of their names; a Region twice for what is between its own
/// nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link(Region, Region);

impl Link {
    /// The link between two Regions, whichever is named first.
    pub fn between(a: &Region, b: &Region) -> Self {
        if a <= b {
            Self(a.clone(), b.clone())
        } else {
            Self(b.clone(), a.clone())
        }
    }
}

/// The faults of one drill.
#[derive(Debug, Default)]
pub struct InForce {
    windows: Vec<FaultWindow>,
    nodes: BTreeMap<NodeKey, (Ill, usize)>,
    /// Full or hung.
    bad_disks: BTreeSet<NodeKey>,
    cut: BTreeSet<Link>,
    /// The links of `cut` that are cut for every node.
    fully_cut: BTreeSet<Link>,
}

impl InForce {
    /// From now on these nodes are ill.
    pub fn nodes(&mut self, what: String, nodes: &[NodeKey], ill: Ill, at_ms: u64) {
        // A node that was ill before belongs to the new fault from now on. The old one is over if
        // it has nobody left, which is what `close_unused` looks for.
        let window = self.open(what, at_ms);
        for node in nodes {
            self.nodes.insert(node.clone(), (ill, window));
        }
        self.close_unused(at_ms);
    }

    /// These nodes are mended.
    pub fn mended(&mut self, nodes: &[NodeKey], at_ms: u64) {
        for node in nodes {
            self.nodes.remove(node);
        }
        self.close_unused(at_ms);
    }

    /// The supervisor has injected a fault. It tells [`Self::update`] when that ends.
    pub fn injected(&mut self, what: String, record: FaultRecord, from_ms: u64) {
        self.windows.push(FaultWindow {
            what,
            from_ms,
            to_ms: None,
            fault: Some(record),
        });
    }

    /// Takes over what the supervisor says. Faults that have just ended did so at `at_ms`.
    pub fn update(&mut self, records: &[FaultRecord], report: &Report, at_ms: u64) {
        for window in self.windows.iter_mut().filter(|it| it.to_ms.is_none()) {
            let Some(fault) = &mut window.fault else {
                continue;
            };
            match records.iter().find(|it| it.id == fault.id) {
                Some(record) => *fault = record.clone(),
                None => fault.active = false,
            }
            let ended_ms = window.from_ms + fault.lasted_ms;
            let is_earlier = ended_ms + SAME_END_MS < at_ms;
            window.to_ms = (!fault.active).then_some(if is_earlier { ended_ms } else { at_ms });
        }
        let bad = report
            .nodes()
            .filter(|(_, node)| node.disk_full || node.slow_disk == Some(NodeFault::DiskHang));
        self.bad_disks = bad
            .map(|(region, node)| NodeKey::new(&region.name, node.id))
            .collect();
        let region = |name: &str| name.split('/').next()?.parse().ok();
        let cut = report
            .links
            .iter()
            .filter(|link| link.fault == LinkFault::Partition);
        let whole = cut
            .clone()
            .filter(|link| !link.from.contains('/') && !link.to.contains('/'));
        self.fully_cut = whole
            .filter_map(|link| Some(Link::between(&region(&link.from)?, &region(&link.to)?)))
            .collect();
        let cut =
            cut.filter_map(|link| Some(Link::between(&region(&link.from)?, &region(&link.to)?)));
        self.cut = cut.filter(|link| link.0 != link.1).collect();
    }

    fn open(&mut self, what: String, at_ms: u64) -> usize {
        self.windows.push(FaultWindow {
            what,
            from_ms: at_ms,
            ..FaultWindow::default()
        });
        self.windows.len() - 1
    }

    fn close_unused(&mut self, at_ms: u64) {
        let used: BTreeSet<usize> = self.nodes.values().map(|(_, window)| *window).collect();
        for (number, window) in self.windows.iter_mut().enumerate() {
            if window.fault.is_none() && !used.contains(&number) {
                window.to_ms.get_or_insert(at_ms);
            }
        }
    }

    /// The nodes that are ill in this way.
    pub fn ill(&self, ill: Ill) -> Vec<NodeKey> {
        self.nodes
            .iter()
            .filter(|(_, (is, _))| *is == ill)
            .map(|(node, _)| node.clone())
            .collect()
    }

    /// True if the node is neither down nor frozen, and can write.
    pub fn is_well(&self, node: &NodeKey) -> bool {
        !self.nodes.contains_key(node) && !self.bad_disks.contains(node)
    }

    /// The Regions without any node that is well.
    pub fn away(&self, cluster: &Cluster) -> BTreeSet<Region> {
        let well: BTreeSet<&Region> = cluster
            .regions
            .iter()
            .filter(|region| {
                region.nodes.iter().any(|node| {
                    self.is_well(&NodeKey {
                        region: region.name.clone(),
                        id: node.id,
                    })
                })
            })
            .map(|region| &region.name)
            .collect();
        cluster
            .regions
            .iter()
            .map(|region| &region.name)
            .filter(|name| !well.contains(name))
            .cloned()
            .collect()
    }

    /// Returns since when a Region cannot act as a primary: it has lost its quorum, reaches no
    /// majority of Regions, or fails every request.
    pub fn unavailable_since(&self, plan: &RegionPlan, cluster: &Cluster) -> Option<u64> {
        let region = &plan.name;
        let nodes = plan.nodes.iter().map(|node| NodeKey::new(region, node.id));
        let has_quorum = nodes.filter(|node| self.is_well(node)).count() * 2 > plan.nodes.len();
        let links = cluster
            .regions
            .iter()
            .map(|it| Link::between(region, &it.name));
        let reachable = links.filter(|link| !self.fully_cut.contains(link)).count();
        let has_majority = reachable * 2 > cluster.regions.len();
        let open = self
            .windows
            .iter()
            .enumerate()
            .filter(|(_, it)| it.to_ms.is_none());
        let causes =
            open.filter(
                |(number, window)| match window.fault.as_ref().map(|it| &it.fault) {
                    None => {
                        let mut ill = self.nodes.iter();
                        !has_quorum
                            && ill.any(|(node, (_, of))| node.region == *region && of == number)
                    }
                    Some(Fault::Node { nodes, .. } | Fault::Process { nodes, .. }) => {
                        !has_quorum && nodes.iter().any(|node| node.region == *region)
                    }
                    Some(Fault::Link { fault, .. }) => {
                        !has_majority && *fault == LinkFault::Partition
                    }
                    Some(Fault::Call(fault)) => fails_every_request(fault, region),
                },
            );
        causes.map(|(_, window)| window.from_ms).max()
    }

    /// The links between Regions over which nothing arrives, at least in one direction or between
    /// some nodes.
    pub fn cut(&self) -> BTreeSet<Link> {
        self.cut.clone()
    }

    /// True if some link is bad, some node has a flaw, or calls fail: what the supervisor's `heal`
    /// ends.
    pub fn any_to_heal(&self) -> bool {
        self.windows
            .iter()
            .any(|it| it.fault.is_some() && it.to_ms.is_none())
    }

    /// True if something is in force.
    pub fn any(&self) -> bool {
        !self.nodes.is_empty() || self.any_to_heal()
    }

    /// The last fault that began before `at_ms`.
    pub fn last_before(&self, at_ms: u64) -> Option<&FaultWindow> {
        self.windows.iter().rfind(|fault| fault.from_ms <= at_ms)
    }

    /// When the last fault ended, if none is in force.
    pub fn mended_ms(&self) -> Option<u64> {
        if self.any() {
            None
        } else {
            self.windows.iter().filter_map(|window| window.to_ms).max()
        }
    }

    /// Every fault with its time.
    pub fn windows(&self) -> &[FaultWindow] {
        &self.windows
    }
}

fn fails_every_request(fault: &CallFault, region: &Region) -> bool {
    let whole_regions = Selection {
        regions: fault.calls.regions.clone(),
        services: fault.calls.services.clone(),
        ..Selection::default()
    };
    matches!(
        fault.outcome,
        Outcome::Error { .. } | Outcome::Disconnect | Outcome::Silence
    ) && fault.share_ppm == 1_000_000
        && fault.calls == whole_regions
        && (fault.calls.services.is_empty() || fault.calls.services.iter().any(|it| it == "kms"))
        && fault.calls.regions.contains(region)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64) -> NodeKey {
        NodeKey {
            region: "us-east-1".parse().unwrap(),
            id,
        }
    }

    #[test]
    fn window_ends_when_its_last_node_is_mended() {
        let mut faults = InForce::default();
        faults.nodes("kill".into(), &[node(1), node(2)], Ill::Down, 10);
        faults.mended(&[node(1)], 20);
        assert_eq!(
            (faults.windows()[0].to_ms, faults.mended_ms()),
            (None, None)
        );
        faults.mended(&[node(2)], 30);
        assert_eq!(
            (faults.windows()[0].to_ms, faults.mended_ms()),
            (Some(30), Some(30))
        );
    }

    #[test]
    fn node_that_is_killed_while_frozen_is_down() {
        let mut faults = InForce::default();
        faults.nodes("pause".into(), &[node(1)], Ill::Frozen, 10);
        faults.nodes("kill".into(), &[node(1)], Ill::Down, 20);
        assert_eq!(
            (faults.ill(Ill::Frozen), faults.ill(Ill::Down)),
            (vec![], vec![node(1)])
        );
        assert_eq!(faults.windows()[0].to_ms, Some(20));
    }

    #[test]
    fn a_fault_ends_when_the_supervisor_says_so_and_a_region_is_not_cut_off_from_itself() {
        use serde_json::{from_value, json};
        let record = |id: u64, active: bool, lasted_ms: u64| -> FaultRecord {
            from_value(json!({
                "id": id, "seed": 0, "kind": "node", "fault": "disk-full", "nodes": [],
                "description": "", "active": active, "lasted_ms": lasted_ms, "age_ms": 0,
            }))
            .unwrap()
        };
        let cut =
            |to| json!({ "fault": "partition", "from": "us-east-1/1", "to": to, "way": "both" });
        let report: Report = from_value(json!({
            "pid": 1, "data_dir": "", "endpoint": "", "regions": [],
            "calls": [], "clients": [], "processes": 0,
            "deployment": "1234abcd-12ab-44cd-96ef-1234567890ab",
            "links": [cut("us-east-1"), cut("eu-west-1/2")],
        }))
        .unwrap();
        let mut faults = InForce::default();
        (1..=3).for_each(|id| faults.injected(String::new(), record(id, true, 0), 1_000));
        let now = [
            record(1, false, 2_000),
            record(2, false, 7_990),
            record(3, true, 8_000),
        ];
        faults.update(&now, &report, 9_000);
        let ends = Vec::from_iter(faults.windows().iter().map(|it| it.to_ms));
        assert_eq!(ends, [Some(3_000), Some(9_000), None]);
        assert!(faults.any_to_heal() && faults.cut().len() == 1);
    }
}
