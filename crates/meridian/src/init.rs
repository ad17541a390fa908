//! `meridian init`: from a short description of a deployment to a folder for each machine, which
//! starts as it is. Contacts nobody.
//!
//! ```text
//!   authority/           the recovery kit and, unless it is sealed, its keys as separate files
//!   operator/            an operator's certificate, and the first credential of the API
//!   us-east-1-node-1/    meridian.toml and all that it names, for one machine
//! ```

mod backup;

use self::backup::{BackupArgs, BackupTable};
use clap::Args;
use kms_admin::{
    OperatorError,
    access::Contact,
    deployment::order,
    first_keys::{RootCredential, write_region_keys},
    node_file::{ApiTls, Credential, Listen, Member, NodeFile, Role, RootKey, Tls, Voter},
    pins::{Pins, RegionPins},
};
use kms_os::{
    error::cannot_create,
    file::{secret_dir, write_private},
    net::with_port,
    say,
    system::{OsEntropy, now},
};
use kms_procedures::{
    files::{copy, node_name},
    kit::{Kit, file as kit_file, public},
};
use kms_recovery::{
    directories::{listen_address, member_pin, parse_host, write_certificates},
    kit::{create::add_profile, profiles, write_credentials},
};
use kms_region::OrderedAction;
use kms_state::DeploymentFact;
use kms_types::{DeploymentId, Entropy, Incarnation, NodeId, Region};
use serde::Serialize;
use serde_json::json;
use std::{
    collections::BTreeSet,
    num::NonZeroU16,
    path::{Path, PathBuf},
};

use crate::{cert::api_host, failure::Failure, kit::file::SealKitArgs};

/// Examples of the command.
pub const EXAMPLES: &str = "Examples:
  meridian init --output ./deployment --backup-to /var/backups/meridian \\
      --region us-east-1=10.1.0.11,10.1.0.12,10.1.0.13 \\
      --region eu-west-1=10.2.0.11,10.2.0.12,10.2.0.13 --witness eu-central-1=10.3.0.11
  meridian init --output ./deployment --region us-east-1=10.1.0.11,10.1.0.12,10.1.0.13 \\
      --api-name kms.example.com --api-port 8443 --backup-to s3://backups/kms
  meridian server --config us-east-1-node-1/meridian.toml     on 10.1.0.11, with this directory
  meridian region found --operator deployment/operator       once, when all nodes run";

/// Flags of `init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// A data Region and its hosts. May be repeated. The first Region is the identity home.
    #[arg(long = "region", value_name = "REGION=HOST,...", required = true, value_parser = site)]
    regions: Vec<Site>,
    /// A Region that votes between the others and holds no key material.
    #[arg(long, value_name = "REGION=HOST", value_parser = site)]
    witness: Option<Site>,
    /// The output directory. Existing files are never overwritten.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Where nodes keep their data. A relative path is under /var/lib/meridian with the systemd
    /// unit, the image or the Helm chart, and otherwise beside `meridian.toml`.
    #[arg(long, value_name = "DIR", default_value = "data")]
    node_data_dir: PathBuf,
    /// The port of the KMS API on every node.
    #[arg(long, value_name = "PORT", default_value = "8101")]
    api_port: NonZeroU16,
    /// The port for probes and metrics.
    #[arg(long, value_name = "PORT", default_value = "8102")]
    health_port: NonZeroU16,
    /// The port for other nodes and operators.
    #[arg(long, value_name = "PORT", default_value = "9101")]
    cluster_port: NonZeroU16,
    /// Another name for the API certificates, such as a load balancer's, in one Region or in all
    /// data Regions. May be repeated.
    #[arg(long = "api-name", value_name = "[REGION=]HOST", value_parser = api_name)]
    api_names: Vec<ApiName>,
    #[command(flatten)]
    backup: BackupArgs,
    #[command(flatten)]
    seal: SealKitArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// An additional name in API certificates.
#[derive(Debug, Clone)]
struct ApiName {
    region: Option<Region>,
    host: String,
}

fn api_name(text: &str) -> Result<ApiName, String> {
    let (region, host) = text.split_once('=').unzip();
    let region = region.map(str::parse::<Region>).transpose();
    Ok(ApiName {
        region: region.map_err(|error| error.to_string())?,
        host: api_host(host.unwrap_or(text))?,
    })
}

/// The content of `meridian.toml`.
#[derive(Serialize)]
struct Configuration<'a> {
    #[serde(flatten)]
    node: NodeFile,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    no_backups: bool,
    backup: Option<BackupTable<'a>>,
}

