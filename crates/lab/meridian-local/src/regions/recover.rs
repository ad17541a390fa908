//! Brings a lost Region of a local cluster back with `meridian recover`.

use kms_os::{
    error::{cannot_create, damaged},
    file::{private_dir, read_to_string},
};
use kms_procedures::kit::{create::from_key_files, file::KitSeal};
use kms_types::{Incarnation, Region};
use meridian_runner::own_program;
use serde::Deserialize;
use std::{
    ffi::OsString,
    fs,
    path::Path,
    process::{Output, Stdio},
    time::{Duration, Instant},
};
use tokio::process::Command;

use super::{recovery::Source, takes_part};
use crate::{
    control,
    error::{Error, RegionError, RequestError, io_error},
    layout::{Came, DataDir, RegionPlan},
    node_key::NodeKey,
    protocol::Request,
};

#[derive(Deserialize)]
struct Planned {
    plan: PlanId,
}

#[derive(Deserialize)]
struct PlanId {
    id: String,
}

#[derive(Deserialize)]
struct WrittenConfig {
    voter: Vec<WrittenVoter>,
}

#[derive(Deserialize)]
struct WrittenVoter {
    name: Region,
    incarnation: Incarnation,
    verifying_key: String,
}

/// Makes a kit, confirms the plan, starts the recovered nodes, and has the command verify them.
pub async fn recover(
    dir: &DataDir,
    lost: RegionPlan,
    source: &Source,
    wait: Duration,
) -> Result<RegionPlan, Error> {
    let until = Instant::now() + wait;
    let region = lost.name.clone();
    let work = dir
        .region(&region)
        .join(format!("recovery-{}", lost.incarnation));
    private_dir(&work)?;
    let kit = work.join("recovery.kit");
    let output = work.join("output");
    let flag = |name: &str, path: &Path| [OsString::from(name), path.into()];
    let keys = from_key_files(Some(&dir.pki()), &[dir.recovery_key()])?;
    KitSeal::CLEAR.write(&keys.kit, &kit)?;

    let mut command: Vec<OsString> = ["recover", "--json", "--lost", region.as_str()]
        .map(Into::into)
        .into();
    command.extend([flag("--kit", &kit), flag("--output", &output)].concat());
    match source {
        Source::Backup(path) => command.push(path.into()),
        Source::Disk(aside) => {
            rename(aside, &aside.with_file_name("data"))?;
            command.extend(flag("--disk", aside.parent().unwrap_or(aside)));
        }
    }
    // Without a confirmation, the command prints its plan and fails.
    let planned = spawn(&dir.api_ca(), &command, &[]).await?;
    if planned.stdout.is_empty() {
        return Err(failure(&region, &planned));
    }
    let Planned { plan } = serde_json::from_slice(&planned.stdout).map_err(damaged(&output))?;
    let confirm = ["--confirm", &plan.id, "--no-wait"];
    run(&dir.api_ca(), &region, &command, &confirm).await?;

    let plan = install(dir, lost, &output)?;
    control::request(dir, &Request::SetRegion { plan: plan.clone() }).await?;
    // The nodes serve with the cluster's API certificate, but the command may have made a new
    // authority, and then asks that clients trust it.
    let mut trusted = String::new();
    for path in [dir.api_ca(), output.join("operator/api-ca.pem")] {
        trusted += &read_to_string(&path).map_err(io_error("read", &path))?;
    }
    let bundle = work.join("bundle.pem");
    fs::write(&bundle, trusted).map_err(io_error("write", &bundle))?;
    run(
        &bundle,
        &region,
        &command,
        &["--timeout", &format!("{}s", wait.as_secs().max(1))],
    )
    .await?;
    takes_part(dir, &plan, until).await?;
    fs::remove_dir_all(&work).map_err(io_error("remove", &work))?;
    Ok(plan)
}

/// Moves the new data and keys into the cluster, which writes its own configurations.
fn install(dir: &DataDir, mut plan: RegionPlan, output: &Path) -> Result<RegionPlan, Error> {
    let region = &plan.name;
    for node in &plan.nodes {
        let new = output.join(format!("{region}-node-{}", node.id));
        let home = dir.node(&NodeKey::new(region, node.id));
        // The recovery has pinned these keys.
        for name in ["node.key", "node.pem"] {
            rename(&new.join(name), &home.join(name))?;
        }
        let data = home.join("data");
        if data.exists() {
            rename(&data, &new.join("data.old"))?;
        }
        rename(&new.join("data"), &data)?;
        rename(&new.join("root.key"), &dir.root_key(region))?;
        rename(&new.join("signing.key"), &dir.signing_key(region))?;
        let path = new.join("meridian.toml");
        let text = read_to_string(&path).map_err(io_error("read", &path))?;
        let config: WrittenConfig =
            kms_config::parse_toml(&text).map_err(cannot_create("the Region"))?;
        let own = config.voter.into_iter().find(|voter| voter.name == *region);
        let own = own.ok_or_else(|| RequestError::NoRegion(region.clone()))?;
        plan.incarnation = own.incarnation;
        plan.verifying_key = own.verifying_key;
    }
    // It has no invitation.
    plan.came = Came::Founding;
    Ok(plan)
}

fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    fs::rename(from, to).map_err(io_error("move", from))
}

async fn run(
    bundle: &Path,
    region: &Region,
    arguments: &[OsString],
    more: &[&str],
) -> Result<(), Error> {
    let ran = spawn(bundle, arguments, more).await?;
    ran.status
        .success()
        .then_some(())
        .ok_or_else(|| failure(region, &ran))
}

async fn spawn(bundle: &Path, arguments: &[OsString], more: &[&str]) -> Result<Output, Error> {
    let program = own_program()?;
    let mut command = Command::new(&program);
    let command = command
        .args(arguments)
        .args(more)
        .env("AWS_CA_BUNDLE", bundle)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command.output().await.map_err(io_error("run", &program))
}

fn failure(region: &Region, ran: &Output) -> Error {
    let why = String::from_utf8_lossy(&ran.stderr).trim().to_owned();
    RegionError::NotRestored {
        region: region.clone(),
        why,
    }
    .into()
}
