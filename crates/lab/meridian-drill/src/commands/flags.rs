//! The flags of `meridian drill run`, and how they change a definition.

use clap::Args;
use kms_admin::confirm::ConfirmArgs;
use kms_os::say_err;
use kms_types::{NodeId, Region};
use std::{io::IsTerminal, path::PathBuf};

use crate::{
    definition::{ApplicationPlan, Definition, Part, Step, Targets, Time},
    error::{Error, SetupError},
    parts,
    terminal::Paint,
};

/// What `hold` steps are multiplied by in quick form, and how many keys there are.
const QUICK_PACE: f64 = 0.125;
const QUICK_KEYS: usize = 2;

/// Flags of every drill.
#[derive(Debug, Args)]
pub(super) struct RunFlags {
    /// The Region to lose, in a drill that loses one [default: as the definition says; the first
    /// data Region in `region-loss` and `aws-outage`]. In `aws-outage`, it is also your
    /// application's default Region.
    #[arg(long, value_name = "REGION")]
    lost: Option<Region>,
    /// The Region that takes over, in a drill that promotes one [default: as the definition says].
    #[arg(long, value_name = "REGION")]
    promote: Option<Region>,
    /// Use the running local cluster in --data-dir instead of a temporary one. The drill first says
    /// what it will change, and undoes that afterwards.
    #[arg(long, group = "existing_cluster")]
    #[arg(conflicts_with = "EmulatorArgs")]
    pub(super) use_running: bool,
    /// Run on a live deployment. This file has its addresses and the actions that the drill may
    /// take. See docs/test/drills.md.
    #[arg(long, value_name = "FILE", group = "existing_cluster")]
    #[arg(conflicts_with_all = ["use_running", "fresh", "EmulatorArgs"])]
    pub(super) on: Option<PathBuf>,
    #[command(flatten)]
    pub(super) services: meridian_local::emulator::EmulatorArgs,
    /// Let the `run` steps of the definition execute their commands, with your permissions.
    #[arg(long)]
    allow_commands: bool,
    /// With --on or --use-running: show what the drill would do, and do nothing.
    #[arg(long, requires = "existing_cluster")]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
    /// The directory of the cluster to use, or to create [default: below the report].
    #[arg(long, value_name = "DIR", env = "MERIDIAN_DATA_DIR")]
    pub(super) data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(super) shape: Shape,
    /// Assign a Region to a part, overriding the definition. May be repeated.
    #[arg(long, value_name = "PART=REGION", value_parser = part)]
    part: Vec<(String, Region)>,
    /// How long the `hold` steps last together, in seconds [default: as the definition says].
    #[arg(long, value_name = "SECS")]
    duration: Option<f64>,
    /// Quick form: an eighth of the definition's `hold` times, two keys. Targets that this makes
    /// easier are not judged.
    #[arg(long, conflicts_with = "duration")]
    quick: bool,
    /// Operations per second in each Region.
    #[arg(long)]
    rate: Option<u32>,
    /// The number of multi-Region keys whose primary is the definition's `led-by` Region.
    #[arg(long, value_name = "N")]
    keys: Option<usize>,
    /// How many rotations a `rotate-under-faults` step makes.
    #[arg(long, value_name = "N")]
    rotations: Option<usize>,
    /// The random seed [default: the definition's, or random, and reported].
    #[arg(long)]
    pub(super) seed: Option<u64>,
    #[command(flatten)]
    targets: TargetArgs,
    /// Run this many times on one cluster, with consecutive seeds. Stops at the first failure.
    #[arg(long, value_name = "N")]
    pub(super) repeat: Option<u32>,
    /// With --repeat: a fresh cluster for each run.
    #[arg(long, requires = "repeat", conflicts_with = "use_running")]
    pub(super) fresh: bool,
    /// Where reports are kept.
    #[arg(long, value_name = "DIR", default_value = "store")]
    pub(super) store: PathBuf,
    /// Also write report.html, report.json and junit.xml to this directory.
    #[arg(long, value_name = "DIR")]
    pub(super) report_dir: Option<PathBuf>,
    /// Keep the data of the drill's own cluster even if every check passed.
    #[arg(long)]
    pub(super) keep: bool,
    /// Print the report as JSON; progress goes to standard error either way.
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) wanted: Wanted,
    #[command(flatten)]
    application: ApplicationPlan,
    /// Start this application, with the environment pointing to the cluster, for the whole drill.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// What the environment says about colours, for a person and for a terminal.
