//! Decides whether an outage has outlasted a program's caches. One request to a survivor does not
//! show that, because a health check may send it while the real work runs on a cached key.

use std::collections::{BTreeMap, BTreeSet};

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
    /// Whether `key` is a secret, a parameter, a bucket, a table or a queue instead.
    pub is_resource: bool,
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
    /// A read from another service. It may be of a setting, which the program may keep for good.
    Setting,
    /// Another request to a bucket, a table or a queue. Its client may fail at STS, unseen.
    Resource,
}

/// Equal requests of the program.
#[derive(Debug, Clone)]
pub struct KeyTraffic<'a> {
    pub job: KeyJob,
    pub kind: TrafficKind,
    /// Digests of what it has read, except for the program's own data. Each may be a setting, whose
    /// cache the reads of other data must not hide.
    pub items: Vec<u64>,
    /// Whether it has decrypted a ciphertext that a survivor may have made, as for a multi-keyring.
    pub may_be_copy: bool,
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
    /// It works without these reads, or jobs of its start. It may need them once, or cache them.
    ReadOnce(Vec<KeyJob>),
    /// Most probes run these jobs, but a request beyond the usual ones has not been repeated.
    ExtraRequest(Vec<KeyJob>),
    /// Every job has run in a survivor, but none for a probe, so each may be a health check.
    Unprobed,
    Outlasted,
}

