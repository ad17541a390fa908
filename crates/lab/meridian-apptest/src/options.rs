//! The flags of `meridian test`, merged with its optional file.

use clap::{Args, ValueEnum};
use kms_os::{file::read_text_file, span::Span};
use kms_types::{AccountId, Region};
use meridian_local::{
    EmulatorUrl,
    emulator::{EmulatorArgs, checked_command},
    seed::Seed,
};
use meridian_runner::split;
use serde::Deserialize;
use std::{
    env, fs, io,
    path::{self, Path, PathBuf},
    time::Duration,
};

use crate::{
    accepted::{AcceptedFile, FindingPolicy},
    error::Error,
    files::{Isolation, coverage::outside_program},
    progress,
    weakness::{Impact, Weakness, value_name},
};

const DEFAULT_TIME_LIMIT_MS: u64 = 300_000;

/// The examples in `--help`.
pub const EXAMPLES: &str = "Examples:
  meridian test -- python app.py
  meridian test --setup 'python make_keys.py' --check 'python verify.py' --state data \\
      --must-survive region-loss -- python app.py
  meridian test --config meridian-test.toml --report-dir reports -- node app.js
  meridian test --seed keys.toml --jobs 4 --accepted accepted.toml -- ./backup notes.txt
  meridian test --emulator moto_server -- python upload_to_s3.py
The program runs in a private copy of the working directory and of the paths that it is given.
Commands are split into words and never run by a shell; for one, write sh -c '...'.

This is for a program that ends. For a service, see `meridian drill aws-outage`; for an AWS account,
`meridian twin`; for a Meridian deployment, `meridian status --if-lost`.";

