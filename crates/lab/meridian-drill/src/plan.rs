//! A drill resolved against a deployment. The same value is printed, confirmed and executed.

#[cfg(test)]
mod tests;

use kms_os::table::escape_text;
use meridian_local::{
    layout::Cluster,
    node_key::NodeKey,
    protocol::Action,
    target::{Selector, Target},
};
use std::fmt::{self, Display};

use crate::{
    definition::{Definition, Step, Time},
    error::{Error, SetupError, StepError},
    parts::{self, Parts},
    site::Site,
};

/// A deployment, the Region of each part, and the commands of each step.
pub struct Plan {
    definition: Definition,
    site: Site,
    parts: Parts,
    pace: f64,
    runs: u32,
    steps: Vec<Vec<NodeCommand>>,
    /// Undoes the faults that remain after the last step.
    cleanup: Vec<NodeCommand>,
}

/// One of the operator's commands, for a numbered node or for a leader that is not known yet.
#[derive(Clone, PartialEq)]
struct NodeCommand {
    action: Action,
    target: Target,
}

impl Plan {
    /// Refuses a definition that does not fit the deployment, or does more than its operator
    /// allows. `pace` multiplies the `hold` steps.
    pub fn new(definition: Definition, site: Site, pace: f64, runs: u32) -> Result<Self, Error> {
        site.check(&definition)?;
        let cluster = site.cluster();
        let parts = parts::resolve(&definition, &cluster)?;
        let mut cleanup = Vec::new();
        let mut steps = Vec::new();
        for written in definition.steps() {
            let commands = plan_step(written.step, &parts, &cluster, &mut cleanup);
            steps.push(commands.map_err(|error| SetupError::NotOnSite {
                number: written.number,
                line: written.line,
                why: error.explain(),
            })?);
        }
        cleanup.sort_by_key(|command| command.action == Action::Start);
        Ok(Self {
            definition,
            site,
            parts,
            pace,
            runs,
            steps,
            cleanup,
        })
    }

    /// The deployment, as its file described it when the plan was made.
    pub fn site(&self) -> &Site {
        &self.site
    }

    /// The Region of each part.
    pub fn parts(&self) -> &Parts {
        &self.parts
    }

    /// Runs the operator's command for each node. Refuses a fault that the plan does not list.
    pub async fn act(&self, action: Action, nodes: &[NodeKey]) -> Result<(), Error> {
        let is_listed = |node: &NodeKey| {
            self.steps.iter().flatten().any(|it| {
                it.action == action
                    && it.target.region == node.region
                    && [Selector::Leader, Selector::Id(node.id)].contains(&it.target.nodes)
            })
        };
        // A drill that ends early must be able to undo its faults at any point.
        let is_repair = matches!(action, Action::Start | Action::Resume);
        match nodes.iter().find(|node| !is_repair && !is_listed(node)) {
            Some(node) => Err(StepError::NotPlanned(node.clone()).into()),
            None => self.site.act(action, nodes).await,
        }
    }

    fn write_commands(&self, f: &mut fmt::Formatter<'_>, commands: &[NodeCommand]) -> fmt::Result {
        for NodeCommand { action, target } in commands {
            let node = match target.nodes {
                Selector::Id(id) => id.to_string(),
                Selector::Leader | Selector::All => "{leader}".to_owned(),
            };
            let words = self.site.command(*action, &target.region, &node);
            let line = shell_words::join(words.unwrap_or_default());
            writeln!(f, "       $ {}", escape_text(&line))?;
        }
        Ok(())
    }
}

