//! Decides, without I/O, whether a drill may run on a running local cluster, and lists what it will
//! change there.

#[cfg(test)]
mod tests;

use kms_os::table::escape_text;
use meridian_local::{layout::Cluster, target::Selector};

use crate::{
    definition::{Aim, Call, Condition, Definition, Expect, Place, Step, Written},
    error::SetupError,
    parts,
    wording::counted,
};

/// Returns a sentence for each change, or the reason to refuse the drill.
pub(crate) fn changes(
    definition: &Definition,
    cluster: &Cluster,
    runs: u32,
) -> Result<Vec<String>, SetupError> {
    let parts = parts::resolve(definition, cluster)?;
    let regions = cluster.data_regions().count();
    if definition.aws_rules && regions < 2 {
        let why = "the cluster needs a second data Region, to which it can fail over";
        return Err(SetupError::Application(why.to_owned()));
    }
    let region = |place: &Place| match parts.get(place.as_str()) {
        Some(region) => region.to_string(),
        None => place.to_string(),
    };
    let keys = (definition.load.keys.max(1) + 1 + regions) * runs as usize;
    let mut changes = vec![format!("Creates {keys} keys that only it can use.")];
    for (purpose, command) in definition.application.commands() {
        changes.push(describe_command(&format!("{purpose} command"), command));
    }
    for written in definition.steps() {
        check_step(definition, &written, cluster, &region)?;
        let change = describe(written.step, &region);
        changes.extend(change.filter(|change| !changes.contains(change)));
    }
    let failback = match may_move_keys(definition) {
        true => "moves your primaries and the identity home back, ",
        false => "",
    };
    changes.push(format!(
        "Afterwards it heals its faults, {failback}and schedules the deletion of its own keys."
    ));
    Ok(changes)
}

/// Returns `false` if only the user can have moved one of their keys during the drill.
pub(crate) fn may_move_keys(definition: &Definition) -> bool {
    has_commands(definition) || demoted(definition).next().is_some()
}

/// Returns `false` if only the user can have ended one of their faults during the drill.
pub(crate) fn may_end_faults(definition: &Definition) -> bool {
    let mut steps = definition.steps();
    has_commands(definition) || steps.any(|it| it.step.ends_fault() || is_disturbance(it.step))
}

pub(crate) fn has_commands(definition: &Definition) -> bool {
    definition.application.commands().next().is_some()
        || definition
            .steps()
            .any(|written| matches!(written.step, Step::Run(_)))
}

/// Returns the Regions whose primaries the drill's promotions move.
pub(crate) fn demoted(definition: &Definition) -> impl Iterator<Item = &Place> {
    definition.steps().filter_map(|written| match written.step {
        Step::Promote(promote) => Some(&promote.from),
        _ => None,
    })
}

fn check_step(
    definition: &Definition,
    &Written {
        number, line, step, ..
    }: &Written<'_>,
    cluster: &Cluster,
    region: &impl Fn(&Place) -> String,
) -> Result<(), SetupError> {
    if step.needs_own_cluster() {
        return Err(SetupError::NeedsOwnCluster { number, line });
    }
    let nodes = |place| {
        let name = region(place);
        let plans = cluster.regions.iter();
        let plan = plans.filter(move |plan| plan.name.as_str() == name);
        plan.flat_map(|plan| &plan.nodes).map(|node| node.id)
    };
    for Aim { place, nodes: aim } in step.aims() {
        if let Selector::Id(id) = *aim
            && !nodes(place).any(|node| node == id)
        {
            let node = format!("{}/{id}", region(place));
            return Err(SetupError::UnknownNode { line, node });
        }
    }
    let earlier = definition.steps().take(number - 1).map(|it| it.step);
    // After several faults or a repair, only the run can tell who has a majority.
    let faults = earlier.filter(|step| step.ends_fault() || is_disturbance(step));
    let faults = Vec::from_iter(faults);
    let is_whole = |aim: &Aim| aim.nodes == Selector::All;
    let lost = match faults[..] {
        [Step::Kill(aim) | Step::Stop(aim) | Step::Pause(aim) | Step::Isolate(aim)] => {
            is_whole(aim).then(|| region(&aim.place))
        }
        _ => None,
    };
    let is_split = matches!(faults[..], [Step::Partition(it)] if it.between.iter().all(is_whole));
    let has_spare_vote = cluster.regions.len() > 2;
    let needs_spare_vote = match step {
        Step::Promote(promote) if promote.without_majority => false,
        Step::Promote(promote) if promote.expect == Expect::Refused => {
            if has_spare_vote && lost == Some(region(&promote.from)) {
                return Err(SetupError::KeepsMajority { line });
            }
            false
        }
        Step::Promote(_) | Step::Rotate(_) => lost.is_some() || is_split,
        Step::StopKey(stop) => stop.cut_off.is_some() && stop.bound.is_some(),
        _ => false,
    };
    if needs_spare_vote && !has_spare_vote {
        return Err(SetupError::NoMajority { line });
    }
    if let Step::WaitUntil(wait) = step
        && let (Condition::NewLeader, Some(place)) = (wait.condition, &wait.region)
    {
        // Two nodes can hand leadership over, but one of them alone wins no election.
        let is_handover = matches!(faults.last(), Some(Step::TransferLeader(_)));
        let found = nodes(place).count();
        if found < if is_handover { 2 } else { 3 } {
            let region = region(place);
            return Err(SetupError::TooFewNodes {
                line,
                region,
                found,
            });
        }
    }
    Ok(())
}

