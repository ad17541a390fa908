//! Custom key stores as a Region keeps them, and what changes them (docs/adr/0051). Nothing here
//! reaches a store.

use kms_crypto::WrappedMaterial;
use kms_types::{
    AccountId, ConnectionErrorCode, ConnectionState, CustomKeyStoreType, KeyId, KeyOrigin, NodeId,
    Timestamp, XksProxyConnectivity,
};
use serde::{Deserialize, Serialize};

use crate::CreateKey;

/// One custom key store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyStore {
    /// `cks-` and 17 hex digits.
    pub id: String,
    /// The owner.
    pub account: AccountId,
    /// Unique in its account.
    pub name: String,
    /// In Region time.
    pub created_at: Timestamp,
    /// Where its keys are.
    pub backend: Backend,
    /// The token's PIN or the proxy's secret access key, under a domain key (F1).
    pub secret: WrappedMaterial,
    /// Drawn anew whenever a caller gives a secret.
    pub secret_id: PinId,
    /// As DescribeCustomKeyStores shows it.
    pub state: ConnectionState,
    /// Present exactly in state FAILED.
    pub error: Option<ConnectionErrorCode>,
    /// How often it was connected. A session of one connection serves no other.
    pub connections: u64,
    /// From zero, and one more with each change.
    pub revision: u64,
}

/// Where the keys of a store are. Which module or address is behind these names, the configuration
/// of the nodes says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Backend {
    /// In a PKCS#11 token.
    Cluster {
        /// `CloudHsmClusterId`.
        id: String,
        /// `TrustAnchorCertificate`.
        trust_anchor: String,
    },
    /// Behind an XKS proxy.
    Proxy(XksProxy),
}

/// `XksProxyConfiguration`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct XksProxy {
    /// `https://` and a host.
    pub endpoint: String,
    /// Ends with `/kms/xks/v1`.
    pub path: String,
    /// What requests are signed as.
    pub access_key_id: String,
    /// Absent for a public endpoint.
    pub vpc_service: Option<VpcService>,
}

/// A VPC endpoint service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VpcService {
    /// Its name.
    pub name: String,
    /// Its account.
    pub owner: AccountId,
}

/// The key in a store that a KMS key stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackingKey {
    /// The store's id.
    pub store: String,
    /// Its label in the token, or its `XksKeyId`.
    pub name: String,
    /// The KMS key is deleted, and the token still has this one.
    pub is_discarded: bool,
    /// It came with a backup. The Region of that backup may still use it, so that this one never
    /// destroys it.
    pub is_restored: bool,
}

/// The name of a PIN as it is configured.
pub type PinId = [u8; 8];

/// The logins of a Region's nodes to one token, which locks its user after a few wrong PINs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Logins {
    /// Who is trying a PIN, and since when.
    pub(crate) turn: Option<(NodeId, Timestamp)>,
    /// What the token has refused, the newest last.
    pub(crate) refused: Vec<PinId>,
}

/// A change that needs [`Level::KEY_STORES`](crate::Level::KEY_STORES).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyStoreChange {
    /// A new store, or the next revision of one.
    Put(KeyStore),
    /// DeleteCustomKeyStore.
    Delete {
        /// The store.
        id: String,
    },
    /// CreateKey in a store that is connected.
    CreateKey {
        /// The KMS key.
        create: CreateKey,
        /// What it stands for.
        backing: BackingKey,
    },
    /// The token has destroyed what a deleted key stood for.
    ForgetKey(KeyId),
    /// A node is about to send a PIN. Refused while another one is.
    BeginLogin {
        /// The token's label and serial number.
        token: String,
        /// The node.
        node: NodeId,
    },
    /// It has its answer.
    EndLogin {
        /// The token's label and serial number.
        token: String,
        /// The node.
        node: NodeId,
        /// The PIN, if it was wrong.
        refused: Option<PinId>,
    },
}

