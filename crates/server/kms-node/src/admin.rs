//! Operators' commands on this node. What changes something is recorded in the audit log (see
//! audited.rs).

mod access_model;
mod audited;
mod backup;
mod clock;
mod cost;
mod delivery;
mod deployment;
mod domain_keys;
mod explain;
mod exposures;
mod failover;
mod key_stop;
mod last_use;
mod promotion;
mod readmission;
mod records;
mod recovery;
mod regions;
mod status;
mod stored_alarms;
mod upgrade;

use kms_admin::{AdminError, AdminHandler, BackupParts, OperatorOrders, admin_messages as pb};
use kms_audit::AuditLog;
use kms_crypto::RecoveryPublic;
use kms_engine::{
    entropy::OsEntropy,
    group::{ChangeError, Group},
    region_driver::{DriverError, RegionHandle},
};
use kms_state::{Command, OperatorKey, Origin, Outcome, Proposal, State};
use kms_transport::async_trait;
use kms_types::{Entropy, ProposalId, Region};
use promotion::scope_name;
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

use crate::{
    audit::{feed::AuditFeed, scrub::AuditScrub},
    backup::BackupPlan,
    config::NodeConfig,
    host::space::Space,
    keys::{
        access_keys::AccessKeys, certificates::Certificates, root_keys::KeyFiles,
        root_tokens::RootTokens,
    },
    region::{founding::Founding, peer_histories::PeerHistories},
};

/// The administration of one node.
pub(crate) struct Admin {
    pub(crate) readiness: Arc<crate::region::readiness::Readiness>,
    pub(crate) config: NodeConfig,
    /// Where other Regions are reached that the directory says nothing of.
    pub(crate) addresses: BTreeMap<Region, Vec<String>>,
    pub(crate) group: Group,
    pub(crate) founding: Arc<Founding>,
    pub(crate) peer_histories: Arc<PeerHistories>,
    pub(crate) startup_records: Arc<crate::region::startup_records::StartupRecords>,
    pub(crate) region: RegionHandle,
    pub(crate) operators: Arc<OperatorOrders>,
    pub(crate) audit: AuditLog,
    pub(crate) audit_feed: AuditFeed,
    pub(crate) audit_copies: Arc<kms_audit::Copies>,
    pub(crate) audit_scrub: Arc<AuditScrub>,
    pub(crate) space: Arc<Space>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) backups: Option<Arc<BackupPlan>>,
    pub(crate) access_keys: Arc<AccessKeys>,
    pub(crate) key_files: Arc<KeyFiles>,
    pub(crate) root_tokens: Arc<RootTokens>,
    pub(crate) challenge: delivery::Challenge,
    pub(crate) started: Instant,
}

type Reply<T> = Result<T, AdminError>;

fn done(summary: impl Into<String>) -> Reply<pb::ChangeReply> {
    Ok(pb::ChangeReply {
        summary: summary.into(),
        ..pb::ChangeReply::default()
    })
}

fn changed(error: ChangeError) -> AdminError {
    match &error {
        ChangeError::NotLeader {
            leader: Some((_, address)),
        } => AdminError::NotLeader {
            message: error.to_string(),
            leader: address.clone(),
        },
        ChangeError::TimedOut(_) => AdminError::Unavailable(error.to_string()),
        _ => AdminError::Refused(error.to_string()),
    }
}

fn driver(error: DriverError) -> AdminError {
    match error {
        DriverError::Order(_) => AdminError::Refused(error.to_string()),
        _ => AdminError::Unavailable(error.to_string()),
    }
}

