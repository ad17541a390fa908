//! Writes the directory of a new node, modelled on that of an existing one.

use kms_admin::{
    access::Access,
    admin_messages as messages,
    deployment::{DeploymentView, voter_entries},
    node_file::{Listen, Member},
};
use kms_node::NodeConfig;
use kms_os::{
    error::cannot_create,
    file::{private_dir, read_secret, write_private},
    net::with_port,
    system::now,
};
use kms_pki::authority::{Authority, Issued, hosts::HostAuthority};
use kms_procedures::{
    delivery::saved::SavedSecrets,
    files::{self, copy},
    kit::trust,
    rekey::signing_key_names,
};
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_types::NodeId;
use std::path::{Component, Path};
use toml::{Table, Value};

use crate::{
    RecoveryError,
    directories::{self, CONFIG, listen_address, permitted_names},
    profile::{Profile, split_address},
    toml_file,
};

/// What the operator asks for.
pub struct NewNode<'a> {
    /// Its number.
    pub node: NodeId,
    /// Its name or address.
    pub host: &'a String,
    /// The configuration file of a node of the same Region.
    pub like_path: &'a Path,
    /// That file's content.
    pub like: &'a NodeConfig,
    /// Issues its certificates.
    pub authority: &'a Authority,
    /// Issues its API certificate.
    pub api_authority: Option<&'a HostAuthority>,
    /// The operator's copy of the delivered keys, if the kit is at hand.
    pub saved: Option<&'a SavedSecrets>,
    /// The new directory.
    pub output: &'a Path,
}

/// A directory that is ready to be copied to its host.
pub struct PreparedNode {
    /// The command that makes the node a member.
    pub next: String,
    /// Present if clients cannot call the new host as they are.
    pub note: Option<&'static str>,
}

/// Checks the model and the authority against the running Region, and writes the directory.
pub async fn prepare(access: &Access, args: &NewNode<'_>) -> Result<PreparedNode, RecoveryError> {
    let NewNode {
        like, authority, ..
    } = *args;
    let mut leader = access.leader(Some(&like.region)).await?;
    let view = DeploymentView::of(&mut leader).await?;
    let status = leader.status(messages::StatusRequest::default()).await?;
    if like.incarnation != view.incarnation {
        return Err(RecoveryError::OutdatedFile(args.like_path.to_owned()));
    }
    trust::check_online(authority, &view)?;
    // Only an authority that the Region trusts gets this connection.
    let issued = authority.issue_operator(now())?;
    let trusted = authority.certificate_pem();
    let probe = kms_pki::TlsIdentity::from_pem(trusted, &issued.certificate_pem, &issued.key_pem);
    let probe = probe.map_err(cannot_create("an operator's certificate"))?;
    if let Some(leader) = status.members.iter().find(|it| it.node == status.node) {
        let checked = kms_admin::operator::Operator::from(probe)
            .status(&leader.cluster)
            .await;
        checked.map_err(|error| RecoveryError::AuthorityRefused(kms_os::error::explain(&error)))?;
    }

    let own = Member {
        id: args.node,
        cluster: with_port(args.host, like.listen.cluster.port()),
        api: with_port(args.host, like.listen.api.port()),
    };
    let mut members = vec![own.clone()];
    let mut next = format!(
        "add {} --promote --cluster-address {} --api-address {}",
        own.id, own.cluster, own.api
    );
    for messages::Member {
        node, cluster, api, ..
    } in status.members.clone()
    {
        match (node == own.id, cluster == own.cluster) {
            (false, false) => members.push(Member {
                id: node,
                cluster,
                api,
            }),
            (true, true) => next = format!("replace {node}"),
            _ => return Err(RecoveryError::MemberExists(node, cluster)),
        }
    }
    let next = format!("meridian node {next} --in {}", like.region);
    // A leader that was added after a delivery has that key in its configured file.
    let was_delivered = view.reply.is_root_key_delivered
        || args.saved.is_none() && SavedSecrets::exist(access, &like.region);
    let mut note = None;
    files::create(args.output, |dir| {
        directories::write_certificates(dir, authority, &like.region, args.node, None)?;
        authority
            .issue_issuer(&like.region, now())?
            .write(dir, "issuer")?;
        write_keys(dir, args, &status, was_delivered)?;
        note = write_api_certificate(dir, args, &view)?;
        write_config(dir, args, &view, &members)
    })?;
    Ok(PreparedNode { next, note })
}

/// Writes the saved keys, or else those of the model, which may predate a change of keys.
fn write_keys(
    dir: &Path,
    args: &NewNode<'_>,
    status: &messages::NodeStatus,
    was_delivered: bool,
) -> Result<(), RecoveryError> {
    let like = args.like;
    let saved = args
        .saved
        .map(|it| it.of_region(&like.region))
        .transpose()?;
    let written = saved.unwrap_or_default().write_files(dir, Some(status))?;
    let outdated = |path: &Path| Err(RecoveryError::OutdatedFile(path.to_owned()));
    if !written.contains(&"signing.key") {
        if !signing_key_names(&like.signing_key)?.contains(&status.known_signing_key) {
            return outdated(&like.signing_key);
        }
        copy(&like.signing_key, &dir.join("signing.key"))?;
    }
    if let Some(root_key) = like
        .root_key
        .as_ref()
        .filter(|_| !written.contains(&"root.key"))
    {
        let file = FileProvider::new(&root_key.file);
        let opens = |key: &std::sync::Arc<kms_crypto::RootKey>| {
            status.root_keys.contains(&key.recipient().to_string())
        };
        if !file.is_sealed()? && !file.root_keys()?.iter().any(opens) {
            return outdated(file.path());
        }
        // Nobody has opened it, and a delivery leaves the operator's copies as they were.
        if file.is_sealed()? && was_delivered {
            return Err(RecoveryError::MayBeOutdated(file.path().to_owned()));
        }
        copy(file.path(), &dir.join("root.key"))?;
    }
    Ok(())
}

