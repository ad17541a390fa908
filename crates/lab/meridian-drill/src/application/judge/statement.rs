//! What the judge can say, as values. A `String` is a name, or the output of a user's command, and
//! no rule reads it.

use kms_failover::outage::{
    self, FailureCause, KeyJob, Obstacle, RequestSource, Sequel, UnmetRequest,
};
use kms_types::{KeyId, Region};
use meridian_local::recording::{RequestResult, RequestTarget};
use std::{collections::BTreeSet, ops::Range};

use crate::{
    application::{data::KeyObstacle, evidence::GatewayEvidence, recovery::FaultRecovery},
    definition::Claim,
};

pub(crate) type Regions = BTreeSet<Region>;

/// What a check of the report is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckKind {
    RecoveryTarget,
    UnreadableTarget,
    FailoverCommand,
    Restart,
    UserCheck,
    UsesLostRegion,
    NoPromotion,
    NoDependency,
    Claim(Claim),
    WorksInTheEnd,
    UsesCluster,
}

/// Why a target is not judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SkippedTarget {
    RecoveryAfterFailedRestart,
    RecoveryInShortenedDrill,
    RecoveryWithoutApplication,
    DataInOtherServices,
}

/// The cause of a failure.
#[derive(Debug, Clone)]
pub(crate) struct CauseFound {
    pub(crate) cause: FailureCause,
    pub(crate) seen: Statement,
    /// The names of the key or resource that it is about, if any.
    subject: BTreeSet<String>,
}

/// One result, or the reason why there is none.
#[derive(Debug, Clone)]
pub(crate) enum Statement {
    // Qualifications of another statement.
    MachineTooSlow(Box<Self>),
    NeedsLongerFault(Box<Self>),
    UserTestsSucceeded(Box<Self>),
    MayNotMatter(Box<Self>),
    NeedsVerifyingCheck(Box<Self>),
    NeedsReadingCheck(Box<Self>),
    InFault(Box<Self>, String),
    AfterReturn(Box<Self>, Regions),

    // Probes.
    NoFault,
    NoSteadyFault,
    Shortened,
    SomeRequestsSucceeded,
    KeptServing,
    RecoveredWithin {
        ms: u64,
    },
    DuringFault(FaultRecovery),
    NotRecovered(FaultRecovery),
    MissedTarget {
        errors: u64,
        probes: u64,
        rto_ms: Option<u64>,
    },
    FailedProbes {
        errors: u64,
        probes: u64,
    },
    Ended(String),
    Unexplained {
        error: Option<String>,
        unseen_because: Option<String>,
    },

    // The user's commands.
    FailoverSucceeded,
    FailoverFailed(String),
    FailoverNotRun,
    Restarted {
        ms: u64,
    },
    RestartUnchecked(String),
    RestartFailed(String),
    CheckNotRun,
    CheckSucceeded {
        faults: usize,
    },
    CheckFailed(String),
    CheckFailedInFault {
        why: String,
        is_shortened: bool,
    },
    CheckReadNothing,

    // Requests.
    RequestsUnseen(String),
    RequestsMissed(String),
    KmsRequests(u64),
    Request(Box<RequestTarget>, RequestResult, Sequel),
    Unmet(Vec<UnmetRequest>),
    Bypassed(Vec<UnmetRequest>),
    RequestFailed(Box<UnmetRequest>),
    AllRequestsMet,
    UnknownProgramFailed,
    OutageUntested {
        lost: Regions,
        used: Option<Region>,
    },
    FaultNotMet(String),
    Promotion,
    /// Without a pair, there are too many contexts to tell.
    ContextStuck {
        operation: String,
        pair: Option<String>,
    },

    // Data.
    NoLoss,
    Obstacle(Obstacle),
    /// `causes` counts the first one too.
    Unreadable {
        count: u64,
        of: u64,
        lost: Regions,
        first: Obstacle,
        causes: usize,
    },
    Unchecked {
        count: u64,
        of: u64,
        lost: Regions,
    },
    UnreadableOfSetup {
        count: u64,
        lost: Regions,
        obstacle: Obstacle,
    },
    CannotVerify(Regions, Obstacle),
    CannotSign(Regions, Obstacle),
    UnreadableInTotal {
        unreadable: u64,
        unchecked: u64,
    },
    UnknownAcceptedKey(String),
    UnknownReadOnce(String),