impl CacheState {
    /// Compares the requests before the first outage with those during one, in which `probes`
    /// probes have succeeded. `is_declared` tells whether the user says that a job never repeats.
    pub fn of(
        before: &[KeyTraffic<'_>],
        during: &[KeyTraffic<'_>],
        probes: u64,
        is_declared: impl Fn(&KeyJob) -> bool,
    ) -> Self {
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
        let may_be_one_time = |job: &KeyJob| {
            let mut same = before.iter().filter(|it| it.job == *job);
            // A hierarchical keyring unwraps its branch key again when its time to live ends.
            let is_branch_key = job.context.iter().any(|it| it == BRANCH_KEY_NAME);
            let is_excusable = is_for_probes && !job.makes_key_or_token() && !is_branch_key;
            same.all(|it| it.kind == TrafficKind::Setting || is_excusable && it.is_at_start)
        };
        let mut open = unrepeated(before, during);
        if let Some(&job) = open.iter().find(|job| !may_be_one_time(job)) {
            return Self::Unrepeated(job.clone());
        }
        open.extend(unrepeated_items(before, during));
        let open = BTreeSet::from_iter(open.into_iter().filter(|job| !is_declared(job)));
        if !open.is_empty() {
            Self::ReadOnce(open.into_iter().cloned().collect())
        } else if is_for_probes || jobs(before, true).is_empty() {
            Self::Outlasted
        } else {
            Self::Unprobed
        }
    }

    /// Whether no job that the probes need is known to be missing.
    pub fn has_moved(&self) -> bool {
        !matches!(self, Self::Unreached | Self::Unrepeated(_))
    }
}

impl KeyJob {
    /// Returns a word that names it in every drill. A key's id would be another each time.
    pub fn name(&self) -> &str {
        // Only the first name of a batch is recorded, and it must not excuse the others.
        let is_batch = self.operation == "GetParameters"
            || ["Batch", "Transact"]
                .iter()
                .any(|it| self.operation.starts_with(it));
        match self.is_resource && !self.key.is_empty() && !is_batch {
            true => &self.key,
            false => &self.operation,
        }
    }

    fn makes_key_or_token(&self) -> bool {
        matches!(
            self.operation.as_str(),
            "GenerateDataKey" | "GenerateDataKeyPair" | "Sign" | "GenerateMac"
        )
    }
}

/// Whether the probes have fetched a key from a survivor. A health check also runs between them.
fn is_refill(served: &[&KeyTraffic<'_>], routine: &BTreeSet<&KeyJob>) -> bool {
    let has_new = served.iter().any(|it| !routine.contains(&it.job));
    let telling = served
        .iter()
        .filter(|it| !has_new || !routine.contains(&it.job));
    // An Encrypt with its Decrypt is a health check's round trip.
    let encrypts = telling.clone().filter(|it| it.job.operation == "Encrypt");
    let round_trips = BTreeSet::from_iter(encrypts.map(|it| &it.job.context));
    let mut fetches = telling.filter(|KeyTraffic { job, .. }| {
        job.makes_key_or_token()
            || job.operation == "Decrypt" && !round_trips.contains(&job.context)
    });
    fetches.clone().next().is_some() && fetches.all(|it| it.is_in_probe)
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

/// Returns the jobs of the items that only a lost Region has served.
fn unrepeated_items<'a>(
    before: &'a [KeyTraffic<'a>],
    during: &'a [KeyTraffic<'a>],
) -> Vec<&'a KeyJob> {
    let items = |traffic: &'a [KeyTraffic<'a>], is_lost| {
        let wanted = traffic.iter().filter(|it| it.is_to_lost_region == is_lost);
        BTreeMap::from_iter(wanted.flat_map(|it| it.items.iter().map(move |item| (item, it))))
    };
    let [mut open, routine] = [true, false].map(|is_lost| items(before, is_lost));
    let mut served = items(during, false);
    served.retain(|item, _| open.remove(item).is_none() && !routine.contains_key(item));
    open.retain(|item, old| {
        // Each copy stands for one ciphertext.
        let mut copies = served.extract_if(.., |_, new| {
            new.may_be_copy && !old.job.is_resource && new.job.context == old.job.context
        });
        !routine.contains_key(item) && copies.next().is_none()
    });
    open.into_values().map(|it| &it.job).collect()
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
    /// a `^` one at the start. `?`, `~`, `=` and `+` mark the kinds after `Own`, `#1` an item,
    /// and `#9` a copy.
    fn traffic(words: &str) -> Vec<KeyTraffic<'_>> {
        let one = |word: &str| {
            let (name, region) = word
                .trim_start_matches(['!', '^', '?', '~', '=', '+'])
                .split_once('@')
                .unwrap();
            let (name, item) = name.split_once('#').unwrap_or((name, ""));
            KeyTraffic {
                job: job(name),
                items: Vec::from_iter(item.parse::<u64>()),
                may_be_copy: item == "9",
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
            is_resource: false,
        }
    }

    fn state(before: &str, during: &str, probes: u64) -> CacheState {
        let is_declared = |job: &KeyJob| job.key == "declared";
        CacheState::of(&traffic(before), &traffic(during), probes, is_declared)
    }

    #[test]
    fn only_the_user_can_say_that_a_job_of_the_start_never_repeats() {
        let with = |jobs: &str| state(&format!("{jobs} Sign:a@home"), "!Sign:a@spare", 2);
        for kind in ["^Decrypt", "=GetParameter", "=GetSecretValue"] {
            let one = |key| job(&format!("{}:{key}", &kind[1..]));
            assert_eq!(with(&format!("{kind}:declared@home")), Outlasted);
            assert_eq!(
                with(&format!("{kind}:b@home {kind}:declared@home {kind}:c@home")),
                ReadOnce(vec![one("b"), one("c")])
            );
        }
        // Each worker of a server reads it.
        assert_eq!(with(&"=GetParameter:declared@home ".repeat(4)), Outlasted);
        for jobs in [
            "^GenerateDataKey:declared@home",
            "^Decrypt:declared:branch-key-id@home",
            "^Decrypt:declared@home Decrypt:declared@home",
        ] {
            assert!(matches!(with(jobs), Unrepeated(_)), "{jobs}");
        }
    }

    #[test]
    fn reads_of_other_data_do_not_hide_a_cached_item() {
        for (name, mark) in [("GetObject:b", "="), ("Decrypt:b", "^"), ("Decrypt:b", "?")] {
            let before = format!("{mark}{name}#1@home {name}@home");
            let with = |more: &str| state(&before, &format!("!{name}@spare {more}"), 1);
            for other in ["", &format!("{name}#2@spare"), &format!("{name}#1@home")] {
                assert_eq!(with(other), ReadOnce(vec![job(name)]), "{name} {other}");
            }
            assert_eq!(with(&format!("{name}#1@spare")), Outlasted);
        }
        let before = "Decrypt:a#0@home Decrypt:a#1@home";
        let one = "!Decrypt:a#9@spare";
        assert_eq!(state(before, one, 1), ReadOnce(vec![job("Decrypt:a")]));
        assert_eq!(state("Decrypt:a#0@home", one, 1), Outlasted);
    }

    #[test]
    fn one_name_does_not_stand_for_a_batch() {
        for (text, name) in [
            ("GetParameter:a", "a"),
            ("GetParameters:a", "GetParameters"),
            ("BatchGetItem:a", "BatchGetItem"),
        ] {
            let mut read = job(text);
            read.is_resource = true;
            assert_eq!(read.name(), name);
        }
    }

    #[test]
    fn a_refill_counts_beside_a_health_check_that_fetches_nothing() {
        for cached in ["GenerateDataKey:a:tenant", "Decrypt:a:tenant", "Sign:b"] {
            for (checks, expected) in [
                (&["Encrypt:a"][..], Outlasted),
                (&["Encrypt:a", "Decrypt:a"], Outlasted),
                (&["GenerateDataKey:a"], Unprobed),
                (&[cached], Unprobed),
            ] {
                let at =
                    |region| String::from_iter(checks.iter().map(|it| format!("{it}@{region} ")));
                let before = format!("{}{cached}@home", at("home"));
                let during = format!("{}!{cached}@spare", at("spare"));
                assert_eq!(state(&before, &during, PROBES), expected, "{before}");
            }
        }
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
                    assert!(state(&before, &refilled, PROBES) >= Unprobed, "{before}");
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
            ("Decrypt:a@spare", "Decrypt:a@spare", PROBES, Outlasted),
            ("Decrypt:a@home", "!Decrypt:b@spare", PROBES, Outlasted),
            ("Decrypt:a@home", "Decrypt:a@spare", PROBES, Unprobed),
            (
                "Decrypt:a@home Decrypt:a@spare",
                "!Decrypt:a@spare",
                PROBES,
                Outlasted,
            ),
            (
                cached,
                "!GenerateDataKey:a@spare",
                PROBES,
                ReadOnce(vec![job("Decrypt:secret")]),
            ),
            (
                cached,
                "GenerateDataKey:a@spare",
                PROBES,
                Unrepeated(job("Decrypt:secret")),
            ),
            (
                "^Decrypt:a@home",
                "!Encrypt:b:ping@spare !Decrypt:b:ping@spare",
                PROBES,
                Unrepeated(job("Decrypt:a")),
            ),
            (
                "GenerateDataKey:b@spare Encrypt:a@home",
                "GenerateDataKey:b@spare Encrypt:a@home",
                PROBES,
                Unprobed,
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
