//! What a drill runs on: a local cluster, which it may do everything to, or a deployment, which its
//! operator has described.

use kms_admin::{access::Access, operator::Operator};
use kms_os::table::escape_text;
use kms_types::Region;
use meridian_apptest::FileView;
use meridian_local::{
    control,
    credentials::root_credential,
    environment::Environment,
    layout::{Cluster, DataDir, RegionPlan},
    node_key::NodeKey,
    operator::{self, LocalOperator},
    protocol::{Action, Request},
    seen_calls::ClientTally,
};
use std::{
    net::SocketAddr,
    ops::Deref,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    callers::Callers,
    error::{Error, SetupError, StepError},
    observer::Observer,
    plan::Plan,
    wording::counted,
};

/// Regions to work on.
pub enum Ground {
    /// On this machine.
    Local(Box<LocalGround>),
    /// A deployment, with the plan that its operator has confirmed.
    Site(Arc<Plan>),
}

/// A local cluster, and the files that go with its keys.
pub struct LocalGround {
    /// The cluster.
    pub environment: Environment,
    /// Absent without an application, and on a cluster that outlives the drill.
    pub files: Option<Arc<FileView>>,
    /// Gets the private files if the cluster is kept.
    pub outputs: PathBuf,
    /// Where the drill itself writes, besides its store.
    pub report_dir: Option<PathBuf>,
}

impl Deref for LocalGround {
    type Target = Environment;

    fn deref(&self) -> &Environment {
        &self.environment
    }
}

impl LocalGround {
    /// Real files that have changed may be encrypted under the cluster's keys, so those are kept.
    async fn close(self, keep: bool) -> Result<(), Error> {
        let Some(files) = &self.files else {
            return Ok(self.environment.close(keep).await?);
        };
        let own = self.dir.root();
        let changed = files.changed_files().ok().flatten().map(|mut all| {
            let reports = self.report_dir.iter().flat_map(|it| it.canonicalize());
            let ours = Vec::from_iter(reports.chain([own.to_owned()]));
            all.retain(|path| !ours.iter().any(|it| Path::new(path).starts_with(it)));
            all
        });
        let reason = match changed.as_deref() {
            // No list of paths covers all that a program can reach.
            _ if files.is_in_place() => Some("Your commands ran in place".to_owned()),
            Some([]) => None,
            Some([only]) => Some(format!("`{only}` has changed")),
            Some([first, rest @ ..]) => Some(format!(
                "`{first}` and {} have changed",
                counted(rest.len(), "other file")
            )),
            None => Some("Your files may have changed".to_owned()),
        };
        if let Some(reason) = &reason {
            let dir = shell_words::quote(&own.to_string_lossy()).into_owned();
            let line = format!(
                "{reason}, so the keys are kept. To use them: meridian local up --data-dir {dir}"
            );
            kms_os::say_err!("{}", escape_text(&line));
        }
        if keep && let Err(error) = files.export(&self.outputs) {
            kms_os::say_err!("warning: the files that your commands wrote were not kept: {error}");
        }
        Ok(self.environment.close(keep || reason.is_some()).await?)
    }
}

impl Ground {
    /// Returns the view of the files that the application's commands share.
    pub fn files(&self) -> Option<Arc<FileView>> {
        match self {
            Self::Local(local) => local.files.clone(),
            Self::Site(_) => None,
        }
    }

    /// What it consists of now.
    pub fn cluster(&self) -> Arc<Cluster> {
        match self {
            Self::Local(environment) => environment.cluster(),
            Self::Site(plan) => plan.site().cluster(),
        }
    }

    /// One of its Regions.
    pub fn region(&self, name: &Region) -> Option<RegionPlan> {
        self.cluster().region(name).cloned()
    }

    /// The data Regions.
    pub fn data_regions(&self) -> Vec<Region> {
        let cluster = self.cluster();
        let regions = cluster.data_regions();
        regions.map(|region| region.name.clone()).collect()
    }

    /// Where each node of a Region says whether it serves.
    pub fn nodes(&self, region: &Region) -> Vec<SocketAddr> {
        let plan = self.region(region).into_iter();
        plan.flat_map(|plan| plan.nodes)
            .map(|node| node.api())
            .collect()
    }

