//! The cluster or deployment that a command acts on. The first of these decides: a flag,
//! `MERIDIAN_OPERATOR`, `MERIDIAN_DATA_DIR`, the default directory.

use clap::{
    ArgMatches, Args, FromArgMatches,
    builder::{OsStringValueParser, TypedValueParser},
    error::ErrorKind,
    parser::ValueSource,
};
use kms_admin::{access::Access, operator::Operator};
use kms_client::AwsEnvironment;
use kms_types::Region;
use meridian_local::{
    commands::flags::{DirArgs, OPERATOR_VARIABLE},
    layout::Cluster,
    operator,
};
use std::{
    ffi::OsStr,
    fmt,
    path::{self, Path, PathBuf},
};

use crate::failure::Failure;

/// Commands, or groups of them, that change no target or name it in their output. All others name
/// theirs on standard error, so a new command does too.
const UNANNOUNCED: &str = "audit, authz, bench, cert status, drill, key diff, key list, key sync, \
    key safe-to-delete, key status, local calls, local clock show, local env, local faults, \
    local hosts, local logs, local status, local supervise, local up, migrate, node compare, \
    region registers, kit check, region status, rotation, status, twin";

/// The resolved target of a command.
#[derive(Debug, Clone)]
pub enum Target {
    /// A cluster on this machine.
    Local(DirArgs),
    /// A deployment, by its operator directory.
    Operator(PathBuf),
    /// One node, with the files of the CA, the operator's certificate and its key.
    Node(String, [PathBuf; 3]),
}

impl Target {
    /// Loads the operator's credentials and the addresses of the nodes.
    pub fn open(&self) -> Result<Access, Failure> {
        let dir = match self {
            Self::Local(dir) => dir.data_dir()?,
            Self::Operator(folder) => return Ok(Access::of_directory(folder)?),
            Self::Node(address, [ca, cert, key]) => {
                return Ok(Access::of_node(
                    Operator::load(ca, cert, key)?,
                    address.clone(),
                ));
            }
        };
        Ok(operator::access(&dir, &Cluster::open(&dir)?.regions)?)
    }

    /// Returns the target of a whole command line, if the command may change it.
    pub(crate) fn to_announce(mut matches: &ArgMatches) -> Option<Self> {
        let mut words = Vec::new();
        while let Some((word, inner)) = matches.subcommand() {
            words.push(word);
            matches = inner;
            if UNANNOUNCED.split(", ").any(|name| name == words.join(" ")) {
                return None;
            }
        }
        matches.try_get_one::<PathBuf>("data_dir").ok()??;
        match words[..] {
            ["local", ..] => DirArgs::from_arg_matches(matches).ok().map(Self::Local),
            // It changes only that file.
            ["root-key", "rotate" | "seal"] if matches.contains_id("file") => None,
            ["cert", "renew"] if matches.contains_id("ca_dir") => None,
            _ => Self::from_arg_matches(matches).ok(),
        }
    }

    /// Returns the flags that give another command the same target.
    pub(crate) fn flags(&self) -> Vec<(&str, &OsStr)> {
        match self {
            Self::Local(dir) => vec![("--data-dir", dir.data_dir.as_ref())],
            Self::Operator(folder) => vec![("--operator", folder.as_ref())],
            Self::Node(address, [ca, cert, key]) => vec![
                ("--admin", address.as_ref()),
                ("--ca", ca.as_ref()),
                ("--cert", cert.as_ref()),
                ("--key-file", key.as_ref()),
            ],
        }
    }
}

/// Returns the CA bundle of an operator directory, unless the user has chosen one.
pub(super) fn api_bundle(folder: &Path, environment: &AwsEnvironment) -> Option<String> {
    let bundle = folder.join("api-ca.pem");
    (bundle.exists() && environment.get("AWS_CA_BUNDLE").is_none())
        .then(|| bundle.display().to_string())
}

/// Returns the Region that a key or an alias names, if it is given as an ARN.
pub(crate) fn region_of_arn(key: &str) -> Option<Region> {
    key.strip_prefix("arn:")?.split(':').nth(2)?.parse().ok()
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, dir) = match self {
            Self::Local(dir) => ("the local cluster in", &dir.data_dir),
            Self::Operator(folder) => ("the deployment of", folder),
            Self::Node(address, _) => return write!(f, "the deployment at {address}"),
        };
        let absolute = path::absolute(dir);
        write!(f, "{kind} `{}`", absolute.as_ref().unwrap_or(dir).display())
    }
}

#[derive(Debug, Clone, Args)]
struct TargetFlags {
    #[command(flatten)]
    dir: DirArgs,
    /// Connect to a deployment through the operator directory that `meridian init` created.
    #[arg(long, value_name = "DIR", env = OPERATOR_VARIABLE)]
    #[arg(value_parser = OsStringValueParser::new().map(PathBuf::from))]
    operator: Option<PathBuf>,
    /// Connect to one node by its cluster address.
    #[arg(long, value_name = "HOST:PORT", requires_all = ["ca", "cert", "key_file"])]
    admin: Option<String>,
    /// The deployment's certificate authority (PEM).
    #[arg(long, value_name = "FILE", requires = "admin")]
    ca: Option<PathBuf>,
    /// The operator's certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "admin")]
    cert: Option<PathBuf>,
    /// The operator's private key (PEM).
    #[arg(long = "key-file", value_name = "FILE", requires = "admin")]
    key_file: Option<PathBuf>,
}

impl Args for Target {
    fn augment_args(command: clap::Command) -> clap::Command {
        TargetFlags::augment_args(command)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        TargetFlags::augment_args_for_update(command)
    }
}

impl FromArgMatches for Target {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_typed = |flag| matches.value_source(flag) == Some(ValueSource::CommandLine);
        let flags = TargetFlags::from_arg_matches(matches)?;
        let operator = flags.operator.filter(|dir| !dir.as_os_str().is_empty());
        let node = flags.admin.and_then(|address| {
            Some(Self::Node(
                address,
                [flags.ca?, flags.cert?, flags.key_file?],
            ))
        });
        match (is_typed("data_dir"), is_typed("operator"), operator, node) {
            (false, false, _, Some(node)) => Ok(node),
            (false, _, Some(folder), None) => Ok(Self::Operator(folder)),
            (_, false, _, None) => Ok(Self::Local(flags.dir)),
            _ => Err(clap::Error::raw(
                ErrorKind::ArgumentConflict,
                "pass only one of --data-dir, --operator and --admin, with a value\n",
            )),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
