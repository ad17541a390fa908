//! Decides for each key and denial of another history whether it is carried over or only named.

use kms_crypto::sigv4::SigningSecret;
use kms_state::{Lifecycle, State};
use kms_types::{KeyId, KeyOrigin};
use std::collections::BTreeMap;

use super::Assessment;
use crate::{
    ancestry,
    candidate::Candidate,
    carry::CarryOver,
    compare::{Difference, Extra},
    error::RecoveryError,
    findings::{FindingKind, Remedy},
    merge::Sources,
    plan::Method,
    recovered::Recovered,
};

impl Assessment<'_> {
    pub(super) fn other_histories(&mut self, carry: &mut CarryOver) -> Result<(), RecoveryError> {
        let region = &self.lost.region;
        let empty;
        let own = match self.own() {
            Some(own) => &own.data,
            None => {
                empty = self.rebuild.empty(region)?;
                &empty
            }
        };
        let others = Vec::from_iter(self.passed_over().filter(|it| !own.continues(&it.data)));
        if others.is_empty() {
            return Ok(());
        }
        let merged = self.rebuild.merged(own, true).state;
        for other in others {
            if !self.request.carries() && ancestry::was_added_after(own, &other.data) {
                let detail =
                    "the Region began empty after it; --carry-keys lists and recovers what it has";
                self.findings.add(FindingKind::Changed, &other.name, detail);
                continue;
            }
            self.check_continued(own, other);
            for file in other.data.left_out() {
                self.findings.add_unread(&file.name, &other.name, &file.why);
            }
            let donor = self.donor_status(other);
            for difference in
                ancestry::since_fork(own, &merged, &self.rebuild.registers, &other.data)
            {
                let remedy = self.remedy(&difference, &merged, other, donor)?;
                if remedy == Remedy::Carried {
                    carry.add(&difference.extra, other);
                }
                let was_disabled = |key| {
                    other
                        .data
                        .state()
                        .key(&key)
                        .is_some_and(|it| it.lifecycle != Lifecycle::Enabled)
                };
                self.disabled_before.extend(match difference.extra {
                    Extra::Disabled(key)
                        if remedy == Remedy::Carried
                            || difference.is_certain && self.request.keys_disabled =>
                    {
                        Some(key)
                    }
                    Extra::Key(key, _)
                        if remedy == Remedy::Carried
                            && merged.key(&key).is_none()
                            && was_disabled(key) =>
                    {
                        Some(key)
                    }
                    _ => None,
                });
                self.findings
                    .add_difference(&difference, &other.name, &merged, remedy);
            }
            self.compare_secrets(own, &merged, other, carry);
        }
        Ok(())
    }

    /// Withdraws the root and service secrets whose retirement is carried over, and names those
    /// that differ although neither history records a replacement, as below feature level 8.
    fn compare_secrets(
        &mut self,
        own: &Recovered,
        merged: &State,
        other: &Candidate,
        carry: &mut CarryOver,
    ) {
        let keys = &self.survey.backup_keys;
        let ours = match self.plan.method {
            Method::Recover => self.rebuild.sources.access_secrets(keys),
            Method::Restore { .. } => Sources(vec![own]).access_secrets(keys),
        };
        let theirs = BTreeMap::from_iter(Sources(vec![&other.data]).access_secrets(keys));
        let mut ours = BTreeMap::from_iter(ours);
        for id in merged
            .identity()
            .access_key_secrets()
            .map(|stored| &stored.id)
        {
            let secret = ours.remove(id);
            let differing = theirs
                .get(id)
                .filter(|theirs| Some(*theirs) != secret.as_ref());
            let secret = secret.map(SigningSecret::whole);
            let detail = if carry.withdraw_if_retired(id, secret.as_ref()) {
                "has no working secret. Set a new `secret_access_key` for it in `meridian.toml` on \
                 a node of the identity home, and restart that node"
                    .to_owned()
            } else if let Some(theirs) = differing.cloned().map(SigningSecret::whole)
                && let Some(secret) = secret
                && !merged.identity().is_retired_secret(id, &theirs)
                && !other.data.state().identity().is_retired_secret(id, &secret)
            {
                format!(
                    "has another secret in {}. If that is the newer one, the old one works again: \
                     replace it after the recovery",
                    other.name
                )
            } else {
                continue;
            };
            self.findings
                .add(FindingKind::Changed, format!("access key {id}"), detail);
        }
    }

    fn recovers_all(&self) -> bool {
        self.plan.method == Method::Recover && self.plan.proposer().is_none()
    }

    /// Names what is lost where nobody is asked: after a choice, or an unrecorded recovery.
    fn check_continued(&mut self, own: &Recovered, other: &Candidate) {
        let is_decided = !self.request.histories.is_empty()
            || !self.recovers_all()
            || ancestry::is_settled(own.state(), &other.data);
        if !is_decided
            && self.own().is_some_and(|it| it.replaces(other))
            && !ancestry::may_descend(own, &other.data)
        {
            let detail = format!(
                "{0} ran beyond the backup from which the state of {1} was recovered; its later \
                 aliases, tags and permissions are lost. If that state is a drill's copy, pass \
                 --history {0}",
                other.name, self.lost.region
            );
            self.warnings.insert(detail);
        }
    }

    /// Says why nothing is carried from a history. Forged material would make forged ciphertexts
    /// decrypt, so a doubtful history must be named.
    fn donor_status(&self, donor: &Candidate) -> Result<(), &'static str> {
        let doubt = self
            .passed_over()
            .chain(self.own())
            .find_map(|it| donor.data.doubt_beside(&it.data));
        let named = &self.request.carry_from;
        if !named.is_empty() {
            return self
                .is_named(named, donor, doubt.is_none())
                .then_some(())
                .ok_or("is not among --carry-from");
        }
        doubt.map_or(Ok(()), Err)
    }

    /// Returns `true` if a name is the history's, or that of a Region that ran with it.
    fn is_named(&self, names: &[String], history: &Candidate, counts_peers: bool) -> bool {
        let all = self.plan.passed_over.iter();
        all.filter(|it| names.iter().any(|name| it.has_name(name)))
            .any(|it| {
                it.name == history.name
                    || counts_peers && it.region() != history.region() && it.has_voter(history)
            })
    }

    fn remedy(
        &self,
        difference: &Difference,
        merged: &State,
        from: &Candidate,
        donor: Result<(), &'static str>,
    ) -> Result<Remedy, RecoveryError> {
        let request = self.request;
        let with_flag = |is_set, flag| match donor {
            Err(why) => Remedy::Excluded { why, flag },
            Ok(()) if is_set => Remedy::Carried,
            Ok(()) => Remedy::Flag(flag),
        };
        Ok(match &difference.extra {
            Extra::Key(key, _) => match (
                self.obstacle(key, merged, from),
                request.carry_key.contains(key),
            ) {
                (Some(why), true) => return Err(RecoveryError::CannotCarry(*key, why)),
                (Some(why), false) => Remedy::Manual(why),
                (None, true) if donor.is_err() && request.carry_from.is_empty() => {
                    return Err(RecoveryError::DoubtfulDonor(*key, from.name.clone()));
                }
                (None, is_named) => with_flag(is_named || request.carry_keys, "--carry-keys"),
            },
            Extra::DeletionCancelled(_) => {
                Remedy::Manual("cancel its deletion here, or it is destroyed")
            }
            Extra::Replica(_) => Remedy::Manual("replicate the key again"),
            _ if !difference.is_certain => Remedy::Manual("repeat that if you still want it"),
            Extra::AccessKeyDeleted(_) | Extra::AccessKeyInactive(_)
                if !self.plan.can_change_identities() =>
            {
                Remedy::Manual("check that the identity home has done that too")
            }
            Extra::SecretRetired(..) if !self.plan.can_change_identities() => {
                Remedy::Manual("check that the identity home has replaced it too")
            }
            Extra::Other { .. } => Remedy::Manual("repeat that after the recovery"),
            Extra::Stop(_)
            | Extra::Disabled(_)
            | Extra::GrantRemoved(..)
            | Extra::AccessKeyDeleted(_)
            | Extra::AccessKeyInactive(_)
            | Extra::SecretRetired(..)
            | Extra::Theft(_)
            | Extra::Exposure(..) => {
                if self.is_named(&request.drop_denials_of, from, true) {
                    Remedy::Manual("--drop-denials-of leaves that behind")
                } else if request.carry_from.is_empty() && ancestry::is_settled(merged, &from.data)
                {
                    // The operator has declined these before, or has lifted them since.
                    Remedy::Excluded {
                        why: "was left behind before",
                        flag: "",
                    }
                } else {
                    with_flag(true, "")
                }
            }
        })
    }

    /// Says why a key's material cannot be carried over.
    fn obstacle(&self, key: &KeyId, merged: &State, from: &Candidate) -> Option<&'static str> {
        let is_known = merged.key(key).is_some() || self.rebuild.registers.contains_key(key);
        let theirs = from.data.state().key(key)?;
        if theirs
            .held
            .keys()
            .any(|id| from.data.material(key, id).is_none())
        {
            return Some("its material does not unwrap");
        }
        match theirs.origin {
            KeyOrigin::External if is_known => Some("its material must be imported again"),
            KeyOrigin::AwsKms | KeyOrigin::External => {
                (key.is_multi_region() && !self.recovers_all()).then_some(
                    "multi-Region material crosses only if `recover` rebuilds all Regions, so \
                    keep its source",
                )
            }
            _ => Some("it is in a custom key store, so keep its source"),
        }
    }
}
