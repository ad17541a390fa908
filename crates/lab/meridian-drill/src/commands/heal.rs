//! `meridian drill heal`: shows and replays the undo files that drills have left behind.

use clap::Args;
use futures::future::join_all;
use kms_admin::confirm::{ConfirmArgs, Cost};
use kms_os::{say, say_err, table::escape_text};
use meridian_local::{
    fault_meter::FaultId, faults, layout::DataDir, probe::Probe, protocol::Action,
};
use serde_json::json;
use std::{
    path::Path,
    time::{Duration, Instant},
};

use crate::{
    definition::Time,
    error::{Error, StepError},
    site_command,
    undo::{LocalUndo, SiteUndo, Undo, UndoDir},
};

const READY_TIMEOUT: Duration = Duration::from_secs(90);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);

/// Flags of `drill heal`.
#[derive(Debug, Args)]
pub struct HealArgs {
    /// Heal only this deployment or local cluster [default: all].
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Show what would be done, and do nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// Print JSON; the plan then goes to standard error.
    #[arg(long)]
    json: bool,
}

impl HealArgs {
    fn tell(&self, line: &str) {
        match self.json {
            true => say_err!("{line}"),
            false => say!("{line}"),
        }
    }
}

/// The repairs that one abandoned drill needs.
struct HealPlan {
    dir: UndoDir,
    undo: Undo,
    faults: Vec<FaultId>,
    lines: Vec<String>,
}

pub(super) async fn heal(args: &HealArgs) -> Result<(), Error> {
    let mut drills = Vec::new();
    let mut failed = 0;
    for path in UndoDir::list()? {
        let is_other = |name: &String| Undo::read(&path).is_ok_and(|it| it.name() != name);
        if args.name.as_ref().is_some_and(is_other) {
            continue;
        }
        let (plan, result) = match HealPlan::of(&path).await {
            Ok(Some(plan)) => {
                let result = plan.carry_out(args).await;
                (
                    Some(plan),
                    result.map(|()| if args.dry_run { "planned" } else { "healed" }),
                )
            }
            Ok(None) if path.exists() => {
                args.tell(&format!(
                    "Skipped `{}`: a drill is still running.",
                    path.display()
                ));
                (None, Ok("running"))
            }
            Ok(None) => continue,
            Err(error) => (None, Err(error)),
        };
        // One drill's failure must not keep another's nodes down.
        let state = result.unwrap_or_else(|error| {
            say_err!("meridian: {}", error.explain());
            failed += 1;
            "failed"
        });
        drills.push(json!({
            "path": path.to_string_lossy(),
            "name": plan.as_ref().map(|it| it.undo.name()),
            "repairs": plan.as_ref().map(|it| &it.lines),
            "state": state,
        }));
    }
    say::answer(args.json, &json!({ "drills": drills }), || {
        match &args.name {
            _ if !drills.is_empty() => {}
            Some(name) => say!("No drill has left faults on `{name}`. Omit the name to see all."),
            None => say!("No drill has left faults behind."),
        }
    });
    (failed == 0).then_some(()).ok_or(Error::NotHealed)
}

/// Points to `heal` if the drill of this undo directory has left faults behind.
pub(super) async fn warn_if_abandoned(path: &Path) {
    match HealPlan::of(path).await {
        Ok(None) => {}
        Ok(Some(plan)) => say_err!(
            "warning: a drill may have left faults on `{}`; `meridian drill heal` shows and ends them",
            escape_text(plan.undo.name())
        ),
        Err(error) => say_err!("warning: {}; see `meridian drill heal`", error.explain()),
    }
}

impl HealPlan {
    /// Returns `None` while a drill runs, or after removing a directory with nothing left to undo.
    async fn of(path: &Path) -> Result<Option<Self>, Error> {
        let (dir, mut undo) = match (UndoDir::claim(path), Undo::read(path)) {
            (Ok(Some(dir)), Ok(undo)) => (dir, undo),
            (Ok(None), _) => return Ok(None),
            // Its drill has just ended.
            _ if !path.exists() => return Ok(None),
            (Err(error), _) | (_, Err(error)) => return Err(error.into()),
        };
        if let Undo::Site(site) = &mut undo {
            for repair in std::mem::take(&mut site.started) {
                // Any response shows that the process runs.
                if Probe::new()
                    .ready(repair.health, PROBE_TIMEOUT)
                    .await
                    .is_none()
                {
                    site.add(repair);
                }
            }
        }
        let mut faults = Vec::new();
        let mut lines = Vec::new();
        match &undo {
            Undo::Site(site) => {
                let commands = site.repairs.iter().map(|it| shell_words::join(&it.command));
                lines.extend(commands.map(|it| format!("$ {it}")));
            }
            Undo::Local(local) if has_running_drill(local, path)? => return Ok(None),
            Undo::Local(local) => {
                let (records, nodes) = local.remaining().await?;
                faults.extend(records.iter().map(|it| it.id));
                lines.extend(records.iter().map(|it| format!("heal {}", it.description)));
                lines.extend(nodes.iter().map(|node| format!("start or resume {node}")));
            }
        }
        if lines.is_empty() {
            dir.remove();
            return Ok(None);
        }
        Ok(Some(Self {
            dir,
            undo,
            faults,
            lines,
        }))
    }

