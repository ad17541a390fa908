//! The members that CreateCustomKeyStore and UpdateCustomKeyStore share, and which go together.

use kms_state::{Backend, KeyStore, VpcService, XksProxy};
use kms_types::{AccountId, CustomKeyStoreType, XksProxyConnectivity};
use zeroize::Zeroizing;

use super::{KeyStoreError, StoreFault, reach};
use crate::{Env, Error};

/// How a store is reached. Not `Debug`: two of them are secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoreMembers {
    /// `CloudHsmClusterId`.
    pub cluster_id: Option<String>,
    /// `KeyStorePassword`: the PIN of the token's user.
    pub password: Option<Zeroizing<String>>,
    /// `XksProxyUriEndpoint`.
    pub endpoint: Option<String>,
    /// `XksProxyUriPath`.
    pub path: Option<String>,
    /// `XksProxyVpcEndpointServiceName`.
    pub vpc_service: Option<String>,
    /// `XksProxyVpcEndpointServiceOwner`; the caller's account when absent.
    pub vpc_service_owner: Option<AccountId>,
    /// `XksProxyAuthenticationCredential`.
    pub credential: Option<XksCredential>,
    /// `XksProxyConnectivity`.
    pub connectivity: Option<XksProxyConnectivity>,
}

/// What requests to a proxy are signed with.
#[derive(Clone, PartialEq, Eq)]
pub struct XksCredential {
    /// `AccessKeyId`.
    pub access_key_id: String,
    /// `RawSecretAccessKey`.
    pub secret: Zeroizing<String>,
}

impl StoreMembers {
    /// Refuses members of the other type of store.
    pub(crate) fn check_fit(&self, kind: CustomKeyStoreType) -> Result<(), Error> {
        let of_proxy = self.moves_proxy() || self.path.is_some() || self.credential.is_some();
        let (members, other) = match kind {
            CustomKeyStoreType::AwsCloudHsm if of_proxy => {
                ("XksProxy members", "EXTERNAL_KEY_STORE")
            }
            CustomKeyStoreType::ExternalKeyStore if self.is_of_cluster() => {
                ("CloudHsmClusterId and KeyStorePassword", "AWS_CLOUDHSM")
            }
            _ => return Ok(()),
        };
        Err(Error::Validation(format!(
            "{members} are valid only for custom key stores of type {other}."
        )))
    }

    /// True when something is named that only a disconnected store changes
    /// [KMS:UpdateCustomKeyStore].
    pub(crate) fn needs_disconnection(&self) -> bool {
        self.is_of_cluster() || self.moves_proxy()
    }

    fn is_of_cluster(&self) -> bool {
        self.cluster_id.is_some() || self.password.is_some()
    }

    fn moves_proxy(&self) -> bool {
        self.endpoint.is_some() || self.connectivity.is_some() || self.names_vpc_service()
    }

    fn names_vpc_service(&self) -> bool {
        self.vpc_service.is_some() || self.vpc_service_owner.is_some()
    }

    /// The PIN or the secret access key.
    pub(crate) fn secret(&self) -> Option<&str> {
        let of_proxy = self
            .credential
            .as_ref()
            .map(|credential| &credential.secret);
        self.password
            .as_ref()
            .or(of_proxy)
            .map(|text| text.as_str())
    }

    /// The proxy that they describe; what they leave out stays as it was `before`.
    pub(crate) fn proxy(
        &self,
        before: Option<&XksProxy>,
        account: AccountId,
    ) -> Result<XksProxy, Error> {
        let endpoint = self
            .endpoint
            .as_ref()
            .or(before.map(|proxy| &proxy.endpoint));
        let path = self.path.as_ref().or(before.map(|proxy| &proxy.path));
        let id = self.credential.as_ref().map(|given| &given.access_key_id);
        let id = id.or(before.map(|proxy| &proxy.access_key_id));
        Ok(XksProxy {
            endpoint: Self::required(endpoint, "XksProxyUriEndpoint")?.clone(),
            path: Self::required(path, "XksProxyUriPath")?.clone(),
            access_key_id: Self::required(id, "XksProxyAuthenticationCredential")?.clone(),
            vpc_service: self.vpc_service(before, account)?,
        })
    }

    fn vpc_service(
        &self,
        before: Option<&XksProxy>,
        account: AccountId,
    ) -> Result<Option<VpcService>, Error> {
        let connectivity = self.connectivity.or(before.map(XksProxy::connectivity));
        match Self::required(connectivity, "XksProxyConnectivity")? {
            XksProxyConnectivity::PublicEndpoint if self.names_vpc_service() => {
                Err(Error::Validation(
                    "A VPC endpoint service is valid only with VPC_ENDPOINT_SERVICE.".into(),
                ))
            }
            XksProxyConnectivity::PublicEndpoint => Ok(None),
            XksProxyConnectivity::VpcEndpointService => {
                let before = before.and_then(|proxy| proxy.vpc_service.as_ref());
                let name = self
                    .vpc_service
                    .as_ref()
                    .or(before.map(|known| &known.name));
                let owner = self.vpc_service_owner.or(before.map(|known| known.owner));
                Ok(Some(VpcService {
                    name: Self::required(name, "XksProxyVpcEndpointServiceName")?.clone(),
                    owner: owner.unwrap_or(account),
                }))
            }
        }
    }

    pub(crate) fn required<T>(given: Option<T>, member: &str) -> Result<T, Error> {
        given.ok_or_else(|| {
            Error::Validation(format!(
                "A custom key store of this type requires {member}."
            ))
        })
    }
}

/// Has the cluster or the proxy looked for, so that a mistake shows in the call that makes it.
pub(crate) fn check_backend(env: &Env<'_>, store: &KeyStore) -> Result<(), Error> {
    reach(env, store)?
        .check(store)
        .map_err(|fault| match (fault, &store.backend) {
            (StoreFault::ClusterNotFound, Backend::Cluster { id, .. }) => {
                Error::CloudHsmClusterNotFound {
                    cluster: id.clone(),
                }
            }
            // The store has had another cluster, whose trust anchor it keeps.
            (StoreFault::WrongTrustAnchor, _) if store.revision > 0 => {
                KeyStoreError::ClusterNotRelated.into()
            }
            _ => KeyStoreError::Configuring(fault).into(),
        })
}
