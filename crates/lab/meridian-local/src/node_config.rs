//! The configuration files of nodes. Those of a local cluster are written anew at every `up`, so
//! that its plan is the truth.

use kms_admin::node_file::{
    ApiTls, Credential, Listen, Local, Member, NodeFile, Role, RootKey, Tls, Voter,
};
use std::{collections::BTreeMap, net::SocketAddr};

use crate::{
    credentials::{
        ACCESS_KEY_ID, SECOND_ACCESS_KEY, SECOND_ACCOUNT, SECRET_ACCESS_KEY, root_credential,
    },
    error::{Error, RequestError},
    layout::{Came, Cluster, DataDir, NodePlan, RegionPlan},
    node_key::NodeKey,
};

/// Each node's way out to others; without one it connects directly.
pub type Exits = BTreeMap<NodeKey, SocketAddr>;

/// Writes the configuration of every node.
pub fn write_all(dir: &DataDir, cluster: &Cluster, exits: &Exits) -> Result<(), Error> {
    let credentials = credentials(dir, cluster)?;
    cluster.regions.iter().try_for_each(|region| {
        region.nodes.iter().try_for_each(|node| {
            let exit = exits.get(&key(region, node)).copied();
            let path = dir.node_config(&key(region, node));
            Ok(file(dir, cluster, &credentials, (region, node), exit).write(&path)?)
        })
    })
}

/// Writes the configuration of these nodes of `cluster`.
pub fn write_some(
    dir: &DataDir,
    cluster: &Cluster,
    wanted: &[NodeKey],
    exits: &Exits,
) -> Result<(), Error> {
    let credentials = credentials(dir, cluster)?;
    wanted.iter().try_for_each(|wanted| {
        let unknown = || RequestError::NoNode(wanted.clone());
        let region = cluster.region(&wanted.region).ok_or_else(unknown)?;
        let node = region
            .nodes
            .iter()
            .find(|node| node.id == wanted.id)
            .ok_or_else(unknown)?;
        let exit = exits.get(wanted).copied();
        let file = file(dir, cluster, &credentials, (region, node), exit);
        Ok(file.write(&dir.node_config(wanted))?)
    })
}

fn key(region: &RegionPlan, node: &NodePlan) -> NodeKey {
    NodeKey::new(&region.name, node.id)
}

/// The roots of the accounts that have a name here; others need none.
fn credentials(dir: &DataDir, cluster: &Cluster) -> Result<Vec<Credential>, Error> {
    let mut credentials = vec![
        credential(
            ACCESS_KEY_ID,
            SECRET_ACCESS_KEY,
            &cluster.serving.first_account(),
        ),
        credential(SECOND_ACCESS_KEY, SECOND_ACCESS_KEY, SECOND_ACCOUNT),
    ];
    if cluster.serving.is_open() {
        let root = root_credential(dir, cluster)?;
        credentials.push(credential(
            &root.access_key_id,
            &root.secret_access_key,
            cluster
                .twin_account()
                .as_deref()
                .unwrap_or(&cluster.serving.first_account()),
        ));
    }
    Ok(credentials)
}

fn file(
    dir: &DataDir,
    cluster: &Cluster,
    credentials: &[Credential],
    (region, node): (&RegionPlan, &NodePlan),
    exit: Option<SocketAddr>,
) -> NodeFile {
    let home = dir.node(&key(region, node));
    let is_data = region.role == Role::Data;
    // Who came in later is known by the directory, also after it went and came back.
    let is_invited = region.came == Came::Invited;
    let founders = cluster
        .regions
        .iter()
        .filter(|region| region.came == Came::Founding);
    NodeFile {
        deployment: cluster.deployment.to_string(),
        region: region.name.to_string(),
        node: node.id,
        role: region.role,
        incarnation: region.incarnation.to_string(),
        // They know the cluster's recovery key as one.
        backup_recipients: Vec::new(),
        data_dir: home.join("data"),
        // Exactly one node may create the Region; it counts only while its log is empty.
        bootstrap: node.id == 1,
        // GetKeyLastUsage is to show what a test has just done.
        // All nodes are on one machine, so none can be paused while the others run.
        serving_leases: true,
        usage_interval_s: Some(1),
        signing_key: dir.signing_key(&region.name),
        invitation: is_invited.then(|| dir.invitation(&region.name)),
        // The gateway says who calls. So may a test that calls a node directly.
        trusted_proxies: vec!["127.0.0.0/8".to_owned()],
        listen: Listen {
            api: node.api().to_string(),
            health: None,
            cluster: node.cluster().to_string(),
        },
        tls: Tls {
            ca: dir.ca(),
            cert: home.join("node.pem"),
            key: home.join("node.key"),
            issuer: None,
        },
        api_tls: ApiTls {
            cert: dir.api_cert(),
            key: dir.api_key(),
            plain_http: true,
        },
        root_key: is_data.then(|| RootKey {
            file: dir.root_key(&region.name),
        }),
        member: region.nodes.iter().map(member).collect(),
        voter: if is_invited {
            Vec::new()
        } else {
            founders.map(voter).collect()
        },
        // A witness serves no calls.
        credential: if is_data {
            credentials.to_vec()
        } else {
            Vec::new()
        },
        oidc_issuer: cluster.serving.oidc_issuers.clone(),
        local: Some(Local {
            virtual_clock: true,
            exit,
            // A cluster that an older program made has none.
            recovery_key: Some(dir.recovery_key()).filter(|path| path.exists()),
            well_known_secret: SECRET_ACCESS_KEY.to_owned(),
            // Like a twin, it takes the ids of the emulator's users, roles and keys.
            twin: cluster
                .serving
                .twin_of
                .clone()
                .map(|of| of.conditions)
                .or(cluster.serving.emulator.drop_in.then(BTreeMap::new)),
        }),
    }
}

fn credential(id: &str, secret: &str, account: &str) -> Credential {
    Credential {
        access_key_id: id.to_owned(),
        secret_access_key: Some(secret.to_owned()),
        account: account.to_owned(),
    }
}

fn member(node: &NodePlan) -> Member {
    Member {
        id: node.id,
        cluster: node.cluster().to_string(),
        api: node.api().to_string(),
    }
}

fn voter(region: &RegionPlan) -> Voter {
    Voter {
        name: region.name.to_string(),
        role: region.role,
        incarnation: region.incarnation.to_string(),
        verifying_key: region.verifying_key.clone(),
        nodes: region
            .nodes
            .iter()
            .map(|n| n.cluster().to_string())
            .collect(),
    }
}
