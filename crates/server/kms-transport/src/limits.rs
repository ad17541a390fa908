//! Sizes and times of the cluster port.

use std::time::Duration;

/// Entries of one AppendEntries message are packed up to this size; one larger entry travels alone.
pub const MAX_APPEND_BYTES: usize = 4 << 20;
/// Largest message that the Raft and node services decode: one entry of the largest size that
/// kms-state decodes.
pub(crate) const MAX_RAFT_MESSAGE_BYTES: usize = 20 << 20;
/// Largest chunk of a snapshot.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Largest snapshot that is received.
pub const MAX_SNAPSHOT_BYTES: u64 = 64 << 30;
/// Largest message between Regions.
pub const MAX_REGION_MESSAGE_BYTES: usize = 4 << 20;
/// Room for the frame around a payload of the largest size.
pub(crate) const FRAME_BYTES: usize = 1024;

/// The time limit for TCP's handshake, and again for that of TLS. Name lookups have their own.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The same to another Region, which may be a satellite away: TCP and TLS take two round trips.
/// Messages that wait for it are given up earlier (DELIVER_TIMEOUT), the connection is not.
pub(crate) const FAR_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A TLS handshake that a client does not finish by then is dropped.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Handshakes at a time; further connections wait for their turn.
const MAX_HANDSHAKES: usize = 1024;
/// HTTP/2 pings of a caller, so that a vanished peer is noticed without traffic.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Those of the end that is called, which only has to free what a vanished caller has left.
pub(crate) const CALLED_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// A ping without an answer by then ends the connection.
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// A pre-vote waits for no disk, and one that is granted later says little about the present.
pub(crate) const PRE_VOTE_TIMEOUT: Duration = Duration::from_secs(2);
/// More than an Ethernet packet holds, so that a probe fails on a path that loses full packets.
pub(crate) const PROBE_PADDING: &[u8] = &[0; 2048];
/// A Region's other nodes are probed too if the preferred one has not responded by then.
pub(crate) const PROBE_HEDGE_DELAY: Duration = Duration::from_millis(500);
/// A snapshot whose next chunk has not come by then is given up: its sender may have vanished, and
/// the next leader's has to wait for it.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(8);
/// The question how much of a snapshot has come, which may have to wait for that.
pub(crate) const PROGRESS_TIMEOUT: Duration = Duration::from_secs(20);
/// One attempt to deliver a message to one node of a peer Region.
pub const DELIVER_TIMEOUT: Duration = Duration::from_secs(2);
/// One attempt to have another Region remember audit records: its disk has a part in it.
pub(crate) const REMEMBER_TIMEOUT: Duration = Duration::from_secs(5);
/// Deliveries in flight to one peer Region.
pub(crate) const DELIVERIES_IN_FLIGHT: usize = 64;
/// Calls in progress on one connection.
pub(crate) const STREAMS_PER_CONNECTION: u32 = 4096;
/// How long open calls may take to finish when the server stops.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns how many files this process may have open.
pub fn open_file_limit() -> usize {
    // The limit is never lowered, so this only reads it.
    usize::try_from(kms_os::platform::raise_open_file_limit(0)).unwrap_or(usize::MAX)
}

/// Returns how many of these files the cluster port gives to unauthenticated clients.
pub fn max_handshakes(open_files: usize) -> usize {
    (open_files / 8).clamp(1, MAX_HANDSHAKES)
}
