//! Facts about the whole deployment, which every Region keeps as signed orders (rule 17).

use kms_crypto::{RecipientId, RecoveryPublic, VerifyingKey};
use kms_types::{Incarnation, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use crate::{Level, OperatorKey, SignedOrder, TheftAcknowledgement, TheftReport};

/// An order about the deployment, whose signature has been verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentOrder {
    /// The content.
    pub fact: DeploymentFact,
    /// When it was signed, by the signer's clock.
    pub issued_at: Timestamp,
    /// The signed form, which is passed on to other Regions.
    pub signed: SignedOrder,
}

/// The content of a [`DeploymentOrder`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentFact {
    /// Replaces the offline keys. It needs the signature of one of them.
    Trust(Box<TrustRoot>),
    /// Revokes an operator as of the order's time.
    Revocation(OperatorKey),
    /// Announces the nodes of a Region.
    Addresses(NodeAddresses),
    /// Reports a stolen kit or node.
    Theft(Box<TheftReport>),
    /// Takes secrets of earlier reports off the list.
    Acknowledgement(TheftAcknowledgement),
}

/// The offline keys that a deployment trusts, besides the authorities in a node's `ca.pem`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustRoot {
    /// The highest version is in force.
    pub version: u64,
    /// Verifies the orders of the recovery kit.
    pub kit: VerifyingKey,
    /// Encrypts backups and access key secrets for the recovery kit.
    pub recipient: RecoveryPublic,
    /// The recipients of earlier kits, for which `recipient` is used instead.
    pub replaced_recipients: BTreeSet<RecipientId>,
    /// Certificate authorities, in PEM.
    pub authorities: Vec<String>,
    /// Former authorities, in PEM. Orders from before the given time stay valid.
    pub retired: Vec<(String, Timestamp)>,
}

/// The cluster addresses of one incarnation of a Region.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeAddresses {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The highest version is in force. The remaining fields break a tie.
    pub version: u64,
    /// The addresses of its members.
    pub nodes: Vec<String>,
    /// The addresses of former members.
    pub former: BTreeSet<String>,
}

impl DeploymentFact {
    /// Returns the feature level from which a Region stores it, and may be sent it.
    pub fn level(&self) -> Level {
        match self {
            Self::Trust(_) | Self::Revocation(_) | Self::Addresses(_) => Level::DEPLOYMENT_ORDERS,
            Self::Theft(_) | Self::Acknowledgement(_) => Level::THEFT_ORDERS,
        }
    }
}

impl NodeAddresses {
    /// Updates a list of the Region's addresses. A list that names none of its nodes is kept: it
    /// leads through a proxy or a translated address, or is newer than this announcement.
    pub fn update(&self, known: &mut Vec<String>) {
        let is_node = |at: &String| self.nodes.contains(at) || self.former.contains(at);
        if known.is_empty() || known.iter().any(is_node) {
            known.retain(|address| !is_node(address));
            known.extend(self.nodes.iter().cloned());
        }
    }
}

impl TrustRoot {
    /// Returns the key to encrypt for, where `configured` is asked for.
    pub fn recipient_for<'a>(&'a self, configured: &'a RecoveryPublic) -> &'a RecoveryPublic {
        match self.replaced_recipients.contains(&configured.id()) {
            true => &self.recipient,
            false => configured,
        }
    }
}
