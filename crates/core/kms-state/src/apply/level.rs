//! The level that a Region goes by is raised by a log entry, so that all its nodes change their
//! rules at the same one, and never lowered: what was written since needs it.

use crate::{Level, Outcome, Refusal, State, state::Meta};

pub(super) fn raise(state: &mut State, to: Level) -> Result<Outcome, Refusal> {
    let meta = state.meta().ok_or(Refusal::NotBootstrapped)?;
    if to > meta.level {
        let raised = Meta {
            level: to,
            ..meta.clone()
        };
        state.put_meta(raised);
    }
    Ok(Outcome::Applied)
}
