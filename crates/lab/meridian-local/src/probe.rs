//! A small HTTP client for `GET /ready` and `GET /metrics`. Follows nothing and retries nothing.

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use std::{net::SocketAddr, time::Duration};

const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_METRICS_BYTES: usize = 4 << 20;

/// Asks nodes whether they serve.
#[derive(Debug, Clone)]
pub struct Probe(Client<HttpConnector, Empty<Bytes>>);

impl Default for Probe {
    fn default() -> Self {
        Self::new()
    }
}

impl Probe {
    /// A client with its own connections.
    pub fn new() -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(Duration::from_secs(5))
            .build_http();
        Self(client)
    }

    /// Whether the node says that it serves; nothing if it says nothing in time.
    pub async fn ready(&self, address: SocketAddr, timeout: Duration) -> Option<bool> {
        let uri = format!("http://{address}/ready").parse().ok()?;
        let answer = tokio::time::timeout(timeout, self.0.get(uri))
            .await
            .ok()?
            .ok()?;
        Some(answer.status() == http::StatusCode::OK)
    }

    /// Returns a counter without labels, or `None` if the node does not report it in time.
    pub(crate) async fn counter(&self, address: SocketAddr, name: &str) -> Option<u64> {
        let read = async {
            let uri = format!("http://{address}/metrics").parse().ok()?;
            let body = self.0.get(uri).await.ok()?.into_body();
            let page = Limited::new(body, MAX_METRICS_BYTES)
                .collect()
                .await
                .ok()?
                .to_bytes();
            let mut lines = str::from_utf8(&page).ok()?.lines();
            lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
        };
        tokio::time::timeout(METRICS_TIMEOUT, read).await.ok()?
    }
}
