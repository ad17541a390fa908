//! `meridian root-key rotate`.

use kms_admin::OperatorError;
use kms_os::{say, say_err, verdict::Checks};
use kms_procedures::{
    delivery::keys::KeyChange,
    root_key::rotate::{self, RotationOutcome, RotationReport},
};
use kms_rootkey::FileProvider;
use meridian_local::layout::DataDir;
use serde_json::json;
use std::path::Path;

use super::RotateArgs;
use crate::{
    failure::Failure,
    operate::{print_steps, print_summary, target::Target},
};

pub(super) async fn run(args: &RotateArgs) -> Result<(), Failure> {
    if let Some(kit) = args.kit.open()? {
        let report = super::deliver(&args.region, &kit, KeyChange::RootKey).await?;
        return print_steps(&report, args.region.json);
    }
    let access = args.region.access.open();
    let region = args.region.region.as_ref();
    if let Some(path) = &args.file {
        let file = args.opener.open(FileProvider::new(path))?;
        let access = match args.region.access {
            Target::Local(_) => access.ok(),
            _ => Some(access?),
        };
        let report = rotate::prepare(access.as_ref(), region, &file).await?;
        return print(&report, path, args.region.json);
    }
    // The nodes of a local cluster share one file on this machine.
    let access = access?;
    let dir = DataDir::new(access.local().ok_or(Failure::NoRootKeyFile)?)?;
    let mut regions = access.regions().map(|(known, _)| known);
    let region = regions.find(|known| region.is_none_or(|named| named == *known));
    let region = region.ok_or(OperatorError::NoRegion)?;
    let file = args.opener.open(FileProvider::new(dir.root_key(region)))?;
    let summary = rotate::rotate_in_place(&access, region, &file).await?;
    print_summary(&summary, args.region.json);
    Ok(())
}

fn print(report: &RotationReport, path: &Path, as_json: bool) -> Result<(), Failure> {
    let path = path.display();
    let status = match &report.outcome {
        RotationOutcome::Added | RotationOutcome::AddedUnchecked(_) => "added",
        RotationOutcome::AddedOffline => {
            say_err!(
                "note: no Region has confirmed that this file has its present key. Keep the \
                 nodes' files until `retire` has succeeded."
            );
            "added"
        }
        RotationOutcome::Unfinished => {
            say_err!("No key was added: `{path}` has a rotation that `retire` has not finished.");
            "unfinished"
        }
        RotationOutcome::NotChecked(why) => {
            say_err!(
                "warning: no key was added, because `{path}` has several. Whether their rotation \
                 is finished was not checked: {why}.\nIf you have copied the file from a node, \
                 repeat this command once it can reach that Region, through --operator or --admin."
            );
            "not checked"
        }
    };
    let is_checked = !matches!(report.outcome, RotationOutcome::NotChecked(_));
    let name = report.newest.to_string();
    let dropped = Vec::from_iter(report.dropped.iter().map(ToString::to_string));
    let answer = json!({ "root_key": name, "file": path.to_string(), "status": status,
        "dropped": dropped });
    say::answer(as_json, &answer, || {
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
    let mut checks = Checks::default().skip_if(!is_checked, "no key was added");
    if let RotationOutcome::AddedUnchecked(why) = &report.outcome {
        let text = format!(
            "could not check whether a Region uses this file: {why}. Repeat the command before you \
             copy it"
        );
        checks = checks.skip_if(true, text);
    }
    Ok(checks.conclude()?)
}
