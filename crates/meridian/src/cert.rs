//! `meridian cert`.

use clap::{Args, Subcommand};
use kms_os::{error::cannot_create, file::secret_dir, say, system::now, verdict::Checks};
use kms_pki::authority::{Authority, Issued, PkiError, hosts::HostAuthority};
use kms_procedures::{
    certificates::{self, CertificateSummary},
    delivery,
};
use kms_types::{NodeId, Region, Timestamp};
use serde_json::json;
use std::{net::IpAddr, path::PathBuf};

use crate::{
    failure::Failure,
    kit::file::{DeliveryArgs, offline_trust},
    operate::{print_steps, target::Target},
};

/// Commands of `meridian cert`.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Create the certificate authority of a new deployment.
    #[command(after_help = "Examples:
  meridian cert authority --output ./pki     ca.pem goes to every node, ca.key to none")]
    Authority(AuthorityArgs),
    /// Issue a node certificate.
    #[command(after_help = "Examples:
  meridian cert node eu-west-1 4 --ca-dir ./pki --output ./eu-west-1     node-4.pem and node-4.key
A node that has a certificate keeps its key: use `meridian cert renew`.")]
    Node(NodeArgs),
    /// Create a Region's intermediate CA, with which its nodes renew their own certificates.
    #[command(after_help = "Examples:
  meridian cert issuer eu-west-1 --ca-dir ./pki --output ./eu-west-1     issuer.pem and issuer.key, for each of its nodes
Name it in their configuration: [tls] issuer = \"issuer.pem\". `meridian init` does that.")]
    Issuer(IssuerArgs),
    /// Issue an operator certificate.
    #[command(after_help = "Examples:
  meridian cert operator ann --ca-dir ./pki --output ./ann     ann.pem and ann.key")]
    Operator(OperatorArgs),
    /// Issue a certificate for a node's API port.
    #[command(after_help = "Examples:
  meridian cert api 10.1.0.14 kms.example.com --ca-dir ./authority --output ./four     api.pem and api.key")]
    Api(ApiArgs),
    /// Create a CA for API certificates, limited to the given hosts and their subdomains.
    #[command(after_help = "Examples:
  meridian cert api-authority 10.1.0.14 example.com --output ./authority     api-ca.pem and api-ca.key
`meridian init` makes one for its hosts. Clients must trust the new api-ca.pem before a node uses it.")]
    ApiAuthority(ApiAuthorityArgs),
    /// Renew certificates, keeping their keys. Running nodes reload them automatically.
    #[command(after_help = "Examples:
  meridian cert renew --kit recovery.kit                        those of every running node
  meridian cert renew ./eu-west-1/node-4.pem --ca-dir ./pki     its key is node-4.key beside it
  meridian cert renew ./us-east-1-node-1/api.pem --ca-dir ./authority")]
    Renew(RenewArgs),
    /// Permanently revoke an operator's certificate in every Region. To revoke a node's access, use
    /// `meridian node remove`.
    #[command(after_help = "Examples:
  meridian cert revoke ann.pem                               in every Region of the operator directory or local cluster
  meridian cert revoke ann.pem --admin 10.0.0.1:9101 ...     in the Region of that node
Unreachable Regions are listed. They get the revocation from the others.")]
    Revoke(RevokeArgs),
    /// Show the owners and expiry dates of certificates.
    #[command(after_help = "Examples:
  meridian cert status ./pki ./eu-west-1
  meridian cert status node.pem --json
Nodes warn 60 days before expiry, in `meridian region status`, `/metrics` and the log.")]
    Status(StatusArgs),
}

