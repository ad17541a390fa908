//! CreateCustomKeyStore and the other changes of custom key stores, CreateKey in one, and whose
//! turn it is to send a PIN. Whatever is refused here was in order when it was decided, and is
//! decided again.

use kms_types::{ConnectionState, KeyId, KeyOrigin, NodeId};

use super::keys;
use crate::{
    BackingKey, CreateKey, Key, KeyStore, KeyStoreChange, Level, Outcome, PinId, Refusal, State,
};

/// After this a node that has died in its login holds up nobody. Longer than a token is waited for.
const TURN_MS: u64 = 20_000;
/// Of each token. Its user is locked long before.
const MOST_REFUSED_PINS: usize = 64;

pub(super) fn change(
    state: &mut State,
    index: u64,
    change: &KeyStoreChange,
) -> Result<Outcome, Refusal> {
    require(state.level() >= Level::KEY_STORES)?;
    match change {
        KeyStoreChange::Put(store) => put(state, store)?,
        KeyStoreChange::Delete { id } => delete(state, id)?,
        KeyStoreChange::CreateKey { create, backing } => create_key(state, index, create, backing)?,
        KeyStoreChange::ForgetKey(key) => {
            require(state.key(key).is_none())?;
            state.remove_backing_key(key);
        }
        KeyStoreChange::BeginLogin { token, node } => begin_login(state, token, *node)?,
        KeyStoreChange::EndLogin {
            token,
            node,
            refused,
        } => end_login(state, token, *node, *refused),
    }
    Ok(Outcome::Applied)
}

fn require(holds: bool) -> Result<(), Refusal> {
    holds.then_some(()).ok_or(Refusal::KeyStoreMoved)
}

fn put(state: &mut State, store: &KeyStore) -> Result<(), Refusal> {
    // So the end of a connection attempt cannot undo a DisconnectCustomKeyStore that came between.
    let before = state.key_store(&store.id);
    require(store.revision == before.map_or(0, |before| before.revision + 1))?;
    require(state.key_store_conflict(store).is_none())?;
    state.put_key_store(store.clone());
    Ok(())
}

fn delete(state: &mut State, id: &str) -> Result<(), Refusal> {
    let store = state.key_store(id);
    require(store.is_some_and(|store| store.state == ConnectionState::Disconnected))?;
    require(!state.has_keys_in(id))?;
    let discarded: Vec<KeyId> = state.discarded_keys(id).map(|(key, _)| key).collect();
    for key in discarded {
        state.remove_backing_key(&key);
    }
    state.remove_key_store(id);
    Ok(())
}

fn create_key(
    state: &mut State,
    index: u64,
    create: &CreateKey,
    backing: &BackingKey,
) -> Result<(), Refusal> {
    let store = state.key_store(&backing.store);
    require(store.is_some_and(KeyStore::is_connected))?;
    require(!state.is_backing_key(&backing.store, &backing.name))?;
    keys::create(state, index, create)?;
    state.put_backing_key(create.key, backing.clone());
    Ok(())
}

/// The key is deleted. What it stood for in a token is to be destroyed there; an external key is
/// its owner's, and stays [KMS:ScheduleKeyDeletion].
pub(super) fn discard(state: &mut State, key: &Key) {
    if let Some(backing) = state.remove_backing_key(&key.id)
        && key.origin == KeyOrigin::AwsCloudHsm
        && !backing.is_restored
    {
        state.put_backing_key(
            key.id,
            BackingKey {
                is_discarded: true,
                ..backing
            },
        );
    }
}

/// One node at a time: nodes that start together would each use up one of the few tries.
fn begin_login(state: &mut State, token: &str, node: NodeId) -> Result<(), Refusal> {
    let now = state.region_time();
    let mut logins = state.logins(token);
    let is_free = |(holder, since)| holder == node || now.millis_since(since) > TURN_MS;
    require(logins.turn.is_none_or(is_free))?;
    logins.turn = Some((node, now));
    state.put_logins(token, logins);
    Ok(())
}

fn end_login(state: &mut State, token: &str, node: NodeId, refused: Option<PinId>) {
    let mut logins = state.logins(token);
    logins.turn.take_if(|(holder, _)| *holder == node);
    logins.refused.retain(|known| Some(*known) != refused);
    logins.refused.extend(refused);
    if logins.refused.len() > MOST_REFUSED_PINS {
        logins.refused.remove(0);
    }
    state.put_logins(token, logins);
}
