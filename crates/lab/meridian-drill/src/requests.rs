//! The record of every request of the drill's clients. Recovery times, latencies and failed calls
//! are computed from it, and it is saved as `requests.jsonl`.

use kms_types::Region;
use serde::Serialize;
use std::collections::BTreeMap;

use crate::{latency::Sample, recovery::Successes};

/// One request, from its first attempt to the end of its last.
#[derive(Debug, Clone, Serialize)]
pub struct ClientRequest {
    /// What the client wanted.
    pub kind: RequestKind,
    /// The client's own Region, or the one that was asked for a change.
    pub home: Region,
    /// When it ended, from the start of the drill.
    pub to_ms: u64,
    /// How long it took, with failover.
    pub took_us: u64,
    /// Absent if it failed everywhere.
    pub served_by: Option<Region>,
    /// The Region and the error code of each failed attempt.
    pub errors: Vec<(Region, String)>,
}

/// What a client wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RequestKind {
    /// Encrypt under a multi-Region key.
    Encrypt,
    /// Decrypt of the ciphertext that it has just received. A success completes a round trip.
    Decrypt,
    /// Decrypt of an earlier ciphertext, because Encrypt has failed.
    DecryptEarlier,
    /// Encrypt under a single-Region key, which cannot fail over.
    EncryptSingleRegion,
    /// A shared change.
    Change,
    /// A shared change that was not sent, because a step needed the keys to stay as they were.
    ChangeWithheld,
}

impl ClientRequest {
    /// Whether it is cryptography that any Region could serve.
    pub fn can_fail_over(&self) -> bool {
        matches!(
            self.kind,
            RequestKind::Encrypt | RequestKind::Decrypt | RequestKind::DecryptEarlier
        )
    }

    /// Returns when it began.
    pub fn began_ms(&self) -> u64 {
        self.to_ms.saturating_sub(self.took_us / 1_000)
    }
}

/// Returns the latency of each Region's clients.
pub fn samples(requests: &[ClientRequest]) -> BTreeMap<Region, Vec<Sample>> {
    let mut samples: BTreeMap<Region, Vec<Sample>> = BTreeMap::new();
    for request in requests.iter().filter(|it| it.can_fail_over()) {
        samples
            .entry(request.home.clone())
            .or_default()
            .push(Sample {
                at_ms: request.to_ms,
                took_us: request.took_us,
                served: request.served_by.is_some(),
            });
    }
    samples
}

/// Returns when clients completed a round trip, and when shared changes were possible.
/// `requests` are in the order of their ends.
pub fn successes(requests: &[ClientRequest]) -> Successes {
    let mut successes = Successes::default();
    // A time without requests is part of an outage if the request before or after it failed.
    let mut withheld = Vec::new();
    let mut is_failing = false;
    for request in requests {
        match (request.kind, request.served_by.is_some()) {
            (RequestKind::ChangeWithheld, _) => {
                withheld.extend((!is_failing).then_some(request.to_ms))
            }
            (RequestKind::Change, true) => {
                successes.changes.append(&mut withheld);
                successes.changes.push(request.to_ms);
                is_failing = false;
            }
            // Replicas refuse the attempts that were sent together with a successful one.
            (RequestKind::Change, false)
                if successes.changes.last() >= Some(&request.began_ms()) => {}
            (RequestKind::Change, false) => {
                withheld.clear();
                is_failing = true;
            }
            (kind, is_served) => {
                let times = successes.calls.entry(request.home.clone()).or_default();
                if is_served && kind == RequestKind::Decrypt {
                    times.push(request.to_ms);
                    successes.failing_calls.remove(&request.home);
                } else if !is_served && request.can_fail_over() {
                    successes.failing_calls.insert(request.home.clone());
                }
            }
        }
    }
    successes.changes.append(&mut withheld);
    successes.are_changes_failing = is_failing;
    successes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One request per millisecond. Upper case is a success.
    fn successes_of(symbols: &str) -> Successes {
        let home: Region = "us-east-1".parse().unwrap();
        let request = |(to_ms, symbol): (u64, char)| ClientRequest {
            kind: match symbol.to_ascii_lowercase() {
                'e' => RequestKind::Encrypt,
                'd' => RequestKind::Decrypt,
                'o' => RequestKind::DecryptEarlier,
                'c' => RequestKind::Change,
                _ => RequestKind::ChangeWithheld,
            },
            home: home.clone(),
            to_ms,
            took_us: 0,
            served_by: symbol.is_uppercase().then(|| home.clone()),
            errors: Vec::new(),
        };
        successes(&Vec::from_iter((0..).zip(symbols.chars()).map(request)))
    }

    #[test]
    fn clients_are_served_only_while_they_can_encrypt_and_decrypt() {
        assert_eq!(
            successes_of("EDEdeOED").calls.pop_first().unwrap().1,
            [1, 7]
        );
    }

    #[test]
    fn a_step_that_withholds_changes_neither_causes_nor_ends_an_outage() {
        assert_eq!(successes_of("C--C").changes, [0, 1, 2, 3]);
        assert_eq!(successes_of("Cc--C").changes, [0, 4]);
        assert_eq!(successes_of("C--cC").changes, [0, 4]);
    }
}
