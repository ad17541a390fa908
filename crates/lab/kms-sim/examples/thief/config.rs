//! The parts of a node's configuration file that a thief needs.

use kms_crypto::SigningKey;
use kms_engine::signing_keys::SigningKeys;
use kms_raft::Peer;
use kms_types::{Incarnation, NodeId, Region};
use serde::Deserialize;
use std::{collections::BTreeMap, error::Error, fs, path::PathBuf, sync::Arc};
use zeroize::Zeroizing;

#[derive(Deserialize)]
pub(crate) struct NodeConfig {
    pub(crate) region: Region,
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) data_dir: PathBuf,
    pub(crate) tls: Tls,
    pub(crate) root_key: Option<RootKey>,
    signing_key: PathBuf,
    member: Vec<Member>,
    voter: Vec<Voter>,
}

#[derive(Deserialize)]
pub(crate) struct Tls {
    pub(crate) ca: PathBuf,
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

#[derive(Deserialize)]
pub(crate) struct RootKey {
    pub(crate) file: PathBuf,
}

#[derive(Deserialize)]
struct Member {
    id: NodeId,
    cluster: String,
}

#[derive(Deserialize)]
struct Voter {
    name: Region,
    nodes: Vec<String>,
}

impl NodeConfig {
    pub(crate) fn signing_keys(&self) -> Result<SigningKeys, Box<dyn Error>> {
        let mut keys = Vec::new();
        for line in fs::read_to_string(&self.signing_key)?.lines() {
            let mut seed = Zeroizing::new([0; 32]);
            hex::decode_to_slice(line, seed.as_mut_slice())?;
            keys.push(Arc::new(SigningKey::from_seed(seed)));
        }
        let (newest, earlier) = keys.split_first().ok_or("the signing key file is empty")?;
        Ok(SigningKeys::new(newest.clone(), earlier.to_vec()))
    }

    pub(crate) fn member(&self, node: NodeId) -> Option<Peer> {
        let member = self.member.iter().find(|member| member.id == node)?;
        Some(Peer {
            cluster: member.cluster.clone(),
            ..Peer::default()
        })
    }

    pub(crate) fn peer_regions(&self) -> BTreeMap<Region, Vec<String>> {
        let others = self.voter.iter().filter(|voter| voter.name != self.region);
        others
            .map(|voter| (voter.name.clone(), voter.nodes.clone()))
            .collect()
    }
}
