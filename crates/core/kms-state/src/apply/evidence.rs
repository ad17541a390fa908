//! Proofs that came with what other Regions said (invariant K1). They were judged before they were
//! proposed; here they are kept.

use crate::{Proof, State};

/// After the command that they belong to, so that what it has overtaken is not kept.
pub(super) fn keep(state: &mut State, proofs: &[Proof]) {
    for proof in proofs {
        match proof {
            Proof::Record {
                key,
                version,
                evidence,
            } => state.keep_evidence(*key, version, evidence),
            Proof::Directory(proven) => state.keep_directory(proven),
            Proof::Position { region, signed } => state.keep_signed_position(region, signed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::registers::fixture::{TestRegion, info, key_id, new_material};
    use crate::{Command, Evidence, MaterialStatus, PeerPositions, Proof, State};
    use kms_types::{RecordVersion, Timestamp};

    fn proof(version: &RecordVersion, digest: u8) -> Proof {
        let evidence = Evidence {
            digest: [digest; 32],
            ..Evidence::default()
        };
        Proof::Record {
            key: key_id(),
            version: version.clone(),
            evidence,
        }
    }

    #[test]
    fn evidence_is_kept_from_the_committed_record_on_and_is_in_snapshots() {
        let mut region = TestRegion::with_key();
        let first = region.committed();
        let next = first.stage(info(2, MaterialStatus::Staged), Timestamp::default());
        let next = next.unwrap();
        let keep = |command, proofs| Command::FromPeers {
            positions: PeerPositions::new(),
            proofs,
            command: Box::new(command),
        };
        let now = Timestamp::default();
        region.run(keep(Command::Tick { now }, vec![proof(&first.version, 1)]));
        let kept = |region: &TestRegion, version| {
            let evidence = region.state.evidence(&key_id(), version);
            evidence.map(|evidence| evidence.digest[0])
        };
        assert_eq!(kept(&region, &first.version), Some(1));
        region.propose(&next, Some(new_material(2)));
        let records = vec![next.clone()];
        let commit = Command::CommitRecords { records };
        region.run(keep(commit, vec![proof(&next.version, 2)]));
        assert_eq!(kept(&region, &first.version), None);
        assert_eq!(kept(&region, &next.version), Some(2));
        let restored = State::restore(region.state.records()).unwrap();
        assert_eq!(restored.hash(), region.state.hash());
    }
}
