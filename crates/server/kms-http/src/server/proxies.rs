//! Finds the client behind a proxy: from the PROXY protocol if the proxy passes TLS through, and
//! from `X-Forwarded-For` and `X-Forwarded-Proto` if it ends TLS. Anyone can send these, so only
//! the configured networks are believed.

use http::{HeaderMap, HeaderName};
use kms_types::Network;
use proxy_header::{ParseConfig, ProxyHeader};
use std::{
    io,
    net::{IpAddr, SocketAddr},
};
use tokio::{io::AsyncReadExt, net::TcpStream};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// The proxies that are believed; none by default.
#[derive(Debug, Clone, Default)]
pub struct TrustedProxies {
    with_headers: Vec<Network>,
    with_proxy_protocol: Vec<Network>,
}

impl TrustedProxies {
    /// Believes every address of these networks.
    pub fn new(networks: Vec<Network>) -> Self {
        Self {
            with_headers: networks,
            with_proxy_protocol: Vec::new(),
        }
    }

    /// Requires the PROXY protocol from these networks. If it were optional, a client behind a
    /// balancer that does not send it could.
    pub fn with_proxy_protocol(self, networks: Vec<Network>) -> Self {
        Self {
            with_proxy_protocol: networks,
            ..self
        }
    }

    fn is_trusted(&self, address: IpAddr) -> bool {
        self.with_headers
            .iter()
            .any(|network| network.contains(address))
    }

    /// Consumes a listed peer's header of the PROXY protocol, version 2, and returns the client's
    /// address. For other peers, and in a health check, that is `peer`.
    pub(super) async fn read_origin(
        &self,
        stream: &mut TcpStream,
        peer: IpAddr,
    ) -> io::Result<IpAddr> {
        if !self.with_proxy_protocol.iter().any(|it| it.contains(peer)) {
            return Ok(peer);
        }
        // No byte beyond the header may be taken: the handshake follows it.
        let mut start = [0; 16];
        stream.read_exact(&mut start).await?;
        let [b'\r', .., high, low] = start else {
            return Err(io::Error::other(
                "the connection lacks a PROXY header of version 2",
            ));
        };
        let mut rest = vec![0; u16::from_be_bytes([high, low]).into()];
        stream.read_exact(&mut rest).await?;
        let bytes = [&start, rest.as_slice()].concat();
        let (header, _) =
            ProxyHeader::parse(&bytes, ParseConfig::default()).map_err(io::Error::other)?;
        let client = header.proxied_address();
        Ok(client.map_or(peer, |client| client.source.ip().to_canonical()))
    }

    /// The client behind `peer`. Each proxy adds its own peer at the end, so that the list is read
    /// from there, up to the first address that is no trusted proxy: what stands before it is that
    /// client's own word.
    pub(super) fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let mut client = peer;
        for hop in words(headers, &FORWARDED_FOR).into_iter().rev() {
            if !self.is_trusted(client) {
                break;
            }
            match address(hop) {
                Some(address) => client = address,
                None => break,
            }
        }
        client
    }

    /// Whether a trusted proxy says that its own client spoke TLS.
    pub(super) fn spoke_tls(&self, peer: IpAddr, headers: &HeaderMap) -> bool {
        let last = words(headers, &FORWARDED_PROTO).pop();
        self.is_trusted(peer) && last.is_some_and(|word| word.eq_ignore_ascii_case("https"))
    }
}

/// The words of a list header, which may be sent in several lines.
fn words<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Vec<&'a str> {
    let lines = headers.get_all(name).iter();
    let lines = lines.map(|line| line.to_str().unwrap_or_default());
    lines
        .flat_map(|line| line.split(','))
        .map(str::trim)
        .collect()
}

/// Some proxies add the port.
fn address(hop: &str) -> Option<IpAddr> {
    let alone = hop.trim_start_matches('[').trim_end_matches(']');
    let with_port = || hop.parse::<SocketAddr>().ok().map(|address| address.ip());
    alone.parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        let proxies = TrustedProxies::new(vec!["10.0.0.0/8".parse().unwrap()]);
        let client = |peer: &str, lines: &[&str]| {
            let pairs: Vec<_> = lines.iter().map(|line| (FORWARDED_FOR, *line)).collect();
            let found = proxies.client(peer.parse().unwrap(), &headers(&pairs));
            found.to_string()
        };
        assert_eq!(client("10.0.0.1", &["203.0.113.9"]), "203.0.113.9");
        // What a client claims stands before what the proxy adds.
        assert_eq!(client("10.0.0.1", &["1.2.3.4, 203.0.113.9"]), "203.0.113.9");
        assert_eq!(
            client("10.0.0.1", &["1.2.3.4", "203.0.113.9"]),
            "203.0.113.9"
        );
        assert_eq!(
            client("10.0.0.1", &["203.0.113.9, 10.0.0.7"]),
            "203.0.113.9"
        );
        assert_eq!(client("10.0.0.1", &["203.0.113.9:4711"]), "203.0.113.9");
        assert_eq!(client("10.0.0.1", &["[2001:db8::9]:4711"]), "2001:db8::9");
        // A stranger is itself, whatever it says.
        assert_eq!(client("198.51.100.1", &["203.0.113.9"]), "198.51.100.1");
        assert_eq!(client("10.0.0.1", &["unknown"]), "10.0.0.1");
        assert_eq!(client("10.0.0.1", &[]), "10.0.0.1");
    }

    #[test]
    fn tls_is_believed_of_a_trusted_proxy_alone() {
        let proxies = TrustedProxies::new(vec!["10.0.0.1".parse().unwrap()]);
        let https = headers(&[(FORWARDED_PROTO, "https")]);
        let http = headers(&[(FORWARDED_PROTO, "https, http")]);
        assert!(proxies.spoke_tls("10.0.0.1".parse().unwrap(), &https));
        assert!(!proxies.spoke_tls("10.0.0.1".parse().unwrap(), &http));
        assert!(!proxies.spoke_tls("10.0.0.2".parse().unwrap(), &https));
    }
}
