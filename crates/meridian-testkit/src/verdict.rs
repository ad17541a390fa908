//! Fails a test whose fault has tested nothing, and shows a failed test its faults and requests.

use serde::Deserialize;
use std::thread;

use crate::{cluster::Cluster, command, error::Error, fault::FaultList};

const MAX_PRINTED_CALLS: usize = 50;

/// A KMS request that the cluster has received.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct SeenCall {
    /// The Region that it was sent to.
    pub region: String,
    /// For example `Encrypt`.
    pub operation: String,
    /// Its `KeyId`.
    pub key: Option<String>,
    /// The HTTP status; absent without a response.
    pub status: Option<u16>,
    /// The error code of the response.
    pub error: Option<String>,
    /// The fault that it met.
    pub fault: Option<String>,
}

impl Cluster {
    /// Lists the KMS requests, oldest first.
    pub async fn calls(&self) -> Result<Vec<SeenCall>, Error> {
        #[derive(Deserialize)]
        struct Listed {
            calls: Vec<SeenCall>,
        }
        Ok(self.ask::<Listed>(&["local", "calls"]).await?.calls)
    }

    /// Panics if no request has matched a fault of [`Cluster::fail_calls`] that may not miss.
    /// Dropping the cluster does this, so only a cluster in a `static` needs the call.
    #[track_caller]
    pub fn assert_faults_matched(&self) {
        let ids = std::mem::take(&mut *self.unchecked_faults.lock());
        if ids.is_empty() {
            return;
        }
        let listed =
            command::run_blocking(&self.supervisor, &["local", "faults", "--all", "--json"])
                .and_then(|text| {
                    serde_json::from_str::<FaultList>(&text).map_err(|error| error.to_string())
                });
        let problem = |id: &u64| {
            let fault = listed
                .iter()
                .flat_map(|list| &list.faults)
                .find(|fault| fault.id == *id);
            match fault.and_then(|fault| Some((fault.matches?, &fault.description))) {
                Some((0, description)) => Some(format!(
                    "no request matched fault {id} ({description}), so it has tested nothing, or \
                     the test has returned early. Correct its selection, or add `may_miss()`."
                )),
                Some(_) => None,
                None => Some(format!(
                    "cannot check fault {id}: {}",
                    listed
                        .as_ref()
                        .err()
                        .map_or("the cluster does not list its matches", String::as_str)
                )),
            }
        };
        let problems = Vec::from_iter(ids.iter().filter_map(problem));
        assert!(
            problems.is_empty(),
            "{}\n{}",
            problems.join("\n"),
            self.report()
        );
    }

    fn report(&self) -> String {
        let [faults, calls] = [&["local", "faults", "--all"][..], &["local", "calls"]]
            .map(|words| command::run_blocking(&self.supervisor, words).unwrap_or_else(|why| why));
        let mut calls = Vec::from_iter(calls.lines());
        // The first line is the table's heading.
        if calls.len() > MAX_PRINTED_CALLS + 1 {
            calls.splice(1..calls.len() - MAX_PRINTED_CALLS, ["..."]);
        }
        format!("{faults}\n{}", calls.join("\n"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        match thread::panicking() {
            true => eprintln!("{}", self.report()),
            false => self.assert_faults_matched(),
        }
    }
}
