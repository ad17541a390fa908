//! `meridian cert`: the certificates of a deployment's nodes and operators. The authority's key
//! lies on an operator's machine, and on no node; only `cert revoke` contacts anybody.

pub(crate) mod trust;

use clap::{Args, Subcommand};
use futures::future::join_all;
use kms_admin::{AdminClient, admin_messages as messages, deployment::DeploymentView, operator_of};
use kms_os::{
    error::{cannot_create, io_error},
    file::{replace_private, secret_dir},
    say,
    system::now,
    verdict::Checks,
};
use kms_pki::{
    authority::{Authority, Issued, PkiError, hosts::HostAuthority},
    certificate_owner, end_of_certificate,
};
use kms_region::{Order, OrderedAction};
use kms_state::{DeploymentFact, Level};
use kms_types::{NodeId, Region, Timestamp};
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use crate::{failure::Failure, operate::target::Target};

const DAY_MS: u64 = 86_400_000;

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
    /// Its number, never used before in this Region.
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
    #[arg(required = true)]
    certificates: Vec<PathBuf>,
    /// The directory with `ca.pem` and `ca.key`; for API certificates, `api-ca.pem` and
    /// `api-ca.key`.
    #[arg(long, value_name = "DIR")]
    ca_dir: PathBuf,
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
        CertCommand::Renew(args) => renew_all(args),
        CertCommand::Status(args) => status(args),
    }
}

fn load(dir: &Path) -> Result<Authority, Failure> {
    let mut what = format!("certificates with the authority in `{}`", dir.display());
    if dir.join(crate::kit::file::FILE).exists() && !dir.join("ca.key").exists() {
        what.push_str(" until `meridian kit unpack` has taken it out of the recovery kit");
    }
    Ok(Authority::load(dir).map_err(cannot_create(what))?)
}

fn authority(args: &AuthorityArgs) -> Result<(), Failure> {
    secret_dir(&args.output)?;
    let made = Authority::generate(now()).and_then(|authority| authority.write(&args.output));
    made.map_err(cannot_create("the authority"))?;
    let views = View::all(&[args.output.join("ca.pem")])?;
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
        let authority = load(&self.ca_dir)?;
        trust::check_offline(&authority, &self.output, None)?;
        secret_dir(&self.output)?;
        let issued = issue(&authority, now()).and_then(|issued| issued.write(&self.output, name));
        issued.map_err(cannot_create(format!("the certificate `{name}`")))?;
        print(self.json, &[self.output.join(format!("{name}.pem"))])
    }
}

fn renew_all(args: &RenewArgs) -> Result<(), Failure> {
    // If one certificate is refused, none is changed.
    let renewed = args
        .certificates
        .iter()
        .map(|path| Ok((path, renew(&args.ca_dir, path)?)));
    for (path, issued) in renewed.collect::<Result<Vec<_>, Failure>>()? {
        replace_private(path, issued.certificate_pem.as_bytes())?;
    }
    print(args.json, &args.certificates)
}

fn renew(ca_dir: &Path, path: &Path) -> Result<Issued, Failure> {
    let key = path.with_extension("key");
    let text = |path: &Path| kms_os::file::read_to_string(path).map_err(io_error("read", path));
    let earlier = Issued {
        certificate_pem: text(path)?,
        key_pem: text(&key)?,
    };
    let renewed = match certificate_owner(earlier.certificate_pem.as_bytes()) {
        Some(_) => {
            let authority = load(ca_dir)?;
            trust::check_offline(
                &authority,
                &path.with_file_name(""),
                Some(&earlier.certificate_pem),
            )?;
            authority.renew(&earlier, now())
        }
        None => HostAuthority::load(ca_dir).and_then(|authority| authority.renew(&earlier, now())),
    };
    let renewed = renewed.map_err(cannot_create(format!(
        "a replacement for `{}`",
        path.display()
    )))?;
    Ok(renewed)
}

