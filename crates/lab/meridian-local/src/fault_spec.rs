//! Faults as users write them, with targets by name. `meridian local` takes its fault commands from
//! here, and the control API its fields.

mod examples;

use clap::{Args, Subcommand};
use kms_types::Region;

use crate::{
    call_fault::{CallFault, ConsistencyOptions, FailCallsOptions},
    error::{Error, RequestError},
    fault::{Action, Fault},
    faults,
    layout::{Cluster, DataDir},
    links::{BitRate, Latency, LinkFault, Share, Way},
    node_fault::{NodeFault, Skew},
    regions::add_if_missing,
    snapshot::lock_layout,
    target::Side,
};

/// A fault whose targets are not resolved yet.
#[derive(Debug, Subcommand)]
pub(crate) enum FaultSpec {
    /// Kill nodes with SIGKILL; they stay down until `start`.
    #[command(after_help = examples::PROCESS)]
    Kill(ProcessArgs),
    /// Stop nodes gracefully with SIGTERM; they stay down until `start`.
    #[command(after_help = examples::PROCESS)]
    Stop(ProcessArgs),
    /// Freeze nodes with SIGSTOP.
    #[command(after_help = examples::PROCESS)]
    Pause(ProcessArgs),
    /// Resume paused nodes.
    #[command(after_help = examples::PROCESS)]
    Resume(ProcessArgs),
    /// Start nodes that are down.
    #[command(after_help = examples::PROCESS)]
    Start(ProcessArgs),
    /// Block all traffic between two sides.
    #[command(after_help = examples::PARTITION)]
    Partition(LinkArgs),
    /// Partition Regions or nodes from the rest of the cluster.
    #[command(after_help = examples::ISOLATE)]
    Isolate(NodeArgs),
    /// Add latency between two sides.
    #[command(after_help = examples::DELAY)]
    Delay {
        #[command(flatten)]
        link: LinkArgs,
        /// The delay in each direction, such as `80ms`. `0ms` removes it.
        delay: Latency,
        /// Vary the delay at random by up to this duration.
        #[arg(long, value_name = "TIME", default_value = "0ms")]
        jitter: Latency,
        /// The seed of the random choices [default: random, and listed].
        #[arg(long, value_name = "NUMBER")]
        seed: Option<u64>,
    },
    /// Add packet loss between two sides.
    #[command(after_help = examples::LOSS)]
    Loss {
        #[command(flatten)]
        link: LinkArgs,
        /// The percentage of segments lost on each transmission, such as `5%`. `0%` removes it.
        #[arg(value_name = "LOSS")]
        share: Share,
        /// The seed of the random choices [default: random, and listed].
        #[arg(long, value_name = "NUMBER")]
        seed: Option<u64>,
    },
    /// Limit the bandwidth between two sides.
    #[command(after_help = examples::RATE)]
    Rate {
        #[command(flatten)]
        link: LinkArgs,
        /// The bandwidth per second in each direction, shared by all connections, such as `1mbit`.
        rate: BitRate,
    },
    /// Delay the replication of key material, to prolong `Creating` and `Updating`.
    #[command(after_help = examples::SLOW_REPLICATION)]
    SlowReplication {
        #[command(flatten)]
        link: LinkArgs,
        /// The delay before key material is installed or a Region becomes a key's primary, such as
        /// `20s`. `0s` removes it.
        delay: Latency,
    },
    /// Simulate full disks: none of the nodes' files can grow.
    #[command(after_help = examples::DISK)]
    DiskFull(NodeArgs),
    /// Simulate slow disks: writes to the Raft and audit logs take longer.
    #[command(after_help = examples::DISK)]
    DiskSlow {
        #[command(flatten)]
        nodes: NodeArgs,
        /// The added time, such as `150ms`. `0ms` removes it.
        delay: Latency,
    },
    /// Simulate hung disks: no write to the Raft log or the audit log returns.
    #[command(after_help = examples::DISK)]
    DiskHang(NodeArgs),
    /// Undo `disk-full`, `disk-slow` and `disk-hang`.
    #[command(after_help = examples::DISK)]
    DiskFree(NodeArgs),
    /// Skew the clocks of nodes.
    #[command(after_help = examples::SKEW)]
    Skew {
        #[command(flatten)]
        nodes: NodeArgs,
        /// The offset from this machine's clock, such as `+90s` or `-5m`. `0` removes it.
        #[arg(allow_hyphen_values = true, value_name = "SKEW")]
        offset: Skew,
    },
    /// Inject errors, delays or lost responses into client requests.
    #[command(after_help = examples::FAIL_CALLS)]
    FailCalls(FailCallsOptions<Region>),
    /// Hide recent changes from client requests, as AWS may.
    #[command(after_help = examples::CONSISTENCY)]
    EventualConsistency(ConsistencyOptions<Region>),
}

