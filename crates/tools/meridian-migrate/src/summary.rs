//! What one stopped Region tells the others about multi-Region keys, and its file format.
//!
//! ```text
//! "meridian migration summary 1\n" ‖ head ‖ register* ‖ signature over the SHA-256 of all before
//! ```
//!
//! Head and registers are each behind their length. A summary holds no key material.

use kms_crypto::Signature;
use kms_state::{ControlRecord, Directory, Evidence, decode, encode};
use kms_types::{DeploymentId, KeyId, Region};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    Staging, StoppedRegion,
    error::{Error, malformed},
    files,
    node_dir::read_part,
};

const MAGIC: &[u8] = b"meridian migration summary 1\n";
const SIGNATURE_CONTEXT: &str = "meridian/v1/migration-summary";
const MAX_SUMMARY_MIB: u64 = 1024;
const EXPECTED: &str = "a summary of `meridian migrate --write-summary`";

/// The control records that one Region had when it stopped, each with its endorsement.
#[derive(Debug)]
pub struct Summary {
    pub(crate) head: Head,
    pub(crate) registers: BTreeMap<KeyId, EndorsedRegister>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) deployment: Option<DeploymentId>,
    pub(crate) region: Region,
    pub(crate) directory: Option<Directory>,
    pub(crate) is_excluded: bool,
    /// The index of the Region's last log entry.
    pub(crate) index: u64,
    /// The highest log index that it has seen each other Region at.
    pub(crate) seen: BTreeMap<Region, u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EndorsedRegister {
    pub(crate) committed: Option<Arc<ControlRecord>>,
    /// An accepted record that this Region does not know to be committed.
    pub(crate) outstanding: Option<Arc<ControlRecord>>,
    /// This Region's endorsements of the two, as far as a running node would give them.
    pub(crate) evidence: Vec<Evidence>,
}

impl Summary {
    /// Summarises a Region.
    pub fn of(region: &StoppedRegion) -> Self {
        let state = &region.state;
        let voters = state.directory().into_iter().flat_map(|d| d.voters.keys());
        let seen = voters.filter_map(|peer| Some((peer.clone(), state.peer_position(peer)?.index)));
        let head = Head {
            deployment: state.deployment(),
            region: region.name.clone(),
            directory: state.directory().cloned(),
            is_excluded: state.is_excluded(),
            index: region.index,
            seen: seen.collect(),
        };
        // An excluded Region has no vote, so its records prove nothing.
        let registers = state.registers().filter(|_| !state.is_excluded());
        let registers = registers.map(|(key, register)| {
            let committed = register.committed.clone();
            let outstanding = register.accepted.clone();
            let outstanding = outstanding.filter(|_| register.has_outstanding());
            let evidence = (committed.iter().chain(&outstanding))
                .filter(|r| state.stands_for(r) || r.version.epoch.region == region.name)
                .filter_map(|record| kms_region::endorsed(state, &region.signing_key, record))
                .collect();
            let endorsed = EndorsedRegister {
                committed,
                outstanding,
                evidence,
            };
            (*key, endorsed)
        });
        Self {
            head,
            registers: registers.collect(),
        }
    }

    /// The Region that this is a summary of.
    pub fn region(&self) -> &Region {
        &self.head.region
    }

    /// Writes the signed summary of `region` to the target of `staging`. Replaces an earlier
    /// summary, but no other file.
    pub fn write(region: &StoppedRegion, staging: &Staging) -> Result<(), Error> {
        let target = staging.target();
        if target.exists() && SummaryFile::read(target).is_err() {
            return Err(Error::Occupied {
                path: target.to_owned(),
                expected: "an earlier summary",
            });
        }
        let summary = Self::of(region);
        let mut bytes = MAGIC.to_vec();
        let registers = summary.registers.iter().map(|entry| encode(&entry));
        for part in [encode(&summary.head)].into_iter().chain(registers) {
            bytes.extend((part.len() as u32).to_le_bytes());
            bytes.extend(part);
        }
        let digest = Sha256::digest(&bytes);
        bytes.extend(encode(&region.signing_key.sign(SIGNATURE_CONTEXT, &digest)));
        files::write_file(&staging.result(), &bytes)?;
        SummaryFile::read(&staging.result())?;
        staging.publish()
    }
}

/// A summary whose signature has not been verified yet.
#[derive(Debug)]
pub struct SummaryFile {
    path: PathBuf,
    summary: Summary,
    digest: [u8; 32],
    signature: Signature,
}

impl SummaryFile {
    /// Reads a file that [`Summary::write`] wrote.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let bytes = files::read_limited(path, MAX_SUMMARY_MIB)?;
        Self::parse(path, &bytes)
            .ok_or_else(|| malformed(path, EXPECTED, "check the path, or copy the file again"))
    }

    fn parse(path: &Path, bytes: &[u8]) -> Option<Self> {
        fn next<T: DeserializeOwned>(input: &mut &[u8]) -> Option<T> {
            decode(&read_part(input).ok()?).ok()
        }
        const FRAME_LENGTH_AND_SIGNATURE_BYTES: usize = 4 + 8 + 64;
        let (signed, signature) = bytes.split_last_chunk::<FRAME_LENGTH_AND_SIGNATURE_BYTES>()?;
        let mut input = signed.strip_prefix(MAGIC)?;
        let head = next(&mut input)?;
        let mut registers = BTreeMap::new();
        while !input.is_empty() {
            let (key, register) = next(&mut input)?;
            registers.insert(key, register);
        }
        Some(Self {
            path: path.to_owned(),
            summary: Summary { head, registers },
            digest: Sha256::digest(signed).into(),
            signature: decode(signature).ok()?,
        })
    }

    /// Verifies the signature with the key that `reader` knows for the summary's Region.
    pub fn verify(self, reader: &StoppedRegion) -> Result<Summary, Error> {
        let head = &self.summary.head;
        let directory = reader.state.directory();
        let voter = directory.and_then(|directory| directory.voters.get(&head.region));
        let key = voter.map(|voter| voter.verifying_key);
        let verified = key.map(|key| key.verify(SIGNATURE_CONTEXT, &self.digest, &self.signature));
        match verified {
            Some(Ok(())) if head.deployment == reader.state.deployment() => Ok(self.summary),
            _ => Err(Error::ForeignSummary(self.path)),
        }
    }
}
