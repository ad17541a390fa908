//! What can go wrong with a local cluster, one type per concern. Values only: each message is
//! written once, here.

use kms_admin::{ConfirmError, OperatorError};
use kms_os::error::{FileError, explain};
use kms_types::{NodeId, Region};
use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{links::rule::FaultError, node_key::NodeKey, round_trips::MatrixError};

/// Why something was not done to a local cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A check has failed or was skipped.
    #[error(transparent)]
    Check(#[from] kms_os::verdict::CheckError),
    /// The arguments of a command are invalid; the text says why.
    #[error("{0}")]
    Usage(String),
    /// A file, directory or port of this machine.
    #[error(transparent)]
    File(#[from] FileError),
    /// The shape that was asked for.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The cluster in a directory, and its processes.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// A request that does not fit the cluster.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// A Region that was to come in or go.
    #[error(transparent)]
    Region(#[from] RegionError),
    /// What nodes answer to operators.
    #[error(transparent)]
    Operator(#[from] OperatorError),
    /// An operator's procedure.
    #[error(transparent)]
    Procedure(#[from] kms_procedures::ProcedureError),
    /// Something would be lost, and nobody has accepted that.
    #[error(transparent)]
    Confirm(#[from] ConfirmError),
    /// Keys that a new cluster was to have.
    #[error(transparent)]
    Seed(#[from] SeedError),
    /// A snapshot that cannot be taken or restored.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The cleanup after a user's command failed; the text says why.
    #[error("{0}")]
    Cleanup(String),
    /// A signal ended it.
    #[error("interrupted")]
    Interrupted,
}

/// Why a cluster cannot be saved or reset.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// No snapshot was taken.
    #[error("the cluster has no snapshot; take one first, with `meridian local snapshot`")]
    Missing,
    /// A Region was removed, or has other nodes.
    #[error("`{0}` was removed or changed its nodes since the snapshot; take a new one")]
    RegionChanged(Region),
    /// A node is down or not ready.
    #[error("not every node serves; run `meridian local heal --all` before a snapshot")]
    NotServing,
    /// A killed node has not ended.
    #[error("the nodes have not stopped; start them again with `meridian local heal --all`")]
    NodesStay,
}

/// Keys of a file that are not there.
#[derive(Debug, thiserror::Error)]
pub enum SeedError {
    /// The file is no list of keys.
    #[error("`{}`: {text}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Where, and what is wrong.
        text: String,
    },
    /// A key that could not be found again.
    #[error("a key of the seed file has neither an id nor an alias")]
    Nameless,
    /// A call for a key failed.
    #[error("key `{name}` of the seed file: {error} After a refusal, correct or undo its entry.")]
    Call {
        /// Its id or alias.
        name: String,
        /// What the service says.
        error: kms_client::CallFailure,
    },
}

/// A cluster that cannot be as it was asked for.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    /// A flag that concerns the emulator is given without one.
    #[error("--strict, and --drop-in for a twin, need --services URL or --emulator COMMAND")]
    NoEmulator,
    /// No other machine could use `--drop-in-remote`.
    #[error("--drop-in-remote needs an address that other machines reach: add --listen 0.0.0.0")]
    RemoteOnLoopback,
    /// A variable of `local emulate` cannot be honoured.
    #[error("cannot use {name}=`{}`: {reason}", kms_os::table::escape_text(.value))]
    Variable {
        /// Its name.
        name: &'static str,
        /// The beginning of its value.
        value: String,
        /// What to write instead.
        reason: String,
    },
    /// A Region cannot be added on demand.
    #[error(
        "the identity home {0} is down; start it, or name the new Region in --regions or, for \
         `local emulate`, in MERIDIAN_REGIONS"
    )]
    HomeStopped(String),
    /// The same for any other reason, in `local emulate`.
    #[error(
        "`{0}` could not be added ({1}); name it in MERIDIAN_REGIONS, so that it starts at once"
    )]
    NotAdded(Region, String),
    /// Requests would be forwarded in a loop.
    #[error("--services names Meridian's own port {0}; move the emulator, or use --emulator")]
    EmulatorOnGateway(u16),
    /// The token in the environment is too short or not printable.
    #[error("MERIDIAN_CONTROL_TOKEN must have 16 to 256 printable characters without spaces")]
    ControlToken,
    /// Nothing was asked for.
    #[error("a cluster needs at least one Region of at least one node")]
    Empty,
    /// More than one machine should carry.
    #[error("a local cluster has at most {0} Regions of {1} nodes")]
    TooLarge(usize, NodeId),
    /// Some Regions have a number of nodes, others none.
    #[error("give one number of nodes for all Regions, or one for each of the {0}: --nodes 3,1,1")]
    NodeCounts(usize),
    /// A Region without nodes, or with too many.
    #[error("a Region must have one to nine nodes")]
    NodeCount,
    /// One name for two Regions.
    #[error("Region {0} is named twice")]
    NamedTwice(Region),
    /// The witness has the name of a data Region.
    #[error(
        "Region {0} is named twice, as a data Region and as the witness; choose another \
         with --witness REGION"
    )]
    WitnessHoldsData(Region),
    /// The block of ports would end above the highest.
    #[error("{count} ports starting at --port {base} do not fit below 65536")]
    PortsTooHigh {
        /// How many are needed.
        count: u16,
        /// The first.
        base: u16,
    },
    /// A port is in use by another program.
    #[error("port {port} ({what}) is taken by another program: free it, or {remedy}")]
    PortTaken {
        /// The port.
        port: u16,
        /// Who needs it.
        what: String,
        /// What else can be done.
        remedy: &'static str,
    },
    /// A port that only root may listen on.
    #[error(
        "port {port} ({what}) is privileged: allow it with `sudo sysctl \
         net.ipv4.ip_unprivileged_port_start={port}`, or choose another with --gateway-port PORT"
    )]
    PortForbidden {
        /// The port.
        port: u16,
        /// Who needs it.
        what: String,
    },
    /// Not an address of this machine.
    #[error(
        "`{address}` is not an address of this machine; --listen 0.0.0.0 listens on all addresses"
    )]
    NoSuchAddress {
        /// The address.
        address: std::net::IpAddr,
    },
    /// No block of free ports was found.
    #[error("cannot find {0} consecutive free ports: choose the first with --port")]
    NoFreePorts(u16),
    /// An existing cluster was asked to be another one.
    #[error(
        "the cluster in `{}` has {has}, not {asked}: leave the flag out, use another --data-dir, \
         or `meridian local down --wipe {}` first",
        dir.display(),
        data_dir_flag(dir)
    )]
    Differs {
        /// The data directory.
        dir: PathBuf,
        /// What the cluster is.
        has: String,
        /// What the flags say.
        asked: String,
    },
}

