//! Gives the control records of multi-Region keys the proof that Regions require (invariant K1).
//!
//! A Region believes a committed record only with the signatures of a majority, and a key's first
//! record only if the key's id names its creator. Records of release 843016f have neither, so one
//! that had not reached every Region when they stopped might never reach them. Therefore every
//! Region learns the newest committed record of every key here, and stores the endorsements of the
//! others beside it. From then on the usual rules apply, and no node treats these keys specially.

use kms_region::MAX_ITEMS;
use kms_state::{Command, ControlRecord, Directory, Evidence, Proof, encode};
use kms_types::{DeploymentId, KeyId, Region};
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
    let deployment = region.state.deployment();
    let directory = region.state.directory();
    let voters = voters(&region.name, deployment, directory, summaries)?;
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
fn voters<'a>(
    region: &Region,
    deployment: Option<DeploymentId>,
    directory: Option<&Directory>,
    all: &'a [Summary],
) -> Result<Vec<&'a Summary>, Error> {
    let mut voters = Vec::new();
    for name in directory.into_iter().flat_map(|d| d.voters.keys()) {
        let mut found = all
            .iter()
            .filter(|summary| summary.region() == name && summary.head.deployment == deployment);
        let summary = found.next().ok_or_else(|| Error::MissingSummary {
            region: region.clone(),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::Head;
    use kms_state::{Membership, Phase, RegionRole, Voter};
    use kms_types::{
        AccountId, Epoch, Incarnation, KeyIdKind, KeyOrigin, KeySpec, KeyUsage, RecordVersion,
    };
    use std::assert_matches;

    fn region(number: usize) -> Region {
        format!("us-east-{number}").parse().unwrap()
    }

    fn directory() -> Directory {
        let voter = Voter {
            incarnation: Incarnation::from_random([1; 16]),
            verifying_key: kms_crypto::SigningKey::from_seed([1; 32].into()).verifying(),
            role: RegionRole::Data,
        };
        let voters = [(region(0), voter.clone()), (region(1), voter)].into();
        Directory {
            voters,
            ..Directory::default()
        }
    }

    fn summary(number: usize) -> Summary {
        let head = Head {
            deployment: None,
            region: region(number),
            directory: Some(directory()),
            is_excluded: false,
            index: 10,
            seen: [(region(1 - number), 10)].into(),
        };
        let registers = Default::default();
        Summary { head, registers }
    }

    /// A record of version (`counter`, `n`). Without members, it is a tombstone.
    fn record((counter, n, members): (u64, u64, usize)) -> Arc<ControlRecord> {
        let epoch = Epoch {
            counter,
            region: region(0),
        };
        Arc::new(ControlRecord {
            version: RecordVersion { epoch, n },
            key: KeyId::from_random(KeyIdKind::MultiRegion, [1; 16]),
            account: AccountId::SYSTEM,
            spec: KeySpec::SymmetricDefault,
            usage: KeyUsage::EncryptDecrypt,
            origin: KeyOrigin::AwsKms,
            primary: region(0),
            members: (0..members)
                .map(|number| (region(number), Membership::Active))
                .collect(),
            materials: Vec::new(),
            current: None,
            rotation: Default::default(),
            phase: match members {
                0 => Phase::Destroyed,
                _ => Phase::Stable,
            },
            removed: Default::default(),
            unsafe_promotions: 0,
            deletion: None,
        })
    }

    fn register(committed: Arc<ControlRecord>) -> EndorsedRegister {
        EndorsedRegister {
            committed: Some(committed),
            outstanding: None,
            evidence: Vec::new(),
        }
    }

    #[test]
    fn a_tombstone_wins_over_a_later_epoch_which_wins_over_a_later_record() {
        let ranked = [(1, 1, 2), (1, 9, 2), (2, 1, 2), (1, 2, 0)].map(record);
        let summary = summary(0);
        let registers = [3, 1, 2, 0, 1].map(|rank| register(ranked[rank].clone()));
        let views = KeyViews(registers.iter().map(|view| (&summary, view)).collect());
        assert_eq!(views.committed(), Vec::from_iter(&ranked));
    }

    #[test]
    fn an_unfinished_change_is_refused_if_it_takes_the_key_over_or_from_a_member() {
        let summary = summary(0);
        for (committed_elsewhere, outstanding, refused) in [
            ((1, 1, 2), (1, 2, 2), None),
            ((1, 1, 2), (1, 2, 3), None),
            ((1, 1, 2), (2, 1, 2), Some("promotion")),
            ((1, 1, 2), (1, 2, 1), Some("eviction")),
            ((1, 1, 2), (1, 2, 0), Some("eviction")),
            // Superseded, so nobody will finish it.
            ((3, 1, 2), (2, 1, 2), None),
            ((1, 2, 0), (2, 1, 2), None),
        ] {
            let mut own = register(record((1, 1, 2)));
            own.outstanding = Some(record(outstanding));
            let other = register(record(committed_elsewhere));
            let checked = KeyViews(vec![(&summary, &own), (&summary, &other)]).check_outstanding();
            match (checked, refused) {
                (Ok(()), None) => {}
                (Err(Error::Unfinished { what, .. }), Some(kind)) if what.starts_with(kind) => {}
                other => panic!("{outstanding:?} after {committed_elsewhere:?}: {other:?}"),
            }
        }
    }

    #[test]
    fn summaries_must_show_every_voter_at_one_moment() {
        let count = |copies: usize, change: fn(&mut Head)| {
            let mut all = vec![summary(0)];
            all.extend((0..copies).map(|_| summary(1)));
            change(&mut all[copies].head);
            voters(&region(0), None, Some(&directory()), &all).map(|voters| voters.len())
        };
        assert_matches!(count(2, |_| ()), Ok(2));
        assert_matches!(count(1, |head| head.index = 11), Ok(2));
        assert_matches!(count(1, |head| head.is_excluded = true), Ok(1));
        assert_matches!(count(0, |_| ()), Err(Error::MissingSummary { .. }));
        let foreign = count(1, |head| {
            head.deployment = Some(DeploymentId::from_random([1; 16]))
        });
        assert_matches!(foreign, Err(Error::MissingSummary { .. }));
        let conflicting = count(2, |head| head.index = 11);
        assert_matches!(conflicting, Err(Error::ConflictingSummaries(_)));
        let outdated = count(1, |head| head.index = 9);
        assert_matches!(outdated, Err(Error::Outdated { seen: 10, .. }));
        let other_directory = count(1, |head| head.directory = Some(Directory::default()));
        assert_matches!(other_directory, Err(Error::Unfinished { .. }));
    }
}
