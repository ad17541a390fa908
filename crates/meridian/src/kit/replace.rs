//! `meridian kit replace`: a new kit and certificate authority, without an outage.
//!
//! First every Region trusts both authorities. Then the operator installs new node certificates.
//! Only when every node presents its new one is the old authority retired.

use clap::Args;
use kms_admin::{
    access::{Access, Contact},
    admin_messages::ConfiguredFile,
    confirm::{ConfirmArgs, Cost},
    deployment::DeploymentView,
    is_retired,
};
use kms_failover::risk::secrets::SecretKind;
use kms_os::{
    error::io_error,
    file::{read_to_string, replace_private, write_private},
    say,
    system::now,
    table::escape_text,
};
use kms_pki::{TlsPeer, authority::hosts::HostAuthority, certificate_from_pem, tls_peer::key_pin};
use kms_recovery::{
    RecoveryError,
    directories::{self, node_name},
    kit::{Kit, public},
};
use kms_state::SignedOrder;
use serde_json::json;
use std::{collections::BTreeSet, path::PathBuf, time::Duration};
use tokio::time::{Instant, sleep};

use super::{
    file::{FILE, KitArgs, SealKitArgs},
    register::{AllLeaders, RegionLeader},
};
use crate::{
    failure::Failure,
    operate::{
        secrets::{Exposures, Theft},
        target::Target,
    },
};

/// Nodes look for new certificates every five seconds.
const RELOAD_WAIT: Duration = Duration::from_secs(12);
const RELOAD_PAUSE: Duration = Duration::from_millis(500);

/// Flags of `kit replace`.
#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    #[command(flatten)]
    kit: KitArgs,
    /// The directory for the new kit, a new operator directory and each node's new certificates.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Report a theft: an alarm stays until each exposed secret is replaced or acknowledged.
    #[arg(long)]
    stolen: bool,
    #[command(flatten)]
    seal: SealKitArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &ReplaceArgs) -> Result<(), Failure> {
    let old = args.kit.open()?;
    let old_pem = old.authority.certificate_pem();
    let operator = args.output.join("operator");
    // The new operator directory is written once every Region trusts both authorities.
    let is_first_run = !operator.exists();
    if is_first_run {
        let trusted = trust_both(args, &old).await;
        // The replacement needs every Region, and the report only one. A report is permanent, so
        // it must be about this deployment's present kit.
        let is_other_kit = matches!(
            trusted,
            Err(Failure::Recovery(
                RecoveryError::KitReplaced | RecoveryError::OtherDeployment(_)
            ))
        );
        if args.stolen && !is_other_kit {
            Theft::Kit.report(&args.access.open()?, &[]).await;
        }
        trusted?;
    }
    let new = open_successor(args, &old)?;
    let access = Access::new(new.operator(old_pem)?, Contact::read_all(&operator)?);
    let found = AllLeaders::find(&access, &new).await.and_then(|leaders| {
        let root = new.next_root(&old, &leaders.registrations())?;
        Ok((leaders, root))
    });
    let was_retired = match &found {
        Ok((_, root)) => is_retired(root, old_pem),
        // A finished replacement leaves only the new authority in this file.
        Err(_) => read_to_string(&operator.join("ca.pem")).is_ok_and(|it| !it.contains(old_pem)),
    };
    // The thief can read new secrets until the old authority is retired, but not afterwards.
    if args.stolen && !is_first_run {
        if !was_retired {
            Theft::Kit.report(&access, &[]).await;
        } else if Exposures::recorded(&access).await.is_empty() {
            Theft::Kit.report(&access, &[SecretKind::Authority]).await;
        }
    }
    let (mut leaders, mut root) = found?;
    if !was_retired {
        let deadline = Instant::now() + RELOAD_WAIT;
        let asked =
            async |leaders: &mut _| nodes_to_update(args, &access, leaders, &new, old_pem).await;
        while let missing @ [_, ..] = &asked(&mut leaders).await?[..] {
            if is_first_run || Instant::now() > deadline {
                return Err(RecoveryError::CertificatesNotInstalled(missing.to_vec()).into());
            }
            sleep(RELOAD_PAUSE).await;
        }
        let loss = "every operator certificate of the old authority stops working".to_owned();
        args.confirm.of(&Cost {
            losses: vec![loss],
            name: "retire".into(),
        })?;
    }
    let new_pem = new.authority.certificate_pem().to_owned();
    // An abandoned replacement may have left a third authority.
    let mut others = BTreeSet::from_iter(std::mem::replace(
        &mut root.authorities,
        vec![new_pem.clone()],
    ));
    others.extend((!was_retired).then(|| old_pem.to_owned()));
    root.replaced_recipients
        .extend(old.backup_keys()?.iter().map(|key| key.public().id()));
    root.retired.extend(
        others
            .into_iter()
            .filter(|it| *it != new_pem)
            .map(|it| (it, now())),
    );
    public::write(&operator, &leaders.deliver(&root, &new).await?)?;
    replace_private(&operator.join("ca.pem"), new_pem.as_bytes())?;
    let secrets = Theft::Kit.remaining(&access, args.stolen).await;
    let kit = args.output.join(FILE);
    if was_retired {
        kms_os::say_err!(
            "warning: an earlier run has made this replacement, and this one made no new kit. \
             `{}` still works: to replace it, pass it as --kit, with a new --output.",
            kit.display()
        );
    }
    say::answer(
        args.json,
        &json!({ "kit": kit, "operator": operator, "secrets": secrets.as_json(),
            "already_replaced": was_retired }),
        || {
            say!(
                "The old authority is retired. Use `{}` from now on.",
                operator.display()
            );
            say!("{}", args.seal.advice(&kit));
            secrets.print();
        },
    );
    Ok(())
}