    // The claim `serving`.
    NeedsProbe,
    ServedFromCache {
        held_ms: u64,
        unrepeated: Option<KeyJob>,
    },
    MayRefreshLater {
        held_ms: u64,
        jobs: Vec<KeyJob>,
    },
    MayHaveFilledCache {
        held_ms: u64,
        jobs: Vec<KeyJob>,
    },
    MayBeHealthCheck {
        held_ms: u64,
    },
    Served {
        has_probe: bool,
        faults: usize,
        took_ms: u64,
        is_read_once: bool,
    },

    // `writes`.
    NeverWrote,
    WritesInTwoRegions,
    NoWriteInSurvivor,
    UnwrappedKey,
    WritesServed(u64),

    // `earlier-data`.
    NoData,
    ReadFromServices(Vec<&'static str>),
    ServiceNotRead(&'static str),
    EarlierDataUnread {
        missing: MissingRead,
        has_check: bool,
    },
    ReadEarlierData {
        keys: usize,
        is_at_start: bool,
    },

    // `starts`.
    EachProbeStarts,
    NotRestarted {
        needs_command: bool,
    },
    OutlivesCommand,
    Started {
        ms: u64,
        is_by_user: bool,
    },

    // `permissions`.
    RanAsAdministrator {
        arn: String,
        role_problem: Option<String>,
    },
    UnnamedCallers,
    NoKeyInSurvivor,
    GlobalSts,
    WebIdentity,
    SessionFromElsewhere,
    SessionNotRenewed {
        held_ms: u64,
    },
    RenewalFailed(Box<RequestTarget>),
    /// `is_renewed` is absent without a session.
    UsedKeysAs {
        arns: Vec<String>,
        is_renewed: Option<bool>,
    },

    // `return`.
    NoReturn,
    NotServing,
    OutageWritesUnchecked(Regions),
    KeyringUntried(Regions, KeyId),
    UnwrappedKeyUntried(Regions),
    OutageWritesUnreadable(Regions, Obstacle),
    NotReplicated(Box<RequestTarget>, Regions),
    /// The destination and the reason.
    ReplicationFailed(String, String),
    NeedsRestartAtHome(Box<Self>),
    ServedAfterReturn {
        was_restarted: bool,
        was_checked: bool,
        /// Whether the application itself has read a record from the outage.
        has_read: bool,
        readable: usize,
    },
}

/// Which read of earlier data a survivor has not seen.
#[derive(Debug, Clone)]
pub(crate) enum MissingRead {
    /// Any after the start, with the reason why the check may not depend on that.
    AfterStart(String),
    NoDataUsed,
    Any,
    OfKey(KeyId),
}

/// Explains why the application or its check failed in `period`.
pub(super) fn diagnose(
    evidence: &GatewayEvidence,
    source: RequestSource,
    period: Range<u64>,
    has_relapsed: bool,
    wait_ms: u64,
) -> Vec<CauseFound> {
    let obstacles = |target: &RequestTarget, code: &str| evidence.refusals.obstacles(target, code);
    let all = outage::diagnose(
        evidence.outages(),
        &obstacles,
        source,
        period,
        has_relapsed,
        wait_ms,
    );
    let found = all.into_iter().map(|it| {
        let target = it.request.target.clone().into();
        let seen = Statement::Request(target, it.request.result.clone(), it.sequel);
        CauseFound::new(it.cause, seen).about(it.subject)
    });
    found.collect()
}

impl CauseFound {
    pub(super) fn new(cause: FailureCause, seen: Statement) -> Self {
        let subject = BTreeSet::new();
        Self {
            cause,
            seen,
            subject,
        }
    }

    pub(super) fn of_key(KeyObstacle { obstacle, names }: &KeyObstacle) -> Self {
        Self::new(obstacle.into(), Statement::Obstacle(obstacle.clone())).about(names)
    }

    pub(super) fn about<T: Into<String>>(mut self, names: impl IntoIterator<Item = T>) -> Self {
        self.subject.extend(names.into_iter().map(Into::into));
        self
    }

    /// Whether both describe one defect, as different faults and requests show it.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.cause.is_like(other.cause)
            && (self.subject == other.subject || !self.subject.is_disjoint(&other.subject))
    }
}
