//! Nodes that start again, after whatever stopped them.

use super::{Context, Log};
use crate::address::Address;
use crate::host::{Host, StartError};
use crate::invariants::{Violation, broken};
use kms_os::error::explain;

/// How long a stopped node stays away, in milliseconds: least and most.
///
/// The least is below an election timeout, so that a leader may be back before anybody has missed
/// it. After the most its log is behind what the others have purged, and it gets a snapshot.
const AWAY_MS: (u64, u64) = (50, 4_000);
/// The same for a process that ended by itself: a supervisor waits a little before it tries again.
const AWAY_AFTER_FAILURE_MS: (u64, u64) = (100, 2_500);

/// Stops a node, if it runs, and starts it again after a while.
pub(super) fn stop(context: &mut Context<'_>, at: Address, how: fn(&mut Host)) {
    stop_for(context, at, AWAY_MS, how);
}

/// The same with another least and most.
pub(super) fn stop_for(
    context: &mut Context<'_>,
    at: Address,
    (least_ms, most_ms): (u64, u64),
    how: fn(&mut Host),
) {
    let Some(host) = context.deployment.hosts.get_mut(&at) else {
        return;
    };
    if host.is_up() {
        how(host);
        let away_ms = context.ongoing.draw.between(least_ms, most_ms);
        start_at(context, context.now_ms() + away_ms, at);
    }
}

/// The node starts at this time, or when all faults end.
pub(super) fn start_at(context: &mut Context<'_>, at_ms: u64, address: Address) {
    context.end_at(at_ms, move |context| {
        match context.deployment.hosts.get_mut(&address) {
            Some(host) => start(host, context.log),
            None => Ok(()),
        }
    });
}

/// Processes whose storage failed have ended; they come back after a while.
pub(super) fn restart_failed(context: &mut Context<'_>) {
    for address in context.everybody() {
        let Some(host) = context.deployment.hosts.get_mut(&address) else {
            continue;
        };
        if host.has_failed() {
            (context.log)(format_args!(
                "{address}: the process ended, its storage failed"
            ));
            // The disk may have refused because its power went in the middle of an operation.
            stop_for(context, address, AWAY_AFTER_FAILURE_MS, Host::cut_power);
        }
    }
}

/// Starts a process that does not run. Whatever the power cuts left, its storage opens (A1, A4).
pub(super) fn start(host: &mut Host, log: Log<'_>) -> Result<(), Violation> {
    // A node with a damaged disk waits for another one.
    if host.is_up() || host.broken {
        return Ok(());
    }
    let address = host.address;
    match host.start() {
        Ok(()) => {
            log(format_args!("{address} starts"));
            Ok(())
        }
        // A full disk is no damage: the start is tried again when all faults end.
        Err(StartError::Storage(error)) if kms_raft::lacks_room(&error) => {
            log(format_args!("{address} does not start: {error}"));
            Ok(())
        }
        Err(error) => broken(
            "A4",
            format!("{address} does not start: {}", explain(&error)),
        ),
    }
}
