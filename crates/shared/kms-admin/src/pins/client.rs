//! The connection over which an operator may send secrets.

use kms_pki::TlsPeer;
use kms_types::Region;
use std::ops::{Deref, DerefMut};

use super::ServerTrust;
use crate::{AdminClient, OperatorError, access::Access};

/// A connection to a member whose key is pinned.
#[derive(Debug, Clone)]
pub struct PinnedClient(AdminClient);

impl PinnedClient {
    /// Fails unless `client` leads to a member of `region`. Asks the nodes for a missing pin.
    pub async fn new(
        access: &Access,
        region: &Region,
        client: &AdminClient,
    ) -> Result<Self, OperatorError> {
        let server = client.server();
        let is_pinned = || {
            let pins = access.operator().pins().get();
            matches!(&server.peer, TlsPeer::Node { region: own, .. } if own == region)
                && pins.judge(&client.address, server) == ServerTrust::Pinned
        };
        if !is_pinned() {
            access.observe().await?;
        }
        match is_pinned() {
            true => Ok(Self(client.clone())),
            false => Err(OperatorError::NotPinned {
                address: client.address.clone(),
                region: region.clone(),
            }),
        }
    }
}

impl Deref for PinnedClient {
    type Target = AdminClient;

    fn deref(&self) -> &AdminClient {
        &self.0
    }
}

impl DerefMut for PinnedClient {
    fn deref_mut(&mut self) -> &mut AdminClient {
        &mut self.0
    }
}
