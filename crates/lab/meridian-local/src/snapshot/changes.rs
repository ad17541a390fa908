//! Decides whether a cluster still equals its snapshot, so that a reset need not restart it.
//!
//! Three things can change what a client reads. A request is counted by its node on arrival, even
//! if it only reads, since it then leaves an audit record. An operator's command, and a rotation or
//! deletion that falls due, is in the audit files. A fault goes through the supervisor.

use futures::future::join_all;
use meridian_runner::mirror::is_same;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};
use walkdir::WalkDir;

use crate::{
    control,
    layout::{Cluster, DataDir},
    probe::Probe,
    protocol::{Reply, Request},
};

const REQUESTS_METRIC: &str = "meridian_requests_received_total";

/// What is known of the time since the snapshot. `None` could not be checked.
#[derive(Debug, Clone, Default)]
pub(super) struct Evidence {
    /// No fault was injected, and every node has served since its first start.
    is_undisturbed: Option<bool>,
    /// The audit records, keys and certificates are those of the snapshot.
    has_same_files: Option<bool>,
    /// For each node, the requests that it has received since then.
    requests: Vec<Option<u64>>,
}

impl Evidence {
    /// Stops at the first finding that needs a restart.
    pub(super) async fn collect(dir: &DataDir, saved: &DataDir, cluster: &Cluster) -> Self {
        let mut evidence = Self::default();
        if let Ok(Reply::SinceSnapshot { is_undisturbed }) =
            control::request(dir, &Request::SinceSnapshot).await
        {
            evidence.is_undisturbed = Some(is_undisturbed);
        }
        if evidence.is_undisturbed == Some(true) {
            evidence.has_same_files = cluster.regions.iter().try_fold(true, |same, it| {
                Some(same && has_same_files(&dir.region(&it.name), &saved.region(&it.name))?)
            });
        }
        if evidence.has_same_files == Some(true) {
            let probe = Probe::new();
            let nodes = cluster.nodes();
            let counters = nodes.map(|(_, node)| probe.counter(node.api(), REQUESTS_METRIC));
            evidence.requests = join_all(counters).await;
        }
        evidence
    }

    pub(super) fn needs_restart(&self) -> bool {
        self.is_undisturbed != Some(true)
            || self.has_same_files != Some(true)
            || self.requests.is_empty()
            || self.requests.iter().any(|count| *count != Some(0))
    }
}

fn has_same_files(region: &Path, saved: &Path) -> Option<bool> {
    let names = compared_files(region)?;
    let has_same_names = names == compared_files(saved)?;
    names.iter().try_fold(has_same_names, |same, name| {
        let one = region.join(name);
        let other = saved.join(name);
        let metadata = |path: &Path| path.symlink_metadata().ok();
        Some(same && is_same(&one, &metadata(&one)?, &other, &metadata(&other)?))
    })
}

fn compared_files(region: &Path) -> Option<BTreeSet<PathBuf>> {
    let entries = WalkDir::new(region).into_iter().filter_entry(|entry| {
        let name = entry.path().strip_prefix(region);
        !name.is_ok_and(changes_when_idle)
    });
    entries
        .map(|entry| Some(entry.ok()?.path().strip_prefix(region).ok()?.to_owned()))
        .collect()
}

/// Returns `true` for the paths below a Region that differ from the snapshot after any start.
fn changes_when_idle(path: &Path) -> bool {
    let path = path.to_string_lossy();
    match path.split('/').collect::<Vec<_>>()[..] {
        [_, "log" | "meridian.toml" | "node.pid"] => true,
        [_, "data", "audit", file] => !file.contains(".jsonl"),
        [_, "data", name] => name != "audit",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_a_complete_check_without_a_finding_spares_the_restart() {
        let verdicts = [None, Some(false), Some(true)];
        let counts: [&[_]; 4] = [&[], &[Some(0), None], &[Some(0), Some(1)], &[Some(0); 2]];
        let mut spared = Vec::new();
        for is_undisturbed in verdicts {
            for has_same_files in verdicts {
                for requests in counts {
                    let evidence = Evidence {
                        is_undisturbed,
                        has_same_files,
                        requests: requests.to_vec(),
                    };
                    if !evidence.needs_restart() {
                        spared.push((is_undisturbed, has_same_files, requests));
                    }
                }
            }
        }
        assert_eq!(spared, [(Some(true), Some(true), &[Some(0); 2][..])]);
    }

    #[test]
    fn a_new_changed_or_missing_record_or_key_is_a_difference() {
        for (name, is_ignored) in [
            ("root.key", false),
            ("node-1/node.pem", false),
            ("node-1/data/audit/audit-1.jsonl", false),
            ("node-1/data/audit/audit-1-0.jsonl.zst", false),
            ("node-1/data/audit/audit-1.watermark", true),
            ("node-1/data/log/log-00000001.seg", true),
            ("node-1/log/node.log", true),
        ] {
            let root = tempfile::tempdir().unwrap();
            let [one, other] = ["one", "other"].map(|it| root.path().join(it));
            assert_eq!(has_same_files(&one, &other), None);
            for region in [&one, &other] {
                fs::create_dir_all(region.join(name).parent().unwrap()).unwrap();
            }
            fs::write(one.join(name), "a").unwrap();
            assert_eq!(has_same_files(&one, &other), Some(is_ignored), "{name}");
            assert_eq!(has_same_files(&other, &one), Some(is_ignored), "{name}");
            for (text, expected) in [("b", is_ignored), ("a", true)] {
                fs::write(other.join(name), text).unwrap();
                assert_eq!(has_same_files(&one, &other), Some(expected), "{name}");
            }
        }
    }
}
