//! Files of configuration, and the paths in them.

use kms_node::{
    NodeConfig,
    backup::Location,
    config::{HsmClusterConfig, RootTokenConfig, XksEndpointConfig, delivered::Delivered},
};
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};

/// Reads a file, with its path and the position in any error.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    kms_config::read_toml(path).map_err(|error| error.to_string())
}

/// Paths are seen from the file that has them, so that a folder with everything in it may lie
/// anywhere. One that is absolute stays as it is.
pub fn resolve<'a>(file: &Path, paths: impl Iterator<Item = &'a mut PathBuf>) {
    let home = file.parent().unwrap_or(Path::new(""));
    paths.for_each(|path| *path = home.join(&*path));
}

/// Reads a node's configuration, and resolves all its paths except that of the data directory.
pub fn read_node(path: &Path) -> Result<NodeConfig, String> {
    let mut config: NodeConfig = read(path)?;
    config.delivered = Delivered::beside(path, &config.region, config.node);
    resolve(path, paths(&mut config));
    Ok(config)
}

/// Returns the files that custom key stores name.
pub fn key_store_paths<'a>(
    clusters: &'a mut [HsmClusterConfig],
    endpoints: &'a mut [XksEndpointConfig],
) -> impl Iterator<Item = &'a mut PathBuf> {
    let clusters = clusters
        .iter_mut()
        .flat_map(|one| [&mut one.module, &mut one.trust_anchor]);
    let endpoints = endpoints
        .iter_mut()
        .flat_map(|one| [Some(&mut one.ca), one.cert.as_mut(), one.key.as_mut()]);
    clusters.chain(endpoints.flatten())
}

/// Every file and folder that a configuration names, except the data directory.
pub fn paths(config: &mut NodeConfig) -> impl Iterator<Item = &mut PathBuf> {
    let NodeConfig {
        traces,
        tls,
        api_tls,
        root_key,
        attestation_root,
        signing_key,
        invitation,
        local,
        backup,
        audit_archive,
        oidc_issuers,
        hsm_clusters,
        xks_endpoints,
        xks_proxy,
        ..
    } = config;
    let (proxy_tls, tenants) = xks_proxy
        .as_mut()
        .map(|proxy| (&mut proxy.tls, &mut proxy.tenants))
        .unzip();
    let tenants = tenants
        .into_iter()
        .flatten()
        .map(|tenant| &mut tenant.credentials);
    let api = api_tls.iter_mut().chain(proxy_tls);
    let api = api.flat_map(|tls| {
        [&mut tls.cert, &mut tls.key]
            .into_iter()
            .chain(&mut tls.client_ca)
    });
    let root_key = root_key.iter_mut();
    let root_key = root_key.flat_map(|root_key| {
        std::iter::once(&mut root_key.file)
            .chain(&mut root_key.passphrase_file)
            .chain(root_key.tokens.iter_mut().flat_map(RootTokenConfig::paths))
    });
    let recovery_key = local.iter_mut().flat_map(|local| &mut local.recovery_key);
    let oidc = oidc_issuers.iter_mut();
    let oidc = oidc.flat_map(|issuer| issuer.keys.iter_mut().chain(&mut issuer.ca));
    let folder = |place| match place {
        &mut Location::Folder(ref mut path) => Some(path),
        Location::Bucket { .. } => None,
    };
    let archive = audit_archive.iter_mut();
    let archive = archive.filter_map(move |archive| folder(&mut archive.to));
    let backup = backup.iter_mut();
    let backup = backup.flat_map(move |backup| {
        let folder = folder(&mut backup.to).into_iter();
        folder.chain(&mut backup.recipients)
    });
    [signing_key, &mut tls.ca, &mut tls.cert, &mut tls.key]
        .into_iter()
        .chain(&mut tls.issuer)
        .chain(api)
        .chain(root_key)
        .chain(attestation_root)
        .chain(invitation)
        .chain(recovery_key)
        .chain(oidc)
        .chain(backup)
        .chain(archive)
        .chain(tenants)
        .chain(
            traces
                .iter_mut()
                .flat_map(|traces| &mut traces.headers_file),
        )
        .chain(key_store_paths(hsm_clusters, xks_endpoints))
}