/// Flags of `test`.
#[derive(Debug, Args)]
pub struct TestArgs {
    /// Create the keys and files that the program needs. Runs once.
    #[arg(long, value_name = "COMMAND")]
    setup: Option<String>,
    /// Exit with 0 if the program's data is complete and correct. Runs without faults.
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Return a database to the state that the setup left. Runs before each run.
    #[arg(long, value_name = "COMMAND")]
    reset: Option<String>,
    /// Create the keys of this file before the setup, as `local up --seed` does.
    #[arg(long, value_name = "FILE")]
    seed: Option<PathBuf>,
    /// Fail the test unless the program keeps working through this event.
    #[arg(long, value_name = "EVENT", ignore_case = true)]
    must_survive: Option<Event>,
    /// A directory that the program changes, to protect and to reset before each run. The working
    /// directory needs this only with --in-place.
    #[arg(long, value_name = "DIR")]
    state: Vec<PathBuf>,
    /// Let the program change the real files. Only --state is put back; the earlier versions of
    /// other files are kept.
    #[arg(long, conflicts_with = "copy")]
    in_place: bool,
    /// Make the private copy by copying, even if the system offers overlays.
    #[arg(long)]
    copy: bool,
    /// Fail on findings of this impact or a worse one [default: failure].
    #[arg(long, value_name = "IMPACT", ignore_case = true)]
    fail_on: Option<Impact>,
    /// Report the findings that this file lists, by name and call, without failing the test.
    #[arg(long, value_name = "FILE")]
    accepted: Option<PathBuf>,
    /// Add the findings that fail this test to the file of --accepted.
    #[arg(long)]
    update_accepted: bool,
    /// Report this weakness without failing the test. May be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',', ignore_case = true)]
    waive: Vec<Weakness>,
    #[command(flatten)]
    emulator: EmulatorArgs,
    /// The account id of the program's credentials [default: 000000000000].
    #[arg(long, value_name = "ID")]
    account: Option<AccountId>,
    /// An AWS profile that the program names and that you do not have. May be repeated.
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Serve on this port of 127.0.0.1, for a program with a fixed endpoint [default: a free one].
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Make up to 16 runs at once, each job with its own cluster, setup and private copy. The
    /// program must share no database or port [default: 1].
    #[arg(long, value_name = "NUMBER")]
    jobs: Option<usize>,
    /// How long one request may wait for a response, beyond the program's normal duration
    /// [default: 10s].
    #[arg(long, value_name = "TIME")]
    hang_after: Option<Span>,
    /// The time limit of the setup, the check and each run.
    #[arg(long, value_name = "TIME", default_value = "5m")]
    time_limit: Span,
    /// Carry out only this run, as named in a report, or `baseline`. May be repeated.
    #[arg(long, value_name = "RUN")]
    only: Vec<String>,
    /// Read options from a TOML file. Flags take precedence.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Also write report.html, report.json and junit.xml to this directory.
    #[arg(long, value_name = "DIR")]
    report_dir: Option<PathBuf>,
    /// Print the report as JSON.
    #[arg(long)]
    json: bool,
    /// The program and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Event {
    /// The Region that the program calls first is lost.
    RegionLoss,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ConfigFile {
    setup: Option<String>,
    check: Option<String>,
    #[serde(alias = "must-survive")]
    must_survive: Option<String>,
    services: Option<EmulatorUrl>,
    emulator: Option<String>,
    #[serde(alias = "drop-in")]
    drop_in: bool,
    strict: bool,
    state: Vec<PathBuf>,
    waive: Vec<String>,
    reset: Option<String>,
    seed: Option<PathBuf>,
    #[serde(alias = "in-place")]
    in_place: bool,
    copy: bool,
    #[serde(alias = "fail-on")]
    fail_on: Option<String>,
    accepted: Option<PathBuf>,
    profile: Vec<String>,
    port: Option<u16>,
    jobs: Option<usize>,
}

pub(crate) struct Options {
    pub(crate) command: Vec<String>,
    pub(crate) setup: Option<Vec<String>>,
    pub(crate) check: Option<Vec<String>>,
    pub(crate) reset: Option<Vec<String>>,
    pub(crate) seed: Option<Seed>,
    pub(crate) working_directory: PathBuf,
    /// Absolute, with links resolved.
    pub(crate) state: Vec<PathBuf>,
    pub(crate) isolation: Isolation,
    pub(crate) isolation_without_overlay: Isolation,
    pub(crate) asked_in_place: bool,
    pub(crate) policy: FindingPolicy,
    pub(crate) add_accepted_to: Option<PathBuf>,
    pub(crate) profiles: Vec<String>,
    /// Zero for any.
    pub(crate) port: u16,
    pub(crate) jobs: usize,
    pub(crate) account: Option<AccountId>,
    pub(crate) services: EmulatorArgs,
    /// The Region of the user's environment, which stays the program's default.
    pub(crate) region: Option<Region>,
    pub(crate) hang_after: Duration,
    pub(crate) time_limit: Duration,
    pub(crate) only: Vec<String>,
    pub(crate) report_dir: Option<PathBuf>,
    pub(crate) json: bool,
    /// The flags that determine the result of a run.
    flags: Vec<String>,
}

impl Options {
    pub(crate) fn read(mut args: TestArgs) -> Result<Self, Error> {
        if let Some(path) = args.config.take() {
            let invalid = |why| Error::Options(format!("`{}`: {why}", path.display()));
            merge_file(&mut args, &path).map_err(invalid)?;
        }
        let variable = |name| env::var_os(name)?.to_str()?.parse().ok();
        let words = |flag, text: &Option<String>| {
            let invalid = |error| Error::Options(format!("{flag}: {error}"));
            text.as_ref().map(|text| split(text).map_err(invalid))
        };
        let state = args.state.iter().map(|path| state_directory(path));
        let seed = args.seed.as_deref().map(Seed::read).transpose();
        let seed = seed.map_err(|error| Error::Options(kms_os::error::explain(&error)))?;
        seed.iter().for_each(Seed::warn);
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let mut options = Self {
            reset: words("--reset", &args.reset).transpose()?,
            seed: seed.map(|it| it.for_program_in(region.as_ref())),
            working_directory: env::current_dir().map_err(Error::System)?,
            isolation: Isolation::Overlay,
            isolation_without_overlay: Isolation::Copy,
            asked_in_place: args.in_place,
            policy: policy(&args)?,
            jobs: jobs(&args)?,
            port: args.port.unwrap_or(0),
            flags: flags(&args),
            setup: words("--setup", &args.setup).transpose()?,
            check: words("--check", &args.check).transpose()?,
            state: state.collect::<Result<_, _>>()?,
            account: args.account,
            region,
            hang_after: Duration::from_millis(args.hang_after.map_or(10_000, Span::as_ms)),
            time_limit: Duration::from_millis(args.time_limit.as_ms()),
            command: args.command,
            profiles: args.profile,
            add_accepted_to: args.accepted.filter(|_| args.update_accepted),
            only: args.only,
            services: args.emulator,
            report_dir: args.report_dir,
            json: args.json,
        };
        // The program probably has such a path built in, and would not use a copy.
        let is_inside = |path: &PathBuf| path.starts_with(&options.working_directory);
        if args.state.iter().any(|path| path.is_absolute()) || !options.state.iter().all(is_inside)
        {
            options.isolation_without_overlay = Isolation::InPlace;
        }
        options.isolation = match outside_program(options.words()) {
            _ if args.copy => Isolation::Copy,
            _ if args.in_place => Isolation::InPlace,
            Some(program) => {
                progress(&format!(
                    "An overlay is not used, because `{program}` would not see it."
                ));
                options.isolation_without_overlay
            }
            None => Isolation::Overlay,
        };
        Ok(options)
    }

