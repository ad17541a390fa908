//! A deployment that others rely on, and what its operator lets a drill do to it: a file.
//!
//! Machines are stopped and started by the operator's own commands. What the drill does itself, it
//! does as a client and as an operator of Meridian, and to keys of its own alone.

use kms_admin::{node_file::Role, operator::Operator};
use kms_client::{AwsEnvironment, Client, ClientError, Credentials, service::KMS};
use kms_types::{DeploymentId, Incarnation, NodeId, Region};
use meridian_local::{
    layout::{Came, Cluster, NodePlan, RegionPlan, Serving, VERSION},
    node_key::NodeKey,
    probe::Probe,
    protocol::Action,
    target::Selector,
};
use meridian_runner::Environment;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::Mutex;

use crate::{
    definition::{Call, Condition, Definition, Promote, Step, Time, Written},
    error::{Error, SetupError, StepError},
    site_command,
    undo::{NodeRepair, SiteUndo, Undo, UndoDir},
};

const READY_TIMEOUT: Duration = Duration::from_secs(2);
const START_TIMEOUT: Duration = Duration::from_secs(15);

/// The file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct File {
    /// What is typed to confirm a drill.
    name: String,
    operator: OperatorFiles,
    #[serde(rename = "region")]
    regions: Vec<SiteRegion>,
    #[serde(default = "nothing")]
    commands: Commands,
}

/// The certificate of an operator of the deployment, in PEM files.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct OperatorFiles {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SiteRegion {
    name: Region,
    /// Where clients call; none for a witness.
    endpoint: Option<String>,
    #[serde(rename = "node")]
    nodes: Vec<SiteNode>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SiteNode {
    id: NodeId,
    address: IpAddr,
    /// The port for nodes and operators.
    cluster: u16,
    /// The port that answers `/ready`.
    health: u16,
}

/// Programs with their arguments, in which `{region}` and `{node}` stand for the machine.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Commands {
    kill: Option<Vec<String>>,
    stop: Option<Vec<String>>,
    start: Option<Vec<String>>,
    pause: Option<Vec<String>>,
    resume: Option<Vec<String>>,
    /// How long one may take.
    #[serde(default = "a_minute")]
    within: Time,
}

impl Commands {
    fn of(&self, action: Action) -> Option<&Vec<String>> {
        let words = match action {
            Action::Kill => &self.kill,
            Action::Stop => &self.stop,
            Action::Start => &self.start,
            Action::Pause => &self.pause,
            Action::Resume => &self.resume,
        };
        words.as_ref()
    }
}

fn nothing() -> Commands {
    Commands {
        kill: None,
        stop: None,
        start: None,
        pause: None,
        resume: None,
        within: a_minute(),
    }
}

fn a_minute() -> Time {
    Time::from_ms(60_000)
}

pub(crate) fn parse(text: &str) -> Result<File, kms_config::ContentError> {
    kms_config::parse_toml(text)
}

/// The deployment, ready to be worked on.
pub struct Site {
    name: String,
    cluster: Arc<Cluster>,
    operator: OperatorFiles,
    commands: Commands,
    clients: BTreeMap<Region, Arc<Client>>,
    /// The endpoints of the data Regions, in the order of the file.
    endpoints: Vec<(Region, String)>,
    credentials: Credentials,
    probe: Probe,
    /// Locked while a command for the node runs.
    busy: BTreeMap<NodeKey, Arc<Mutex<()>>>,
    /// Absent until the plan is confirmed.
    undo: Mutex<Option<(UndoDir, SiteUndo)>>,
}

impl Site {
    /// Reads the file; the credentials are those that AWS's own programs would use.
    pub fn read(path: &Path, environment: &AwsEnvironment) -> Result<Self, Error> {
        let fail = |why: String| SetupError::Site {
            path: path.to_owned(),
            why,
        };
        let text = kms_os::file::read_text_file(path).map_err(|error| fail(error.to_string()))?;
        let File {
            name,
            operator,
            regions,
            commands,
        } = parse(&text).map_err(|error| fail(error.to_string()))?;
        let credentials = Credentials::new(environment.clone());
        let mut clients = BTreeMap::new();
        for region in &regions {
            if let Some(endpoint) = &region.endpoint {
                let open = || -> Result<Client, ClientError> {
                    let credentials = credentials.clone();
                    let name = region.name.as_str();
                    let endpoint = Some(endpoint.as_str());
                    Client::open(&KMS, name, endpoint, environment, credentials)
                };
                let client = open().map_err(|error| fail(error.to_string()))?;
                clients.insert(region.name.clone(), Arc::new(client));
            }
        }
        let endpoint = |region: &SiteRegion| Some((region.name.clone(), region.endpoint.clone()?));
        let endpoints = regions.iter().filter_map(endpoint).collect();
        let home = path.parent().unwrap_or(Path::new(""));
        let OperatorFiles { ca, cert, key } = operator;
        let cluster = Arc::new(shape(regions));
        Ok(Self {
            name,
            busy: cluster
                .nodes()
                .map(|(node, _)| (node, Arc::default()))
                .collect(),
            undo: Mutex::default(),
            cluster,
            operator: OperatorFiles {
                ca: home.join(ca),
                cert: home.join(cert),
                key: home.join(key),
            },
            commands,
            clients,
            endpoints,
            credentials,
            probe: Probe::new(),
        })
    }

