//! Administration: operators ask and command, one node answers for itself or passes on to its
//! group.
//!
//! The messages are those of `proto/kms/admin/v1`, re-exported; their comments are their
//! documentation.

use crate::{
    OrderedRequest,
    admin_messages::{self as pb, admin_client::AdminClient as Rpc, admin_server::Admin},
    connector,
    limits::{
        ADMIN_TIMEOUT, CONNECT_TIMEOUT, LONG_ADMIN_TIMEOUT, MAX_ADMIN_MESSAGE_BYTES,
        MAX_ORDER_REPLY_BYTES,
    },
    order::OrderSigner,
    pins::{PinnedClient, Pins, ServerTrust},
    tls_endpoint,
};
use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use kms_os::{error::explain, system::now};
use kms_pki::{ServerKey, TlsIdentity, TlsPeer, tls_peer::any_node_name};
use kms_region::Order;
use std::{
    error::Error,
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tonic::{Code, Request, Response, Status, metadata::MetadataValue, transport::Channel};

/// Why a command was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// The request makes no sense.
    #[error("{0}")]
    Invalid(String),
    /// The Region has no key with this alias.
    #[error("{0}")]
    NoSuchAlias(String),
    /// The state of the Region forbids it.
    #[error("{0}")]
    Refused(String),
    /// Another node leads: the command belongs there.
    #[error("{message}")]
    NotLeader {
        /// The same for a person.
        message: String,
        /// The leader's cluster address.
        leader: String,
    },
    /// No quorum, no leader, or no answer in time; the command may have been carried out.
    #[error("{0}")]
    Unavailable(String),
    /// The node does not accept this certificate as an operator's.
    #[error("{0}")]
    NotOperator(String),
    /// Anything else.
    #[error("{0}")]
    Internal(String),
}

type Reply<T> = Result<T, AdminError>;

/// A backup on its way, in parts.
pub type BackupParts = BoxStream<'static, Reply<pb::BackupPart>>;

