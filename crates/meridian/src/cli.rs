//! The command line: what may be typed, and which module does it. Holds no behaviour of its own.

mod presentation;

use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use futures::future::LocalBoxFuture;
use kms_client::AwsEnvironment;
use kms_os::{error::io_error, verdict::CommandResult};
use meridian_agent::commands as agent;
use meridian_files::commands;
use meridian_kubernetes::plugin;
use std::{
    ffi::OsString,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use crate::{
    backup, cert, failure::Failure, init, kit, logging::LogLevels, migrate, operate, recover,
    restore, server, version,
};

/// Meridian: a self-hosted, multi-Region key management service that speaks the AWS KMS API.
#[derive(Debug, Parser)]
#[command(
    name = "meridian",
    version,
    propagate_version = true,
    arg_required_else_help = true
)]
#[command(after_help = "To find out what the loss of a Region does to
  a service               meridian drill aws-outage --probe URL -- ./service
  a program that ends     meridian test -- ./program
  an AWS account          meridian twin lose REGION FILE
  a Meridian deployment   meridian status --if-lost

Examples:
  meridian local up                         three Regions of three nodes on this machine
  eval \"$(meridian local env)\"              point the AWS CLI and SDKs at them
  meridian drill region-loss                lose a Region and prove that nothing else is lost
  meridian server --config meridian.toml    one node

