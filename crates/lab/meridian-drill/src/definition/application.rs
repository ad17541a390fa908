//! The user's application in a drill: how it is started and how it is probed.

use clap::Args;
use kms_client::{AwsEnvironment, Endpoint};
use meridian_runner::split;
use serde::Deserialize;
use std::path::PathBuf;

use crate::definition::{Claim, Time};

/// The `[application]` table of a drill file, and the flags that override it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Args)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[command(next_help_heading = "Your application")]
pub struct ApplicationPlan {
    /// Send GET requests to this URL throughout the drill. Any status but 2xx is an error.
    #[arg(long, value_name = "URL", conflicts_with = "probe_command")]
    pub probe: Option<String>,
    /// Run this command again and again instead. Any exit code but 0 is an error.
    #[arg(long, value_name = "COMMAND")]
    pub probe_command: Option<String>,
    /// The time limit of one probe [default: 10s; 2s without --probe and --probe-command].
    #[arg(long, value_name = "TIME")]
    pub probe_timeout: Option<Time>,
    /// Run this command first, to create the application's keys.
    #[arg(long, value_name = "COMMAND")]
    pub setup: Option<String>,
    /// The time limit of the setup, and of the wait for the first success [default: 60s].
    #[arg(long, value_name = "TIME")]
    pub start_within: Option<Time>,
    /// Your own test of earlier data. It must succeed before the faults, and again in each steady
    /// one.
    #[arg(long, value_name = "COMMAND")]
    pub check: Option<String>,
    /// Restart the application with this command, such as `docker compose restart app`.
    #[arg(long, value_name = "COMMAND")]
    pub restart: Option<String>,
    /// Switch to a standby with this command, once, in the first fault. It counts towards the RTO.
    #[arg(long, value_name = "COMMAND")]
    pub failover: Option<String>,
    /// Be inconclusive if a claim about the application is not checked. A local drill that loses a
    /// Region always is.
    #[arg(long)]
    #[serde(default)]
    pub prove: bool,
    /// Accept that this claim is not checked. May be repeated.
    #[arg(long, value_name = "CLAIM", value_delimiter = ',', ignore_case = true)]
    #[serde(default)]
    pub waive: Vec<Claim>,
    /// Accept that the data of this key, by its alias or id, is unreadable in another Region. May
    /// be repeated.
    #[arg(long, value_name = "KEY")]
    #[serde(default)]
    pub accept_unreadable: Vec<String>,
    /// State that the application needs only its first read of this secret or parameter, or of each
    /// entry of this bucket or table. `Decrypt` stands for ciphertexts. May be repeated.
    #[arg(long, value_name = "NAME")]
    #[serde(default)]
    pub read_once: Vec<String>,
    /// For how long a lost Region may stay away until the application's caches and session have
    /// expired [default: 90s].
    #[arg(long, value_name = "TIME")]
    pub hold: Option<Time>,
    /// Also protect this directory from the application's commands. May be repeated.
    #[arg(long, value_name = "DIR")]
    #[serde(default)]
    pub state: Vec<PathBuf>,
    /// Let the application's commands change your real files. The cluster's keys are then kept.
    #[arg(long)]
    #[serde(default)]
    pub in_place: bool,
    /// Write what the verdict depends on to this file, for the tests of the judge.
    #[arg(long, value_name = "FILE", hide = true)]
    #[serde(skip)]
    pub save_evidence: Option<PathBuf>,
    /// The application, which runs until the end of the drill.
    #[arg(skip)]
    pub command: Option<String>,
    /// Its default Region, if that is not the cluster's first.
    #[arg(skip)]
    #[serde(skip)]
    pub region: Option<kms_types::Region>,
}

/// The step `restart-app`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, expecting = "`{}`, or a table with `within`")]
pub struct RestartApp {
    /// How long it may take until a probe succeeds.
    pub within: Option<Time>,
}

impl ApplicationPlan {
    /// Returns `true` if there is an application to judge.
    pub fn exists(&self) -> bool {
        self.has_probe() || self.command.is_some()
    }

    /// Returns `false` if the drill can only watch the application's requests.
    pub fn has_probe(&self) -> bool {
        self.probe.is_some() || self.probe_command.is_some()
    }

    /// Returns this plan with the settings of `flags` in the place of its own.
    pub fn or(self, flags: Self) -> Self {
        let (probe, probe_command) = match flags.has_probe() {
            true => (flags.probe, flags.probe_command),
            false => (self.probe, self.probe_command),
        };
        Self {
            probe,
            probe_command,
            probe_timeout: flags.probe_timeout.or(self.probe_timeout),
            setup: flags.setup.or(self.setup),
            start_within: flags.start_within.or(self.start_within),
            check: flags.check.or(self.check),
            restart: flags.restart.or(self.restart),
            failover: flags.failover.or(self.failover),
            prove: flags.prove || self.prove,
            waive: [self.waive, flags.waive].concat(),
            accept_unreadable: [self.accept_unreadable, flags.accept_unreadable].concat(),
            read_once: [self.read_once, flags.read_once].concat(),
            hold: flags.hold.or(self.hold),
            state: [self.state, flags.state].concat(),
            in_place: flags.in_place || self.in_place,
            save_evidence: flags.save_evidence,
            command: flags.command.or(self.command),
            region: flags.region,
        }
    }

    /// Returns the commands that the drill will run, each with its purpose.
    pub fn commands(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let all = [
            ("setup", &self.setup),
            ("application", &self.command),
            ("probe", &self.probe_command),
            ("check", &self.check),
            ("restart", &self.restart),
            ("failover", &self.failover),
        ];
        all.into_iter()
            .filter_map(|(purpose, command)| Some((purpose, command.as_ref()?)))
    }

    /// Checks what can be checked before anything starts.
    pub fn check(&self) -> Result<(), String> {
        if self.probe.is_some() && self.probe_command.is_some() {
            return Err("set either `probe` or `probe-command`".to_owned());
        }
        if !self.exists() && *self != Self::default() {
            return Err(
                "the application needs --probe, --probe-command or `-- COMMAND`".to_owned(),
            );
        }
        if let Some(url) = &self.probe {
            probe_endpoint(url)?;
        }
        self.commands()
            .try_for_each(|(_, text)| split(text).map(drop).map_err(|error| error.to_string()))
    }
}

/// Parses the URL of a probe.
pub fn probe_endpoint(url: &str) -> Result<Endpoint, String> {
    let endpoint =
        Endpoint::parse(url, &AwsEnvironment::default()).map_err(|error| error.to_string())?;
    match endpoint.authority().contains('@') {
        true => Err("a probe URL cannot have a user name; use --probe-command".to_owned()),
        false => Ok(endpoint),
    }
}
