//! A server that is measured, and a key of its own there.

use http::{Uri, uri::Scheme};
use kms_client::KeyMetadata;
use kms_types::Region;
use serde_json::{Value, json};
use std::{net::SocketAddr, time::Duration};

use crate::{
    call,
    error::{Error, broken},
    http_load::{Case, Measured, measure},
    plaintext, text,
};

/// Whatever answers the KMS API and takes the credentials of local clusters, as emulators do.
pub(super) struct Target {
    first: SocketAddr,
    nodes: Vec<SocketAddr>,
    region: Region,
    key: String,
    sealed: String,
}

impl Target {
    /// Cryptography goes to the first of `nodes`, changes to all.
    pub(super) async fn new(nodes: Vec<SocketAddr>, region: &Region) -> Result<Self, Error> {
        let first = *nodes.first().ok_or(Error::NoLeader(region.clone()))?;
        let created = call(first, region, "CreateKey", json!({})).await?;
        let key = KeyMetadata::parse(&created).map_err(broken)?.key_id;
        let sealed = call(first, region, "Encrypt", encrypt(&key)).await?;
        Ok(Self {
            first,
            nodes,
            region: region.clone(),
            sealed: text(&sealed, "/CiphertextBlob")?,
            key,
        })
    }

    /// A server that is running already.
    pub(super) async fn at(url: &Uri, region: &Region) -> Result<Self, Error> {
        let host = url.host().filter(|_| url.scheme() == Some(&Scheme::HTTP));
        let host = host.ok_or(Error::Range("--against takes http://HOST:PORT"))?;
        let port = url.port_u16().unwrap_or(80);
        let mut found = tokio::net::lookup_host((host, port))
            .await
            .map_err(broken)?;
        Self::new(found.next().into_iter().collect(), region).await
    }

    /// GET /health at the first node.
    pub(super) async fn health(
        &self,
        connections: usize,
        time: Duration,
    ) -> Result<Measured, Error> {
        let region = self.region.clone();
        measure(Case::Health, vec![self.first], region, connections, time).await
    }

    /// One operation: CreateKey shared out over the nodes, everything else at the first.
    pub(super) async fn measure(
        &self,
        operation: &'static str,
        connections: usize,
        time: Duration,
    ) -> Result<Measured, Error> {
        let (nodes, body) = match operation {
            "CreateKey" => (self.nodes.clone(), json!({})),
            "Decrypt" => (vec![self.first], json!({ "CiphertextBlob": self.sealed })),
            _ => (vec![self.first], encrypt(&self.key)),
        };
        let case = Case::call(operation, body);
        measure(case, nodes, self.region.clone(), connections, time).await
    }
}

fn encrypt(key: &str) -> Value {
    json!({ "KeyId": key, "Plaintext": plaintext() })
}
