//! The history that a caller belongs to: a header of every call between the nodes of a Region
//! (invariant A5).
//!
//! Two histories can have the same configuration, incarnation and certificates, for example after
//! two restores of one backup. Raft would merge their logs, because it compares only terms and
//! indexes.

use kms_raft::NodeHistory;
use std::{fmt, sync::Arc};
use tonic::{Request, Status, body::Body, codegen::http};

const HEADER: &str = "meridian-history";
/// In a refusal: the [`Participation`] of the node that refuses.
const REFUSAL_HEADER: &str = "meridian-other-history";

/// Whether a node takes part in its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Participation {
    /// It is asking for admission.
    Starting,
    /// It is admitted.
    Admitted,
    /// It was refused and serves nothing.
    Refused,
}

impl Participation {
    fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Admitted => "admitted",
            Self::Refused => "refused",
        }
    }

    /// Returns the status with which a node refuses a caller of another history.
    pub(crate) fn refusal(self) -> Status {
        let mut status =
            Status::permission_denied("the caller belongs to another history of this Region");
        let value = tonic::metadata::AsciiMetadataValue::from_static(self.name());
        status.metadata_mut().insert(REFUSAL_HEADER, value);
        status
    }

    /// Reads a status that [`Self::refusal`] made.
    pub(crate) fn of_refusal(status: &Status) -> Option<Self> {
        let name = status.metadata().get(REFUSAL_HEADER)?;
        let all = [Self::Starting, Self::Admitted, Self::Refused];
        all.into_iter().find(|known| name == known.name())
    }
}

/// Returns the caller's history at the time of a call. It changes when an empty node joins.
#[derive(Clone)]
pub(crate) struct CallerHistory(pub(crate) Arc<dyn Fn() -> NodeHistory + Send + Sync>);

impl fmt::Debug for CallerHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CallerHistory({})", self.0())
    }
}

impl CallerHistory {
    pub(crate) fn add_to(&self, request: &mut Request<()>) -> Result<(), Status> {
        let value = self.0().to_string().parse();
        let value = value.map_err(|_| Status::internal("the history does not fit a header"))?;
        request.metadata_mut().insert(HEADER, value);
        Ok(())
    }
}

/// Returns the history that the caller names.
pub(crate) fn of(request: &http::Request<Body>) -> Result<NodeHistory, Status> {
    let parse = |value: &http::HeaderValue| {
        let history = value.to_str().ok().and_then(|text| text.parse().ok());
        history.ok_or_else(|| Status::invalid_argument("the caller's history is malformed"))
    };
    let named = request.headers().get(HEADER);
    named.map_or(Ok(NodeHistory::Unidentified), parse)
}