/// What is wrong with the cluster in a directory.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The emulator of `--drop-in` does not serve.
    #[error("the emulator did not start: {0}")]
    EmulatorFailed(String),
    /// The health check of `local emulate` has failed.
    #[error("{0} does not serve KMS, or its init hooks are still running; see its log")]
    NotReady(std::net::SocketAddr),
    /// The directory is in use for something else.
    #[error(
        "`{}` is not empty and holds no cluster: choose another --data-dir or empty it",
        .0.display()
    )]
    NotACluster(PathBuf),
    /// The directory of `MERIDIAN_PERSIST` has files, but no cluster.
    #[error(
        "`{}` has files, but no cluster.json: restore that file, or choose another MERIDIAN_PERSIST",
        .0.display()
    )]
    NotPersistent(PathBuf),
    /// A new cluster was to be made where one is.
    #[error("`{}` already holds a cluster: choose another --data-dir", .0.display())]
    HoldsCluster(PathBuf),
    /// Only `local env` has named the cluster whose keys would be destroyed.
    #[error(
        "`meridian local env` has selected the cluster in `{}`; name the one whose keys are to be \
         destroyed with --data-dir",
        .0.display()
    )]
    OnlySelected(PathBuf),
    /// There is no cluster in the directory.
    #[error(
        "no local cluster in `{}`: run `meridian local up` there, or name its directory with \
         --data-dir",
        .0.display()
    )]
    NoCluster(PathBuf),
    /// The cluster's supervisor does not run.
    #[error(
        "the local cluster in `{}` is not running: start it with `meridian local up {}`",
        .0.display(),
        data_dir_flag(.0)
    )]
    NotRunning(PathBuf),
    /// Another supervisor owns the directory.
    #[error(
        "the local cluster in `{}` is already running: `meridian local down {}` stops it",
        .0.display(),
        data_dir_flag(.0)
    )]
    AlreadyRunning(PathBuf),
    /// A node ended before it served.
    #[error(
        "node {id} of `{region}` failed to start ({exit}); end of its log, `{}`:\n{tail}",
        log.display()
    )]
    NodeFailed {
        /// Its Region.
        region: Region,
        /// Its number.
        id: NodeId,
        /// How it ended.
        exit: String,
        /// Its log file.
        log: PathBuf,
        /// The log's last lines.
        tail: String,
    },
    /// Some nodes did not serve in time.
    #[error(
        "not serving after {seconds} s: {nodes}; their logs are under `{}` (`meridian local logs`)",
        dir.display()
    )]
    NotServing {
        /// How long was waited.
        seconds: u64,
        /// Which nodes.
        nodes: String,
        /// The data directory.
        dir: PathBuf,
    },
    /// The supervisor ended before the cluster served.
    #[error("the supervisor ended; end of its log, `{}`:\n{tail}", log.display())]
    SupervisorFailed {
        /// Its log file.
        log: PathBuf,
        /// The log's last lines.
        tail: String,
    },
    /// The supervisor refused a request, and said why.
    #[error("{0}")]
    SupervisorRefused(String),
    /// The supervisor answered something else than was asked.
    #[error("unexpected response from the supervisor: {0}")]
    UnexpectedReply(String),
    /// The supervisor is there and says nothing.
    #[error("the supervisor does not respond")]
    SupervisorSilent,
    /// The supervisor was told to stop and still runs.
    #[error("the supervisor did not stop in time; see its log")]
    SupervisorStays,
}

