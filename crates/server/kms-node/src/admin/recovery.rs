//! The commands that need an offline key, and the check that ends a recovery.

use kms_admin::{AdminError, admin_messages as pb};
use kms_audit::{IMPORTED, LogEnd, Part};
use kms_os::error::explain;
use kms_region::{Order, OrderError, OrderedAction, deployment_orders};
use kms_state::{Command, Expectation, Origin, Outcome, Proposal, SignedOrder, State, decode};
use kms_types::{AccountId, CustomerKeyManager};
use serde_json::json;
use zeroize::Zeroizing;

use super::{Admin, Reply, aside, audited::Answer, deployment::refused, done, records::find_key};
use crate::{audit::backups::is_predecessor, backup::test_ciphertext};

const MAX_CIPHERTEXTS: usize = 1_000;
/// Regions hear each other every second.
const SILENT_MS: u64 = 3_000;

impl Answer for pb::RescueKeyReply {}

impl Admin {
    pub(super) async fn rescue(&self, request: pb::RescueKeyRequest) -> Reply<pb::RescueKeyReply> {
        let state = self.linearizable_state().await?;
        let id = find_key(&state, &request.key)?;
        let key = state.key(&id).filter(|key| {
            key.account != AccountId::SYSTEM && key.manager == CustomerKeyManager::Customer
        });
        let key = key.ok_or_else(|| {
            let region = &self.config.region;
            AdminError::Invalid(format!("`{region}` has no customer managed key {id}"))
        })?;
        let mut reply = pb::RescueKeyReply {
            key: id.to_string(),
            account: key.account.to_string(),
            revision: key.revision,
            policy: String::new(),
        };
        let Some(signed) = request.order.map(SignedOrder::from) else {
            return Ok(reply);
        };
        let parameters = json!({ "keyId": reply.key, "revision": key.revision });
        self.audited("RescueKey", parameters, async {
            if !deployment_orders::is_signed_by_kit(&state, &signed) {
                return Err(AdminError::Refused(
                    "the order is not signed by this Region's recovery kit: run `meridian kit check`".into(),
                ));
            }
            let revision = key.revision;
            let incarnation = self.config.incarnation;
            check_order(&state, &signed, &OrderedAction::RescueKey { key: id, incarnation, revision })?;
            let policy = kms_ops::default_policy(key.account).into();
            let proposal = Proposal {
                origin: Origin::Operator { node: self.group.node() },
                expect: Some(Expectation { key: id, revision, grant: None }),
                ..self.group.own_proposal(Command::PutPolicy { key: id, policy })
            };
            reply.policy = key.policy.document().to_owned();
            match self.group.propose(proposal).await {
                Ok(Outcome::Refused(refusal)) => Err(AdminError::Refused(refusal.to_string())),
                Ok(_) => Ok(reply),
                Err(error) => Err(AdminError::Unavailable(error.to_string())),
            }
        })
        .await
    }

    /// An operator who could choose the secret of an access key could act as its owner.
    pub(super) async fn take_secrets(
        &self,
        request: pb::RestoreSecretsRequest,
    ) -> Reply<pb::ChangeReply> {
        let encoded = Zeroizing::new(request.secrets);
        let state = self.linearizable_state().await?;
        let digest = kms_crypto::sha256(&[&encoded]);
        self.check_offline_order(
            &state,
            request.order,
            &OrderedAction::RestoreSecrets { digest },
        )?;
        let secrets: Vec<_> = decode(&encoded).map_err(|_| refused(OrderError::Other))?;
        let restored = self.access_keys.restore_secrets(&secrets).await;
        done(restored.map_err(|why| AdminError::Unavailable(why.into()))?)
    }

    /// An operator alone must not be able to delete users.
    pub(super) async fn take_revocations(
        &self,
        request: pb::RepeatRevocationsRequest,
    ) -> Reply<pb::ChangeReply> {
        let state = self.linearizable_state().await?;
        let digest = kms_crypto::sha256(&[&request.changes]);
        let action = OrderedAction::RepeatRevocations { digest };
        self.check_offline_order(&state, request.order, &action)?;
        let (from, changes) = decode(&request.changes).map_err(|_| refused(OrderError::Other))?;
        self.change(Command::RepeatRevocations { from, changes })
            .await?;
        done("the lost revocations are repeated".to_owned())
    }

