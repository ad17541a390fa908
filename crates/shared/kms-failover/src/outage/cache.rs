//! Decides whether an outage has outlasted a program's caches. One request to a survivor does not
//! show that, because a health check may send it while the real work runs on a cached key.

use std::collections::BTreeSet;

/// One kind of cryptographic request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyJob {
    pub operation: String,
    /// The key's id or alias, without a Region.
    pub key: String,
}

/// Equal cryptographic requests of the program, which no check has caused.
#[derive(Debug, Clone)]
pub struct KeyTraffic<'a> {
    pub job: KeyJob,
    /// Equal for operations that can replace each other.
    pub purpose: &'a str,
    /// In an outage, those to a lost Region have failed, and the others have succeeded.
    pub is_to_lost_region: bool,
    /// Whether the program was starting, and had not been probed yet.
    pub is_at_start: bool,
    pub count: u64,
}

/// What an outage has shown so far, from least to most.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum CacheState {
    /// No survivor has served the program.
    Unreached,
    /// One has, but the program still works without this job, which it ran before the outage.
    Unrepeated(KeyJob),
    /// Its work has moved, as far as its requests can show. A cache may still end if the outage
    /// lasts: this job ran only at the start, or else every job also runs in a survivor anyway.
    Moved(Option<KeyJob>),
    Outlasted,
}

impl CacheState {
    /// Compares the requests before the first outage with those during one, in which `probes`
    /// probes have succeeded.
    pub fn of(before: &[KeyTraffic<'_>], during: &[KeyTraffic<'_>], probes: u64) -> Self {
        let served = Vec::from_iter(during.iter().filter(|it| !it.is_to_lost_region));
        if served.is_empty() {
            return Self::Unreached;
        }
        let [at_home, routine] = [true, false].map(|is_lost| jobs(before, is_lost));
        // Probes that need KMS leave nothing to wait for.
        if at_home.is_empty() || served.iter().map(|it| it.count).sum::<u64>() * 2 >= probes {
            return Self::Outlasted;
        }
        let failed = jobs(during, true);
        let has_moved = |old: &&KeyTraffic<'_>| {
            served.iter().any(|new| {
                // A key may have another name in the survivor.
                let is_new = new.job.operation == old.job.operation && !routine.contains(&new.job);
                let is_retry = new.purpose == old.purpose && failed.contains(&old.job);
                new.job == old.job || !at_home.contains(&new.job) && (is_new || is_retry)
            })
        };
        let own = before.iter().filter(|it| !routine.contains(&it.job));
        let (moved, mut open): (Vec<_>, Vec<_>) = own.partition(has_moved);
        // A job that has failed has no cache left, and is judged as an unmet request.
        open.retain(|it| moved.is_empty() || !failed.contains(&it.job));
        // A program may decrypt a secret once, but nobody generates a data key only to start.
        let needed = open.iter().find(|it| {
            moved.is_empty() || !it.is_at_start || it.job.operation.starts_with("GenerateDataKey")
        });
        match (needed, open.first()) {
            (Some(traffic), _) => Self::Unrepeated(traffic.job.clone()),
            (None, None) if !moved.is_empty() => Self::Outlasted,
            (None, traffic) => Self::Moved(traffic.map(|it| it.job.clone())),
        }
    }
}

fn jobs<'a>(traffic: &'a [KeyTraffic<'_>], is_lost: bool) -> BTreeSet<&'a KeyJob> {
    let wanted = traffic.iter().filter(|it| it.is_to_lost_region == is_lost);
    wanted.map(|it| &it.job).collect()
}

#[cfg(test)]
mod tests {
    use super::{CacheState::*, *};

    const PROBES: u64 = 70;

    /// Reads words such as `Decrypt:a@home`. A `^` marks a request at the start.
    fn traffic(words: &str) -> Vec<KeyTraffic<'_>> {
        let one = |word| {
            let (operation, rest) = str::trim_start_matches(word, '^').split_once(':').unwrap();
            let (key, region) = rest.split_once('@').unwrap();
            KeyTraffic {
                job: job(operation, key),
                purpose: if operation == "Decrypt" { "D" } else { "E" },
                is_to_lost_region: region == "home",
                is_at_start: word.starts_with('^'),
                count: 1,
            }
        };
        words.split_whitespace().map(one).collect()
    }

    fn job(operation: &str, key: &str) -> KeyJob {
        let [operation, key] = [operation, key].map(str::to_owned);
        KeyJob { operation, key }
    }

    #[test]
    fn no_health_check_ends_the_wait_for_a_cached_key() {
        for cached in ["GenerateDataKey:a", "^GenerateDataKey:a", "Decrypt:a"] {
            for check in ["Encrypt:a", "Encrypt:b", "GenerateDataKey:b", "Decrypt:b"] {
                // It asks both Regions, only the survivor, or fails over.
                for regions in [&["home", "spare"][..], &["spare"], &["home"]] {
                    let checks = regions.iter().map(|it| format!("{check}@{it} "));
                    let before = format!("{}{cached}@home", String::from_iter(checks));
                    let state = |during: String| {
                        CacheState::of(&traffic(&before), &traffic(&during), PROBES)
                    };
                    let checks = format!("{check}@home {check}@spare");
                    let expected = traffic(&format!("{cached}@home")).remove(0).job;
                    assert_eq!(state(checks.clone()), Unrepeated(expected), "{before}");
                    assert_eq!(state(format!("{checks} {cached}@spare")), Outlasted);
                }
            }
        }
    }

    #[test]
    fn other_designs_are_held_only_while_a_cache_is_possible() {
        for (before, during, probes, expected) in [
            ("Decrypt:a@home", "Decrypt:a@home", 0, Unreached),
            (
                "^Decrypt:a@home Encrypt:a@home",
                "Encrypt:a@spare",
                2,
                Outlasted,
            ),
            ("Decrypt:a@spare", "Decrypt:a@spare", PROBES, Outlasted),
            ("Decrypt:a@home", "Decrypt:b@spare", PROBES, Outlasted),
            (
                "Decrypt:a@home Decrypt:a@spare",
                "Decrypt:a@spare",
                PROBES,
                Moved(None),
            ),
            (
                "^Decrypt:s@home GenerateDataKey:a@home",
                "GenerateDataKey:a@spare",
                PROBES,
                Moved(Some(job("Decrypt", "s"))),
            ),
            (
                "GenerateDataKey:b@spare Encrypt:a@home",
                "GenerateDataKey:b@spare Encrypt:a@home",
                PROBES,
                Outlasted,
            ),
        ] {
            let state = CacheState::of(&traffic(before), &traffic(during), probes);
            assert_eq!(state, expected, "{before} / {during}");
        }
    }
}