async fn trust_both(args: &ReplaceArgs, old: &Kit) -> Result<(), Failure> {
    let access = args.access.open()?;
    let mut leaders = AllLeaders::find(&access, old).await?;
    let registrations: Vec<SignedOrder> = leaders.registrations();
    let old_pem = old.authority.certificate_pem();
    if registrations
        .iter()
        .filter_map(public::trust_root)
        .any(|root| is_retired(&root, old_pem))
    {
        return Err(RecoveryError::KitReplaced.into());
    }
    let contacts = leaders.contacts().await?;
    let path = args.output.join(FILE);
    let registered = registrations
        .iter()
        .filter_map(public::trust_root)
        .max_by_key(|root| root.version);
    if !path.exists() {
        if args.kit.is_sealed()? && !args.seal.seals() {
            return Err(RecoveryError::SuccessorUnsealed.into());
        }
        if registered.iter().any(|root| root.authorities.len() > 1) {
            let loss = "another replacement has not finished, and its new kit stops working. To finish that one, pass its --output";
            args.confirm.of(&Cost {
                losses: vec![loss.into()],
                name: "abandon".into(),
            })?;
        }
        let new = Kit {
            deployment: leaders.0.first().map(|leader| leader.view.deployment),
            // It must still open the backups that exist.
            other_seeds: [std::slice::from_ref(&old.backup_seed), &old.other_seeds].concat(),
            api_authority: current_api_authority(&access, old)?,
            predecessor: Some(old_pem.to_owned()),
            contacts: contacts.clone(),
            profiles: old.profiles.clone(),
            ..Kit::generate(&[])?
        };
        directories::create::<Failure>(&args.output, |dir| args.seal.write(&new, &dir.join(FILE)))?;
    }
    let new = open_successor(args, old)?;
    let both = [new.authority.certificate_pem(), old_pem];
    let mut root = new.next_root(old, &registrations)?;
    root.authorities
        .retain(|known| !both.contains(&known.as_str()));
    root.authorities.extend(both.map(str::to_owned));
    root.replaced_recipients
        .extend(old.backup_keys()?.iter().map(|key| key.public().id()));
    let abandoned = registered.filter(|it| it.recipient != root.recipient);
    root.replaced_recipients
        .extend(abandoned.map(|it| it.recipient.id()));
    let registration = leaders.deliver(&root, old).await?;
    kms_os::say_err!(
        "From now on, only the new kit opens new backups.\n{}",
        args.seal.advice(&path)
    );
    directories::create::<Failure>(&args.output.join("operator"), |dir| {
        new.write_operator_dir(dir, &contacts)?;
        replace_private(&dir.join("ca.pem"), both.concat().as_bytes())?;
        for name in ["credentials", "api-ca.pem"] {
            if let Some(path) = access
                .folder()
                .map(|it| it.join(name))
                .filter(|it| it.exists())
            {
                let content = kms_os::file::read(&path).map_err(io_error("read", &path))?;
                replace_private(&dir.join(name), &content)?;
            }
        }
        Ok(public::write(dir, &registration)?)
    })
}

/// A recovery may have given the operator a wider certificate for the kit's key.
fn current_api_authority(access: &Access, old: &Kit) -> Result<HostAuthority, Failure> {
    let mut files = old.api_authority.to_pem();
    let newer = access
        .folder()
        .and_then(|dir| read_to_string(&dir.join("api-ca.pem")).ok());
    if let Some(newer) = newer.filter(|pem| key_of(pem) == key_of(&files.certificate_pem)) {
        files.certificate_pem = newer;
    }
    Ok(HostAuthority::from_pem(&files)?)
}

fn key_of(pem: &str) -> Option<kms_crypto::KeyPin> {
    key_pin(&certificate_from_pem(pem.as_bytes())?.into()).ok()
}

/// The output directory may hold an unrelated kit, or the old one itself.
fn open_successor(args: &ReplaceArgs, old: &Kit) -> Result<Kit, Failure> {
    let path = args.output.join(FILE);
    let new = path.exists().then(|| args.seal.reopen(&path)).transpose()?;
    let new = new.filter(|new| new.other_seeds.first() == Some(&old.backup_seed));
    Ok(new.ok_or_else(|| RecoveryError::OutputExists(args.output.clone()))?)
}

