//! Reads what a Region has agreed on about its multi-Region keys.

use kms_admin::{
    AdminClient, AdminError,
    admin_messages::{NodeStatus, RegionRegistersRequest, RegisterView},
    deployment::DeploymentView,
};
use kms_state::Level;
use kms_types::{KeyId, Region};

use crate::ProcedureError;

/// Registers asked for at a time.
const PAGE: u32 = 250;

/// Returns the id of the identity key in the deployment of this node.
pub fn identity_key(status: &NodeStatus) -> Option<KeyId> {
    let deployment = status.deployment.parse().ok();
    deployment.map(kms_state::iam::identity_key_id)
}

pub(crate) fn identity_position(status: &NodeStatus) -> Option<kms_state::Position> {
    kms_state::decode(status.identity_position.as_ref()?).ok()
}

/// Returns `true` if `home` is about to repeat the lost revocations of `former`. That Region knows
/// less of the conflicts, and as the home it would leave some of them to the operator.
pub(crate) fn awaits_repeats(home: &NodeStatus, former: &NodeStatus) -> bool {
    home.identity_home == home.region
        && home.identity_former_homes.contains(&former.region)
        && Level::from(former.level) >= Level::REPEATED_REVOCATIONS
}

/// Visits the register of `key`, or all. Each page comes from the state of its own moment, whose
/// log index `visit` gets too.
pub async fn for_each(
    mut node: AdminClient,
    key: Option<KeyId>,
    mut visit: impl FnMut(&RegisterView, u64),
) -> Result<(), AdminError> {
    let key = key.map(|key| key.to_string()).unwrap_or_default();
    let mut after = String::new();
    loop {
        let request = RegionRegistersRequest {
            after,
            most: PAGE,
            key: key.clone(),
        };
        let page = node.region_registers(request).await?;
        page.registers.iter().for_each(|it| visit(it, page.index));
        match page.registers.last().filter(|_| page.more) {
            Some(last) => after = last.key.clone(),
            None => return Ok(()),
        }
    }
}

/// Returns the register of one key, if the Region knows it.
pub async fn get(node: &AdminClient, key: KeyId) -> Result<Option<RegisterView>, AdminError> {
    let mut found = None;
    for_each(node.clone(), Some(key), |it, _| found = Some(it.clone())).await?;
    Ok(found)
}

pub(crate) async fn filter(
    node: &AdminClient,
    is_wanted: impl Fn(&RegisterView) -> bool,
) -> Result<Vec<RegisterView>, AdminError> {
    let mut found = Vec::new();
    let visit = |it: &RegisterView, _| found.extend(is_wanted(it).then(|| it.clone()));
    for_each(node.clone(), None, visit).await?;
    Ok(found)
}

/// Returns `false` for a key that is destroyed, or lost with its Regions.
pub fn is_live(register: &RegisterView) -> bool {
    !["destroyed", "given up"].contains(&register.phase.as_str())
}

/// Returns `true` if the Region holds the key, or is joining it.
pub fn is_member(register: &RegisterView, region: &Region) -> bool {
    let mut names = register.members.iter().flat_map(|it| it.split(' ').next());
    names.any(|name| name == region.as_str())
}

/// A misspelled Region has no keys, so a job about all its keys would succeed and do nothing.
pub(crate) fn check_is_known(view: &DeploymentView, region: &Region) -> Result<(), ProcedureError> {
    let voters = &view.directory.voters;
    let mut removed = view.directory.removed.values();
    match voters.contains_key(region) || removed.any(|it| it.region == *region) {
        true => Ok(()),
        false => Err(ProcedureError::UnknownRegion {
            region: region.clone(),
            known: voters.keys().map(Region::to_string).collect(),
        }),
    }
}
