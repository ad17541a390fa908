//! `revoke-access`: deletes an access key, and checks later that no Region accepts it (B8).

use kms_client::CallFailure;
use kms_types::Region;
use meridian_local::client::is_transient;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use crate::{
    access_key::{AccessKey, IamClient, KeyResponse, RevokedAccessKey},
    checks::Check,
    context::Context,
    definition::{RevokeAccess, Time},
    error::{Error, SetupError, StepError},
    wording::counted,
};

const POLL: Duration = Duration::from_millis(100);

/// How long a check waits for a Region to respond, and to learn of the deletion.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

impl Context<'_> {
    pub(super) async fn revoke_access(&mut self, step: &RevokeAccess) -> Result<(), Error> {
        // The users of any other cluster are not the drill's to change.
        if !self.environment.is_temporary() {
            self.observer
                .event("skipped: the drill changes IAM only on its own cluster");
            return Ok(());
        }
        let endpoint = self.environment.cluster().endpoint();
        let region = self.regions.first().ok_or(SetupError::NoDataRegion)?;
        let iam = IamClient::new(&endpoint, region).map_err(StepError::CallFailed)?;
        let key = with_retries(step.within, || iam.create_user("kms:ListKeys")).await?;
        // A later refusal shows nothing in a Region that never had the key.
        self.await_everywhere(&key, KeyResponse::Accepted, step.within)
            .await?;
        if with_retries(step.within, || iam.delete(&key)).await? {
            self.observer
                .event("an access key is deleted, and acknowledged as safe");
        } else {
            // A slow machine can outlast the home's wait, and a promotion may lose such a change.
            self.await_everywhere(&key, KeyResponse::Refused, step.within)
                .await?;
            self.observer
                .event("an access key is deleted, and every live Region refuses it");
        }
        self.revoked.push(RevokedAccessKey {
            key,
            refused_in: BTreeSet::new(),
        });
        Ok(())
    }

    /// Tries every revoked access key in every live Region.
    pub(super) async fn check_revocations(&mut self, name: &str, live: &[Region]) {
        if self.revoked.is_empty() {
            return;
        }
        let from_ms = self.observer.now_ms();
        let endpoint = self.environment.cluster().endpoint();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let is_partitioned = !self.faults.cut().is_empty();
        let mut problems = Vec::new();
        let mut is_accepted = false;
        let mut refusals = 0;
        for revoked in &mut self.revoked {
            for region in live {
                // A safe deletion may not have reached every Region yet, but none may go back.
                let has_refused = revoked.refused_in.contains(region);
                let is_final = |response: &KeyResponse| match response {
                    KeyResponse::Refused => true,
                    KeyResponse::Accepted => has_refused || is_partitioned,
                    KeyResponse::Unknown(_) => false,
                };
                match poll(&revoked.key, &endpoint, region, deadline, is_final).await {
                    KeyResponse::Refused => {
                        revoked.refused_in.insert(region.clone());
                        refusals += 1;
                    }
                    // The check after the partition judges this Region.
                    KeyResponse::Accepted if is_partitioned && !has_refused => {}
                    response => {
                        is_accepted |= response == KeyResponse::Accepted;
                        problems.push(format!("{region} {response} the deleted access key"));
                    }
                }
            }
        }
        let promise = format!("revoked access stays revoked {name}");
        let check = match problems.is_empty() && refusals == 0 {
            true => Check::inconclusive(promise, "no live Region has learned of the deletion"),
            false => Check::none(promise, &problems, counted(refusals, "refusal")),
        };
        // An accepted key is a failure on any machine.
        let overrun = (!is_accepted).then(|| self.observer.overrun_since(from_ms));
        self.findings
            .checks
            .extend([check.unless_stalled(overrun, &self.observer.stalls())]);
    }

    async fn await_everywhere(
        &self,
        key: &AccessKey,
        expected: KeyResponse,
        within: Time,
    ) -> Result<(), StepError> {
        let endpoint = self.environment.cluster().endpoint();
        let deadline = Instant::now() + within.duration();
        for region in self.live() {
            let response = poll(key, &endpoint, &region, deadline, |it| *it == expected).await;
            if response != expected {
                return Err(StepError::AccessKeyNotReplicated {
                    region,
                    response: response.to_string(),
                    within,
                });
            }
        }
        Ok(())
    }
}

/// Returns the first final response, or the last one at the deadline.
async fn poll(
    key: &AccessKey,
    endpoint: &str,
    region: &Region,
    deadline: Instant,
    is_final: impl Fn(&KeyResponse) -> bool,
) -> KeyResponse {
    loop {
        let response = key.try_in(endpoint, region).await;
        if is_final(&response) || Instant::now() > deadline {
            return response;
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn with_retries<T, F: Future<Output = Result<T, CallFailure>>>(
    within: Time,
    call: impl Fn() -> F,
) -> Result<T, StepError> {
    let deadline = Instant::now() + within.duration();
    loop {
        match call().await {
            Err(error) if is_transient(&error) && Instant::now() < deadline => {
                tokio::time::sleep(POLL).await;
            }
            result => return result.map_err(StepError::CallFailed),
        }
    }
}
