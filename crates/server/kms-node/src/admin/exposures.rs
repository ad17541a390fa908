//! Lists the exposed secrets that have not been replaced, and records a theft as notices.

use kms_admin::{AdminError, admin_messages as pb};
use kms_failover::risk::{
    exposure::{Exposure, exposed_until, exposures},
    secrets::{SecretEntry, SecretKind, is_named},
};
use kms_state::{Notice, State, StolenItem};
use serde_json::json;
use std::collections::BTreeSet;

use super::{Admin, Reply, aside, audited::Answer};
use crate::keys::exposures::{NamedNotice, commands, recorded};

impl Answer for () {}

impl Admin {
    pub(super) async fn list_exposures(
        &self,
        request: pb::ExposuresRequest,
    ) -> Reply<pb::ExposuresReply> {
        let state = self.linearizable_state().await?;
        let mut stolen = Vec::new();
        for name in &request.stolen {
            let (entry, _) = SecretEntry::parse(name)
                .ok_or_else(|| AdminError::Invalid(format!("no secret is named `{name}`")))?;
            if entry.kind != SecretKind::Issuer || self.config.tls.issuer.is_some() {
                stolen.extend(self.access_keys.current_secrets(&state, entry));
            }
        }
        if request.record {
            let parameters = json!({ "secrets": request.stolen });
            self.audited("ReportTheft", parameters, self.change_notices(&stolen, &[]))
                .await?;
        }
        let mut accepted = recorded(&state);
        accepted.retain(|(name, _)| request.acknowledge.iter().any(|it| is_named(it, name)));
        if !accepted.is_empty() {
            let parameters = json!({ "secrets": request.acknowledge });
            self.audited(
                "AcknowledgeExposure",
                parameters,
                self.change_notices(&[], &accepted),
            )
            .await?;
        }
        let state = self.linearizable_state().await?;
        let exposed = self.still_exposed(&state, stolen).await?;
        let secrets = exposed.iter().map(|secret| pb::ExposedSecret {
            name: secret.name.clone(),
            region: secret.region.to_string(),
        });
        let notices = state.exposure_notices().map(|(name, _)| name);
        let names = names(&exposed);
        Ok(pb::ExposuresReply {
            notices: notices
                .filter(|name| names.contains(name))
                .cloned()
                .collect(),
            secrets: secrets.collect(),
            thefts: state.thefts().map(|(id, _)| id.0.into()).collect(),
            own_node_thefts: (state.thefts())
                .filter(|(_, it)| {
                    it.item == StolenItem::Node && it.regions.contains_key(&self.config.region)
                })
                .map(|(id, _)| id.0.into())
                .collect(),
            time_ms: state.latest_time().as_millis(),
            exposed_until_ms: exposed_until(&state).map(|it| it.as_millis()),
        })
    }

    pub(super) async fn exposure_alarm(&self, state: &State) -> Reply<Option<String>> {
        let exposed = self.still_exposed(state, Vec::new()).await?;
        let names = names(&exposed);
        Ok((!names.is_empty()).then(|| {
            format!(
                "stolen secrets still work ({}); `meridian secrets` lists them",
                names.len()
            )
        }))
    }

    /// A new signing key ends the Region's sessions. That locks a thief out only if, in the state
    /// `before` it, no stolen credential could get new ones. This node knows only its own
    /// configuration, so the operator's command must have asked the others.
    pub(super) async fn end_stolen_sessions(&self, before: State) -> Reply<()> {
        let mut sessions = recorded(&before);
        sessions.retain(|(name, _)| SecretEntry::is_among(name, &[SecretKind::Sessions]));
        let ended = Vec::from_iter(before.thefts().map(|(id, _)| Notice::sessions_ended(id)));
        if sessions.is_empty() && ended.is_empty() {
            return Ok(());
        }
        let credentials = [SecretKind::Credential, SecretKind::AccessKey];
        let is_credential = |secret: &Exposure| SecretEntry::is_among(&secret.name, &credentials);
        let exposed = self.still_exposed(&before, Vec::new()).await?;
        if exposed.iter().any(is_credential) {
            return Ok(());
        }
        self.change_notices(&ended, &sessions).await
    }

    pub(super) async fn change_notices(
        &self,
        add: &[NamedNotice],
        remove: &[NamedNotice],
    ) -> Reply<()> {
        for command in commands(add, remove) {
            self.change(command).await?;
        }
        Ok(())
    }

    /// Judges the state's orders and notices, and the further `notices`.
    async fn still_exposed(
        &self,
        state: &State,
        mut notices: Vec<NamedNotice>,
    ) -> Reply<BTreeSet<Exposure>> {
        notices.extend(recorded(state));
        if notices.is_empty() && state.thefts().next().is_none() {
            return Ok(BTreeSet::new());
        }
        let keys = self.access_keys.clone();
        let state = state.clone();
        let region = self.config.region.clone();
        let has_issuer = self.config.tls.issuer.is_some();
        aside(move || {
            notices.retain(|notice| keys.is_exposed(&state, notice));
            let mut exposed = exposures(&state, &keys.node_secrets(&state, has_issuer));
            exposed.extend(notices.into_iter().map(|(name, _)| Exposure {
                name,
                region: region.clone(),
            }));
            exposed
        })
        .await
    }
}

fn names(exposed: &BTreeSet<Exposure>) -> BTreeSet<&String> {
    exposed.iter().map(|secret| &secret.name).collect()
}
