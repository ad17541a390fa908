//! Which ports a new cluster gets, and whether those of an old one are still free. Clusters that
//! start at the same moment get different ports. Against other programs nothing is reserved: one
//! may come between the check and the node's own bind, and then the node says so.

use kms_types::Entropy;
use parking_lot::Mutex;
use std::{net::TcpListener, os::fd::OwnedFd};

use crate::{
    error::SpecError,
    layout::{Cluster, loopback},
};

/// Below the range that systems hand out for outgoing connections: otherwise a connection of ours
/// could take the port of a node that is down for a moment.
const RANGE: std::ops::Range<u16> = 10_000..30_000;
const ATTEMPTS: usize = 200;

/// `count` ports in a row: from `base`, or a free block.
pub fn choose(
    base: Option<u16>,
    count: u16,
    entropy: &mut dyn Entropy,
) -> Result<std::ops::Range<u16>, SpecError> {
    match base {
        Some(base) => given(base, count),
        None => free_block(count, entropy).ok_or(SpecError::NoFreePorts(count)),
    }
}

/// Like [`choose`], but skips the port of an emulator that may not listen yet.
pub fn choose_except(
    base: Option<u16>,
    count: u16,
    emulator: Option<u16>,
    entropy: &mut dyn Entropy,
) -> Result<Vec<u16>, SpecError> {
    Ok(match (base, emulator) {
        (Some(base), Some(port)) if port > base && port - base < count => {
            let before = port - base;
            given(base, before)?
                .chain(given(port.saturating_add(1), count - before)?)
                .collect()
        }
        (None, Some(port)) => choose(None, count + 1, entropy)?
            .filter(|it| *it != port)
            .collect(),
        _ => choose(base, count, entropy)?.collect(),
    })
}

fn given(base: u16, count: u16) -> Result<std::ops::Range<u16>, SpecError> {
    let too_high = || SpecError::PortsTooHigh { count, base };
    let end = base
        .checked_add(count)
        // Port 0 means any free port, and so cannot be the first of a block.
        .filter(|_| base > 0)
        .ok_or_else(too_high)?;
    match (base..end).find(|port| !is_free(*port)) {
        Some(port) => {
            let remedy = "choose another base with --port BASE";
            Err(SpecError::PortTaken {
                port,
                what: format!("one of {count} starting at --port {base}"),
                remedy,
            })
        }
        None => Ok(base..end),
    }
}

fn free_block(count: u16, entropy: &mut dyn Entropy) -> Option<std::ops::Range<u16>> {
    let room = RANGE.end.checked_sub(RANGE.start)?.checked_sub(count)?;
    (0..ATTEMPTS).find_map(|_| {
        let start = RANGE.start + u16::from_le_bytes(entropy.array()) % room;
        let block = start..start + count;
        // Claimed before it is looked at: until its nodes have started, another cluster's ports
        // look free.
        (claim(&block) && block.clone().all(is_free)).then_some(block)
    })
}

/// Ports that are claimed together, so that a cluster claims few names.
const GROUP: u16 = 16;

/// The claims of this process. They last as long as it does: until then its nodes have bound their
/// ports.
static CLAIMS: Mutex<Vec<OwnedFd>> = Mutex::new(Vec::new());

/// Claims the groups of `block`. Returns `false` if another cluster has one of them.
fn claim(block: &std::ops::Range<u16>) -> bool {
    let groups = block.start / GROUP..=(block.end.saturating_sub(1)) / GROUP;
    let bind = |group| kms_os::platform::lock_port_group(group, GROUP);
    let claimed: Result<Vec<OwnedFd>, std::io::Error> = groups.map(bind).collect();
    // The names that were free are given back with the error.
    let Ok(claimed) = claimed else { return false };
    CLAIMS.lock().extend(claimed);
    true
}