    /// An operator alone must not be able to add to the audit log, or to excuse lost records.
    pub(super) async fn take_audit_records(
        &self,
        request: pb::ImportAuditRequest,
    ) -> Reply<pb::ImportAuditReply> {
        let piece = request.content.unwrap_or_default();
        let state = self.linearizable_state().await?;
        let is_gone = |incarnation| match incarnation == self.config.incarnation {
            true => !self.group.member_ids().contains(&piece.node),
            false => is_predecessor(&state, incarnation),
        };
        if !piece.incarnation.parse().is_ok_and(is_gone) {
            return Ok(pb::ImportAuditReply::default());
        }
        if !piece.data.is_empty() || piece.last_record.is_some() {
            let digest = piece.digest();
            self.check_offline_order(
                &state,
                request.order,
                &OrderedAction::ImportAudit { digest },
            )?;
        }
        if let Some(last_record) = &piece.last_record {
            let log = LogEnd::at(piece.node, format!("{:016x}", piece.log_id), last_record);
            self.audited(IMPORTED, json!(log), async { done("") })
                .await?;
        }
        let copies = self.audit_copies.clone();
        let import = move || {
            let part = Part {
                log_id: Some(piece.log_id),
                file: &piece.file,
                length_bytes: piece.length_bytes,
                offset_bytes: piece.offset_bytes,
                data: &piece.data,
            };
            copies.import(piece.node, part)
        };
        let stored_bytes = aside(import)
            .await?
            .map_err(|error| AdminError::Refused(explain(&error)))?;
        Ok(pb::ImportAuditReply {
            stored_bytes: Some(stored_bytes),
        })
    }

    pub(super) fn check_offline_order(
        &self,
        state: &State,
        order: Option<pb::Order>,
        action: &OrderedAction,
    ) -> Reply<()> {
        let is_signed = |it: &_| deployment_orders::is_signed_offline(state, &*self.operators, it);
        let signed = order.map(SignedOrder::from).filter(is_signed);
        check_order(
            state,
            &signed.ok_or_else(|| refused(OrderError::NotOffline))?,
            action,
        )
    }

    pub(super) async fn recovery_problems(&self, ciphertexts: Vec<Vec<u8>>) -> Reply<Vec<String>> {
        if ciphertexts.len() > MAX_CIPHERTEXTS {
            return Err(AdminError::Invalid(format!(
                "send at most {MAX_CIPHERTEXTS} ciphertexts"
            )));
        }
        if let Err(why) = self.readiness.check() {
            return Ok(vec![why.to_string()]);
        }
        let state = self.linearizable_state().await?;
        if !state.has_vote() {
            let mut why = "it is still reading the other Regions' records".to_owned();
            for (region, peer) in self.region.peers().iter() {
                if peer.last_heard_ms.is_none_or(|ms| ms > SILENT_MS) {
                    why += &format!("; {region} does not respond: start it, or recover it too");
                }
            }
            return Ok(vec![why]);
        }
        let keys = self.access_keys.clone();
        aside(move || {
            let failure =
                |blob: &Vec<u8>| test_ciphertext::check(&state, &*keys.keyring, blob).err();
            let mut problems: Vec<_> = ciphertexts.iter().filter_map(failure).collect();
            let unusable = keys.unverifiable(&state).into_iter();
            problems.extend(unusable.map(|id| format!("it cannot verify access key {id}")));
            problems.truncate(MAX_CIPHERTEXTS);
            problems
        })
        .await
    }
}

fn check_order(state: &State, signed: &SignedOrder, action: &OrderedAction) -> Reply<()> {
    let order = Order::decode(&signed.order).filter(|order| {
        order.action == *action
            && Some(order.deployment) == state.deployment()
            && Some(&order.region) == state.region()
    });
    match order {
        None => Err(refused(OrderError::Other)),
        Some(order) if !order.is_current(state) => Err(refused(OrderError::Untimely)),
        Some(_) => Ok(()),
    }
}
