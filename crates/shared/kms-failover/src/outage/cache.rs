//! Decides whether an outage has outlasted a program's caches. One request to a survivor does not
//! show that, because a health check may send it while the real work runs on a cached key.

use std::collections::BTreeSet;

/// In the encryption context of a hierarchical keyring's branch key.
pub const BRANCH_KEY_NAME: &str = "branch-key-id";

/// One kind of request whose result a program may cache.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyJob {
    pub operation: String,
    /// The key's id or alias, without a Region.
    pub key: String,
    /// The names in its encryption context.
    pub context: Vec<String>,
}

/// What a request shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrafficKind {
    /// A cryptographic request of the program.
    Own,
    /// The same during the check. It can repeat a job, but does not show that the program serves.
    ForCheck,
    /// A service such as S3 has sent it, so the program has no cache of its result.
    ByService,
    /// The read of a secret or a parameter, which the program may keep for good.
    Setting,
    /// Another request to a bucket, a table or a queue. Its client may fail at STS, unseen.
    Resource,
}

/// Equal requests of the program.
#[derive(Debug, Clone)]
pub struct KeyTraffic<'a> {
    pub job: KeyJob,
    pub kind: TrafficKind,
    /// Equal for operations that can replace each other.
    pub purpose: &'a str,
    /// In an outage, those to a lost Region have failed, and the others have succeeded.
    pub is_to_lost_region: bool,
    /// Whether a probe was under way. Without a probe, every request stands for one.
    pub is_in_probe: bool,
    /// Whether the program was starting, and no probe had succeeded or was about to.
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
    /// Nothing that the probes need is known to be missing, but a longer outage may show more.
    /// A job has run only at the start, or every job has moved, but perhaps for a health check.
    Moved,
    Outlasted,
}

impl CacheState {
    /// Compares the requests before the first outage with those during one, in which `probes`
    /// probes have succeeded.
    pub fn of(before: &[KeyTraffic<'_>], during: &[KeyTraffic<'_>], probes: u64) -> Self {
        let shows_serving = |kind| matches!(kind, TrafficKind::Own | TrafficKind::ByService);
        let served = Vec::from_iter(
            during
                .iter()
                .filter(|it| !it.is_to_lost_region && shows_serving(it.kind)),
        );
        if served.is_empty() {
            return Self::Unreached;
        }
        let routine = jobs(before, false);
        let in_probes = served.iter().filter(|it| it.is_in_probe);
        let is_for_probes =
            in_probes.map(|it| it.count).sum::<u64>() * 2 >= probes || is_refill(&served, &routine);
        // A program may decrypt a secret once, but it keeps a data key or a token only for a time.
        let is_one_time = |job: &KeyJob| {
            let mut same = before.iter().filter(|it| it.job == *job);
            let makes_token = matches!(job.operation.as_str(), "Sign" | "GenerateMac");
            // A hierarchical keyring unwraps its branch key again when its time to live ends.
            let is_branch_key = job.context.iter().any(|it| it == BRANCH_KEY_NAME);
            let is_excusable =
                is_for_probes && !job.makes_data_key() && !makes_token && !is_branch_key;
            same.all(|it| it.kind == TrafficKind::Setting || is_excusable && it.is_at_start)
        };
        let open = unrepeated(before, during);
        match open.iter().find(|job| !is_one_time(job)) {
            Some(&job) => Self::Unrepeated(job.clone()),
            None if open.is_empty() && (is_for_probes || jobs(before, true).is_empty()) => {
                Self::Outlasted
            }
            None => Self::Moved,
        }
    }
}

impl KeyJob {
    fn makes_data_key(&self) -> bool {
        matches!(
            self.operation.as_str(),
            "GenerateDataKey" | "GenerateDataKeyPair"
        )
    }
}

