//! Invariant K1: signatures under records and directories. Each names the deployment and the
//! history of the Region that signs, so that it means nothing anywhere else.

use kms_crypto::{SigningKey, VerifyingKey};
use kms_state::{Directory, Endorsement, Endorsements, State, encode};
use kms_types::{DeploymentId, Incarnation, Region};
use serde::Serialize;
use sha2::{Digest as _, Sha256};

/// SHA-256 of an encoded value.
pub(super) type Digest = [u8; 32];

const CONTEXT: &str = "meridian/v1/endorsement";

pub(super) fn digest(value: &impl Serialize) -> Digest {
    Sha256::digest(encode(value)).into()
}

/// This Region stands for the value.
pub(super) fn endorse(state: &State, signing: &SigningKey, digest: &Digest) -> Option<Endorsement> {
    let incarnation = state.incarnation()?;
    let statement = statement(state.deployment()?, incarnation, digest);
    Some(Endorsement {
        incarnation,
        signature: signing.sign(CONTEXT, &statement),
    })
}

pub(super) fn is_genuine(
    deployment: DeploymentId,
    key: &VerifyingKey,
    digest: &Digest,
    endorsement: &Endorsement,
) -> bool {
    let statement = statement(deployment, endorsement.incarnation, digest);
    key.verify(CONTEXT, &statement, &endorsement.signature)
        .is_ok()
}

/// Those of `claimed` that are genuine, of voters and of Regions that were removed. What is `known`
/// to be is not verified again.
pub(super) fn genuine(
    state: &State,
    digest: &Digest,
    claimed: &Endorsements,
    known: &Endorsements,
) -> Endorsements {
    let (Some(directory), Some(deployment)) = (state.directory(), state.deployment()) else {
        return Endorsements::new();
    };
    let keys = Keys {
        state,
        directory,
        deployment,
    };
    let is_genuine = |(region, endorsement): &(&Region, &Endorsement)| {
        known.get(*region) == Some(*endorsement) || keys.made(region, digest, endorsement)
    };
    // No more than there are Regions are looked at, whatever was sent (H1).
    let most = directory.voters.len() + directory.removed.len();
    let genuine = claimed.iter().take(most).filter(is_genuine);
    genuine
        .map(|(region, endorsement)| (region.clone(), endorsement.clone()))
        .collect()
}

/// Takes out what Regions have signed with a key that is replaced by now.
pub(super) fn drop_replaced(state: &State, digest: &Digest, endorsements: &mut Endorsements) {
    let (Some(directory), Some(deployment)) = (state.directory(), state.deployment()) else {
        return;
    };
    let keys = Keys {
        state,
        directory,
        deployment,
    };
    endorsements.retain(|region, endorsement| {
        !directory.replaced_keys.contains_key(region) || keys.made(region, digest, endorsement)
    });
}

struct Keys<'a> {
    state: &'a State,
    directory: &'a Directory,
    deployment: DeploymentId,
}

impl Keys<'_> {
    /// True when the Region has signed with the key that it is known by; while what the voters
    /// before have agreed on is being read, also with the one that it had then (rule 12).
    fn made(&self, region: &Region, digest: &Digest, endorsement: &Endorsement) -> bool {
        let is_made_with =
            |key: &VerifyingKey| is_genuine(self.deployment, key, digest, endorsement);
        let incarnation = endorsement.incarnation;
        let present = self.directory.verifying_key(region, incarnation);
        let is_reading = !self.state.has_vote() || self.state.is_survey_open();
        let replaced = self.directory.replaced_keys.get(region);
        let replaced =
            replaced.filter(|_| is_reading && self.directory.is_present(region, incarnation));
        present.as_ref().is_some_and(is_made_with) || replaced.is_some_and(is_made_with)
    }
}

/// Of fixed length, so that nothing in it can be shifted.
fn statement(deployment: DeploymentId, incarnation: Incarnation, digest: &Digest) -> Vec<u8> {
    [&deployment.bytes()[..], &incarnation.bytes()[..], digest].concat()
}