/// A request that makes no sense, or not for this cluster.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// There is no such node.
    #[error("the cluster has no node `{0}`")]
    NoNode(NodeKey),
    /// There is no such Region.
    #[error("the cluster has no Region `{0}`")]
    NoRegion(Region),
    /// The console has no access key or no address.
    #[error("the console cannot call the cluster: {0}")]
    Console(String),
    /// There is no such Region, or it is a witness.
    #[error("the cluster has no data Region `{0}`")]
    NoDataRegion(Region),
    /// A target that names nothing here.
    #[error("the cluster has no `{target}`; it has {known}")]
    NoTarget {
        /// The target as written.
        target: String,
        /// What could be named.
        known: String,
    },
    /// The leader is meant, and nobody leads.
    #[error("`{0}` has no leader now")]
    NoLeader(Region),
    /// The node would have to run for it.
    #[error("node `{0}` is not running: `meridian local start {0}` starts it")]
    NodeDown(NodeKey),
    /// Ports are part of a node's identity in its Raft group.
    #[error("`{0}` cannot move to other ports")]
    NodeMoves(NodeKey),
    /// Nothing would be left that serves.
    #[error("`{0}` is the cluster's only data Region")]
    OnlyDataRegion(Region),
    /// Nobody is between the nodes who could disturb them.
    #[error("the nodes connect directly: network faults need `meridian local up` without --direct")]
    DirectLinks,
    /// Both sides of a fault are the same node.
    #[error("there is no link from a node to itself")]
    OneNode,
    /// Both sides of a fault are the same nodes.
    #[error("`{a}` and `{b}` are the same: there is no link between them")]
    SameSides {
        /// The one side, as written.
        a: String,
        /// The other side.
        b: String,
    },
    /// There is nobody on the other side.
    #[error("`{0}` is the whole cluster: there is nothing to isolate it from")]
    WholeCluster(String),
    /// The fault itself makes no sense.
    #[error(transparent)]
    Fault(#[from] FaultError),
    /// Round-trip times that cannot be read.
    #[error(transparent)]
    RoundTrips(#[from] MatrixError),
    /// The same, of a file.
    #[error("`{}`, {error}", path.display())]
    RoundTripsFile {
        /// The file.
        path: PathBuf,
        /// Which line, and why.
        error: MatrixError,
    },
    /// A round-trip time that no link can have.
    #[error("{pair}: {error}")]
    RoundTrip {
        /// The two Regions and the time.
        pair: String,
        /// Why not.
        error: FaultError,
    },
    /// Round-trip times between other Regions than these.
    #[error("no two Regions of the cluster are in the list of latencies")]
    NoRoundTrips,
    /// A log is a node's, whoever leads.
    #[error("logs cannot be selected by `leader`: write REGION/NODE")]
    LogOfLeader,
}

/// A Region that does not come in, or does not go.
#[derive(Debug, thiserror::Error)]
pub enum RegionError {
    /// It is there.
    #[error("the cluster has a Region `{0}` already")]
    Exists(Region),
    /// One machine carries only so many.
    #[error("a local cluster has at most {0} Regions")]
    TooMany(usize),
    /// Something of an earlier Region is in its directory.
    #[error(
        "`{}` already exists, but a new Region must start empty: move it away",
        .0.display()
    )]
    HasPast(PathBuf),
    /// Its keys are made, and the others have not let it in.
    #[error(
        "{}\n`{region}` is prepared but has not joined: run the same command again to resume",
        cause.explain()
    )]
    NotLetIn {
        /// The Region.
        region: Region,
        /// What stopped it.
        cause: Box<Error>,
    },
    /// It is let in, and something is still missing.
    #[error("`{region}` has joined but {what}: `meridian local status` shows its progress")]
    NotReady {
        /// The Region.
        region: Region,
        /// What is missing.
        what: &'static str,
    },
    /// `meridian restore` ended with a failure.
    #[error("`{region}` is not restored: {why}")]
    NotRestored {
        /// The Region.
        region: Region,
        /// What the command said.
        why: String,
    },
    /// A killed process is still there.
    #[error("{node} has not exited after {after:?}")]
    StillRuns {
        /// Its node.
        node: NodeKey,
        /// How long was waited.
        after: Duration,
    },
}

impl Error {
    /// The message with every cause behind it, as [`explain`] has it.
    pub fn explain(&self) -> String {
        explain(self)
    }
}

/// [`kms_os::error::io_error`] as an error of this crate.
pub fn io_error<'a>(action: &'static str, path: &'a Path) -> impl Fn(io::Error) -> Error + 'a {
    move |source| kms_os::error::io_error(action, path)(source).into()
}

/// Advice names its cluster, because the shell may have selected another.
fn data_dir_flag(dir: &Path) -> String {
    format!("--data-dir {}", shell_words::quote(&dir.to_string_lossy()))
}
