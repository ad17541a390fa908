//! Rule 12 with proof: the Regions that vote change only by an operator's command, and by both
//! majorities. Who was away is shown every change since.

use kms_crypto::SigningKey;
use kms_state::{Directory, Evidence, Proof, ProvenDirectory, SignedOrder, State};
use kms_types::Region;
use std::collections::BTreeSet;

use super::{
    Attachments, Notary,
    endorse::{Digest, digest, is_genuine},
};
use crate::{Message, Order};

impl Notary {
    /// Commands by which the next directory may be proposed: of this leader, and of the one before
    /// that had accepted it.
    pub(super) fn directory_orders(&self, state: &State) -> Vec<SignedOrder> {
        let Some(present) = state.directory() else {
            return Vec::new();
        };
        let mut orders = self.signed_orders(|order| order.next_directory(present).is_some());
        let accepted = state.proven_directories().next_back();
        let accepted = accepted.filter(|next| next.directory.generation > present.generation);
        orders.extend(accepted.and_then(|next| next.evidence.order.as_deref().cloned()));
        orders.dedup();
        orders
    }

    /// True when an operator wants this directory after the present one.
    pub(super) fn is_ordered(
        &mut self,
        state: &State,
        present: &Directory,
        next: &Directory,
        orders: &[SignedOrder],
    ) -> bool {
        self.order_of(state, present, next, orders).is_some()
    }

    fn order_of(
        &mut self,
        state: &State,
        present: &Directory,
        next: &Directory,
        orders: &[SignedOrder],
    ) -> Option<(SignedOrder, Order)> {
        // A change without a majority is marked, and otherwise the same.
        let unmarked = Directory {
            forced: present.forced,
            ..next.clone()
        };
        orders.iter().find_map(|signed| {
            let order = self.read_order(state, signed)?;
            let wanted = order.next_directory(present)? == unmarked;
            wanted.then(|| (signed.clone(), order))
        })
    }

    /// Keeps who stands for a directory until it is in the log.
    pub(super) fn keep_directory(&mut self, proven: ProvenDirectory) {
        let generation = proven.directory.generation;
        match self.directories.get_mut(&generation) {
            Some(known) if known.evidence.digest == proven.evidence.digest => {
                known.evidence.merge(proven.evidence);
            }
            _ => drop(self.directories.insert(generation, proven)),
        }
    }

    /// What goes into the log with a directory: who stands for it and for those that came before
    /// it here.
    pub(super) fn directory_proofs(&mut self, state: &State, directory: &Directory) -> Vec<Proof> {
        let Some(present) = state.directory() else {
            return Vec::new();
        };
        // This Region's own change: the operator's command is what led to it.
        let own: Vec<SignedOrder> = self.directory_orders(state);
        if let Some((order, _)) = self.order_of(state, present, directory, &own) {
            let evidence = Evidence {
                digest: digest(directory),
                order: Some(order.into()),
                ..Evidence::default()
            };
            let directory = directory.clone();
            self.keep_directory(ProvenDirectory {
                directory,
                evidence,
            });
        }
        let following = self.directories.range(present.generation + 1..);
        let known = following.take_while(|(generation, _)| **generation <= directory.generation);
        let proofs = known.map(|(_, proven)| Proof::Directory(Box::new(proven.clone())));
        proofs.collect()
    }

    /// The directories that a message needs beside it, each with this Region's word.
    pub(super) fn attached_directories(
        &mut self,
        state: &State,
        signing: &SigningKey,
        message: &Message,
    ) -> Vec<ProvenDirectory> {
        let proven = match message {
            Message::DirectoryLearn { directory } => {
                let known = state.proven_directories();
                let known =
                    known.filter(|known| known.directory.generation <= directory.generation);
                known.cloned().collect()
            }
            Message::DirectoryAccepted { answer } if answer.granted => {
                let next = state.next_directory().map(|next| &next.directory);
                let mut own = next.into_iter().chain(state.directory());
                let granted = own.find(|own| own.generation == answer.generation);
                granted.cloned().map(unproven).into_iter().collect()
            }
            _ => Vec::new(),
        };
        let signed = proven.into_iter().map(|mut proven: ProvenDirectory| {
            let own = self.endorse(state, signing, &proven.evidence.digest);
            let own = state.region().cloned().zip(own);
            proven.evidence.endorsements.extend(own);
            proven
        });
        signed.collect()
    }

