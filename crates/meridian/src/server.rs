//! `meridian server`: one node. `kms-node` runs it; here are its flags, its logging, and what ends
//! it.

use clap::{Args, ValueEnum};
use futures::{FutureExt, future::BoxFuture};
use kms_client::AwsEnvironment;
use kms_engine::disturbance::{Disturbance, Disturbances};
use kms_node::{
    NodeConfig,
    backup::Location,
    config::{
        ArchiveConfig, BackupConfig, HeaderList, HsmClusterConfig, Passphrase, TracesConfig,
        UtcDate, XksEndpointConfig,
    },
    rates::RateMode,
    run_node,
};
use kms_os::{
    platform,
    signal::{SIGHUP, SIGINT, SIGTERM, SIGXFSZ, Signals},
    stdin::stdin_ended,
};
use kms_procedures::kit::public;
use kms_recovery::{profile::Profile, toml_file};
use kms_rootkey::FileProvider;
use meridian_local::process::CLOSED_LINE;
use std::{
    error::Error,
    io::{self, IsTerminal},
    net::SocketAddr,
    num::NonZeroU32,
    path::{Path, PathBuf},
};
use tokio::{runtime::Runtime, sync::watch};
use zeroize::Zeroizing;

use crate::{
    data_dir::DataDirArgs,
    disturbances,
    failure::Failure,
    logging::{self, LogFormat, LogLevels},
    opener, reopen, second_start,
};

/// Examples of the command.
pub const EXAMPLES: &str = "Examples:
  meridian server --config /etc/meridian/meridian.toml
  meridian server --config meridian.toml --log kms_raft=debug,info --log-format json";

