//! What ends a drill, or keeps it from beginning. Values only: each message is written once, here.

use kms_admin::AdminError;
use kms_client::CallFailure;
use kms_types::Region;
use meridian_local::node_key::NodeKey;
use std::time::Duration;

use crate::definition::{Aim, DefinitionError, Place, Time};

/// Why a drill has no verdict, or a bad one.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The local cluster.
    #[error(transparent)]
    Local(#[from] meridian_local::error::Error),
    /// There is neither a drill nor a file of this name.
    #[error("there is no drill and no file `{name}`; drills: {known}")]
    Unknown {
        /// What was asked for.
        name: String,
        /// The drills that come with the program.
        known: String,
    },
    /// A file is no drill.
    #[error("`{name}` is not a valid drill")]
    NotADrill {
        /// The file or the name.
        name: String,
        /// Why.
        source: DefinitionError,
    },
    /// A step is not valid.
    #[error(transparent)]
    Definition(#[from] DefinitionError),
    /// The definition does not fit the flags, or the cluster.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// A key of the drill cannot be made.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A step could not be done, or not in time.
    #[error(transparent)]
    Step(#[from] Box<StepError>),
    /// A report that cannot be written as JSON.
    #[error("the drill stopped: {0}")]
    Report(serde_json::Error),
    /// The drill ended with checks that did not hold; its report has been printed.
    #[error("{0} of the drill's checks failed")]
    ChecksFailed(usize),
    /// No check failed, but some could not be made; the report has been printed.
    #[error("the drill is inconclusive: {0} of its checks could not be judged")]
    Inconclusive(usize),
    /// `drill heal` has printed the reasons.
    #[error("not everything is healed; the undo is kept, so you can repeat `meridian drill heal`")]
    NotHealed,
    /// The lines above it say what is left.
    #[error("the drill could not undo all its changes to the running cluster; see above")]
    NotRestored,
    /// An operator's command has outlived its drill and its time limit.
    #[error("a command of the drill is still running, and may yet stop a node; end it first")]
    CommandStillRunning,
    /// A signal ended it.
    #[error("interrupted")]
    Interrupted,
}

/// A definition and a cluster that do not go together.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The user's application is not described well, or does not work before the first fault.
    #[error("cannot test the application: {0}")]
    Application(String),
    /// `--part` names one that the definition lacks.
    #[error(
        "the drill has no part `{0}`; `meridian drill show` lists those that --part can assign"
    )]
    NoPart(String),
    /// `--lost` has no meaning in this drill.
    #[error(
        "--lost: the drill does not lose exactly one of its parts. Use --part PART=REGION; `meridian drill show` lists the parts"
    )]
    NoLostPart,
    /// `--rotations` changes nothing.
    #[error("--rotations: the drill has no `rotate-under-faults` step")]
    NoRotations,
    /// Disks and members of a cluster that others use are not touched.
    #[error(
        "step {number} (line {line}) can destroy data, so it needs a cluster of the drill's own: \
         leave --use-running out"
    )]
    NeedsOwnCluster {
        /// The step, from 1.
        number: usize,
        /// Line of the definition, from 1.
        line: usize,
    },
    /// A file that describes no deployment.
    #[error("`{}` is not a valid deployment file: {why}", path.display())]
    Site {
        /// The file.
        path: std::path::PathBuf,
        /// Why not.
        why: String,
    },
    /// A deployment is for other things than drills.
    #[error("step {number} (line {line}) cannot run on this deployment: {why}")]
    NotOnSite {
        /// The step, from 1.
        number: usize,
        /// Line of the definition, from 1.
        line: usize,
        /// Why.
        why: String,
    },
    /// A drill begins with everything well.
    #[error(
        "the drill stopped: part of the running cluster is not serving; `meridian local status` \
         or `region status` shows why"
    )]
    NotServing,
    /// The same on a running local cluster.
    #[error("the drill cannot begin: {0} is not serving; `meridian local status` shows why")]
    NodeDown(NodeKey),
    /// A promotion could not be undone.
    #[error("the drill must not promote another Region in place of {region}: {why}")]
    CannotDemote {
        /// The Region that would lose its primaries.
        region: Region,
        /// The reason.
        why: String,
    },
    /// A step names a node that the running cluster lacks.
    #[error("line {line}: the cluster has no node {node}")]
    UnknownNode {
        /// Line of the definition, from 1.
        line: usize,
        /// The node.
        node: String,
    },
    /// A step waits for an election that the running cluster cannot hold.
    #[error(
        "line {line} waits for a new leader of {region}, which needs 3 nodes and has {found}: \
         leave --use-running out"
    )]
    TooFewNodes {
        /// Line of the definition, from 1.
        line: usize,
        /// The Region.
        region: String,
        /// Its number of nodes.
        found: usize,
    },
    /// A step needs a majority that two Regions do not have without one of them.
    #[error(
        "line {line} needs a majority while a Region is unreachable, so a third Region or a \
         witness: leave --use-running out"
    )]
    NoMajority {
        /// Line of the definition, from 1.
        line: usize,
    },
    /// A step expects the refusal of a promotion that would succeed.
    #[error(
        "line {line} expects a promotion to lack a majority, which needs two Regions and no \
         witness: leave --use-running out"
    )]
    KeepsMajority {
        /// Line of the definition, from 1.
        line: usize,
    },
    /// There are only witnesses.
    #[error("the cluster has no data Region")]
    NoDataRegion,
    /// A part is named after a Region that is not there.
    #[error(
        "the cluster has no data Region `{region}` to be `{part}`; --regions chooses those of the drill's own cluster"
    )]
    NoRegionForPart {
        /// The Region.
        region: Region,
        /// The part.
        part: String,
    },
    /// Two parts are the same Region.
    #[error("`{region}` cannot be both `{one}` and `{other}`")]
    TwoParts {
        /// The Region.
        region: Region,
        /// The first part.
        one: String,
        /// The second part.
        other: String,
    },
    /// A part is a number that is too high.
    #[error("part `{part}` is data Region number {number}, and the cluster has {regions}")]
    TooFewRegions {
        /// The part.
        part: String,
        /// Its number.
        number: usize,
        /// How many there are.
        regions: usize,
    },
    /// A step names a Region that is not there.
    #[error("the cluster has no Region `{0}`")]
    NoRegion(Place),
    /// The same, found before anything is started.
    #[error("line {line}: the cluster has no Region `{place}`; it has {known}")]
    UnknownRegion {
        /// Line of the definition, from 1.
        line: usize,
        /// The name.
        place: Place,
        /// The cluster's Regions.
        known: String,
    },
    /// The file has a `run` step in this line.
    #[error("line {0} runs a command; read the file, and then add --allow-commands")]
    CommandsNotAllowed(usize),
    /// A `run` step names a program that cannot be started.
    #[error("line {line}: `{program}` is missing or not executable; check its path and mode")]
    NoProgram {
        /// Line of the definition, from 1.
        line: usize,
        /// The first word of the command.
        program: String,
    },
}