    /// A voter has accepted the directory that this Region proposes.
    pub(super) fn take_directory_acceptance(
        &mut self,
        state: &State,
        from: &Region,
        attached: &Attachments,
    ) -> bool {
        let Some(next) = state.next_directory().map(|next| &next.directory) else {
            // Agreed on already: nobody waits for it.
            return true;
        };
        let expected = digest(next);
        let claimed = attached.directories.iter().map(|proven| &proven.evidence);
        let mut claimed = claimed.filter(|evidence| evidence.digest == expected);
        let Some(endorsement) = claimed.find_map(|evidence| evidence.endorsements.get(from)) else {
            return false;
        };
        let signers = signers(state, &[next], &expected, [(from, endorsement)]);
        if signers.is_empty() {
            return false;
        }
        let mut proven = unproven(next.clone());
        proven
            .evidence
            .endorsements
            .insert(from.clone(), endorsement.clone());
        self.keep_directory(proven);
        true
    }

    /// Goes from the present directory to the one that a peer says is in force, change by change.
    pub(super) fn follow_directories(
        &mut self,
        state: &State,
        newest: &Directory,
        attached: &Attachments,
    ) -> bool {
        let Some(mut present) = state.directory().cloned() else {
            return false;
        };
        let mut followed = Vec::new();
        for proven in &attached.directories {
            let next = &proven.directory;
            if next.generation <= present.generation || next.generation > newest.generation {
                continue;
            }
            if !self.is_agreed_directory(state, &present, proven) {
                return false;
            }
            present = next.clone();
            followed.push(proven.clone());
        }
        if present != *newest {
            return false;
        }
        followed
            .into_iter()
            .for_each(|proven| self.keep_directory(proven));
        true
    }

    fn is_agreed_directory(
        &mut self,
        state: &State,
        present: &Directory,
        proven: &ProvenDirectory,
    ) -> bool {
        let ProvenDirectory {
            directory: next,
            evidence,
        } = proven;
        let orders: Vec<SignedOrder> = evidence.order.as_deref().into_iter().cloned().collect();
        let Some((_, order)) = self.order_of(state, present, next, &orders) else {
            return false;
        };
        let expected = digest(next);
        if evidence.digest != expected {
            return false;
        }
        let mut by = signers(state, &[present, next], &expected, &evidence.endorsements);
        if next.forced > present.forced {
            // Nobody else has agreed: the commanded Region and the operator stand for it.
            return order.forces_directory() && by.contains(&order.region);
        }
        let accepted = state.next_directory().map(|accepted| &accepted.directory);
        by.extend(state.region().filter(|_| accepted == Some(next)).cloned());
        next.is_agreed_on(present, &by)
    }
}

fn unproven(directory: Directory) -> ProvenDirectory {
    let evidence = Evidence {
        digest: digest(&directory),
        ..Evidence::default()
    };
    ProvenDirectory {
        directory,
        evidence,
    }
}

/// Whose signatures are genuine, by the keys in any of the directories.
fn signers<'a>(
    state: &State,
    directories: &[&Directory],
    expected: &Digest,
    endorsements: impl IntoIterator<Item = (&'a Region, &'a kms_state::Endorsement)>,
) -> BTreeSet<Region> {
    let Some(deployment) = state.deployment() else {
        return BTreeSet::new();
    };
    let own = state.directory();
    let directories: Vec<&Directory> = directories.iter().copied().chain(own).collect();
    let genuine = endorsements.into_iter().filter(|(region, endorsement)| {
        let keys = directories
            .iter()
            .filter_map(|directory| directory.verifying_key(region, endorsement.incarnation));
        // The change may be that the Region signs with another key.
        keys.take(2)
            .any(|key| is_genuine(deployment, &key, expected, endorsement))
    });
    genuine.map(|(region, _)| region.clone()).collect()
}