async fn revoke(args: &RevokeArgs) -> Result<(), Failure> {
    let path = &args.certificate;
    let text = kms_os::file::read(path).map_err(io_error("read", path))?;
    let key = operator_of(&text).ok_or_else(|| Failure::NoOperator(path.clone()))?;
    let access = args.access.open()?;
    // Who revokes the own certificate could not repeat the command for a Region that was away.
    if access.operator().is(&key.0) {
        return Err(Failure::OwnCertificate);
    }
    let known: Vec<Option<Region>> = access
        .regions()
        .map(|(name, _)| Some(name.clone()))
        .collect();
    let regions = match known.is_empty() {
        true => vec![None],
        false => known,
    };
    let request = messages::RevokeOperatorRequest {
        key: key.0.to_vec(),
    };
    // One time for all Regions, so that they agree on which orders stay valid.
    let issued_at = now();
    let is_passed_on = std::cell::Cell::new(false);
    let asked = regions.iter().map(async |region| {
        let revoke = async |leader: &mut AdminClient| {
            let status = leader.status(messages::StatusRequest::default()).await?;
            if Level::from(status.level) < Level::DEPLOYMENT_ORDERS {
                return Ok(leader.revoke_operator(request.clone()).await?.summary);
            }
            let action = OrderedAction::Deployment(DeploymentFact::Revocation(key));
            let order = DeploymentView::of(leader).await?.order(action);
            let order = leader.sign_order(&Order { issued_at, ..order })?;
            DeploymentView::after(leader, Some(order)).await?;
            is_passed_on.set(true);
            Ok(format!(
                "`{}` has revoked this operator's access",
                status.region
            ))
        };
        let done = access.command(region.as_ref(), revoke).await;
        let region = region.as_ref().map(Region::to_string).unwrap_or_default();
        (
            region,
            done.map_err(|failure| kms_os::error::explain(&failure)),
        )
    });
    let mut done = join_all(asked).await;
    if done.iter().any(|(_, done)| done.is_ok()) {
        for region in access.unlisted_regions(&access.views().await?) {
            let why = Failure::UnlistedRegion(region.clone()).explain();
            done.push((region, Err(why)));
        }
    }
    let answer: Vec<Value> = done
        .iter()
        .map(|(region, done)| match done {
            Ok(summary) => json!({ "region": region, "revoked": true, "summary": summary }),
            Err(why) => json!({ "region": region, "revoked": false, "summary": why }),
        })
        .collect();
    say::answer(args.json, &answer, || {
        for (region, done) in &done {
            match done {
                Ok(summary) => say!("{summary}"),
                Err(why) => say!("`{region}` STILL ACCEPTS this operator: {why}"),
            }
        }
        if is_passed_on.get() && done.iter().any(|(_, done)| done.is_err()) {
            say!("The other Regions pass the revocation on as soon as they are in contact.");
        }
    });
    match done.iter().all(|(_, done)| done.is_ok()) {
        true => Ok(()),
        false => Err(Failure::NotRevoked),
    }
}

/// One certificate, for people and for programs.
#[derive(Debug, Serialize)]
struct View {
    file: PathBuf,
    owner: Option<String>,
    ends: String,
    days_left: u64,
    expired: bool,
}

impl View {
    /// None for a file that holds no certificate, as keys do.
    fn read(path: &Path) -> Result<Option<Self>, Failure> {
        let text = kms_os::file::read(path).map_err(io_error("read", path))?;
        let end = end_of_certificate(&text);
        if end.is_none() && !String::from_utf8_lossy(&text).contains(" KEY-----") {
            let reason = "it is damaged, or is not a certificate in PEM";
            let reason = std::io::Error::new(std::io::ErrorKind::InvalidData, reason);
            return Err(io_error("read", path)(reason).into());
        }
        Ok(end.map(|end| Self {
            file: path.to_owned(),
            owner: certificate_owner(&text).map(|owner| owner.to_string()),
            ends: end.to_rfc3339(),
            days_left: end.millis_since(now()) / DAY_MS,
            expired: end <= now(),
        }))
    }

    /// Those of the files that hold a certificate.
    fn all(paths: &[PathBuf]) -> Result<Vec<Self>, Failure> {
        let views = paths.iter().map(|path| Self::read(path));
        Ok(views
            .collect::<Result<Vec<_>, Failure>>()?
            .into_iter()
            .flatten()
            .collect())
    }

    fn line(&self) -> String {
        let owner = self.owner.as_deref().unwrap_or("no node or operator");
        let file = self.file.display();
        if self.expired {
            return format!("{file}  {owner}  EXPIRED on {}", self.ends);
        }
        let left = match self.days_left {
            0 => "less than a day".to_owned(),
            days => format!("{days} days"),
        };
        format!("{file}  {owner}  expires {}, {left} left", self.ends)
    }
}

/// Whose these are, and when they end.
fn print(as_json: bool, paths: &[PathBuf]) -> Result<(), Failure> {
    print_views(as_json, &View::all(paths)?);
    Ok(())
}

fn print_views(as_json: bool, views: &[View]) {
    say::answer(as_json, &views, || {
        views.iter().for_each(|view| say!("{}", view.line()));
    });
}

fn status(args: &StatusArgs) -> Result<(), Failure> {
    let mut paths = Vec::new();
    for path in &args.paths {
        if !path.is_dir() {
            paths.push(path.clone());
            continue;
        }
        let entries = fs::read_dir(path).map_err(io_error("read", path))?;
        let files = entries.map(|entry| entry.map(|entry| entry.path()));
        let files: Result<Vec<PathBuf>, _> = files.collect();
        let mut files = files.map_err(io_error("read", path))?;
        files.retain(|file| file.extension().is_some_and(|ending| ending == "pem"));
        files.sort();
        paths.extend(files);
    }
    let views = View::all(&paths)?;
    print_views(args.json, &views);
    let checks = Checks::default()
        .fail_if(
            views.iter().any(|it| it.expired),
            "a certificate has expired",
        )
        .skip_if(views.is_empty(), "none of these files is a certificate");
    Ok(checks.conclude()?)
}
