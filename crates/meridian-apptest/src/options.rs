//! The flags of `meridian test`, merged with its optional file.

use clap::{Args, ValueEnum};
use kms_os::{file::read_text_file, span::Span};
use kms_types::{AccountId, Region};
use meridian_local::{EmulatorUrl, user_command::split};
use serde::Deserialize;
use std::{
    env, fs, io,
    path::{self, Path, PathBuf},
    time::Duration,
};

use crate::{error::Error, weakness::Weakness};

/// The examples in `--help`.
pub const EXAMPLES: &str = "Examples:
  meridian test -- python app.py
  meridian test --setup 'python make_keys.py' --check 'python verify.py' --state data \\
      --must-survive region-loss -- python app.py
  meridian test --config meridian-test.toml --report-dir reports -- node app.js
  meridian test --services http://127.0.0.1:5000 -- python upload_to_s3.py
Commands are split into words and never run by a shell; for one, write sh -c '...'.
Exit codes: 0 passed, 1 failed, 2 invalid options, 3 inconclusive.";

/// Flags of `test`.
#[derive(Debug, Args)]
pub struct TestArgs {
    /// Create the keys and files that the program needs. Runs once.
    #[arg(long, value_name = "COMMAND")]
    setup: Option<String>,
    /// Exit with 0 if the program's data is complete and correct. Runs without faults.
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Fail the test unless the program keeps working through this event.
    #[arg(long, value_name = "EVENT", ignore_case = true)]
    must_survive: Option<Event>,
    /// A directory that the program changes. It is reset before each run and put back at the end.
    #[arg(long, value_name = "DIR")]
    state: Vec<PathBuf>,
    /// Report this weakness without failing the test. May be repeated.
    #[arg(long, value_name = "NAME", value_delimiter = ',', ignore_case = true)]
    waive: Vec<Weakness>,
    /// Forward the other AWS services to this emulator, and test the KMS calls that they make.
    /// The emulator is not reset between runs.
    #[arg(long, value_name = "URL")]
    services: Option<EmulatorUrl>,
    /// The account id of the program's credentials [default: 000000000000].
    #[arg(long, value_name = "ID")]
    account: Option<AccountId>,
    /// How long the program may wait without a response, beyond its normal duration [default: 10s].
    #[arg(long, value_name = "TIME")]
    hang_after: Option<Span>,
    /// The time limit of the setup, the check and each run.
    #[arg(long, value_name = "TIME", default_value = "5m")]
    time_limit: Span,
    /// Carry out only this run, as named in a report. May be repeated.
    #[arg(long, value_name = "RUN")]
    only: Vec<String>,
    /// Read setup, check, must_survive, services, state and waive from a TOML file. Flags take
    /// precedence.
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
    state: Vec<PathBuf>,
    waive: Vec<String>,
}

pub(crate) struct Options {
    pub(crate) command: Vec<String>,
    pub(crate) setup: Option<Vec<String>>,
    pub(crate) check: Option<Vec<String>>,
    pub(crate) must_survive_region_loss: bool,
    /// Absolute, with links resolved.
    pub(crate) state: Vec<PathBuf>,
    pub(crate) waived: Vec<Weakness>,
    pub(crate) account: AccountId,
    pub(crate) services: Option<EmulatorUrl>,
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
        Ok(Self {
            flags: flags(&args),
            setup: words("--setup", &args.setup).transpose()?,
            check: words("--check", &args.check).transpose()?,
            must_survive_region_loss: args.must_survive.is_some(),
            state: state.collect::<Result<_, _>>()?,
            account: args.account.unwrap_or(AccountId::LOCAL),
            region: variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")),
            hang_after: Duration::from_millis(args.hang_after.map_or(10_000, Span::as_ms)),
            time_limit: Duration::from_millis(args.time_limit.as_ms()),
            command: args.command,
            waived: args.waive,
            only: args.only,
            services: args.services,
            report_dir: args.report_dir,
            json: args.json,
        })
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
    let file: ConfigFile = toml::from_str(&text).map_err(|error| error.to_string())?;
    let event = file.must_survive.map(|name| Event::from_str(&name, true));
    args.must_survive = args.must_survive.or(event.transpose()?);
    args.setup = args.setup.take().or(file.setup);
    args.check = args.check.take().or(file.check);
    args.services = args.services.take().or(file.services);
    args.state.extend(file.state);
    for name in file.waive {
        args.waive.push(Weakness::from_str(&name, true)?);
    }
    Ok(())
}

fn flags(args: &TestArgs) -> Vec<String> {
    let single = [
        ("--setup", args.setup.clone()),
        ("--check", args.check.clone()),
        (
            "--must-survive",
            args.must_survive.map(|_| "region-loss".to_owned()),
        ),
        (
            "--services",
            args.services.as_ref().map(ToString::to_string),
        ),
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
    let given = single.into_iter().chain(state);
    given
        .filter_map(|(flag, value)| Some([flag.to_owned(), value?]))
        .flatten()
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