/// A Region and its machines.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Site {
    region: Region,
    hosts: Vec<String>,
}

fn site(text: &str) -> Result<Site, String> {
    let (region, hosts) = text.split_once('=').ok_or("write REGION=HOST,HOST,HOST")?;
    Ok(Site {
        hosts: hosts.split(',').map(parse_host).collect::<Result<_, _>>()?,
        region: region.parse().map_err(|error| format!("{error}"))?,
    })
}

/// A Region with what all its nodes and the other Regions have to know.
struct Made<'a> {
    site: &'a Site,
    role: Role,
    incarnation: Incarnation,
    verifying_key: String,
}

/// Runs the command.
pub fn run(args: &InitArgs) -> Result<(), Failure> {
    check(args)?;
    let seal = args.seal.read()?;
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let witness = args.witness.iter().map(|site| (site, Role::Witness));
    let sites = args.regions.iter().map(|site| (site, Role::Data));
    let sites: Vec<(&Site, Role)> = sites.chain(witness).collect();
    let hosts = sites.iter().flat_map(|(site, _)| site.hosts.clone());
    let hosts = hosts.chain(args.api_names.iter().map(|name| name.host.clone()));
    let mut kit = Kit::generate(&hosts.collect::<Vec<_>>())?;
    kit.contacts = contacts(args, &sites);
    let credential = credential(entropy);
    let operator = args.output.join("operator");
    let authority = args.output.join("authority");
    secret_dir(&args.output)?;
    match seal.seals() {
        true => secret_dir(&authority)?,
        false => kit.write_authority_dir(&authority)?,
    }
    kit.write_operator_dir(&operator, &kit.contacts)?;
    let recipient = kit.recipient()?.id().to_string();
    let id = DeploymentId::from_random(entropy.array());
    kit.deployment = Some(id);
    let home = &args.regions.first().ok_or(OperatorError::NoRegion)?.region;
    let root = DeploymentFact::Trust(Box::new(kit.next_root(&kit, &[])?));
    let registration = kit.sign_as_authority(&order(id, home, OrderedAction::Deployment(root)))?;
    public::write(&operator, &registration)?;

    let regions = sites.into_iter().map(|(site, role)| {
        // The keys of a Region lie with its first node, and are copied from there.
        let home = folder(&args.output, &site.region, 1);
        secret_dir(&home)?;
        let issuer = kit.authority.issue_issuer(&site.region, now());
        let written = issuer.and_then(|issuer| issuer.write(&home, "issuer"));
        written.map_err(cannot_create(format!("the issuer of {}", site.region)))?;
        let root_key = home.join("root.key");
        let root_key = (role == Role::Data).then_some(root_key.as_path());
        Ok(Made {
            site,
            role,
            incarnation: Incarnation::from_random(entropy.array()),
            verifying_key: write_region_keys(&home.join("signing.key"), root_key, entropy)?,
        })
    });
    let regions = regions.collect::<Result<Vec<Made<'_>>, Failure>>()?;
    let deployment = id.to_string();
    let mut pins = Pins::default();
    for region in &regions {
        let mut members = RegionPins::new();
        for (node, host) in (1..).zip(&region.site.hosts) {
            let home = folder(&args.output, &region.site.region, node);
            files(&home, region, node, host, &kit, args)?;
            members.insert(node, member_pin(&home, &cluster_address(args, host))?);
            public::write(&home, &registration)?;
            let file = NodeFile {
                backup_recipients: vec![recipient.clone()],
                ..configuration(args, &deployment, &regions, region, node, &credential)
            };
            let backup = args.backup.table().filter(|_| region.role == Role::Data);
            if backup.is_some() {
                kit.write_recipient(&home)?;
            }
            let no_backups = args.backup.no_backups && region.role == Role::Data;
            let text = toml::to_string(&Configuration {
                node: file,
                no_backups,
                backup,
            });
            let text = text.map_err(cannot_create("a node's configuration"))?;
            let path = home.join("meridian.toml");
            // Last: a folder with it has everything else.
            write_private(&path, text.as_bytes())?;
            add_profile(&mut kit, &path)?;
        }
        pins.set(&region.site.region, members);
    }
    pins.write(&operator)?;
    let secret = credential.secret_access_key.unwrap_or_default();
    let profiles = profiles(&kit)?;
    let profile = profiles.get(home).ok_or(OperatorError::NoRegion)?;
    write_credentials(
        &operator,
        profile,
        &[(credential.access_key_id, secret.into())],
    )?;
    seal.write(&kit, &kit_path(args))?;
    print(args, &regions, &seal.advice(&kit_path(args)));
    Ok(())
}

