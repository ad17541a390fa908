//! What keeps a benchmark from having a result.

use kms_client::CallFailure;
use kms_crypto::CryptoError;
use kms_types::Region;

/// Why there are no figures.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The local cluster.
    #[error(transparent)]
    Local(#[from] meridian_local::error::Error),
    /// Flags out of range.
    #[error("{0}")]
    Range(&'static str),
    /// `--only` leaves nothing.
    #[error("no operation's name contains `{0}`")]
    NoOperation(String),
    /// No node takes changes.
    #[error("the benchmark stopped: `{0}` has no leader")]
    NoLeader(Region),
    /// A call that had to succeed.
    #[error("the benchmark stopped: {operation}: {error}")]
    Call {
        /// The operation.
        operation: String,
        /// Why.
        error: CallFailure,
    },
    /// An answer without what it must have. The answer is not repeated: it may hold a plaintext.
    #[error("the benchmark stopped: no {0} in a response")]
    NoMember(String),
    /// More than one call in a hundred failed.
    #[error("the benchmark stopped: {case}: {failed} of {calls} calls failed")]
    TooManyFailures {
        /// What was called.
        case: String,
        /// How many failed.
        failed: u64,
        /// How many were made.
        calls: u64,
    },
    /// A connection to a node.
    #[error("the benchmark stopped: cannot connect to {node}: {error}")]
    Connect {
        /// Its address.
        node: std::net::SocketAddr,
        /// Why.
        error: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A library call that had to succeed.
    #[error("the benchmark stopped: {0}")]
    Library(CryptoError),
    /// The same, while it was measured.
    #[error("the benchmark stopped: a library call failed")]
    LibraryFailed,
    /// A request that cannot be made, or a task or connection that broke.
    #[error("the benchmark stopped: {0}")]
    Broken(Box<dyn std::error::Error + Send + Sync>),
    /// A signal ended it.
    #[error("interrupted")]
    Interrupted,
}

/// For `map_err`: what should not happen, and is nobody's mistake.
pub(crate) fn broken(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Broken(Box::new(error))
}
