//! What goes wrong with custom key stores. One fault of a store is another exception in each kind
//! of call, so the error says where it was met.

use kms_state::KeyStoreConflict;
use kms_types::{ConnectionErrorCode, ConnectionState, KeyArn};

/// Why a call about a custom key store is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyStoreError {
    /// No answer to a caller: decide the call again where waiting for a store holds up nobody.
    #[error("the request must wait for custom key store `{store}`")]
    WouldBlock {
        /// The store's id.
        store: String,
        /// Its cluster or endpoint.
        backend: String,
    },
    /// The store cannot be beside another.
    #[error("the key store conflicts with existing key stores: {0:?}")]
    Conflict(KeyStoreConflict),
    /// CustomKeyStoreInvalidStateException.
    #[error("the key store is {0}")]
    InvalidState(ConnectionState),
    /// CustomKeyStoreHasCMKsException.
    #[error("the key store still contains keys")]
    HasKeys,
    /// CloudHsmClusterNotRelatedException.
    #[error("the cluster and the key store have different trust anchors")]
    ClusterNotRelated,
    /// XksKeyAlreadyInUseException.
    #[error("another key in the key store already uses this external key")]
    XksKeyInUse,
    /// ThrottlingException: the store's request rate is used up.
    #[error("the key store's request rate was exceeded")]
    Throttled,
    /// In CreateCustomKeyStore or UpdateCustomKeyStore.
    #[error("{0}")]
    Configuring(StoreFault),
    /// In CreateKey or GenerateRandom.
    #[error("{0}")]
    Creating(StoreFault),
    /// In cryptography: always KMSInvalidStateException [XKS].
    #[error("key `{arn}`: {fault}")]
    Using {
        /// The key.
        arn: KeyArn,
        /// Why.
        fault: StoreFault,
    },
}

/// Why a store has not done what it was asked. Callers read these texts; what the store itself has
/// said is for the node's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StoreFault {
    #[error("the node configuration has no matching [[hsm_cluster]] for this account")]
    ClusterNotFound,
    #[error("the trust anchor certificate does not match the cluster's")]
    WrongTrustAnchor,
    #[error("no node can find a PKCS#11 token of the cluster")]
    NoToken,
    #[error("no node can communicate with the cluster")]
    ClusterUnreachable,
    #[error("the cluster rejected the password; disconnect the key store and update its password")]
    WrongPin,
    #[error("the cluster's user is locked, or one more wrong password would lock it")]
    UserLocked,
    #[error("the cluster's user is not initialized")]
    UserNotFound,
    #[error("another user is logged in to the cluster")]
    UserLoggedIn,
    #[error("the cluster's PKCS#11 module cannot be used; see the node logs for the cause")]
    Module,
    #[error("the node configuration has no matching [[xks_endpoint]] for this account")]
    UnknownEndpoint,
    #[error("no [[xks_endpoint]] in the node configuration has this VPC endpoint service")]
    VpcServiceNotFound,
    #[error("the VPC endpoint service belongs to another endpoint")]
    VpcServiceInvalid,
    #[error("KMS cannot communicate with the external key store proxy")]
    ProxyUnreachable,
    #[error("KMS cannot establish a TLS connection to the external key store proxy")]
    Tls,
    #[error("the external key store proxy did not respond in time")]
    TimedOut,
    #[error("the external key store proxy rejected the request due to a very high request rate")]
    ProxyThrottled,
    #[error("the external key store proxy cannot communicate with the external key manager")]
    ProxyFailed,
    #[error("KMS cannot interpret the response from the external key store proxy")]
    InvalidResponse,
    #[error("the external key store proxy rejected the request because of an invalid URI path")]
    InvalidPath,
    #[error("the external key store proxy could not authenticate KMS")]
    Unauthenticated,
    #[error("the external key store proxy denied access to the operation")]
    AccessDenied,
    #[error("the external key store proxy does not support the operation")]
    Unsupported,
    #[error(
        "the external key is not an enabled AES-256 key that supports encryption and decryption"
    )]
    KeyUnfit,
    #[error("the key was not found in the custom key store")]
    KeyNotFound,
    #[error("the ciphertext or the encryption context is corrupted, missing or invalid")]
    InvalidCiphertext,
    #[error("this node cannot decrypt the credentials of the custom key store")]
    Sealed,
    #[error("too many requests are waiting for the custom key store")]
    Busy,
}

impl StoreFault {
    /// What DescribeCustomKeyStores shows when connecting has met it [KMS:DescribeCustomKeyStores].
    pub fn connection_error(self) -> ConnectionErrorCode {
        use ConnectionErrorCode as Code;
        match self {
            Self::ClusterNotFound | Self::WrongTrustAnchor => Code::ClusterNotFound,
            Self::NoToken => Code::InsufficientCloudHsmHsms,
            Self::ClusterUnreachable => Code::NetworkErrors,
            Self::WrongPin | Self::Unauthenticated => Code::InvalidCredentials,
            Self::UserLocked => Code::UserLockedOut,
            Self::UserNotFound => Code::UserNotFound,
            Self::UserLoggedIn => Code::UserLoggedIn,
            Self::Module | Self::Busy | Self::Sealed => Code::InternalError,
            Self::VpcServiceNotFound => Code::XksVpcEndpointServiceNotFound,
            Self::VpcServiceInvalid => Code::XksVpcEndpointServiceInvalidConfiguration,
            Self::UnknownEndpoint | Self::ProxyUnreachable | Self::ProxyThrottled => {
                Code::XksProxyNotReachable
            }
            Self::Tls => Code::XksProxyInvalidTlsConfiguration,
            Self::TimedOut => Code::XksProxyTimedOut,
            Self::InvalidPath => Code::XksProxyInvalidConfiguration,
            Self::AccessDenied => Code::XksProxyAccessDenied,
            Self::ProxyFailed
            | Self::InvalidResponse
            | Self::Unsupported
            | Self::KeyUnfit
            | Self::KeyNotFound
            | Self::InvalidCiphertext => Code::XksProxyInvalidResponse,
        }
    }
}