fn is_disturbance(step: &Step) -> bool {
    !matches!(step, Step::Promote(_) | Step::Probe(_))
        && describe(step, &Place::to_string).is_some()
}

fn describe(step: &Step, region: &impl Fn(&Place) -> String) -> Option<String> {
    let target = |aim: &Aim| match aim.nodes {
        Selector::All => format!("every node of {}", region(&aim.place)),
        Selector::Leader => format!("the leader of {}", region(&aim.place)),
        Selector::Id(id) => format!("node {id} of {}", region(&aim.place)),
    };
    let targets = Vec::from_iter(step.aims().into_iter().map(target)).join(" and ");
    let regions = match Vec::from_iter(step.places().into_iter().map(region)).join(", ") {
        none if none.is_empty() => "every Region".to_owned(),
        names => names,
    };
    Some(match step {
        Step::Kill(_) => format!("Kills {targets}."),
        Step::Stop(_) => format!("Stops {targets}."),
        Step::Pause(_) => format!("Freezes {targets}."),
        Step::Restart(_) => format!("Restarts {targets}."),
        Step::TransferLeader(_) => format!("Gives {regions} another leader."),
        Step::Isolate(_) => format!("Cuts {targets} off from the other nodes."),
        Step::Partition(_) => format!("Cuts the links between {targets}."),
        Step::Delay(_) | Step::Loss(_) | Step::Rate(_) | Step::SlowReplication(_) => {
            format!("Degrades the links between {targets}.")
        }
        Step::Latency(_) => "Adds latency between Regions.".to_owned(),
        Step::DiskFull(_) | Step::DiskSlow(_) | Step::DiskHang(_) => {
            format!("Fills, slows or hangs the disk of {targets}.")
        }
        Step::FailCalls(_) => format!("Fails or delays requests to {regions}, including yours."),
        Step::EventualConsistency(_) => format!("Hides recent changes in {regions} from clients."),
        Step::Skew(_) => format!("Sets the clock of {targets} wrong."),
        Step::JumpClocks(jump) => format!(
            "Creates one more key, and moves the clocks of {regions} by {}. That Region refuses \
             your requests meanwhile.",
            jump.by.0
        ),
        Step::Run(run) => describe_command("command", &run.command),
        Step::Probe(probe) if probe.call == Call::CreateKey => {
            format!("Creates more keys in {regions}.")
        }
        Step::Promote(promote) if promote.expect == Expect::Done => format!(
            "Promotes {}{}. This moves your primaries there from {}, and the identity home if it \
             is in that Region.",
            region(&promote.to),
            match promote.without_majority {
                true => " without a majority, which can lose changes and leaves an alarm",
                false => "",
            },
            region(&promote.from),
        ),
        Step::RotateUnderFaults(rotate) => format!(
            "Cuts links between Regions at random for {}, and creates more keys if it needs them.",
            counted(rotate.rotations, "rotation")
        ),
        Step::StopKey(stop) if stop.cut_off.is_some() => {
            format!("Stops new keys of its own while {regions} is cut off from the other Regions.")
        }
        Step::StopKey(_) => "Creates one more key, and stops and resumes it.".to_owned(),
        // These observe, end a fault, concern only the drill's keys, or are skipped or refused.
        Step::Hold(_)
        | Step::WaitUntil(_)
        | Step::Check(_)
        | Step::Probe(_)
        | Step::Resume(_)
        | Step::Start(_)
        | Step::DiskFree(_)
        | Step::Heal(_)
        | Step::HealStep(_)
        | Step::RestartApp(_)
        | Step::Promote(_)
        | Step::UpdatePrimary(_)
        | Step::BeginRotations(_)
        | Step::Rotate(_)
        | Step::TryChange(_)
        | Step::Evict(_)
        | Step::Replicate(_)
        | Step::RevokeAccess(_)
        | Step::AdvanceClock(_)
        | Step::ReplaceNode(_)
        | Step::StealNode(_)
        | Step::Snapshot(_)
        | Step::Restore(_)
        | Step::Rebuild(_)
        | Step::LoseAndRestore(_) => return None,
    })
}

fn describe_command(name: &str, command: &str) -> String {
    let command = escape_text(command);
    format!("Runs the {name} `{command}`. Only its faults and promotions are undone.")
}