Every command exits with 0 (good), 1 (bad), 2 (misuse) or 3 (could not check).")]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a multi-Region cluster on this machine, and inject faults.
    #[command(subcommand)]
    Local(meridian_local::commands::LocalCommand),
    /// Check the health of every Region.
    #[command(after_help = operate::region::summary::EXAMPLES)]
    Status(operate::region::summary::SummaryArgs),
    /// List the stolen secrets that still work, and how to replace them.
    #[command(after_help = operate::secrets::EXAMPLES)]
    Secrets(operate::secrets::SecretsArgs),
    /// Lock out the thief of a node or an operator directory.
    #[command(after_help = operate::theft::EXAMPLES)]
    Theft(operate::theft::TheftArgs),
    /// Run one node.
    #[command(after_help = server::EXAMPLES)]
    Server(server::ServerArgs),
    /// Run your own program under KMS faults, and report how it fails.
    #[command(after_help = meridian_apptest::EXAMPLES)]
    Test(meridian_apptest::TestArgs),
    /// Run a disaster recovery drill, and verify the results.
    #[command(subcommand, after_help = meridian_drill::commands::EXAMPLES)]
    Drill(Box<meridian_drill::commands::DrillCommand>),
    /// Check whether an AWS account would survive the loss of a Region.
    #[command(subcommand, after_help = meridian_twin::EXAMPLES)]
    Twin(meridian_twin::TwinCommand),
    /// Inspect, add, remove and promote Regions.
    #[command(subcommand)]
    Region(operate::region::RegionCommand),
    /// List, compare, stop and manage keys across Regions.
    #[command(subcommand)]
    Key(operate::key::KeyCommand),
    /// Show pending key rotations.
    #[command(subcommand)]
    Rotation(operate::rotation::RotationCommand),
    /// Add, replace and remove a Region's nodes.
    #[command(subcommand)]
    Node(operate::node::NodeCommand),
    /// Seal, unlock and rotate a Region's root key.
    #[command(subcommand)]
    RootKey(operate::root_key::RootKeyCommand),
    /// Rotate the domain key that wraps a Region's key material.
    #[command(subcommand)]
    DomainKey(operate::root_key::DomainKeyCommand),
    /// Check what an HSM or a TPM supports.
    #[command(subcommand)]
    Hsm(crate::hsm::HsmCommand),
    /// Create, inspect and verify backups.
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Recover from a lost majority, a lost Region or a lost deployment.
    #[command(after_help = recover::EXAMPLES)]
    Recover(recover::RecoverArgs),
    /// Create, check and replace the recovery kit.
    #[command(subcommand)]
    Kit(kit::KitCommand),
    /// Restore a Region from a backup or a surviving node.
    #[command(after_help = restore::EXAMPLES)]
    Restore(restore::RestoreArgs),
    /// Convert the data of the first release, which has no feature levels, into a new directory.
    #[command(after_help = migrate::EXAMPLES)]
    Migrate(migrate::MigrateArgs),
    /// Generate a new deployment's keys, certificates and configuration.
    #[command(after_help = init::EXAMPLES)]
    Init(init::InitArgs),
    /// Issue, renew and revoke node and operator certificates.
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Encrypt a file of any size with a KMS key.
    #[command(after_help = commands::ENCRYPT_EXAMPLES)]
    Encrypt(commands::EncryptArgs),
    /// Decrypt a file from `encrypt` or the AWS Encryption SDK.
    #[command(after_help = commands::DECRYPT_EXAMPLES)]
    Decrypt(commands::DecryptArgs),
    /// Run a local KMS endpoint that fails over between Regions.
    #[command(after_help = agent::EXAMPLES)]
    Agent(agent::AgentArgs),
    /// Serve the web console for a deployment.
    #[command(after_help = operate::console::EXAMPLES)]
    Console(operate::console::ConsoleArgs),
    /// Run the KMS provider that encrypts Kubernetes secrets.
    #[command(after_help = plugin::EXAMPLES)]
    KubernetesPlugin(plugin::PluginArgs),
    /// Explain why a request is allowed or denied.
    #[command(subcommand)]
    Authz(operate::authz::AuthzCommand),
    /// Query, watch and verify the audit log.
    #[command(subcommand)]
    Audit(operate::audit::AuditCommand),
    /// Measure throughput and latency on a temporary cluster.
    #[command(after_help = meridian_bench::EXAMPLES)]
    Bench(meridian_bench::BenchArgs),
    /// Print a shell completion script.
    #[command(
        after_help = "Examples:\n  meridian completions bash > /etc/bash_completion.d/meridian"
    )]
    Completions {
        /// The shell.
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Write a man page for every command.
    #[command(
        after_help = "Examples:\n  meridian man ~/.local/share/man/man1\n  man meridian-region-promote"
    )]
    Man {
        /// The directory for the pages. It is created if it does not exist.
        directory: PathBuf,
    },
    /// Print the version.
    #[command(after_help = "Examples:\n  meridian version --json\n  meridian version --crypto")]
    Version(version::VersionArgs),
    /// Host a PKCS#11 module for the parent process.
    #[command(name = kms_pkcs11::MODULE_COMMAND, hide = true)]
    Pkcs11Module,
    /// Delete the directory of a rehearsal when the parent process ends.
    #[command(name = kms_recovery::rehearsal::CLEANER_COMMAND, hide = true)]
    RehearsalCleaner {
        /// The directory.
        dir: std::path::PathBuf,
    },
    /// The helper processes of `test`.
    #[command(name = meridian_apptest::HELPER_COMMAND, hide = true, subcommand)]
    TestHelper(meridian_apptest::HelperCommand),
}

/// Runs the program.
pub fn main() -> ExitCode {
    kms_os::platform::prepare_process();
    let words: Vec<_> = std::env::args_os().collect();
    let matches = match_frequent_command(&words).unwrap_or_else(|| command_tree().get_matches());
    let cli = Cli::from_arg_matches(&matches)
        .unwrap_or_else(|error| error.format(&mut command_tree()).exit());
    // The user's program must keep the user's umask.
    if let Command::Test(args) = cli.command {
        log_to_stderr();
        let ran = runtime().map(|runtime| runtime.block_on(meridian_apptest::run(args)));
        return ran.unwrap_or_else(|it| report(&it, &matches)).into();
    }
    // Only a process without threads can enter a user namespace.
    if let Command::TestHelper(helper) = cli.command {
        return helper.run();
    }
    // Whatever a command or a node writes is its owner's, also what libraries create: data, logs
    // and configuration hold or name secrets. Man pages are for all users.
    if !matches!(cli.command, Command::Man { .. }) {
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    }
    // A person must see the target before a confirmation. Programs show the standard error of a
    // failed command as its reason, so they get the target after success.
    let mut target = operate::target::Target::to_announce(&matches);
    let announce = |target: &_| kms_os::say_err!("meridian: target: {target}");
    target
        .take_if(|_| io::stderr().is_terminal())
        .inspect(announce);
    if let Err(failure) = refuse_legacy_data(&matches).and_then(|()| execute(cli.command)) {
        return report(&failure, &matches).into();
    }
    target.inspect(announce);
    CommandResult::Good.into()
}

