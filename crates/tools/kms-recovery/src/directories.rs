//! The files of node and operator directories, for every command that writes one.

use kms_admin::pins::MemberPin;
use kms_os::{
    file::{secret_dir, write_private},
    net::with_port,
    system::now,
};
use kms_pki::authority::{Authority, Issued, PkiError, hosts::HostAuthority};
use kms_types::{NodeId, Region};
use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use crate::error::RecoveryError;

/// The name of a node's configuration.
pub const CONFIG: &str = "meridian.toml";

/// Accepts a node's directory or its configuration file, and returns the latter.
pub fn config_in(path: &Path) -> PathBuf {
    match path.is_dir() {
        true => path.join(CONFIG),
        false => path.to_owned(),
    }
}

/// A name may lead to an address that only others see, so such a node listens on all addresses.
pub fn listen_address(host: &str, port: u16) -> String {
    with_port(host.parse::<IpAddr>().map_or("::", |_| host), port)
}

/// Writes the certificates of a new node, with new keys.
pub fn write_certificates(
    dir: &Path,
    authority: &Authority,
    region: &Region,
    node: NodeId,
    api: Option<&Issued>,
) -> Result<(), RecoveryError> {
    secret_dir(dir)?;
    authority
        .issue_node(region, node, now())?
        .write(dir, "node")?;
    api.iter().try_for_each(|api| api.write(dir, "api"))?;
    Ok(write_private(
        &dir.join("ca.pem"),
        authority.certificate_pem().as_bytes(),
    )?)
}

/// Returns the pin of the node whose certificates are in `dir`.
pub fn member_pin(dir: &Path, cluster: &str) -> Result<MemberPin, RecoveryError> {
    let pem = Issued::load(dir, "node")?.certificate_pem;
    let key = kms_pki::key_from_pem(pem.as_bytes()).ok_or(PkiError::Nobody)?;
    Ok(MemberPin::new(cluster, key))
}

/// Returns those of `names` that clients accept from this authority.
pub fn permitted_names(api: &HostAuthority, host: &str, names: &[String]) -> Vec<String> {
    let mut names = [&[host.to_owned()], names].concat();
    names.retain(|name| api.issue(std::slice::from_ref(name), now()).is_ok());
    names
}

/// Parses a host as `init` and `recover` take it.
pub fn parse_host(text: &str) -> Result<String, &'static str> {
    let bare = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    match bare.unwrap_or(text).parse::<IpAddr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) if !text.is_empty() && !text.contains([':', '/', ' ', '[']) => Ok(text.to_owned()),
        Err(_) => Err("a host is a name, or an IPv4 or IPv6 address, without a port"),
    }
}
