//! The status that a node reports to operators.

use kms_admin::admin_messages as pb;
use kms_crypto::RecipientId;
use kms_engine::signing_keys;
use kms_types::KeyState;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

use super::{Admin, Reply, clock, domain_keys, hash, millis, regions};
use crate::{
    config::Role,
    keys::{access_keys, restricted_keys::RestrictedKeys},
    telemetry::{alarm_count::AlarmCount, task_alarms},
};

const COUNT_INTERVAL: Duration = Duration::from_secs(15);

impl Admin {
    pub(crate) async fn count_alarms(self: Arc<Self>, count: Arc<AlarmCount>) {
        loop {
            let status = self.node_status(pb::StatusRequest::default()).await;
            // A status that cannot be made is an alarm in itself.
            count.set(status.map_or(1, |status| {
                let of_peers = status.peer_regions.iter().map(|peer| peer.alarms.len());
                status.alarms.len() + of_peers.sum::<usize>()
            }));
            sleep(COUNT_INTERVAL).await;
        }
    }

    pub(super) async fn node_status(&self, request: pb::StatusRequest) -> Reply<pb::NodeStatus> {
        let revision = Some(self.group.applied().revision);
        let state = self.group.applied().state.clone();
        let (key_count, multi_region_key_count) = state.key_counts();
        let restricted = RestrictedKeys::of(&self.group);
        let state_hash = match request.with_state_hash {
            true => Some(hash(state.clone()).await?),
            false => None,
        };
        let exposed = self.exposure_alarm(&state).await?;
        let not_ready = self.readiness.check().err().map(|why| why.to_string());
        let peers = self.region.peers();
        let home = state.identity_home().and_then(|(home, _)| peers.get(home));
        let identity = self
            .region
            .identity()
            .filter(|_| home.is_none_or(regions::is_current));
        // A node that restarts without a quorum still has the time at which it stopped. A ready
        // one may be a few entries behind, as it is after every commit.
        let is_current = not_ready.is_none() && self.group.applied().ticked_at.is_some();
        let knows_time = is_current || self.group.clock_error_ms().is_some();
        Ok(pb::NodeStatus {
            ready: Some(not_ready.is_none()),
            not_ready,
            incarnation: Some(self.config.incarnation.to_string()),
            region: self.config.region.to_string(),
            region_role: match self.config.role {
                Role::Data => "data".into(),
                Role::Witness => "witness".into(),
            },
            key_count,
            multi_region_key_count,
            stopped_key_count: Some(restricted.stopped.len() as u64),
            stopped_key_ids: restricted.first_stopped_ids(),
            state_hash,
            peer_regions: regions::peers(&state, &peers),
            directory: regions::directory_status(&state),
            unsettled_keys: self.region.link().map(|link| link.unsettled_keys),
            alarms: self
                .alarms()
                .into_iter()
                .chain(access_keys::alarm(&state))
                .chain(self.access_keys.alarms(&state))
                .chain(self.access_keys.copied_secret_alarm(&state, &self.config))
                .chain(self.root_tokens.alarms())
                .chain(self.key_files.alarm(&state, &self.config))
                .chain(signing_keys::alarm(
                    &state,
                    self.access_keys.keyring.signing(),
                ))
                .chain(clock::alarm(&state))
                .chain(clock::peer_alarms(&state, self.group.record_time()))
                .chain(super::stored_alarms::alarms(&state))
                .chain(restricted.alarms())
                .chain(super::failover::alarms(&state))
                .chain(exposed)
                .collect(),
            identity_home: state
                .identity_home()
                .map(|(home, _)| home.to_string())
                .unwrap_or_default(),
            identity_sequence: state.identity().position().sequence,
            own_api: (self.config.members.iter())
                .find(|member| member.id == self.config.node)
                .map(|member| member.api.clone()),
            identity_lag: identity.map(|identity| identity.lag),
            identity_lost_changes: state.describe_undone_identities(),
            identity_unconfirmed: state.unconfirmed_identity_changes(),
            identity_position: Some(kms_state::encode(state.identity().position())),
            access_keys_without_secret: Some(self.access_keys.count_without_secret(&state) as u64),
            identity_former_homes: state.former_homes().map(ToString::to_string).collect(),
            identity_ready: state
                .identity_key()
                .is_some_and(|key| key.state(&self.config.region) == KeyState::Enabled),
            domain_keys: domain_keys::status(&state),
            root_keys: state
                .root_keys()
                .iter()
                .map(RecipientId::to_string)
                .collect(),
            retired_root_keys: state
                .retired_root_keys()
                .iter()
                .map(RecipientId::to_string)
                .collect(),
            backups_configured: Some(self.backups.is_some()),
            backup_failure: Some(
                self.backups
                    .iter()
                    .flat_map(|plan| plan.watch.failure(Instant::now()))
                    .collect(),
            ),
            root_key_tokens: self.root_tokens.holding(),
            is_locked: !self.access_keys.keyring.opens(&state),
            revision,
            callers_digest: Some(self.access_keys.configured.digest()),
            is_root_key_sealed: self.key_files.seal.is_sealed(),
            needs_unlock: self.key_files.seal.is_locked(),
            own_root_key: domain_keys::own_root_key(&self.access_keys.keyring),
            signing_keys: domain_keys::signing_keys(&self.access_keys.keyring),
            known_signing_key: state
                .own_verifying_key()
                .map(|it| hex::encode(it.0))
                .unwrap_or_default(),
            backup: self.last_backup(),
            deployment: self.config.deployment.to_string(),
            version: env!("CARGO_PKG_VERSION").into(),
            level: state.level().number(),
            level_wait: self.group.level_obstacle().map(|it| it.to_string()),
            knows_level: self.config.release().knows.number(),
            record_time_ms: knows_time.then(|| self.group.record_time().as_millis()),
            uptime_ms: millis(self.started.elapsed()),
            ..self.group.status()
        })
    }

    /// What is wrong with this node, and what its Region's leader noticed last.
    pub(super) fn alarms(&self) -> Vec<String> {
        let of_region = self.region.link().map(|link| link.alarms);
        let backups = self.backups.iter();
        self.space
            .alarm()
            .into_iter()
            .chain(self.audit_scrub.alarm())
            .chain(task_alarms::current())
            .chain(self.certificates.alarms())
            .chain(self.group.history_alarms())
            .chain(self.group.state_alarms())
            .chain(self.peer_histories.alarms())
            .chain(self.key_files.unusable.alarm())
            .chain(self.group.clock_error_ms().and_then(clock::own_alarm))
            .chain(backups.flat_map(|plan| plan.watch.alarms(Instant::now())))
            .chain(self.manual_backup_alarm())
            .chain(of_region.unwrap_or_default())
            .collect()
    }

    /// Of those that the Region makes by itself.
    pub(super) fn last_backup(&self) -> Option<pb::BackupStatus> {
        let watch = &self.backups.as_ref()?.watch;
        let last = watch.last()?;
        Some(pb::BackupStatus {
            place: watch.place().to_owned(),
            age_ms: millis(last.taken.elapsed()),
            whole_age_ms: millis(last.whole_taken.elapsed()),
            bytes: last.bytes,
        })
    }
}
