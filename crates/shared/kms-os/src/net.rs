//! Opens TCP connections and listeners, for nodes and commands alike.

mod resolver;

pub use resolver::{Staleness, prefetch, resolve, unresolved_peers};

use socket2::SockRef;
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
    time::timeout,
};

/// The next attempt begins when the earlier ones have been silent for this long, as in RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const BACKLOG: u32 = 1024;

/// Connects to `HOST:PORT`. The name lookup has its own time budget, and `limit` begins after it.
pub async fn connect(
    address: &str,
    staleness: Staleness,
    limit: Duration,
) -> io::Result<TcpStream> {
    let targets = resolve(address, staleness).await?;
    let connected = timeout(limit, connect_any(&targets))
        .await
        .unwrap_or_else(|_| {
            let why = format!("no response within {limit:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, why))
        });
    let stream = connected.map_err(|error| {
        let targets: Vec<String> = targets.iter().map(SocketAddr::to_string).collect();
        let why = format!("cannot connect to {}: {error}", targets.join(" or "));
        io::Error::new(error.kind(), why)
    })?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn connect_any(targets: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut untried = targets.iter();
    // The kernel would repeat a lost SYN only after a second.
    let mut retries = targets.iter();
    let mut attempts = JoinSet::new();
    let mut failure = io::Error::other("the name has no address");
    let mut next = untried.next();
    loop {
        if let Some(target) = next {
            attempts.spawn(TcpStream::connect(*target));
        }
        next = match timeout(ATTEMPT_DELAY, attempts.join_next()).await {
            Err(_) => untried.next().or_else(|| retries.next()),
            Ok(None) => return Err(failure),
            Ok(Some(attempt)) => match attempt? {
                Ok(stream) => return Ok(stream),
                Err(error) => {
                    failure = error;
                    untried.next()
                }
            },
        };
    }
}

/// Listens on `address`. `[::]` includes IPv4, also on a machine without IPv6.
pub async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    if address.ip() != Ipv6Addr::UNSPECIFIED {
        return TcpListener::bind(address).await;
    }
    let Ok(socket) = TcpSocket::new_v6() else {
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await;
    };
    SockRef::from(&socket).set_only_v6(false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Returns `HOST:PORT`, with brackets around an IPv6 address.
pub fn with_port(host: &str, port: u16) -> String {
    match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("[{host}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refusing_address_is_skipped_or_named() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let open = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let targets = [closed.local_addr().unwrap(), open.local_addr().unwrap()];
        let stream = connect_any(&targets).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), targets[1]);

        let address = targets[0].to_string();
        let refused = connect(&address, Staleness::Refused, Duration::from_secs(60)).await;
        let error = refused.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert!(error.to_string().contains(&address), "{error}");
    }
}
