//! `ExpirationModel` and `ValidTo` as answers show them.

use kms_state::{Key, MaterialStatus};
use kms_types::{ExpirationModel, MaterialId, Timestamp};

/// `ExpirationModel` and `ValidTo` of the whole key: while material that belongs to it is here, the
/// earliest expiry.
pub(crate) fn of_key(key: &Key) -> (Option<ExpirationModel>, Option<Timestamp>) {
    let belongs = |id: &MaterialId| {
        key.material(id)
            .is_some_and(|m| m.status == MaterialStatus::Active)
    };
    // Pending material does not count: the key works without it.
    let present = key.is_external() && key.held.keys().any(belongs);
    let valid_to = key
        .expiring()
        .filter(|(id, _)| belongs(id))
        .map(|(_, at)| at)
        .min();
    (
        present.then(|| model(valid_to)),
        valid_to.filter(|_| present),
    )
}

pub(super) fn model(valid_to: Option<Timestamp>) -> ExpirationModel {
    match valid_to {
        Some(_) => ExpirationModel::KeyMaterialExpires,
        None => ExpirationModel::KeyMaterialDoesNotExpire,
    }
}
