//! `replace-node`: a node's disk is lost; a new node with a new number takes its place, by the
//! operators' commands, while clients go on.

use kms_admin::{AdminClient, confirm::ConfirmArgs};
use kms_os::{error::explain, system::OsEntropy};
use kms_procedures::{ChangeReport, ProcedureError, Remainder, membership::Membership};
use kms_types::Region;
use meridian_local::{
    control,
    error::io_error,
    generate::{certificate, free_node},
    layout::{NodePlan, RegionPlan},
    node_key::NodeKey,
    operator::LocalOperator,
    probe::Probe,
    protocol::{Action, Request},
    regions::ended,
};
use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    callers::Callers,
    context::Context,
    definition::Aim,
    error::{Error, StepError},
    in_force::Ill,
    verify::sweep,
};

const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

impl Context<'_> {
    pub(super) async fn replace_node(&mut self, aim: &Aim, is_stolen: bool) -> Result<(), Error> {
        let nodes = self.nodes(aim).await?;
        let [old] = nodes.as_slice() else {
            return Err(StepError::OneNodeOnly.into());
        };
        self.lose_disk(old).await?;
        if is_stolen {
            self.lock_out(old).await?;
        }
        let (new, plan) = self.equip(old)?;
        let mut region = self.plan_of(&old.region)?;
        region.nodes.push(plan.clone());
        self.set_region(&region).await?;
        self.observer
            .event(format!("{new} starts with an empty disk, replacing {old}"));
        self.change_members(old, &plan, is_stolen).await?;
        region.nodes.retain(|node| node.id != old.id);
        self.serves_in_place_of(old, &new, &plan).await?;
        // Last: until here the old node's address was looked up in the plan.
        self.set_region(&region).await
    }

    /// Kills the node and deletes its data: a disk that is gone.
    async fn lose_disk(&mut self, node: &NodeKey) -> Result<(), Error> {
        self.disturbance_begins();
        let at_ms = self
            .observer
            .event(format!("{node} is killed, and its disk is gone"));
        self.act(Action::Kill, std::slice::from_ref(node)).await?;
        self.faults.nodes(
            format!("{node}: disk lost"),
            std::slice::from_ref(node),
            Ill::Down,
            at_ms,
        );
        // Until probes have seen it the Region counts as whole.
        let _ = tokio::time::timeout(NOTICE_TIMEOUT, self.prober.broken(&node.region)).await;
        ended(self.environment.dir()?, std::slice::from_ref(node)).await?;
        let data = self.environment.dir()?.node(node).join("data");
        std::fs::remove_dir_all(&data).map_err(io_error("remove", &data))?;
        Ok(())
    }

    /// Gives the new node its number, ports and certificate.
    fn equip(&self, old: &NodeKey) -> Result<(NodeKey, NodePlan), Error> {
        let nodes = self.plan_of(&old.region)?.nodes;
        let last = nodes.iter().map(|node| node.id).max().unwrap_or(0);
        // Not the old one's number: its votes and its place in the log are not the new one's.
        let plan = free_node(last + 1, &mut OsEntropy)?;
        let new = NodeKey::new(&old.region, plan.id);
        certificate(self.environment.dir()?, &new)?;
        Ok((new, plan))
    }

    pub(super) fn plan_of(&self, region: &Region) -> Result<RegionPlan, Error> {
        let plan = self.environment.region(region);
        plan.ok_or_else(|| StepError::NoRegion(region.clone()).into())
    }

    /// The supervisor runs these nodes from now on, and the gateway routes to them.
    async fn set_region(&self, plan: &RegionPlan) -> Result<(), Error> {
        control::request(
            self.environment.dir()?,
            &Request::SetRegion { plan: plan.clone() },
        )
        .await?;
        self.environment.refresh()?;
        Ok(())
    }

    /// As docs/operate/nodes.md says: add, promote, then remove the dead one.
    async fn change_members(
        &self,
        old: &NodeKey,
        plan: &NodePlan,
        is_removed: bool,
    ) -> Result<(), Error> {
        let access = self.environment.access()?;
        let members = || Membership::new(&access, Some(&old.region));
        let note = |result: Result<ChangeReport, ProcedureError>| {
            let refused = |error: &dyn std::error::Error| StepError::MembersRefused {
                region: old.region.clone(),
                error: explain(error),
            };
            let report = result.map_err(|error| refused(&error))?;
            for step in &report.steps {
                self.observer.event(format!("{}: {step}", old.region));
            }
            Remainder::conclude(&report.remainders).map_err(|error| Error::from(refused(&error)))
        };
        // The new one first: with the dead one removed before, one more loss would stop the Region.
        note(members().add(plan.add_request(), true).await)?;
        match is_removed {
            true => Ok(()),
            false => note(members().remove(old.id, &ConfirmArgs::typed("")).await),
        }
    }

    pub(super) async fn region_leader(&self, region: &Region) -> Result<AdminClient, Error> {
        let operator = self.environment.operator()?;
        let plan = self.plan_of(region)?;
        let until = Instant::now() + LEADER_TIMEOUT;
        loop {
            match operator.connect_leader(&plan).await {
                Err(_) if Instant::now() < until => tokio::time::sleep(POLL).await,
                done => return Ok(done?),
            }
        }
    }

    /// The new node answers probes, and opens every ciphertext by itself.
    async fn serves_in_place_of(
        &mut self,
        old: &NodeKey,
        new: &NodeKey,
        plan: &NodePlan,
    ) -> Result<(), Error> {
        let probe = Probe::new();
        let until = Instant::now() + READY_TIMEOUT;
        while probe.ready(plan.api(), POLL * 5).await != Some(true) {
            if Instant::now() > until {
                let node = new.clone();
                let within = READY_TIMEOUT;
                return Err(StepError::NodeNotServing { node, within }.into());
            }
            tokio::time::sleep(POLL).await;
        }
        let old_api = self
            .environment
            .cluster()
            .nodes()
            .find(|(key, _)| key == old)
            .map(|(_, plan)| plan.api());
        if let Some(old_api) = old_api {
            self.prober.replace(&old.region, old_api, plan.api());
        }
        let at_ms = self.observer.event(format!("{new} serves"));
        self.faults.mended(std::slice::from_ref(old), at_ms);
        let endpoint = format!("http://{}", plan.api());
        let direct = Callers::new(
            &endpoint,
            std::slice::from_ref(&new.region),
            Arc::clone(&self.observer),
        );
        let found = sweep(
            &direct,
            self.observer.every_sealed(),
            std::slice::from_ref(&new.region),
        )
        .await;
        let fine = format!("{} ciphertexts", found.decrypts);
        self.findings.checks.none(
            format!("{new} opens every ciphertext by itself"),
            &found.failures,
            fine,
        );
        Ok(())
    }

    /// Deletes what `snapshot` steps put aside.
    pub(super) fn delete_snapshots(&self) {
        if let Ok(dir) = self.environment.dir() {
            let _ = std::fs::remove_dir_all(snapshots(dir.root()));
        }
    }
}

/// Where `snapshot` steps put their copies.
pub(super) fn snapshots(root: &Path) -> std::path::PathBuf {
    root.join("snapshots")
}
