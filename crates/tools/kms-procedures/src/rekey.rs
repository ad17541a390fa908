//! Replaces a Region's signing key, root key and domain key (docs/operate/root-keys.md).
//!
//! Every step can be repeated, so an interrupted rekey continues when it is run again.

mod key_files;

use kms_admin::{
    AdminClient, AdminError, ConfirmError, OperatorError,
    access::Access,
    admin_messages::{self as messages, NodeStatus, cost_request::Command},
    confirm::ConfirmArgs,
};
use kms_failover::risk::secrets::SecretKind;
use kms_types::Region;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(crate) use self::key_files::NewKeys;
pub use self::key_files::{KeyFiles, signing_key_names};
use self::key_files::{KeySwitch, RekeyReason};
use crate::{
    ChangeReport, KeyError, Notify, ProcedureError, Remainder,
    delivery::{
        keys::{KeyChange, KeyDelivery},
        saved::SavedSecrets,
    },
    kit::Kit,
    root_key::{
        retire::{drop_retired_keys, keeping, retire_when_enrolled},
        rotate_domain_key,
    },
    serving::leader_status,
    thefts::{self, Exposures, Theft},
};

/// Nodes look at their files every second.
const SHARED_FILES_WAIT: Duration = Duration::from_secs(15);
const COPIED_FILES_WAIT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);

/// What the operator asks for.
pub struct Rekey<'a> {
    /// The deployment.
    pub access: &'a Access,
    /// The Region.
    pub region: &'a Region,
    /// Whether to report the theft of one of its nodes.
    pub is_stolen: bool,
    /// Confirms what the Region says that a rekey costs.
    pub confirm: &'a ConfirmArgs,
    /// Receives what a later failure must not hide.
    pub notify: Notify,
}

/// A rekey that is confirmed.
pub struct PreparedRekey {
    status: NodeStatus,
    request: messages::RegionRekeyRequest,
}

/// What a rekey has done.
pub struct RekeyReport {
    /// The leader's summary of each step.
    pub steps: Vec<String>,
    /// What a thief of a node could still use.
    pub secrets: Exposures,
    /// What is left to do.
    pub remainders: Vec<Remainder>,
}

impl PreparedRekey {
    /// Returns `false` for a witness.
    pub fn has_root_key(&self) -> bool {
        !self.status.root_keys.is_empty()
    }
}

