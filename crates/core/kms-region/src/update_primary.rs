//! UpdatePrimaryRegion (rule 8): its record names a successor and is committed; then somebody must
//! promote itself (promote.rs). The successor does so at once, and the old primary if the change is
//! unfinished after `handoff_ms`. A successor that stops midway is reported by whoever holds its
//! promises (unfinished.rs). So the key is `Updating` for a while, and then has one primary.

use kms_state::{ControlRecord, Lifecycle, Phase};
use kms_types::{KeyId, Region};

use crate::{
    context::Context,
    watch::{Turn, Watched},
};

/// The keys for which this Region should promote itself now.
pub(crate) fn to_promote(cx: &Context, watched: &Watched, turn: &Turn) -> Vec<KeyId> {
    let is_due = |key: &&KeyId| {
        let record = cx.committed(key);
        record.is_some_and(|record| is_due(cx, watched, &record))
    };
    watched.among(turn).filter(is_due).copied().collect()
}

fn is_due(cx: &Context, watched: &Watched, record: &ControlRecord) -> bool {
    if is_successor(cx, record) {
        // Only this Region knows whether its own key is disabled or about to be deleted. One that
        // shows PendingImport is neither, and takes over.
        let own = cx.state.key(&record.key);
        return own.is_some_and(|own| own.lifecycle == Lifecycle::Enabled);
    }
    matches!(record.phase, Phase::Updating { .. })
        && record.primary == cx.region
        && watched.watched_ms(cx, &record.key) >= cx.config.handoff_ms
}

/// Returns `true` if this Region is handing the key over to `to`.
pub(crate) fn is_handed_to(cx: &Context, record: &ControlRecord, to: &Region) -> bool {
    record.primary == cx.region
        && matches!(&record.phase, Phase::Updating { successor, .. } if successor == to)
}

/// True when the record names this Region as the next primary.
pub(crate) fn is_successor(cx: &Context, record: &ControlRecord) -> bool {
    matches!(&record.phase, Phase::Updating { successor, .. } if *successor == cx.region)
}