/// Cannot happen: a request means one kind of action.
fn other_action() -> AdminError {
    AdminError::Internal("the request has an unexpected action".to_owned())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(text: &str) -> Reply<T> {
    text.parse()
        .map_err(|error: T::Err| AdminError::Invalid(error.to_string()))
}

impl Admin {
    /// Proposes a change of the Region's own state.
    async fn change(&self, command: Command) -> Reply<()> {
        match self.propose(command).await? {
            Outcome::Refused(refusal) => Err(AdminError::Refused(refusal.to_string())),
            _ => Ok(()),
        }
    }

    async fn propose(&self, command: Command) -> Reply<Outcome> {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let proposal = Proposal {
            id: ProposalId::from_random(entropy.array()),
            origin: Origin::Operator {
                node: self.group.node(),
            },
            expect: None,
            command,
        };
        let outcome = self.group.propose(proposal).await;
        outcome.map_err(|error| AdminError::Unavailable(error.to_string()))
    }

    /// A node that the Region was configured with need not be told where it is.
    fn with_address(&self, request: pb::AddNodeRequest) -> Reply<pb::AddNodeRequest> {
        if !request.cluster.is_empty() {
            return Ok(request);
        }
        let mut configured = self.config.members.iter();
        let known = configured.find(|member| member.id == request.node);
        let known = known.ok_or_else(|| {
            AdminError::Invalid(format!(
                "the Region's configuration has no addresses for node {}: pass --cluster-address \
                 and --api-address",
                request.node
            ))
        })?;
        Ok(pb::AddNodeRequest {
            cluster: known.cluster.clone(),
            api: known.api.clone(),
            ..request
        })
    }
}

/// For what looks at every key: seconds among a million, in which no heartbeat would be sent.
async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Reply<T> {
    let done = kms_raft::blocking(work).await;
    done.map_err(|error| AdminError::Internal(error.to_string()))
}

async fn hash(state: State) -> Reply<Vec<u8>> {
    aside(move || state.hash().to_vec()).await
}

#[async_trait]
impl AdminHandler for Admin {
    async fn status(&self, request: pb::StatusRequest) -> Reply<pb::NodeStatus> {
        self.node_status(request).await
    }

    async fn search_audit(&self, request: pb::SearchAuditRequest) -> Reply<pb::SearchAuditReply> {
        records::search(&self.group, &self.audit_feed, request).await
    }

    async fn found(&self, _: pb::FoundRequest) -> Reply<pb::ChangeReply> {
        let region = &self.config.region;
        if self.group.applied().state.is_bootstrapped() {
            return done(format!(
                "`{region}` is founded already; nothing was changed"
            ));
        }
        let founded = self.founding.request().await;
        founded.map_err(|why| AdminError::Refused(format!("`{region}` is not founded: {why}")))?;
        // Recorded afterwards: records are dated by the Region's clock, which has only now started.
        let parameters = json!({ "history": self.group.history_id() });
        let reply = async { done(format!("`{region}` is founded")) };
        self.audited("FoundRegion", parameters, reply).await
    }

    async fn add_node(&self, request: pb::AddNodeRequest) -> Reply<pb::ChangeReply> {
        let request = self.with_address(request)?;
        let pb::AddNodeRequest { node, cluster, api } = request;
        self.audited(
            "AddNode",
            json!({ "node": node, "cluster": cluster, "api": api }),
            async {
                self.group
                    .add_learner_patiently(node, &cluster, &api)
                    .await
                    .map_err(changed)?;
                done(format!("node {node} is a learner and has caught up"))
            },
        )
        .await
    }

    async fn readmit_node(&self, request: pb::ReadmitNodeRequest) -> Reply<pb::ReadmitNodeReply> {
        self.take_readmission(request).await
    }

    async fn promote_node(&self, request: pb::NodeRequest) -> Reply<pb::ChangeReply> {
        self.audited("PromoteNode", json!({ "node": request.node }), async {
            self.group.promote(request.node).await.map_err(changed)?;
            done(format!("node {} is a voter", request.node))
        })
        .await
    }

    async fn cost(&self, request: pb::CostRequest) -> Reply<pb::CostReply> {
        self.cost_of(request).await.map(Into::into)
    }

    async fn remove_node(&self, request: pb::RemoveNodeRequest) -> Reply<pb::ChangeReply> {
        let pb::RemoveNodeRequest { node, confirmation } = request;
        let parameters = json!({ "node": node, "confirmation": confirmation });
        self.audited("RemoveNode", parameters, async {
            self.cost_of_node(node).await?.accept(&confirmation)?;
            let is_copied = crate::audit::search::until_copied(&self.group, node).await;
            self.group.remove(node).await.map_err(changed)?;
            Ok(pb::ChangeReply {
                summary: format!("node {node} is removed"),
                lacks_audit_copy: !is_copied,
            })
        })
        .await
    }

    async fn transfer_leader(&self, request: pb::TransferLeaderRequest) -> Reply<pb::ChangeReply> {
        self.audited("TransferLeader", json!({ "node": request.node }), async {
            let leader = self
                .group
                .transfer_leader(request.node)
                .await
                .map_err(changed)?;
            done(format!("node {leader} is the leader"))
        })
        .await
    }

    async fn region_promote(
        &self,
        request: pb::RegionPromoteRequest,
    ) -> Reply<pb::RegionPromoteReply> {
        let parameters = json!({
            "scope": scope_name(&request),
            "unsafe": request.unsafe_without_majority,
            "acceptIamLoss": request.accept_iam_loss,
            "failback": request.failback.is_some(),
            "confirmation": request.confirmation,
        });
        // Checked inside the audited part: a wrong confirmation leaves a record, too (G3).
        self.audited("RegionPromote", parameters, self.promote(&request))
            .await
    }

    async fn set_recovery_key(&self, request: pb::RecoveryKeyRequest) -> Reply<pb::ChangeReply> {
        let key = RecoveryPublic::try_from(request.public_key)
            .map_err(|error| AdminError::Invalid(error.to_string()))?;
        let id = hex::encode(key.id().0);
        self.audited("SetRecoveryKey", json!({ "key": id }), async {
            self.access_keys
                .set_recovery_key(key)
                .await
                .map_err(AdminError::Refused)?;
            done(format!(
                "access key secrets are encrypted for recovery key {id}"
            ))
        })
        .await
    }

    async fn region_evict(&self, request: pb::RegionEvictRequest) -> Reply<pb::ChangeReply> {
        let parameters = json!({ "region": request.region, "key": request.key,
            "confirmation": request.confirmation });
        self.audited("RegionEvict", parameters, self.evict(&request))
            .await
    }

    async fn region_invite(
        &self,
        request: pb::RegionInviteRequest,
    ) -> Reply<pb::RegionInviteReply> {
        let parameters = json!({
            "region": request.region,
            "role": request.role,
            "incarnation": request.incarnation,
            "verifyingKey": request.verifying_key,
            "nodes": request.nodes,
            "renews": request.renews,
            "unsafe": request.unsafe_without_majority,
            "confirmation": request.confirmation,
        });
        self.audited("RegionInvite", parameters, self.invite(&request))
            .await
    }

    async fn region_remove(&self, request: pb::RegionRemoveRequest) -> Reply<pb::ChangeReply> {
        let parameters = json!({
            "region": request.region,
            "unsafe": request.unsafe_without_majority,
            "confirmation": request.confirmation,
            "loseKeys": request.confirmation == request.region,
        });
        self.audited("RegionRemove", parameters, self.remove_region(&request))
            .await
    }

    async fn region_withdraw(&self, request: pb::RegionWithdrawRequest) -> Reply<pb::ChangeReply> {
        self.audited("RegionWithdraw", json!({}), self.withdraw(&request))
            .await
    }

    async fn region_link(&self, request: pb::RegionLinkRequest) -> Reply<pb::ChangeReply> {
        let parameters = json!({ "region": request.region, "nodes": request.nodes });
        self.audited("RegionLink", parameters, self.link_region(&request))
            .await
    }

    async fn region_isolate(&self, request: pb::RegionIsolateRequest) -> Reply<pb::ChangeReply> {
        let name = if request.isolated {
            "RegionIsolate"
        } else {
            "RegionReturn"
        };
        self.audited(
            name,
            json!({ "region": request.region }),
            self.isolate_region(&request),
        )
        .await
    }

    async fn rotation_status(
        &self,
        request: pb::RotationStatusRequest,
    ) -> Reply<pb::RotationStatusReply> {
        self.waiting(&request)
    }

    async fn region_registers(
        &self,
        request: pb::RegionRegistersRequest,
    ) -> Reply<pb::RegionRegistersReply> {
        self.registers(request).await
    }

    async fn state_hash(&self, _: pb::StateHashRequest) -> Reply<pb::StateHashReply> {
        // One version for both: hashes are compared at equal indexes (A3).
        let applied = self.group.applied();
        Ok(pb::StateHashReply {
            index: applied.index,
            hash: hash(applied.state.clone()).await?,
        })
    }

    async fn clock(&self, _: pb::ClockRequest) -> Reply<pb::ClockReply> {
        let view = self
            .group
            .read_view()
            .await
            .map_err(|error| AdminError::Unavailable(error.to_string()))?;
        let region = self.config.region.clone();
        let state = view.state.clone();
        aside(move || clock::reply(&region, &state)).await
    }

    async fn advance_clock(&self, request: pb::AdvanceClockRequest) -> Reply<pb::ClockReply> {
        self.audited(
            "AdvanceClock",
            json!({ "offsetMs": request.offset_ms, "confirmation": request.confirmation }),
            async {
                clock::check_movable(&self.config, request.offset_ms)?;
                self.cost_of_time(&request).accept(&request.confirmation)?;
                clock::advance(&self.group, request.offset_ms).await?;
                self.clock(pb::ClockRequest {}).await
            },
        )
        .await
    }

    async fn confirm_clock(&self, request: pb::ConfirmClockRequest) -> Reply<pb::ClockReply> {
        let parameters = json!({
            "confirmation": request.confirmation,
            "calendarMs": request.calendar_ms,
        });
        self.audited("ConfirmClock", parameters, async {
            clock::confirm(&self.config, &self.group, &request).await?;
            self.clock(pb::ClockRequest {}).await
        })
        .await
    }

    async fn trigger_snapshot(&self, _: pb::TriggerSnapshotRequest) -> Reply<pb::ChangeReply> {
        self.audited("TriggerSnapshot", json!({}), async {
            self.group.trigger_snapshot().await.map_err(changed)?;
            done("a snapshot is being taken")
        })
        .await
    }

    async fn revoke_operator(&self, request: pb::RevokeOperatorRequest) -> Reply<pb::ChangeReply> {
        let key = <[u8; 32]>::try_from(request.key);
        let key =
            key.map_err(|_| AdminError::Invalid("the operator key must be 32 bytes long".into()))?;
        let key = OperatorKey(key);
        let parameters = json!({ "key": key.to_string() });
        self.audited("RevokeOperator", parameters, async {
            self.change(Command::RevokeOperator { key }).await?;
            done(format!(
                "`{}` has revoked this operator's access",
                self.config.region
            ))
        })
        .await
    }

    async fn upgrade(&self, request: pb::UpgradeRequest) -> Reply<pb::UpgradeReply> {
        let confirmation = &request.confirmation;
        if confirmation.is_empty() {
            return self.raise_level(confirmation).await;
        }
        let parameters = json!({ "confirmation": confirmation });
        self.audited("Upgrade", parameters, self.raise_level(confirmation))
            .await
    }

    async fn explain(&self, request: pb::ExplainRequest) -> Reply<pb::ExplainReply> {
        let question = explain::question(request)?;
        let view = self
            .group
            .read_view()
            .await
            .map_err(|error| AdminError::Unavailable(error.to_string()))?;
        explain::answer(&view.state, &question)
    }

    async fn add_domain_key(&self, _: pb::AddDomainKeyRequest) -> Reply<pb::ChangeReply> {
        self.audited("AddDomainKey", json!({}), self.add_domain_key())
            .await
    }

    async fn retire_root_keys(&self, request: pb::RetireRootKeysRequest) -> Reply<pb::ChangeReply> {
        let parameters =
            json!({ "keep": request.keep, "acceptsMajority": request.accepts_majority });
        let retiring = self.retire_root_keys(&request);
        self.audited("RetireRootKeys", parameters, retiring).await
    }

    async fn region_rekey(&self, request: pb::RegionRekeyRequest) -> Reply<pb::ChangeReply> {
        let parameters = json!({ "region": request.region, "verifyingKey": request.verifying_key,
            "confirmation": request.confirmation });
        let before = self.group.applied().state.clone();
        let reply = self
            .audited("RegionRekey", parameters, self.rekey_region(&request))
            .await?;
        let key = self.group.applied().state.own_verifying_key();
        if request.stolen_credentials_replaced && key != before.own_verifying_key() {
            self.end_stolen_sessions(before).await?;
        }
        Ok(reply)
    }

    async fn restrict_key(&self, request: pb::RestrictKeyRequest) -> Reply<pb::RestrictKeyReply> {
        self.restrict(request).await
    }

    async fn deployment(&self, request: pb::DeploymentRequest) -> Reply<pb::DeploymentReply> {
        self.take_order(request.order.map(Into::into)).await
    }

    async fn rescue_key(&self, request: pb::RescueKeyRequest) -> Reply<pb::RescueKeyReply> {
        self.rescue(request).await
    }

    async fn restore_secrets(&self, request: pb::RestoreSecretsRequest) -> Reply<pb::ChangeReply> {
        self.audited(
            "RestoreAccessKeySecrets",
            json!({}),
            self.take_secrets(request),
        )
        .await
    }

    async fn deliver(&self, request: pb::DeliverRequest) -> Reply<pb::DeliverReply> {
        self.take_delivery(request).await
    }

    async fn repeat_revocations(
        &self,
        request: pb::RepeatRevocationsRequest,
    ) -> Reply<pb::ChangeReply> {
        let taken = self.take_revocations(request);
        self.audited("RepeatRevocations", json!({}), taken).await
    }

    async fn record_backup(&self, request: pb::RecordBackupRequest) -> Reply<pb::ChangeReply> {
        self.note_backup(request).await
    }

    async fn import_audit(&self, request: pb::ImportAuditRequest) -> Reply<pb::ImportAuditReply> {
        self.take_audit_records(request).await
    }

    async fn check_recovery(
        &self,
        request: pb::CheckRecoveryRequest,
    ) -> Reply<pb::CheckRecoveryReply> {
        let problems = self.recovery_problems(request.ciphertexts).await?;
        Ok(pb::CheckRecoveryReply { problems })
    }

    async fn failover_facts(
        &self,
        request: pb::FailoverFactsRequest,
    ) -> Reply<pb::FailoverFactsReply> {
        self.facts(request).await
    }

    async fn access_model(&self, request: pb::AccessModelRequest) -> Reply<pb::AccessModelReply> {
        self.model_page(request.from).await
    }

    async fn region_readmit(&self, request: pb::RegionReadmitRequest) -> Reply<pb::ChangeReply> {
        let parameters = json!({ "region": request.region, "keepOut": request.keep_out });
        self.audited("RegionReadmit", parameters, self.readmit(&request))
            .await
    }

    async fn accept_iam_loss(&self, request: pb::AcceptIamLossRequest) -> Reply<pb::ChangeReply> {
        let parameters = json!({ "changes": request.changes });
        self.audited(
            "AcceptIamLoss",
            parameters,
            self.accept_loss(&request.changes),
        )
        .await
    }

    async fn acknowledge_alarms(&self, _: pb::AcknowledgeAlarmsRequest) -> Reply<pb::ChangeReply> {
        self.audited("AcknowledgeAlarms", json!({}), self.acknowledge())
            .await
    }

    async fn exposures(&self, request: pb::ExposuresRequest) -> Reply<pb::ExposuresReply> {
        self.list_exposures(request).await
    }

    async fn key_last_use(&self, request: pb::KeyLastUseRequest) -> Reply<pb::KeyLastUseReply> {
        Ok(last_use::find(&self.group, parse(&request.key)?).await)
    }

    async fn keys_to_rotate(
        &self,
        request: pb::KeysToRotateRequest,
    ) -> Reply<pb::KeysToRotateReply> {
        self.exposed_keys(&request).await
    }

    async fn unlock_root_key(&self, request: pb::UnlockRootKeyRequest) -> Reply<pb::ChangeReply> {
        // Neither the passphrase nor a share.
        self.audited("UnlockRootKey", json!({}), self.unlock(request))
            .await
    }

    async fn backup(&self, request: pb::BackupRequest) -> Reply<BackupParts> {
        let names = request.recipients.iter().map(|bytes| {
            let key = RecoveryPublic::try_from(bytes.clone());
            key.map_or_else(|error| error.to_string(), |key| key.id().to_string())
        });
        let parameters = json!({ "recipients": names.collect::<Vec<_>>() });
        self.audited("Backup", parameters, self.take_backup(request))
            .await
    }
}
