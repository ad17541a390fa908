//! `meridian root-key rotate`: puts a new root key into a Region's file.

use futures::future::join_all;
use kms_admin::{OperatorError, admin_messages::NodeStatus};
use kms_os::{say, say_err, system::OsEntropy, verdict::Checks};
use kms_rootkey::{FileProvider, RootKeyProvider};
use meridian_local::layout::{Cluster, DataDir};
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

use super::{
    RegionArgs, RotateArgs, leader_status,
    plan::{RotationPlan, RotationProgress, key_names},
    retire::{self, drop_retired_keys, retire_when_enrolled},
};
use crate::{
    failure::Failure,
    operate::{key_error::KeyError, region::print_change, target::Target},
};

/// A file with one key can be rotated offline, so a silent Region must not hold that up for long.
const OPTIONAL_CHECK_LIMIT: Duration = Duration::from_secs(5);

pub(super) async fn run(args: &RotateArgs) -> Result<(), Failure> {
    match &args.file {
        Some(path) => prepare(&args.opener.open(FileProvider::new(path))?, &args.region).await,
        None => rotate_local_region(args).await,
    }
}

/// The nodes of a local cluster share one file on this machine, so that one command does it all.
async fn rotate_local_region(args: &RotateArgs) -> Result<(), Failure> {
    let access = args.region.access.open()?;
    let dir = &DataDir::new(access.local().ok_or(Failure::NoRootKeyFile)?)?;
    let cluster = Cluster::open(dir)?;
    let region = match &args.region.region {
        Some(name) => cluster.region(name),
        None => cluster.regions.first(),
    };
    let region = &region.ok_or(OperatorError::NoRegion)?.name;
    let file = args.opener.open(FileProvider::new(dir.root_key(region)))?;
    let plan = RotationPlan::of_file(&file, &leader_status(&access, Some(region)).await?)?;
    execute(&plan, &file)?;
    let keep = file.root_keys()?.newest().recipient();
    let reply = retire_when_enrolled(&access, Some(region), keep, false).await?;
    drop_retired_keys(&access, Some(region), &file, keep).await?;
    print_change(&reply, args.region.json);
    Ok(())
}

fn execute(plan: &RotationPlan, file: &FileProvider) -> Result<(), Failure> {
    file.remove(&plan.retired, &mut OsEntropy)?;
    if plan.progress != RotationProgress::Unfinished {
        file.add(&mut OsEntropy)?;
    }
    Ok(())
}

async fn prepare(file: &FileProvider, args: &RegionArgs) -> Result<(), Failure> {
    let path = file.path().display();
    let found = plan_for(file, args).await?;
    // Otherwise the `retire` of this rotation could report the success of an earlier one.
    retire::forget_interrupted_run(file)?;
    let is_checked = matches!(found, FileCheck::Planned(_));
    let (status, dropped) = match found {
        FileCheck::NotChecked(why) => {
            say_err!(
                "warning: no key was added, because `{path}` has several. Whether their rotation \
                 is finished was not checked: {why}.\nIf you have copied the file from a node, \
                 repeat this command once it can reach that Region, through --operator or --admin."
            );
            ("not checked", Vec::new())
        }
        FileCheck::Planned(plan) => {
            let status = match &plan.progress {
                RotationProgress::Finished => "added",
                RotationProgress::Unfinished => {
                    say_err!(
                        "No key was added: `{path}` has a rotation that `retire` has not finished."
                    );
                    "unfinished"
                }
                RotationProgress::BegunElsewhere(key) => {
                    let path = file.path().to_owned();
                    return Err(KeyError::OtherRotation {
                        path,
                        key: key.clone(),
                    }
                    .into());
                }
            };
            execute(&plan, file)?;
            (
                status,
                plan.retired.iter().map(ToString::to_string).collect(),
            )
        }
    };
    let name = file.root_keys()?.newest().recipient().to_string();
    let answer = json!({ "root_key": name, "file": path.to_string(), "status": status,
        "dropped": dropped });
    say::answer(args.json, &answer, || {
        for key in &dropped {
            say!("Root key {key} is retired, and was dropped from the file.");
        }
        say!("`{path}` begins with root key {name}, followed by the earlier one.");
        if !is_checked {
            return say!(
                "The file is unchanged. Distribute it only if you have just added that key."
            );
        }
        say!(
            "Copy it over the root key file of every node of the Region, in any order: nodes \
             reload it\nwithin a second, and may restart at any time. Keep a copy off the nodes. \
             When all have it:\n  meridian root-key retire --file {path} --admin ..."
        );
    });
    let checks = Checks::default().skip_if(!is_checked, "no key was added");
    Ok(checks.conclude()?)
}

enum FileCheck {
    Planned(RotationPlan),
    /// Why the file's Region could not be asked.
    NotChecked(String),
}

async fn plan_for(file: &FileProvider, args: &RegionArgs) -> Result<FileCheck, Failure> {
    let keys = key_names(file)?;
    let responses = ask_regions(
        args,
        if keys.len() == 1 {
            OPTIONAL_CHECK_LIMIT
        } else {
            Duration::MAX
        },
    )
    .await;
    let statuses = || responses.iter().flatten();
    let plan = statuses().find_map(|status| RotationPlan::new(&keys, status));
    let mut retired = statuses().flat_map(|status| &status.retired_root_keys);
    let is_outdated =
        plan.is_none() && retired.any(|name| keys.iter().any(|key| key.to_string() == *name));
    let unrelated = || {
        let names: Vec<_> = statuses().map(|status| status.region.as_str()).collect();
        KeyError::UnrelatedFile {
            path: file.path().to_owned(),
            region: names.join("` or `"),
        }
    };
    let error = responses
        .iter()
        .find_map(|response| response.as_ref().err());
    if keys.len() == 1 && plan.is_none() && !is_outdated {
        say_err!(
            "note: no Region has confirmed that this file has its present key. Keep the nodes' \
             files until `retire` has succeeded."
        );
    }
    Ok(match (plan, error) {
        _ if is_outdated => return Err(unrelated().into()),
        _ if keys.len() == 1 => FileCheck::Planned(RotationPlan {
            retired: Vec::new(),
            progress: RotationProgress::Finished,
        }),
        (Some(plan), _) => FileCheck::Planned(plan),
        // A local cluster is also the target of a command that names none.
        _ if matches!(args.access, Target::Local(_)) => {
            FileCheck::NotChecked("there is no operator access to its Region".into())
        }
        (None, Some(error)) => FileCheck::NotChecked(error.explain()),
        (None, None) => return Err(unrelated().into()),
    })
}

/// The file does not name its Region, so without `--in` all are asked. Those that exceed
/// `limit` are left out.
async fn ask_regions(args: &RegionArgs, limit: Duration) -> Vec<Result<NodeStatus, Failure>> {
    let access = match args.access.open() {
        Ok(access) => access,
        Err(error) => return vec![Err(error)],
    };
    let mut regions: Vec<_> = access.data_regions().map(Some).collect();
    if args.region.is_some() || regions.is_empty() {
        regions = vec![args.region.as_ref()];
    }
    let responses = regions
        .into_iter()
        .map(|region| timeout(limit, leader_status(&access, region)));
    join_all(responses).await.into_iter().flatten().collect()
}