/// A key of the drill that cannot be made or replicated.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// A call failed for good.
    #[error("the drill stopped: {operation} in {region}: {error}")]
    Call {
        /// The operation.
        operation: &'static str,
        /// Where.
        region: Region,
        /// Why.
        error: CallFailure,
    },
    /// CreateKey answered without a key id.
    #[error("the drill stopped: CreateKey in {region} returned no key: {answer}")]
    NoId {
        /// Where.
        region: Region,
        /// What it said.
        answer: serde_json::Value,
    },
    /// A replica that cannot be used in time.
    #[error("the drill stopped: key `{key}` is not Enabled in {region} after {within:?}: {seen}")]
    NotEnabled {
        /// The key id.
        key: String,
        /// Where.
        region: Region,
        /// How long was waited.
        within: Duration,
        /// What DescribeKey said last.
        seen: String,
    },
}

/// A step that could not be done, or not in time. It ends the experiment, and its message is what
/// the report says.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// The command of a `run` step cannot be started.
    #[error(transparent)]
    Command(#[from] meridian_runner::CommandError),
    /// It ran for too long, and was killed.
    #[error("the command did not end within {0}")]
    CommandTimedOut(Time),
    /// It ended otherwise than expected.
    #[error("the command ended with {0}, and not with exit code {1}")]
    WrongExitCode(std::process::ExitStatus, u8),
    /// There is no such Region any more.
    #[error("there is no {0}")]
    NoRegion(Region),
    /// There is no such node.
    #[error("there is no `{0}`")]
    NoNode(Aim),
    /// The operator has given no command for it.
    #[error("the drill is not allowed to {0} machines of this deployment")]
    NotAllowed(&'static str),
    /// The operator has not confirmed this fault.
    #[error("the confirmed plan has no such command for {0}, so it was not run")]
    NotPlanned(NodeKey),
    /// An operator's own command went wrong.
    #[error("`{command}`: {why}")]
    CommandFailed {
        /// As it was run.
        command: String,
        /// What came of it.
        why: String,
    },
    /// Nothing is down, or frozen, that could be started, or resumed.
    #[error("no such node of {region} is {state}")]
    NothingToMend {
        /// The Region.
        region: Region,
        /// `down` or `frozen`.
        state: &'static str,
    },
    /// No disk is full that could be freed.
    #[error("no disk of `{0}` is full, slow or hung")]
    NoFullDisk(Aim),
    /// Both sides of a fault are the same nodes.
    #[error("`{a}` and `{b}` are the same: there is no link between them")]
    SameSides {
        /// The one side.
        a: Aim,
        /// The other side.
        b: Aim,
    },
    /// Round-trip times between other Regions than these.
    #[error("no two Regions of the cluster are in the list of latencies")]
    NoRoundTrips,
    /// A node does not answer probes in time.
    #[error("{node} does not serve after {within:?}")]
    NodeNotServing {
        /// The node.
        node: NodeKey,
        /// How long was waited.
        within: Duration,
    },
    /// Some node of a Region does not answer probes in time.
    #[error("not every node of {region} serves after {within}")]
    RegionNotServing {
        /// The Region.
        region: Region,
        /// How long was waited.
        within: Time,
    },
    /// A Region is gone, and probes are still answered.
    #[error("probes did not notice within {within} that {region} is gone")]
    NotNoticed {
        /// The Region.
        region: Region,
        /// How long was waited.
        within: Time,
    },
    /// Nobody took over in a Region.
    #[error("{region} has no new leader after {within}")]
    NoNewLeader {
        /// The Region.
        region: Region,
        /// How long was waited.
        within: Time,
    },
    /// A Region that must serve nothing serves, or is down.
    #[error("{region} is not excluded after {within}: it still serves, or is not running")]
    NotExcluded {
        /// The Region.
        region: Region,
        /// How long was waited.
        within: Time,
    },
    /// A Region does not show the time of its clocks.
    #[error("{region} does not show the time of its clocks after {within}")]
    ClocksNotFollowed {
        /// The Region.
        region: Region,
        /// How long was waited.
        within: Time,
    },
    /// A Region never lost a key to another.
    #[error("{0} cannot step down: no other Region took over its keys")]
    NothingTaken(Region),
    /// A former primary does not show itself as a replica.
    #[error("{region} has not stepped down after {within}")]
    NotSteppedDown {
        /// The Region.
        region: Region,
        /// How long was waited.
        within: Time,
    },
    /// Acknowledged rotations are not complete.
    #[error("rotations pending after {within}: {keys}")]
    RotationsPending {
        /// How long was waited.
        within: Time,
        /// The keys.
        keys: String,
    },
    /// The Regions do not show the same.
    #[error("the Regions differ after {within}: {differences}")]
    Disagreement {
        /// How long was waited.
        within: Time,
        /// In what.
        differences: String,
    },
    /// Parsing leaves no such case.
    #[error("the condition names no Region")]
    ConditionWithoutRegion,
    /// A Region refused to rotate keys.
    #[error("{0}")]
    NotRotated(String),
    /// Rotations under random faults took too long.
    #[error("only {rotations} rotations complete under {cuts} cuts, within {within}")]
    TooFewRotations {
        /// How many are complete.
        rotations: usize,
        /// How often links were cut.
        cuts: usize,
        /// How long it took.
        within: Time,
    },
    /// A key has another primary than it should have.
    #[error("the primary of `{key}` is not {region}: {said}")]
    NotPromoted {
        /// The key id.
        key: String,
        /// The Region that was to lead it.
        region: Region,
        /// What the Region said of the key.
        said: String,
    },
    /// The same after UpdatePrimaryRegion.
    #[error("the primary of `{key}` did not change to {region} in time: {said}")]
    NotUpdated {
        /// The key id.
        key: String,
        /// The Region that was to lead it.
        region: Region,
        /// What was seen last.
        said: String,
    },
    /// A promotion that had to be refused.
    #[error("`{0}` was promoted, but the step expected a refusal")]
    Promoted(String),
    /// A promotion was refused with other words.
    #[error("the refusal does not say `{expected}`: {said}")]
    OtherRefusal {
        /// What it must say.
        expected: String,
        /// What it says.
        said: String,
    },
    /// A Region that leads keys is neither removed nor rebuilt.
    #[error("{region} is the primary of `{key}`: promote another Region first")]
    StillPrimary {
        /// The Region.
        region: Region,
        /// The key id.
        key: String,
    },
    /// A command about one key was refused.
    #[error("`{key}`: {error}")]
    KeyRefused {
        /// The key id.
        key: String,
        /// Why.
        error: Box<kms_procedures::ProcedureError>,
    },
    /// A change of a Region's members was refused.
    #[error("members of {region}: {error}")]
    MembersRefused {
        /// The Region.
        region: Region,
        /// Why.
        error: String,
    },
    /// A promotion was refused.
    #[error(transparent)]
    PromotionRefused(kms_procedures::ProcedureError),
    /// A promotion or an eviction has left something undone.
    #[error(transparent)]
    Incomplete(kms_procedures::Remainder),
    /// The deployment has returned an invalid key id.
    #[error("`{}` is not a key id", .0.escape_debug())]
    InvalidKeyId(String),
    /// An operator's command was refused.
    #[error("{0}")]
    CommandRefused(AdminError),
    /// A call that had to be answered was not.
    #[error("{0}")]
    CallFailed(CallFailure),
    /// `replace-node` needs one leader, or one number.
    #[error("one node is replaced at a time")]
    OneNodeOnly,
    /// `restore` without `snapshot`.
    #[error("there is no copy of {0}: add a `snapshot` step before this one")]
    NoSnapshot(NodeKey),
    /// A call that had to be served.
    #[error("{target} does not serve {operation} after {within}: {said}")]
    NotServed {
        /// A Region or a node.
        target: String,
        /// The operation.
        operation: &'static str,
        /// How long was waited.
        within: Time,
        /// What it said last.
        said: String,
    },
    /// A call that had to be refused.
    #[error("{target} still serves {operation} after {within}")]
    StillServed {
        /// A Region or a node.
        target: String,
        /// The operation.
        operation: &'static str,
        /// How long was waited.
        within: Time,
    },
    /// No key of the drill can be used there.
    #[error("{0} holds no multi-Region key of the drill")]
    NoKey(Region),
    /// Nothing was encrypted yet.
    #[error("there is no ciphertext yet: `hold` for a while")]
    NoCiphertext,
    /// A Region that leads no key cannot show whether it changes any.
    #[error("{0} is not the current or former primary of any key")]
    LedNothing(Region),
    /// A check found ciphertexts that nobody can open.
    #[error("{0} ciphertexts do not decrypt")]
    Undecryptable(usize),
    /// A check found that acknowledged changes are gone.
    #[error("{0} acknowledged changes are missing")]
    ChangesMissing(usize),
    /// The supervisor did not mend everything in time.
    #[error("healing the faults took longer than {0:?}")]
    NotMended(Duration),
    /// A key could not be stopped, resumed or bounded.
    #[error(transparent)]
    KeyStop(kms_admin::key_stop::KeyStopError),
    /// A reachable Region did not confirm a stop, resume or bound.
    #[error("{0} did not confirm the order: {1}")]
    OrderUnconfirmed(Region, kms_admin::AdminError),
    /// The stop of a bounded key has no deadline.
    #[error("the bound gives no deadline, because no majority of Regions confirmed the stop")]
    NoStopDeadline,
    /// The creation or deletion of an access key did not reach a Region in time.
    #[error("{region} still {response} the drill's access key after {within}")]
    AccessKeyNotReplicated {
        /// The Region.
        region: Region,
        /// What it does with the key, as a verb.
        response: String,
        /// The step's time limit.
        within: Time,
    },
    /// A stop or resume did not have its effect in time.
    #[error("using the key in {region} gave {found} instead of {expected}")]
    UnexpectedKeyResponse {
        /// The Region.
        region: Region,
        /// `success` or an error code.
        expected: &'static str,
        /// The last result.
        found: String,
    },
}

impl From<StepError> for Error {
    fn from(error: StepError) -> Self {
        // Boxed, since it holds the most of all: results of steps are passed up through every one.
        Self::Step(Box::new(error))
    }
}

impl Error {
    /// Whether a slow machine can cause this error.
    pub fn is_timeout(&self) -> bool {
        use meridian_local::{
            client::is_transient,
            error::{ClusterError, Error as LocalError, RequestError},
        };
        match self {
            Self::Local(error) => matches!(
                error,
                LocalError::Operator(_)
                    | LocalError::Request(RequestError::NoLeader(_))
                    | LocalError::Cluster(
                        ClusterError::NotServing { .. } | ClusterError::SupervisorSilent
                    )
            ),
            Self::Key(KeyError::Call { error, .. }) => is_transient(error),
            Self::Key(KeyError::NotEnabled { .. }) => true,
            Self::Step(error) => match &**error {
                StepError::CallFailed(error) => is_transient(error),
                error => matches!(
                    error,
                    StepError::NodeNotServing { .. }
                        | StepError::RegionNotServing { .. }
                        | StepError::NotNoticed { .. }
                        | StepError::NoNewLeader { .. }
                        | StepError::ClocksNotFollowed { .. }
                        | StepError::NotSteppedDown { .. }
                        | StepError::RotationsPending { .. }
                        | StepError::Disagreement { .. }
                        | StepError::NotRotated { .. }
                        | StepError::TooFewRotations { .. }
                        | StepError::NotPromoted { .. }
                        | StepError::NotUpdated { .. }
                        | StepError::CommandRefused { .. }
                        | StepError::PromotionRefused { .. }
                        | StepError::Incomplete { .. }
                        | StepError::NotServed { .. }
                        | StepError::AccessKeyNotReplicated { .. }
                        | StepError::NotMended { .. }
                        | StepError::OrderUnconfirmed { .. }
                        | StepError::CommandTimedOut { .. }
                ),
            },
            _ => false,
        }
    }

    /// True if a signal is the reason, whoever met it first.
    pub fn is_interrupt(&self) -> bool {
        matches!(
            self,
            Self::Interrupted | Self::Local(meridian_local::error::Error::Interrupted)
        )
    }

    /// The message with every cause behind it.
    pub fn explain(&self) -> String {
        kms_os::error::explain(self)
    }
}

impl From<kms_admin::ConfirmError> for Error {
    fn from(error: kms_admin::ConfirmError) -> Self {
        meridian_local::error::Error::from(error).into()
    }
}

impl From<kms_admin::OperatorError> for Error {
    fn from(error: kms_admin::OperatorError) -> Self {
        meridian_local::error::Error::from(error).into()
    }
}