/// Returns the commands of a step, and updates `undo`, the commands that end the faults so far.
fn plan_step(
    step: &Step,
    parts: &Parts,
    cluster: &Cluster,
    undo: &mut Vec<NodeCommand>,
) -> Result<Vec<NodeCommand>, Error> {
    use Action::{Kill, Pause, Resume, Start, Stop};
    let (actions, aim): (&[Action], _) = match step {
        Step::Kill(aim) => (&[Kill], aim),
        Step::Stop(aim) => (&[Stop], aim),
        Step::Start(aim) => (&[Start], aim),
        Step::Pause(aim) => (&[Pause], aim),
        Step::Resume(aim) => (&[Resume], aim),
        Step::Restart(aim) => (&[Stop, Start], aim),
        _ => return Ok(Vec::new()),
    };
    let region = parts::find(parts, cluster, &aim.place)?;
    let target = |nodes| Target {
        region: region.clone(),
        nodes,
    };
    let command = |action, nodes| NodeCommand {
        action,
        target: target(nodes),
    };
    let nodes = match aim.nodes {
        Selector::Leader => vec![Selector::Leader],
        nodes => {
            let found = target(nodes).resolve(cluster, None);
            let found = found.map_err(|_| StepError::NoNode(aim.clone()))?;
            found.iter().map(|node| Selector::Id(node.id)).collect()
        }
    };
    let is_numbered = matches!(aim.nodes, Selector::Id(_));
    let is_aimed_at = |it: &NodeCommand| {
        it.target.region == region && (!is_numbered || it.target.nodes == aim.nodes)
    };
    if let &[action @ (Start | Resume)] = actions {
        let repairs =
            Vec::from_iter(undo.extract_if(.., |it| it.action == action && is_aimed_at(it)));
        let state = if action == Start { "down" } else { "frozen" };
        return match repairs.is_empty() {
            false => Ok(repairs),
            // Only the run can tell whether the former leader has this number.
            true if undo.contains(&command(action, Selector::Leader)) => {
                Ok(vec![command(action, aim.nodes)])
            }
            true => Err(StepError::NothingToMend { region, state }.into()),
        };
    }
    // A node's new fault replaces its earlier one, except that a pause leaves a stopped node
    // stopped. A leader has no earlier fault.
    if !aim.is_leader() {
        undo.retain(|it| !is_aimed_at(it) || actions == [Pause] && it.action == Start);
    }
    let mut commands = Vec::new();
    for node in nodes {
        commands.extend(actions.iter().map(|action| command(*action, node)));
        match actions {
            [Kill | Stop] => undo.push(command(Start, node)),
            [Pause] if aim.is_leader() || !undo.contains(&command(Start, node)) => {
                undo.push(command(Resume, node));
            }
            _ => {}
        }
    }
    Ok(commands)
}

impl Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Definition {
            name, load, stop, ..
        } = &self.definition;
        let regions = self.site.clients().len();
        writeln!(f, "{name} on `{}`", self.site.name())?;
        for (part, region) in &self.parts {
            writeln!(f, "  {part} is {region}")?;
        }
        if self.runs != 1 {
            writeln!(f, "All of the following is done {} times.", self.runs)?;
        }
        let keys = load.keys.max(1) + 1 + regions;
        writeln!(
            f,
            "First {keys} keys are created. From then on clients use them in {regions} Regions, \
             {} times a second in each.",
            load.rate
        )?;
        for (purpose, command) in self.definition.application.commands() {
            writeln!(f, "The {purpose} command is: {}", escape_text(command))?;
        }
        for (written, commands) in self.definition.steps().zip(&self.steps) {
            write!(f, "{:>3}. {}", written.number, written.text)?;
            match written.step {
                Step::Hold(time) if self.pace != 1.0 => {
                    let scaled = Time::from_ms((time.as_ms() as f64 * self.pace) as u64);
                    writeln!(f, ", scaled to {scaled}")?;
                }
                Step::RevokeAccess(_) => writeln!(f, ", skipped on a deployment")?,
                _ => writeln!(f)?,
            }
            self.write_commands(f, commands)?;
        }
        if !self.cleanup.is_empty() {
            writeln!(f, "After the last step:")?;
            self.write_commands(f, &self.cleanup)?;
        }
        let mut commands = self.steps.iter().flatten();
        if commands.any(|it| it.target.nodes == Selector::Leader) {
            writeln!(
                f,
                "{{leader}} is the node that leads when the fault begins. A node is started only \
                 if it is down, and resumed only if it is paused."
            )?;
        }
        write!(f, "The steps end early after {}, ", stop.time_limit)?;
        if stop.undecryptable {
            write!(f, "when a ciphertext does not decrypt, ")?;
        }
        if stop.missing_change {
            write!(f, "when an acknowledged change is missing, ")?;
        }
        if let Some(limit) = stop.failed_calls {
            write!(f, "when {limit} operations have failed, ")?;
        }
        if let Some(limit) = stop.app_errors {
            write!(f, "when {limit} probes of the application have failed, ")?;
        }
        if let Some(limit) = stop.app_rto {
            write!(f, "when the application has been down for {limit}, ")?;
        }
        write!(
            f,
            "and with Ctrl-C.\nIn every case, machines that the drill has stopped are started \
             again, and its keys are scheduled for deletion. No other key is changed"
        )
    }
}
