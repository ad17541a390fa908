//! Brings what a node was started with into its Region's state: the registration of the recovery
//! kit, the orders of its invitation, and its profile.

use kms_admin::OperatorOrders;
use kms_engine::{
    group::{Group, ProposeError},
    rounds::next_round,
};
use kms_region::deployment_orders;
use kms_state::{Command, OperatorKey, SignedOrder, State};
use kms_types::Timestamp;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::config::{NodeConfig, ProfileSource, invitation::Invitation};

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The root key can be sealed, and the clients' authority replaced, while the node runs.
const PROFILE_INTERVAL: Duration = Duration::from_secs(5);
const PROFILE_WAIT: Duration = Duration::from_secs(3);

pub(crate) struct StartupRecords {
    group: Group,
    operators: Arc<OperatorOrders>,
    orders: Vec<SignedOrder>,
    revoked: BTreeMap<OperatorKey, Timestamp>,
    profile: Option<ProfileSource>,
}

impl StartupRecords {
    pub(crate) fn new(
        group: Group,
        operators: Arc<OperatorOrders>,
        config: &NodeConfig,
        invitation: Option<&Invitation>,
    ) -> Self {
        let invited = invitation.iter().flat_map(|it| it.signed_orders());
        Self {
            group,
            operators,
            orders: invited.chain(config.kit_registration.clone()).collect(),
            revoked: invitation.map(Invitation::revoked).unwrap_or_default(),
            profile: config.profile.clone(),
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        self.group.until_floor().await;
        loop {
            self.group.until_leader().await;
            if self.apply_orders().await.is_ok() {
                let follow = async {
                    while self.record_profile().await {
                        next_round(PROFILE_INTERVAL).await;
                    }
                };
                tokio::select! {
                    () = follow => {}
                    () = self.group.until_not_leader() => continue,
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Commands call this first, so that a new Region never obeys a revoked operator.
    pub(crate) async fn apply_orders(&self) -> Result<(), ProposeError> {
        let state = self.group.applied().state.clone();
        let orders = deployment_orders::verify(&state, &*self.operators, &self.orders).orders;
        let mut revoked = self.revoked.clone();
        revoked.retain(|key, _| state.revoked_since(key).is_none());
        if !state.is_bootstrapped() || orders.is_empty() && revoked.is_empty() {
            return Ok(());
        }
        let command = Command::ApplyDeploymentOrders { orders, revoked };
        self.group
            .propose(self.group.own_proposal(command))
            .await
            .map(drop)
    }

    /// A backup calls this first. Right after a start it would lack the settings, or have old ones.
    /// Returns whether they are recorded.
    pub(crate) async fn wait_for_profile(&self) -> bool {
        let text = self.current_profile().await;
        if self.group.is_leader() {
            // A failure shows below.
            let _ = tokio::time::timeout(PROFILE_WAIT, self.record_profile()).await;
        }
        let is_recorded = |state: &State| {
            // A follower's settings may differ from those that its leader records.
            text.as_ref().is_none_or(|text| !is_unrecorded(state, text))
                || !self.group.is_leader() && state.running_since().is_some()
        };
        self.group
            .wait_until(is_recorded, PROFILE_WAIT)
            .await
            .is_ok()
    }

    /// Returns `false` if it has to be repeated.
    async fn record_profile(&self) -> bool {
        // The record is dated, and until its first tick a Region has the time of its restore, or
        // none.
        let mut applied = self.group.watch_applied();
        let has_ticked = applied.wait_for(|it| it.ticked_at.is_some()).await.is_ok();
        let text = self.current_profile().await;
        let Some(text) = text.filter(|text| is_unrecorded(&self.group.applied().state, text))
        else {
            return true;
        };
        let proposal = self.group.own_proposal(Command::RecordProfile { text });
        has_ticked && self.group.is_leader() && self.group.propose(proposal).await.is_ok()
    }

    async fn current_profile(&self) -> Option<String> {
        let ProfileSource(read) = self.profile.clone()?;
        kms_raft::blocking(move || read()).await.ok()?
    }
}

fn is_unrecorded(state: &State, profile: &str) -> bool {
    state.is_bootstrapped() && (state.profile() != Some(profile) || state.running_since().is_none())
}