impl Rekey<'_> {
    /// Has the rekey confirmed. A theft is reported even if the Region has no leader.
    pub async fn prepare(&self) -> Result<PreparedRekey, ProcedureError> {
        let leader = self.access.leader(Some(self.region)).await;
        if leader.is_err() && self.is_stolen {
            thefts::report_node(self.access, self.region, self.notify).await?;
        }
        let mut leader = leader?;
        let status = leader.status(Default::default()).await?;
        let mut request = messages::RegionRekeyRequest {
            region: self.region.to_string(),
            ..Default::default()
        };
        let command = Command::RegionRekey(request.clone());
        request.confirmation = self.confirm.of_command(&mut leader, command).await?;
        Ok(PreparedRekey { status, request })
    }

    /// Gives the members new keys, signed by the kit, and switches to them.
    pub async fn deliver(
        &self,
        prepared: PreparedRekey,
        kit: &Kit,
    ) -> Result<RekeyReport, ProcedureError> {
        let Self { access, region, .. } = *self;
        // The node would check it only after the delivery.
        let typed = prepared.request.confirmation;
        if typed != region.as_str() {
            let name = region.to_string();
            return Err(ConfirmError::Other { typed, name }.into());
        }
        let theft = Theft::of_node(region, &prepared.status);
        let exposed = Exposures::recorded(access).await;
        exposed.check_may_get_secrets(region)?;
        self.renew_report(theft, &exposed).await?;
        let job = KeyDelivery {
            access,
            region: Some(region),
            kit,
            saved: &SavedSecrets::of(access, kit)?,
            change: KeyChange::Rekey,
        };
        let ChangeReport { steps, remainders } = job.run().await?;
        let secrets = theft.remaining(access, false).await;
        Ok(RekeyReport {
            steps,
            secrets,
            remainders,
        })
    }

    /// Adds new keys to the files, and switches to them once every member has them.
    pub async fn execute(
        &self,
        prepared: PreparedRekey,
        files: &KeyFiles,
    ) -> Result<RekeyReport, ProcedureError> {
        let PreparedRekey { status, request } = prepared;
        let Self { access, notify, .. } = *self;
        let next = files.add_new_keys(&status, self.reason().await, notify)?;
        let theft = Theft::of_node(self.region, &status);
        let mut remainders = Vec::new();
        if self.is_stolen {
            // Both kinds are recognized by the signing key in use, which may be the new one.
            let replaced: &[_] = match status.known_signing_key == next.signing_key {
                true => &[SecretKind::SigningKey, SecretKind::RootKey],
                false => &[],
            };
            remainders.extend(theft.report(access, replaced, notify).await);
        }
        self.await_members(&status, &next, files).await?;
        if !self.is_stolen {
            let exposed = Exposures::recorded(access).await;
            self.renew_report(theft, &exposed).await?;
        }
        // The signing key goes first: the node checks what was confirmed before anything is lost.
        let mut steps = vec![self.switch(request, &status, &next, files).await?];
        let region = Some(self.region);
        if let (Some(keep), Some(file)) = (next.root_key, &files.root_key) {
            let retired = retire_when_enrolled(access, region, keeping(keep)).await?;
            steps.push(retired.summary);
            files.record_ending()?;
            steps.push(rotate_domain_key(access, region).await?);
            drop_retired_keys(access, region, file, keep).await?;
        }
        verify(&status, &leader_status(access, region).await?, &next)?;
        if next.predate_theft {
            remainders.push(Remainder::KeysPredateTheft);
            remainders.extend(theft.report(access, &[], notify).await);
        }
        files.finish()?;
        Ok(RekeyReport {
            steps,
            secrets: theft.remaining(access, self.is_stolen).await,
            remainders,
        })
    }

    /// Reports an open theft again, because the thief may also have what was made since.
    async fn renew_report(
        &self,
        theft: Theft<'_>,
        exposed: &Exposures,
    ) -> Result<(), ProcedureError> {
        if !exposed.lists_signing_key_of(self.region) || !exposed.has_ordered_report {
            return Ok(());
        }
        let mut reports = BTreeSet::new();
        thefts::report_noted(self.access, theft, |id| {
            reports.insert(id);
            Ok(())
        })
        .await?;
        if !exposed.lists_node_of(self.region) {
            // If this fails, the list names the removed node again, and the command that ends that.
            thefts::acknowledge_removal(self.access, reports).await;
        }
        Ok(())
    }

    /// A reported theft counts also without `--stolen`.
    async fn reason(&self) -> RekeyReason {
        let recorded = Exposures::recorded(self.access).await;
        match (recorded.lists_signing_key_of(self.region), self.is_stolen) {
            (true, _) => RekeyReason::ReportedTheft,
            (false, true) => RekeyReason::NewTheft,
            (false, false) => RekeyReason::Routine,
        }
    }

    /// Nothing is replaced before every member has the new keys: one without would be shut out.
    async fn await_members(
        &self,
        status: &NodeStatus,
        next: &NewKeys,
        files: &KeyFiles,
    ) -> Result<(), KeyError> {
        let deadline = Instant::now()
            + match files.are_shared {
                true => SHARED_FILES_WAIT,
                false => COPIED_FILES_WAIT,
            };
        let root_key = next.root_key.map(|key| key.to_string());
        loop {
            let mut late = Vec::new();
            for member in &status.members {
                let node = self.access.operator().status(&member.cluster).await;
                let has_all = node.is_ok_and(|node| {
                    node.signing_keys.contains(&next.signing_key)
                        && root_key.iter().all(|key| *key == node.own_root_key)
                });
                late.extend((!has_all).then(|| member.node.to_string()));
            }
            if late.is_empty() {
                return Ok(());
            } else if Instant::now() >= deadline {
                return Err(KeyError::NotOnNodes(late.join(", ")));
            }
            sleep(PAUSE).await;
        }
    }

    async fn switch(
        &self,
        mut request: messages::RegionRekeyRequest,
        status: &NodeStatus,
        next: &NewKeys,
        files: &KeyFiles,
    ) -> Result<String, ProcedureError> {
        let recorded = Exposures::recorded(self.access).await;
        request.stolen_credentials_replaced = recorded.are_credentials_replaced();
        request.verifying_key.clone_from(&next.signing_key);
        files.record_switch(Some(KeySwitch::new(&next.signing_key, status)))?;
        let rekey =
            async |leader: &mut AdminClient| Ok(leader.region_rekey(request.clone()).await?);
        let reply = self.access.command(Some(self.region), rekey).await;
        if let Err(OperatorError::Refused(AdminError::Invalid(_) | AdminError::Refused(_))) = reply
            && status.known_signing_key != next.signing_key
        {
            files.record_switch(None)?;
        }
        Ok(reply?.summary)
    }
}

/// Returns the keys that still encrypt with material from before the last rekey.
pub async fn keys_to_rotate(
    access: &Access,
    region: &Region,
) -> Result<Vec<messages::KeyToRotate>, ProcedureError> {
    let mut leader = access.leader(Some(region)).await?;
    let mut keys = Vec::new();
    let mut after = String::new();
    loop {
        let request = messages::KeysToRotateRequest { after };
        let page = leader.keys_to_rotate(request).await?;
        keys.extend(page.keys);
        after = page.next;
        if after.is_empty() {
            return Ok(keys);
        }
    }
}

/// Checks that the Region uses only the new keys.
pub(crate) fn verify(
    before: &NodeStatus,
    after: &NodeStatus,
    next: &NewKeys,
) -> Result<(), KeyError> {
    if next
        .root_key
        .is_some_and(|key| after.root_keys != [key.to_string()])
    {
        return Err(KeyError::Unverified(
            "another root key still unlocks the Region",
        ));
    }
    if after.known_signing_key != next.signing_key {
        return Err(KeyError::Unverified("the Region uses another signing key"));
    }
    let domain_key = |status: &NodeStatus| status.domain_keys.last().map(|it| it.version);
    if next.root_key.is_some() && domain_key(after) <= domain_key(before) {
        return Err(KeyError::Unverified("the Region has no new domain key"));
    }
    Ok(())
}
