//! `meridian kit create`: a kit from the separate files of an existing deployment.

use clap::Args;
use kms_os::say;
use kms_procedures::kit::create::AssembledKit;
use kms_recovery::kit::create::assemble;
use meridian_local::layout::DataDir;
use serde_json::json;
use std::path::PathBuf;

use super::file::SealKitArgs;
use crate::{failure::Failure, kit::file::offline_trust, restore::LOCAL_ALTERNATIVES};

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
    if let Some(from) = &args.from
        && DataDir::new(from)?.cluster_file().exists()
    {
        return Err(Failure::Description(format!(
            "`{}` is a local cluster, which cannot take back a recovered Region. \
             {LOCAL_ALTERNATIVES}",
            from.display()
        )));
    }
    let AssembledKit {
        kit,
        has_new_api_authority,
    } = assemble(args.from.as_deref(), &args.backup_keys, &args.configs)?;
    offline_trust().warn_if_retired(&kit.authority);
    let seal = args.seal.read()?;
    seal.write(&kit, &args.output)?;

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
            has_new_api_authority,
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
            say!("{}\n{}", seal.advice(&args.output), notes.join("\n"));
        },
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches;
    use kms_admin::deployment::order;
    use kms_procedures::kit::{Kit, public};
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
