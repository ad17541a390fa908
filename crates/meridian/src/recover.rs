//! `meridian recover`: one command for a lost majority, a lost Region or a lost deployment
//! (docs/operate/recovery.md).

mod args;
mod restrictions;

pub(crate) use args::{CarryArgs, EXAMPLES, RecoverArgs};
pub(crate) use restrictions::RestrictionArgs;

use kms_admin::{
    confirm::{ConfirmArgs, Cost},
    pins::PinStore,
};
use kms_os::{say, system::now, table::escape_text, verdict::Checks};
use kms_procedures::{delivery::saved::SavedSecrets, kit::Kit};
use kms_recovery::{
    RecoveryError,
    audit_import::AuditImport,
    directories, disk,
    journal::{Journal, OutputDir},
    plan::Plan,
    rehearsal::{self, Rehearsal},
    survey,
    verify::{self, Verification},
    write,
};
use kms_types::Region;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use crate::{
    failure::Failure, kit::file::offline_trust, migrate, operate::audit::print_import, server,
};

/// Marks an output directory whose nodes have run, and so must not be installed again.
const VERIFIED: &str = "verified";
const RECHECK_LIMIT: Duration = Duration::from_secs(15);

/// What is known once the recovered nodes run.
#[derive(Clone, Copy)]
struct Checked<'a> {
    decrypted: usize,
    serves_clients: bool,
    imports: &'a BTreeMap<Region, AuditImport>,
}