    /// What is typed to confirm a drill.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Regions and nodes.
    pub fn cluster(&self) -> Arc<Cluster> {
        self.cluster.clone()
    }

    /// A client for each data Region.
    pub fn clients(&self) -> &BTreeMap<Region, Arc<Client>> {
        &self.clients
    }

    /// Returns the environment that points a user's command to the deployment, with the
    /// credentials that the drill itself uses there.
    pub async fn command_environment(&self) -> Result<Environment, Error> {
        let keys = self.credentials.current(kms_os::system::now()).await;
        let keys = keys.map_err(|error| SetupError::Application(error.to_string()))?;
        let (region, endpoint) = self.endpoints.first().ok_or(SetupError::NoDataRegion)?;
        let mut environment = Environment::new(
            endpoint,
            region.as_str(),
            (&keys.access_key_id, &keys.secret),
        );
        if let Some(token) = &keys.session_token {
            environment.set("AWS_SESSION_TOKEN", token);
        }
        for (region, endpoint) in &self.endpoints {
            let name = region.as_str().to_uppercase().replace('-', "_");
            environment.set(&format!("MERIDIAN_ENDPOINT_{name}"), endpoint);
        }
        Ok(environment)
    }

    /// Gives operators' commands.
    pub fn operator(&self) -> Result<Operator, Error> {
        let OperatorFiles { ca, cert, key } = &self.operator;
        Ok(Operator::load(ca, cert, key)?)
    }

    /// How long a command may take, including its wait for an interrupted one.
    pub fn patience(&self) -> Duration {
        2 * self.commands.within.duration()
    }

    /// From now on, writes the undo of each fault to a file before the fault begins.
    pub(crate) async fn open_undo(&self) -> Result<(), Error> {
        let undo = SiteUndo {
            name: self.name.clone(),
            directory: std::env::current_dir().unwrap_or_default(),
            within_ms: self.commands.within.as_ms(),
            ..SiteUndo::default()
        };
        *self.undo.lock().await = Some((UndoDir::create(&Undo::Site(undo.clone()))?, undo));
        Ok(())
    }