/// What a store would have in common with another, and may not [KMS:CreateCustomKeyStore].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyStoreConflict {
    /// The name.
    Name,
    /// The cluster.
    Cluster,
    /// Endpoint and path.
    Uri,
    /// The endpoint, and one of the two is reached through a VPC endpoint service.
    Endpoint,
    /// The VPC endpoint service.
    VpcService,
    /// The account has as many stores as it may.
    Quota,
}

impl KeyStore {
    /// Its next revision, to be changed and proposed.
    #[must_use]
    pub fn next(&self) -> Self {
        Self {
            revision: self.revision + 1,
            ..self.clone()
        }
    }

    /// Its next revision, in another state than FAILED.
    #[must_use]
    pub fn entering(&self, state: ConnectionState) -> Self {
        Self {
            state,
            error: None,
            ..self.next()
        }
    }

    /// True while its keys can be used.
    pub fn is_connected(&self) -> bool {
        self.state == ConnectionState::Connected
    }

    pub(crate) fn conflict_with(&self, other: &Self) -> Option<KeyStoreConflict> {
        let is_own = self.account == other.account;
        match (&self.backend, &other.backend) {
            _ if is_own && self.name == other.name => Some(KeyStoreConflict::Name),
            (Backend::Cluster { id: a, .. }, Backend::Cluster { id: b, .. }) if a == b => {
                Some(KeyStoreConflict::Cluster)
            }
            (Backend::Proxy(a), Backend::Proxy(b)) if is_own => a.conflict_with(b),
            _ => None,
        }
    }
}

impl XksProxy {
    /// `Connectivity`.
    pub fn connectivity(&self) -> XksProxyConnectivity {
        match self.vpc_service {
            Some(_) => XksProxyConnectivity::VpcEndpointService,
            None => XksProxyConnectivity::PublicEndpoint,
        }
    }

    fn conflict_with(&self, other: &Self) -> Option<KeyStoreConflict> {
        let shares_endpoint = self.endpoint.eq_ignore_ascii_case(&other.endpoint);
        match (&self.vpc_service, &other.vpc_service) {
            _ if shares_endpoint && self.path == other.path => Some(KeyStoreConflict::Uri),
            (Some(a), Some(b)) if a.name == b.name => Some(KeyStoreConflict::VpcService),
            (None, None) => None,
            _ => shares_endpoint.then_some(KeyStoreConflict::Endpoint),
        }
    }
}

impl Backend {
    /// `CustomKeyStoreType`.
    pub fn kind(&self) -> CustomKeyStoreType {
        match self {
            Self::Cluster { .. } => CustomKeyStoreType::AwsCloudHsm,
            Self::Proxy(_) => CustomKeyStoreType::ExternalKeyStore,
        }
    }

    /// That of its keys.
    pub fn origin(&self) -> KeyOrigin {
        match self {
            Self::Cluster { .. } => KeyOrigin::AwsCloudHsm,
            Self::Proxy(_) => KeyOrigin::ExternalKeyStore,
        }
    }

    /// The cluster's id or the proxy's endpoint.
    pub fn name(&self) -> &str {
        match self {
            Self::Cluster { id, .. } => id,
            Self::Proxy(proxy) => &proxy.endpoint,
        }
    }
}

impl KeyStoreChange {
    pub(crate) fn domain_version(&self) -> Option<u32> {
        match self {
            Self::Put(store) => Some(store.secret.domain_version),
            Self::CreateKey { create, .. } => {
                Some(create.material.as_ref()?.wrapped.domain_version)
            }
            _ => None,
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Put(_) => "PutKeyStore",
            Self::Delete { .. } => "DeleteKeyStore",
            Self::CreateKey { .. } => "CreateKey",
            Self::ForgetKey(_) => "ForgetBackingKey",
            Self::BeginLogin { .. } => "BeginLogin",
            Self::EndLogin { .. } => "EndLogin",
        }
    }
}