/// Returns a note if clients cannot call the new host as they are.
fn write_api_certificate(
    dir: &Path,
    args: &NewNode<'_>,
    view: &DeploymentView,
) -> Result<Option<&'static str>, RecoveryError> {
    let like = args.like;
    let authority = args.api_authority;
    let Some(files) = &like.api_tls else {
        return Ok(None);
    };
    let certificate = kms_os::file::read_to_string(&files.cert);
    let existing = Issued {
        certificate_pem: certificate.map_err(kms_os::error::io_error("read", &files.cert))?,
        key_pem: read_secret(&files.key).map_err(kms_procedures::ProcedureError::from)?,
    };
    let profile = Profile::of(args.like_path, like);
    let names = profile.map_err(RecoveryError::Description)?.api_names;
    let nodes = view.reply.regions.values().flat_map(|it| &it.nodes);
    let hosts = nodes.map(|address| split_address(address).0.to_owned());
    let all: Vec<_> = hosts
        .chain(names.clone())
        .chain([args.host.clone()])
        .collect();
    let wider = authority.map(|it| it.widened(&all, now())).transpose()?;
    let both = authority
        .zip(wider)
        .filter(|(_, wider)| wider.renew(&existing, now()).is_ok());
    let Some((authority, wider)) = both else {
        existing.write(dir, "api")?;
        return Ok(Some(
            "Your own API certificate was copied. Check that it covers the new host.",
        ));
    };
    let permitted = permitted_names(authority, args.host, &names);
    if permitted.is_empty() {
        wider
            .issue(&permitted_names(&wider, args.host, &names), now())?
            .write(dir, "api")?;
        write_private(&dir.join("api-ca.pem"), wider.certificate_pem().as_bytes())?;
        return Ok(Some(
            "The original API authority does not cover this host. Give clients the new api-ca.pem, \
             which also covers the other nodes and all private addresses.",
        ));
    }
    authority.issue(&permitted, now())?.write(dir, "api")?;
    Ok((!permitted.contains(args.host)).then_some(
        "The API authority does not cover this host, so clients reach it only by the shared names.",
    ))
}

fn write_config(
    dir: &Path,
    args: &NewNode<'_>,
    view: &DeploymentView,
    members: &[Member],
) -> Result<(), RecoveryError> {
    let path = args.like_path;
    let like = args.like;
    let mut table: Table = toml_file::read(path).map_err(RecoveryError::Description)?;
    let listen = Listen {
        api: listen_address(args.host, like.listen.api.port()),
        health: like
            .listen
            .health
            .map(|it| listen_address(args.host, it.port())),
        cluster: listen_address(args.host, like.listen.cluster.port()),
    };
    let failed = || cannot_create("the node's configuration");
    for (name, value) in [
        ("node", Value::try_from(args.node)),
        ("bootstrap", Ok(false.into())),
        ("signing_key", Ok("signing.key".into())),
        ("listen", Value::try_from(listen)),
        ("member", Value::try_from(members)),
        (
            "voter",
            Value::try_from(voter_entries(&view.directory, &view.contacts())),
        ),
    ] {
        table.insert(name.into(), value.map_err(failed())?);
    }
    // These are used only to found a Region.
    table.retain(|name, _| !["invitation", "identity_home"].contains(&name));
    for (section, name, file) in [
        ("tls", "ca", "ca.pem"),
        ("tls", "cert", "node.pem"),
        ("tls", "key", "node.key"),
        ("tls", "issuer", "issuer.pem"),
        ("api_tls", "cert", "api.pem"),
        ("api_tls", "key", "api.key"),
        ("root_key", "file", "root.key"),
    ] {
        if let Some(Value::Table(section)) = table.get_mut(section) {
            section.insert(name.into(), file.into());
        }
    }
    let lists = table
        .iter_mut()
        .filter_map(|(_, value)| value.as_array_mut());
    for entry in lists.flatten().filter_map(Value::as_table_mut) {
        let id = entry.get("access_key_id").and_then(Value::as_str);
        if id
            .zip(args.saved)
            .is_some_and(|(id, saved)| saved.has_secret(id))
        {
            entry.remove("secret_access_key");
        }
    }
    write_private(
        &dir.join(CONFIG),
        toml::to_string(&table).map_err(failed())?.as_bytes(),
    )?;

    let mut written: NodeConfig =
        toml_file::read(&dir.join(CONFIG)).map_err(RecoveryError::Description)?;
    for file in toml_file::paths(&mut written) {
        let from = path.with_file_name(&file);
        let to = dir.join(&file);
        let is_inside = file
            .components()
            .all(|it| matches!(it, Component::Normal(_) | Component::CurDir));
        if is_inside && from.is_file() && !to.exists() {
            private_dir(to.parent().unwrap_or(dir))?;
            copy(&from, &to)?;
        }
    }
    Ok(())
}