/// Flags of `cert authority`.
#[derive(Debug, Args)]
pub struct AuthorityArgs {
    /// Where to write `ca.pem` and `ca.key`. Neither may exist yet.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The authority, and where its certificates go.
#[derive(Debug, Args)]
struct IssueArgs {
    /// The directory with `ca.pem` and `ca.key` of the deployment.
    #[arg(long, value_name = "DIR")]
    ca_dir: PathBuf,
    /// Where to write the certificate and its key. Existing files are never overwritten.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `cert node`.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// The node's Region.
    region: Region,
    /// Its number, which no member of this Region has.
    node: NodeId,
    #[command(flatten)]
    issue: IssueArgs,
}

/// Flags of `cert issuer`.
#[derive(Debug, Args)]
pub struct IssuerArgs {
    /// The Region.
    region: Region,
    #[command(flatten)]
    issue: IssueArgs,
}

/// Flags of `cert operator`.
#[derive(Debug, Args)]
pub struct OperatorArgs {
    /// The base name of the files. All operators have the same permissions.
    #[arg(default_value = "operator")]
    name: String,
    #[command(flatten)]
    issue: IssueArgs,
}

/// Flags of `cert api`.
#[derive(Debug, Args)]
pub struct ApiArgs {
    /// The names and addresses that clients connect to.
    #[arg(required = true, value_name = "HOST", value_parser = api_host)]
    hosts: Vec<String>,
    /// The directory with `api-ca.pem` and `api-ca.key`.
    #[arg(long, value_name = "DIR")]
    ca_dir: PathBuf,
    /// Where to write `api.pem` and `api.key`. Neither may exist yet.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `cert api-authority`.
#[derive(Debug, Args)]
pub struct ApiAuthorityArgs {
    /// The addresses and domains that it may certify.
    #[arg(required = true, value_name = "HOST", value_parser = api_host)]
    hosts: Vec<String>,
    /// Where to write `api-ca.pem` and `api-ca.key`. Neither may exist yet.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Parses a DNS name or an IP address for an API certificate.
pub(crate) fn api_host(text: &str) -> Result<String, &'static str> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.chars().all(is_allowed);
    let is_name = text.len() <= 253 && text.split('.').all(is_label);
    match is_name || text.parse::<IpAddr>().is_ok() {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("write a DNS name or an IP address, without a scheme or a port"),
    }
}

/// Flags of `cert renew`.
#[derive(Debug, Args)]
pub struct RenewArgs {
    /// The certificates, each with its key beside it (`x.pem`, `x.key`).
    #[arg(required_unless_present = "kit", conflicts_with_all = ["kit", "region"], requires = "ca_dir")]
    certificates: Vec<PathBuf>,
    /// The directory with `ca.pem` and `ca.key`; for API certificates, `api-ca.pem` and
    /// `api-ca.key`.
    #[arg(long, value_name = "DIR", conflicts_with = "kit")]
    ca_dir: Option<PathBuf>,
    #[command(flatten)]
    kit: DeliveryArgs,
    /// With --kit, only in this Region.
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `cert revoke`.
#[derive(Debug, Args)]
pub struct RevokeArgs {
    /// The operator's certificate. Its key is not needed.
    #[arg(value_name = "FILE")]
    certificate: PathBuf,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `cert status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Certificate files, or directories that contain them.
    #[arg(required = true)]
    paths: Vec<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub async fn run(command: &CertCommand) -> Result<(), Failure> {
    match command {
        CertCommand::Revoke(args) => revoke(args).await,
        CertCommand::Authority(args) => authority(args),
        CertCommand::Node(args) => {
            let NodeArgs {
                region,
                node,
                issue,
            } = args;
            let name = format!("node-{node}");
            issue.run(&name, |authority, now| {
                authority.issue_node(region, *node, now)
            })
        }
        CertCommand::Issuer(IssuerArgs { region, issue }) => issue
            .run("issuer", |authority, now| {
                authority.issue_issuer(region, now)
            }),
        CertCommand::Operator(args) => args
            .issue
            .run(&args.name, |authority, now| authority.issue_operator(now)),
        CertCommand::Api(args) => api(args),
        CertCommand::ApiAuthority(args) => api_authority(args),
        CertCommand::Renew(args) => {
            if let Some(kit) = args.kit.open()? {
                let access = args.access.open()?;
                let report =
                    delivery::certificates::renew(&access, args.region.as_ref(), &kit).await?;
                return print_steps(&report, args.json);
            }
            let ca_dir = args.ca_dir.clone().unwrap_or_default();
            certificates::renew(&offline_trust(), &ca_dir, &args.certificates)?;
            print(args.json, &args.certificates)
        }
        CertCommand::Status(args) => status(args),
    }
}

fn authority(args: &AuthorityArgs) -> Result<(), Failure> {
    secret_dir(&args.output)?;
    let made = Authority::generate(now()).and_then(|authority| authority.write(&args.output));
    made.map_err(cannot_create("the authority"))?;
    let views = CertificateSummary::all(&[args.output.join("ca.pem")])?;
    say::answer(args.json, &views, || {
        say!(
            "the authority is in `{}`: `ca.pem` goes to every node and operator, `ca.key` stays \
             here",
            args.output.display()
        );
    });
    Ok(())
}

fn api(args: &ApiArgs) -> Result<(), Failure> {
    secret_dir(&args.output)?;
    HostAuthority::load(&args.ca_dir)
        .and_then(|authority| authority.issue(&args.hosts, now()))
        .and_then(|issued| issued.write(&args.output, "api"))
        .map_err(cannot_create("the API certificate"))?;
    print(args.json, &[args.output.join("api.pem")])
}

fn api_authority(args: &ApiAuthorityArgs) -> Result<(), Failure> {
    secret_dir(&args.output)?;
    HostAuthority::generate(&args.hosts, now())
        .and_then(|authority| authority.write(&args.output))
        .map_err(cannot_create("the API authority"))?;
    print(args.json, &[args.output.join("api-ca.pem")])
}

impl IssueArgs {
    fn run(
        &self,
        name: &str,
        issue: impl FnOnce(&Authority, Timestamp) -> Result<Issued, PkiError>,
    ) -> Result<(), Failure> {
        let path = certificates::issue(&offline_trust(), &self.ca_dir, &self.output, name, issue)?;
        print(self.json, &[path])
    }
}

async fn revoke(args: &RevokeArgs) -> Result<(), Failure> {
    let report = certificates::revoke(&args.access.open()?, &args.certificate).await?;
    let answer = report.regions.iter().map(|(region, result)| {
        let (Ok(summary) | Err(summary)) = result;
        json!({ "region": region, "revoked": result.is_ok(), "summary": summary })
    });
    let is_partial = report.regions.iter().any(|(_, result)| result.is_err());
    say::answer(args.json, &Vec::from_iter(answer), || {
        for (region, result) in &report.regions {
            match result {
                Ok(summary) => say!("{summary}"),
                Err(why) => say!("`{region}` STILL ACCEPTS this operator: {why}"),
            }
        }
        if report.is_passed_on && is_partial {
            say!("The other Regions pass the revocation on as soon as they are in contact.");
        }
    });
    let why = "the certificate is not revoked everywhere: repeat the command";
    Ok(Checks::default().fail_if(is_partial, why).conclude()?)
}

fn print(as_json: bool, paths: &[PathBuf]) -> Result<(), Failure> {
    print_views(as_json, &CertificateSummary::all(paths)?);
    Ok(())
}

fn print_views(as_json: bool, views: &[CertificateSummary]) {
    say::answer(as_json, &views, || {
        views.iter().for_each(|view| say!("{view}"));
    });
}

fn status(args: &StatusArgs) -> Result<(), Failure> {
    let views = CertificateSummary::all(&args.paths)?;
    print_views(args.json, &views);
    let checks = Checks::default()
        .fail_if(
            views.iter().any(|it| it.expired),
            "a certificate has expired",
        )
        .skip_if(views.is_empty(), "none of these files is a certificate");
    Ok(checks.conclude()?)
}