/// Flags of `server`.
#[derive(Debug, Clone, Args)]
pub struct ServerArgs {
    /// The node's configuration.
    #[arg(long, value_name = "FILE", env = "MERIDIAN_CONFIG")]
    pub config: PathBuf,
    /// The directory for the Raft log, state and audit files; overrides the file.
    #[arg(long, value_name = "DIR", env = "MERIDIAN_NODE_DATA_DIR")]
    pub node_data_dir: Option<PathBuf>,
    /// How the file's data directory is located and checked.
    #[command(flatten)]
    pub storage: DataDirArgs,
    /// Where to serve the KMS API; overrides the file.
    #[arg(long, value_name = "ADDR", env = "MERIDIAN_LISTEN_API")]
    pub listen_api: Option<SocketAddr>,
    /// The address that serves only health checks and metrics; overrides the file.
    #[arg(long, value_name = "ADDR", env = "MERIDIAN_LISTEN_HEALTH")]
    pub listen_health: Option<SocketAddr>,
    /// Where to serve other nodes and operators; overrides the file.
    #[arg(long, value_name = "ADDR", env = "MERIDIAN_LISTEN_CLUSTER")]
    pub listen_cluster: Option<SocketAddr>,
    /// A quota, `NAME=NUMBER`; overrides the file. Repeat it, or separate several by commas.
    #[arg(
        long,
        value_name = "NAME=NUMBER",
        env = "MERIDIAN_QUOTAS",
        value_delimiter = ','
    )]
    pub quota: Vec<String>,
    /// Request rate limits per account: `off`, or `aws` for AWS's default rates; overrides the
    /// file.
    #[arg(long, value_name = "MODE", env = "MERIDIAN_REQUEST_RATES", value_enum)]
    pub request_rates: Option<RateModeArg>,
    /// Requests per second in mode `aws`, such as `symmetric_cryptography=50` or `CreateKey=1`;
    /// overrides the file.
    #[arg(
        long,
        value_name = "CLASS=RATE",
        env = "MERIDIAN_REQUEST_RATE",
        value_delimiter = ','
    )]
    pub request_rate: Vec<String>,
    /// A service with AWS managed keys, by the name in `alias/aws/NAME`; in addition to those of
    /// the file.
    #[arg(
        long,
        value_name = "NAME",
        env = "MERIDIAN_AWS_MANAGED_SERVICES",
        value_delimiter = ','
    )]
    pub aws_managed_service: Vec<String>,
    /// PEM file with the root certificate of attestation documents, for Recipient; overrides the
    /// file.
    #[arg(long, value_name = "FILE", env = "MERIDIAN_ATTESTATION_ROOT")]
    pub attestation_root: Option<PathBuf>,
    /// A file with [[hsm_cluster]] and [[xks_endpoint]] entries, for custom key stores; in addition
    /// to those of the configuration.
    #[arg(long, value_name = "FILE", env = "MERIDIAN_KEY_STORES")]
    pub key_stores: Option<PathBuf>,
    /// A file with the passphrase of the sealed root key; overrides the file.
    #[arg(long, value_name = "FILE", env = "MERIDIAN_ROOT_KEY_PASSPHRASE_FILE")]
    pub root_key_passphrase_file: Option<PathBuf>,
    /// The passphrase itself. Use the environment variable: other users can see the command line.
    #[arg(
        long,
        hide = true,
        env = "MERIDIAN_ROOT_KEY_PASSPHRASE",
        hide_env_values = true
    )]
    pub root_key_passphrase: Option<String>,
    /// The location for scheduled backups: an existing directory, or `s3://BUCKET/PREFIX`;
    /// overrides the file.
    #[arg(long, value_name = "DIR|S3", env = "MERIDIAN_BACKUP_TO")]
    pub backup_to: Option<Location>,
    /// A public key to encrypt backups for; overrides the file. Repeat it, or separate several by
    /// commas.
    #[arg(
        long,
        value_name = "FILE",
        env = "MERIDIAN_BACKUP_RECIPIENTS",
        value_delimiter = ','
    )]
    pub backup_recipient: Vec<PathBuf>,
    /// Time between full backups, in seconds; overrides the file.
    #[arg(long, value_name = "SECONDS", env = "MERIDIAN_BACKUP_EVERY_S")]
    pub backup_every_s: Option<u64>,
    /// How many full backups to retain; overrides the file.
    #[arg(long, value_name = "N", env = "MERIDIAN_BACKUP_KEEP")]
    pub backup_keep: Option<NonZeroU32>,
    /// Use leases, so that requests within 20 ms of each other skip the quorum round trip. Only
    /// for a machine that is never paused, saved or migrated; overrides the file.
    #[arg(long, value_name = "BOOL", env = "MERIDIAN_SERVING_LEASES")]
    pub serving_leases: Option<bool>,
    /// Keep the Region from raising its feature level by itself until this date has ended in UTC,
    /// so that you can still go back to the previous release; overrides the file.
    #[arg(long, value_name = "YYYY-MM-DD", env = "MERIDIAN_RAISE_LEVEL_AFTER")]
    pub raise_level_after: Option<UtcDate>,
    /// Keep parsed RSA and ECDSA private keys in memory for up to two seconds; overrides the file.
    #[arg(long, value_name = "BOOL", env = "MERIDIAN_PRIVATE_KEY_CACHE")]
    pub private_key_cache: Option<bool>,
    /// Audit log retention by size, in MiB; overrides the file. There is no size limit by default.
    #[arg(long, value_name = "MIB", env = "MERIDIAN_AUDIT_KEEP_MIB")]
    pub audit_keep_mib: Option<u64>,
    /// After how many days a completed audit file is deleted; overrides the file.
    #[arg(long, value_name = "DAYS", env = "MERIDIAN_AUDIT_KEEP_DAYS")]
    pub audit_keep_days: Option<u32>,
    /// The size at which an audit file is rotated, in MiB; overrides the file.
    #[arg(long, value_name = "MIB", env = "MERIDIAN_AUDIT_FILE_MIB")]
    pub audit_file_mib: Option<u64>,
    /// Whether to compress completed audit files, which is the default; overrides the file.
    #[arg(long, value_name = "BOOL", env = "MERIDIAN_AUDIT_COMPRESS")]
    pub audit_compress: Option<bool>,
    /// Archive completed audit files to this directory or s3://BUCKET/PREFIX; overrides the file.
    #[arg(long, value_name = "PLACE", env = "MERIDIAN_AUDIT_ARCHIVE")]
    pub audit_archive: Option<Location>,
    /// The OpenTelemetry collector for request traces, for example http://collector:4318; overrides
    /// the file.
    #[arg(long, value_name = "URL", env = "OTEL_EXPORTER_OTLP_ENDPOINT")]
    pub traces_to: Option<String>,
    /// Headers for the collector. Use the environment variable: other users can see the command
    /// line.
    #[arg(
        long,
        hide = true,
        env = "OTEL_EXPORTER_OTLP_HEADERS",
        hide_env_values = true
    )]
    pub traces_headers: Option<String>,
    /// Stop when standard input ends, as it does when the process that started this one is gone.
    #[arg(long)]
    pub stop_on_stdin_eof: bool,
    /// Faults to inject at startup, in JSON. Only nodes of `meridian local` apply them.
    #[arg(long, value_name = "JSON", hide = true)]
    pub disturbance: Option<String>,
    /// The process has started itself again.
    #[arg(long, hide = true, env = second_start::VARIABLE)]
    pub second_start: bool,
    /// What to log: a level, or levels per module; overrides the file, which SIGHUP reads again.
    #[arg(long, value_name = "FILTER", env = "MERIDIAN_LOG")]
    pub log: Option<String>,
    /// The log format.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
}

