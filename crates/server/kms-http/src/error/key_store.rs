use kms_ops::{
    KeyStoreConflict,
    key_stores::{KeyStoreError, StoreFault},
};
use kms_types::limits::MAX_CUSTOM_KEY_STORES;

use super::{ApiError, TransportError};

const INVALID_STATE: &str = "CustomKeyStoreInvalidStateException";

impl From<&KeyStoreError> for ApiError {
    fn from(error: &KeyStoreError) -> Self {
        let code = match error {
            KeyStoreError::WouldBlock { .. } => {
                return Self::server("KMSInternalException", rejected(error));
            }
            KeyStoreError::Conflict(conflict) => return in_use(*conflict),
            KeyStoreError::Throttled => return Self::from(&TransportError::Throttled),
            KeyStoreError::Using { arn, fault } => {
                return Self::client(
                    "KMSInvalidStateException",
                    format!("{arn} cannot be used because {fault}."),
                );
            }
            KeyStoreError::HasKeys => "CustomKeyStoreHasCMKsException",
            KeyStoreError::ClusterNotRelated => "CloudHsmClusterNotRelatedException",
            KeyStoreError::XksKeyInUse => "XksKeyAlreadyInUseException",
            KeyStoreError::Configuring(fault) => configuring(*fault),
            KeyStoreError::Creating(StoreFault::KeyNotFound) => "XksKeyNotFoundException",
            KeyStoreError::Creating(StoreFault::KeyUnfit) => "XksKeyInvalidConfigurationException",
            KeyStoreError::Creating(_) | KeyStoreError::InvalidState(_) => INVALID_STATE,
        };
        Self::client(code, rejected(error))
    }
}

fn rejected(error: &KeyStoreError) -> String {
    format!("The request was rejected because {error}.")
}

fn in_use(conflict: KeyStoreConflict) -> ApiError {
    let (code, what) = match conflict {
        KeyStoreConflict::Name => ("CustomKeyStoreNameInUseException", "name"),
        KeyStoreConflict::Cluster => ("CloudHsmClusterInUseException", "cluster"),
        KeyStoreConflict::Uri => ("XksProxyUriInUseException", "endpoint and path"),
        KeyStoreConflict::Endpoint => ("XksProxyUriEndpointInUseException", "endpoint"),
        KeyStoreConflict::VpcService => (
            "XksProxyVpcEndpointServiceInUseException",
            "VPC endpoint service",
        ),
        KeyStoreConflict::Quota => {
            let text =
                format!("An account can have at most {MAX_CUSTOM_KEY_STORES} custom key stores.");
            return ApiError::client("LimitExceededException", text);
        }
    };
    ApiError::client(code, format!("Another custom key store has this {what}."))
}

fn configuring(fault: StoreFault) -> &'static str {
    use StoreFault as F;
    match fault {
        F::ClusterNotFound => "CloudHsmClusterNotFoundException",
        F::WrongTrustAnchor => "IncorrectTrustAnchorException",
        F::NoToken | F::ClusterUnreachable => "CloudHsmClusterNotActiveException",
        F::Module | F::WrongPin | F::UserLocked | F::UserNotFound | F::UserLoggedIn => {
            "CloudHsmClusterInvalidConfigurationException"
        }
        F::VpcServiceNotFound => "XksProxyVpcEndpointServiceNotFoundException",
        F::VpcServiceInvalid => "XksProxyVpcEndpointServiceInvalidConfigurationException",
        F::UnknownEndpoint
        | F::ProxyUnreachable
        | F::Tls
        | F::TimedOut
        | F::ProxyThrottled
        | F::Busy
        | F::Sealed => "XksProxyUriUnreachableException",
        F::InvalidPath | F::AccessDenied => "XksProxyInvalidConfigurationException",
        F::Unauthenticated => "XksProxyIncorrectAuthenticationCredentialException",
        F::ProxyFailed
        | F::InvalidResponse
        | F::Unsupported
        | F::KeyUnfit
        | F::KeyNotFound
        | F::InvalidCiphertext => "XksProxyInvalidResponseException",
    }
}
