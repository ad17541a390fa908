//! Takes orders about the deployment from an operator, and reports what the node knows (rule 17).

use kms_admin::{AdminError, admin_messages as pb};
use kms_engine::group::READ_DEADLINE;
use kms_failover::risk::secrets::StolenFile;
use kms_region::{Order, OrderError, deployment_orders};
use kms_state::{Command, DeploymentFact, SignedOrder, State, encode};
use serde_json::json;
use std::{
    collections::{BTreeMap, HashMap},
    path::Path,
    time::Duration,
};

use super::{Admin, Reply, audited::Answer};
use crate::{backup, config::TlsFiles, region::directory_watch::addresses};

const MAX_SKEW_MS: u64 = 15 * 60_000;
/// An active Region ticks every second.
const TICK_WAIT: Duration = Duration::from_secs(3);

impl Answer for pb::DeploymentReply {}

impl Admin {
    /// A request without an order only reads, and is not audited.
    pub(super) async fn take_order(
        &self,
        order: Option<SignedOrder>,
    ) -> Reply<pb::DeploymentReply> {
        let Some(order) = order else {
            return self.describe_deployment();
        };
        let (name, parameters) = match deployment_orders::claimed_fact(&order) {
            Some(DeploymentFact::Trust(root)) => (
                "SetTrustRoot",
                json!({ "version": root.version, "kit": hex::encode(root.kit.0) }),
            ),
            Some(DeploymentFact::Revocation(key)) => {
                ("RevokeOperator", json!({ "key": key.to_string() }))
            }
            Some(DeploymentFact::Addresses(it)) => ("AnnounceNodes", json!({ "nodes": it.nodes })),
            Some(DeploymentFact::Theft(report)) => {
                let exposed = StolenFile::from(report.item).exposes();
                let secrets = Vec::from_iter(exposed.map(|entry| entry.name));
                let regions = Vec::from_iter(report.regions.keys().map(ToString::to_string));
                let parameters = json!({ "secrets": secrets, "regions": regions });
                self.audited("ReportTheft", parameters, self.apply_order(order))
                    .await?;
                // A secret that is replaced within the report's tick would stay listed. That is the
                // only effect of a timeout.
                let is_later = |state: &State| state.calendar_time() > report.at;
                drop(self.group.wait_until(is_later, TICK_WAIT).await);
                return self.describe_deployment();
            }
            Some(DeploymentFact::Acknowledgement(it)) => {
                ("AcknowledgeExposure", json!({ "secrets": it.names }))
            }
            None => return Err(refused(OrderError::Other)),
        };
        self.audited(name, parameters, self.apply_order(order))
            .await
    }

    pub(super) async fn linearizable_state(&self) -> Reply<State> {
        let view = self.group.read_view().await;
        view.map_err(|error| AdminError::Unavailable(error.to_string()))?;
        self.require_floor().await?;
        Ok(self.group.applied().state.clone())
    }

    /// Below the floor the Region's driver does not run, so a command for it would stay queued and
    /// take effect after its operator has given up.
    pub(super) async fn require_floor(&self) -> Reply<()> {
        let floor = self.group.floor_within(READ_DEADLINE).await;
        floor.map_err(|error| AdminError::Unavailable(error.to_string()))
    }

    async fn apply_order(&self, signed: SignedOrder) -> Reply<pb::DeploymentReply> {
        let state = self.linearizable_state().await?;
        let fact = deployment_orders::claimed_fact(&signed);
        if let Some(needed) = fact
            .map(|fact| fact.level())
            .filter(|it| *it > state.level())
        {
            return Err(AdminError::Refused(format!(
                "`{}` is at feature level {}, and this needs level {needed}: run `meridian region \
                 upgrade`",
                self.config.region,
                state.level(),
            )));
        }
        // A revocation with a wrong date would void earlier orders, or allow later ones.
        let now_ms = kms_os::system::now().as_millis();
        let skew_ms =
            Order::decode(&signed.order).map(|it| it.issued_at.as_millis().abs_diff(now_ms));
        if skew_ms.is_none_or(|skew_ms| skew_ms > MAX_SKEW_MS) {
            let why = "the operator's clock and the node's differ by more than 15 minutes";
            return Err(AdminError::Refused(why.into()));
        }
        let verified = deployment_orders::verify(&state, &*self.operators, &[signed]);
        if let Some(error) = verified.errors.first() {
            return Err(refused(*error));
        }
        let orders = verified.orders;
        self.change(Command::ApplyDeploymentOrders {
            orders,
            revoked: BTreeMap::new(),
        })
        .await?;
        self.linearizable_state().await?;
        self.describe_deployment()
    }