/// `off` or `aws`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RateModeArg {
    /// No rate limits.
    Off,
    /// AWS's default rates.
    Aws,
}

/// Runs the node until SIGTERM, Ctrl-C, or the end of standard input where asked.
pub fn run(
    args: &ServerArgs,
    config: NodeConfig,
    levels: LogLevels,
    new_runtime: fn() -> Result<Runtime, Failure>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut runtime = new_runtime()?;
    let entered = runtime.enter();
    let mut config = complete_config(config, args)?;
    // Unauthenticated clients could use up the usual 1,024 before the port reaches its own limit.
    platform::raise_open_file_limit(65_536);
    // A file that may not grow is an error of the write, as a full disk is, and not the end of the
    // process by SIGXFSZ.
    Signals::catch(&[SIGXFSZ])?;
    if !args.second_start {
        second_start::after_damaged_state(config.data_dir.clone());
    }
    let (closer, mut is_closed) = watch::channel(false);
    let (disturbances, input_ended) = input(&config, args, closer)?;
    let reloaded = args.clone();
    let reload = move || reload(&reloaded, &levels);
    let signals = Signals::catch(&[SIGINT, SIGTERM, SIGHUP])?;
    let stop = stop_requested(signals, input_ended, reload).shared();
    drop(entered);
    let ended = loop {
        let data_dir = config.data_dir.clone();
        let node = run_node(config, disturbances.clone(), stop.clone().boxed());
        if let Some(ended) = runtime.block_on(unless(&mut is_closed, true, node)) {
            break ended;
        }
        // Ends every task of the node where it stands.
        drop(runtime);
        if !reopen::await_release(&data_dir) {
            tracing::info!("exiting for a reset, because files may still be open");
            logging::flush();
            return Ok(());
        }
        tracing::info!("closed for a reset");
        kms_os::say!("{CLOSED_LINE}");
        runtime = new_runtime()?;
        if let Some(()) = runtime.block_on(unless(&mut is_closed, false, stop.clone())) {
            break Ok(());
        }
        config = complete_config(read_config(&args.config, &args.storage)?, args)?;
    };
    let is_flushed = logging::flush();
    // A read of standard input that never ends must not keep a stopped node alive.
    runtime.shutdown_background();
    if !is_flushed && let Err(error) = &ended {
        tracing::error!("{}", kms_os::error::explain(error));
        // Printing the error would block, and no service manager would restart the node.
        std::process::exit(1);
    }
    Ok(ended?)
}

/// Returns `None` if the flag has this value before `work` ends.
async fn unless<T>(
    flag: &mut watch::Receiver<bool>,
    value: bool,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        result = work => Some(result),
        Ok(_) = flag.wait_for(|it| *it == value) => None,
    }
}

