//! Rule 12: a Region that goes on from a backup has copies of multi-Region keys as they once were.
//! It uses none before it has read what the others agree on (docs/adr/0035-backups.md).

use kms_types::KeyId;

use crate::State;

/// The survey is complete: the copies follow the records that are agreed on now.
pub(in crate::apply) fn return_to_keys(state: &mut State) {
    let Some(region) = state.region().cloned() else {
        return;
    };
    let copies = state.keys().filter(|key| key.multi_region.is_some());
    let copies: Vec<KeyId> = copies.map(|key| key.id).collect();
    for key in copies {
        let Some(register) = state.register(&key).cloned() else {
            continue;
        };
        if let Some(record) = &register.committed {
            state.follow_record(&register, record);
        }
        state.put_register(key, register.without_epoch_of(&region));
    }
}
