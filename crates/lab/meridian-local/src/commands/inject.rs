//! The commands of `meridian local` that inject a fault.

use clap::{
    Arg, ArgMatches, Args, Command, FromArgMatches, Subcommand, error::ErrorKind, value_parser,
};
use serde_json::{Value, json};
use std::time::Duration;

use crate::{
    commands::flags::{CommandOutput, OutputArgs},
    error::Error,
    fault::{Action, Fault, FaultRecord},
    fault_spec::{FaultSpec, ResolveError},
    faults,
    node_key::NodeKey,
};

/// A fault command, with the flags that all of them have.
#[derive(Debug)]
pub struct InjectCommand {
    spec: Box<FaultSpec>,
    output: OutputArgs,
    wait: Option<Duration>,
}

pub(super) async fn run(command: &InjectCommand) -> Result<CommandOutput, Error> {
    let InjectCommand { spec, output, wait } = command;
    let dir = output.data_dir()?;
    let mut fault = match spec.resolve(&dir).await {
        Ok(fault) => fault,
        Err(ResolveError::Cluster(error)) => return Err(error),
        Err(ResolveError::Usage(why)) => return Err(Error::Usage(why)),
    };
    let warnings = match &mut fault {
        Fault::Call(fault) => faults::resolve_keys(&dir, fault).await?,
        _ => Vec::new(),
    };
    let record = faults::inject(&dir, fault, spec.seed()).await?;
    if let (Some(wait), Fault::Process { nodes, .. }) = (wait, &record.fault) {
        faults::await_serving(&dir, nodes, *wait).await?;
    }
    if let Fault::Process { action, nodes } = &record.fault
        && *action == Action::Start
    {
        faults::await_start(&dir, nodes).await?;
    }
    let mut text = record.description.replacen("  ", ": ", 1);
    if record.active {
        text += &format!(" (fault {})", record.id);
    }
    for warning in &warnings {
        text += &format!("\nwarning: {warning}");
    }
    Ok(output.reply(&text, to_json(spec, &record, &warnings)))
}

/// Returns the fault with its targets as text, which is how these commands have always printed it.
fn to_json(spec: &FaultSpec, record: &FaultRecord, warnings: &[String]) -> Value {
    let names = |nodes: &[NodeKey]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>();
    let targets = match spec {
        FaultSpec::Isolate(it) => json!({ "isolated": it.target.to_string() }),
        FaultSpec::Partition(link)
        | FaultSpec::Delay { link, .. }
        | FaultSpec::Loss { link, .. }
        | FaultSpec::Rate { link, .. }
        | FaultSpec::SlowReplication { link, .. } => {
            json!({ "from": link.from.to_string(), "to": link.to.to_string() })
        }
        _ => Value::Null,
    };
    let [effect, details] = match &record.fault {
        Fault::Process {
            action: action @ Action::Start,
            nodes,
        } => [
            json!({ "action": action }),
            json!({ "nodes": names(nodes), "warnings": warnings }),
        ],
        Fault::Process { action, nodes } => [
            json!({ "action": action }),
            json!({ "nodes": names(nodes) }),
        ],
        Fault::Node { fault, nodes } => [json!(fault), json!({ "nodes": names(nodes) })],
        Fault::Link { fault, way, .. } => [json!(fault), json!({ "way": way })],
        Fault::Call(fault) => [json!(fault), json!({ "warnings": warnings })],
    };
    let identity = record
        .active
        .then(|| json!({ "id": record.id, "seed": record.seed }));
    let parts = [identity.unwrap_or_default(), effect, targets, details];
    Value::Object(
        parts
            .iter()
            .filter_map(Value::as_object)
            .flat_map(Clone::clone)
            .collect(),
    )
}

impl FromArgMatches for InjectCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let (_, inner) = matches
            .subcommand()
            .ok_or(clap::Error::new(ErrorKind::MissingSubcommand))?;
        let wait_s = inner.try_get_one::<u32>("wait").ok().flatten();
        Ok(Self {
            wait: wait_s.map(|it| Duration::from_secs((*it).into())),
            spec: FromArgMatches::from_arg_matches(matches)?,
            output: OutputArgs::from_arg_matches(inner)?,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl Subcommand for InjectCommand {
    fn augment_subcommands(command: Command) -> Command {
        let faults = FaultSpec::augment_subcommands(Command::new(""));
        command.subcommands(faults.get_subcommands().map(|fault| {
            let about = fault.get_about().cloned().unwrap_or_default();
            OutputArgs::augment_args(fault.clone())
                .args((fault.get_name() == "start").then(wait_flag))
                .about(about)
                .display_order(None)
        }))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        FaultSpec::has_subcommand(name)
    }
}

/// It is no part of the fault, so drills and the control API do not have it.
fn wait_flag() -> Arg {
    Arg::new("wait")
        .long("wait")
        .value_name("SECONDS")
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("60")
        .value_parser(value_parser!(u32))
        .help("Return only when the nodes serve, and fail after this time [default: 60]")
}