/// The node's side of administration.
#[tonic::async_trait]
pub trait AdminHandler: Send + Sync + 'static {
    /// What this node knows.
    async fn status(&self, request: pb::StatusRequest) -> Reply<pb::NodeStatus>;
    /// Founds the Region.
    async fn found(&self, request: pb::FoundRequest) -> Reply<pb::ChangeReply>;
    /// Adds a learner and waits until it has caught up.
    async fn add_node(&self, request: pb::AddNodeRequest) -> Reply<pb::ChangeReply>;
    /// Stores the order that readmits a member, or returns the statement to sign.
    async fn readmit_node(&self, request: pb::ReadmitNodeRequest) -> Reply<pb::ReadmitNodeReply>;
    /// Makes a learner a voter.
    async fn promote_node(&self, request: pb::NodeRequest) -> Reply<pb::ChangeReply>;
    /// What a command would take away that does not come back.
    async fn cost(&self, request: pb::CostRequest) -> Reply<pb::CostReply>;
    /// Removes a node.
    async fn remove_node(&self, request: pb::RemoveNodeRequest) -> Reply<pb::ChangeReply>;
    /// Moves leadership.
    async fn transfer_leader(&self, request: pb::TransferLeaderRequest) -> Reply<pb::ChangeReply>;
    /// Makes this Region primary of keys.
    async fn region_promote(
        &self,
        request: pb::RegionPromoteRequest,
    ) -> Reply<pb::RegionPromoteReply>;
    /// Names the key that opens the secrets of access keys when their home is lost.
    async fn set_recovery_key(&self, request: pb::RecoveryKeyRequest) -> Reply<pb::ChangeReply>;
    /// Removes a Region from a key's members.
    async fn region_evict(&self, request: pb::RegionEvictRequest) -> Reply<pb::ChangeReply>;
    /// Lets a Region in.
    async fn region_invite(&self, request: pb::RegionInviteRequest)
    -> Reply<pb::RegionInviteReply>;
    /// Removes a Region from the deployment.
    async fn region_remove(&self, request: pb::RegionRemoveRequest) -> Reply<pb::ChangeReply>;
    /// Ends a change of the voting Regions that waits for some of them.
    async fn region_withdraw(&self, request: pb::RegionWithdrawRequest) -> Reply<pb::ChangeReply>;
    /// Tells where the nodes of a Region are reached.
    async fn region_link(&self, request: pb::RegionLinkRequest) -> Reply<pb::ChangeReply>;
    /// Stops or resumes messages with another Region.
    async fn region_isolate(&self, request: pb::RegionIsolateRequest) -> Reply<pb::ChangeReply>;
    /// What keys wait for.
    async fn rotation_status(
        &self,
        request: pb::RotationStatusRequest,
    ) -> Reply<pb::RotationStatusReply>;
    /// A page of registers.
    async fn region_registers(
        &self,
        request: pb::RegionRegistersRequest,
    ) -> Reply<pb::RegionRegistersReply>;
    /// The hash of the applied state.
    async fn state_hash(&self, request: pb::StateHashRequest) -> Reply<pb::StateHashReply>;
    /// Region time, and what has fallen due.
    async fn clock(&self, request: pb::ClockRequest) -> Reply<pb::ClockReply>;
    /// Moves a virtual clock forward.
    async fn advance_clock(&self, request: pb::AdvanceClockRequest) -> Reply<pb::ClockReply>;
    /// Lets Region time follow its clocks after a jump.
    async fn confirm_clock(&self, request: pb::ConfirmClockRequest) -> Reply<pb::ClockReply>;
    /// Takes a snapshot now.
    async fn trigger_snapshot(&self, request: pb::TriggerSnapshotRequest)
    -> Reply<pb::ChangeReply>;
    /// Ends an operator's certificate.
    async fn revoke_operator(&self, request: pb::RevokeOperatorRequest) -> Reply<pb::ChangeReply>;
    /// Which releases the nodes run, and raising the feature level.
    async fn upgrade(&self, request: pb::UpgradeRequest) -> Reply<pb::UpgradeReply>;
    /// Says why a caller may or may not do something.
    async fn explain(&self, request: pb::ExplainRequest) -> Reply<pb::ExplainReply>;
    /// Puts new material under another domain key.
    async fn add_domain_key(&self, request: pb::AddDomainKeyRequest) -> Reply<pb::ChangeReply>;
    /// Ends that earlier root keys open the Region.
    async fn retire_root_keys(&self, request: pb::RetireRootKeysRequest) -> Reply<pb::ChangeReply>;
    /// Has all Regions know this one by another signing key.
    async fn region_rekey(&self, request: pb::RegionRekeyRequest) -> Reply<pb::ChangeReply>;
    /// Applies orders about a key's stops and bounds, and reports them.
    async fn restrict_key(&self, request: pb::RestrictKeyRequest) -> Reply<pb::RestrictKeyReply>;
    /// Finds the last successful use of a key in the Region.
    async fn key_last_use(&self, request: pb::KeyLastUseRequest) -> Reply<pb::KeyLastUseReply>;
    /// What lay under the domain key before the present one.
    async fn keys_to_rotate(
        &self,
        request: pb::KeysToRotateRequest,
    ) -> Reply<pb::KeysToRotateReply>;
    /// Opens the sealed root key file of this node.
    async fn unlock_root_key(&self, request: pb::UnlockRootKeyRequest) -> Reply<pb::ChangeReply>;
    /// What the audit log of this node has.
    async fn search_audit(&self, request: pb::SearchAuditRequest) -> Reply<pb::SearchAuditReply>;
    /// Applies an order about the deployment, and reports what the node knows of it.
    async fn deployment(&self, request: pb::DeploymentRequest) -> Reply<pb::DeploymentReply>;
    /// Gives a key the default policy.
    async fn rescue_key(&self, request: pb::RescueKeyRequest) -> Reply<pb::RescueKeyReply>;
    /// Gives the identity home the secrets of access keys.
    async fn restore_secrets(&self, request: pb::RestoreSecretsRequest) -> Reply<pb::ChangeReply>;
    /// Takes new keys, certificates or secrets from the holder of the kit.
    async fn deliver(&self, request: pb::DeliverRequest) -> Reply<pb::DeliverReply>;
    /// Repeats the revocations in the backup of a former identity home.
    async fn repeat_revocations(
        &self,
        request: pb::RepeatRevocationsRequest,
    ) -> Reply<pb::ChangeReply>;
    /// Notes that a manual backup is stored.
    async fn record_backup(&self, request: pb::RecordBackupRequest) -> Reply<pb::ChangeReply>;
    /// Takes audit records that a recovery has read from the backups.
    async fn import_audit(&self, request: pb::ImportAuditRequest) -> Reply<pb::ImportAuditReply>;
    /// Checks that the node can decrypt and authenticate.
    async fn check_recovery(
        &self,
        request: pb::CheckRecoveryRequest,
    ) -> Reply<pb::CheckRecoveryReply>;
    /// Reports a page of the facts that decide a failover.
    async fn failover_facts(
        &self,
        request: pb::FailoverFactsRequest,
    ) -> Reply<pb::FailoverFactsReply>;
    /// Reports a page of the keys, grants and policies that decide requests.
    async fn access_model(&self, request: pb::AccessModelRequest) -> Reply<pb::AccessModelReply>;
    /// Gives an evicted Region the identity key again.
    async fn region_readmit(&self, request: pb::RegionReadmitRequest) -> Reply<pb::ChangeReply>;
    /// Ends the alarm about IAM changes that a promotion lost.
    async fn accept_iam_loss(&self, request: pb::AcceptIamLossRequest) -> Reply<pb::ChangeReply>;
    /// Ends the stored alarms about past events.
    async fn acknowledge_alarms(
        &self,
        request: pb::AcknowledgeAlarmsRequest,
    ) -> Reply<pb::ChangeReply>;
    /// Lists, records or acknowledges exposed secrets.
    async fn exposures(&self, request: pb::ExposuresRequest) -> Reply<pb::ExposuresReply>;
    /// Takes a backup.
    async fn backup(&self, request: pb::BackupRequest) -> Reply<BackupParts>;
}

