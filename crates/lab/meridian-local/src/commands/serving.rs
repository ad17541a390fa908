//! Flags of `local up` about who reaches the cluster, and by which names; and `local hosts`.

use clap::Args;
use kms_admin::node_file::OidcIssuer;
use serde_json::json;
use std::{net::IpAddr, path::PathBuf};

use crate::{
    commands::flags::OutputArgs,
    emulator::EmulatorArgs,
    error::{Error, SpecError},
    layout::{Cluster, Serving},
};

/// The port of https, which programs call that are given no other.
const HTTPS_PORT: u16 = 443;

/// How clients reach the cluster. What is not named stays as it was at the last `up`.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct ServingArgs {
    /// Serve the API to containers and other machines on this address, or on all with `0.0.0.0`.
    /// They need the credentials that `local env` then prints. `127.0.0.1` disables remote access.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<IpAddr>,
    /// Another name or address for the HTTPS certificate, such as `host.docker.internal`. May be
    /// repeated.
    #[arg(long = "name", value_name = "HOST", value_parser = host)]
    names: Vec<String>,
    /// Serve AWS's host names, such as `kms.eu-west-1.amazonaws.com`, on port 443, for programs
    /// without an endpoint setting. `local hosts` prints the required hosts file entries.
    #[arg(long)]
    aws_names: bool,
    /// Accept tokens from an OpenID Connect provider for AssumeRoleWithWebIdentity; FILE has its
    /// keys as a JSON Web Key Set. May be repeated.
    #[arg(long = "oidc-issuer", value_name = "URL=FILE", value_parser = issuer)]
    oidc_issuers: Vec<OidcIssuer>,
    /// Add any Region when a request from this machine first names it.
    #[arg(long)]
    add_regions: bool,
    #[command(flatten)]
    emulator: EmulatorArgs,
    /// Extend --drop-in to every machine that reaches --listen, so that anybody there can use and
    /// delete the keys. For containers. Unlike the other options, it is not remembered.
    #[arg(long)]
    drop_in_remote: bool,
    /// Stop forwarding to the emulator of an earlier --services or --emulator, and end --drop-in.
    #[arg(long, conflicts_with_all = ["services", "emulator"])]
    no_services: bool,
}

fn host(text: &str) -> Result<String, String> {
    let is_name = |text: &str| {
        let allowed = |c: char| c.is_ascii_alphanumeric() || ".-".contains(c);
        !text.is_empty() && text.len() < 254 && text.chars().all(allowed)
    };
    match text.parse::<IpAddr>().is_ok() || is_name(text) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("write a host name or an IP address, without https:// and port".into()),
    }
}

fn issuer(text: &str) -> Result<OidcIssuer, String> {
    let (issuer, keys) = text
        .rsplit_once('=')
        .filter(|(issuer, _)| issuer.starts_with("https://"))
        .ok_or("write https://ISSUER=FILE")?;
    let keys = std::path::absolute(PathBuf::from(keys)).map_err(|error| error.to_string())?;
    match keys.is_file() {
        true => Ok(OidcIssuer {
            issuer: issuer.to_owned(),
            keys,
        }),
        false => Err(format!("there is no file `{}`", keys.display())),
    }
}

/// Warns if other machines need no credentials.
pub(super) fn warn_if_trusting(cluster: &Cluster) {
    if cluster.serving.trusts_remote {
        kms_os::say_err!(
            "meridian: warning: anybody who reaches {} can use and delete these keys without \
             credentials (--drop-in-remote). Publish a container's ports only on 127.0.0.1.",
            cluster.serving.address()
        );
    }
}

impl ServingArgs {
    pub(super) fn emulator(&self) -> EmulatorArgs {
        EmulatorArgs {
            drop_in: self.emulator.drop_in || self.drop_in_remote,
            ..self.emulator.clone()
        }
    }