/// Refuses a cluster any of whose ports is in use, naming the first.
pub fn check(cluster: &Cluster) -> Result<(), SpecError> {
    let moved = "choose another with --gateway-port PORT";
    if cluster
        .serving
        .services
        .as_ref()
        .and_then(|url| url.local_port())
        == Some(cluster.gateway)
    {
        return Err(SpecError::EmulatorOnGateway(cluster.gateway));
    }
    let fixed = "start another cluster with --data-dir DIR (its --port BASE chooses the ports)";
    let gateway = std::iter::once((cluster.gateway, "the gateway".to_owned(), moved));
    let regions = cluster
        .data_regions()
        .filter_map(|r| Some((r.gateway?, format!("the endpoint of {}", r.name), fixed)));
    let nodes = cluster.nodes().flat_map(|(key, node)| {
        [
            (node.api, format!("the API of {key}"), fixed),
            (node.cluster, format!("the cluster port of {key}"), fixed),
        ]
    });
    let emulator = cluster
        .serving
        .services
        .as_ref()
        .and_then(|url| url.local_port());
    let emulator = emulator.filter(|port| *port != cluster.gateway);
    match gateway
        .chain(regions)
        .chain(nodes)
        .find(|(port, ..)| Some(*port) == emulator || !is_free(*port))
    {
        Some((port, what, remedy)) => Err(SpecError::PortTaken { port, what, remedy }),
        None => Ok(()),
    }
}

/// A listener there, on any free port for 0.
pub fn listen(place: std::net::SocketAddr) -> std::io::Result<tokio::net::TcpListener> {
    let listener = TcpListener::bind(place)?;
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}

/// What keeps the gateway from listening, with what can be done.
pub fn cannot_listen(place: std::net::SocketAddr, what: &str, error: &std::io::Error) -> SpecError {
    let what = what.to_owned();
    match error.kind() {
        std::io::ErrorKind::PermissionDenied => SpecError::PortForbidden {
            port: place.port(),
            what,
        },
        std::io::ErrorKind::AddrNotAvailable => SpecError::NoSuchAddress {
            address: place.ip(),
        },
        _ => SpecError::PortTaken {
            port: place.port(),
            what,
            remedy: "choose another with --gateway-port PORT",
        },
    }
}

/// True if a listener can be bound on the loopback address.
pub fn is_free(port: u16) -> bool {
    match TcpListener::bind(loopback(port)) {
        Ok(_) => true,
        // Only root may have it: who listens on it says so.
        Err(error) => error.kind() == std::io::ErrorKind::PermissionDenied,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_os::system::OsEntropy;

    #[test]
    fn free_block_has_the_asked_length_and_can_be_bound() {
        let block = choose(None, 22, &mut OsEntropy).unwrap();
        assert_eq!(block.len(), 22);
        assert!(block.start >= RANGE.start && block.end <= RANGE.end);
    }

    #[test]
    fn clusters_that_start_at_the_same_moment_get_different_ports() {
        let mut blocks: Vec<_> = (0..40)
            .map(|_| choose(None, 9, &mut OsEntropy).unwrap())
            .collect();
        blocks.sort_by_key(|block| block.start);
        assert!(
            blocks.windows(2).all(|pair| pair[0].end <= pair[1].start),
            "{blocks:?}"
        );
    }

    #[test]
    fn taken_port_of_a_given_base_is_named_with_the_flag() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let message = choose(Some(port), 3, &mut OsEntropy)
            .unwrap_err()
            .to_string();
        assert!(
            message.contains(&format!("port {port} ")) && message.contains("--port"),
            "{message}"
        );
    }

    #[test]
    fn base_without_room_is_refused() {
        assert!(matches!(
            choose(Some(65_530), 22, &mut OsEntropy),
            Err(SpecError::PortsTooHigh { .. })
        ));
        assert!(matches!(
            choose(Some(0), 22, &mut OsEntropy),
            Err(SpecError::PortsTooHigh { .. })
        ));
    }
}