fn command_tree() -> clap::Command {
    presentation::group_by_task(presentation::add_aws_aliases(Cli::command()))
}

type DefineCommand = fn(clap::Command) -> clap::Command;

/// The commands that supervisors and scripts start many times.
const FREQUENT_COMMANDS: [(&str, DefineCommand); 6] = [
    ("server", server::ServerArgs::augment_args),
    (
        "local",
        with_subcommands::<meridian_local::commands::LocalCommand>,
    ),
    ("region", with_subcommands::<operate::region::RegionCommand>),
    ("node", with_subcommands::<operate::node::NodeCommand>),
    ("audit", with_subcommands::<operate::audit::AuditCommand>),
    (
        meridian_apptest::HELPER_COMMAND,
        with_subcommands::<meridian_apptest::HelperCommand>,
    ),
];

fn with_subcommands<S: Subcommand>(command: clap::Command) -> clap::Command {
    S::augment_subcommands(command).subcommand_required(true)
}

/// Builds one branch of the command tree, because building all of it is most of a short command's
/// time. Returns `None` for help and for errors, whose texts need the whole tree.
fn match_frequent_command(words: &[OsString]) -> Option<ArgMatches> {
    let word = words.get(1)?;
    let (name, define) = FREQUENT_COMMANDS.iter().find(|(name, _)| word == name)?;
    let root = clap::Command::new("meridian")
        .version(env!("CARGO_PKG_VERSION"))
        .propagate_version(true)
        .subcommand(define(clap::Command::new(name)));
    presentation::add_aws_aliases(root)
        .try_get_matches_from(words)
        .ok()
}

fn write_man_pages(directory: &Path) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(command_tree(), directory));
    Ok(written.map_err(io_error("write man pages to", directory))?)
}

fn report(failure: &Failure, matches: &ArgMatches) -> CommandResult {
    kms_os::say_err!("meridian: {}", failure.explain());
    let levels = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    failure.result(&Vec::from_iter(levels.map(|(word, _)| word)).join(" "))
}

/// Stops the commands that would write into a directory of release 843016f. A node checks its own
/// in [`serve`], once its configuration is read.
fn refuse_legacy_data(matches: &ArgMatches) -> Result<(), Failure> {
    let path = |args: &ArgMatches, id| args.get_one::<PathBuf>(id).cloned();
    match matches.subcommand() {
        Some(("local", local)) => match local.subcommand() {
            Some(("up" | "start", args)) => {
                path(args, "data_dir").map_or(Ok(()), |dir| migrate::refuse_legacy_cluster(&dir))
            }
            _ => Ok(()),
        },
        Some(("restore", args)) => {
            path(args, "from_disk").map_or(Ok(()), |dir| migrate::refuse_legacy_node(&dir))
        }
        _ => Ok(()),
    }
}

fn execute(command: Command) -> Result<(), Failure> {
    // A core file would contain keys, PINs or plaintext (F1). The exceptions start the user's own
    // programs, which would inherit the limit.
    if !matches!(
        command,
        Command::Local(_) | Command::Drill(_) | Command::Twin(_)
    ) {
        kms_os::platform::disable_core_files().map_err(|error| Failure::Server(error.into()))?;
    }
    match command {
        Command::Server(args) => serve(args),
        Command::Init(args) => init::run(&args),
        Command::Migrate(args) => migrate::run(&args),
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut command_tree(), "meridian", &mut io::stdout());
            Ok(())
        }
        Command::Man { directory } => write_man_pages(&directory),
        Command::Version(args) => {
            version::run(&args);
            Ok(())
        }
        Command::Pkcs11Module => {
            kms_pkcs11::serve_module().map_err(|error| Failure::Server(error.into()))
        }
        // From here on standard output is the answer, which may be JSON: warnings go to standard
        // error.
        other => {
            log_to_stderr();
            runtime()?.block_on(running(other))
        }
    }
}

