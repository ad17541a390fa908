//! A running cluster, and what tests talk to.

use aws_sdk_kms::{Client, config::Builder as ConfigBuilder};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::{collections::BTreeMap, ffi::OsStr, fmt, path::Path, time::Duration};

use crate::{
    builder::Builder,
    client, command,
    error::Error,
    status::{NodeStatus, Status},
    supervisor::{Announced, Supervisor},
    wait::wait_until,
};

/// How long a node that was started, healed or resumed may take to serve.
const READY_LIMIT: Duration = Duration::from_secs(90);

/// Regions of real processes on free ports of this machine. Dropping it ends them and deletes their
/// data.
pub struct Cluster {
    pub(crate) supervisor: Supervisor,
    endpoint: String,
    pub(crate) regions: Vec<String>,
    /// The faults that a request must have matched when the test ends.
    pub(crate) unchecked_faults: Mutex<Vec<u64>>,
}

impl Cluster {
    /// A cluster to describe and start.
    pub fn builder() -> Builder {
        Builder::default()
    }

    pub(crate) fn new(supervisor: Supervisor, announced: Announced, regions: Vec<String>) -> Self {
        Self {
            supervisor,
            endpoint: announced.endpoint,
            regions,
            unchecked_faults: Mutex::default(),
        }
    }

    /// The data Regions, in the order in which they were named or came.
    pub fn regions(&self) -> &[String] {
        &self.regions
    }

    /// The endpoint that serves every Region; the Region that a request is signed for chooses.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// A client of `region`, through whichever of its nodes serves.
    pub fn client(&self, region: &str) -> Client {
        Client::from_conf(self.config(region).build())
    }

    /// What [`Cluster::client`] is made of, to change before use: other credentials, retries,
    /// timeouts.
    pub fn config(&self, region: &str) -> ConfigBuilder {
        client::config(&self.endpoint, region)
    }

    /// A client of one node, `eu-west-1/2` or `eu-west-1/leader`.
    pub async fn node_client(&self, node: &str) -> Result<Client, Error> {
        let region = node.split('/').next().unwrap_or(node);
        let status = self.status().await?;
        let [found] = status.nodes(node)[..] else {
            return Err(Error::NotOneNode(node.to_owned()));
        };
        let endpoint = format!("http://{}", found.api);
        Ok(Client::from_conf(client::config(&endpoint, region).build()))
    }

    /// The environment in which other programs, such as the aws CLI, find the cluster.
    pub async fn env(&self) -> Result<BTreeMap<String, String>, Error> {
        let mut variables: BTreeMap<String, String> = self.ask(&["local", "env"]).await?;
        // A child inherits the shell's values of these, which a map cannot remove.
        let neutral = [
            ("AWS_PROFILE", "default"),
            ("AWS_DEFAULT_PROFILE", "default"),
            ("AWS_SESSION_TOKEN", ""),
            ("AWS_SECURITY_TOKEN", ""),
            ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "false"),
        ];
        let inherited = neutral
            .into_iter()
            .filter(|(name, _)| std::env::var_os(name).is_some());
        variables.extend(inherited.map(|(name, value)| (name.to_owned(), value.to_owned())));
        if variables.contains_key("AWS_PROFILE") || variables.contains_key("AWS_DEFAULT_PROFILE") {
            // botocore refuses a named profile that no file has, even the default one.
            let config = self.data_dir().join("aws-config");
            std::fs::write(&config, "[default]\n").map_err(|source| Error::Io {
                action: format!("write `{}`", config.display()),
                source,
            })?;
            variables.insert("AWS_CONFIG_FILE".into(), config.display().to_string());
        }
        Ok(variables)
    }

    /// The cluster's directory: configuration, nodes' logs, data. It goes with the cluster, unless
    /// the environment variable MERIDIAN_TESTKIT_KEEP is set.
    pub fn data_dir(&self) -> &Path {
        self.supervisor.data_dir()
    }

    /// The process that owns the nodes.
    pub fn supervisor_pid(&self) -> u32 {
        self.supervisor.pid()
    }

    /// What every Region and node is doing.
    pub async fn status(&self) -> Result<Status, Error> {
        self.ask(&["local", "status"]).await
    }

    /// Waits until every node of `target` serves: a Region, a node, or the whole cluster if `None`.
    pub async fn wait_ready(&self, target: Option<&str>) -> Result<(), Error> {
        let what = format!("every node of {} serves", target.unwrap_or("the cluster"));
        wait_until(what, READY_LIMIT, || async {
            // A command that fails is one look without an answer; the next one may have it.
            let status = self.status().await.ok()?;
            let nodes: Vec<&NodeStatus> = match target {
                Some(target) => status.nodes(target),
                None => status
                    .regions
                    .iter()
                    .flat_map(|region| &region.nodes)
                    .collect(),
            };
            // Of no nodes at all, `all` would be true.
            (!nodes.is_empty() && nodes.iter().all(|node| node.ready)).then_some(())
        })
        .await
    }

    /// The JSON answer of any `meridian` command about this cluster, for example
    /// `["local", "clock", "show"]`.
    pub async fn command(&self, words: &[&str]) -> Result<serde_json::Value, Error> {
        self.ask(words).await
    }

    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        arguments: &[impl AsRef<OsStr>],
    ) -> Result<T, Error> {
        command::ask(&self.supervisor, arguments).await
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            endpoint, regions, ..
        } = self;
        f.debug_struct("Cluster")
            .field("endpoint", endpoint)
            .field("regions", regions)
            .finish_non_exhaustive()
    }
}
