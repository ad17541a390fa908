//! Why an operator's command fails.

use kms_os::error::FileError;
use kms_types::Region;
use std::time::Duration;

use crate::AdminError;

/// What nodes answer to an operator, or do not.
#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    /// The operator's certificate or key cannot be used.
    #[error("{0}")]
    Identity(Box<dyn std::error::Error + Send + Sync>),
    /// A node refused, or could not be reached.
    #[error("node at {address}: {error}")]
    Node {
        /// Its cluster address.
        address: String,
        /// Why.
        error: AdminError,
    },
    /// A node said nothing in time.
    #[error("node at {address}: no response within {after:?}")]
    Silent {
        /// Its cluster address.
        address: String,
        /// How long was waited.
        after: Duration,
    },
    /// No node of the Region says that it leads.
    #[error("`{0}` has no reachable leader")]
    NoLeader(Region),
    /// No node of the Region says anything.
    #[error("`{0}` has no reachable node")]
    NoNode(Region),
    /// The nodes of a Region were founded or restored separately.
    #[error(
        "the nodes run separate copies of the Region, which share no changes. Keep one copy: stop \
         the other nodes, move their data away, give them its `incarnation`, and add them. Until \
         then, choose a copy with --admin"
    )]
    SeparateCopies,
    /// A Region refused.
    #[error("`{region}`: {error}")]
    Region {
        /// The Region.
        region: Region,
        /// Why.
        error: AdminError,
    },
    /// A command was refused.
    #[error("{0}")]
    Refused(AdminError),
    /// Users cannot call every Region.
    #[error("IAM identities are still unavailable after {seconds} s in {regions}")]
    NoIdentities {
        /// How long was waited.
        seconds: u64,
        /// The Regions without.
        regions: String,
    },
    /// The time of the Regions was moved, and what fell due takes longer.
    #[error(
        "the clocks were advanced, but some events that became due did not finish within {seconds} \
         s:\n{regions}"
    )]
    NotSettled {
        /// How long was waited.
        seconds: u64,
        /// What is due, a line per Region.
        regions: String,
    },
    /// The node stopped, or the connection ended, during a backup.
    #[error("the backup transfer was interrupted")]
    BackupBrokenOff,
    /// The local cluster lacks the Region that is to be commanded.
    #[error("the cluster has no such Region; `meridian local status` lists them")]
    NoRegion,
    /// The command acts on one Region, and the deployment has several.
    #[error("the deployment has several Regions: pass --in with one of {0}")]
    RegionNeeded(String),
    /// The node that `--admin` names belongs to another Region.
    #[error("the node at {address} belongs to `{found}`, not to `{wanted}`")]
    OtherRegion {
        /// The node's address.
        address: String,
        /// Its Region.
        found: String,
        /// The Region that was named.
        wanted: Region,
    },
    /// A secret is for a member, and this node is not known to be one.
    #[error(
        "the node at {address} gets no secret, because its key is not pinned as that of a member: \
         check it with `meridian node pin --in {region}`"
    )]
    NotPinned {
        /// The node's address.
        address: String,
        /// The Region that the secret is for.
        region: Region,
    },
    /// A node of another release.
    #[error("cannot parse the node's response; check that it runs the same release: {0}")]
    OtherAnswer(String),
    /// There is nobody whose status could be asked for.
    #[error(
        "no node address is known: check nodes.json in the operator directory, or pass --admin"
    )]
    NoAddress,
    /// A loss was not confirmed.
    #[error(transparent)]
    Confirm(#[from] ConfirmError),
    /// A file cannot be written.
    #[error(transparent)]
    File(#[from] FileError),
}

impl From<AdminError> for OperatorError {
    fn from(error: AdminError) -> Self {
        Self::Refused(error)
    }
}

/// A command that cannot be undone, and is not confirmed.
#[derive(Debug, thiserror::Error)]
pub enum ConfirmError {
    /// No name was typed, and nobody is there to type one.
    #[error(
        "{losses}.\nTo accept that, repeat the command with --confirm {name}{}",
        alternative.as_ref().map(|advice| format!(" (or {advice})")).unwrap_or_default()
    )]
    Needed {
        /// What would be lost.
        losses: String,
        /// The name.
        name: String,
        /// Another way to confirm, if the command has one.
        alternative: Option<String>,
    },
    /// Another name was typed.
    #[error("the confirmation `{typed}` does not match: type `{name}` to confirm")]
    Other {
        /// What was typed.
        typed: String,
        /// The name.
        name: String,
    },
}
