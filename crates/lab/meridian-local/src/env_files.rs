//! AWS configuration with one profile per Region, written below the data directory. Never touches
//! `~/.aws`.

use kms_admin::first_keys::RootCredential;
use kms_os::file::{private_dir, replace_private};
use std::fmt::Write;

use crate::{
    credentials::root_credential,
    error::Error,
    layout::{Cluster, DataDir},
};

/// Writes `aws/config` and `aws/credentials`.
pub(super) fn write(dir: &DataDir, cluster: &Cluster) -> Result<(), Error> {
    private_dir(&dir.aws())?;
    for (name, text) in [
        ("config", config(cluster)),
        (
            "credentials",
            credentials(cluster, &root_credential(dir, cluster)?),
        ),
    ] {
        let path = dir.aws().join(name);
        replace_private(&path, text.as_bytes())?;
    }
    Ok(())
}

/// The profile of a Region.
pub(super) fn profile(region: &kms_types::Region) -> String {
    format!("meridian-{region}")
}

fn config(cluster: &Cluster) -> String {
    let mut text = String::new();
    if let Some(first) = cluster.data_regions().next() {
        section(
            &mut text,
            "default",
            "meridian",
            first.name.as_str(),
            &cluster.endpoint(),
            cluster,
        );
    }
    for region in cluster.data_regions() {
        let endpoint = region
            .gateway
            .map_or_else(|| cluster.endpoint(), |port| cluster.endpoint_at(port));
        let name = profile(&region.name);
        let head = format!("profile {name}");
        section(
            &mut text,
            &head,
            &name,
            region.name.as_str(),
            &endpoint,
            cluster,
        );
    }
    text
}

/// Keys and sessions belong to a Region; identities are changed in their home, which the gateway
/// finds.
fn section(
    text: &mut String,
    head: &str,
    services: &str,
    region: &str,
    endpoint: &str,
    cluster: &Cluster,
) {
    let gateway = cluster.endpoint();
    let other_services = match cluster.serving.services {
        Some(_) => format!("endpoint_url = {gateway}\n"),
        None => String::new(),
    };
    let _ = write!(
        text,
        "[{head}]\n\
         region = {region}\n\
         {other_services}\
         services = {services}\n\n\
         [services {services}]\n\
         kms =\n  endpoint_url = {endpoint}\n\
         sts =\n  endpoint_url = {endpoint}\n\
         cloudtrail =\n  endpoint_url = {endpoint}\n\
         iam =\n  endpoint_url = {gateway}\n\n"
    );
}

fn credentials(cluster: &Cluster, root: &RootCredential) -> String {
    let names = std::iter::once("default".to_owned())
        .chain(cluster.data_regions().map(|r| profile(&r.name)));
    let section = |name| {
        format!(
            "[{name}]\naws_access_key_id = {}\naws_secret_access_key = {}\n\n",
            root.access_key_id, root.secret_access_key
        )
    };
    names.map(section).collect()
}
