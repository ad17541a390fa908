//! The refusals of an intended Region that block failover.

use serde::{Deserialize, Serialize};
use std::{collections::HashMap, hash::Hash, sync::Arc};
use tokio::sync::Notify;

use super::scope::{Scope, key_id};
use crate::{KeyMetadata, KeyRestriction, Response};

/// The capacity of each table. Beyond it, the refusal that was repeated least recently is dropped.
pub(super) const MAX_REFUSALS: usize = 10_000;

/// A multi-Region key that its intended Region last showed to be unusable.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UnusableKey {
    key_id: String,
    shown_by: OperationKind,
}

/// Operations that succeed in the same states of a key. A stopped key, for example, still returns
/// its public key and is described as enabled.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum OperationKind {
    Cryptography,
    GetPublicKey,
    DescribeKey,
}

const ALL_KINDS: [OperationKind; 3] = [
    OperationKind::Cryptography,
    OperationKind::GetPublicKey,
    OperationKind::DescribeKey,
];

/// Two tables, so that a caller who is denied with many contexts cannot displace a key's state.
pub(super) struct Refusals {
    /// Counts refusals, to order them against the start of other requests.
    sequence: u64,
    key_states: Table<UnusableKey>,
    key_states_changed: Arc<Notify>,
    denials: Table<u64>,
}

impl Refusals {
    pub(super) fn new(unusable: Vec<UnusableKey>, key_states_changed: Arc<Notify>) -> Self {
        let key_states = Table(unusable.into_iter().zip(0..).collect());
        Self {
            sequence: key_states.0.values().max().copied().unwrap_or_default(),
            key_states,
            key_states_changed,
            denials: Table(HashMap::new()),
        }
    }

    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(super) fn unusable_keys(&self) -> Vec<UnusableKey> {
        self.key_states.0.keys().cloned().collect()
    }

    /// Returns why the request must not fail over. A fallback's response may show which key an
    /// alias or an opaque ciphertext stands for.
    pub(super) fn find(&self, scope: &Scope, fallback: Option<&Response>) -> Option<&'static str> {
        if self.len() == 0 {
            return None;
        }
        let body = fallback.map(SuccessBody::of).unwrap_or_default();
        let keys = body.key_ids(scope);
        if self.denials.contains_any(&denial_digests(scope, &keys)) {
            return Some("because the Region refused this request the last time");
        }
        let is_unusable = self.key_states.contains_any(&states(&keys, &ALL_KINDS));
        is_unusable.then_some("because the key was last seen disabled or unusable in the Region")
    }

    /// Records a response of the intended Region to a request that was sent at sequence `sent`.
    pub(super) fn learn(&mut self, scope: &Scope, sent: u64, response: &Response) {
        let Some(error) = response.error() else {
            return self.learn_success(scope, sent, response);
        };
        match error.code.as_str() {
            "DisabledException" | "KMSInvalidStateException" => {
                // The message names the key, also behind an alias or a ciphertext.
                match error.arn().filter(|arn| arn.contains(":key/")) {
                    Some(arn) => self.mark_unusable(&[key_id(arn)], scope.kind),
                    None if scope.has_unknown_key => self.deny(vec![scope.exact_digest]),
                    None => self.mark_unusable(&scope.key_ids, scope.kind),
                }
            }
            "UnrecognizedClientException" => self.deny(vec![scope.caller_digest]),
            // NotFound depends on the caller too: a key id is looked up in the caller's account.
            // Requests on single-Region keys never fail over, and must not displace other refusals.
            "AccessDeniedException" | "NotFoundException"
                if scope.has_alias || scope.key_ids.iter().all(|id| is_multi_region(id)) =>
            {
                let mut digests = vec![scope.exact_digest];
                // An alias that is missing or unknown says nothing about any key.
                let is_keyless = scope.has_unknown_key || error.code == "NotFoundException";
                if !(scope.has_alias && is_keyless) {
                    digests.push(scope.similar_digest(&scope.key_ids));
                } else if let Some(arn) =
                    error.message.split(' ').find(|it| it.contains(":key/mrk-"))
                {
                    digests.push(scope.similar_digest(&[key_id(arn)]));
                }
                self.deny(digests);
            }
            _ => {}
        }
    }

    pub(super) fn len(&self) -> usize {
        self.key_states.0.len() + self.denials.0.len()
    }

    fn learn_success(&mut self, scope: &Scope, sent: u64, response: &Response) {
        if self.len() == 0 && scope.kind != OperationKind::DescribeKey {
            return;
        }
        let body = SuccessBody::of(response);
        let keys = body.key_ids(scope);
        self.denials.remove(&denial_digests(scope, &keys), sent);
        // An expired lease is no refusal: it is what the other Regions are for.
        if body.meridian_restriction.is_stopped() {
            return self.mark_unusable(&keys, scope.kind);
        }
        let state = body.key_metadata.map(|key| key.key_state);
        let disproved: &[_] = match (scope.kind, state.as_deref()) {
            // A key that can be used is in a state that allows the other operations too.
            (OperationKind::Cryptography, _) => &ALL_KINDS,
            (OperationKind::GetPublicKey, _) | (_, Some("Enabled" | "Updating")) => &[scope.kind],
            (OperationKind::DescribeKey, None) => &[],
            (OperationKind::DescribeKey, Some(_)) => return self.mark_unusable(&keys, scope.kind),
        };
        if self.key_states.remove(&states(&keys, disproved), sent) {
            self.key_states_changed.notify_one();
        }
    }

    fn deny(&mut self, digests: Vec<u64>) {
        self.sequence += 1;
        self.denials.insert(digests, self.sequence);
    }

    pub(super) fn mark_unusable(&mut self, key_ids: &[String], kind: OperationKind) {
        self.sequence += 1;
        if self
            .key_states
            .insert(states(key_ids, &[kind]), self.sequence)
        {
            self.key_states_changed.notify_one();
        }
    }
}

