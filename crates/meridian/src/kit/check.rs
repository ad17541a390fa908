//! `meridian kit check`: whether the kit would recover each Region, judged by its public part.

use clap::Args;
use kms_os::{
    say,
    verdict::{Checks, Verdict},
};
use kms_procedures::kit::coverage::{self, KitCoverage};
use serde_json::json;
use std::path::PathBuf;

use crate::{failure::Failure, operate::target::Target};

/// Flags of `kit check`.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// The kit's public part [default: kit.pub in the operator directory].
    #[arg(long, value_name = "FILE")]
    public: Option<PathBuf>,
    /// Accept that a failover needs the key from `region recovery-key` besides the kit.
    #[arg(long)]
    accept_separate_key: bool,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &CheckArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let public = args.public.as_deref();
    let results = coverage::check(&access, public, args.accept_separate_key).await?;
    let word = |result: &KitCoverage| match result.verdict {
        Verdict::Passed => "covered",
        Verdict::Inconclusive => "not checked",
        Verdict::Failed => "not covered",
    };
    let regions = results
        .iter()
        .map(|it| json!({ "region": it.region, "verdict": word(it), "problems": it.problems }));
    let answer = json!({ "regions": Vec::from_iter(regions) });
    say::answer(args.json, &answer, || {
        for result in &results {
            say!("{}: {}", result.region, word(result));
            result.problems.iter().for_each(|it| say!("  {it}"));
        }
    });
    let mut checks = Checks::default();
    for KitCoverage {
        region, verdict, ..
    } in results
    {
        checks = checks
            .fail_if(
                verdict == Verdict::Failed,
                format!("the recovery kit does not cover {region}"),
            )
            .skip_if(
                verdict == Verdict::Inconclusive,
                format!("{region} could not be checked"),
            );
    }
    Ok(checks.conclude()?)
}