/// Where a refusal names the leader.
const LEADER: &str = "meridian-leader";
/// Where an invalid request has its code.
const INVALID_CODE: &str = "meridian-invalid";
const NO_SUCH_ALIAS: &str = "no-such-alias";

fn invalid_argument(text: String, code: &'static str) -> Status {
    let mut status = Status::invalid_argument(text);
    status
        .metadata_mut()
        .insert(INVALID_CODE, MetadataValue::from_static(code));
    status
}

fn means_no_such_alias(status: &Status) -> bool {
    status
        .metadata()
        .get(INVALID_CODE)
        .is_some_and(|code| code == NO_SUCH_ALIAS)
}

impl From<AdminError> for Status {
    fn from(error: AdminError) -> Self {
        let text = error.to_string();
        let code = match error {
            AdminError::NotLeader { leader, .. } => {
                let mut status = Self::failed_precondition(text);
                // An address that no header can carry is in the text, for a person.
                if let Ok(leader) = leader.parse() {
                    status.metadata_mut().insert(LEADER, leader);
                }
                return status;
            }
            AdminError::Invalid(_) => return invalid_argument(text, "other"),
            AdminError::NoSuchAlias(_) => return invalid_argument(text, NO_SUCH_ALIAS),
            AdminError::Refused(_) => Code::FailedPrecondition,
            AdminError::Unavailable(_) => Code::Unavailable,
            AdminError::NotOperator(_) => Code::PermissionDenied,
            AdminError::Internal(_) => Code::Internal,
        };
        Self::new(code, text)
    }
}