fn check(args: &InitArgs) -> Result<(), Failure> {
    args.backup.check().map_err(Failure::Misuse)?;
    if BTreeSet::from([args.api_port, args.health_port, args.cluster_port]).len() < 3 {
        let why = "--api-port, --health-port and --cluster-port must differ";
        return Err(Failure::Misuse(why.into()));
    }
    let mut named = args.api_names.iter().flat_map(|name| &name.region);
    if let Some(region) = named.find(|name| args.regions.iter().all(|site| site.region != **name)) {
        let why = format!("--api-name is for {region}, which no --region names");
        return Err(Failure::Misuse(why));
    }
    let sites = || args.regions.iter().chain(&args.witness);
    let mut names = BTreeSet::new();
    let mut hosts = BTreeSet::new();
    if let Some(twice) = sites().find(|site| !names.insert(&site.region)) {
        let why = format!("Region {} is named twice", twice.region);
        return Err(Failure::Misuse(why));
    }
    match sites()
        .flat_map(|site| &site.hosts)
        .find(|host| !hosts.insert(*host))
    {
        Some(host) => Err(Failure::Misuse(format!(
            "host {host} is named twice: each node needs its own host"
        ))),
        None => Ok(()),
    }
}

fn kit_path(args: &InitArgs) -> PathBuf {
    args.output.join("authority").join(kit_file::FILE)
}

/// The first account and its root credential.
fn credential(entropy: &mut dyn Entropy) -> Credential {
    let root = RootCredential::draw(entropy);
    // Twelve digits that begin with a one, so that they are nobody's of this program.
    let number = u64::from_le_bytes(entropy.array()) % 100_000_000_000;
    Credential {
        access_key_id: root.access_key_id,
        secret_access_key: Some(root.secret_access_key),
        account: format!("1{number:011}"),
    }
}

/// Where operators' commands find the nodes.
fn contacts(args: &InitArgs, sites: &[(&Site, Role)]) -> Vec<Contact> {
    let contact = |(site, role): &(&Site, Role)| Contact {
        region: site.region.clone(),
        role: *role,
        nodes: site
            .hosts
            .iter()
            .map(|host| cluster_address(args, host))
            .collect(),
    };
    sites.iter().map(contact).collect()
}

fn cluster_address(args: &InitArgs, host: &str) -> String {
    with_port(host, args.cluster_port.get())
}

fn folder(output: &Path, region: &Region, node: NodeId) -> PathBuf {
    output.join(node_name(region, node))
}

/// Keys and certificates of one node.
fn files(
    home: &Path,
    region: &Made<'_>,
    node: NodeId,
    host: &str,
    kit: &Kit,
    args: &InitArgs,
) -> Result<(), Failure> {
    let name = &region.site.region;
    let applies = |extra: &&ApiName| {
        region.role == Role::Data && extra.region.as_ref().is_none_or(|only| only == name)
    };
    let mut hosts = vec![host.to_owned()];
    hosts.extend(
        args.api_names
            .iter()
            .filter(applies)
            .map(|extra| extra.host.clone()),
    );
    let api = kit.api_authority.issue(&hosts, now());
    let api = api.map_err(cannot_create(format!("the certificates of {name}/{node}")))?;
    write_certificates(home, &kit.authority, name, node, Some(&api))?;
    let first = folder(&args.output, name, 1);
    let keys: &[&str] = match region.role {
        Role::Data => &["signing.key", "issuer.pem", "issuer.key", "root.key"],
        Role::Witness => &["signing.key", "issuer.pem", "issuer.key"],
    };
    for key in keys.iter().filter(|_| node != 1) {
        copy(&first.join(key), &home.join(key))?;
    }
    Ok(())
}