fn complete_config(
    mut config: NodeConfig,
    args: &ServerArgs,
) -> Result<NodeConfig, Box<dyn Error + Send + Sync>> {
    // What was typed wins over the file. `run_node` checks the configuration once more, so that no
    // flag leads around a rule such as that of loopback addresses for `[local]`.
    override_settings(&mut config, args)?;
    override_backup(&mut config, args)?;
    if let Some(file) = &args.key_stores {
        add_key_stores(&mut config, file)?;
    }
    if let Some(dir) = &args.node_data_dir {
        config.data_dir.clone_from(dir);
    }
    let file = args.root_key_passphrase_file.clone();
    set_passphrase(&mut config, args.root_key_passphrase.clone(), file)?;
    config.attestation_root = args.attestation_root.clone().or(config.attestation_root);
    override_audit(&mut config, args);
    override_traces(&mut config, args);
    config.listen.api = args.listen_api.unwrap_or(config.listen.api);
    config.listen.health = args.listen_health.or(config.listen.health);
    config.listen.cluster = args.listen_cluster.unwrap_or(config.listen.cluster);
    config.log = args.log.clone().or(config.log);
    config.profile = Some(Profile::of(&args.config, &config)?.into_source(config.clone()));
    let public_kit = args.config.with_file_name(public::FILE);
    if public_kit.exists() {
        let warn =
            |error: &_| tracing::warn!(%error, "the recovery kit is not registered from here");
        config.kit_registration = public::read(&public_kit).inspect_err(warn).ok();
    }
    Ok(config)
}

/// From the environment, a file, or whoever sits at the terminal. Without it the node starts, and
/// waits for `meridian root-key unlock`.
fn set_passphrase(
    config: &mut NodeConfig,
    given: Option<String>,
    file: Option<PathBuf>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let (Some(current), Some(root_key)) = (config.current_root_key(), &mut config.root_key) else {
        return Ok(());
    };
    root_key.passphrase_file = file.or(root_key.passphrase_file.take());
    let given = given.map(Zeroizing::new);
    let is_asked_for = given.is_none()
        && root_key.passphrase_file.is_none()
        && root_key.tokens.is_empty()
        && io::stdin().is_terminal()
        && FileProvider::new(current).is_sealed()?;
    let passphrase = match is_asked_for {
        true => Some(opener::ask("Passphrase of the root key: ")?),
        false => given,
    };
    root_key.passphrase = passphrase.map(Passphrase);
    Ok(())
}

/// What standard input says to a node of a local cluster, and when it ends, where that matters.
fn input(
    config: &NodeConfig,
    args: &ServerArgs,
    is_closed: watch::Sender<bool>,
) -> Result<(Disturbances, BoxFuture<'static, ()>), Box<dyn Error + Send + Sync>> {
    let first: Disturbance = args
        .disturbance
        .as_deref()
        .map(serde_json::from_str)
        .transpose()?
        .unwrap_or_default();
    Ok(match (args.stop_on_stdin_eof, &config.local) {
        // Only a local cluster's node obeys what is written there; any other looks for the end
        // alone.
        (true, Some(_)) => {
            let (disturbances, ended) = disturbances::follow(first, is_closed);
            (disturbances, Box::pin(ended))
        }
        (true, None) => (Disturbance::none(), Box::pin(stdin_ended())),
        // Under a service manager the input is empty from the start, which must not stop the node.
        (false, _) => (Disturbance::none(), Box::pin(std::future::pending())),
    })
}

/// What flags and environment say about quotas and rates; the node checks the result.
fn override_settings(
    config: &mut NodeConfig,
    args: &ServerArgs,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    config.serving_leases = args.serving_leases.unwrap_or(config.serving_leases);
    config.raise_level_after = args.raise_level_after.or(config.raise_level_after);
    config.private_key_cache = args.private_key_cache.unwrap_or(config.private_key_cache);
    // A variable of the environment that is set to nothing arrives as one empty text.
    for quota in args.quota.iter().filter(|text| !text.is_empty()) {
        config.quotas.set(quota)?;
    }
    match args.request_rates {
        Some(RateModeArg::Off) => config.request_rates.mode = RateMode::Off,
        Some(RateModeArg::Aws) => config.request_rates.mode = RateMode::Aws,
        None => {}
    }
    for text in args.request_rate.iter().filter(|text| !text.is_empty()) {
        let rate = text
            .split_once('=')
            .and_then(|(class, rate)| Some((class, rate.parse().ok()?)));
        let (class, rate) =
            rate.ok_or_else(|| format!("`{text}` is not a rate: write CLASS=PER_SECOND"))?;
        config
            .request_rates
            .per_second
            .insert(class.to_owned(), rate);
    }
    if config.request_rates.mode == RateMode::Off && !config.request_rates.per_second.is_empty() {
        tracing::warn!("the request rates are ignored: add `--request-rates aws`");
    }
    config.aws_managed_services.extend(
        args.aws_managed_service
            .iter()
            .filter(|name| !name.is_empty())
            .cloned(),
    );
    Ok(())
}