#[derive(Debug, Args)]
pub(crate) struct ProcessArgs {
    /// The nodes: `eu-west-1`, `eu-west-1/2` or `eu-west-1/leader`, or several separated by commas.
    target: Side,
}

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// The nodes: `eu-west-1`, `eu-west-1/2` or `eu-west-1/leader`, or several separated by commas.
    #[arg(value_name = "SIDE")]
    pub(crate) target: Side,
}

#[derive(Debug, Args)]
pub(crate) struct LinkArgs {
    /// The first side: `eu-west-1`, `eu-west-1/2`, `eu-west-1/leader`, or several separated by
    /// commas.
    #[arg(value_name = "A")]
    pub(crate) from: Side,
    /// The other side.
    #[arg(value_name = "B")]
    pub(crate) to: Side,
    /// Only from the first side to the second.
    #[arg(long)]
    one_way: bool,
}

/// Why a specification gives no fault.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResolveError {
    #[error("{0}")]
    Usage(String),
    #[error(transparent)]
    Cluster(#[from] Error),
}

impl FaultSpec {
    /// Finds the nodes that the targets mean in the running cluster.
    pub(crate) async fn resolve(&self, dir: &DataDir) -> Result<Fault, ResolveError> {
        let nodes = async |side: &Side| {
            add_regions(dir, side.0.iter().map(|it| &it.region)).await?;
            faults::nodes(dir, &Cluster::open(dir)?, side).await
        };
        let process = |action, nodes| Fault::Process { action, nodes };
        let node = |fault, nodes| Fault::Node { fault, nodes };
        let call = |fault: Result<CallFault, String>| {
            fault
                .map(|it| Fault::Call(it.into()))
                .map_err(ResolveError::Usage)
        };
        Ok(match self {
            Self::Kill(it) => process(Action::Kill, nodes(&it.target).await?),
            Self::Stop(it) => process(Action::Stop, nodes(&it.target).await?),
            Self::Pause(it) => process(Action::Pause, nodes(&it.target).await?),
            Self::Resume(it) => process(Action::Resume, nodes(&it.target).await?),
            Self::Start(it) => process(Action::Start, nodes(&it.target).await?),
            Self::Isolate(it) => faults::isolation(&Cluster::open(dir)?, nodes(&it.target).await?)?,
            Self::Partition(link) => link.resolve(dir, LinkFault::Partition).await?,
            Self::Delay {
                link,
                delay,
                jitter,
                ..
            } => {
                let fault = LinkFault::Delay {
                    delay_us: delay.us,
                    jitter_us: jitter.us,
                };
                link.resolve(dir, fault).await?
            }
            Self::Loss { link, share, .. } => {
                link.resolve(dir, LinkFault::Loss { ppm: share.ppm })
                    .await?
            }
            Self::Rate { link, rate } => {
                let bits_per_s = rate.bits_per_s;
                link.resolve(dir, LinkFault::Rate { bits_per_s }).await?
            }
            Self::SlowReplication { link, delay } => {
                link.resolve(dir, LinkFault::SlowReplication { delay_us: delay.us })
                    .await?
            }
            Self::DiskFull(it) => node(NodeFault::DiskFull, nodes(&it.target).await?),
            Self::DiskHang(it) => node(NodeFault::DiskHang, nodes(&it.target).await?),
            Self::DiskFree(it) => node(NodeFault::DiskFree, nodes(&it.target).await?),
            Self::DiskSlow { nodes: it, delay } => {
                let delay_ms = delay.us.div_ceil(1_000);
                node(NodeFault::DiskSlow { delay_ms }, nodes(&it.target).await?)
            }
            Self::Skew { nodes: it, offset } => node(
                NodeFault::Skew { skew_ms: offset.ms },
                nodes(&it.target).await?,
            ),
            Self::FailCalls(it) => call(it.to_fault(it.regions.clone()))?,
            Self::EventualConsistency(it) => call(it.to_fault(it.regions.clone()))?,
        })
    }

    pub(crate) fn seed(&self) -> Option<u64> {
        match self {
            Self::Delay { seed, .. } | Self::Loss { seed, .. } => *seed,
            Self::FailCalls(options) => options.seed,
            _ => None,
        }
    }
}

impl LinkArgs {
    async fn resolve(&self, dir: &DataDir, fault: LinkFault) -> Result<Fault, Error> {
        fault.check().map_err(RequestError::from)?;
        add_regions(
            dir,
            self.from.0.iter().chain(&self.to.0).map(|it| &it.region),
        )
        .await?;
        Ok(Fault::Link {
            fault,
            sides: faults::resolve(dir, &self.from, &self.to).await?,
            way: if self.one_way { Way::OneWay } else { Way::Both },
        })
    }
}

/// An emulator seems to have all Regions, so a fault must not depend on which have been used.
async fn add_regions(dir: &DataDir, regions: impl Iterator<Item = &Region>) -> Result<(), Error> {
    let cluster = Cluster::open(dir)?;
    for region in regions.filter(|it| cluster.serving.emulates && cluster.region(it).is_none()) {
        let _lock = lock_layout(dir).await?;
        add_if_missing(dir, region).await?;
    }
    Ok(())
}
