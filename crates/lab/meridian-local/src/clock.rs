//! Region time of every Region, and moving it forward so that rotations, deletions and expiries
//! happen now. Only local clusters have a clock that moves; every node refuses it otherwise
//! ([ADR 0008](../../../../docs/adr/0008-virtual-clock.md)).

use futures::future::join_all;
use kms_admin::{
    AdminError, OperatorError,
    admin_messages::{self as messages, cost_request::Command},
    operator::Operator,
};
use kms_os::{error::explain, span::Span};
use kms_types::{Region, Timestamp};
use serde::Serialize;
use std::time::{Duration, Instant};

use crate::{
    control,
    error::Error,
    layout::{Cluster, DataDir, RegionPlan},
    operator::LocalOperator,
    protocol::Request,
};

/// How often Regions are asked while something is waited for.
const POLL: Duration = Duration::from_millis(200);

/// One Region's time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RegionTime {
    /// The Region.
    pub region: String,
    /// Its time, as RFC 3339.
    pub time: String,
    /// Its time, in milliseconds since the epoch.
    pub time_ms: u64,
    /// How far it is ahead of the nodes' clocks, in milliseconds.
    pub offset_ms: u64,
    /// Keys with a rotation or deletion that is due and has not happened.
    pub due: u64,
    /// Keys about which the Regions have not finished agreeing.
    pub under_way: u64,
}

impl RegionTime {
    fn has_settled(&self) -> bool {
        self.due == 0 && self.under_way == 0
    }

    /// The same for a person.
    pub fn line(&self) -> String {
        let state = match (self.due, self.under_way) {
            (0, 0) => String::new(),
            (due, 0) => format!("  {due} due"),
            (0, under_way) => format!("  {under_way} under way"),
            (due, under_way) => format!("  {due} due, {under_way} under way"),
        };
        format!(
            "{:<16} {}  {} ahead{state}",
            self.region,
            self.time,
            Span::from_ms(self.offset_ms)
        )
    }
}

impl From<messages::ClockReply> for RegionTime {
    fn from(reply: messages::ClockReply) -> Self {
        Self {
            region: reply.region,
            time: Timestamp::from_millis(reply.region_time_ms).to_rfc3339(),
            time_ms: reply.region_time_ms,
            offset_ms: reply.offset_ms,
            due: reply.due,
            under_way: reply.under_way,
        }
    }
}

/// Moves the time of every Region of a running cluster forward by `by`, in one step, and waits
/// until what fell due has happened.
pub async fn move_forward(dir: &DataDir, by: Span, wait: Duration) -> Result<(), Error> {
    let clocks = Clocks::open(dir)?;
    // From where the Region is that is ahead most: a clock never goes back (ADR 0008).
    let start_ms = furthest(&clocks.show().await?);
    let to_ms = start_ms.saturating_add(by.as_ms());
    clocks.advance_to(to_ms, wait, &mut |_| {}).await.map(drop)
}

/// Brings a Region that came in level with the others. Those that do not answer are not waited for.
pub async fn catch_up(dir: &DataDir, newcomer: &RegionPlan) -> Result<(), Error> {
    let clocks = Clocks::open(dir)?;
    let others = clocks
        .cluster
        .regions
        .iter()
        .filter(|region| region.name != newcomer.name);
    let times = join_all(others.map(|region| clocks.ask(region, None))).await;
    match times.into_iter().flatten().map(|time| time.offset_ms).max() {
        // Nobody's clock was ever moved, and neither is the newcomer's.
        None | Some(0) => Ok(()),
        Some(offset_ms) => clocks.ask(newcomer, Some(offset_ms)).await.map(drop),
    }
}

/// How far the Region is ahead that is ahead most: the clocks of all move from there, so that they
/// stay together.
pub fn furthest(times: &[RegionTime]) -> u64 {
    times.iter().map(|time| time.offset_ms).max().unwrap_or(0)
}

/// The clocks of a running local cluster.
pub struct Clocks {
    operator: Operator,
    cluster: Cluster,
    dir: DataDir,
}

impl Clocks {
    /// Those of the cluster in `dir`.
    pub fn open(dir: &DataDir) -> Result<Self, Error> {
        Ok(Self {
            cluster: Cluster::open(dir)?,
            operator: Operator::of_cluster(dir)?,
            dir: dir.clone(),
        })
    }