    /// Unlocks the undo directory, and returns its path.
    pub(crate) async fn close_undo(&self) -> Option<PathBuf> {
        let (dir, undo) = self.undo.lock().await.take()?;
        // The undo stays for a node that does not come up.
        let _ = tokio::time::timeout(START_TIMEOUT, async {
            for repair in &undo.started {
                while !self.is_ready(&repair.node).await {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        })
        .await;
        Some(dir.path)
    }

    /// Whether a node serves.
    pub async fn is_ready(&self, node: &NodeKey) -> bool {
        let mut nodes = self.cluster.nodes();
        let plan = nodes.find(|(key, _)| key == node).map(|(_, plan)| plan);
        match plan {
            Some(plan) => self.probe.ready(plan.api(), READY_TIMEOUT).await == Some(true),
            None => false,
        }
    }

    /// Whether every node does.
    pub async fn serves(&self) -> bool {
        let nodes = self.cluster.nodes();
        let asked = nodes.map(|(_, plan)| self.probe.ready(plan.api(), READY_TIMEOUT));
        let answers = futures::future::join_all(asked).await;
        answers.into_iter().all(|answer| answer == Some(true))
    }

    /// Runs the operator's command for each of the nodes, side by side.
    pub(crate) async fn act(&self, action: Action, nodes: &[NodeKey]) -> Result<(), Error> {
        let repairs = Vec::from_iter(nodes.iter().filter_map(|node| self.repair(action, node)));
        if !repairs.is_empty() {
            self.update_undo(|undo| repairs.into_iter().for_each(|it| undo.add(it)))
                .await?;
        }
        let ran = nodes.iter().map(|node| self.run(action, node));
        let ran = futures::future::join_all(ran).await;
        ran.into_iter().collect()
    }

    async fn run(&self, action: Action, node: &NodeKey) -> Result<(), Error> {
        let words = self.command(action, &node.region, &node.id.to_string());
        let words = words.ok_or(StepError::NotAllowed(word(action)))?;
        let busy = self.busy.get(node).cloned().unwrap_or_default();
        let busy = busy.lock_owned().await;
        let log = self
            .undo
            .lock()
            .await
            .as_ref()
            .and_then(|(dir, _)| dir.command_log(action));
        let limit = self.commands.within;
        let command = shell_words::join(&words);
        // The task outlives an interrupted step. Killing ssh would not cancel the remote stop,
        // which could then take effect after the start command.
        let task = tokio::spawn(async move {
            let _busy = busy;
            site_command::run(action, &words, Path::new("."), limit, log).await
        });
        task.await.map_err(|error| StepError::CommandFailed {
            command,
            why: error.to_string(),
        })??;
        // A full disk must not fail a repair. At worst, `heal` offers to repeat it.
        let _ = self.update_undo(|undo| undo.complete(action, node)).await;
        Ok(())
    }

    fn repair(&self, fault: Action, node: &NodeKey) -> Option<NodeRepair> {
        let action = match fault {
            Action::Kill | Action::Stop => Action::Start,
            Action::Pause => Action::Resume,
            Action::Start | Action::Resume => return None,
        };
        Some(NodeRepair {
            node: node.clone(),
            action,
            command: self.command(action, &node.region, &node.id.to_string())?,
            health: self.cluster.nodes().find(|(key, _)| key == node)?.1.api(),
        })
    }

    async fn update_undo(&self, change: impl FnOnce(&mut SiteUndo)) -> Result<(), Error> {
        if let Some((dir, undo)) = &mut *self.undo.lock().await {
            change(undo);
            dir.write(&Undo::Site(undo.clone()))?;
        }
        Ok(())
    }

    /// Returns the program and its arguments; `None` if the file has no such command.
    pub(crate) fn command(
        &self,
        action: Action,
        region: &Region,
        node: &str,
    ) -> Option<Vec<String>> {
        let filled = |word: &String| {
            word.replace("{region}", region.as_str())
                .replace("{node}", node)
        };
        Some(self.commands.of(action)?.iter().map(filled).collect())
    }

    /// Refuses a definition with steps that the operator has not allowed, or that need a cluster of
    /// the drill's own. Also the way back has to be allowed.
    pub fn check(&self, definition: &Definition) -> Result<(), Error> {
        for Written {
            number, line, step, ..
        } in definition.steps()
        {
            if let Err(why) = self.allows(step) {
                let refused = SetupError::NotOnSite { number, line, why };
                return Err(refused.into());
            }
        }
        Ok(())
    }

    fn allows(&self, step: &Step) -> Result<(), String> {
        let commands = |actions: &[Action]| {
            let is_missing = |action: &&Action| self.commands.of(**action).is_none();
            match actions.iter().find(is_missing) {
                Some(action) => Err(format!(
                    "the file has no command to {} a machine",
                    word(*action)
                )),
                None => Ok(()),
            }
        };
        match step {
            Step::Kill(_) => commands(&[Action::Kill, Action::Start]),
            Step::Stop(_) | Step::Restart(_) => commands(&[Action::Stop, Action::Start]),
            Step::Pause(_) => commands(&[Action::Pause, Action::Resume]),
            Step::Start(_) => commands(&[Action::Start]),
            Step::Resume(_) => commands(&[Action::Resume]),
            Step::Promote(Promote {
                without_majority: true,
                ..
            }) => Err("an unsafe promotion can lose changes".to_owned()),
            Step::WaitUntil(wait) if wait.condition == Condition::Excluded => {
                Err("it waits for a Region that is rolled back".to_owned())
            }
            Step::Probe(probe) if probe.at.nodes != Selector::All => {
                Err("only Regions can be probed there, not single nodes".to_owned())
            }
            Step::Probe(probe) if probe.call == Call::CreateKey => {
                Err("it would leave a key behind".to_owned())
            }
            Step::Hold(_)
            | Step::Run(_)
            | Step::RestartApp(_)
            | Step::TransferLeader(_)
            | Step::Probe(_)
            | Step::Promote(_)
            | Step::UpdatePrimary(_)
            | Step::BeginRotations(_)
            | Step::Rotate(_)
            | Step::TryChange(_)
            | Step::RevokeAccess(_)
            | Step::WaitUntil(_)
            | Step::Check(_) => Ok(()),
            _ => Err("it needs a local cluster".to_owned()),
        }
    }
}

fn word(action: Action) -> &'static str {
    match action {
        Action::Kill => "kill",
        Action::Stop => "stop",
        Action::Start => "start",
        Action::Pause => "pause",
        Action::Resume => "resume",
    }
}

/// As a local cluster is described. Who the Regions are to each other, no drill asks.
fn shape(regions: Vec<SiteRegion>) -> Cluster {
    let node = |node: SiteNode| NodePlan {
        id: node.id,
        host: node.address,
        api: node.health,
        cluster: node.cluster,
    };
    let region = |region: SiteRegion| RegionPlan {
        name: region.name,
        role: match region.endpoint {
            Some(_) => Role::Data,
            None => Role::Witness,
        },
        incarnation: Incarnation::from_random([0; 16]),
        verifying_key: String::new(),
        came: Came::Founding,
        gateway: None,
        nodes: region.nodes.into_iter().map(node).collect(),
    };
    Cluster {
        version: VERSION,
        deployment: DeploymentId::from_random([0; 16]),
        gateway: 0,
        serving: Serving::default(),
        regions: regions.into_iter().map(region).collect(),
    }
}
