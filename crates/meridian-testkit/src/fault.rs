//! Any fault of `meridian local`, with an id by which it is counted and healed.

use serde::{Deserialize, de::IgnoredAny};
use std::fmt::Display;

use crate::{cluster::Cluster, error::Error};

/// A fault command with its arguments. `meridian local COMMAND --help` lists them.
///
/// ```no_run
/// # async fn test(cluster: &meridian_testkit::Cluster) -> Result<(), meridian_testkit::Error> {
/// use meridian_testkit::Fault;
/// let id = cluster.inject(Fault::new("disk-slow", &["eu-west-1", "150ms"])).await?;
/// cluster.inject(Fault::new("eventual-consistency", &[]).option("requests", 1)).await?;
/// cluster.heal_fault(id).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Fault {
    words: Vec<String>,
    must_match: bool,
}

/// A fault that is active, or has ended.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct InjectedFault {
    /// For [`Cluster::heal_fault`].
    pub id: u64,
    /// Repeats its random choices.
    pub seed: u64,
    /// The fault in words.
    pub description: String,
    /// The requests or transmissions that it has affected, if they are counted.
    pub hits: Option<u64>,
    /// The requests that a fault of `fail-calls` has selected, whether or not it affected them.
    pub matches: Option<u64>,
    /// `false` once it is healed, replaced or used up.
    pub active: bool,
}

#[derive(Deserialize)]
pub(crate) struct FaultList {
    pub(crate) faults: Vec<InjectedFault>,
}

impl Fault {
    /// Names the command, and its positional arguments.
    pub fn new(command: &str, arguments: &[&str]) -> Self {
        Self {
            words: ["local", command]
                .iter()
                .chain(arguments)
                .map(ToString::to_string)
                .collect(),
            must_match: command == "fail-calls",
        }
    }

    /// Lets the test pass although no request matches this `fail-calls`.
    pub fn may_miss(mut self) -> Self {
        self.must_match = false;
        self
    }

    /// Adds `--name=value`.
    pub fn option(self, name: &str, value: impl Display) -> Self {
        self.flag(&format!("{name}={value}"))
    }

    /// Adds `--name`.
    pub fn flag(mut self, name: &str) -> Self {
        self.words.push(format!("--{name}"));
        self
    }
}

impl Cluster {
    /// Injects one fault, and returns its id.
    pub async fn inject(&self, fault: impl Into<Fault>) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Injected {
            id: u64,
        }
        let Fault { words, must_match } = fault.into();
        let Injected { id } = self.ask(&words).await?;
        self.unchecked_faults
            .lock()
            .extend(must_match.then_some(id));
        Ok(id)
    }

    /// Lists the faults with their hits, oldest first, including those that have ended.
    pub async fn injected_faults(&self) -> Result<Vec<InjectedFault>, Error> {
        Ok(self
            .ask::<FaultList>(&["local", "faults", "--all"])
            .await?
            .faults)
    }

    /// Ends one fault, and leaves the others.
    pub async fn heal_fault(&self, id: u64) -> Result<(), Error> {
        self.ask::<IgnoredAny>(&["local", "heal", "--id", &id.to_string()])
            .await
            .map(drop)
    }
}
