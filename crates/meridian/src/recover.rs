//! `meridian recover`: one command for a lost majority, a lost Region or a lost deployment
//! (docs/operate/recovery.md).
//!
//! ```text
//!   survey ──► choose ──► plan ──► (confirmation) ──► write ──► (nodes start) ──► verify
//! ```

mod args;
mod choose;
mod disk;
mod findings;
mod journal;
mod plan;
mod rehearsal;
mod survey;
mod verify;
mod write;

pub(crate) use args::{EXAMPLES, RecoverArgs};

use kms_admin::confirm::{ConfirmArgs, Cost};
use kms_os::{say, table::escape_text};
use serde_json::{Value, json};
use std::{path::Path, time::Duration};

use crate::{failure::Failure, kit::keys::Kit, recovery_error::RecoveryError};
use journal::{Journal, OutputDir};
use plan::Plan;

/// Marks an output directory whose nodes have run, and so must not be installed again.
const VERIFIED: &str = "verified";
const RECHECK_LIMIT: Duration = Duration::from_secs(15);

pub(crate) async fn run(args: RecoverArgs) -> Result<(), Failure> {
    let mut kit = args.kit.open()?;
    if args.rehearse {
        return rehearsal::run(&args, kit).await;
    }
    let earlier = args.output.as_deref().map(|dir| Journal::read(dir, &args));
    if let Some((dir, journal)) = args.output.as_ref().zip(earlier.transpose()?.flatten()) {
        if dir.join(VERIFIED).exists() {
            kms_os::say_err!(
                "This recovery has finished, and is only checked. A new one needs another --output."
            );
            return check(&args, &kit, dir, &journal, RECHECK_LIMIT).await;
        }
        kms_os::say_err!(
            "Continuing the recovery of {}. A new one needs another --output.",
            journal.written_at
        );
        OutputDir::lock(dir)?.publish()?;
        return finish(&args, &kit, dir, &journal).await;
    }
    let survey = survey::run(&args, &kit).await?;
    let mut plan = Plan::new(&args, &mut kit, survey)?;
    if !args.json {
        plan.print();
    }
    let dir = confirm(&args, &plan)
        .inspect_err(|_| answer(&args, &plan.as_json(), "planned", None, &[]))?;
    let journal = write::run(
        &OutputDir::lock(dir)?,
        &kit,
        &kit.order_authority()?,
        &mut plan,
    )
    .await?;
    drop(plan);
    finish(&args, &kit, dir, &journal).await
}

/// Returns the output directory, once the plan and any unsafe step are confirmed.
fn confirm<'a>(args: &'a RecoverArgs, plan: &Plan) -> Result<&'a Path, Failure> {
    let current = plan.id();
    if let Some(alone) = plan
        .decides_alone()
        .filter(|it| args.unsafe_in.as_ref() != Some(it))
    {
        return Err(RecoveryError::NeedsUnsafe(alone.clone()).into());
    }
    let dir = args
        .output
        .as_deref()
        .ok_or_else(|| RecoveryError::NeedsOutput(current.clone()))?;
    match args.confirm.clone() {
        Some(confirmed) if confirmed.eq_ignore_ascii_case(&current) => {}
        Some(confirmed) => return Err(RecoveryError::PlanChanged { confirmed, current }.into()),
        None => {
            let losses = vec!["the old nodes of the lost Regions must never run again".into()];
            ConfirmArgs::default().of(&Cost {
                losses,
                name: current,
            })?;
        }
    }
    Ok(dir)
}

async fn finish(
    args: &RecoverArgs,
    kit: &Kit,
    dir: &Path,
    journal: &Journal,
) -> Result<(), Failure> {
    kms_os::say_err!(
        "Copy each directory to its host, and run `meridian server --config DIR/meridian.toml`:"
    );
    for (name, address) in journal.nodes() {
        kms_os::say_err!("  {}  to {address}", dir.join(name).display());
    }
    if args.no_wait {
        answer(args, &journal.plan, "written", None, &[]);
        kms_os::say_err!(
            "Nothing is verified yet. When the nodes run, repeat the command without --no-wait."
        );
        return Ok(());
    }
    check(args, kit, dir, journal, Duration::MAX).await
}

async fn check(
    args: &RecoverArgs,
    kit: &Kit,
    dir: &Path,
    journal: &Journal,
    limit: Duration,
) -> Result<(), Failure> {
    let limit = limit.min(Duration::from_millis(args.timeout.as_ms()));
    let problems = verify::run(kit, journal, limit, verify::PROGRESS_EVERY).await?;
    if !problems.is_empty() {
        answer(args, &journal.plan, "not verified", None, &[]);
        return Err(RecoveryError::NotVerified(problems).into());
    }
    kms_os::file::replace_private(&dir.join(VERIFIED), &[])?;
    let warnings = verify::backup_warnings(kit, journal).await?;
    answer(
        args,
        &journal.plan,
        "verified",
        Some(journal.ciphertext_count()),
        &warnings,
    );
    if !args.json {
        say!("Recovered. {}", verify::summary(journal));
        say!(
            "Use `{}` as your operator directory.",
            dir.join("operator").display()
        );
        say!(
            "The node directories in `{}` hold unsealed keys. Keep any that a node runs from, and \
             delete those that you have copied to their hosts.",
            dir.display()
        );
        say!("Never start the old nodes.");
    }
    for warning in &warnings {
        kms_os::say_err!("\nWARNING: {}", escape_text(warning));
    }
    if !warnings.is_empty() {
        kms_os::say_err!("New keys and changes are at risk until `meridian kit check` passes.");
    }
    Ok(())
}

fn answer(
    args: &RecoverArgs,
    plan: &Value,
    status: &str,
    decrypted: Option<usize>,
    warnings: &[String],
) {
    let answer = json!({
        "status": status,
        "plan": plan,
        "output": args.output,
        "decrypted": decrypted,
        "warnings": warnings,
    });
    say::answer(args.json, &answer, || {});
}
