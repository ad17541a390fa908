//! Repeats the revocations that only a lost former identity home had (rule 22).
//!
//! The present home would have fetched them from that Region, had it returned.

use kms_admin::{
    access::Access, admin_messages::RepeatRevocationsRequest, deployment::DeploymentView,
};
use kms_procedures::kit::Kit;
use kms_region::OrderedAction;
use kms_state::{State, iam::LostChange};
use kms_types::Region;

use crate::{RecoveryError, recovered::Recovered};

/// A change can hold a whole policy, and a page is one log entry.
const PAGE: usize = 50;

/// Pages of lost changes, each with its former home.
#[derive(Debug, Default)]
pub(crate) struct LostRevocations(Vec<(Region, Vec<LostChange>)>);

impl LostRevocations {
    /// Adds what `former` has and `newest` lacks. A backup that may be forged could delete every
    /// user, and so gives nothing. Nor does a Region that `home` has isolated.
    pub(crate) fn add(&mut self, former: &Recovered, home: &State, newest: &State) {
        let region = &former.about.region;
        let is_trusted = former.doubt.is_none() && former.authenticity.weakness().is_none();
        if is_trusted && home.former_homes().any(|it| it == region) {
            let changes = former.state().changes_lost_to(newest.identity());
            let pages = changes.chunks(PAGE).map(|it| (region.clone(), it.to_vec()));
            self.0.extend(pages);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `newest` with the changes that its home would repeat.
    pub(crate) fn repeated_in(&self, newest: &State) -> Result<State, RecoveryError> {
        let mut state = newest.clone();
        for (from, changes) in &self.0 {
            let repeated = state.recover_revocations(from, changes);
            repeated.map_err(kms_os::error::cannot_create("a lost revocation"))?;
        }
        Ok(state)
    }

    /// Gives them to a running home. A Region's renewal voids its changes, so this comes first.
    pub(crate) async fn send(
        self,
        kit: &Kit,
        access: &Access,
        home: &Region,
    ) -> Result<(), RecoveryError> {
        for page in &self.0 {
            let mut leader = access.leader(Some(home)).await?;
            let changes = kms_state::encode(page);
            let digest = kms_crypto::sha256(&[&changes]);
            let view = DeploymentView::of(&mut leader).await?;
            let order = view.order(OrderedAction::RepeatRevocations { digest });
            let order = Some(kit.sign_as_authority(&order)?.into());
            let request = RepeatRevocationsRequest { changes, order };
            leader.repeat_revocations(request).await?;
        }
        Ok(())
    }
}