pub(crate) async fn run(args: RecoverArgs) -> Result<(), Failure> {
    let mut kit = args.kit.open()?;
    if args.rehearse {
        return rehearse(&args, kit).await;
    }
    let earlier = args
        .output
        .as_deref()
        .map(|dir| Journal::read(dir, &args.request()));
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
    let seal = args.restrictions.seal()?;
    let mut plan = plan(&args, &kit).await?;
    if !args.json {
        say!("{}", plan.text(now()));
    }
    let dir = confirm(&args, &plan)
        .inspect_err(|_| answer(&args, &plan.as_json(), "planned", None, &[]))?;
    let journal = write::run(&OutputDir::lock(dir)?, &mut kit, &mut plan, seal.as_ref()).await?;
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
    plan.check_restrictions()?;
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
    // `node prepare` needs the keys that were delivered to the surviving Regions.
    let is_kept = |region: &str| {
        journal
            .nodes()
            .all(|it| !it.0.starts_with(&format!("{region}-node-")))
    };
    if let Some(earlier) = offline_trust().operator_dir
        && let Err(error) = SavedSecrets::copy(kit, &earlier, &dir.join("operator"), is_kept)
    {
        let why = kms_os::error::explain(&error);
        kms_os::say_err!("warning: the saved keys are not carried over: {why}");
    }
    kms_os::say_err!(
        "Copy each directory to its host, and run `meridian server --config DIR/meridian.toml`:"
    );
    for (name, address) in journal.nodes() {
        kms_os::say_err!("  {}  to {address}", dir.join(name).display());
    }
    if args.restrictions.seals() {
        kms_os::say_err!(
            "The root keys are sealed. Start the nodes with their passphrase or tokens, or run \
             `meridian root-key unlock --operator {} --in REGION` for each. Any shares are in \
             `REGION-shares`: give each to another person.",
            dir.join("operator").display()
        );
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
    let pins = PinStore::beside(&dir.join("operator/operator.pem"))?;
    let Verification {
        problems,
        unchecked,
    } = verify::run(kit, journal, pins, limit, verify::PROGRESS_EVERY).await?;
    if !problems.is_empty() {
        answer(args, &journal.plan, "not verified", None, &[]);
        return Err(RecoveryError::NotVerified(problems).into());
    }
    kms_os::file::replace_private(&dir.join(VERIFIED), &[])?;
    kms_os::say_err!("The nodes have their keys. Importing the audit records.");
    let imports = journal.import_audit(kit).await?;
    let of_backups = verify::backup_warnings(kit, journal).await?;
    let of_clocks = verify::confirm_clocks(kit, journal).await?;
    let bundle = dir.join("operator/api-ca.pem");
    let lacks_bundle = journal.has_new_api_authority && !verify::clients_trust(&bundle);
    let of_bundle = lacks_bundle.then(|| {
        format!(
            "clients reject the new hosts until you give them `{}`",
            bundle.display()
        )
    });
    let warnings = [
        &unchecked,
        of_bundle.as_slice(),
        &of_clocks.texts,
        &of_backups.texts,
    ]
    .concat();
    answer(
        args,
        &journal.plan,
        "verified",
        Some(Checked {
            decrypted: journal.ciphertext_count(),
            serves_clients: unchecked.is_empty() && of_bundle.is_none(),
            imports: &imports,
        }),
        &warnings,
    );
    if !args.json {
        say!(
            "{}",
            match unchecked.is_empty() {
                true if of_bundle.is_some() => "Recovered, but clients need a new CA bundle.",
                true if journal.needs_certificates() => {
                    "Recovered. Data nodes with `client_ca` demand a certificate, and any others \
                     have served a signed request."
                }
                true => "Recovered. Each data node has served a signed request to its API.",
                false => "The nodes have their keys, but clients may NOT be able to use them.",
            }
        );
        say!("{}", verify::summary(journal));
        for (region, import) in &imports {
            print_import(region.as_str(), import);
        }
        say!(
            "Use `{}` as your operator directory.",
            dir.join("operator").display()
        );
        say!(
            "The node directories in `{}` hold secret keys. Keep any that a node runs from, and \
             delete those that you have copied to their hosts.",
            dir.display()
        );
        say!(
            "Never start the old nodes. The plan is in `{}`.",
            dir.join("recovery.json").display()
        );
        journal.reminders().iter().for_each(|it| say!("{it}"));
    }
    for warning in &warnings {
        kms_os::say_err!("\nWARNING: {}", escape_text(warning));
    }
    if !unchecked.is_empty() {
        kms_os::say_err!(
            "Check the API certificates and ports, and repeat this command. For certificates of \
             your own authority, set AWS_CA_BUNDLE."
        );
    }
    if !of_backups.texts.is_empty() {
        kms_os::say_err!("New keys and changes are at risk until `meridian kit check` passes.");
    }
    let checks = Checks::default()
        .fail_if(
            of_backups.has_failure,
            "the Regions serve, but a backup fails; repair its location, and repeat this command",
        )
        .fail_if(
            of_clocks.has_failure,
            "the Regions serve, but their time waits; confirm it, and repeat this command",
        )
        .skip_if(
            !unchecked.is_empty(),
            "no client's request is known to succeed",
        )
        .skip_if(
            of_clocks.is_partial || of_backups.is_partial,
            "not every Region's time and backup could be checked; repeat this command",
        )
        .skip_if(
            imports.values().any(|it| !it.unchecked.is_empty()),
            "the import of audit records is unfinished; repeat this command",
        )
        .skip_if(
            lacks_bundle,
            "clients need the new CA bundle; then repeat this command with it in AWS_CA_BUNDLE",
        );
    Ok(checks.conclude()?)
}

fn answer(
    args: &RecoverArgs,
    plan: &Value,
    status: &str,
    checked: Option<Checked>,
    warnings: &[String],
) {
    let answer = json!({
        "status": status,
        "plan": plan,
        "output": args.output,
        "decrypted": checked.map(|it| it.decrypted),
        "serves_clients": checked.map(|it| it.serves_clients),
        "audit": checked.map(|it| it.imports),
        "warnings": warnings,
    });
    say::answer(args.json, &answer, || {});
}

async fn plan(args: &RecoverArgs, kit: &Kit) -> Result<Plan, Failure> {
    let mut disks = Vec::new();
    for named in &args.disks {
        let path = directories::config_in(named);
        let config = server::read_config(&path, &Default::default()).map_err(Failure::Server)?;
        let other = config.other_root_key();
        let config = config.with_delivered_files();
        migrate::refuse_legacy_node(&disk::locate(&path, &config)?)?;
        let read = |root_key: Option<&_>| {
            let root_key = root_key.map(|it| args.root_key.open_configured(it));
            Ok::<_, Failure>(disk::read(named, &config, root_key.transpose()?)?)
        };
        let with_other = || read(Some(other.as_ref()?)).ok();
        disks.push(read(config.root_key.as_ref()).or_else(|error| with_other().ok_or(error))?);
    }
    let request = args.request();
    let survey = survey::run(&request, kit, disks).await?;
    let warnings = survey.warnings.clone();
    let plan = Plan::new(&request, kit, &kit.order_authority()?, survey);
    Ok(plan.inspect_err(|_| {
        warnings
            .iter()
            .for_each(|it| kms_os::say_err!("WARNING: {it}."))
    })?)
}

async fn rehearse(args: &RecoverArgs, kit: Kit) -> Result<(), Failure> {
    let began = Instant::now();
    let plan = plan(args, &kit).await?;
    let read = began.elapsed();
    let limit = Duration::from_millis(args.timeout.as_ms());
    let show = |plan: &Plan| {
        if !args.json {
            say!("{}", plan.text(now()));
        }
    };
    let Rehearsal {
        journal,
        problems,
        warnings,
        write,
        start,
    } = rehearsal::run(&args.request(), kit, plan, limit, show).await?;
    for warning in &warnings {
        kms_os::say_err!("WARNING: {warning}");
    }

    let [read, write, start, total] =
        [read, write, start, read + write + start].map(|it| it.as_secs_f64());
    let answer = json!({
        "status": if problems.is_empty() { "verified" } else { "not verified" },
        "plan": journal.plan,
        "decrypted": problems.is_empty().then(|| journal.ciphertext_count()),
        "warnings": warnings,
        "seconds": { "read": read, "write": write, "start": start, "total": total },
    });
    say::answer(args.json, &answer, || {
        if problems.is_empty() {
            say!(
                "Rehearsed in {total:.1} s: {read:.1} s to read, {write:.1} s to write, {start:.1} s to start and check."
            );
            say!("{}", verify::summary(&journal));
            say!("The rehearsal passed.");
        }
    });
    match problems.is_empty() {
        true => Ok(()),
        false => Err(RecoveryError::RehearsalFailed(problems).into()),
    }
}
