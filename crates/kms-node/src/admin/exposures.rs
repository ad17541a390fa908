//! Records a theft, and lists the exposed secrets that have not been replaced.

use kms_admin::{AdminError, admin_messages as pb};
use kms_risk::secrets::{SecretEntry, SecretKind, is_named};
use kms_state::{Level, State};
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
        // An empty list would pass for the end of a theft that could not be recorded.
        if request.stolen.is_empty() {
            require_level(&state)?;
        }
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
        stolen.extend(recorded(&state));
        Ok(pb::ExposuresReply {
            names: Vec::from_iter(self.still_exposed(state, stolen).await?),
        })
    }

    pub(super) async fn exposure_alarm(&self, state: &State) -> Reply<Option<String>> {
        let names = self.still_exposed(state.clone(), recorded(state)).await?;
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
        let of_kinds = |kinds: &[SecretKind]| {
            let mut notices = recorded(&before);
            notices.retain(|it| SecretEntry::is_among(&it.0, kinds));
            notices
        };
        let sessions = of_kinds(&[SecretKind::Sessions]);
        let credentials = of_kinds(&[SecretKind::Credential, SecretKind::AccessKey]);
        if sessions.is_empty() || !self.still_exposed(before, credentials).await?.is_empty() {
            return Ok(());
        }
        self.change_notices(&[], &sessions).await
    }

    pub(super) async fn change_notices(
        &self,
        add: &[NamedNotice],
        remove: &[NamedNotice],
    ) -> Reply<()> {
        require_level(&self.group.applied().state)?;
        for command in commands(add, remove) {
            self.change(command).await?;
        }
        Ok(())
    }

    async fn still_exposed(
        &self,
        state: State,
        mut notices: Vec<NamedNotice>,
    ) -> Reply<BTreeSet<String>> {
        if notices.is_empty() {
            return Ok(BTreeSet::new());
        }
        let keys = self.access_keys.clone();
        aside(move || {
            notices.retain(|it| keys.is_exposed(&state, it));
            notices.into_iter().map(|it| it.0).collect()
        })
        .await
    }
}

fn require_level(state: &State) -> Reply<()> {
    let why = "recording this needs feature level 7: run `meridian region upgrade`";
    match state.level() >= Level::NOTICES {
        true => Ok(()),
        false => Err(AdminError::Refused(why.into())),
    }
}