#[derive(Debug, Args)]
pub(super) struct Wanted {
    #[arg(long, env = "NO_COLOR", default_value = "", hide = true)]
    no_color: String,
    #[arg(long, env = "TERM", default_value = "", hide = true)]
    term: String,
}

impl Wanted {
    pub(super) fn paint(&self, out: &impl IsTerminal) -> Paint {
        Paint::of(out, &self.no_color, &self.term)
    }
}

#[derive(Debug, Args)]
pub(super) struct Shape {
    /// The data Regions of the drill's own cluster [default: as the definition says].
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "REGION,...",
        conflicts_with_all = ["use_running", "on"]
    )]
    pub(super) regions: Vec<Region>,
    /// Nodes per Region of the drill's own cluster [default: as the definition says, or 3].
    #[arg(long, conflicts_with_all = ["use_running", "on"])]
    pub(super) nodes: Option<NodeId>,
    /// Add a witness Region to the drill's own cluster.
    #[arg(long, value_name = "REGION", num_args = 0..=1, default_missing_value = "eu-central-1", conflicts_with_all = ["use_running", "on"])]
    pub(super) witness: Option<Region>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Targets (override the definition)")]
struct TargetArgs {
    /// Fail if an outage of calls or shared changes lasts longer than this, such as `5s`.
    #[arg(long, value_name = "TIME")]
    rto: Option<Time>,
    /// Fail if more acknowledged changes than this are missing.
    #[arg(long, value_name = "N")]
    rpo: Option<usize>,
    /// Fail if probes noticed the fault later than this.
    #[arg(long, value_name = "TIME")]
    detection: Option<Time>,
    /// Fail if more than this many operations could not be served by any Region.
    #[arg(long, value_name = "N")]
    failed_calls: Option<u64>,
    /// Fail if the 99th percentile of client latency is above this.
    #[arg(long, value_name = "TIME")]
    p99: Option<Time>,
    /// Fail if more probes of your application failed [default: 0, unless --app-rto is set].
    #[arg(long, value_name = "N")]
    app_errors: Option<u64>,
    /// Fail if your application went longer than this without a successful probe.
    #[arg(long, value_name = "TIME")]
    app_rto: Option<Time>,
    /// Fail unless your application recovers while each fault lasts, and stays up. On a local
    /// cluster, faults are prolonged until it has, or --app-rto has passed.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    app_recovery: Option<bool>,
    /// Fail if more of your application's ciphertexts are unreadable without a lost Region, even
    /// under the keys of --accept-unreadable.
    #[arg(long, value_name = "N")]
    app_unreadable: Option<u64>,
}

/// `PART=REGION`.
fn part(text: &str) -> Result<(String, Region), String> {
    let (name, region) = text
        .split_once('=')
        .ok_or_else(|| format!("`{text}` is not PART=REGION"))?;
    Ok((
        name.to_owned(),
        region
            .parse()
            .map_err(|error: kms_types::ParseError| error.to_string())?,
    ))
}

impl RunFlags {
    /// The definition as the flags change it.
    pub(super) fn apply(&self, mut definition: Definition) -> Result<Definition, Error> {
        let mut assigned = self.part.clone();
        if let Some(region) = &self.lost {
            assigned.push((parts::lost(&definition)?, region.clone()));
        }
        assigned.extend(self.promote.clone().map(|it| ("successor".to_owned(), it)));
        for (name, region) in assigned {
            let unknown = || SetupError::NoPart(name.clone());
            let part = parts::named(&mut definition, &name).ok_or_else(unknown)?;
            *part = Part::Named(region);
        }
        // Not an error, because scripts may rely on a later flag overriding an earlier one.
        for (name, region) in &self.part {
            if let Some(Part::Named(used)) = parts::named(&mut definition, name)
                && used != region
            {
                say_err!("warning: another flag overrides --part {name}={region} with {used}");
            }
        }
        if let Some(rotations) = self.rotations
            && !definition.set_rotations(rotations.max(1))
        {
            return Err(SetupError::NoRotations.into());
        }
        if let Some(step) = definition
            .steps()
            .find(|it| matches!(it.step, Step::Run(_)))
            && !(self.allow_commands || self.dry_run)
        {
            return Err(SetupError::CommandsNotAllowed(step.line).into());
        }
        let load = &mut definition.load;
        load.rate = self.rate.unwrap_or(load.rate);
        load.keys = self
            .keys
            .unwrap_or(if self.quick { QUICK_KEYS } else { load.keys });
        let TargetArgs {
            rto,
            rpo,
            detection,
            failed_calls,
            p99,
            app_errors,
            app_rto,
            app_recovery,
            app_unreadable,
        } = self.targets;
        let flags = Targets {
            rto,
            rpo,
            detection,
            failed_calls,
            p99,
            app_errors,
            app_rto,
            app_recovery,
            app_unreadable,
            ..Targets::default()
        };
        definition.targets = definition.targets.or(flags);
        self.apply_application(&mut definition)
            .map_err(SetupError::Application)?;
        definition.has_fixed_timing = self.quick || self.duration.is_some() || self.on.is_some();
        Ok(definition)
    }

