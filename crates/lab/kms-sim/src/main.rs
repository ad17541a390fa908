//! Simulates deployments from seeds and prints what it found.

use clap::Parser;
use kms_sim::{Clients, Fault, Options, Report, Shape, Show, Sweep, run, sweep};
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;
use tracing_subscriber::{EnvFilter, filter::LevelFilter};

/// Deterministic simulation of whole deployments: three Regions of three nodes and a witness,
/// clients and faults, in one thread from one seed.
///
/// Ends with 0 when every rule holds, with 1 otherwise. A failure prints the command that repeats
/// it.
#[derive(Debug, Parser)]
#[command(name = "kms-sim")]
struct Arguments {
    /// Run this seed only.
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// How many seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first of them.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Begin no new seed after so many minutes.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Seeds that run at a time, each in its own thread.
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// How long faults happen in one run, in simulated seconds.
    #[arg(long, default_value_t = 30)]
    chaos_seconds: u64,
    /// Data Regions, 1 to 3; one Region has no witness.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=3))]
    regions: u8,
    /// Go on after a failure.
    #[arg(long)]
    keep_going: bool,
    /// Print events: faults, calls, leaders.
    #[arg(long)]
    trace: bool,
    /// Print every message as well.
    #[arg(long)]
    messages: bool,
    /// Let a kind of fault happen as often as all others together, for example `TornWrite`.
    #[arg(long, value_parser = fault)]
    favour: Option<Fault>,
    /// The manners of the clients, for example `Crowded`; each seed draws its own otherwise.
    #[arg(long, value_parser = clients)]
    clients: Option<Clients>,
    /// A thief has the keys of this Region and lies to the others: 0 to 2 for one with keys, 3 for
    /// the witness.
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=3))]
    hostile: Option<u8>,
    /// How long serving leases last, in milliseconds; many more faults fall into long ones.
    #[arg(long, default_value_t = kms_raft::LEASE.as_millis() as u64)]
    lease_ms: u64,
    /// Build a known bug in; needs the feature `seeded-bugs`.
    #[arg(long, value_parser = bug)]
    bug: Option<kms_sim::Bug>,
}

impl Arguments {
    fn shape(&self) -> Shape {
        let data_regions = usize::from(self.regions);
        Shape {
            data_regions,
            witness: data_regions > 1,
            ..Shape::FULL
        }
    }

    fn options(&self) -> Options {
        let show = match (self.messages, self.trace) {
            (true, _) => Show::Everything,
            (false, true) => Show::Events,
            (false, false) => Show::Nothing,
        };
        let seed = self.seed.unwrap_or(self.from);
        let chaos_ms = self.chaos_seconds * 1_000;
        let shape = self.shape();
        let bug = self.bug;
        let favour = self.favour;
        let clients = self.clients;
        Options {
            seed,
            shape,
            chaos_ms,
            show,
            bug,
            favour,
            clients,
            hostile: self.hostile.map(usize::from),
            lease: Duration::from_millis(self.lease_ms),
        }
    }

    /// The command that repeats a seed.
    fn repeat(&self, seed: u64) -> String {
        let features = if self.bug.is_some() {
            " --features seeded-bugs"
        } else {
            ""
        };
        let bug = self
            .bug
            .map(|bug| format!(" --bug {bug:?}"))
            .unwrap_or_default();
        let favour = self
            .favour
            .map(|fault| format!(" --favour {fault:?}"))
            .unwrap_or_default();
        let clients = self
            .clients
            .map(|manner| format!(" --clients {manner:?}"))
            .unwrap_or_default();
        let hostile = self
            .hostile
            .map(|region| format!(" --hostile {region}"))
            .unwrap_or_default();
        format!(
            "cargo run -p kms-sim --release{features} -- --seed {seed} --chaos-seconds {} \
             --regions {} --lease-ms {}{favour}{clients}{hostile}{bug} --trace",
            self.chaos_seconds, self.regions, self.lease_ms
        )
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // Nodes log only when asked by RUST_LOG.
    let silent = EnvFilter::builder()
        .with_default_directive(LevelFilter::OFF.into())
        .from_env_lossy();
    tracing_subscriber::fmt()
        .with_env_filter(silent)
        .with_writer(std::io::stderr)
        .without_time()
        .init();
    match arguments.seed {
        Some(_) => one(&arguments),
        None => many(&arguments),
    }
}

fn one(arguments: &Arguments) -> ExitCode {
    let report = run(arguments.options());
    let mut summary = kms_sim::Summary::default();
    let (lines, hash) = report.trace.clone();
    let failed = report.violation.clone();
    summary.add(report);
    println!("{summary}\ntrace: {lines} lines, {hash}");
    match failed {
        Some(violation) => {
            println!("{violation}");
            ExitCode::FAILURE
        }
        None => ExitCode::SUCCESS,
    }
}

fn many(arguments: &Arguments) -> ExitCode {
    let limit = Duration::from_secs_f64((arguments.minutes * 60.0).clamp(0.0, 1e6));
    let from = arguments.from;
    let seeds = arguments.seeds;
    let threads = arguments.threads;
    let what = Sweep {
        from,
        seeds,
        limit,
        threads,
        options: arguments.options(),
    };
    let mut printed = Duration::ZERO;
    let summary = sweep(what, !arguments.keep_going, &mut |report, so_far| {
        if report.violation.is_some() {
            fail(arguments, report);
        } else if std::io::stderr().is_terminal() || so_far.took - printed > Duration::from_secs(10)
        {
            printed = so_far.took;
            let hours = so_far.simulated_ms as f64 / 3_600_000.0;
            let done = so_far.seeds;
            let calls = so_far.calls.made;
            eprintln!("{done} of {seeds} seeds, {hours:.2} simulated hours, {calls} calls");
        }
    });
    println!("{summary}");
    if summary.failed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn fail(arguments: &Arguments, report: &Report) {
    let Some(violation) = &report.violation else {
        return;
    };
    println!(
        "seed {} breaks a rule\n  {violation}\nthe last events:",
        report.seed
    );
    report.recent.iter().for_each(|line| println!("  {line}"));
    println!("to repeat it:\n  {}", arguments.repeat(report.seed));
}

fn fault(name: &str) -> Result<Fault, String> {
    named(Fault::ALL, name).map_err(|names| format!("no such fault; there are {names}"))
}

fn clients(name: &str) -> Result<Clients, String> {
    named(&Clients::ALL, name).map_err(|names| format!("no such manner; there are {names}"))
}

fn bug(name: &str) -> Result<kms_sim::Bug, String> {
    named(&kms_sim::Bug::all(), name).map_err(|names| match names.is_empty() {
        true => "compile with `--features seeded-bugs`".to_owned(),
        false => format!("no such bug; there are {names}"),
    })
}

/// The one that is written so, or the names of all.
fn named<T: Copy + std::fmt::Debug>(all: &[T], name: &str) -> Result<T, String> {
    let names: Vec<String> = all.iter().map(|one| format!("{one:?}")).collect();
    let place = names.iter().position(|known| known == name);
    place
        .and_then(|place| all.get(place).copied())
        .ok_or_else(|| names.join(", "))
}
