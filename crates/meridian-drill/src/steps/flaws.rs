//! Steps on nodes that go on running: full disks and wrong clocks; and on calls to them.

use meridian_local::{
    call_fault::{CallFault, Moment, Outcome, Selection},
    control,
    links::Share,
    node_fault::NodeFault,
    node_key::NodeKey,
    protocol::Request,
};

use crate::{
    context::Context,
    definition::{Aim, FailCalls, SkewClock},
    error::{Error, StepError},
    in_force::Flaw,
};

impl Context<'_> {
    /// A node that has to write from now on ends; it is not waited for.
    pub(super) async fn disk_full(&mut self, aim: &Aim) -> Result<(), Error> {
        let nodes = self.nodes(aim).await?;
        self.disturbance_begins();
        let what = format!("{}: disk full", self.named(&nodes));
        let at_ms = self.observer.event(what.clone());
        self.flaw(NodeFault::DiskFull, &nodes).await?;
        self.faults.flawed(what, &nodes, Flaw::DiskFull, at_ms);
        Ok(())
    }

    /// Ends when every one of the nodes serves.
    pub(super) async fn disk_free(&mut self, aim: &Aim) -> Result<(), Error> {
        let meant = self.resolve(aim).await?;
        let full = self.faults.with(Flaw::DiskFull);
        // Who leads now is no matter: the one that led is meant.
        let of_region = |node: &NodeKey| meant.iter().any(|other| other.region == node.region);
        let chosen = |node: &NodeKey| meant.contains(node) || (aim.is_leader() && of_region(node));
        let nodes: Vec<NodeKey> = full.into_iter().filter(chosen).collect();
        if nodes.is_empty() {
            return Err(StepError::NoFullDisk(aim.clone()).into());
        }
        let at_ms = self
            .observer
            .event(format!("{}: disk space freed", self.named(&nodes)));
        self.flaw(NodeFault::DiskFree, &nodes).await?;
        for node in &nodes {
            self.ready(node).await?;
        }
        self.faults.cured(
            |node, flaw| flaw == Flaw::DiskFull && nodes.contains(node),
            at_ms,
        );
        Ok(())
    }

    pub(super) async fn fail_calls(&mut self, wanted: &FailCalls) -> Result<(), Error> {
        let region = wanted.region.as_ref().map(|place| self.region(place));
        let delay_us = wanted.delay.map(|delay| delay.as_ms().saturating_mul(1000));
        let fault = CallFault {
            outcome: match (&wanted.error, delay_us) {
                (Some(code), _) => Outcome::Error { code: code.clone() },
                (None, Some(delay_us)) => Outcome::Delay { delay_us },
                (None, None) => Outcome::Disconnect,
            },
            moment: match wanted.after {
                true => Moment::After,
                false => Moment::Before,
            },
            calls: Selection {
                services: wanted.services(),
                operations: wanted.operations.clone(),
                regions: region.transpose()?.into_iter().collect(),
                ..Selection::default()
            },
            share_ppm: wanted.share.map_or(Share::ALL, |share| share.0).ppm,
            skip: None,
            times: None,
            for_ms: None,
        };
        self.disturbance_begins();
        let what = fault.to_string();
        let at_ms = self.observer.event(what.clone());
        control::request(self.environment.dir()?, &Request::FailCalls { fault }).await?;
        self.faults.calls_fail(what, at_ms);
        Ok(())
    }

    pub(super) async fn skew(&mut self, wanted: &SkewClock) -> Result<(), Error> {
        let nodes = self.nodes(&wanted.of).await?;
        let skew = wanted.by.0;
        let what = match skew.ms {
            0 => format!("{}: clock corrected", self.named(&nodes)),
            _ => format!("{}: clock {skew}", self.named(&nodes)),
        };
        if skew.ms != 0 {
            self.disturbance_begins();
        }
        let at_ms = self.observer.event(what.clone());
        self.flaw(NodeFault::Skew { skew_ms: skew.ms }, &nodes)
            .await?;
        match skew.ms {
            0 => self.faults.cured(
                |node, flaw| flaw == Flaw::Skewed && nodes.contains(node),
                at_ms,
            ),
            _ => self.faults.flawed(what, &nodes, Flaw::Skewed, at_ms),
        }
        Ok(())
    }

    pub(super) async fn flaw(&self, fault: NodeFault, nodes: &[NodeKey]) -> Result<(), Error> {
        let request = Request::Node {
            fault,
            nodes: nodes.to_vec(),
        };
        control::request(self.environment.dir()?, &request).await?;
        Ok(())
    }
}