    fn apply_application(&self, definition: &mut Definition) -> Result<(), String> {
        let flags = ApplicationPlan {
            command: (!self.command.is_empty()).then(|| shell_words::join(&self.command)),
            ..self.application.clone()
        };
        definition.application = definition.application.clone().or(flags);
        if definition.aws_rules && definition.application.exists() {
            // A service that started in a survivor would never miss what it needs at home.
            definition.application.region = self.lost.clone();
        }
        let fault_ends = definition.steps().filter(|it| it.step.ends_fault()).count() as u64;
        let has_runbook = definition.steps().any(|it| matches!(it.step, Step::Run(_)));
        let plan = &definition.application;
        let targets = &mut definition.targets;
        plan.check()?;
        let has_target = targets.app_errors.is_some() || targets.app_rto.is_some();
        let flags = &self.targets;
        let stop = &definition.stop;
        let needs_application = [
            // A file with `app-recovery`, such as a built-in drill, also runs without one.
            has_target && targets.app_recovery.is_none(),
            flags
                .app_errors
                .or(flags.app_unreadable)
                .or(stop.app_errors)
                .is_some(),
            flags.app_rto.or(stop.app_rto).is_some(),
            flags.app_recovery == Some(true),
        ];
        if self.on.is_some() && (definition.aws_rules || targets.app_unreadable.is_some()) {
            return Err("`aws-rules` and `app-unreadable` need a local cluster".to_owned());
        }
        if self.shape.regions.len() == 1
            && (definition.aws_rules || targets.app_unreadable.is_some())
        {
            return Err("--regions needs a second Region, to which it can fail over".to_owned());
        }
        if needs_application.contains(&true) && !plan.exists() {
            return Err(
                "its targets and stop conditions need --probe, --probe-command or `-- COMMAND`"
                    .to_owned(),
            );
        }
        if definition.aws_rules && !plan.exists() && !has_runbook {
            // Only Meridian's own clients would be tested, which says nothing about AWS.
            return Err(
                "AWS's rules need --probe, --probe-command, `-- COMMAND` or a `run` step"
                    .to_owned(),
            );
        }
        if plan.exists() && !plan.has_probe() && self.on.is_some() {
            return Err("with --on, it needs --probe or --probe-command".to_owned());
        }
        if plan.exists() && !has_target {
            targets.app_errors = Some(0);
        }
        if let Some(hold) = plan.hold {
            if self.quick || self.duration.is_some() || self.on.is_some() {
                return Err("`hold` cannot be used with --quick, --duration or --on".to_owned());
            }
            // Each kind of fault may be held.
            let held_ms = hold.as_ms().saturating_mul(fault_ends + 1);
            let limit = &mut definition.stop.time_limit;
            *limit = Time::from_ms(limit.as_ms().saturating_add(held_ms));
        }
        if !plan.state.is_empty() && (self.use_running || self.on.is_some()) {
            return Err("`state` cannot be protected with --use-running or --on".to_owned());
        }
        Ok(())
    }

    pub(super) fn pace(&self, definition: &Definition) -> f64 {
        match (self.duration, definition.held_ms()) {
            // `--duration` is the length of all `hold` steps together; their proportions stay.
            (Some(seconds), held_ms) if held_ms > 0 => seconds.max(0.0) * 1000.0 / held_ms as f64,
            _ if self.quick => QUICK_PACE,
            _ => 1.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_is_a_name_and_a_region() {
        assert_eq!(
            part("lost=eu-west-1").unwrap(),
            ("lost".to_owned(), "eu-west-1".parse().unwrap())
        );
        assert!(part("lost").is_err() && part("lost=Europe").is_err());
    }
}
