//! Why a procedure has stopped.

mod key;
mod kit;

use kms_admin::{AdminError, ConfirmError, OperatorError};
use kms_os::{error::FileError, file::PrivateFileError};
use kms_types::{KeyId, NodeId, Region};
use std::path::PathBuf;

pub use self::{key::KeyError, kit::KitError};

/// Why a procedure has not begun, or could not go on.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ProcedureError {
    #[error(transparent)]
    Operator(#[from] OperatorError),
    #[error(transparent)]
    Kit(#[from] KitError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Secret(#[from] PrivateFileError),
    #[error(transparent)]
    Pki(#[from] kms_pki::authority::PkiError),
    #[error(transparent)]
    RootKey(#[from] kms_rootkey::RootKeyError),
    #[error(transparent)]
    HomeSecrets(Box<dyn std::error::Error + Send + Sync>),
    #[error("`{}` already exists and is never overwritten: choose another --output", .0.display())]
    OutputExists(PathBuf),
    #[error(
        "`{}` is not an operator certificate; to revoke a node's access, use `meridian node \
         remove`",
        .0.display()
    )]
    NotOperatorCertificate(PathBuf),
    #[error(
        "this is your own certificate: revoke it with that of another operator (`meridian cert \
         operator`)"
    )]
    OwnCertificate,
    #[error("`{0}` is missing from `nodes.json` in the operator directory; add its addresses")]
    UnlistedRegion(String),
    #[error("no exposed secret is named `{}`; `meridian secrets` lists them", .0.escape_debug())]
    UnknownSecret(String),
    #[error(
        "the theft is not recorded, because no Region that responds knows `{region}`. If all are \
         lost, report it after the recovery"
    )]
    TheftNotRecorded {
        region: Region,
        source: OperatorError,
    },
    #[error(
        "the identity home does not respond: start it, promote another Region, or run `meridian \
         recover`"
    )]
    HomeSilent,
    #[error("the theft is not recorded ({0}). Start or recover a Region, and repeat the command")]
    TheftUnreported(String),
    #[error(
        "the theft is reported, but the stolen node is the only one of `{0}`. If it still runs, add \
         another with `meridian node prepare`. Otherwise run `meridian recover --lost {0}`, and \
         use its operator directory. Then repeat this command"
    )]
    OnlyNodeStolen(Region),
    #[error(
        "other members still count node {0}, so no secret was sent. Keep it from reaching them and \
         this machine, and repeat the command"
    )]
    StolenNodeStays(NodeId),
    #[error(
        "node {1} of `{0}` has joined since the plan, and shows no certificate from the kit, so no \
         secret was sent. Start it if it is yours, or else run `meridian node remove {1} --in {0}`. \
         Then repeat the command"
    )]
    UnplannedMember(Region, NodeId),
    #[error(
        "both {0} and {1} take themselves for the identity home. Restore the links between the \
         Regions, and repeat the command"
    )]
    TwoHomes(Region, Region),
    #[error(
        "{region} is the identity home, so its restore would undo the IAM changes since its \
         backup. Run `meridian key promote {key} --in {successor}` with --kit first, or pass \
         --accept-iam-loss"
    )]
    RenewsHome {
        region: Region,
        key: KeyId,
        successor: String,
    },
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
    #[error(
        "node {node} has the API address {} in its own [[member]] entry: pass that, or correct the \
         entry. If the node is a member by now, remove it first",
        configured.escape_debug()
    )]
    OtherApiAddress { node: NodeId, configured: String },
    #[error(
        "only `{0}` has the identity key, so IAM could never change again. Recover it if it is lost. \
         Then run `meridian region readmit` for another Region, and promote that"
    )]
    LastIdentityHolder(Region),
    #[error(
        "node {0} does not respond: start it with an empty data directory, and repeat the command"
    )]
    SilentReplacement(NodeId),
    #[error(
        "{lines}\nThese are not the pinned members of `{region}`, and no majority of those reports \
         the change. If you have recovered or restored the Region, pass --kit. Otherwise another \
         machine may have taken an address"
    )]
    OtherKeys { region: Region, lines: String },
    #[error("the keys cannot be stored: pass --operator with a directory that you can write")]
    NoPinFile,
    #[error(
        "node {0} lacks the Region's present signing key: give it a member's `signing.key` and \
         `root.key`, and repeat the command"
    )]
    OtherSigningKey(NodeId),
    #[error(
        "node {0} has a root key that the Region does not use: give it a member's `root.key`, and \
         repeat the command"
    )]
    OtherRootKey(NodeId),
    #[error("node {0} is not a member: add it first")]
    NotMember(NodeId),
    #[error(
        "node {0} does not respond to the leader, so it stays a learner. Start it and repeat the \
         command, or remove it"
    )]
    SilentLearner(NodeId),
    #[error(
        "node {node} stays a learner, because this machine cannot check it at {}: `meridian status` \
         says why",
        cluster.escape_debug()
    )]
    UnreachableLearner { node: NodeId, cluster: String },
    #[error(
        "node {node} stays a learner, because too few voters would respond. Start nodes {silent:?}, \
         and repeat the command"
    )]
    WouldLoseQuorum { node: NodeId, silent: Vec<NodeId> },
    #[error(
        "node {node} is not a voter now: fix the cause and repeat this command, or run `meridian \
         node add {node} --promote` with its addresses"
    )]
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

impl From<ConfirmError> for ProcedureError {
    fn from(error: ConfirmError) -> Self {
        Self::Operator(error.into())
    }
}