    /// Returns the words of all commands.
    pub(crate) fn words(&self) -> impl Iterator<Item = &String> {
        let others = [&self.setup, &self.check, &self.reset]
            .into_iter()
            .flatten();
        others.flatten().chain(&self.command)
    }

    /// Returns the command line that repeats one run.
    pub(crate) fn reproduce(&self, run: &str) -> String {
        let flags = shell_words::join(&self.flags);
        let command = shell_words::join(&self.command);
        let parts = ["meridian test", &flags, "--only", run, "--", &command];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        parts.join(" ")
    }
}

fn merge_file(args: &mut TestArgs, path: &Path) -> Result<(), String> {
    let text = read_text_file(path).map_err(|error| error.to_string())?;
    let file: ConfigFile = kms_config::parse_toml(&text).map_err(|error| error.to_string())?;
    let event = file.must_survive.map(|name| Event::from_str(&name, true));
    args.must_survive = args.must_survive.or(event.transpose()?);
    args.setup = args.setup.take().or(file.setup);
    args.check = args.check.take().or(file.check);
    if file.services.is_some() && file.emulator.is_some() {
        return Err("set only one of `services` and `emulator`".into());
    }
    if args.emulator.services.is_none() && args.emulator.emulator.is_none() {
        args.emulator.services = file.services;
        args.emulator.emulator = file.emulator.as_deref().map(checked_command).transpose()?;
    }
    args.emulator.drop_in |= file.drop_in;
    args.emulator.strict |= file.strict;
    args.reset = args.reset.take().or(file.reset);
    args.seed = args.seed.take().or(file.seed);
    args.accepted = args.accepted.take().or(file.accepted);
    args.fail_on = args.fail_on.or(file
        .fail_on
        .map(|name| Impact::from_str(&name, true))
        .transpose()?);
    args.port = args.port.or(file.port);
    args.jobs = args.jobs.or(file.jobs);
    if file.in_place && file.copy {
        return Err("set only one of `in_place` and `copy`".into());
    }
    if !args.in_place && !args.copy {
        (args.in_place, args.copy) = (file.in_place, file.copy);
    }
    args.profile.extend(file.profile);
    args.state.extend(file.state);
    for name in file.waive {
        args.waive.push(Weakness::from_str(&name, true)?);
    }
    Ok(())
}

fn policy(args: &TestArgs) -> Result<FindingPolicy, Error> {
    let accepted = match &args.accepted {
        None if args.update_accepted => Err("--update-accepted needs --accepted FILE".to_owned()),
        Some(path) if path.exists() || !args.update_accepted => {
            AcceptedFile::read(path).map_err(|why| format!("`{}`: {why}", path.display()))
        }
        _ => Ok(AcceptedFile::default()),
    };
    Ok(FindingPolicy {
        fail_on: args.fail_on.unwrap_or(Impact::Failure),
        must_fail_over: args.must_survive.is_some().into(),
        waived: args.waive.clone(),
        accepted: accepted.map_err(Error::Options)?,
    })
}

fn jobs(args: &TestArgs) -> Result<usize, Error> {
    let shared = [
        ("--in-place", args.in_place),
        ("--reset", args.reset.is_some()),
        ("--services", args.emulator.services.is_some()),
        ("--port", args.port.is_some()),
    ];
    match (
        args.jobs.unwrap_or(1),
        shared.iter().find(|(_, is_given)| *is_given),
    ) {
        (0 | 17.., _) => Err(Error::Options("--jobs must be between 1 and 16".into())),
        (2.., Some((flag, _))) => Err(Error::Options(format!(
            "runs with {flag} cannot overlap; drop --jobs"
        ))),
        (jobs, _) => Ok(jobs),
    }
}

fn flags(args: &TestArgs) -> Vec<String> {
    let single = [
        ("--setup", args.setup.clone()),
        ("--check", args.check.clone()),
        ("--reset", args.reset.clone()),
        (
            "--seed",
            args.seed.as_ref().map(|path| path.display().to_string()),
        ),
        ("--fail-on", args.fail_on.as_ref().map(value_name)),
        ("--port", args.port.map(|port| port.to_string())),
        (
            "--time-limit",
            Some(args.time_limit.as_ms())
                .filter(|ms| *ms != DEFAULT_TIME_LIMIT_MS)
                .map(|ms| format!("{ms}ms")),
        ),
        (
            "--must-survive",
            args.must_survive.map(|_| "region-loss".to_owned()),
        ),
        (
            "--services",
            args.emulator.services.as_ref().map(ToString::to_string),
        ),
        ("--emulator", args.emulator.emulator.clone()),
        ("--account", args.account.map(|account| account.to_string())),
        (
            "--hang-after",
            args.hang_after.map(|span| format!("{}ms", span.as_ms())),
        ),
    ];
    let state = args
        .state
        .iter()
        .map(|path| ("--state", Some(path.display().to_string())));
    let profiles = args
        .profile
        .iter()
        .map(|name| ("--profile", Some(name.clone())));
    let given = single.into_iter().chain(state).chain(profiles);
    given
        .filter_map(|(flag, value)| Some([flag.to_owned(), value?]))
        .flatten()
        .chain(args.emulator.drop_in.then(|| "--drop-in".to_owned()))
        .chain(args.emulator.strict.then(|| "--strict".to_owned()))
        .chain(args.in_place.then(|| "--in-place".to_owned()))
        .chain(args.copy.then(|| "--copy".to_owned()))
        .collect()
}

/// Resolves a state directory, which need not exist yet.
fn state_directory(path: &Path) -> Result<PathBuf, Error> {
    let invalid = |why: &str| Error::Options(format!("--state `{}`: {why}", path.display()));
    let resolved = match fs::canonicalize(path) {
        Ok(resolved) if resolved.is_dir() => resolved,
        Ok(_) => return Err(invalid("it is not a directory")),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => {
            path::absolute(path).map_err(|error| invalid(&error.to_string()))?
        }
        Err(error) => return Err(invalid(&error.to_string())),
    };
    // Other programs write there at any time, and a reset would undo their work.
    let mut shared = env::home_dir().into_iter().chain([env::temp_dir()]);
    match shared.any(|shared| fs::canonicalize(shared).is_ok_and(|it| it.starts_with(&resolved))) {
        true => Err(invalid(
            "it contains your home or the temporary directory; name a smaller one",
        )),
        false => Ok(resolved),
    }
}