    fn describe_deployment(&self) -> Reply<pb::DeploymentReply> {
        let state = &self.group.applied().state;
        let own = &self.config.region;
        let unknown = || AdminError::Unavailable("the node does not know its Region yet".into());
        let mut regions = addresses(state, &self.addresses);
        regions.insert(own.clone(), self.own_addresses());
        let regions = regions.into_iter();
        let mut orders = state.deployment_orders().rev();
        let trust_root = orders.find(|(_, order)| matches!(order.fact, DeploymentFact::Trust(_)));
        let recipients = self.backups.iter();
        let recipients = recipients.flat_map(|plan| backup::recipients(&plan.recipients, state));
        let recovery_key = state.identity().recovery_key();
        let api_certificate = self.certificates.api_file();
        Ok(pb::DeploymentReply {
            deployment: self.config.deployment.to_string(),
            region: own.to_string(),
            incarnation: self.config.incarnation.to_string(),
            level: state.level().number(),
            directory: encode(state.directory().ok_or_else(unknown)?),
            regions: regions
                .map(|(name, nodes)| (name.to_string(), pb::NodeAddresses { nodes }))
                .collect(),
            trust_root: trust_root.map(|(_, order)| order.signed.clone().into()),
            announced: state
                .announced_addresses(own)
                .map(encode)
                .unwrap_or_default(),
            certificate: self.certificates.presented(),
            tls_files: tls_files(&self.config.tls, &self.certificates.files()),
            credentials: self.access_keys.configured.ids().cloned().collect(),
            is_root_key_delivered: self.config.current_root_key().as_ref()
                != self.config.root_key.as_ref().map(|it| &it.file),
            delivery_challenge: self.challenge.get().into(),
            delivery_obstacle: self.check_takes_deliveries(state).err().unwrap_or_default(),
            api_certificate: api_certificate
                .map(|it| first_certificate(&it))
                .unwrap_or_default(),
            backup_recipients: recipients.map(|key| key.id().to_string()).collect(),
            recovery_key: recovery_key
                .map(|key| key.id().to_string())
                .unwrap_or_default(),
        })
    }
}

/// Lets `kit replace` name the files that it replaces, and see which have arrived.
fn tls_files(configured: &TlsFiles, current: &TlsFiles) -> HashMap<String, pb::ConfiguredFile> {
    let settings = [
        ("ca", Some((&configured.ca, &current.ca))),
        ("cert", Some((&configured.cert, &current.cert))),
        (
            "issuer",
            configured.issuer.as_ref().zip(current.issuer.as_ref()),
        ),
    ];
    let files = settings.into_iter().filter_map(|(setting, paths)| {
        let (configured, current) = paths?;
        let digest = kms_os::file::read(current).map(|it| kms_crypto::sha256(&[&it]).to_vec());
        let file = pb::ConfiguredFile {
            path: std::path::absolute(configured).ok()?.display().to_string(),
            sha256: digest.unwrap_or_default(),
        };
        Some((setting.to_owned(), file))
    });
    files.collect()
}

/// Returns only the first certificate, because the file may also hold its private key.
fn first_certificate(path: &Path) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let text = kms_os::file::read_text_file(path).unwrap_or_default();
    let first = text
        .find("-----BEGIN CERTIFICATE-----")
        .and_then(|at| text.get(at..));
    let first = first.and_then(|it| it.split_once(END));
    first
        .map(|(pem, _)| format!("{pem}{END}\n"))
        .unwrap_or_default()
}

pub(super) fn refused(error: OrderError) -> AdminError {
    AdminError::Refused(error.to_string())
}
