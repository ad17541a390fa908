//! `meridian audit import`: gives a Region the audit records of its former nodes from its backups.

use clap::Args;
use kms_node::backup::{BucketOptions, Location};
use kms_os::{say, table::escape_text, verdict::Checks};
use kms_recovery::audit_import::{self, AuditImport, AuditSource};
use kms_types::Region;
use serde_json::json;

use crate::{failure::Failure, kit::file::KitArgs, operate::target::Target};

/// Flags of `audit import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The Region's backup locations, present or former.
    #[arg(value_name = "DIR|S3", required = true)]
    backups: Vec<Location>,
    #[command(flatten)]
    kit: KitArgs,
    /// The Region [default: that of --admin].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &ImportArgs) -> Result<(), Failure> {
    let kit = args.kit.open()?;
    let access = args.access.open()?;
    let mut leader = access.leader(args.region.as_ref()).await?;
    let status = leader.status(Default::default()).await?;
    let nodes = Vec::from_iter(status.members.into_iter().map(|it| it.cluster));
    let source = |location| AuditSource::new(location, &BucketOptions::default());
    let sources = args.backups.iter().map(source).collect();
    let import = audit_import::run(&kit, access.operator(), &sources, &nodes).await;
    say::answer(args.json, &json!(import), || {
        print_import(&status.region, &import)
    });
    let checks = Checks::default()
        .fail_if(!import.missing.is_empty(), "some audit records are lost")
        .skip_if(
            !import.unchecked.is_empty(),
            "the import is unfinished; repeat this command",
        )
        .fail_if(
            import.logs.is_empty() && import.unchecked.is_empty(),
            "these backups have no audit records of a removed node or an earlier incarnation",
        );
    Ok(checks.conclude()?)
}

pub(crate) fn print_import(region: &str, import: &AuditImport) {
    say!(
        "{region} has imported {} audit logs of lost nodes.",
        import.logs.len()
    );
    for lost in &import.missing {
        say!("  Lost: {}", escape_text(lost));
    }
    for failure in &import.unchecked {
        say!("  Not imported yet: {}", escape_text(failure));
    }
}
