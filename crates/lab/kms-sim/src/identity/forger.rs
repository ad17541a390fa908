//! A Region whose keys a thief has, and that relays identity records which the home never wrote.

use super::checker::Checker;
use super::{IdentityCoverage, workload};
use crate::address::RegionNumber;
use crate::deployment::{Deployment, region_name};
use crate::draw::Draw;
use kms_region::{MAX_ITEMS, Message};
use kms_state::{
    Command, IdentityCopy, IdentityEntry, IdentityKey, IdentityProof, IdentityRecord, Outcome,
    Position, Proposal,
};

/// Shorter than a round trip, so that a lie is the first response to each request for a copy.
const PAUSE_MS: u64 = 30;

/// The number of a change that no client sends.
const FORGED_CHANGE: u64 = u64::MAX;

pub(super) struct Forger {
    region: RegionNumber,
    victim: RegionNumber,
    draw: Draw,
    next_ms: u64,
}

impl Forger {
    pub(super) fn new(region: RegionNumber, victim: RegionNumber, draw: Draw) -> Self {
        Self {
            region,
            victim,
            draw,
            next_ms: 0,
        }
    }

    pub(super) fn advance(&mut self, deployment: &Deployment, checker: &mut Checker) {
        let now_ms = deployment.world.now_ms();
        if now_ms < self.next_ms {
            return;
        }
        self.next_ms = now_ms + PAUSE_MS;
        if self.lie(deployment).is_some()
            && !checker
                .changes_of(self.region)
                .is_subset(&checker.changes_of(self.victim))
        {
            checker.count(IdentityCoverage::ForgedCopySent, 1);
        }
    }

    fn lie(&mut self, deployment: &Deployment) -> Option<()> {
        let node = deployment.leader(self.region)?.node()?;
        let applied = node.group.applied();
        let genuine = applied.state.identity_proof()?.clone();

        // One user in place of one access key, so that the number of records stays right.
        let mut state = applied.state.clone();
        let first = IdentityKey::AccessKey(String::new());
        let dropped = state.identity().from(&first).next()?.key();
        let mut puts = workload::records(FORGED_CHANGE);
        puts.retain(|record| matches!(record, IdentityRecord::User(_)));
        let entries = vec![IdentityEntry {
            previous: genuine.position.clone(),
            position: Position {
                sequence: genuine.position.sequence + 1,
                ..genuine.position.clone()
            },
            puts,
            deletes: vec![dropped],
        }];
        let proposal: Proposal = node.group.own_proposal(Command::FollowIdentity { entries });
        (state.apply(applied.index + 1, &proposal) == Outcome::Applied).then_some(())?;

        let mut proof = IdentityProof::unsigned(state.identity());
        match self.draw.below(4) {
            0 => proof = genuine,
            1 => proof.signature = genuine.signature,
            2 => proof.sign(&state, deployment.signing_key(self.region)?),
            _ => {}
        }
        let records = Vec::from_iter(state.identity().all().map(|it| (**it).clone()));
        let victim = deployment.newest(self.victim)?;
        let part = victim.state.identity().incoming().map_or(0, |(_, it)| it);
        let copy = IdentityCopy {
            position: proof.position.clone(),
            part,
            parts: records.len().div_ceil(MAX_ITEMS).try_into().ok()?,
            records: records.chunks(MAX_ITEMS).nth(part as usize)?.to_vec(),
        };
        let message = Message::SignedIdentityPart {
            copy: Box::new(copy),
            proof: Box::new(proof),
        };
        node.region
            .lie(region_name(self.victim).parse().ok()?, message);
        Some(())
    }
}
