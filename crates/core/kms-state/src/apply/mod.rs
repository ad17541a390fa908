//! `apply`: one committed proposal changes the state, in one place per command.

mod aliases;
mod clock;
mod directory;
mod domain_keys;
mod events;
mod evidence;
mod grants;
mod iam;
mod import;
mod key_stores;
mod keys;
mod level;
mod operators;
mod positions;
mod registers;
mod rotation;

use kms_types::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Command, Expectation, Outcome, Proposal, Refusal, State,
    state::{DirectoryRegister, Meta, Remembered},
};

impl State {
    /// Applies one committed proposal; `index` is its log index. Pure and total: equal states and
    /// equal proposals give equal states and outcomes on every node (invariant A3).
    pub fn apply(&mut self, index: u64, proposal: &Proposal) -> Outcome {
        // B4: who got no answer asks again under the same id, maybe through another leader.
        if let Some(outcome) = self.remembered(&proposal.id) {
            return outcome.clone();
        }
        self.begin(index);
        let outcome = match self.check(proposal) {
            Ok(()) => self
                .change(index, &proposal.command)
                .unwrap_or_else(Outcome::Refused),
            Err(refusal) => Outcome::Refused(refusal),
        };
        // The next one follows within a second, so that nobody needs its outcome.
        let is_tick = matches!(
            proposal.command,
            Command::Tick { .. } | Command::ShowClocks { .. }
        );
        if !is_tick {
            let at = self.region_time();
            self.remember(
                proposal.id,
                Remembered {
                    index,
                    at,
                    outcome: outcome.clone(),
                },
            );
        }
        // Tidying up is part of the entry, so that all nodes do it at the same index (A3).
        self.forget_proposals();
        self.sweep();
        outcome
    }

    fn check(&self, proposal: &Proposal) -> Result<(), Refusal> {
        let bootstrap = matches!(proposal.command, Command::Bootstrap { .. });
        match (self.is_bootstrapped(), bootstrap) {
            (true, true) => return Err(Refusal::AlreadyBootstrapped),
            (false, false) => return Err(Refusal::NotBootstrapped),
            _ => {}
        }
        match &proposal.expect {
            Some(expected) if !self.meets(expected) => Err(Refusal::Stale(expected.key)),
            _ => Ok(()),
        }
    }

    /// True while what the proposer's authorization relied on still holds (invariant B2).
    fn meets(&self, expected: &Expectation) -> bool {
        let Expectation {
            key,
            revision,
            grant,
        } = expected;
        self.key(key).is_some_and(|k| k.revision == *revision)
            && grant.is_none_or(|grant| self.grant(key, &grant).is_some())
    }

