//! The HSM clusters of the configuration, each a PKCS#11 token. What this node cannot have done
//! there it asks of the others; a caller sees a fault only when no node can.

use bytes::Bytes;
use kms_engine::{group::Group, keyring::RegionKeyRing};
use kms_ops::key_stores::{StoreFault, open_secret};
use kms_pkcs11::{Operation, Reply, Token, TokenError};
use kms_pki::certificate_from_pem;
use kms_state::{Backend, KeyStore, State, decode, encode};
use kms_transport::{TokenHandler, async_trait};
use kms_types::{ConnectionState, KeyArn, NodeId};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::{
    config::HsmClusterConfig,
    keys::tokens::{Logins, Pin, Session},
};

/// Another node may have to log in first.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// For so long a node that has helped is asked first: a module that hangs takes seconds to say no.
const DETOUR: Duration = Duration::from_secs(10);

/// A cluster's id, and what its token is to do; without an operation, only to be there.
type Question = (String, Option<Operation>);

pub(crate) struct Clusters {
    clusters: Vec<Cluster>,
    group: Group,
    keyring: Arc<RegionKeyRing>,
    logins: Arc<Logins>,
}

struct Cluster {
    config: HsmClusterConfig,
    /// In DER.
    trust_anchor: Vec<u8>,
    in_use: Mutex<InUse>,
}

#[derive(Default)]
struct InUse {
    /// With the store's id and the number of its connection.
    session: Option<((String, u64), Arc<Session>)>,
    /// Who has helped, and when this node last tried itself.
    detour: Option<(NodeId, Instant)>,
}

impl Clusters {
    pub(super) fn open(
        configs: &[HsmClusterConfig],
        keyring: Arc<RegionKeyRing>,
        logins: Arc<Logins>,
    ) -> Result<Self, String> {
        Ok(Self {
            clusters: configs
                .iter()
                .map(Cluster::open)
                .collect::<Result<_, _>>()?,
            group: logins.group.clone(),
            keyring,
            logins,
        })
    }

    /// Whether some node finds the store's token. No PIN is sent.
    pub(super) async fn probe(&self, store: &KeyStore) -> Result<(), StoreFault> {
        let cluster = self.of(store)?;
        if let Backend::Cluster { trust_anchor, .. } = &store.backend
            && certificate_from_pem(trust_anchor.as_bytes()).as_ref() != Some(&cluster.trust_anchor)
        {
            return Err(StoreFault::WrongTrustAnchor);
        }
        self.anywhere(Some(cluster), store, None).await.map(drop)
    }

    /// Has the store's token do something, through whichever node can.
    pub(super) async fn run(
        &self,
        store: &KeyStore,
        operation: Operation,
    ) -> Result<Zeroizing<Vec<u8>>, StoreFault> {
        // Also without an entry of its own: configurations change node by node.
        self.anywhere(self.of(store).ok(), store, Some(operation))
            .await
    }

    /// Logs out of the tokens of stores that were disconnected.
    pub(super) fn close_unused(&self) {
        for cluster in &self.clusters {
            let mut in_use = cluster.in_use.lock();
            // Read under the lock, so that it is no older than the view that made the session.
            if cluster.store_in(&self.group.applied().state).is_none() {
                *in_use = InUse::default();
            }
        }
    }

    fn of(&self, store: &KeyStore) -> Result<&Cluster, StoreFault> {
        let found = self.clusters.iter().find(|cluster| cluster.has(store));
        found.ok_or(StoreFault::ClusterNotFound)
    }

    async fn anywhere(
        &self,
        cluster: Option<&Cluster>,
        store: &KeyStore,
        operation: Option<Operation>,
    ) -> Result<Zeroizing<Vec<u8>>, StoreFault> {
        let own = self.group.node();
        let first = cluster.and_then(Cluster::helper).unwrap_or(own);
        let mut nodes = self.group.member_ids();
        nodes.sort_by_key(|node| (*node != first, *node != own));
        let mut errors = Vec::new();
        for node in nodes {
            let reply = match (cluster, &operation) {
                _ if node != own => {
                    self.there(node, (store.backend.name().into(), operation.clone()))
                        .await
                }
                (Some(cluster), Some(operation)) => {
                    Some(self.here(cluster, store, operation).await)
                }
                (Some(cluster), None) => Some(cluster.probe().await),
                (None, _) => None,
            };
            match reply {
                Some(Ok(bytes)) => {
                    if let Some(cluster) = cluster.filter(|_| node != first || node == own) {
                        cluster.in_use.lock().detour =
                            (node != own).then(|| (node, Instant::now()));
                    }
                    return Ok(bytes);
                }
                Some(Err(TokenError::InvalidCiphertext)) => {
                    return Err(StoreFault::InvalidCiphertext);
                }
                // A key that is not found as well: HSMs of a cluster take time to tell each other.
                Some(Err(error)) => errors.push(error),
                None => {}
            }
        }
        let faults = errors.iter().map(fault);
        Err(faults
            .max_by_key(|fault| nearness(*fault))
            .unwrap_or(StoreFault::ClusterNotFound))
    }

