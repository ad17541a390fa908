//! Name lookups through the system's resolver, with the last good addresses as a fallback.

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    thread,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// The C library waits five seconds for a dead name server before it asks the next one.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a lookup may delay a connection to a name with known addresses.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(50);
/// A peer's name may appear a moment after this node has started.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// A name that is not looked up again for so long is no longer needed.
const FORGET_AFTER: Duration = Duration::from_secs(15);

/// Only configured hosts are ever looked up, which bounds this.
static NAMES: Mutex<BTreeMap<String, watch::Sender<Lookups>>> = Mutex::new(BTreeMap::new());

/// Whether the last good addresses may stand in for a lookup that fails or is slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Staleness {
    /// For TLS, which notices when an address has passed to another host.
    Allowed,
    /// For plain text.
    Refused,
}

#[derive(Debug, Default)]
struct Lookups {
    last_good: Option<Vec<SocketAddr>>,
    last_error: Option<String>,
    running_since: Option<Instant>,
    /// When the first lookup and the latest one ended.
    finished: Option<(Instant, Instant)>,
    is_peer: bool,
}

impl Lookups {
    fn lasting_error(&self, now: Instant) -> Option<&String> {
        let (first, latest) = self
            .finished
            .filter(|_| self.is_peer && self.last_good.is_none())?;
        let is_needed = self.running_since.is_some() || now - latest < FORGET_AFTER;
        self.last_error
            .as_ref()
            .filter(|_| is_needed && latest - first >= REPORT_AFTER)
    }
}

/// Returns the addresses of `HOST:PORT`.
pub async fn resolve(address: &str, staleness: Staleness) -> io::Result<Vec<SocketAddr>> {
    match address.parse() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => await_lookup(address, begin_lookup(address, system_lookup), staleness).await,
    }
}

/// Looks a peer up in the background, so that it has addresses if DNS fails before its first use.
pub fn prefetch(address: &str) {
    if address.parse::<SocketAddr>().is_err() {
        names()
            .entry(address.to_owned())
            .or_default()
            .send_modify(|it| it.is_peer = true);
        begin_lookup(address, system_lookup);
    }
}

/// Returns each name from [`prefetch`] that has never resolved and keeps failing, with its error.
pub fn unresolved_peers() -> Vec<(String, String)> {
    let now = Instant::now();
    names()
        .iter()
        .filter_map(|(name, it)| Some((name.clone(), it.borrow().lasting_error(now)?.clone())))
        .collect()
}

fn names() -> MutexGuard<'static, BTreeMap<String, watch::Sender<Lookups>>> {
    NAMES.lock()
}

fn system_lookup(address: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(address.to_socket_addrs()?.collect())
}

/// Joins the name's running lookup, or starts one.
fn begin_lookup(
    address: &str,
    lookup: fn(&str) -> io::Result<Vec<SocketAddr>>,
) -> watch::Receiver<Lookups> {
    let mut names = names();
    let name = names.entry(address.to_owned()).or_default();
    if name.borrow().running_since.is_none() {
        name.send_modify(|lookups| lookups.running_since = Some(Instant::now()));
        let shared = name.clone();
        let owned = address.to_owned();
        // A lookup cannot be cancelled, and a command would wait for tokio's threads as it exits.
        let started = thread::Builder::new().spawn(move || finish(&shared, &owned, lookup(&owned)));
        if let Err(error) = started {
            finish(name, address, Err(error));
        }
    }
    name.subscribe()
}

fn finish(name: &watch::Sender<Lookups>, address: &str, found: io::Result<Vec<SocketAddr>>) {
    name.send_modify(|lookups| {
        match (&found, &lookups.last_good, &lookups.last_error) {
            (Err(error), Some(_), None) => {
                tracing::warn!(address, %error, "a name no longer resolves")
            }
            (Err(error), None, None) if lookups.is_peer => {
                tracing::warn!(address, %error, "cannot resolve a peer's name: check DNS")
            }
            _ => {}
        }
        let now = Instant::now();
        lookups.finished.get_or_insert((now, now)).1 = now;
        lookups.running_since = None;
        lookups.last_error = found.as_ref().err().map(io::Error::to_string);
        lookups.last_good = found.ok().or(lookups.last_good.take());
    });
}

async fn await_lookup(
    address: &str,
    mut name: watch::Receiver<Lookups>,
    staleness: Staleness,
) -> io::Result<Vec<SocketAddr>> {
    let has_fallback = staleness == Staleness::Allowed && name.borrow().last_good.is_some();
    let deadline = match name.borrow().running_since {
        Some(since) if has_fallback => since + REFRESH_TIMEOUT,
        _ => Instant::now() + LOOKUP_TIMEOUT,
    };
    let finished = async {
        if name.borrow_and_update().running_since.is_some() {
            // The sender lives in `NAMES`.
            let _ = name.changed().await;
        }
    };
    let failure = match timeout_at(deadline, finished).await {
        Ok(()) => name.borrow().last_error.clone(),
        Err(_) => Some(format!(
            "no name server responded within {LOOKUP_TIMEOUT:?}"
        )),
    };
    match failure {
        Some(why) if !has_fallback => {
            Err(io::Error::other(format!("cannot resolve {address}: {why}")))
        }
        _ => Ok(name.borrow().last_good.clone().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_reported_only_while_it_has_no_address_and_keeps_failing() {
        let first = Instant::now();
        let latest = first + REPORT_AFTER;
        let failing = || Lookups {
            last_error: Some("SERVFAIL".into()),
            finished: Some((first, latest)),
            is_peer: true,
            ..Lookups::default()
        };
        assert!(failing().lasting_error(latest).is_some());
        assert_eq!(failing().lasting_error(latest + FORGET_AFTER), None);
        for quiet in [
            Lookups {
                is_peer: false,
                ..failing()
            },
            Lookups {
                last_good: Some(Vec::new()),
                ..failing()
            },
            Lookups {
                finished: Some((first, first)),
                ..failing()
            },
        ] {
            assert_eq!(quiet.lasting_error(latest), None);
        }
    }

    #[tokio::test]
    async fn the_last_good_addresses_stand_in_only_where_allowed() {
        let name = "node.invalid:1";
        let ask = |lookup, staleness| await_lookup(name, begin_lookup(name, lookup), staleness);
        let fails = |_: &str| Err(io::Error::other("SERVFAIL"));
        let error = ask(fails, Staleness::Allowed).await.unwrap_err();
        assert_eq!(error.to_string(), "cannot resolve node.invalid:1: SERVFAIL");

        let first = ask(|_| system_lookup("127.0.0.1:1"), Staleness::Allowed).await;
        let moved = ask(|_| system_lookup("[::1]:1"), Staleness::Refused)
            .await
            .unwrap();
        assert_ne!(first.unwrap(), moved);
        assert_eq!(ask(fails, Staleness::Allowed).await.unwrap(), moved);
        assert!(ask(fails, Staleness::Refused).await.is_err());
        let hangs = |_: &str| loop {
            thread::park();
        };
        assert_eq!(ask(hangs, Staleness::Allowed).await.unwrap(), moved);
    }
}
