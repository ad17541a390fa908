//! Reports whether this Region could take over, and ends the alarms that a failover leaves.

use kms_admin::{AdminError, admin_messages as pb};
use kms_failover::risk::facts::{KEYS_PER_PAGE, RegionFacts};
use kms_state::{Command, Notice, State, encode};
use kms_types::Region;
use std::time::Duration;

use super::{Admin, Reply, aside, done, parse};
use crate::region::failover_risks::is_heard;

const READMISSION_LIMIT: Duration = Duration::from_secs(20);

impl Admin {
    pub(super) async fn facts(
        &self,
        request: pb::FailoverFactsRequest,
    ) -> Reply<pb::FailoverFactsReply> {
        let after = request.after.as_deref().map(parse).transpose()?;
        let state = self.linearizable_state().await?;
        let unverifiable_access_keys = self.access_keys.unverifiable(&state).len();
        let facts = aside(move || RegionFacts::of(&state, after, KEYS_PER_PAGE)).await?;
        let scheme = self.config.api_tls.as_ref().map_or("http", |_| "https");
        let own = self
            .group
            .status()
            .members
            .into_iter()
            .find(|it| it.node == self.config.node);
        let facts = RegionFacts {
            unverifiable_access_keys,
            unheard: self
                .region
                .peers()
                .into_iter()
                .filter(|it| !is_heard(&it.1))
                .map(|it| it.0)
                .collect(),
            credentials: Some(self.access_keys.configured.ids().cloned().collect()),
            backup_age_ms: self.last_backup().map(|it| it.age_ms),
            api_url: format!("{scheme}://{}", own.unwrap_or_default().api),
            ..facts.ok_or_else(|| AdminError::Unavailable("the Region is not founded".into()))?
        };
        Ok(pb::FailoverFactsReply {
            facts: encode(&facts),
        })
    }

    pub(super) async fn accept_loss(&self, seen: &[String]) -> Reply<pb::ChangeReply> {
        let state = self.linearizable_state().await?;
        let refused = |why: &str| Err(AdminError::Refused(why.into()));
        let lost = state.describe_undone_identities();
        if lost.is_empty() {
            return done("this Region knows of no lost IAM change".to_owned());
        }
        if lost.iter().any(|change| !seen.contains(change)) {
            return refused("the lost changes are others now: repeat the command");
        }
        let records = state.undone_identities().collect();
        self.change(Command::AcceptIdentityLoss { records }).await?;
        done(format!("accepted the loss of {} IAM changes", lost.len()))
    }

    /// Every data Region keeps the mark of an intended eviction, because any may become the home.
    pub(super) async fn readmit(
        &self,
        request: &pb::RegionReadmitRequest,
    ) -> Reply<pb::ChangeReply> {
        let region: Region = parse(&request.region)?;
        let state = self.linearizable_state().await?;
        let directory = state.directory().filter(|it| it.is_data(&region));
        let voter = directory.and_then(|it| it.voters.get(&region));
        let voter = voter.ok_or_else(|| {
            AdminError::Invalid(format!(
                "`{region}` is not a data Region of this deployment"
            ))
        })?;
        if request.confirmation != request.region {
            return Err(AdminError::Refused(format!("add --confirm {region}")));
        }
        let name = voter.incarnation.to_string();
        let mark = [(name.clone(), Notice::KeptOut)];
        if request.keep_out {
            if state.is_identity_home() && state.evicted_from_identity().all(|it| *it.0 != region) {
                return Err(AdminError::Refused(format!("`{region}` is not evicted")));
            }
            self.change_notices(&mark, &[]).await?;
            return done(format!(
                "`{region}` stays without the identity key, and raises no alarm"
            ));
        }
        if state.notice(&name).is_some() {
            self.change_notices(&[], &mark).await?;
        }
        let admitted = tokio::time::timeout(READMISSION_LIMIT, self.admit(&region)).await;
        admitted.map_err(|_| {
            AdminError::Unavailable(format!(
                "`{region}` does not have the identity key yet. Repeat this when it and a majority \
                of Regions respond, when it may also finish by itself. `meridian region evict` \
                cancels it"
            ))
        })??;
        done(format!(
            "`{region}` has the identity key, and can become the identity home"
        ))
    }

    /// Proposes the admission in the identity home, and waits for it in any Region.
    async fn admit(&self, region: &Region) -> Reply<()> {
        loop {
            let applied = self.group.applied();
            let state = &applied.state;
            if state
                .identity_record()
                .is_some_and(|it| it.is_active_member(region))
            {
                return Ok(());
            }
            let node = self.group.node();
            let proposal = self
                .access_keys
                .with_env(|env| kms_ops::identity_admission(state, env, node, &[region]));
            match proposal {
                Some(proposal) => self.change(proposal.command).await?,
                None => self.group.until_entry_after(applied.index).await,
            }
        }
    }
}

/// The identity home and the evicted Region raise these.
pub(super) fn alarms(state: &State) -> impl Iterator<Item = String> {
    let evicted = state
        .evicted_from_identity()
        .filter(|(region, incarnation)| {
            (state.is_identity_home() || state.region() == Some(region))
                && state.notice(&incarnation.to_string()).is_none()
        });
    evicted.map(|(region, _)| {
        format!(
            "{region} was evicted, so IAM cannot fail over to it. Run `meridian region readmit \
            {region}`, with --keep-out if that is intended"
        )
    })
}