    /// Every Region's time; an error if one does not answer.
    pub async fn show(&self) -> Result<Vec<RegionTime>, Error> {
        let asked = self
            .cluster
            .regions
            .iter()
            .map(|region| self.ask(region, None));
        join_all(asked).await.into_iter().collect()
    }

    /// Moves every Region to `offset_ms`, then waits until all that fell due has happened
    /// everywhere. `progress` sees the times again and again meanwhile.
    pub async fn advance_to(
        &self,
        offset_ms: u64,
        wait: Duration,
        progress: &mut (dyn FnMut(&[RegionTime]) + Send),
    ) -> Result<Vec<RegionTime>, Error> {
        // The time that is skipped counts towards a resource's delay only if its service has
        // noticed the stop, or the end of it, before.
        if self.cluster.serving.services.is_some() {
            let regions = self
                .cluster
                .data_regions()
                .map(|it| it.name.clone())
                .collect();
            if let Err(error) =
                control::request(&self.dir, &Request::CheckServiceKeys { regions }).await
            {
                kms_os::say_err!("warning: cannot check the keys of tables and databases: {error}");
            }
        }
        let asked = self
            .cluster
            .regions
            .iter()
            // The offset is absolute, so that asking again is harmless: if one Region fails here,
            // the next attempt finds the others where they are to be.
            .map(|region| self.ask(region, Some(offset_ms)));
        let moved: Vec<RegionTime> = join_all(asked)
            .await
            .into_iter()
            .collect::<Result<_, _>>()?;
        progress(&moved);
        let until = Instant::now() + wait;
        let mut settled_before = false;
        loop {
            tokio::time::sleep(POLL).await;
            let times = self.show().await?;
            progress(&times);
            // Twice in a row: what one Region finishes may be the beginning of another's work.
            let settled = times.iter().all(RegionTime::has_settled);
            if settled && settled_before {
                return Ok(times);
            }
            settled_before = settled;
            if Instant::now() > until {
                let lines: Vec<String> = times.iter().map(RegionTime::line).collect();
                let late = OperatorError::NotSettled {
                    seconds: wait.as_secs(),
                    regions: lines.join("\n"),
                };
                return Err(late.into());
            }
        }
    }

    /// What is lost when every Region's time moves to `offset_ms`.
    pub async fn losses(&self, offset_ms: u64) -> Result<Vec<String>, Error> {
        let mut losses = Vec::new();
        for region in self.cluster.data_regions() {
            let request = messages::AdvanceClockRequest {
                offset_ms,
                ..messages::AdvanceClockRequest::default()
            };
            let command = Some(Command::AdvanceClock(request));
            let mut leader = self.operator.connect_leader(region).await?;
            let cost = leader.cost(messages::CostRequest { command }).await;
            losses.extend(cost.map_err(OperatorError::Refused)?.losses);
        }
        Ok(losses)
    }

    /// Asks the Region's nodes in turn until one answers: any of them can speak for the Region.
    async fn ask(&self, region: &RegionPlan, offset_ms: Option<u64>) -> Result<RegionTime, Error> {
        let mut last = OperatorError::NoNode(region.name.clone());
        for node in &region.nodes {
            let address = node.cluster().to_string();
            let answer = self.ask_node(&region.name, &address, offset_ms).await;
            let error = match answer {
                Ok(time) => return Ok(time),
                Err(error) => error,
            };
            // A refusal is the Region's; only of an unreachable node another can be asked instead.
            let is_away = matches!(error, AdminError::Unavailable(_));
            let region = region.name.clone();
            last = OperatorError::Region { region, error };
            if !is_away {
                break;
            }
        }
        Err(last.into())
    }

    async fn ask_node(
        &self,
        region: &Region,
        address: &str,
        offset_ms: Option<u64>,
    ) -> Result<RegionTime, AdminError> {
        // `ask` goes on to the next node after this error, and only after this one.
        let unreachable =
            |error: kms_admin::OperatorError| AdminError::Unavailable(explain(&error));
        let mut client = self.operator.connect(address).await.map_err(unreachable)?;
        let reply = match offset_ms {
            Some(offset_ms) => {
                let request = messages::AdvanceClockRequest {
                    offset_ms,
                    // A person has confirmed it for the whole cluster, or a drill is written so.
                    confirmation: region.to_string(),
                };
                client.advance_clock(request).await?
            }
            None => client.clock(messages::ClockRequest {}).await?,
        };
        Ok(reply.into())
    }
}