/// Returns the denials that apply to a request whose keys turned out to be `key_ids`.
fn denial_digests(scope: &Scope, key_ids: &[String]) -> Vec<u64> {
    let mut digests = vec![scope.caller_digest, scope.exact_digest];
    if !scope.has_alias {
        digests.push(scope.similar_digest(&scope.key_ids));
    }
    if !scope.has_unknown_key || key_ids != scope.key_ids {
        digests.push(scope.similar_digest(key_ids));
    }
    digests
}

fn states(key_ids: &[String], kinds: &[OperationKind]) -> Vec<UnusableKey> {
    let ids = key_ids.iter().filter(|id| is_multi_region(id));
    ids.flat_map(|id| {
        kinds.iter().map(|&shown_by| UnusableKey {
            key_id: id.clone(),
            shown_by,
        })
    })
    .collect()
}

fn is_multi_region(id: &str) -> bool {
    id.starts_with("mrk-")
}

/// The members of a successful response that name keys.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SuccessBody {
    key_id: Option<String>,
    source_key_id: Option<String>,
    key_metadata: Option<KeyMetadata>,
    #[serde(default)]
    meridian_restriction: KeyRestriction,
}

impl SuccessBody {
    /// A body that cannot be parsed names no keys beyond those of the request.
    fn of(response: &Response) -> Self {
        serde_json::from_slice(&response.body).unwrap_or_default()
    }

    /// Prefers the keys that were used to those that were expected: an alias may have moved.
    fn key_ids(&self, scope: &Scope) -> Vec<String> {
        let described = self.key_metadata.as_ref().map(|key| &key.key_id);
        match [self.source_key_id.as_ref(), self.key_id.as_ref(), described] {
            [None, None, None] => scope.key_ids.clone(),
            used => used.into_iter().flatten().map(|key| key_id(key)).collect(),
        }
    }
}

/// Maps each entry to the sequence number of its latest refusal.
struct Table<T>(HashMap<T, u64>);

impl<T: Eq + Hash> Table<T> {
    fn contains_any(&self, entries: &[T]) -> bool {
        entries.iter().any(|entry| self.0.contains_key(entry))
    }

    /// Returns whether an entry is new.
    fn insert(&mut self, entries: Vec<T>, sequence: u64) -> bool {
        let before = self.0.len();
        self.0
            .extend(entries.into_iter().map(|entry| (entry, sequence)));
        let has_grown = self.0.len() > before;
        while self.0.len() > MAX_REFUSALS {
            let oldest = self.0.values().min().copied();
            self.0.retain(|_, sequence| Some(*sequence) != oldest);
        }
        has_grown
    }

    /// Keeps a refusal that arrived after `sent`: the success may have been decided before it.
    /// Returns whether an entry was removed.
    fn remove(&mut self, entries: &[T], sent: u64) -> bool {
        let before = self.0.len();
        for entry in entries {
            if self.0.get(entry).is_some_and(|refused| *refused <= sent) {
                self.0.remove(entry);
            }
        }
        self.0.len() < before
    }
}
