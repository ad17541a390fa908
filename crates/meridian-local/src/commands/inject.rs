//! The commands of `meridian local` that inject a fault.

use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand, error::ErrorKind};
use serde_json::{Value, json};

use crate::{
    commands::flags::OutputArgs,
    error::Error,
    fault::{Fault, FaultRecord},
    fault_spec::{FaultSpec, ResolveError},
    faults,
    node_key::NodeKey,
};

/// A fault command, with the flags that all of them have.
#[derive(Debug)]
pub struct InjectCommand {
    spec: Box<FaultSpec>,
    output: OutputArgs,
}

pub(super) async fn run(InjectCommand { spec, output }: &InjectCommand) -> Result<(), Error> {
    let dir = output.data_dir()?;
    let mut fault = match spec.resolve(&dir).await {
        Ok(fault) => fault,
        Err(ResolveError::Cluster(error)) => return Err(error),
        Err(usage) => clap::Error::raw(ErrorKind::InvalidValue, format!("{usage}\n")).exit(),
    };
    let warnings = match &mut fault {
        Fault::Call(fault) => faults::resolve_keys(&dir, fault).await?,
        _ => Vec::new(),
    };
    let record = faults::inject(&dir, fault, spec.seed()).await?;
    let mut text = record.description.replacen("  ", ": ", 1);
    if record.active {
        text += &format!(" (fault {})", record.id);
    }
    for warning in &warnings {
        text += &format!("\nwarning: {warning}");
    }
    output.print(&text, to_json(spec, &record, &warnings));
    Ok(())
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
        Ok(Self {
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
