//! `meridian local env`: what to `eval` so that AWS tools and `meridian` use the local cluster.

use clap::{Args, ValueEnum};
use kms_os::say;

use crate::{
    commands::flags::{CommandOutput, DATA_DIR_VARIABLE, DirArgs, OPERATOR_VARIABLE},
    console_address,
    control_api::{Access, TOKEN_VARIABLE},
    credentials::root_credential,
    env_files,
    error::{Error, RequestError},
    layout::{Cluster, DataDir},
    running::is_supervised,
};

/// Flags of `local env`.
#[derive(Debug, Args)]
pub struct EnvArgs {
    #[command(flatten)]
    dir: DirArgs,
    /// The shell syntax to print.
    #[arg(long, value_enum, default_value_t = Shell::Bash)]
    shell: Shell,
    /// The default Region to set. Without this flag, the cluster's first.
    #[arg(long)]
    region: Option<kms_types::Region>,
    /// The host name or address for the endpoints, such as `host.docker.internal` for a container.
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// Use HTTPS endpoints, for clients that require TLS.
    #[arg(long)]
    https: bool,
    /// Print a JSON object instead.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Shell {
    /// bash, zsh and every POSIX shell.
    Bash,
    /// fish.
    Fish,
}

/// boto3 reads the second one only.
const REGION_NAMES: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
/// Variables from work with AWS or a deployment that would lead away from the cluster, or spoil its
/// credential.
const OTHER_NAMES: [&str; 6] = [
    "AWS_PROFILE",
    "AWS_DEFAULT_PROFILE",
    "AWS_SESSION_TOKEN",
    "AWS_SECURITY_TOKEN",
    "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
    OPERATOR_VARIABLE,
];

/// Returns the variables for a client of the control API.
pub(super) fn query(args: &EnvArgs) -> Result<CommandOutput, Error> {
    let dir = args.dir.data_dir()?;
    let pairs = variables(args, &dir, dir.root().display().to_string())?;
    Ok(CommandOutput {
        text: String::new(),
        json: to_json(pairs).to_string(),
        wants_json: true,
    })
}

fn to_json(mut pairs: Vec<(&str, String)>) -> serde_json::Value {
    // JSON cannot unset a variable; an empty one counts as unset.
    pairs.push((OPERATOR_VARIABLE, String::new()));
    pairs.into_iter().collect()
}

/// Writes the profiles anew.
fn variables(
    args: &EnvArgs,
    dir: &DataDir,
    selection: String,
) -> Result<Vec<(&'static str, String)>, Error> {
    let cluster = Cluster::open(dir)?;
    env_files::write(dir, &cluster)?;
    let endpoint = match (&args.host, args.https) {
        (Some(host), true) => format!("https://{}", kms_os::net::with_port(host, cluster.gateway)),
        (Some(host), false) => format!("http://{}", kms_os::net::with_port(host, cluster.gateway)),
        (None, true) => cluster.https_endpoint(),
        (None, false) => cluster.endpoint(),
    };
    let mut pairs = pairs(dir, &cluster, endpoint, args.region.as_ref())?;
    if let Some(access) = Access::load(dir)? {
        pairs.push(("MERIDIAN_CONTROL_URL", access.url(args.host.as_deref())));
        pairs.push((TOKEN_VARIABLE, access.token));
    }
    pairs.push((DATA_DIR_VARIABLE, selection));
    Ok(pairs)
}

/// Prints the lines.
pub(super) fn run(args: &EnvArgs) -> Result<(), Error> {
    let (dir, selection) = args.dir.select()?;
    let pairs = variables(args, &dir, selection)?;
    if args.json {
        say!("{}", to_json(pairs));
        return Ok(());
    }
    say!("{}", without(args.shell));
    // An exported Region would win over that of `--profile`. The default profile has it as well.
    let said = |name: &str| args.region.is_some() || !REGION_NAMES.contains(&name);
    pairs
        .iter()
        .filter(|(name, _)| said(name))
        .for_each(|(name, value)| say!("{}", line(args.shell, name, value)));
    if !is_supervised(&dir) {
        // On standard error: a shell evaluates what is on standard output.
        kms_os::say_err!("meridian: the cluster is not running; start it with `meridian local up`");
    }
    Ok(())
}

fn pairs(
    dir: &DataDir,
    cluster: &Cluster,
    endpoint: String,
    region: Option<&kms_types::Region>,
) -> Result<Vec<(&'static str, String)>, Error> {
    let known = |name: &kms_types::Region| cluster.data_regions().any(|r| r.name == *name);
    let region = match region {
        Some(name) if known(name) => name.to_string(),
        Some(name) => {
            return Err(RequestError::NoDataRegion(name.clone()).into());
        }
        None => cluster
            .data_regions()
            .next()
            .map(|r| r.name.to_string())
            .unwrap_or_default(),
    };
    let file = |name| dir.aws().join(name).display().to_string();
    let authority = dir.api_ca().display().to_string();
    let root = root_credential(dir, cluster)?;
    let [region_name, default_region_name] = REGION_NAMES;
    let console = console_address::address(dir).map(|address| ("MERIDIAN_CONSOLE", address));
    let services = meridian_services::ENDPOINT_VARIABLES.map(|name| (name, endpoint.clone()));
    let services = services
        .into_iter()
        .filter(|_| cluster.serving.services.is_some());
    let pairs = vec![
        ("AWS_ENDPOINT_URL_KMS", endpoint.clone()),
        // What OpenBao and Vault read.
        ("AWS_KMS_ENDPOINT", endpoint.clone()),
        ("AWS_ENDPOINT_URL_IAM", endpoint.clone()),
        ("AWS_ENDPOINT_URL_STS", endpoint.clone()),
        ("AWS_ENDPOINT_URL_CLOUDTRAIL", endpoint),
        // Whom to trust for https, which every port speaks beside http.
        ("AWS_CA_BUNDLE", authority.clone()),
        // The SDK for JavaScript knows only this one.
        ("NODE_EXTRA_CA_CERTS", authority),
        ("AWS_ACCESS_KEY_ID", root.access_key_id),
        ("AWS_SECRET_ACCESS_KEY", root.secret_access_key),
        (region_name, region.clone()),
        (default_region_name, region),
        ("AWS_CONFIG_FILE", file("config")),
        ("AWS_SHARED_CREDENTIALS_FILE", file("credentials")),
        // Otherwise a tool that misses a setting asks the metadata service of EC2, and waits for it
        // in vain.
        ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
    ];
    Ok(pairs.into_iter().chain(services).chain(console).collect())
}

/// Ends what is exported and not the cluster's.
fn without(shell: Shell) -> String {
    let names = REGION_NAMES.iter().chain(&OTHER_NAMES).copied();
    let names = names.collect::<Vec<_>>().join(" ");
    match shell {
        Shell::Bash => format!("unset {names}"),
        Shell::Fish => format!("set -e {names}"),
    }
}

fn line(shell: Shell, name: &str, value: &str) -> String {
    match shell {
        Shell::Bash => format!("export {name}='{}'", value.replace('\'', r"'\''")),
        // Between single quotes fish reads `\\` and `\'`, a POSIX shell nothing at all.
        Shell::Fish => format!(
            "set -gx {name} '{}'",
            value.replace('\\', r"\\").replace('\'', r"\'")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_survive_the_shell() {
        assert_eq!(line(Shell::Bash, "A", "/o'b c"), r"export A='/o'\''b c'");
        assert_eq!(line(Shell::Fish, "A", "/o'b c"), r"set -gx A '/o\'b c'");
    }
}
