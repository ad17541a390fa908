//! Finds a cache behind uncached requests of the same job, by counting the requests of each probe.

use std::collections::BTreeMap;

use super::{CacheState, KeyJob};

/// How often each job has run for each of the same probes, including the pause before it.
pub type ProbeCounts = BTreeMap<KeyJob, Vec<u64>>;

impl CacheState {
    /// Adds the jobs that ran more often than usual for some probe `before` the outage, but for
    /// none `during` it. The extra request may have fetched a key that is still in a cache.
    pub fn with_extra_requests(
        self,
        before: &ProbeCounts,
        during: &ProbeCounts,
        is_declared: impl Fn(&KeyJob) -> bool,
    ) -> Self {
        // A job that most probes do without hides nothing, and may be a health check.
        let refills = during
            .iter()
            .filter(|it| usual(it.1) > 0 && has_extra(it.1));
        let mut refills = Vec::from_iter(refills.map(|it| it.0));
        let mut open = Vec::new();
        for (job, counts) in before.iter().filter(|it| usual(it.1) > 0) {
            let had_extra = match (counts.as_slice(), during.get(job)) {
                // Slow probes leave no second count from before the outage.
                ([only], Some(later)) => *only > usual(later),
                _ => has_extra(counts),
            };
            // A key may have another name in the survivor.
            let is_same = |new: &mut &KeyJob| {
                (&new.operation, &new.context) == (&job.operation, &job.context)
                    && (new.key == job.key
                        || !during.contains_key(job) && !before.contains_key(new))
            };
            if had_extra && !is_declared(job) && refills.extract_if(.., is_same).next().is_none() {
                open.push(job.clone());
            }
        }
        match self {
            Self::ReadOnce(mut jobs) => {
                open.retain(|it| !jobs.contains(it));
                jobs.extend(open);
                Self::ReadOnce(jobs)
            }
            _ if open.is_empty() || !self.has_moved() => self,
            _ => Self::ExtraRequest(open),
        }
    }
}

/// Returns the lower median.
fn usual(counts: &[u64]) -> u64 {
    let mut sorted = counts.to_vec();
    sorted.sort_unstable();
    let middle = sorted.len().saturating_sub(1) / 2;
    sorted.get(middle).copied().unwrap_or(0)
}

fn has_extra(counts: &[u64]) -> bool {
    counts.iter().max() > Some(&usual(counts))
}

#[cfg(test)]
mod tests {
    use super::{CacheState::*, *};

    fn job(key: &str) -> KeyJob {
        KeyJob {
            operation: "GenerateDataKey".into(),
            key: key.into(),
            context: Vec::new(),
            is_resource: false,
        }
    }

    /// Reads words such as `KEY:211`, with one digit for each probe.
    fn counts(words: &str) -> ProbeCounts {
        let pairs = words.split_whitespace().filter_map(|it| it.split_once(':'));
        let digits = |text: &str| text.bytes().map(|it| u64::from(it - b'0')).collect();
        pairs.map(|(key, text)| (job(key), digits(text))).collect()
    }

    #[test]
    fn an_extra_request_must_be_repeated_in_a_survivor() {
        let open = |key| ExtraRequest(vec![job(key)]);
        for (before, during, expected) in [
            ("a:111", "a:111", Outlasted),
            ("a:211", "a:111", open("a")),
            ("a:21", "a:222", open("a")),
            ("a:1121", "", open("a")),
            ("a:211", "a:112", Outlasted),
            ("a:211", "renamed:112", Outlasted),
            ("a:211 b:211", "a:111 b:112", open("a")),
            ("a:211 b:211", "renamed:112", open("b")),
            ("a:211", "a:111 health:010", open("a")),
            ("a:2", "a:111", open("a")),
            ("a:200", "", Outlasted),
            ("declared:211", "declared:111", Outlasted),
        ] {
            let with = |state: CacheState| {
                state.with_extra_requests(&counts(before), &counts(during), |it| {
                    it.key == "declared"
                })
            };
            assert_eq!(with(Outlasted), expected, "{before} / {during}");
            assert_eq!(with(Unreached), Unreached);
            let ReadOnce(jobs) = with(ReadOnce(vec![job("z")])) else {
                panic!("{before} / {during}");
            };
            assert_eq!(jobs.len(), 1 + usize::from(expected != Outlasted));
        }
    }
}