    async fn carry_out(&self, args: &HealArgs) -> Result<(), Error> {
        let name = self.undo.name();
        let place = match &self.undo {
            Undo::Site(site) => site.directory.display(),
            Undo::Local(local) => local.data_dir.display(),
        };
        args.tell(&format!(
            "To undo a drill on `{}`, in `{place}`:",
            escape_text(name)
        ));
        for line in &self.lines {
            args.tell(&format!("  {}", escape_text(line)));
        }
        args.tell(&format!(
            "To discard this instead, delete `{}`.",
            self.dir.path.display()
        ));
        if args.dry_run {
            return Ok(());
        }
        args.confirm.of(&Cost {
            losses: vec![
                "This also ends any of these faults that you have since caused on purpose".into(),
            ],
            name: name.to_owned(),
        })?;
        match &self.undo {
            Undo::Site(site) => self.replay(site).await?,
            Undo::Local(local) => {
                let dir = DataDir::new(&local.data_dir)?;
                // Disks before processes: a node that starts on a full disk ends again.
                for id in &self.faults {
                    faults::heal_one(&dir, *id).await?;
                }
                say_err!("Waiting up to {READY_TIMEOUT:?} for the nodes to serve.");
                faults::start_all(&dir, READY_TIMEOUT).await?;
            }
        }
        self.dir.remove();
        args.tell("Healed. The drill's keys and promotions are left as they are.");
        Ok(())
    }

    async fn replay(&self, site: &SiteUndo) -> Result<(), Error> {
        let limit = Time::from_ms(site.within_ms);
        // A stop command that has outlived its drill would take effect after the start command.
        if self.dir.has_running_command() {
            say_err!("Waiting up to {limit} for a command of the drill that is still running.");
        }
        let until = Instant::now() + limit.duration();
        let is_idle = poll(until, async || !self.dir.has_running_command()).await;
        let mut failed = Vec::new();
        for action in [Action::Resume, Action::Start] {
            let repairs = site.repairs.iter().filter(|it| it.action == action);
            let commands = repairs.clone().map(|it| {
                site_command::run(
                    action,
                    &it.command,
                    &site.directory,
                    limit,
                    self.dir.command_log(action),
                )
            });
            // A command may fail because somebody has started the node already, so probes decide.
            for (repair, result) in repairs.zip(join_all(commands).await) {
                if let Err(error) = result {
                    say_err!("warning: {}", escape_text(&error.explain()));
                    failed.push(&repair.node);
                }
            }
        }
        say_err!("Waiting up to {READY_TIMEOUT:?} for the nodes to serve.");
        let probe = Probe::new();
        let began = Instant::now();
        for repair in &site.repairs {
            let is_hopeless = failed.contains(&&repair.node)
                && probe.ready(repair.health, PROBE_TIMEOUT).await.is_none();
            let within = if is_hopeless {
                PROBE_TIMEOUT
            } else {
                READY_TIMEOUT
            };
            let is_ready = async || probe.ready(repair.health, PROBE_TIMEOUT).await == Some(true);
            if !poll(began + within, is_ready).await {
                let node = repair.node.clone();
                return Err(StepError::NodeNotServing { node, within }.into());
            }
        }
        is_idle.then_some(()).ok_or(Error::CommandStillRunning)
    }
}

/// The faults of a later drill on the same cluster cannot be told from the abandoned ones.
fn has_running_drill(cluster: &LocalUndo, own: &Path) -> Result<bool, Error> {
    Ok(UndoDir::list()?.iter().any(|path| {
        path != own
            && matches!(Undo::read(path), Ok(Undo::Local(it)) if it.supervisor_pid == cluster.supervisor_pid)
            && matches!(UndoDir::claim(path), Ok(None))
    }))
}

async fn poll(until: Instant, condition: impl AsyncFn() -> bool) -> bool {
    while !condition().await {
        if Instant::now() > until {
            return false;
        }
        tokio::time::sleep(POLL).await;
    }
    true
}