/// Whether the probes have fetched a key from a survivor. A health check also runs between them.
fn is_refill(served: &[&KeyTraffic<'_>], routine: &BTreeSet<&KeyJob>) -> bool {
    let has_new = served.iter().any(|it| !routine.contains(&it.job));
    let mut telling = served
        .iter()
        .filter(|it| !has_new || !routine.contains(&it.job));
    let has = |name| telling.clone().any(|it| it.job.operation == name);
    // An Encrypt with its Decrypt is a health check's round trip.
    let fetches_key =
        telling.clone().any(|it| it.job.makes_data_key()) || has("Decrypt") && !has("Encrypt");
    fetches_key && telling.all(|it| it.is_in_probe)
}

/// Returns the jobs that ran only in a lost Region, and that no survivor has taken over.
fn unrepeated<'a>(before: &'a [KeyTraffic<'_>], during: &[KeyTraffic<'_>]) -> Vec<&'a KeyJob> {
    let [at_home, routine] = [true, false].map(|is_lost| jobs(before, is_lost));
    let [failed, served] = [true, false].map(|is_lost| jobs(during, is_lost));
    let is_cacheable = |it: &&KeyTraffic<'_>| it.kind != TrafficKind::ByService;
    let stayed = before
        .iter()
        .filter(is_cacheable)
        .filter(|it| !routine.contains(&it.job) && !served.contains(&it.job));
    let new = during
        .iter()
        .filter(is_cacheable)
        .filter(|it| !it.is_to_lost_region && !at_home.contains(&it.job));
    let mut open = purposes(stayed);
    // A single request may only have looked up or created its resource.
    open.retain(|(job, _)| {
        let mut same = before.iter().filter(|it| it.job == **job);
        let later = same.clone().filter(|it| !it.is_at_start);
        same.any(|it| it.kind != TrafficKind::Resource) || later.map(|it| it.count).sum::<u64>() > 1
    });
    let mut successors = purposes(new);
    // Each successor stands for one job. A job that has failed is the likeliest.
    open.sort_by_key(|(job, _)| !failed.contains(job));
    open.retain(|(old, old_purpose)| {
        let successor = successors.iter().position(|(new, new_purpose)| {
            // A key may have another name in the survivor.
            let is_renamed = new.operation == old.operation
                && new.context == old.context
                && !routine.contains(new);
            let is_retry = new_purpose == old_purpose && failed.contains(old);
            is_renamed || is_retry
        });
        successor.map(|index| successors.remove(index)).is_none()
    });
    open.into_iter().map(|(job, _)| job).collect()
}

fn purposes<'a, 't: 'a>(
    traffic: impl Iterator<Item = &'a KeyTraffic<'t>>,
) -> Vec<(&'a KeyJob, &'a str)> {
    Vec::from_iter(BTreeSet::from_iter(traffic.map(|it| (&it.job, it.purpose))))
}

