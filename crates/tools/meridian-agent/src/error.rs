use kms_client::ClientError;
use kms_os::error::FileError;
use std::{io, net::SocketAddr};

/// Why the agent does not run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A Region's endpoint is the agent's own address.
    #[error(
        "the endpoint of {0} is the agent itself ({1}); pass the Region's KMS endpoint with \
         --region {0}=URL"
    )]
    ForwardsToItself(kms_types::Region, std::net::SocketAddr),
    /// Nobody else may hear what programs send to it.
    #[error(
        "`{0}` is reachable from other machines, but the agent serves plain HTTP: use a loopback \
         address"
    )]
    NotLoopback(SocketAddr),
    /// The port is somebody else's.
    #[error("cannot listen on {address}")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// One Region, two addresses.
    #[error("Region `{0}` is specified twice")]
    Twice(kms_types::Region),
    /// One alias, two keys.
    #[error("--alias gives `{0}` two keys in one account and Region; remove one")]
    PinnedTwice(String),
    /// A pin that no request could use.
    #[error("--alias names `{0}`, which is in none of the agent's Regions; check --region")]
    PinnedElsewhere(String),
    /// The saved state may hold refusals, so it is not ignored.
    #[error("cannot load the agent's state (delete the file to start without it)")]
    LoadState(#[source] FileError),
    /// The state directory cannot be written.
    #[error("cannot save the agent's state (check --state-dir)")]
    SaveState(#[source] FileError),
    /// A Region cannot be asked.
    #[error(transparent)]
    Client(#[from] ClientError),
}