/// Starts what a command does. Boxed, so that each command keeps the size of its own state and not
/// that of the largest.
fn running(command: Command) -> LocalBoxFuture<'static, Result<(), Failure>> {
    match command {
        Command::Local(command) => {
            Box::pin(async { Ok(meridian_local::commands::run(command).await?) })
        }
        Command::Drill(command) => Box::pin(async {
            Ok(meridian_drill::commands::run(*command, AwsEnvironment::of_process()).await?)
        }),
        Command::Twin(command) => {
            Box::pin(async { Ok(meridian_twin::run(command, AwsEnvironment::of_process()).await?) })
        }
        Command::Bench(args) => Box::pin(async { Ok(meridian_bench::run(args).await?) }),
        Command::Theft(args) => Box::pin(operate::theft::run(args)),
        Command::Secrets(args) => Box::pin(operate::secrets::run(args)),
        Command::Status(args) => Box::pin(operate::region::summary::run(args)),
        Command::Region(command) => Box::pin(async move { operate::region::run(&command).await }),
        Command::Key(command) => Box::pin(operate::key::run(command)),
        Command::Rotation(command) => {
            Box::pin(async move { operate::rotation::run(&command).await })
        }
        Command::Node(command) => Box::pin(async move { operate::node::run(&command).await }),
        Command::RootKey(command) => {
            Box::pin(async move { operate::root_key::run(&command).await })
        }
        Command::DomainKey(command) => {
            Box::pin(async move { operate::root_key::run_domain_key(&command).await })
        }
        Command::Hsm(command) => Box::pin(async { Ok(crate::hsm::run(command).await?) }),
        Command::Cert(command) => Box::pin(async move { cert::run(&command).await }),
        Command::Backup(command) => Box::pin(async move { backup::run(&command).await }),
        Command::RehearsalCleaner { dir } => {
            Box::pin(async move { Ok(kms_recovery::rehearsal::clean_up(&dir).await?) })
        }
        Command::Recover(args) => Box::pin(recover::run(args)),
        Command::Kit(command) => Box::pin(kit::run(command)),
        Command::Restore(args) => Box::pin(async move { restore::run(&args).await }),
        Command::Encrypt(args) => {
            Box::pin(async { Ok(commands::encrypt(args, AwsEnvironment::of_process()).await?) })
        }
        Command::Decrypt(args) => {
            Box::pin(async { Ok(commands::decrypt(args, AwsEnvironment::of_process()).await?) })
        }
        Command::Agent(args) => {
            Box::pin(async { Ok(agent::run(args, AwsEnvironment::of_process()).await?) })
        }
        Command::Console(args) => Box::pin(operate::console::run(args)),
        Command::KubernetesPlugin(args) => {
            Box::pin(async { Ok(plugin::run(args, AwsEnvironment::of_process()).await?) })
        }
        Command::Authz(command) => Box::pin(async move { operate::authz::run(&command).await }),
        Command::Audit(command) => Box::pin(async move { operate::audit::run(&command).await }),
        // `execute` has dealt with these: a node sets up its own log, the others need no runtime.
        Command::Server(_)
        | Command::Test(_)
        | Command::TestHelper(_)
        | Command::Init(_)
        | Command::Migrate(_)
        | Command::Completions { .. }
        | Command::Man { .. }
        | Command::Pkcs11Module
        | Command::Version(_) => Box::pin(async { Ok(()) }),
    }
}

fn serve(args: server::ServerArgs) -> Result<(), Failure> {
    let config = server::read_config(&args.config, &args.storage).map_err(Failure::Server)?;
    migrate::refuse_legacy_node(args.node_data_dir.as_ref().unwrap_or(&config.data_dir))?;
    let levels = LogLevels::start(args.log.as_deref(), config.log.as_deref(), args.log_format)?;
    server::run(&args, config, levels, runtime).map_err(Failure::Server)
}

fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    // tokio wakes its idle blocking threads in turn, so with the default of ten seconds a trickle
    // of work keeps all of them alive. Each then keeps allocator pages for every size it has used.
    const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_secs(1);

    let built = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE)
        .build();
    built.map_err(Failure::NoThreads)
}

/// Warnings of the commands; a node's own logging is set by its flags.
fn log_to_stderr() {
    let filter = tracing_subscriber::EnvFilter::new("warn");
    let log = tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(io::stderr().is_terminal());
    // Fails only where a log is set up already, and then that one serves as well.
    let _ = log
        .with_env_filter(filter)
        .without_time()
        .with_target(false)
        .try_init();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trickle_of_work_does_not_keep_the_blocking_threads_of_a_burst() {
        const BURST: usize = 16;
        let runtime = runtime().unwrap();
        let barrier = std::sync::Arc::new(std::sync::Barrier::new(BURST + 1));
        for _ in 0..BURST {
            let barrier = barrier.clone();
            runtime.spawn_blocking(move || barrier.wait());
        }
        barrier.wait();
        let has_shrunk = (0..100).any(|_| {
            runtime.block_on(runtime.spawn_blocking(|| ())).unwrap();
            std::thread::sleep(Duration::from_millis(250));
            runtime.metrics().num_blocking_threads() <= BURST / 2
        });
        assert!(has_shrunk);
    }

    #[test]
    fn command_line_is_consistent() {
        command_tree().debug_assert();
    }

    #[test]
    fn a_frequent_command_is_parsed_as_by_the_whole_tree() {
        for (line, is_valid) in [
            ("meridian server --config meridian.toml", true),
            ("meridian local up --nodes 1 --detach", true),
            ("meridian region status --json", true),
            ("meridian node compare --region eu-west-1", true),
            ("meridian audit verify", true),
            ("meridian local", false),
            ("meridian local up --help", false),
            ("meridian local up --version", false),
            ("meridian region status --jsno", false),
        ] {
            let words: Vec<_> = line.split(' ').map(OsString::from).collect();
            let expected = command_tree().try_get_matches_from(&words).ok();
            assert_eq!(expected.is_some(), is_valid, "{line}");
            let parse = |matches| format!("{:?}", Cli::from_arg_matches(&matches));
            assert_eq!(
                match_frequent_command(&words).map(parse),
                expected.map(parse)
            );
        }
    }

    /// What prints is printed by `say::answer`, but for these.
    #[test]
    fn every_command_that_answers_has_json() {
        const OTHERS: &[&str] = &[
            // They serve until they are stopped, or write a file and say nothing.
            "meridian agent",
            "meridian console",
            "meridian decrypt",
            "meridian encrypt",
            "meridian kubernetes-plugin",
            "meridian local emulate",
            "meridian completions",
            "meridian man",
            "meridian drill show",
            "meridian server",
            // For `eval`.
            "meridian local env",
            // JSON as it is.
            "meridian twin policy",
        ];
        fn without(command: &clap::Command, path: &str) -> Vec<String> {
            let has_json = command.get_arguments().any(|arg| arg.get_id() == "json");
            let own = !command.has_subcommands() && !has_json && !OTHERS.contains(&path);
            let subcommands = command.get_subcommands().filter(|sub| !sub.is_hide_set());
            let inner =
                subcommands.flat_map(|sub| without(sub, &format!("{path} {}", sub.get_name())));
            own.then(|| path.to_owned())
                .into_iter()
                .chain(inner)
                .collect()
        }
        assert_eq!(without(&Cli::command(), "meridian"), Vec::<String>::new());
    }

    #[test]
    fn every_command_shows_examples() {
        fn check(command: &clap::Command, path: &str) {
            for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
                let path = format!("{path} {}", sub.get_name());
                let has_subcommands = sub.has_subcommands();
                assert!(
                    has_subcommands || sub.get_after_help().is_some(),
                    "`{path}` has no examples"
                );
                check(sub, &path);
            }
        }
        check(&Cli::command(), "meridian");
    }
}
