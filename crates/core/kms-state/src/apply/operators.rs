//! Operators who are none any more: somebody else has their key, or they have left.

use crate::{OperatorKey, Outcome, Refusal, State, state::Meta};

/// For ever: a certificate that is needed again is made anew, for another key.
pub(super) fn revoke(state: &mut State, key: OperatorKey) -> Result<Outcome, Refusal> {
    let meta = state.meta().ok_or(Refusal::NotBootstrapped)?;
    if !meta.revoked.contains_key(&key) {
        // What operators sign is dated by clocks outside, too.
        let now = state.outside_time();
        let mut revoked = meta.revoked.clone();
        revoked.insert(key, now);
        let changed = Meta {
            revoked,
            ..meta.clone()
        };
        state.put_meta(changed);
    }
    Ok(Outcome::Applied)
}
