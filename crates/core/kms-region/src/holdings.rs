//! Rule 12: what only one Region holds. An operator who removes it is told, and it alone can say
//! so: no other Region knows its single-Region keys.
//!
//! Asked and answered by the drivers. No step of the protocol depends on it.

use kms_state::{Key, State};
use kms_types::AccountId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Keys that are named.
const MOST_EXAMPLES: usize = 3;

/// Keys that are lost with a Region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// How many keys no other Region holds, those for a single Region among them.
    pub keys: u64,
    /// Some of them, by alias where they have one and else by id.
    pub examples: Vec<String>,
}

impl Holdings {
    /// Those of the Region with this state.
    pub fn of(state: &State) -> Self {
        let mut keys = 0;
        let mut named = Vec::new();
        let mut unnamed = Vec::new();
        for key in state.keys().filter(|key| is_held_here_only(state, key)) {
            keys += 1;
            if named.len() == MOST_EXAMPLES {
                continue;
            }
            match state.aliases_of_key(key.id).next() {
                Some(alias) => named.push(alias.to_string()),
                None if unnamed.len() < MOST_EXAMPLES => unnamed.push(key.id.to_string()),
                None => {}
            }
        }
        // A person recognises a name.
        let examples = named.into_iter().chain(unnamed).take(MOST_EXAMPLES);
        Self {
            keys,
            examples: examples.collect(),
        }
    }
}

fn is_held_here_only(state: &State, key: &Arc<Key>) -> bool {
    // The deployment's own key gets another primary before its Region goes.
    if key.account == AccountId::SYSTEM || key.held.is_empty() {
        return false;
    }
    let (Some(region), Some(directory)) = (state.region(), state.directory()) else {
        return false;
    };
    let record = state.committed(&key.id);
    record.is_none_or(|record| {
        record
            .other_holder(directory, region, state.rules())
            .is_none()
    })
}
