//! The catalogue of weaknesses. Users waive them by these names, so the names never change.

use clap::ValueEnum;
use kms_failover::Cause;
use kms_failover::outage::ObstacleKind;
use serde::Serialize;
use std::fmt;

use crate::trace::Call;

/// How much a weakness matters, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Impact {
    /// Data is missing, wrong or unreadable.
    DataLoss,
    /// Plaintext or a data key is exposed.
    Disclosure,
    /// The program fails or misbehaves under a common fault.
    Failure,
    /// Anything else.
    Note,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Weakness {
    NoFailover,
    SingleRegionKey,
    NoReplica,
    AliasMissing,
    GrantMissing,
    PolicyMissing,
    PinnedArn,
    Hang,
    FailsWhenSlow,
    NoRetry,
    RetryStorm,
    FalseSuccess,
    DuplicateWrite,
    UsesRefusedKey,
    BreaksOnRotation,
    BreaksOnAliasMove,
    DataLoss,
    PlaintextLeak,
    PlaintextLeft,
    FirstPageOnly,
    AssumesConsistency,
    LeftBehind,
    FailsOnLostResponse,
    FailsOnServerError,
    CreatesKeyOnError,
    IgnoresError,
    NoRecovery,
    CannotResume,
    FailsOnRareResponse,
}

impl Weakness {
    pub(crate) fn impact(self) -> Impact {
        match self {
            Self::DataLoss
            | Self::FalseSuccess
            | Self::BreaksOnRotation
            | Self::BreaksOnAliasMove => Impact::DataLoss,
            Self::PlaintextLeak => Impact::Disclosure,
            Self::Hang
            | Self::FailsWhenSlow
            | Self::NoRetry
            | Self::RetryStorm
            | Self::DuplicateWrite
            | Self::UsesRefusedKey => Impact::Failure,
            Self::NoFailover
            | Self::SingleRegionKey
            | Self::NoReplica
            | Self::AliasMissing
            | Self::GrantMissing
            | Self::PolicyMissing
            | Self::PinnedArn
            | Self::PlaintextLeft
            | Self::FirstPageOnly
            | Self::AssumesConsistency
            | Self::LeftBehind
            | Self::FailsOnLostResponse
            | Self::FailsOnServerError
            | Self::CreatesKeyOnError
            | Self::IgnoresError
            | Self::NoRecovery
            | Self::CannotResume
            | Self::FailsOnRareResponse => Impact::Note,
        }
    }

    /// Returns `true` if a busy machine can make a correct program look like this.
    pub(crate) fn depends_on_timing(self) -> bool {
        matches!(
            self,
            Self::Hang | Self::FailsWhenSlow | Self::RetryStorm | Self::NoRecovery
        )
    }

    /// Returns `true` if this matters only to a program that must survive the loss of a Region.
    pub(crate) fn is_about_failover(self) -> bool {
        matches!(
            self,
            Self::NoFailover
                | Self::SingleRegionKey
                | Self::NoReplica
                | Self::AliasMissing
                | Self::GrantMissing
                | Self::PolicyMissing
                | Self::PinnedArn
        )
    }