    /// Changes what the flags name; true when something is another than before.
    pub(super) fn apply(
        &self,
        cluster: &mut Cluster,
        gateway_port: Option<u16>,
    ) -> Result<bool, Error> {
        let before = cluster.clone();
        let Serving {
            listen,
            names,
            oidc_issuers,
            adds_regions,
            services,
            emulator,
            ..
        } = &mut cluster.serving;
        if self.no_services {
            (*services, *emulator) = Default::default();
        }
        *adds_regions |= self.add_regions;
        *listen = self
            .listen
            .or(*listen)
            .filter(|address| !address.is_loopback());
        if !self.names.is_empty() {
            names.clone_from(&self.names);
        }
        if !self.oidc_issuers.is_empty() {
            oidc_issuers.clone_from(&self.oidc_issuers);
        }
        if self.aws_names {
            cluster.gateway = gateway_port.unwrap_or(HTTPS_PORT);
            let aws = aws_names(cluster);
            let names = &mut cluster.serving.names;
            names.retain(|name| !aws.contains(name));
            names.extend(aws);
        }
        self.emulator().apply(&mut cluster.serving)?;
        if self.drop_in_remote && !cluster.serving.is_open() {
            return Err(SpecError::RemoteOnLoopback.into());
        }
        cluster.serving.trusts_remote = self.drop_in_remote;
        Ok(*cluster != before)
    }
}

/// What AWS's programs call in the Regions of a cluster.
fn aws_names(cluster: &Cluster) -> Vec<String> {
    let regional = cluster.data_regions().flat_map(|region| {
        ["kms", "sts", "cloudtrail"]
            .map(|service| format!("{service}.{}.amazonaws.com", region.name))
    });
    let global = ["iam.amazonaws.com", "sts.amazonaws.com"].map(str::to_owned);
    regional.chain(global).collect()
}

/// The lines that bring a cluster's names to it; none when it has none that only this machine
/// knows.
pub(super) fn hosts_lines(cluster: &Cluster) -> Vec<String> {
    let names = cluster.serving.names.iter();
    let of_aws = names.filter(|name| name.ends_with(".amazonaws.com"));
    of_aws
        .map(|name| format!("{} {name}", cluster.reached_at()))
        .collect()
}

/// Flags of `local hosts`.
#[derive(Debug, Args)]
pub struct HostsArgs {
    #[command(flatten)]
    output: OutputArgs,
}

/// Examples of the command.
pub(super) const HOSTS_EXAMPLES: &str = "Examples:
  meridian local up --detach --aws-names
  meridian local hosts | sudo tee -a /etc/hosts                   this machine's calls to AWS KMS go to the cluster
  sudo sed -i '/# meridian local$/d' /etc/hosts                   undo that before you encrypt real data
Programs have to trust the authority in AWS_CA_BUNDLE of `meridian local env`, which is valid only for the cluster's names.";

/// Prints the lines for the hosts file. Never writes them.
pub(super) fn hosts(args: &HostsArgs) -> Result<(), Error> {
    let cluster = Cluster::open(&args.output.data_dir()?)?;
    let lines = hosts_lines(&cluster);
    let marked = lines.iter().map(|line| format!("{line} # meridian local"));
    let text = match lines.is_empty() {
        true => {
            "# the cluster does not serve AWS's host names; use `meridian local up --aws-names`"
                .to_owned()
        }
        false => marked.collect::<Vec<_>>().join("\n"),
    };
    args.output.reply(&text, json!({ "hosts": lines })).print();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_names_or_addresses() {
        assert_eq!(
            host("Host.docker.internal").unwrap(),
            "host.docker.internal"
        );
        assert!(host("172.17.0.1").is_ok() && host("::1").is_ok());
        for text in ["", "https://a", "a:443", "a b"] {
            assert!(host(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_issuer_has_an_address_and_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display();
        let read = issuer(&format!("https://id.example/a?b=c={path}")).unwrap();
        assert_eq!(read.issuer, "https://id.example/a?b=c");
        assert!(issuer(&format!("http://id.example={path}")).is_err());
        assert!(issuer("https://id.example=/no/such/file").is_err());
    }
}
