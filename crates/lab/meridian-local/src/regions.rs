//! Regions come and go while the cluster runs, by the directory change that the others agree on
//! ([ADR 0018](../../../../docs/adr/0018-directory-changes.md)): an operator's commands first,
//! processes second.

pub mod recover;
pub mod recovery;

use kms_admin::{
    AdminError, OperatorError, confirm::ConfirmArgs, node_file::Role, operator::Operator,
};
use kms_os::{error::damaged, file::write_output, system::OsEntropy};
use kms_procedures::{
    ProcedureError, Remainder,
    regions::{RegionChange, Renewal, prepare::PreparedRegion},
};
use kms_types::Region;

use std::{
    fs,
    time::{Duration, Instant},
};

use crate::{
    clock, control,
    error::{Error, RegionError, RequestError, SpecError, io_error},
    generate::{self, Places},
    identities,
    layout::{Cluster, DataDir, RegionPlan},
    node_key::NodeKey,
    operator::{LocalOperator, access},
    protocol::Request,
    spec::{MAX_REGIONS, warn_if_large},
};

const POLL: Duration = Duration::from_millis(25);
/// Processes are killed, not asked.
const END_TIMEOUT: Duration = Duration::from_secs(20);

/// A Region that is to come in.
pub struct Newcomer {
    /// Its name.
    pub region: Region,
    /// Data or witness.
    pub role: Role,
    /// Its ports.
    pub places: Places,
    /// How long everything may take.
    pub wait: Duration,
}

/// Makes the Region, has the others let it in, starts its nodes, and returns when they serve, vote,
/// and can be called by users. A Region of this name that was removed a moment ago is waited for,
/// until no key counts it as a member. What was begun and not finished is taken up again: the
/// others may have agreed on it meanwhile.
pub async fn let_in(dir: &DataDir, newcomer: Newcomer) -> Result<RegionPlan, Error> {
    let Newcomer {
        region,
        role,
        places,
        wait,
    } = newcomer;
    let cluster = Cluster::open(dir)?;
    let until = Instant::now() + wait;
    if cluster.region(&region).is_some() {
        return Err(RegionError::Exists(region).into());
    }
    if cluster.regions.len() >= MAX_REGIONS {
        return Err(RegionError::TooMany(MAX_REGIONS).into());
    }
    // Only a cluster that runs can be asked.
    control::report(dir).await?;
    warn_if_large(cluster.data_regions().count() + usize::from(role == Role::Data));
    // An invitation can be agreed on although its answer was lost. With other keys than those the
    // Regions would have let in one whose key nobody has (ADR 0016).
    let plan = match prepared(dir, &region)? {
        Some(plan) => plan,
        None => prepare(dir, &region, role, places)?,
    };
    let again = |error: Error| RegionError::NotLetIn {
        region: region.clone(),
        cause: Box::new(error),
    };
    let invited = invite(dir, &cluster, &plan, Admission::New, until).await;
    invited.map_err(again)?;
    control::request(dir, &Request::SetRegion { plan: plan.clone() })
        .await
        .map_err(again)?;
    // It is in: from now on the plan in `cluster.json` counts.
    let path = dir.prepared(&region);
    fs::remove_file(&path).map_err(io_error("remove", &path))?;
    takes_part(dir, &plan, until).await?;
    Ok(plan)
}

/// A Region that was made and not let in.
fn prepared(dir: &DataDir, region: &Region) -> Result<Option<RegionPlan>, Error> {
    let path = dir.prepared(region);
    if path.exists() {
        let text = fs::read(&path).map_err(io_error("read", &path))?;
        return Ok(serde_json::from_slice(&text)
            .map(Some)
            .map_err(damaged(&path))?);
    }
    // An earlier history under a new incarnation would be taken for a Region that went back.
    match dir.region(region) {
        path if path.exists() => Err(RegionError::HasPast(path).into()),
        _ => Ok(None),
    }
}

fn prepare(
    dir: &DataDir,
    region: &Region,
    role: Role,
    places: Places,
) -> Result<RegionPlan, Error> {
    let plan = generate::newcomer(dir, region, role, places, &mut OsEntropy)?;
    let path = dir.prepared(region);
    let text = serde_json::to_vec_pretty(&plan).map_err(damaged(&path))?;
    write_output(&path, text.as_ref()).map_err(io_error("write", &path))?;
    Ok(plan)
}

/// How a Region comes to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Admission {
    /// As a new one.
    New,
    /// As one of theirs that was lost.
    Renewed,
}