impl From<Status> for AdminError {
    fn from(status: Status) -> Self {
        let text = status.message().to_owned();
        let leader = status.metadata().get(LEADER);
        if let Some(leader) = leader.and_then(|leader| leader.to_str().ok()) {
            let leader = leader.to_owned();
            return Self::NotLeader {
                message: text,
                leader,
            };
        }
        match status.code() {
            Code::Unimplemented => Self::Refused(
                "the node's release does not support this command: upgrade it".to_owned(),
            ),
            Code::InvalidArgument if means_no_such_alias(&status) => Self::NoSuchAlias(text),
            Code::InvalidArgument => Self::Invalid(text),
            Code::FailedPrecondition => Self::Refused(text),
            Code::PermissionDenied | Code::Unauthenticated => Self::NotOperator(text),
            Code::Unknown if text == "transport error" => Self::Unavailable(format!(
                "{text}: the connection to the node broke, so the command may or may not have \
                 taken effect; check with `meridian status` before you repeat it"
            )),
            // Also what tonic makes of a connection that breaks: the command may have been carried
            // out.
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => {
                Self::Unavailable(text)
            }
            _ => Self::Internal(text),
        }
    }
}

/// Serves the gRPC protocol with a handler.
pub struct AdminService(pub Arc<dyn AdminHandler>);

macro_rules! time_limit {
    () => {
        ADMIN_TIMEOUT
    };
    ($limit:ident) => {
        $limit
    };
}

