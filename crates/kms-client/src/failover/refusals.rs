//! The refusals of an intended Region that block failover.

use serde::Deserialize;
use serde_json::Value;
use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher, Hash, RandomState},
    sync::LazyLock,
};

use crate::Response;

/// The capacity of each table. Beyond it, the refusal that was repeated least recently is dropped.
pub(super) const MAX_REFUSALS: usize = 10_000;
const KEY_MEMBERS: [&str; 3] = ["KeyId", "SourceKeyId", "DestinationKeyId"];
const CONTEXT_MEMBERS: [&str; 3] = [
    "EncryptionContext",
    "SourceEncryptionContext",
    "DestinationEncryptionContext",
];

/// The parts of a request by which its refusal is remembered.
pub struct Scope {
    /// The ids of the request's keys, as far as they are known.
    key_ids: Vec<String>,
    pub(super) has_unknown_key: bool,
    /// Digests of caller, operation and encryption context: one with the keys as the request names
    /// them and one with their ids, because an alias may be resolved only after a refusal.
    digests: Vec<u64>,
    is_describe_key: bool,
}

impl Scope {
    /// `keys` has the id or ARN of each key that `request` uses, or `None` where it is not known.
    pub fn new(caller: &str, operation: &str, request: &Value, keys: &[Option<String>]) -> Self {
        let ids = keys
            .iter()
            .flatten()
            .filter_map(|key| key.rsplit('/').next());
        let ids: Vec<&str> = ids.collect();
        let names = KEY_MEMBERS
            .iter()
            .filter_map(|member| request.get(member)?.as_str());
        let contexts = CONTEXT_MEMBERS.map(|member| {
            let pairs = request
                .get(member)
                .and_then(Value::as_object)
                .into_iter()
                .flatten();
            pairs
                .map(|(key, value)| (key, value.as_str()))
                .collect::<BTreeMap<_, _>>()
        });
        let mut forms = vec![ids.clone(), names.collect()];
        forms.retain(|keys| !keys.is_empty());
        if forms.is_empty() {
            forms.push(Vec::new());
        }
        // Requests on single-Region keys never fail over, and must not displace other refusals.
        if !ids.iter().all(|id| is_multi_region(id)) {
            forms.clear();
        }
        let digests = forms
            .iter()
            .map(|keys| digest((caller, operation, &contexts, keys)));
        Self {
            digests: digests.collect(),
            key_ids: ids.into_iter().map(str::to_owned).collect(),
            has_unknown_key: keys.iter().any(Option::is_none),
            is_describe_key: operation == "DescribeKey",
        }
    }

    /// Digests of the multi-Region keys of the request and of those that a response names.
    fn key_digests(&self, body: &SuccessBody) -> Vec<u64> {
        let described = body.key_metadata.as_ref().map(|key| &key.key_id);
        let shown = [body.key_id.as_ref(), body.source_key_id.as_ref(), described];
        let keys = self.key_ids.iter().chain(shown.into_iter().flatten());
        keys.flat_map(|key| multi_region_ids(key))
            .map(digest)
            .collect()
    }
}

/// Two tables, so that a caller who is denied with many contexts cannot displace a key's state.
#[derive(Default)]
pub(super) struct Refusals {
    /// Counts refusals, to order them against the start of other requests.
    sequence: u64,
    key_states: Table,
    denials: Table,
}

/// The members of a successful response that name keys.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SuccessBody {
    key_id: Option<String>,
    source_key_id: Option<String>,
    key_metadata: Option<KeyMetadata>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeyMetadata {
    key_id: String,
    key_state: String,
}

impl SuccessBody {
    /// A body that cannot be parsed names no keys beyond those of the request.
    fn of(response: &Response) -> Self {
        serde_json::from_slice(&response.body).unwrap_or_default()
    }
}

impl Refusals {
    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns why the request must not fail over. A fallback's response may show which key an
    /// opaque ciphertext belongs to.
    pub(super) fn find(&self, scope: &Scope, fallback: Option<&Response>) -> Option<&'static str> {
        if self.denials.contains_any(&scope.digests) {
            return Some("because the Region refused this request the last time");
        }
        if self.key_states.0.is_empty() {
            return None;
        }
        let keys = scope.key_digests(&fallback.map(SuccessBody::of).unwrap_or_default());
        let is_unusable = self.key_states.contains_any(&keys);
        is_unusable.then_some("because the key was last seen disabled or unusable in the Region")
    }

    /// Records a response of the intended Region to a request that was sent at sequence `sent`.
    pub(super) fn learn(&mut self, scope: &Scope, sent: u64, response: &Response) {
        let Some(error) = response.error() else {
            return self.learn_success(scope, sent, response);
        };
        self.sequence += 1;
        match error.code.as_str() {
            "DisabledException" | "KMSInvalidStateException" => {
                // The message names the key, also behind an alias or a ciphertext.
                let mut keys: Vec<u64> = multi_region_ids(&error.message).map(digest).collect();
                if keys.is_empty() {
                    keys = scope.key_digests(&SuccessBody::default());
                }
                self.key_states.insert(&keys, self.sequence);
            }
            // NotFound depends on the caller too: a key id is looked up in the caller's account.
            "AccessDeniedException" | "NotFoundException" | "UnrecognizedClientException" => {
                self.denials.insert(&scope.digests, self.sequence);
            }
            _ => {}
        }
    }

    fn learn_success(&mut self, scope: &Scope, sent: u64, response: &Response) {
        self.denials.remove(&scope.digests, sent);
        if self.key_states.0.is_empty() && !scope.is_describe_key {
            return;
        }
        let body = SuccessBody::of(response);
        let keys = scope.key_digests(&body);
        // DescribeKey succeeds in every state, so its success alone says nothing.
        match body.key_metadata.map(|key| key.key_state).as_deref() {
            None if scope.is_describe_key => {}
            None | Some("Enabled" | "Updating") => self.key_states.remove(&keys, sent),
            Some(_) => {
                self.sequence += 1;
                self.key_states.insert(&keys, self.sequence);
            }
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.key_states.0.len() + self.denials.0.len()
    }
}

/// Maps a digest to the sequence number of its latest refusal.
#[derive(Default)]
struct Table(HashMap<u64, u64>);

impl Table {
    fn contains_any(&self, digests: &[u64]) -> bool {
        digests.iter().any(|digest| self.0.contains_key(digest))
    }

    fn insert(&mut self, digests: &[u64], sequence: u64) {
        self.0
            .extend(digests.iter().map(|digest| (*digest, sequence)));
        while self.0.len() > MAX_REFUSALS {
            let oldest = self.0.values().min().copied();
            self.0.retain(|_, sequence| Some(*sequence) != oldest);
        }
    }

    /// Keeps a refusal that arrived after `sent`: the success may have been decided before it.
    fn remove(&mut self, digests: &[u64], sent: u64) {
        for digest in digests {
            if self.0.get(digest).is_some_and(|refused| *refused <= sent) {
                self.0.remove(digest);
            }
        }
    }
}

/// A hash with a random key, so that entries have a fixed size and callers cannot aim collisions.
fn digest(value: impl Hash) -> u64 {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    KEY.hash_one(value)
}

fn is_multi_region(id: &str) -> bool {
    id.starts_with("mrk-")
}

/// The ids of multi-Region keys in an id, an ARN or an error message.
fn multi_region_ids(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-')
        .filter(|word| is_multi_region(word))
}