/// Writes the certificates that are missing, and describes those that are not installed.
async fn nodes_to_update(
    args: &ReplaceArgs,
    access: &Access,
    leaders: &mut AllLeaders,
    new: &Kit,
    old_pem: &str,
) -> Result<Vec<String>, Failure> {
    let strict = new.operator("")?;
    let mut missing = Vec::new();
    let mut left = Vec::new();
    for RegionLeader { client, view } in &mut leaders.0 {
        for member in client.status(Default::default()).await?.members {
            let dir = args.output.join(node_name(&view.region, member.node));
            let digest = |name: &str| {
                Some(kms_crypto::sha256(&[
                    &kms_os::file::read(&dir.join(name)).ok()?
                ]))
            };
            // A node that was recovered or added with the new kit needs nothing.
            if strict.status(&member.cluster).await.is_ok() {
                let reply = DeploymentView::of(&mut strict.connect(&member.cluster).await?)
                    .await?
                    .reply;
                if read_to_string(&dir.join("node.pem")).is_ok_and(|it| it == reply.certificate)
                    && !reply.tls_files.is_empty()
                {
                    let files = files_to_copy(|setting| reply.tls_files.get(setting), digest);
                    left.extend(
                        files
                            .iter()
                            .map(|it| format!("{} to {}: {it}", dir.display(), member.cluster)),
                    );
                }
                continue;
            }
            let mut node = access.operator().connect(&member.cluster).await?;
            let reply = DeploymentView::of(&mut node).await?.reply;
            let presented = reply.certificate;
            let peer = TlsPeer::Node {
                region: view.region.clone(),
                node: member.node,
            };
            // Another node may have taken this number since the files were written.
            if key_of(&read_to_string(&dir.join("node.pem")).unwrap_or_default())
                != key_of(&presented)
            {
                directories::remove_tree(&dir)?;
                directories::create::<Failure>(&dir, |dir| {
                    // A Region knows its nodes by their keys, so those stay.
                    let certificate = new.authority.recertify(&peer, &presented, now())?;
                    write_private(&dir.join("node.pem"), certificate.as_bytes())?;
                    let both = [new.authority.certificate_pem(), old_pem].concat();
                    write_private(&dir.join("ca.pem"), both.as_bytes())?;
                    Ok(new
                        .authority
                        .issue_issuer(&view.region, now())?
                        .write(dir, "issuer")?)
                })?;
            }
            missing.push(format!("{} to {}", dir.display(), member.cluster));
            let mut files = files_to_copy(|setting| reply.tls_files.get(setting), digest);
            if files.is_empty() {
                files.push("it has its files, but has not loaded them yet; `meridian status` shows any error".into());
            }
            missing.extend(files.iter().map(|it| format!("  {it}")));
        }
    }
    // These nodes keep serving, but could not renew their certificates.
    for file in left.iter().filter(|_| missing.is_empty()) {
        kms_os::say_err!("warning: still to be copied from {}", escape_text(file));
    }
    Ok(missing)
}

/// Says which of a node's files each new one replaces, except for those that have arrived.
fn files_to_copy<'a>(
    configured: impl Fn(&str) -> Option<&'a ConfiguredFile>,
    digest: impl Fn(&str) -> Option<[u8; 32]>,
) -> Vec<String> {
    let is_known = configured("cert").is_some();
    let files = [
        ("node.pem", "cert"),
        ("ca.pem", "ca"),
        ("issuer.pem", "issuer"),
    ];
    Vec::from_iter(files.into_iter().filter_map(|(name, setting)| {
        let target = match configured(setting) {
            Some(file) if digest(name).is_some_and(|it| file.sha256 == it) => return None,
            Some(file) => file.path.clone(),
            None if is_known => return None,
            None => format!("the file in `[tls] {setting}`"),
        };
        let key = (setting == "issuer").then_some(", and issuer.key the key beside it");
        Some(format!(
            "{name} replaces {target}{}",
            key.unwrap_or_default()
        ))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(configured: &[(&str, &str, u8)]) -> Vec<String> {
        let file = |path: &str, byte| ConfiguredFile {
            path: path.into(),
            sha256: vec![byte; 32],
        };
        let files = Vec::from_iter(
            configured
                .iter()
                .map(|(setting, path, byte)| (*setting, file(path, *byte))),
        );
        files_to_copy(
            |setting| Some(&files.iter().find(|it| it.0 == setting)?.1),
            |_| Some([1; 32]),
        )
    }

    #[test]
    fn only_the_files_that_a_node_lacks_are_named_with_their_places() {
        assert_eq!(
            lines(&[("cert", "/m/node-1.pem", 0), ("ca", "/m/ca.pem", 1)]),
            ["node.pem replaces /m/node-1.pem"]
        );
        assert_eq!(
            lines(&[("cert", "/c", 1), ("ca", "/a", 1), ("issuer", "/i.pem", 0)]),
            ["issuer.pem replaces /i.pem, and issuer.key the key beside it"]
        );
        assert!(lines(&[("cert", "/c", 1), ("ca", "/a", 1)]).is_empty());
        assert_eq!(lines(&[])[0], "node.pem replaces the file in `[tls] cert`");
    }
}
