//! The XKS proxies of the configuration. A store names one of them, or nobody is called.

use kms_archive::BoxError;
use kms_client::Endpoint;
use kms_engine::{group::Group, keyring::RegionKeyRing};
use kms_ops::key_stores::{StoreFault, open_secret};
use kms_os::file::read_secret;
use kms_pki::api_tls::{client_config, mutual_client_config};
use kms_state::{Backend, KeyStore, XksProxy};
use kms_types::{AccountId, Region};
use kms_xks::{Caller, RequestMetadata, XksClient};
use std::{path::Path, sync::Arc, time::Duration};
use zeroize::Zeroizing;

use crate::config::{NodeConfig, XksEndpointConfig};

/// What AWS allows a proxy [XKS].
const TIMEOUT_MS: u64 = 250;

pub(super) struct Proxies {
    endpoints: Vec<(XksEndpointConfig, XksClient)>,
    region: Region,
    group: Group,
    keyring: Arc<RegionKeyRing>,
}

impl Proxies {
    pub(super) fn open(
        config: &NodeConfig,
        group: Group,
        keyring: Arc<RegionKeyRing>,
    ) -> Result<Self, String> {
        let endpoints = config
            .xks_endpoints
            .iter()
            .map(|entry| match client(entry) {
                Ok(client) => Ok((entry.clone(), client)),
                Err(error) => Err(format!("[[xks_endpoint]] `{}`: {error}", entry.uri)),
            });
        Ok(Self {
            endpoints: endpoints.collect::<Result<_, _>>()?,
            region: config.region.clone(),
            group,
            keyring,
        })
    }

    /// The proxy of a store, and what it is called with.
    pub(super) fn of<'a>(
        &'a self,
        store: &'a KeyStore,
        metadata: RequestMetadata,
    ) -> Result<(&'a XksClient, Caller<'a>), StoreFault> {
        let Backend::Proxy(proxy) = &store.backend else {
            return Err(StoreFault::UnknownEndpoint);
        };
        let caller = Caller {
            proxy,
            secret: open_secret(&*self.keyring, store).ok_or(StoreFault::Sealed)?,
            region: &self.region,
            // That of most nodes: this one's own clock may be wrong.
            now: self.group.applied().state.outside_time(),
            metadata,
        };
        Ok((self.find(proxy, store.account)?, caller))
    }

    fn find(&self, proxy: &XksProxy, account: AccountId) -> Result<&XksClient, StoreFault> {
        let is_named = |entry: &XksEndpointConfig| entry.uri.eq_ignore_ascii_case(&proxy.endpoint);
        let mut endpoints = self
            .endpoints
            .iter()
            .filter(|(entry, _)| entry.accounts.is_empty() || entry.accounts.contains(&account));
        let Some(service) = &proxy.vpc_service else {
            let found = endpoints.find(|(entry, _)| is_named(entry));
            return found
                .map(|(_, client)| client)
                .ok_or(StoreFault::UnknownEndpoint);
        };
        match endpoints
            .find(|(entry, _)| entry.vpc_endpoint_service.as_ref() == Some(&service.name))
        {
            Some((entry, client)) if is_named(entry) => Ok(client),
            Some(_) => Err(StoreFault::VpcServiceInvalid),
            None => Err(StoreFault::VpcServiceNotFound),
        }
    }
}

fn client(entry: &XksEndpointConfig) -> Result<XksClient, BoxError> {
    let read = |path: &Path| {
        kms_os::file::read(path).map_err(|error| format!("`{}`: {error}", path.display()))
    };
    let authorities = read(&entry.ca)?;
    let tls = match (&entry.cert, &entry.key) {
        (Some(cert), Some(key)) => mutual_client_config(
            &authorities,
            &read(cert)?,
            Zeroizing::new(read_secret(key)?).as_bytes(),
        )?,
        _ => client_config(&authorities)?,
    };
    let uri: http::Uri = entry.uri.parse()?;
    let mut addresses = entry.addresses.clone();
    if addresses.is_empty() {
        addresses.push(format!("{}:443", entry.host()));
    }
    let servers = addresses
        .into_iter()
        .map(|address| Endpoint::at(uri.clone(), address, tls.clone()));
    let timeout = Duration::from_millis(entry.timeout_ms.map_or(TIMEOUT_MS, u64::from));
    Ok(XksClient::new(servers.collect(), timeout))
}