    /// Returns the usual fix.
    pub(crate) fn fix(self) -> &'static str {
        match self {
            Self::NoFailover => {
                "Send the request to a replica's Region when the first Region fails, or \
                 run the program behind `meridian agent`, with --alias for each alias that it uses."
            }
            Self::SingleRegionKey => ObstacleKind::SingleRegionKey.fix(),
            Self::NoReplica => ObstacleKind::NoReplica.fix(),
            Self::AliasMissing => ObstacleKind::AliasMissing.fix(),
            Self::GrantMissing => ObstacleKind::GrantMissing.fix(),
            Self::PolicyMissing => ObstacleKind::PolicyMissing.fix(),
            Self::PinnedArn => Cause::PinnedArn.fix(),
            Self::Hang => {
                "Set connect and read timeouts of a few seconds on the KMS client, and \
                 limit its attempts. If you cannot change it, run it behind `meridian agent`."
            }
            Self::FailsWhenSlow => "Raise the client's timeout, or retry after a timeout.",
            Self::NoRetry => {
                "Leave the SDK's retries on, or retry ThrottlingException with backoff."
            }
            Self::RetryStorm => {
                "Limit the number of attempts, and wait between them with exponential \
                 backoff and jitter."
            }
            Self::FalseSuccess => {
                "When a KMS request fails, fail the operation or queue the work. Never \
                 drop the data or store it unencrypted."
            }
            Self::DuplicateWrite => {
                "Give CreateGrant a Name. Do not retry CreateKey blindly: first look \
                 for the key, by a tag or its description."
            }
            Self::UsesRefusedKey => {
                "Fail over only on timeouts and server errors. A disabled key or a \
                 denial is a decision, not an outage."
            }
            Self::BreaksOnRotation => {
                "Do not depend on the key material id or on the bytes of a ciphertext. \
                 KMS selects the material itself."
            }
            Self::BreaksOnAliasMove => {
                "Decrypt with the key ARN that encryption returned, or without a KeyId. \
                 An alias names only the current key, so configure such a program with a key ARN."
            }
            Self::DataLoss => {
                "Remove or replace the input only after the result is stored: write to a new \
                 file and rename it if every step has succeeded, or use a transaction."
            }
            Self::PlaintextLeak => {
                "Never fall back to plaintext, and keep requests, responses and data keys out \
                 of error messages."
            }
            Self::PlaintextLeft => {
                "Encrypt in memory, or remove the temporary file on every error path."
            }
            Self::FirstPageOnly => {
                "Use the SDK's paginator, or pass NextMarker as Marker until Truncated is \
                 false. A short or empty page is not the end."
            }
            Self::AssumesConsistency => {
                "After a change, retry NotFoundException and denials with backoff. Name a new \
                 key by its ARN, and pass the token of a new grant."
            }
            Self::LeftBehind => {
                "On failure, schedule the new key's deletion or retire the grant. Or let the \
                 next run find and reuse it."
            }
            Self::FailsOnLostResponse => {
                "When a retry reports that the change is already made, read the current state, \
                 and continue if it is the intended one."
            }
            Self::FailsOnServerError => {
                "Leave the SDK's retries on, or retry responses with a status of 500 or more."
            }
            Self::CreatesKeyOnError => {
                "Create a key only after NotFoundException. Any other error does not say that \
                 the key is missing."
            }
            Self::IgnoresError => {
                "Report the error. If the request is optional, show that with --check."
            }
            Self::NoRecovery => {
                "Do not cache a failure. Call KMS again for the next piece of work."
            }
            Self::CannotResume => {
                "Release locks on failure, and let the next run skip or redo the finished part."
            }
            Self::FailsOnRareResponse => {
                "Parse signatures with a DER library, pad r and s, and normalize a high s where \
                 the protocol needs it. Treat data keys as bytes, never as text."
            }
        }
    }
}

impl fmt::Display for Weakness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&value_name(self))
    }
}

/// Returns a value as the command line takes it.
pub(crate) fn value_name(value: &impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map(|it| it.get_name().to_owned())
        .unwrap_or_default()
}

/// One weakness that a run has shown.
#[derive(Clone)]
pub(crate) struct Observation {
    pub(crate) weakness: Weakness,
    pub(crate) call: Option<Call>,
    pub(crate) happened: String,
    /// Why another Region refuses the call. `weakness` may cover several such causes.
    pub(crate) cause: Option<Cause>,
    /// The findings under which a stored `--accepted` file may list it. Their waivers cover it.
    pub(crate) formerly: Vec<(Weakness, Option<Call>)>,
}

impl Weakness {
    pub(crate) fn at(self, call: Option<&Call>, happened: String) -> Observation {
        Observation {
            weakness: self,
            call: call.cloned(),
            happened,
            cause: (self == Self::PinnedArn).then_some(Cause::PinnedArn),
            formerly: Vec::new(),
        }
    }
}