fn override_traces(config: &mut NodeConfig, args: &ServerArgs) {
    if let Some(to) = args.traces_to.as_ref().filter(|to| !to.is_empty()) {
        match &mut config.traces {
            Some(traces) => traces.to.clone_from(to),
            none => *none = Some(TracesConfig::new(to.clone())),
        }
    }
    if let Some(traces) = &mut config.traces {
        traces.headers = HeaderList(args.traces_headers.clone().unwrap_or_default().into());
    }
}

/// What flags and environment say about the files of the audit log.
fn override_audit(config: &mut NodeConfig, args: &ServerArgs) {
    config.audit_keep_mib = args.audit_keep_mib.or(config.audit_keep_mib);
    config.audit_keep_days = args.audit_keep_days.or(config.audit_keep_days);
    config.audit_file_mib = args.audit_file_mib.unwrap_or(config.audit_file_mib);
    config.audit_compress = args.audit_compress.unwrap_or(config.audit_compress);
    if let Some(to) = &args.audit_archive {
        match &mut config.audit_archive {
            Some(archive) => archive.to = to.clone(),
            none => *none = Some(ArchiveConfig::new(to.clone())),
        }
    }
    if let Some(archive) = &mut config.audit_archive {
        archive.aws = AwsEnvironment::of_process();
    }
}

/// What flags and environment say about backups.
fn override_backup(
    config: &mut NodeConfig,
    args: &ServerArgs,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let recipients = args.backup_recipient.iter();
    let recipients: Vec<PathBuf> = recipients
        .filter(|path| !path.as_os_str().is_empty())
        .cloned()
        .collect();
    if let Some(to) = &args.backup_to {
        match &mut config.backup {
            Some(backup) => backup.to = to.clone(),
            none => *none = Some(BackupConfig::new(to.clone(), Vec::new())),
        }
    }
    let Some(backup) = &mut config.backup else {
        let says_more = args.backup_every_s.is_some() || args.backup_keep.is_some();
        return match says_more || !recipients.is_empty() {
            true => Err("backups need a location: pass --backup-to".into()),
            false => Ok(()),
        };
    };
    if !recipients.is_empty() {
        backup.recipients = recipients;
    }
    backup.every_s = args.backup_every_s.unwrap_or(backup.every_s);
    backup.keep = args.backup_keep.unwrap_or(backup.keep);
    backup.aws = AwsEnvironment::of_process();
    Ok(())
}

pub(crate) fn read_config(
    path: &Path,
    storage: &DataDirArgs,
) -> Result<NodeConfig, Box<dyn Error + Send + Sync>> {
    let mut config = toml_file::read_node(path)?;
    config.data_dir = storage.locate(path, &config.data_dir)?;
    config.allow_volatile_data_dir |= storage.allow_volatile_data_dir;
    config
        .check()
        .map_err(|e| format!("`{}`: {e}", path.display()))?;
    let mut roots = config.credentials.iter();
    let mut services = config.services.iter();
    let holds_secret = roots.any(|root| root.secret_access_key.is_some())
        || services.any(|service| service.secret_access_key.is_some());
    // A local cluster is for development and tests, and `check` has confined it to loopback.
    if holds_secret && config.local.is_none() {
        kms_os::file::check_secret(path)?;
    }
    Ok(config)
}