    /// True if it ends with the drill.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Local(environment) if environment.is_temporary())
    }

    /// Looks at it anew, after a change of its nodes or Regions.
    pub fn refresh(&self) -> Result<(), Error> {
        match self {
            Self::Local(environment) => Ok(environment.refresh()?),
            Self::Site(_) => Ok(()),
        }
    }

    /// The directory of a local cluster. Steps that need it are refused elsewhere, before anything
    /// begins.
    pub fn dir(&self) -> Result<&DataDir, Error> {
        match self {
            Self::Local(environment) => Ok(&environment.dir),
            Self::Site(_) => Err(StepError::NotAllowed("do this with").into()),
        }
    }

    /// Gives operators' commands.
    pub fn operator(&self) -> Result<Operator, Error> {
        match self {
            Self::Local(environment) => Ok(Operator::of_cluster(&environment.dir)?),
            Self::Site(plan) => plan.site().operator(),
        }
    }

    /// Returns what the operator's procedures need.
    pub fn access(&self) -> Result<Access, Error> {
        let regions = &self.cluster().regions;
        Ok(match self {
            Self::Local(environment) => operator::access(&environment.dir, regions)?,
            Self::Site(plan) => Access::new(plan.site().operator()?, operator::contacts(regions)),
        })
    }

    /// Clients of these Regions, as applications reach them.
    pub fn callers(&self, regions: &[Region], observer: Arc<Observer>) -> Callers {
        match self {
            Self::Local(environment) => {
                self.callers_at(&environment.cluster().endpoint(), regions, observer)
            }
            Self::Site(plan) => Callers::of_site(plan.site().clients(), observer),
        }
    }

    /// Clients of these Regions at a local cluster's gateway or node.
    pub fn callers_at(&self, url: &str, regions: &[Region], observer: Arc<Observer>) -> Callers {
        let callers = Callers::new(url, regions, observer);
        match self {
            Self::Local(it) if !it.is_temporary() => {
                callers.guarded(it.cluster().serving.first_account())
            }
            _ => callers,
        }
    }

    /// Returns the environment in which a user's command reaches these Regions.
    pub async fn command_environment(&self) -> Result<meridian_runner::Environment, Error> {
        match self {
            Self::Local(environment) => {
                let cluster = environment.cluster();
                let root = root_credential(&environment.dir, &cluster)?;
                let first = cluster
                    .data_regions()
                    .next()
                    .ok_or(SetupError::NoDataRegion)?;
                let key = (root.access_key_id.as_str(), root.secret_access_key.as_str());
                let mut variables = meridian_runner::Environment::new(
                    &cluster.endpoint(),
                    first.name.as_str(),
                    key,
                );
                // Some clients, such as MongoDB's, reach KMS only over TLS.
                for name in ["AWS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"] {
                    variables.set(name, &environment.dir.api_ca().to_string_lossy());
                }
                if cluster.serving.services.is_some() {
                    variables
                        .add_services(&meridian_local::ENDPOINT_VARIABLES, &cluster.endpoint());
                }
                Ok(variables)
            }
            Self::Site(plan) => plan.site().command_environment().await,
        }
    }

    /// Returns the KMS requests of other clients so far; `None` where the drill cannot see them.
    pub async fn other_clients(&self) -> Result<Option<Vec<ClientTally>>, Error> {
        match self {
            Self::Local(environment) => Ok(Some(control::report(&environment.dir).await?.clients)),
            Self::Site(_) => Ok(None),
        }
    }

    /// Does something to nodes.
    pub async fn act(&self, action: Action, nodes: &[NodeKey]) -> Result<(), Error> {
        match self {
            Self::Local(environment) => {
                let nodes = nodes.to_vec();
                control::request(&environment.dir, &Request::Fault { action, nodes }).await?;
                Ok(())
            }
            Self::Site(plan) => plan.act(action, nodes).await,
        }
    }

    /// Whether a node serves. A local supervisor takes it for ready only after the process that it
    /// asked for has answered.
    pub async fn is_ready(&self, node: &NodeKey) -> Result<bool, Error> {
        match self {
            Self::Local(environment) => {
                let report = control::report(&environment.dir).await?;
                let mut nodes = report.nodes();
                Ok(nodes.any(|(region, seen)| {
                    region.name == node.region && seen.id == node.id && seen.ready
                }))
            }
            Self::Site(plan) => Ok(plan.site().is_ready(node).await),
        }
    }

    /// Ends what ends with the drill; its data stays if somebody may want to look.
    pub async fn close(self, keep: bool) -> Result<(), Error> {
        match self {
            Self::Local(environment) => environment.close(keep).await,
            Self::Site(_) => Ok(()),
        }
    }
}
