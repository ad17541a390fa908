//! Who has a connection, and who loses it when there is no room for another: first those that never
//! carried a verified request, from the address that has most of them.
//!
//! An SDK keeps connections for its next calls. They are as silent as a stranger's, and what tells
//! them apart is that somebody vouched for a request on them.

use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fmt::Display,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

/// What a connection may hold without asking.
pub const OWN_BYTES: usize = 16 * 1024;
/// Without a pause, the attempt after a failed accept would fail at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// As many connections as there may be.
pub struct Slots {
    free: Arc<Semaphore>,
    unverified: Arc<Unverified>,
    numbers: AtomicU64,
    closed: AtomicU64,
}

impl Slots {
    /// Allows at most `most` connections at a time.
    pub fn new(most: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(most)),
            unverified: Arc::default(),
            numbers: AtomicU64::new(0),
            closed: AtomicU64::new(0),
        }
    }

    /// Allows as many connections as there are file descriptors.
    pub fn unlimited() -> Self {
        Self::new(Semaphore::MAX_PERMITS)
    }

    /// Runs `handle` in a task for each connection, until it ends or loses its slot. Dropping the
    /// future closes the listener and the connections.
    pub async fn serve<F, E: Display>(
        self,
        listener: TcpListener,
        handle: impl Fn(TcpStream, SocketAddr, Arc<Slot>) -> F,
    ) where
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        let mut connections = JoinSet::new();
        loop {
            let (stream, peer, slot) = self.accept(&listener).await;
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%error, %peer, "cannot set TCP_NODELAY");
            }
            let slot = Arc::new(slot);
            let connection = handle(stream, peer, slot.clone());
            connections.spawn(async move {
                tokio::select! {
                    result = connection => if let Err(error) = result {
                        tracing::debug!(%error, %peer, "a connection failed");
                    },
                    () = slot.closed() => {}
                }
            });
            // The set keeps finished tasks until they are joined.
            while connections.try_join_next().is_some() {}
        }
    }

    /// Returns the next connection with its peer and its slot. While it waits for the slot, further
    /// connections stay in the kernel's backlog.
    pub async fn accept(&self, listener: &TcpListener) -> (TcpStream, SocketAddr, Slot) {
        loop {
            match listener.accept().await {
                // A listener on `[::]` sees IPv4 clients as `::ffff:a.b.c.d`.
                Ok((stream, peer)) => {
                    return (stream, peer, self.take(peer.ip().to_canonical()).await);
                }
                Err(error) => {
                    tracing::warn!(%error, listener = ?listener.local_addr().ok(), "accept failed");
                    // The usual cause is a lack of file descriptors.
                    self.close_one();
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// A slot for a connection from `address`: a free one, or that of another which is closed for
    /// it. While every connection has carried a verified request, the new one waits.
    pub async fn take(&self, address: IpAddr) -> Slot {
        let permit = match self.free.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                self.close_one();
                // Fails only if the semaphore is closed, which nobody does.
                match self.free.clone().acquire_owned().await {
                    Ok(permit) => permit,
                    Err(_) => std::future::pending().await,
                }
            }
        };
        let number = self.numbers.fetch_add(1, Relaxed);
        let network = network(address);
        let closed = self.unverified.add(network, number);
        Slot {
            number,
            network,
            verified: AtomicBool::new(false),
            closed,
            usage: Mutex::new(Usage {
                under_way: 0,
                since: Instant::now(),
            }),
            unverified: self.unverified.clone(),
            own_bytes: Arc::new(Semaphore::new(OWN_BYTES)),
            _permit: permit,
        }
    }

    /// Closes the connection that can best be spared, if any can.
    fn close_one(&self) {
        let Some(network) = self.unverified.close_one() else {
            return;
        };
        let count = self.closed.fetch_add(1, Relaxed) + 1;
        // Told ever more rarely: who fills the connections must not fill the log as well.
        if count.is_power_of_two() {
            tracing::warn!(%network, count,
                "connection limit reached; closed an unauthenticated connection"
            );
        }
    }
}

/// The connections that have not carried a verified request, by network and in the order in which
/// they came.
#[derive(Default)]
struct Unverified(Mutex<BTreeMap<IpAddr, BTreeMap<u64, Arc<Notify>>>>);

impl Unverified {
    fn add(&self, network: IpAddr, number: u64) -> Arc<Notify> {
        let closed = Arc::new(Notify::new());
        let mut networks = self.0.lock();
        let connections = networks.entry(network).or_default();
        connections.insert(number, closed.clone());
        closed
    }

    fn remove(&self, network: IpAddr, number: u64) {
        let mut networks = self.0.lock();
        if let Some(connections) = networks.get_mut(&network) {
            connections.remove(&number);
            if connections.is_empty() {
                networks.remove(&network);
            }
        }
    }

    /// The oldest of the network with most of them. A new client is about to send its first
    /// request; who has been silent for longest is least likely to.
    fn close_one(&self) -> Option<IpAddr> {
        let mut networks = self.0.lock();
        let oldest = |connections: &BTreeMap<u64, _>| connections.keys().next().copied();
        let network = networks
            .iter()
            .max_by_key(|(_, connections)| (connections.len(), Reverse(oldest(connections))))
            .map(|(network, _)| *network)?;
        let connections = networks.get_mut(&network)?;
        let (_, closed) = connections.pop_first()?;
        closed.notify_one();
        if connections.is_empty() {
            networks.remove(&network);
        }
        Some(network)
    }
}

/// What one party is likely to have: an IPv4 address, or an IPv6 network of 64 bits, whose
/// addresses cost nothing.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// The right to be connected, and what is known of the connection. Given back when dropped.
pub struct Slot {
    number: u64,
    network: IpAddr,
    verified: AtomicBool,
    closed: Arc<Notify>,
    usage: Mutex<Usage>,
    unverified: Arc<Unverified>,
    /// What its request bodies may hold without asking the budget of all.
    pub own_bytes: Arc<Semaphore>,
    _permit: OwnedSemaphorePermit,
}

#[derive(Clone, Copy)]
struct Usage {
    under_way: u32,
    /// When the connection began, or its last request ended.
    since: Instant,
}

impl Slot {
    /// Somebody vouched for a request on this connection: it is not closed for others any more.
    pub fn verified(&self) {
        if !self.verified.swap(true, Relaxed) {
            self.unverified.remove(self.network, self.number);
        }
    }

    /// Returns `true` once a request on this connection has had a valid signature.
    pub fn is_verified(&self) -> bool {
        self.verified.load(Relaxed)
    }

    /// Completes when another connection needs the slot.
    pub async fn closed(&self) {
        self.closed.notified().await;
    }

    /// A request is under way until the answer is dropped.
    pub fn begin(&self) -> UnderWay<'_> {
        self.usage.lock().under_way += 1;
        UnderWay(self)
    }

    /// Completes when the connection has had no request under way for as long as `limit` says, not
    /// counting what was before `from`. Pings and other bytes are no requests.
    pub async fn unused(&self, limit: impl Fn() -> Duration, from: Instant) {
        loop {
            let now = Instant::now();
            let usage = *self.usage.lock();
            let since = if usage.under_way > 0 {
                now
            } else {
                usage.since.max(from)
            };
            let until = since + limit();
            if until <= now {
                return;
            }
            sleep_until(until).await;
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if !self.is_verified() {
            self.unverified.remove(self.network, self.number);
        }
    }
}

/// See [`Slot::begin`].
pub struct UnderWay<'a>(&'a Slot);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let mut usage = self.0.usage.lock();
        usage.under_way -= 1;
        usage.since = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn is_closed(slot: &Slot) -> bool {
        slot.closed().now_or_never().is_some()
    }

    async fn take(slots: &Slots, address: &str) -> Slot {
        slots.take(address.parse().unwrap()).await
    }

    #[tokio::test]
    async fn the_oldest_of_the_address_with_most_goes_first() {
        let slots = Slots::new(4);
        let alone = take(&slots, "10.0.0.1").await;
        let first = take(&slots, "10.0.0.2").await;
        let second = take(&slots, "10.0.0.2").await;
        let known = take(&slots, "10.0.0.2").await;
        known.verified();
        let mut next = Box::pin(take(&slots, "10.0.0.3"));
        assert!((&mut next).now_or_never().is_none(), "no slot is free yet");
        assert!(is_closed(&first));
        assert!(!is_closed(&alone) && !is_closed(&second) && !is_closed(&known));
        drop(first);
        next.await;
    }

    #[tokio::test]
    async fn verified_connections_stay() {
        let slots = Slots::new(1);
        let known = take(&slots, "10.0.0.1").await;
        known.verified();
        let mut next = Box::pin(take(&slots, "10.0.0.2"));
        assert!((&mut next).now_or_never().is_none());
        assert!(!is_closed(&known));
        drop(known);
        next.await;
    }

    #[tokio::test]
    async fn nothing_is_remembered_of_connections_that_ended() {
        let slots = Slots::new(8);
        for address in ["10.0.0.1", "10.0.0.1", "2001:db8::1"] {
            let slot = take(&slots, address).await;
            if address == "2001:db8::1" {
                slot.verified();
            }
        }
        assert!(slots.unverified.0.lock().is_empty());
        assert_eq!(slots.free.available_permits(), 8);
    }

    #[test]
    fn addresses_of_one_party_are_one_network() {
        let network = |text: &str| network(text.parse().unwrap()).to_string();
        assert_eq!(network("2001:db8:1:2:3:4:5:6"), "2001:db8:1:2::");
        assert_eq!(network("::ffff:10.0.0.1"), "10.0.0.1");
    }

    #[tokio::test]
    async fn a_connection_is_unused_once_its_last_request_is_long_ago() {
        let limit = Duration::from_millis(40);
        let slots = Slots::new(1);
        let slot = take(&slots, "10.0.0.1").await;
        let began = Instant::now();
        let request = slot.begin();
        let busy = tokio::time::timeout(limit * 3, slot.unused(|| limit, began)).await;
        assert!(busy.is_err());
        drop(request);
        slot.unused(|| limit, began).await;
        assert!(began.elapsed() >= limit * 4, "{:?}", began.elapsed());
    }
}