fn jobs<'a>(traffic: &'a [KeyTraffic<'_>], is_lost: bool) -> BTreeSet<&'a KeyJob> {
    let wanted = traffic.iter().filter(|it| it.is_to_lost_region == is_lost);
    wanted.map(|it| &it.job).collect()
}

#[cfg(test)]
mod tests {
    use super::{CacheState::*, *};

    const PROBES: u64 = 70;

    /// Reads words such as `Decrypt:KEY:CONTEXT@home`. A `!` marks a request during a probe, and
    /// a `^` one at the start. `?`, `~`, `=` and `+` mark the kinds after `Own`.
    fn traffic(words: &str) -> Vec<KeyTraffic<'_>> {
        let one = |word: &str| {
            let (name, region) = word
                .trim_start_matches(['!', '^', '?', '~', '=', '+'])
                .split_once('@')
                .unwrap();
            KeyTraffic {
                job: job(name),
                kind: match word.chars().next() {
                    Some('?') => TrafficKind::ForCheck,
                    Some('~') => TrafficKind::ByService,
                    Some('=') => TrafficKind::Setting,
                    Some('+') => TrafficKind::Resource,
                    _ => TrafficKind::Own,
                },
                purpose: if name.starts_with("Decrypt") {
                    "D"
                } else {
                    "E"
                },
                is_to_lost_region: region == "home",
                is_in_probe: word.starts_with('!'),
                is_at_start: word.starts_with('^'),
                count: 1,
            }
        };
        words.split_whitespace().map(one).collect()
    }

    fn job(name: &str) -> KeyJob {
        let mut parts = name.split(':').map(str::to_owned);
        KeyJob {
            operation: parts.next().unwrap(),
            key: parts.next().unwrap(),
            context: parts.collect(),
        }
    }

    fn state(before: &str, during: &str, probes: u64) -> CacheState {
        CacheState::of(&traffic(before), &traffic(during), probes)
    }

    #[test]
    fn no_health_check_ends_the_wait_for_a_cached_key() {
        for cached in ["GenerateDataKey:a:tenant", "Decrypt:a:tenant"] {
            for check in [
                "Encrypt:a",
                "GenerateDataKey:a",
                "GenerateDataKey:b:tenant",
                "Decrypt:a",
            ] {
                // It asks both Regions, only the survivor, or fails over, perhaps to another key.
                let renamed = check.replacen(':', ":eu-", 1);
                for (usual, there) in [
                    ("home spare", check),
                    ("spare", check),
                    ("home", check),
                    ("home", &renamed),
                ] {
                    let checks = usual.split(' ').map(|it| format!("{check}@{it} "));
                    let before = format!("{}{cached}@home", String::from_iter(checks));
                    let checks = format!("{check}@home {there}@spare !{there}@spare");
                    assert!(
                        matches!(state(&before, &checks, PROBES), Unrepeated(_)),
                        "{before}"
                    );
                    // A refresh may fail long before the cached key expires.
                    let early = format!("{checks} {cached}@home");
                    assert!(state(&before, &early, PROBES) < Outlasted, "{before}");
                    let refilled = format!("{checks} !{cached}@spare");
                    assert!(state(&before, &refilled, PROBES) >= Moved, "{before}");
                }
            }
        }
    }

    #[test]
    fn other_designs_are_held_only_while_a_cache_is_possible() {
        let cached = "GenerateDataKey:a@home ^Decrypt:secret@home";
        let beside_writes = |name| format!("{name}@home Encrypt:a@home");
        for name in [
            "Decrypt:b",
            "^Sign:b",
            "^GenerateDataKey:b",
            "^Decrypt:b:branch-key-id",
        ] {
            let found = state(&beside_writes(name), "!Encrypt:a@spare", 1);
            assert_eq!(found, Unrepeated(job(name.trim_start_matches('^'))));
        }
        for (before, during, probes, expected) in [
            ("Decrypt:a@home", "Decrypt:a@home", 0, Unreached),
            ("Sign:a@home", "!Sign:a@spare", 2, Outlasted),
            ("?Decrypt:a@home", "?Decrypt:a@spare", 0, Unreached),
            (
                "?Decrypt:a@home",
                "!Sign:a@spare",
                2,
                Unrepeated(job("Decrypt:a")),
            ),
            (
                "?Decrypt:a@home",
                "!Sign:a@spare ?Decrypt:a@spare",
                2,
                Outlasted,
            ),
            ("=GetParameter:a@home", "!Sign:a@spare", 2, Moved),
            (
                "=GetParameter:a@home",
                "!Sign:a@spare =GetParameter:a@spare",
                2,
                Outlasted,
            ),
            ("+PutItem:a@home", "!Sign:a@spare", 2, Outlasted),
            (
                "+PutItem:a@home +PutItem:a@home",
                "!Sign:a@spare +PutItem:b@spare",
                2,
                Outlasted,
            ),
            (
                "+PutItem:a@home +PutItem:a@home +PutItem:b@home",
                "!Sign:a@spare +PutItem:b@spare",
                2,
                Unrepeated(job("PutItem:a")),
            ),
            ("~Decrypt:s@home", "!Sign:a@spare", 2, Outlasted),
            (
                "GenerateDataKey:a@home",
                "GenerateDataKey:a@home ~GenerateDataKey:s:arn@spare",
                0,
                Unrepeated(job("GenerateDataKey:a")),
            ),
            ("^Decrypt:a@home Sign:a@home", "!Sign:a@spare", 2, Moved),
            ("Decrypt:a@spare", "Decrypt:a@spare", PROBES, Outlasted),
            ("Decrypt:a@home", "!Decrypt:b@spare", PROBES, Outlasted),
            ("Decrypt:a@home", "Decrypt:a@spare", PROBES, Moved),
            (
                "Decrypt:a@home Decrypt:a@spare",
                "!Decrypt:a@spare",
                PROBES,
                Outlasted,
            ),
            (cached, "!GenerateDataKey:a@spare", PROBES, Moved),
            (
                cached,
                "GenerateDataKey:a@spare",
                PROBES,
                Unrepeated(job("Decrypt:secret")),
            ),
            (
                "^Decrypt:a@home",
                "!Encrypt:b@spare !Decrypt:b:ping@spare",
                PROBES,
                Unrepeated(job("Decrypt:a")),
            ),
            (
                "GenerateDataKey:b@spare Encrypt:a@home",
                "GenerateDataKey:b@spare Encrypt:a@home",
                PROBES,
                Moved,
            ),
        ] {
            assert_eq!(
                state(before, during, probes),
                expected,
                "{before} / {during}"
            );
        }
    }
}