/// Repeats what is refused, because an injected fault may end meanwhile.
async fn invite(
    dir: &DataDir,
    cluster: &Cluster,
    plan: &RegionPlan,
    admission: Admission,
    until: Instant,
) -> Result<(), Error> {
    let prepared = PreparedRegion {
        region: plan.name.clone(),
        role: plan.role,
        incarnation: plan.incarnation,
        verifying_key: plan.verifying_key.clone(),
    };
    let nodes = Vec::from_iter(plan.nodes.iter().map(|node| node.cluster().to_string()));
    let change = RegionChange {
        access: &access(dir, &cluster.without(&plan.name).regions)?,
        proposer: None,
    };
    loop {
        let renewal = Renewal {
            // What is renewed here was killed before.
            confirmation: plan.name.to_string(),
            ..Renewal::default()
        };
        let reply = match admission {
            Admission::New => change.invite(&prepared, &nodes).await,
            Admission::Renewed => change.renew(&prepared, &nodes, renewal).await,
        };
        match reply {
            Ok(admitted) => {
                let path = dir.invitation(&plan.name);
                let written = write_output(&path, admitted.reply.invitation.as_bytes());
                written.map_err(io_error("write", &path))?;
                return Ok(Remainder::conclude(&admitted.remainders)?);
            }
            Err(ProcedureError::Operator(OperatorError::Refused(
                AdminError::Refused(_) | AdminError::Unavailable(_),
            ))) if Instant::now() < until => tokio::time::sleep(POLL).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Every node serves, the Region has read what the others agreed on, users can call it, and its
/// time is theirs.
async fn takes_part(dir: &DataDir, plan: &RegionPlan, until: Instant) -> Result<(), Error> {
    let operator = Operator::of_cluster(dir)?;
    let cluster = Cluster::open(dir)?;
    loop {
        let report = control::report(dir).await?;
        let serves = report
            .region(&plan.name)
            .is_some_and(|seen| seen.nodes.iter().all(|node| node.ready));
        if serves && votes(&operator, plan).await {
            break;
        }
        if Instant::now() > until {
            let what = if serves {
                "has no vote yet"
            } else {
                "does not serve yet"
            };
            let region = plan.name.clone();
            return Err(RegionError::NotReady { region, what }.into());
        }
        tokio::time::sleep(POLL).await;
    }
    // The others may have been moved forward before it came.
    clock::catch_up(dir, plan).await?;
    // At least a moment, however late it is: the Region votes, and the identity key is on its way.
    let left = until
        .saturating_duration_since(Instant::now())
        .max(Duration::from_secs(5));
    identities::everywhere(
        dir,
        &Cluster {
            // Only the newcomer is waited for; another Region may be away.
            regions: vec![plan.clone()],
            ..cluster
        },
        left,
    )
    .await
}

async fn votes(operator: &Operator, plan: &RegionPlan) -> bool {
    let addresses: Vec<String> = plan
        .nodes
        .iter()
        .map(|node| node.cluster().to_string())
        .collect();
    let views =
        futures::future::join_all(addresses.iter().map(|address| operator.status(address))).await;
    views.into_iter().flatten().any(|view| {
        view.is_leader()
            && view
                .directory
                .is_some_and(|directory| directory.votes && !directory.reading)
    })
}

/// Has the others remove the Region, ends its nodes, and deletes what it had. One that the others
/// removed before is only ended and deleted. Keys that no other Region holds stop it, unless their
/// loss is confirmed.
pub async fn turn_out(dir: &DataDir, region: &Region, confirm: &ConfirmArgs) -> Result<(), Error> {
    let cluster = Cluster::open(dir)?;
    let plan = cluster.region(region).cloned();
    let plan = plan.ok_or_else(|| RequestError::NoRegion(region.clone()))?;
    if cluster.without(region).data_regions().next().is_none() {
        return Err(RequestError::OnlyDataRegion(region.clone()).into());
    }
    let change = RegionChange {
        access: &access(dir, &cluster.regions)?,
        proposer: None,
    };
    let notify = |notice: &str| kms_os::say_err!("{notice}");
    let report = change.remove(region, false, confirm, notify).await?;
    // Only now: until the others have agreed, it is a voter that they count on.
    let request = Request::DropRegion {
        region: region.clone(),
    };
    control::request(dir, &request).await?;
    let nodes = plan.nodes.iter().map(|node| NodeKey::new(region, node.id));
    ended(dir, &nodes.collect::<Vec<_>>()).await?;
    let path = dir.region(region);
    fs::remove_dir_all(&path).map_err(io_error("remove", &path))?;
    Ok(Remainder::conclude(&report.remainders)?)
}

/// Waits until the processes are gone: who reaps them removes the files with their ids.
pub async fn ended(dir: &DataDir, nodes: &[NodeKey]) -> Result<(), Error> {
    let until = Instant::now() + END_TIMEOUT;
    while let Some(node) = nodes.iter().find(|node| dir.node_pid(node).exists()) {
        if Instant::now() > until {
            let node = node.clone();
            let after = END_TIMEOUT;
            return Err(RegionError::StillRuns { node, after }.into());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Adds a data Region of one node, unless the cluster has it.
pub(crate) async fn add_if_missing(dir: &DataDir, region: &Region) -> Result<(), Error> {
    let cluster = Cluster::open(dir)?;
    if cluster.region(region).is_some() {
        return Ok(());
    } else if let Some(home) = identities::stopped_home(dir).await? {
        return Err(SpecError::HomeStopped(home).into());
    }
    let newcomer = Newcomer {
        region: region.clone(),
        role: Role::Data,
        places: Places::free(Role::Data, 1, &mut OsEntropy)?,
        wait: Duration::from_secs(60),
    };
    match let_in(dir, newcomer).await {
        Err(error) if cluster.serving.emulates => {
            Err(SpecError::NotAdded(region.clone(), error.explain()).into())
        }
        result => result.map(drop),
    }
}