    async fn here(&self, cluster: &Cluster, store: &KeyStore, operation: &Operation) -> Reply {
        self.session(cluster, store)?.run(operation).await
    }

    fn session(&self, cluster: &Cluster, store: &KeyStore) -> Result<Arc<Session>, TokenError> {
        let connection = (store.id.clone(), store.connections);
        let mut in_use = cluster.in_use.lock();
        if let Some((_, session)) = in_use.session.as_ref().filter(|(of, _)| *of == connection) {
            return Ok(session.clone());
        }
        let sealed = || TokenError::Module("this node's root key is sealed".into());
        let pin = Pin::Stored(
            open_secret(&*self.keyring, store).ok_or_else(sealed)?,
            store.secret_id,
        );
        let session = Session::new(cluster.config.address(), pin, self.logins.clone());
        in_use.session = Some((connection, session.clone()));
        Ok(session)
    }

    async fn there(&self, node: NodeId, question: Question) -> Option<Reply> {
        let answer = self
            .group
            .ask_token(node, encode(&question).into(), PEER_TIMEOUT);
        decode(&answer.await?).ok()
    }
}

#[async_trait]
impl TokenHandler for Clusters {
    async fn ask(&self, question: Bytes) -> Option<Bytes> {
        let (id, operation): Question = decode(&question).ok()?;
        let cluster = self
            .clusters
            .iter()
            .find(|cluster| cluster.config.id == id)?;
        let Some(operation) = operation else {
            return Some(encode(&cluster.probe().await).into());
        };
        // The PIN does not travel, and the other node is not believed that the store is connected.
        let state = self.group.read_view().await.ok()?.state;
        self.keyring.follow(&state);
        let store = cluster
            .store_in(&state)
            .filter(|store| is_about(&state, store, &operation))?;
        Some(encode(&self.here(cluster, store, &operation).await).into())
    }
}

/// The token may have keys of other programs. Another node reaches those of the store,
/// and destroys none that is in use.
fn is_about(state: &State, store: &KeyStore, operation: &Operation) -> bool {
    match operation {
        Operation::CreateKey(key) => key.parse::<KeyArn>().is_ok(),
        Operation::DestroyKey(key) => state.discarded_keys(&store.id).any(|(_, name)| name == key),
        Operation::Seal { key, .. } | Operation::Open { key, .. } => {
            state.is_backing_key(&store.id, key)
        }
        Operation::Random(count) => u32::from(*count) <= kms_types::limits::MAX_RANDOM_BYTES,
        Operation::Wrap { .. } | Operation::Unwrap { .. } => false,
    }
}

impl Cluster {
    fn open(config: &HsmClusterConfig) -> Result<Self, String> {
        let path = &config.trust_anchor;
        let failed = |why: String| format!("[[hsm_cluster]] `{}`: {why}", path.display());
        let text = kms_os::file::read(path).map_err(|error| failed(error.to_string()))?;
        Ok(Self {
            config: config.clone(),
            trust_anchor: certificate_from_pem(&text)
                .ok_or_else(|| failed("no PEM certificate".into()))?,
            in_use: Mutex::default(),
        })
    }

    fn has(&self, store: &KeyStore) -> bool {
        self.config.id == store.backend.name() && self.config.account == store.account
    }

    /// Its store, while nodes may be logged in for it.
    fn store_in<'a>(&self, state: &'a State) -> Option<&'a KeyStore> {
        let store = state.key_stores().find(|store| self.has(store));
        store.filter(|store| store.is_connected() || store.state == ConnectionState::Connecting)
    }

    /// Who is asked first, if not this node. Now and then one call tries here again.
    fn helper(&self) -> Option<NodeId> {
        let mut in_use = self.in_use.lock();
        let (node, tried) = in_use.detour.as_mut()?;
        if tried.elapsed() < DETOUR {
            return Some(*node);
        }
        *tried = Instant::now();
        None
    }

    async fn probe(&self) -> Reply {
        let attached = Token::attach(&self.config.address()).await;
        attached
            .and_then(|token| token.require_key_store())
            .map(|()| Vec::new().into())
            .inspect_err(|error| tracing::warn!(cluster = self.config.id, %error, "no token"))
    }
}

fn fault(error: &TokenError) -> StoreFault {
    match error {
        TokenError::Module(_) => StoreFault::Module,
        TokenError::NoToken => StoreFault::NoToken,
        TokenError::Lost(_) | TokenError::TimedOut => StoreFault::ClusterUnreachable,
        TokenError::WrongPin => StoreFault::WrongPin,
        TokenError::UserLocked => StoreFault::UserLocked,
        TokenError::UserNotFound => StoreFault::UserNotFound,
        TokenError::UserLoggedIn => StoreFault::UserLoggedIn,
        TokenError::KeyNotFound => StoreFault::KeyNotFound,
        TokenError::InvalidCiphertext => StoreFault::InvalidCiphertext,
    }
}

/// The caller hears of the node that came nearest to the token.
fn nearness(fault: StoreFault) -> u8 {
    match fault {
        StoreFault::Module => 0,
        StoreFault::NoToken => 1,
        StoreFault::ClusterUnreachable => 2,
        _ => 3,
    }
}