/// One row per call, the same on both sides; with its time limit, unless that is the usual one.
macro_rules! calls {
    (
        {$(#[$doc:meta] $call:ident($request:ident) -> $reply:ident $(, $limit:ident)?;)*}
        secret {$(#[$secret_doc:meta] $secret:ident($secret_request:ident)
            -> $secret_reply:ident;)*}
        signed {
            $(#[$signed_doc:meta] $signed:ident($signed_request:ident) -> $signed_reply:ident;)*
        }
    ) => {
        #[tonic::async_trait]
        impl Admin for AdminService {
            type BackupStream = BoxStream<'static, Result<pb::BackupPart, Status>>;

            async fn status(
                &self,
                request: Request<pb::StatusRequest>,
            ) -> Result<Response<pb::NodeStatus>, Status> {
                Ok(Response::new(self.0.status(request.into_inner()).await?))
            }

            async fn backup(
                &self,
                request: Request<pb::BackupRequest>,
            ) -> Result<Response<Self::BackupStream>, Status> {
                let parts = self.0.backup(request.into_inner()).await?;
                Ok(Response::new(parts.map_err(Status::from).boxed()))
            }

            $(async fn $call(
                &self,
                request: Request<pb::$request>,
            ) -> Result<Response<pb::$reply>, Status> {
                Ok(Response::new(self.0.$call(request.into_inner()).await?))
            })*
            $(async fn $secret(
                &self,
                request: Request<pb::$secret_request>,
            ) -> Result<Response<pb::$secret_reply>, Status> {
                Ok(Response::new(self.0.$secret(request.into_inner()).await?))
            })*
            $(async fn $signed(
                &self,
                request: Request<pb::$signed_request>,
            ) -> Result<Response<pb::$signed_reply>, Status> {
                Ok(Response::new(self.0.$signed(request.into_inner()).await?))
            })*
        }

        impl PinnedClient {
            $(#[$secret_doc]
            pub async fn $secret(&mut self, request: pb::$secret_request) -> Reply<pb::$secret_reply> {
                Ok(self.rpc.$secret(within(ADMIN_TIMEOUT, request)).await?.into_inner())
            })*
        }

        impl AdminClient {
            $(#[$doc]
            pub async fn $call(&mut self, request: pb::$request) -> Result<pb::$reply, AdminError> {
                Ok(self.rpc.$call(within(time_limit!($($limit)?), request)).await?.into_inner())
            })*

            $(#[$signed_doc]
            pub async fn $signed(
                &mut self,
                mut request: pb::$signed_request,
            ) -> Result<pb::$signed_reply, AdminError> {
                self.sign(&mut request).await?;
                let mut rpc = self.rpc.clone().max_decoding_message_size(MAX_ORDER_REPLY_BYTES);
                Ok(rpc.$signed(within(LONG_ADMIN_TIMEOUT, request)).await?.into_inner())
            })*
        }
    };
}

/// An operator's connection to one node.
#[derive(Clone)]
pub struct AdminClient {
    rpc: Rpc<Channel>,
    orders: OrderSigner,
    pub(crate) address: String,
    server: ServerKey,
}

impl fmt::Debug for AdminClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminClient(..)")
    }
}

impl AdminClient {
    /// Connects to the `cluster` address of any node that the pins do not refuse.
    pub(crate) async fn connect(
        address: &str,
        tls: &TlsIdentity,
        pins: Pins,
    ) -> Result<Self, AdminError> {
        let first = Arc::new(OnceLock::new());
        let accepts = {
            let first = first.clone();
            let address = address.to_owned();
            // tonic reconnects by itself, and must then find the same node.
            move |server: ServerKey| {
                first.get_or_init(|| server.clone()).key == server.key
                    && pins.judge(&address, &server) != ServerTrust::Refused
            }
        };
        let endpoint = tls_endpoint(tls, address, &any_node_name(), CONNECT_TIMEOUT, accepts)
            .map_err(|e| AdminError::Invalid(format!("`{address}`: {}", explain(&e))))?
            // A node that is gone is not waited for as long as a call may take.
            .http2_keep_alive_interval(ADMIN_TIMEOUT / 2)
            .keep_alive_timeout(ADMIN_TIMEOUT / 2);
        let channel = endpoint.connect_with_connector(connector(address, CONNECT_TIMEOUT));
        match (channel.await, first.get().cloned()) {
            (Ok(channel), Some(server)) => Ok(Self {
                rpc: Rpc::new(channel).max_decoding_message_size(MAX_ADMIN_MESSAGE_BYTES),
                orders: OrderSigner::new(tls),
                address: address.to_owned(),
                server,
            }),
            (Ok(_), None) => Err(AdminError::Unavailable("it has no certificate".into())),
            (Err(error), Some(ServerKey { peer, key, .. })) if kms_pki::is_refused_key(&error) => {
                Err(AdminError::Unavailable(format!(
                    "it claims to be {peer} with the key {key}, which is not the key that \
                     pins.json has for this member. If you have replaced it, run `meridian node \
                     pin`"
                )))
            }
            (Err(error), _) => {
                // tonic's layers only repeat the cause.
                let chain = std::iter::successors(Some(&error as &dyn Error), |&it| it.source());
                let cause = chain.last().unwrap_or(&error).to_string();
                Err(AdminError::Unavailable(cause))
            }
        }
    }

    /// Returns what the node's certificate has proven.
    pub fn server(&self) -> &ServerKey {
        &self.server
    }

    /// Returns what the node knows. A node that is older than the previous release is refused,
    /// because its responses omit facts on which verdicts depend.
    pub async fn status(
        &mut self,
        request: pb::StatusRequest,
    ) -> Result<pb::NodeStatus, AdminError> {
        let status = self
            .rpc
            .status(within(ADMIN_TIMEOUT, request))
            .await?
            .into_inner();
        let peer = &self.server.peer;
        if !matches!(peer, TlsPeer::Node { region, node } if (region.as_str(), *node) == (&status.region, status.node))
        {
            let why = format!("it has the certificate of {peer}, but speaks for another node");
            return Err(AdminError::Unavailable(why));
        }
        // Every node has sent this field since 0.4.0.
        match status.backup_failure {
            Some(_) => Ok(status),
            None => Err(AdminError::Refused(format!(
                "it runs release {}, and this program works with 0.4.0 or later: upgrade the \
                 node, or use the program of its release",
                kms_os::table::escape_text(&status.version)
            ))),
        }
    }

    /// Takes a backup of the Region.
    pub async fn backup(&mut self, request: pb::BackupRequest) -> Result<BackupParts, AdminError> {
        let request = within(ADMIN_TIMEOUT, request);
        let parts = self.rpc.backup(request).await?.into_inner();
        Ok(parts.map_err(AdminError::from).boxed())
    }

    /// Signs an order as the operator.
    pub fn sign_order(&self, order: &Order) -> Result<pb::Order, AdminError> {
        self.orders.sign(order).map(Into::into).ok_or_else(|| {
            AdminError::Invalid("the key of the operator's certificate cannot sign".into())
        })
    }

    /// Signs a command that other Regions have to believe, for the Region that this node is of and
    /// the directory that it goes by.
    async fn sign(&mut self, request: &mut impl OrderedRequest) -> Result<(), AdminError> {
        let action = request.action()?;
        let status = self.status(pb::StatusRequest::default()).await?;
        let unknown = || AdminError::Unavailable("the node does not know its Region yet".into());
        let order = Order {
            deployment: status.deployment.parse().map_err(|_| unknown())?,
            region: status.region.parse().map_err(|_| unknown())?,
            generation: status.directory.ok_or_else(unknown)?.generation,
            issued_at: now(),
            action,
        };
        request.set_order(self.sign_order(&order)?);
        Ok(())
    }
}

fn within<T>(limit: Duration, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(limit);
    request
}

calls! {
    {
        /// Founds the Region.
        found(FoundRequest) -> ChangeReply;
        /// Adds a learner and waits until it has caught up.
        add_node(AddNodeRequest) -> ChangeReply, LONG_ADMIN_TIMEOUT;
        /// Stores the order that readmits a member, or returns the statement to sign.
        readmit_node(ReadmitNodeRequest) -> ReadmitNodeReply;
        /// Makes a learner a voter.
        promote_node(NodeRequest) -> ChangeReply;
        /// What a command would take away that does not come back.
        cost(CostRequest) -> CostReply;
        /// Removes a node.
        remove_node(RemoveNodeRequest) -> ChangeReply;
        /// Names the recovery key.
        set_recovery_key(RecoveryKeyRequest) -> ChangeReply;
        /// Moves leadership.
        transfer_leader(TransferLeaderRequest) -> ChangeReply;
        /// Stops or resumes messages with another Region.
        region_isolate(RegionIsolateRequest) -> ChangeReply;
        /// What keys of this primary wait for.
        rotation_status(RotationStatusRequest) -> RotationStatusReply;
        /// A page of the Region's registers.
        region_registers(RegionRegistersRequest) -> RegionRegistersReply;
        /// The hash of the applied state.
        state_hash(StateHashRequest) -> StateHashReply;
        /// Region time, and what has fallen due.
        clock(ClockRequest) -> ClockReply;
        /// Moves a virtual clock forward.
        advance_clock(AdvanceClockRequest) -> ClockReply;
        /// Lets Region time follow a jump of its clocks.
        confirm_clock(ConfirmClockRequest) -> ClockReply;
        /// Takes a snapshot now.
        trigger_snapshot(TriggerSnapshotRequest) -> ChangeReply;
        /// Ends an operator's certificate in the node's Region.
        revoke_operator(RevokeOperatorRequest) -> ChangeReply;
        /// Which releases the Region's nodes run, and raising its feature level.
        upgrade(UpgradeRequest) -> UpgradeReply;
        /// Why a caller may or may not do something.
        explain(ExplainRequest) -> ExplainReply;
        /// Puts new material under another domain key.
        add_domain_key(AddDomainKeyRequest) -> ChangeReply;
        /// Ends that earlier root keys open the Region.
        retire_root_keys(RetireRootKeysRequest) -> ChangeReply;
        /// What the node's audit log has.
        search_audit(SearchAuditRequest) -> SearchAuditReply;
        /// What lay under the domain key before the present one.
        keys_to_rotate(KeysToRotateRequest) -> KeysToRotateReply;
        /// Applies orders about a key's stops and bounds, and reports them.
        restrict_key(RestrictKeyRequest) -> RestrictKeyReply;
        /// Finds the last successful use of a key in the Region.
        key_last_use(KeyLastUseRequest) -> KeyLastUseReply;
        /// Applies an order about the deployment, and reports what the node knows of it.
        deployment(DeploymentRequest) -> DeploymentReply;
        /// Gives a key the default policy.
        rescue_key(RescueKeyRequest) -> RescueKeyReply;
        /// Repeats the revocations in the backup of a former identity home.
        repeat_revocations(RepeatRevocationsRequest) -> ChangeReply;
        /// Notes that a manual backup is stored.
        record_backup(RecordBackupRequest) -> ChangeReply;
        /// Takes audit records that a recovery has read from the backups.
        import_audit(ImportAuditRequest) -> ImportAuditReply;
        /// Checks that the node can decrypt and authenticate.
        check_recovery(CheckRecoveryRequest) -> CheckRecoveryReply;
        /// Reports a page of the facts that decide a failover.
        failover_facts(FailoverFactsRequest) -> FailoverFactsReply;
        /// Reads a page of the keys, grants and policies that decide requests.
        access_model(AccessModelRequest) -> AccessModelReply;
        /// Gives an evicted Region the identity key again.
        region_readmit(RegionReadmitRequest) -> ChangeReply;
        /// Ends the alarm about IAM changes that a promotion lost.
        accept_iam_loss(AcceptIamLossRequest) -> ChangeReply;
        /// Ends the stored alarms about past events.
        acknowledge_alarms(AcknowledgeAlarmsRequest) -> ChangeReply;
        /// Lists, records or acknowledges exposed secrets.
        exposures(ExposuresRequest) -> ExposuresReply;
    }
    secret {
        /// Opens the sealed root key file of this node.
        unlock_root_key(UnlockRootKeyRequest) -> ChangeReply;
        /// Gives the identity home the secrets of access keys.
        restore_secrets(RestoreSecretsRequest) -> ChangeReply;
        /// Gives this node new keys, certificates or secrets.
        deliver(DeliverRequest) -> DeliverReply;
    }
    signed {
        /// Makes the node's Region primary of keys.
        region_promote(RegionPromoteRequest) -> RegionPromoteReply;
        /// Removes a Region from a key's members.
        region_evict(RegionEvictRequest) -> ChangeReply;
        /// Lets a Region in, new or as a new incarnation.
        region_invite(RegionInviteRequest) -> RegionInviteReply;
        /// Removes a Region from the deployment.
        region_remove(RegionRemoveRequest) -> ChangeReply;
        /// Ends a change that waits for other Regions.
        region_withdraw(RegionWithdrawRequest) -> ChangeReply;
        /// Tells all Regions where the nodes of one are reached.
        region_link(RegionLinkRequest) -> ChangeReply;
        /// Has all Regions know one by another signing key.
        region_rekey(RegionRekeyRequest) -> ChangeReply;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_alias_is_recognized_by_its_code_and_not_by_its_text() {
        let text = || "cannot find key `alias/a`".to_owned();
        for error in [
            AdminError::NoSuchAlias("reworded".into()),
            AdminError::Invalid(text()),
        ] {
            let status = Status::from(error.clone());
            assert_eq!(status.code(), Code::InvalidArgument);
            assert_eq!(AdminError::from(status), error);
        }
    }
}