    fn change(&mut self, index: u64, command: &Command) -> Result<Outcome, Refusal> {
        // Whoever was away for long may not know that the key is gone under which it wraps.
        let oldest = command.oldest_domain_version();
        if let Some(gone) = oldest.filter(|version| self.is_domain_key_retired(*version)) {
            return Err(Refusal::DomainKeyRetired(gone));
        }
        match command {
            Command::Bootstrap {
                deployment,
                region,
                incarnation,
                directory,
                domain_keys,
                clock,
                level,
                identity_key,
            } => {
                for wrapped in domain_keys {
                    self.put_domain_key(wrapped.clone());
                }
                // A Region that comes in later begins with the directory that invites it. It has no
                // vote before it has read what the others agreed on (rule 12).
                let survey_open = directory.needs_survey();
                self.put_meta(Meta {
                    deployment: *deployment,
                    region: region.clone(),
                    incarnation: *incarnation,
                    directory: directory.clone(),
                    region_time: Timestamp::default(),
                    calendar: Timestamp::default(),
                    clock: *clock,
                    next: DirectoryRegister::default(),
                    survey_open,
                    votes: !survey_open,
                    isolated: BTreeSet::new(),
                    rolled_back: None,
                    level: *level,
                    revoked: BTreeMap::new(),
                });
                match identity_key {
                    Some(create) => iam::create_key(self, index, create),
                    None => Ok(Outcome::Applied),
                }
            }
            Command::Tick { now } => clock::tick(self, *now),
            Command::ShowClocks { now } => clock::show(self, *now),
            Command::AdvanceClock { offset_ms } => clock::advance(self, *offset_ms),
            // Without its store such a key would seal under its own material alone.
            Command::CreateKey(create) if create.origin.is_custom_key_store() => {
                Err(Refusal::WrongOrigin(create.key))
            }
            Command::CreateKey(create) => keys::create(self, index, create),
            Command::KeyStore(change) => key_stores::change(self, index, change),
            Command::SetEnablement { key, enablement } => {
                keys::set_enablement(self, key, *enablement)
            }
            Command::SetDescription { key, description } => {
                keys::set_description(self, key, description)
            }
            Command::ScheduleDeletion { key, window_days } => {
                keys::schedule_deletion(self, key, *window_days)
            }
            Command::CancelDeletion { key } => keys::cancel_deletion(self, key),
            Command::DestroyKey { key } => keys::destroy(self, key),
            Command::PutPolicy { key, policy } => keys::put_policy(self, key, policy),
            Command::Tag { key, tags, most } => keys::tag(self, key, tags, *most),
            Command::Untag { key, tag_keys } => keys::untag(self, key, tag_keys),
            Command::CreateAlias {
                account,
                alias,
                target,
                most,
            } => aliases::create(self, *account, alias, target, *most),
            Command::UpdateAlias {
                account,
                alias,
                target,
                most,
            } => aliases::update(self, *account, alias, target, *most),
            Command::DeleteAlias { account, alias } => aliases::delete(self, *account, alias),
            Command::CreateGrant(create) => grants::create(self, create),
            Command::RetireGrant { key, grant } | Command::RevokeGrant { key, grant } => {
                grants::remove(self, key, grant)
            }
            Command::SetAutomaticRotation { key, automatic } => {
                rotation::set_automatic(self, key, *automatic)
            }
            Command::Rotate {
                key,
                material,
                trigger,
                most_on_demand,
            } => rotation::rotate(self, key, material, *trigger, *most_on_demand),
            Command::ImportMaterial(imported) => import::import(self, imported),
            Command::DeleteImportedMaterial { key, material } => {
                import::delete(self, key, material)
            }
            Command::ExpireMaterials { key } => import::expire(self, key),
            Command::RotateImported {
                key,
                material,
                most_on_demand,
            } => import::rotate(self, key, material, *most_on_demand),
            Command::ProposeRecord {
                record,
                base,
                material,
            } => registers::propose(self, record, base, material.as_ref()),
            Command::ProposeImport {
                record,
                base,
                import,
            } => registers::propose_import(self, record, base, import),
            Command::ProposePromotion { record } => registers::propose_promotion(self, record),
            Command::ProposePromotions { records } => {
                Ok(registers::propose_promotions(self, records))
            }
            Command::ProposeTakeovers { records } => {
                Ok(registers::propose_takeovers(self, records))
            }
            Command::AcceptRecords { records } => Ok(registers::accept(self, records)),
            Command::PromiseEpochs { epochs } => Ok(registers::promise(self, epochs)),
            Command::CommitRecords { records } => registers::commit(self, index, records),
            Command::InstallMaterials { materials } => registers::install(self, materials),
            Command::RecordUsage { keys, access_keys } => {
                events::record_access_key_usage(self, access_keys);
                Ok(events::record_usage(self, keys))
            }
            Command::ForgetServiceEvents { events } => Ok(events::forget(self, events)),
            Command::Audited { draft, command } => {
                let outcome = self.change(index, command)?;
                self.add_to_audit_outbox(draft, &outcome);
                Ok(outcome)
            }
            Command::AcknowledgeAuditRecords { events } => {
                self.remove_from_audit_outbox(events);
                Ok(Outcome::Applied)
            }
            Command::ChangeIdentity(change) => iam::change(self, change),
            Command::FollowIdentity { entries } => iam::follow(self, entries),
            Command::ReplaceIdentity(copy) => iam::replace(self, copy),
            Command::FollowSignedIdentity { entries, proof } => {
                iam::follow_signed(self, entries, proof)
            }
            Command::ReplaceSignedIdentity { copy, proof } => {
                iam::replace_signed(self, copy, proof)
            }
            Command::AcceptIdentityLoss { records } => {
                self.accept_identity_loss(records);
                Ok(Outcome::Applied)
            }
            Command::RepeatRevocations { from, changes } => {
                self.repeat_revocations(from, changes)?;
                Ok(Outcome::Applied)
            }
            Command::FinishRevocations { from } => {
                self.finish_revocations(from);
                Ok(Outcome::Applied)
            }
            Command::RaiseAlarm { kind, subject } => {
                self.raise_alarm(*kind, subject);
                Ok(Outcome::Applied)
            }
            Command::AcknowledgeAlarms { seen } => {
                self.acknowledge_alarms(seen);
                Ok(Outcome::Applied)
            }
            Command::RecordPeerClock { region, ahead_ms } => {
                self.record_peer_clock(region, *ahead_ms);
                Ok(Outcome::Applied)
            }
            Command::RecordIdentityConfirmations(known) => {
                self.record_identity_confirmations(known);
                Ok(Outcome::Applied)
            }
            Command::PromiseDirectory { generation, ballot } => {
                directory::promise(self, *generation, ballot)
            }
            Command::AcceptDirectory(proposed) => directory::accept(self, proposed),
            Command::CommitDirectory(directory) => directory::commit(self, directory),
            Command::ConcludeDirectory(proposed) => directory::conclude(self, proposed),
            Command::RevokeOperator { key } => operators::revoke(self, *key),
            Command::ApplyStopOrders { orders } => {
                orders.iter().for_each(|order| self.apply_stop_order(order));
                Ok(Outcome::Applied)
            }
            Command::ReleaseBounds { bounds } => {
                bounds.iter().for_each(|bound| self.release_bound(bound));
                Ok(Outcome::Applied)
            }
            Command::ApplyDeploymentOrders { orders, revoked } => {
                self.apply_deployment_orders(orders, revoked);
                Ok(Outcome::Applied)
            }
            Command::RecordProfile { text } => {
                self.record_profile(text);
                Ok(Outcome::Applied)
            }
            Command::ChangeNotices { add, remove } => {
                self.change_notices(add, remove);
                Ok(Outcome::Applied)
            }
            Command::ReadmitNode { key, order } => {
                self.record_readmission(key, order);
                Ok(Outcome::Applied)
            }
            Command::RecordNodeSecrets { node, digests } => {
                self.record_node_secrets(*node, digests);
                Ok(Outcome::Applied)
            }
            Command::RaiseLevel { to } => level::raise(self, *to),
            Command::RecordHistory {
                region,
                incarnation,
                history,
            } => {
                self.record_history(region, *incarnation, *history);
                Ok(Outcome::Applied)
            }
            Command::MergeRegisters { registers } => directory::merge(self, index, registers),
            Command::FinishSurvey { generation } => directory::finish_survey(self, *generation),
            Command::SetIsolation { region, isolated } => {
                directory::isolate(self, region, *isolated)
            }
            Command::EnrollRootKey { node, domain_keys } => {
                domain_keys::enroll_root_key(self, *node, domain_keys)
            }
            Command::RetireRootKeys { keep } => domain_keys::retire_root_keys(self, *keep),
            Command::AddDomainKey { wrapped } => domain_keys::add(self, wrapped),
            Command::RewrapMaterials { keys } => Ok(domain_keys::rewrap(self, keys)),
            Command::RetireDomainKey { version } => domain_keys::retire(self, *version),
            Command::NoteRollback { peer, memory } => {
                positions::note_rollback(self, index, peer, memory)
            }
            Command::BeginLeadership { leadership } => {
                // A recovery replaces the directory without a log entry.
                self.note_lockouts();
                Ok(positions::begin_leadership(self, index, *leadership))
            }
            // One entry for both: no vote is durable without the position of the peer that asked
            // for it, so that a peer which goes back is found out (docs/adr/0019).
            Command::WithPeerPositions { positions, command } => {
                positions::remember(self, positions);
                self.change(index, command)
            }
            Command::FromPeers {
                positions,
                proofs,
                command,
            } => {
                positions::remember(self, positions);
                let outcome = self.change(index, command);
                evidence::keep(self, proofs);
                outcome
            }
        }
    }
}
