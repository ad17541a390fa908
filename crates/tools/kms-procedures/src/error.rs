//! Why a procedure has stopped.

use kms_admin::{AdminError, OperatorError};
use kms_types::{KeyId, NodeId, Region};

/// Why a procedure has not begun, or could not go on.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ProcedureError {
    #[error(transparent)]
    Operator(#[from] OperatorError),
    #[error(transparent)]
    Kit(Box<dyn std::error::Error + Send + Sync>),
    #[error("this drill has `aws-rules`, and AWS cannot promote a replica; use it as it is")]
    PromotionUnderAwsRules,
    #[error("cannot promote {region}, the default Region; choose another with --in")]
    DefaultCandidate {
        region: Region,
        source: OperatorError,
    },
    #[error("this deployment has no Region `{region}`, only {}", known.join(", "))]
    UnknownRegion { region: Region, known: Vec<String> },
    #[error("`{0}` is not a data Region of this deployment")]
    NotDataRegion(Region),
    #[error("`{0}` does not serve: start it, and repeat the command")]
    NotServing(Region),
    #[error(
        "{} has not learned that {} became the primary of {key}. Restore its link to the other \
         Regions, and repeat the command",
        region.escape_debug(),
        primary.escape_debug()
    )]
    StalePrimary {
        region: String,
        primary: String,
        key: KeyId,
    },
    #[error(
        "the failback would make {0} the identity home without the secrets of its access keys, \
         and IAM requests would fail. Pass the registered kit with --kit, or the present recovery \
         key with --recovery-key. If the deployment has neither, run `meridian kit register` or \
         `meridian region recovery-key` first"
    )]
    NeedsKit(Region),
    #[error("node {0} is not a member: add it first")]
    NotMember(NodeId),
    #[error(
        "node {0} does not respond to the leader, so it stays a learner. Start it and repeat the \
         command, or remove it"
    )]
    SilentLearner(NodeId),
    #[error(
        "node {node} stays a learner, because too few voters would respond. Start nodes {silent:?}, \
         and repeat the command"
    )]
    WouldLoseQuorum { node: NodeId, silent: Vec<NodeId> },
    #[error("node {node} is not a voter now: fix the cause, and repeat this command")]
    NotReplaced {
        node: NodeId,
        source: Box<ProcedureError>,
    },
}

impl From<AdminError> for ProcedureError {
    fn from(error: AdminError) -> Self {
        Self::Operator(error.into())
    }
}
