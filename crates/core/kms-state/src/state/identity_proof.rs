//! The home's signature of the identity records, with which any Region can pass them on (rule 19).

use kms_crypto::{Signature, SigningKey, VerifyingKey};
use kms_types::{Incarnation, Region};
use serde::{Deserialize, Serialize};

use super::{State, table::Table};
use crate::{Identity, IdentityCopy, Level, Position, Refusal, Voter, encode};

const CONTEXT: &str = "meridian/v1/identities";

/// The newest proof, with the key that verified it. A rekey or a new home makes it void.
pub(super) type IdentityProofs = Table<b'i', (), (IdentityProof, VerifyingKey)>;

/// The identity home's statement of its records at one position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityProof {
    /// The position.
    pub position: Position,
    /// The number of records, which bounds a copy before its digest can be checked.
    pub records: u64,
    /// The result of [`Identity::digest`].
    pub digest: [u8; 32],
    /// `None` only between the home's protocol machine, which has no keys, and its driver.
    pub signature: Option<Signature>,
}

impl IdentityProof {
    /// Describes `identity`, without a signature.
    pub fn unsigned(identity: &Identity) -> Self {
        Self {
            position: identity.position().clone(),
            records: identity.len() as u64,
            digest: identity.digest(),
            signature: None,
        }
    }

    /// Adds the signature of the Region of `state`, unless it has one.
    pub fn sign(&mut self, state: &State, signing: &SigningKey) {
        if let (None, Some(incarnation)) = (&self.signature, state.incarnation()) {
            self.signature = Some(signing.sign(CONTEXT, &self.statement(state, incarnation)));
        }
    }

    /// Returns `true` if `identity` has exactly the records that this describes.
    pub fn describes(&self, identity: &Identity) -> bool {
        self.position == *identity.position()
            && self.records == identity.len() as u64
            && self.digest == identity.digest()
    }

    fn statement(&self, state: &State, home: Incarnation) -> Vec<u8> {
        let deployment = state.deployment();
        encode(&(deployment, home, &self.position, self.records, self.digest))
    }
}

impl State {
    /// Returns the proof of this Region's identity records, if other Regions would accept it.
    pub fn identity_proof(&self) -> Option<&IdentityProof> {
        let (proof, key) = self.tables.identity_proofs.get(&())?;
        let (_, home) = self.identity_signer()?;
        let is_current =
            *key == home.verifying_key && proof.position == *self.identity().position();
        is_current.then_some(proof)
    }

    /// Returns the committed identity home, unless an operator has isolated it.
    pub fn identity_signer(&self) -> Option<(&Region, &Voter)> {
        let home = &self.identity_record()?.primary;
        let voter = self.directory()?.voters.get(home)?;
        (!self.is_isolated_from(home)).then_some((home, voter))
    }

    /// Returns `true` if [`Self::identity_signer`] has signed `proof` with its current key.
    pub fn is_signed_by_home(&self, proof: &IdentityProof) -> bool {
        let verified = || {
            let (_, home) = self.identity_signer()?;
            // No later home could replace records of an epoch that is above its own.
            let epoch = &self.identity_record()?.version.epoch;
            let signature = proof.signature.as_ref();
            let signature = signature.filter(|_| proof.position.epoch.as_ref() <= Some(epoch))?;
            let statement = proof.statement(self, home.incarnation);
            home.verifying_key
                .verify(CONTEXT, &statement, signature)
                .ok()
        };
        verified().is_some()
    }

    /// Stores `proof` if it is valid for the present records.
    pub(crate) fn keep_identity_proof(&mut self, proof: &IdentityProof) {
        if self.level() >= Level::SIGNED_IDENTITIES
            && proof.describes(self.identity())
            && self.is_signed_by_home(proof)
            && let Some(key) = self.identity_signer().map(|(_, home)| home.verifying_key)
        {
            self.tables.identity_proofs.put((), (proof.clone(), key));
        }
    }

    /// Takes one part of a whole copy, from whichever Region. The last part installs the copy only
    /// if it is what the home has signed.
    pub(crate) fn replace_signed_identity(
        &mut self,
        copy: &IdentityCopy,
        proof: &IdentityProof,
    ) -> Result<(), Refusal> {
        let mut replaced = self.identity().clone();
        let fits = replaced.replace(copy).is_ok();
        if copy.position <= *self.identity().position() {
            return Err(Refusal::IdentityGap);
        }
        let earlier = match copy.part {
            0 => 0,
            _ => self.identity().incoming_records(),
        };
        let is_proven = self.is_signed_by_home(proof)
            && copy.position == proof.position
            && u64::from(copy.parts) <= proof.records.max(1)
            // This also excludes a record that is listed twice, which the digest would not show.
            && (earlier + copy.records.len()) as u64 <= proof.records
            && (replaced.incoming().is_some() || proof.describes(&replaced));
        if !fits || !self.rules().accepts_identity_copy(is_proven) {
            // The earlier parts may be the forged ones.
            self.tables.identity.discard_incoming();
            return Err(Refusal::IdentityGap);
        }
        self.replace_identity(copy)?;
        self.keep_identity_proof(proof);
        Ok(())
    }
}
