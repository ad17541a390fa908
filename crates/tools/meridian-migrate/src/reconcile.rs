//! Gives the control records of multi-Region keys the proof that Regions require (invariant K1).
//!
//! A Region believes a committed record only with the signatures of a majority, and a key's first
//! record only if the key's id names its creator. Records of release 843016f have neither, so one
//! that had not reached every Region when they stopped might never reach them. Therefore every
//! Region learns the newest committed record of every key here, and stores the endorsements of the
//! others beside it. From then on the usual rules apply, and no node treats these keys specially.

use kms_region::MAX_ITEMS;
use kms_state::{Command, ControlRecord, Evidence, Proof, encode};
use kms_types::KeyId;
use sha2::{Digest, Sha256};
use std::{collections::BTreeSet, sync::Arc};

use crate::{
    Error, StoppedRegion, Summary, region::unfinished_directory_change, summary::EndorsedRegister,
};

/// What a Region has to apply.
#[derive(Default)]
pub(crate) struct Reconciliation {
    pub(crate) commands: Vec<Command>,
    /// The number of keys whose newest committed record the Region did not have.
    pub(crate) learned_records: u64,
}

/// `summaries` must have one for each voter, including `region` itself.
pub(crate) fn reconcile(
    region: &StoppedRegion,
    summaries: &[Summary],
) -> Result<Reconciliation, Error> {
    let mut result = Reconciliation::default();
    if region.state.is_excluded() {
        return Ok(result);
    }
    let voters = voters(region, summaries)?;
    let keys: BTreeSet<&KeyId> = voters.iter().flat_map(|v| v.registers.keys()).collect();
    let keys = Vec::from_iter(keys);
    // Peers pull the records of one log entry in one message. A key contributes up to one record
    // for each voter.
    for batch in keys.chunks((MAX_ITEMS / voters.len().max(1)).max(1)) {
        let mut records = Vec::new();
        let mut proofs = Vec::new();
        for key in batch {
            let views = KeyViews::of(key, &voters);
            views.check_outstanding()?;
            let own = region.state.committed(key);
            let committed = views.committed();
            result.learned_records += u64::from(committed.last().copied() != own);
            // Older records too: after an unsafe promotion they may name displaced material.
            let others = committed.iter().filter(|record| Some(**record) != own);
            records.extend(others.map(|record| ControlRecord::clone(record)));
            let current = committed.last().copied().into_iter();
            let current = current.chain(views.outstanding().map(|(_, record)| record).take(1));
            proofs.extend(current.filter_map(|record| views.proof(region, record)));
        }
        result.commands.push(Command::FromPeers {
            positions: Default::default(),
            proofs,
            command: Box::new(Command::CommitRecords { records }),
        });
    }
    Ok(result)
}

/// Returns the summaries of all voters, once they are known to describe one moment of the
/// deployment. Every Region makes the same checks, so that either all can be migrated or none.
fn voters<'a>(region: &StoppedRegion, all: &'a [Summary]) -> Result<Vec<&'a Summary>, Error> {
    let directory = region.state.directory();
    let mut voters = Vec::new();
    for name in directory.into_iter().flat_map(|d| d.voters.keys()) {
        let mut found = all.iter().filter(|summary| {
            summary.region() == name && summary.head.deployment == region.state.deployment()
        });
        let summary = found.next().ok_or_else(|| Error::MissingSummary {
            region: region.name.clone(),
            peer: name.clone(),
        })?;
        if found.any(|other| other.head.index != summary.head.index) {
            return Err(Error::ConflictingSummaries(name.clone()));
        }
        // A Region that was rolled back stays in the directory until an operator removes it.
        if !summary.head.is_excluded {
            voters.push(summary);
        }
    }
    for Summary { head, .. } in &voters {
        if head.directory.as_ref() != directory {
            return Err(unfinished_directory_change(&head.region));
        }
        for Summary { head: peer, .. } in &voters {
            if let Some(seen) = peer.seen.get(&head.region).filter(|at| **at > head.index) {
                return Err(Error::Outdated {
                    region: head.region.clone(),
                    index: head.index,
                    peer: peer.region.clone(),
                    seen: *seen,
                });
            }
        }
    }
    Ok(voters)
}

/// The registers of one key in the Regions that have one.
struct KeyViews<'a>(Vec<(&'a Summary, &'a EndorsedRegister)>);

impl<'a> KeyViews<'a> {
    fn of(key: &KeyId, voters: &[&'a Summary]) -> Self {
        let views = voters.iter();
        Self(Vec::from_iter(views.filter_map(|summary| {
            Some((*summary, summary.registers.get(key)?))
        })))
    }

    /// The distinct committed records, the newest last. A tombstone outranks every version.
    fn committed(&self) -> Vec<&'a Arc<ControlRecord>> {
        let records = self
            .0
            .iter()
            .filter_map(|(_, view)| view.committed.as_ref());
        let mut records = Vec::from_iter(records);
        records.sort_by_key(|record| (record.is_destroyed(), record.version.clone()));
        records.dedup();
        records
    }

    /// Accepted records that no Region knows to be committed or superseded.
    fn outstanding(&self) -> impl Iterator<Item = (&'a Summary, &'a Arc<ControlRecord>)> {
        let newest = self.committed().pop();
        self.0.iter().filter_map(move |(summary, view)| {
            let record = view.outstanding.as_ref()?;
            let is_open = newest.is_none_or(|n| !n.is_destroyed() && n.version < record.version);
            is_open.then_some((*summary, record))
        })
    }

    /// A primary finishes its own next record after the migration. Voters would refuse one that
    /// takes the key over or takes it from a member: there is no operator's order to show for it.
    fn check_outstanding(&self) -> Result<(), Error> {
        let newest = self.committed().pop();
        for (summary, record) in self.outstanding() {
            let Some(base) = newest.filter(|base| base.version.epoch == record.version.epoch)
            else {
                return Err(unfinished(summary, "promotion", record));
            };
            if base.members.keys().any(|member| !record.is_member(member)) {
                return Err(unfinished(summary, "eviction or deletion", record));
            }
        }
        Ok(())
    }

    /// The other Regions' endorsements of `record`. A Region does not store its own.
    fn proof(&self, region: &StoppedRegion, record: &ControlRecord) -> Option<Proof> {
        let mut evidence = Evidence {
            digest: Sha256::digest(encode(record)).into(),
            ..Evidence::default()
        };
        for (summary, view) in &self.0 {
            if *summary.region() != region.name {
                // Ignores endorsements of other records.
                (view.evidence.iter()).for_each(|other| evidence.merge(other.clone()));
            }
        }
        (!evidence.endorsements.is_empty()).then(|| Proof::Record {
            key: record.key,
            version: record.version.clone(),
            evidence,
        })
    }
}

fn unfinished(summary: &Summary, what: &str, record: &ControlRecord) -> Error {
    Error::Unfinished {
        region: summary.region().clone(),
        what: format!("{what} of key `{}`", record.key),
    }
}
