//! The files of node and operator directories, for every command that writes one.

use kms_os::{
    error::{FileError, io_error},
    file::{GITIGNORE, secret_dir, write_private},
    net::with_port,
    system::now,
};
use kms_pki::authority::{Authority, Issued, hosts::HostAuthority};
use kms_types::{NodeId, Region};
use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use crate::error::RecoveryError;

/// The name of a node's configuration.
pub const CONFIG: &str = "meridian.toml";

/// Returns the name of a node's directory.
pub fn node_name(region: &Region, node: NodeId) -> String {
    format!("{region}-node-{node}")
}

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

/// Returns those of `names` that clients accept from this authority.
pub fn permitted_names(api: &HostAuthority, host: &str, names: &[String]) -> Vec<String> {
    let mut names = [&[host.to_owned()], names].concat();
    names.retain(|name| api.issue(std::slice::from_ref(name), now()).is_ok());
    names
}

/// Copies a secret to a new private file.
pub fn copy(from: &Path, to: &Path) -> Result<(), RecoveryError> {
    let content = zeroize::Zeroizing::new(fs::read(from).map_err(io_error("read", from))?);
    Ok(write_private(to, &content)?)
}

/// Creates a directory completely or not at all. It must be missing or empty.
pub fn create<E: From<RecoveryError> + From<FileError>>(
    dir: &Path,
    fill: impl FnOnce(&Path) -> Result<(), E>,
) -> Result<(), E> {
    require_empty(dir)?;
    let dir = std::path::absolute(dir).map_err(io_error("find", dir))?;
    let partial = dir.with_added_extension("unfinished");
    remove_tree(&partial)?;
    secret_dir(&partial)?;
    fill(&partial).inspect_err(|_| drop(remove_tree(&partial)))?;
    Ok(kms_os::file::rename(&partial, &dir).map_err(io_error("create", &dir))?)
}

/// Fails unless the directory is missing or empty.
pub fn require_empty(dir: &Path) -> Result<(), RecoveryError> {
    match !dir.exists() || entries(dir).is_ok_and(|entries| entries.is_empty()) {
        true => Ok(()),
        false => Err(RecoveryError::OutputExists(dir.to_owned())),
    }
}

/// Deletes a directory, if it exists.
pub fn remove_tree(dir: &Path) -> Result<(), RecoveryError> {
    match dir.exists() {
        true => Ok(fs::remove_dir_all(dir).map_err(io_error("remove", dir))?),
        false => Ok(()),
    }
}

/// Lists a directory in sorted order, without its `.gitignore`.
pub fn entries(dir: &Path) -> Result<Vec<PathBuf>, RecoveryError> {
    let paths = fs::read_dir(dir).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<_> = paths.map_err(io_error("read", dir))?;
    paths.retain(|path: &PathBuf| !path.ends_with(GITIGNORE));
    paths.sort();
    Ok(paths)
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
