//! `meridian kit create`: a kit from the separate files of an existing deployment.

use clap::Args;
use kms_admin::{access::Contact, node_file::Role};
use kms_os::say;
use kms_pki::authority::{Authority, hosts::HostAuthority};
use kms_recovery::{
    RecoveryError,
    directories::{self, CONFIG},
    kit::Kit,
    profile::Profile,
    toml_file,
};
use meridian_local::layout::DataDir;
use serde_json::json;
use std::path::{Path, PathBuf};

use super::file::SealKitArgs;
use crate::{
    cert::trust, failure::Failure, operate::region::recovery_key::read_seed,
    restore::LOCAL_ALTERNATIVES,
};

/// Flags of `kit create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The output directory of `init`, or only its `authority` directory.
    #[arg(long, value_name = "DIR", required_unless_present = "backup_keys")]
    from: Option<PathBuf>,
    /// A node's configuration, for its Region's accounts, settings and addresses. May be repeated.
    #[arg(long = "config", value_name = "FILE")]
    configs: Vec<PathBuf>,
    /// A further backup key, or the key from `region recovery-key`. May be repeated.
    #[arg(
        long = "backup-key",
        visible_alias = "recovery-key",
        value_name = "FILE"
    )]
    backup_keys: Vec<PathBuf>,
    /// The new kit.
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    #[command(flatten)]
    seal: SealKitArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &CreateArgs) -> Result<(), Failure> {
    let mut kit = Kit::generate(&[])?;
    let mut keys = args.backup_keys.clone();
    let mut configs = Vec::new();
    let mut has_api_authority = false;
    if let Some(from) = &args.from {
        if DataDir::new(from)?.cluster_file().exists() {
            return Err(Failure::Description(format!(
                "`{}` is a local cluster, which cannot take back a recovered Region. \
                 {LOCAL_ALTERNATIVES}",
                from.display()
            )));
        }
        let inner = from.join("authority");
        let authority = if inner.is_dir() { &inner } else { from };
        kit.authority = Authority::load(authority)?;
        if let Err(retired) = trust::check_operator_directory(&kit.authority) {
            kms_os::say_err!("warning: {retired}");
        }
        has_api_authority = authority.join("api-ca.key").exists();
        if has_api_authority {
            kit.api_authority = HostAuthority::load(authority)?;
        }
        let found = directories::entries(authority)?.into_iter().filter(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            ["backup.key", "recovery.key"].contains(&&*name) || name.starts_with("earlier-")
        });
        keys.splice(..0, found);
        configs.extend(
            directories::entries(from)?
                .iter()
                .map(|dir| dir.join(CONFIG)),
        );
        configs.retain(|path| path.exists());
        if from.join("operator").is_dir() {
            kit.contacts = Contact::read_all(&from.join("operator"))?;
        }
    }
    let mut seeds = keys.iter().map(|path| read_seed(path));
    let missing = || RecoveryError::NoBackupKey(args.from.clone().unwrap_or_default());
    kit.backup_seed = seeds.next().ok_or_else(missing)??;
    kit.other_seeds = seeds.collect::<Result<_, _>>()?;
    for path in configs.iter().chain(&args.configs) {
        add_profile(&mut kit, &directories::config_in(path))?;
    }
    args.seal.write(&kit, &args.output)?;

    let notes = [
        (
            args.from.is_some(),
            "If the deployment is running, run `meridian kit register` next.",
        ),
        (
            args.from.is_none(),
            "It has a new certificate authority, so it can recover only from the loss of all Regions.",
        ),
        (
            !has_api_authority,
            "It has a new API authority, which clients must trust after a recovery.",
        ),
        (
            kit.profiles.is_empty(),
            "It has no node's configuration (--config). Backups carry the settings only from feature level 6.",
        ),
    ];
    let notes: Vec<_> = notes.iter().filter(|it| it.0).map(|it| it.1).collect();
    say::answer(
        args.json,
        &json!({ "kit": args.output, "notes": notes }),
        || {
            say!("{}\n{}", args.seal.advice(&args.output), notes.join("\n"));
        },
    );
    Ok(())
}

/// Adds the deployment, the addresses and the profile in a node's configuration.
pub(crate) fn add_profile(kit: &mut Kit, path: &Path) -> Result<(), Failure> {
    let config = toml_file::read_node(path).map_err(Failure::Description)?;
    kit.check_deployment(config.deployment, path.display())?;
    kit.deployment = Some(config.deployment);
    if kit
        .contacts
        .iter()
        .all(|known| known.region != config.region)
    {
        kit.contacts.push(Contact {
            region: config.region.clone(),
            role: config
                .root_key
                .as_ref()
                .map_or(Role::Witness, |_| Role::Data),
            nodes: config.members.iter().map(|it| it.cluster.clone()).collect(),
        });
    }
    let profile = Profile::of(path, &config).map_err(Failure::Description)?;
    kit.profiles.insert(config.region, profile);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches;
    use kms_admin::deployment::order;
    use kms_recovery::kit::public;
    use kms_region::OrderedAction;
    use kms_state::DeploymentFact;
    use kms_types::DeploymentId;
    use std::{env, process::Command};

    /// Runs itself again, to set the environment and read standard error.
    #[test]
    fn a_retired_authority_gets_a_warning() {
        const CHILD: &str = "MERIDIAN_TEST_KIT_CREATE";
        if env::var_os(CHILD).is_some() {
            let flags = CreateArgs::augment_args(clap::Command::new("create")).get_matches_from([
                "create",
                "--from",
                "authority",
                "--output",
                "new.kit",
            ]);
            return run(&CreateArgs::from_arg_matches(&flags).unwrap()).unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        let kit = Kit::generate(&[]).unwrap();
        kit.write_authority_dir(&dir.path().join("authority"))
            .unwrap();
        let mut root = kit.next_root(&kit, &[]).unwrap();
        root.retired.push((
            kit.authority.certificate_pem().to_owned(),
            kms_os::system::now(),
        ));
        let action = OrderedAction::Deployment(DeploymentFact::Trust(Box::new(root)));
        let order = order(
            DeploymentId::from_random([1; 16]),
            &"us-east-1".parse().unwrap(),
            action,
        );
        public::write(dir.path(), &kit.sign(&order)).unwrap();
        let done = Command::new(env::current_exe().unwrap())
            .args(["a_retired_authority_gets_a_warning", "--nocapture"])
            .envs([(CHILD, "1"), ("MERIDIAN_OPERATOR", ".")])
            .current_dir(&dir)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        assert!(
            done.status.success() && said.contains("has been replaced"),
            "{said}"
        );
    }
}
