//! `meridian secrets`, and the same list at the end of `kit replace` and `region rekey`.

use clap::Args;
use kms_admin::confirm::ConfirmArgs;
use kms_os::{say, table::escape_text, verdict::Checks};
use kms_procedures::{
    delivery::credential,
    thefts::{self, Exposures},
};
use kms_types::Region;
use serde_json::{Value, json};
use std::path::PathBuf;

use super::{notify, print_steps, target::Target};
use crate::{failure::Failure, kit::file::KitOpenerArgs};

pub(crate) const EXAMPLES: &str = "Examples:
  meridian secrets
  meridian secrets --acknowledge old-data --acknowledge thief-changes
  meridian secrets --replace AKIAIOSFODNN7EXAMPLE --kit recovery.kit

`meridian theft` and `--stolen` report a theft. This command then fails until each secret is
replaced or acknowledged.";

#[derive(Debug, Args)]
pub(crate) struct SecretsArgs {
    /// End the alarm about a kind of secret, or one id, that you have dealt with or accept. May be
    /// repeated.
    #[arg(long, value_name = "NAME")]
    acknowledge: Vec<String>,
    /// Report the theft of the recovery kit. All present secrets that it exposes count as stolen.
    #[arg(long, conflicts_with_all = ["acknowledge", "stolen_node"])]
    stolen_kit: bool,
    /// Like --stolen-kit, for a node of this Region.
    #[arg(long, value_name = "REGION", conflicts_with = "acknowledge")]
    stolen_node: Option<Region>,
    /// Give the root or service with this access key id a new secret, and write that to
    /// `credentials` in the operator directory.
    #[arg(long, value_name = "ID", requires = "kit", conflicts_with_all = ["acknowledge", "stolen_kit", "stolen_node"])]
    replace: Option<String>,
    /// The recovery kit, for --replace.
    #[arg(long, value_name = "FILE", requires = "replace")]
    kit: Option<PathBuf>,
    #[command(flatten)]
    opener: KitOpenerArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: SecretsArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    if let Some((id, kit)) = args.replace.as_ref().zip(args.kit.as_ref()) {
        let report =
            credential::replace(&access, &args.opener.open(kit)?, id, &args.confirm).await?;
        return print_steps(&report, args.json);
    }
    let exposures = match (&args.stolen_node, &args.acknowledge[..]) {
        (Some(region), _) => thefts::report_node(&access, region, notify).await?,
        _ if args.stolen_kit => thefts::report_kit(&access, notify).await,
        (None, []) => Exposures::recorded(&access).await,
        (None, names) => thefts::acknowledge(&access, names).await?,
    };
    say::answer(args.json, &as_json(&exposures), || print(&exposures));
    let checks = Checks::default()
        .fail_if(
            args.acknowledge.is_empty() && !exposures.is_empty(),
            "stolen secrets still work",
        )
        .skip_if(
            !exposures.unchecked.is_empty(),
            "not everything could be checked",
        );
    Ok(checks.conclude()?)
}

pub(crate) fn as_json(exposures: &Exposures) -> Value {
    let exposed = exposures.by_kind().map(|(entry, ids, regions)| {
        json!({
                "kind": entry.name,
                "ids": ids,
                "regions": regions,
                "replacement": entry.replacement,
                "needs_acknowledgement": entry.needs_acknowledgement(),
        })
    });
    json!({ "exposed": Vec::from_iter(exposed), "unchecked": exposures.unchecked })
}

pub(crate) fn print(exposures: &Exposures) {
    match (exposures.is_empty(), exposures.is_assumed) {
        (false, true) => say!("If it was stolen, these still work, and raise no alarm:"),
        (false, false) => say!("These stolen secrets still work. Replace them in this order:"),
        (true, _) if exposures.unchecked.is_empty() => say!("No reported theft is open."),
        (true, _) => {}
    }
    for (entry, ids, regions) in exposures.by_kind() {
        say!(
            "\n{} ({})\n  Risk: {}.",
            entry.name,
            regions.join(", "),
            entry.allows
        );
        ids.iter().for_each(|it| say!("    {}", escape_text(it)));
        say!("  {}", entry.replacement);
        if entry.needs_acknowledgement() && !exposures.is_assumed {
            say!(
                "  Then run `meridian secrets --acknowledge {}`.",
                entry.name
            );
        }
    }
    for why in &exposures.unchecked {
        say!("Could not check {}.", escape_text(why));
    }
}
