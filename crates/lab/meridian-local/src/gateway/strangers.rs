//! Clients on other machines, where somebody has let them in (`local up --listen`).
//!
//! The secrets of a local cluster are in its documentation. Nodes take them, because only this
//! machine reaches nodes; what comes from another one needs a secret that was drawn.

use http::{HeaderMap, HeaderName, HeaderValue, Request, header::AUTHORIZATION};
use kms_types::percent;
use std::net::{IpAddr, SocketAddr};
use tokio::net::TcpStream;

use super::{refusal::Refusal, route};

/// Read by the nodes, which trust this gateway.
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// How the ids of access keys begin that were drawn: by this program, by IAM and by STS.
const DRAWN: [&str; 2] = ["AKIA", "ASIA"];

/// Who is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Client {
    address: IpAddr,
    /// On this machine: it calls from the address that it calls. Or it is trusted as if it did.
    pub(super) is_near: bool,
    /// May use a drop-in without credentials.
    pub(super) is_trusted: bool,
}

impl Client {
    pub(super) fn peer(self) -> meridian_services::Peer {
        meridian_services::Peer {
            is_near: self.is_near,
            is_trusted: self.is_trusted,
        }
    }

    pub(super) fn of(stream: &TcpStream, peer: SocketAddr, trusts_remote: bool) -> Self {
        let address = peer.ip().to_canonical();
        let own = stream.local_addr().map(|own| own.ip().to_canonical());
        let is_trusted = address.is_loopback() || trusts_remote;
        Self {
            address,
            is_trusted,
            is_near: is_trusted || own.is_ok_and(|own| own == address),
        }
    }
}

/// Says who the client is, behind whatever it says itself.
pub(super) fn name(client: Client, headers: &mut HeaderMap) {
    if let Ok(address) = HeaderValue::from_str(&client.address.to_string()) {
        headers.append(FORWARDED_FOR, address);
    }
}

/// Why a request from another machine is not passed on.
pub(super) fn refusal<B>(client: Client, request: &Request<B>) -> Option<Refusal> {
    if client.is_near {
        return None;
    }
    let claimed = route::caller(request.headers(), request.uri());
    // Nodes accept the public secret for any id that looks like the name of a service.
    let is_drawn = |id: &String| {
        id.bytes().all(|byte| byte.is_ascii_alphanumeric())
            && DRAWN.iter().any(|beginning| id.starts_with(beginning))
    };
    match claimed {
        Some(id) if is_drawn(&id) && credential_count(request) == 1 => None,
        Some(id) => Some(Refusal::PublicSecret(id.chars().take(128).collect())),
        // Without a signature there is nothing that a secret could open.
        None if !request.headers().contains_key(AUTHORIZATION)
            && credential_count(request) == 0 =>
        {
            None
        }
        None => Some(Refusal::PublicSecret(String::new())),
    }
}

/// A node must not read another credential out of the request than was looked at here.
fn credential_count<B>(request: &Request<B>) -> usize {
    let count = |text: &str| text.to_ascii_lowercase().matches("credential=").count();
    let headers = request.headers().get_all(AUTHORIZATION).iter();
    let headers: usize = headers.map(|value| value.to_str().map_or(2, count)).sum();
    headers
        + count(&percent::decode_lossy(
            request.uri().query().unwrap_or_default(),
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(header: Option<&str>, uri: &str) -> Request<()> {
        let request = Request::builder().uri(uri);
        let request = match header {
            Some(header) => request.header(AUTHORIZATION, header),
            None => request,
        };
        request.body(()).unwrap()
    }

    const FAR: Client = Client {
        address: IpAddr::V4(std::net::Ipv4Addr::new(172, 17, 0, 2)),
        is_near: false,
        is_trusted: false,
    };

    fn passes(request: &Request<()>) -> bool {
        refusal(FAR, request).is_none()
    }

    #[test]
    fn public_secrets_open_nothing_from_another_machine() {
        let with = |id: &str| {
            let header = format!(
                "AWS4-HMAC-SHA256 Credential={id}/20260203/eu-west-1/kms/aws4_request, Signature=00"
            );
            request(Some(&header), "/")
        };
        for id in ["test", "second", "111122223333", "s3.amazonaws.com"] {
            let near = Client {
                is_near: true,
                ..FAR
            };
            assert!(refusal(near, &with(id)).is_none());
            assert!(!passes(&with(id)), "{id}");
        }
        assert!(passes(&with("AKIAEXAMPLE")));
        assert!(passes(&request(None, "/")), "not signed");
        // Two credentials, of which a node could read the other one.
        let two = with("AKIAEXAMPLE/1/2/3/4, Credential=test");
        assert!(!passes(&two));
        let both = "/?X-Amz-Credential=test%2F20260203%2Feu-west-1%2Fkms%2Faws4_request";
        let header = "AWS4-HMAC-SHA256 Credential=AKIA1/20260203/eu-west-1/kms/aws4_request";
        assert!(!passes(&request(Some(header), both)));
        assert!(!passes(&with("AKIA.amazonaws.com")));
        assert!(!passes(&request(None, &both.replace("Cred", "%43red"))));
        assert!(passes(&request(Some(header), "/bucket?prefix=credentials")));
        assert!(!passes(&request(Some("Bearer x"), "/")));
    }

    #[test]
    fn the_client_is_named_behind_what_it_says() {
        let mut headers = HeaderMap::new();
        headers.insert(FORWARDED_FOR, HeaderValue::from_static("1.2.3.4"));
        name(FAR, &mut headers);
        let all: Vec<_> = headers.get_all(FORWARDED_FOR).iter().collect();
        assert_eq!(all, ["1.2.3.4", "172.17.0.2"]);
    }
}
