//! Name lookups through the system's resolver, with the last good addresses as a fallback.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::{Mutex, PoisonError},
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
}

/// Returns the addresses of `HOST:PORT`.
pub async fn resolve(address: &str, staleness: Staleness) -> io::Result<Vec<SocketAddr>> {
    match address.parse() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => await_lookup(address, begin_lookup(address, system_lookup), staleness).await,
    }
}

/// Looks a name up in the background, so that it has addresses if DNS fails before its first use.
pub fn prefetch(address: &str) {
    if address.parse::<SocketAddr>().is_err() {
        begin_lookup(address, system_lookup);
    }
}

fn system_lookup(address: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(address.to_socket_addrs()?.collect())
}

/// Joins the name's running lookup, or starts one.
fn begin_lookup(
    address: &str,
    lookup: fn(&str) -> io::Result<Vec<SocketAddr>>,
) -> watch::Receiver<Lookups> {
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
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
        if let (Err(error), Some(_), None) = (&found, &lookups.last_good, &lookups.last_error) {
            tracing::warn!(address, %error, "a name no longer resolves");
        }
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
