//! What a Region that joins a deployment is started with: the directory that it is in, and where
//! the others are.

use kms_crypto::VerifyingKey;
use kms_state::{Directory, OperatorKey, SignedOrder, StopOrder, Voter, decode, encode};
use kms_types::{DeploymentId, Region, Timestamp};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error},
};
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use crate::config::NodeConfig;

/// An invitation, as JSON in the file that `invitation` of the configuration names. Holds no
/// secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Invitation {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The directory that the Region comes in with.
    pub directory: Directory,
    /// Where the nodes of the Regions are reached.
    pub nodes: BTreeMap<Region, Vec<String>>,
    /// The stops and bounds in force, which a restored Region applies before it serves (rule 15).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stop_orders: Vec<Hex<StopOrder>>,
    /// The orders about the deployment, which the Region verifies (rule 17).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deployment_orders: Vec<Hex<SignedOrder>>,
    /// All revoked operators. Revocations from before feature level 6 have no signed order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked_operators: Vec<Hex<(OperatorKey, Timestamp)>>,
}

/// A value that is written as one hexadecimal string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hex<T>(pub T);

impl<T: Serialize> Serialize for Hex<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        hex::encode(encode(&self.0)).serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Hex<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = hex::decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?;
        decode(&bytes).map(Self).map_err(D::Error::custom)
    }
}

/// An invitation that a node cannot be started with.
#[derive(Debug, thiserror::Error)]
pub enum InvitationError {
    /// The file cannot be read.
    #[error("cannot read the invitation `{}`", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The file is no invitation.
    #[error("`{}` is not an invitation from `meridian region invite`", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
    /// It is for somebody else.
    #[error("the invitation is not for this Region: its {0} differs")]
    Foreign(&'static str),
}

impl Invitation {
    pub(crate) fn signed_orders(&self) -> Vec<SignedOrder> {
        self.deployment_orders
            .iter()
            .map(|order| order.0.clone())
            .collect()
    }

    pub fn revoked(&self) -> BTreeMap<OperatorKey, Timestamp> {
        self.revoked_operators.iter().map(|pair| pair.0).collect()
    }

    /// Reads the file.
    pub fn read(path: &Path) -> Result<Self, InvitationError> {
        let io = |source| InvitationError::Io {
            path: path.to_owned(),
            source,
        };
        let damaged = |source| InvitationError::Damaged {
            path: path.to_owned(),
            source,
        };
        serde_json::from_str(&kms_os::file::read_text_file(path).map_err(io)?).map_err(damaged)
    }

    /// Refuses an invitation of another Region, incarnation or key before anything is written. A
    /// node that only joins passes no key, because a rekey may have replaced it.
    pub fn check(
        &self,
        config: &NodeConfig,
        signing: Option<VerifyingKey>,
    ) -> Result<(), InvitationError> {
        let foreign = |what| Err(InvitationError::Foreign(what));
        if self.deployment != config.deployment {
            return foreign("deployment");
        }
        // A Region in test mode has well-known secrets, and must not get a deployment's keys.
        let mut addresses = self.nodes.values().flatten();
        if config.local.is_some() && !addresses.all(|it| super::check::is_loopback(it)) {
            return foreign("mode (`[local]` cannot join Regions beyond loopback)");
        }
        match self.directory.voters.get(&config.region) {
            None => foreign("name"),
            Some(Voter { incarnation, .. }) if *incarnation != config.incarnation => {
                foreign("incarnation")
            }
            Some(Voter { role, .. }) if *role != config.role.into() => foreign("role"),
            Some(Voter { verifying_key, .. })
                if signing.is_some_and(|key| key != *verifying_key) =>
            {
                foreign("signing key (`signing_key` in the configuration)")
            }
            Some(_) => Ok(()),
        }
    }
}