fn add_key_stores(config: &mut NodeConfig, path: &Path) -> Result<(), String> {
    #[derive(Default, serde::Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct File {
        hsm_cluster: Vec<HsmClusterConfig>,
        xks_endpoint: Vec<XksEndpointConfig>,
    }
    let mut file: File = toml_file::read(path)?;
    toml_file::resolve(
        path,
        toml_file::key_store_paths(&mut file.hsm_cluster, &mut file.xks_endpoint),
    );
    config.hsm_clusters.extend(file.hsm_cluster);
    config.xks_endpoints.extend(file.xks_endpoint);
    Ok(())
}

/// Takes up what can change while a node runs.
fn reload(args: &ServerArgs, levels: &LogLevels) {
    let read = read_config(&args.config, &args.storage).map_err(Failure::Server);
    match read.and_then(|config| levels.configure(config.log.as_deref())) {
        Ok(changed) => tracing::info!(
            "SIGHUP: {changed}; renewed certificates are reloaded within seconds, anything else \
             at the next start"
        ),
        Err(failure) => tracing::warn!("SIGHUP: nothing is changed: {}", failure.explain()),
    }
}

/// Completes when the node should stop.
async fn stop_requested(
    mut signals: Signals,
    mut input_ended: BoxFuture<'static, ()>,
    reload: impl Fn(),
) {
    let reason = loop {
        tokio::select! {
            signal = signals.recv() => match signal {
                // A service manager asks to reload by it, and a terminal that closes sends it.
                SIGHUP => reload(),
                SIGTERM => break "SIGTERM",
                _ => break "interrupt",
            },
            () = &mut input_ended => break "standard input ended",
        }
    };
    tracing::info!("{reason}: stopping");
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: ServerArgs,
    }

    fn overridden(flags: &[&str]) -> Result<NodeConfig, String> {
        let line = Line::try_parse_from([&["server", "--config", "x"], flags].concat())
            .map_err(|e| e.to_string())?;
        let text = include_str!("../../../deploy/meridian.toml");
        let mut config = toml::from_str(text).map_err(|e| e.to_string())?;
        override_settings(&mut config, &line.args).map_err(|e| e.to_string())?;
        override_backup(&mut config, &line.args).map_err(|e| e.to_string())?;
        Ok(config)
    }

    #[test]
    fn the_example_configuration_has_the_default_limits() {
        let config = overridden(&[]).unwrap();
        assert_eq!(config.quotas, kms_types::Quotas::default());
        assert_eq!(
            (config.request_rates.mode, config.usage_interval_s),
            (RateMode::Off, 30)
        );
        assert!(config.aws_managed_services.is_empty() && config.local.is_none());
    }

    #[test]
    fn leases_are_off_until_a_flag_turns_them_on() {
        let leases = |flags: &[&str]| overridden(flags).map(|config| config.serving_leases);
        assert_eq!(leases(&[]), Ok(false));
        assert_eq!(leases(&["--serving-leases=true"]), Ok(true));
        assert!(leases(&["--serving-leases=perhaps"]).is_err());
    }

    #[test]
    fn flags_override_the_file() {
        let config = overridden(&[
            "--quota=keys_per_account=2,tags_per_key=1",
            "--request-rates=aws",
            "--request-rate=CreateKey=0.5",
            "--aws-managed-service=s3",
        ])
        .unwrap();
        assert_eq!(
            (config.quotas.keys_per_account, config.quotas.tags_per_key),
            (2, 1)
        );
        assert_eq!(config.request_rates.mode, RateMode::Aws);
        assert_eq!(config.request_rates.per_second.get("CreateKey"), Some(&0.5));
        assert!(config.aws_managed_services.contains("s3"));
        let backup = overridden(&[
            "--backup-to=/backups",
            "--backup-recipient=a.pub,b.pub",
            "--backup-keep=3",
        ]);
        let backup = backup.unwrap().backup.unwrap();
        assert_eq!(backup.to, Location::Folder("/backups".into()));
        assert_eq!((backup.recipients.len(), backup.keep.get()), (2, 3));
        for wrong in [
            "--backup-keep=0",
            "--backup-every-s=60",
            "--quota=keys=1",
            "--quota=keys_per_account",
            "--request-rate=CreateKey",
            "--request-rates=no",
        ] {
            assert!(overridden(&[wrong]).is_err(), "{wrong}");
        }
    }
}