/// All paths are seen from the file, so that the folder may lie anywhere.
fn configuration(
    args: &InitArgs,
    deployment: &str,
    regions: &[Made<'_>],
    region: &Made<'_>,
    node: NodeId,
    credential: &Credential,
) -> NodeFile {
    let is_data = region.role == Role::Data;
    let is_home = args.regions.first() == Some(region.site);
    let members: Vec<Member> = (1..)
        .zip(&region.site.hosts)
        .map(|(id, host)| member(args, id, host))
        .collect();
    let host = usize::try_from(node - 1).ok();
    let host = host.and_then(|index| region.site.hosts.get(index));
    let listen = |port: NonZeroU16| listen_address(host.map_or("", String::as_str), port.get());
    NodeFile {
        deployment: deployment.to_owned(),
        region: region.site.region.to_string(),
        node,
        role: region.role,
        incarnation: region.incarnation.to_string(),
        backup_recipients: Vec::new(),
        data_dir: args.node_data_dir.clone(),
        bootstrap: false,
        serving_leases: false,
        usage_interval_s: None,
        signing_key: "signing.key".into(),
        invitation: None,
        trusted_proxies: Vec::new(),
        listen: Listen {
            api: listen(args.api_port),
            health: Some(listen(args.health_port)),
            cluster: listen(args.cluster_port),
        },
        tls: Tls {
            ca: "ca.pem".into(),
            cert: "node.pem".into(),
            key: "node.key".into(),
            issuer: Some("issuer.pem".into()),
        },
        api_tls: ApiTls {
            cert: "api.pem".into(),
            key: "api.key".into(),
            plain_http: false,
        },
        root_key: is_data.then(|| RootKey {
            file: "root.key".into(),
        }),
        member: members,
        voter: regions.iter().map(|region| voter(args, region)).collect(),
        // Only the identity home needs the secret; the others have what it derives for them.
        credential: is_data
            .then(|| Credential {
                secret_access_key: credential.secret_access_key.clone().filter(|_| is_home),
                ..credential.clone()
            })
            .into_iter()
            .collect(),
        oidc_issuer: Vec::new(),
        local: None,
    }
}

fn member(args: &InitArgs, id: NodeId, host: &str) -> Member {
    Member {
        id,
        cluster: cluster_address(args, host),
        api: with_port(host, args.api_port.get()),
    }
}

fn voter(args: &InitArgs, region: &Made<'_>) -> Voter {
    let hosts = region.site.hosts.iter();
    Voter {
        name: region.site.region.to_string(),
        role: region.role,
        incarnation: region.incarnation.to_string(),
        verifying_key: region.verifying_key.clone(),
        nodes: hosts.map(|host| cluster_address(args, host)).collect(),
    }
}

fn print(args: &InitArgs, regions: &[Made<'_>], advice: &str) {
    let nodes: Vec<(String, &String)> = regions
        .iter()
        .flat_map(|region| {
            let name = &region.site.region;
            let hosts = (1..).zip(&region.site.hosts);
            hosts.map(move |(node, host): (NodeId, _)| (format!("{name}-node-{node}"), host))
        })
        .collect();
    let folder = |(folder, host): &(String, &String)| json!({ "folder": folder, "host": host });
    let folders: Vec<_> = nodes.iter().map(folder).collect();
    let answer = json!({ "output": args.output, "nodes": folders, "kit": kit_path(args) });
    say::answer(args.json, &answer, || print_folders(args, &nodes, advice));
}

fn print_folders(args: &InitArgs, nodes: &[(String, &String)], advice: &str) {
    for (folder, host) in nodes {
        say!("{folder}  goes to {host}: meridian server --config {folder}/meridian.toml");
    }
    say!("operator  has your certificate, and the first credential of the API:");
    say!(
        "          meridian region status --operator {}",
        args.output.join("operator").display()
    );
    say!("authority  issues certificates and decrypts backups: keep it offline, and on no node");
    say!(
        "When all nodes run, found the Regions: meridian region found --operator {}",
        args.output.join("operator").display()
    );
    say!("{advice}");
    if let Some(dir) = args.backup.directory() {
        say!("`{dir}` must exist on each data node before it starts, and be writable by the node.");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_types::AccountId;

    #[test]
    fn a_description_is_a_region_and_its_hosts() {
        let read = site("eu-west-1=10.2.0.11,kms-2.example.com").unwrap();
        assert_eq!(read.region.as_str(), "eu-west-1");
        assert_eq!(read.hosts, ["10.2.0.11", "kms-2.example.com"]);
        for wrong in [
            "eu-west-1",
            "eu-west-1=",
            "eu-west-1=a,,b",
            "eu-west-1=a:1",
            "EU=a",
        ] {
            assert!(site(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_first_credential_is_one_of_an_account() {
        let credential = credential(&mut OsEntropy);
        assert!(credential.account.parse::<AccountId>().is_ok());
        assert_eq!(credential.access_key_id.len(), 20);
        assert_eq!(credential.secret_access_key.unwrap().len(), 40);
    }
}
