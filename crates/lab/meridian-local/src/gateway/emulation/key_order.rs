//! LocalStack lists keys in the order of their creation, and scripts take the first or the last.

use bytes::Bytes;
use http::Response;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    fs::{self, OpenOptions},
    io::{self, Write},
    path::PathBuf,
};

use super::node_call::{NodeCall, json_of, text_at, with_body};
use crate::error::{Error, io_error};

/// Followed by the ARN of a page's last key.
const MARKER: &str = "after:";
const DEFAULT_LIMIT: u64 = 100;
const MAX_LIMIT: u64 = 1_000;

/// A file with one ARN on each line. A repeated one counts at its last place.
pub(super) struct KeyOrder {
    path: PathBuf,
    ranks: Mutex<Ranks>,
}

#[derive(Default)]
struct Ranks {
    by_arn: HashMap<String, usize>,
    next: usize,
}

impl KeyOrder {
    pub(super) fn open(path: PathBuf) -> Result<Self, Error> {
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.map_err(io_error("read", &path))?,
        };
        let mut ranks = Ranks::default();
        String::from_utf8_lossy(&bytes)
            .lines()
            .for_each(|arn| ranks.add(arn));
        Ok(Self {
            path,
            ranks: Mutex::new(ranks),
        })
    }

    pub(super) fn add(&self, arn: &str) {
        let mut ranks = self.ranks.lock();
        ranks.add(arn);
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.path);
        // The line break comes first, because a kill may have cut the last line short.
        if let Err(error) = file.and_then(|mut it| it.write_all(format!("\n{arn}").as_bytes())) {
            tracing::warn!(%error, arn, "after a restart, ListKeys will show this key last");
        }
    }

    /// Serves ListKeys. Returns `None` for a request that the node must refuse.
    pub(super) async fn list(&self, call: &NodeCall<'_>) -> Option<Response<Bytes>> {
        let mut input = call.input.as_object().cloned().unwrap_or_default();
        let limit = input
            .get("Limit")
            .map_or(Some(DEFAULT_LIMIT), Value::as_u64);
        let limit = limit.filter(|it| (1..=MAX_LIMIT).contains(it))?;
        let marker = input.remove("Marker");
        input.insert("Limit".into(), MAX_LIMIT.into());
        let (after, mut response) = match marker.as_ref().and_then(Value::as_str) {
            None => (None, call.send().await),
            Some(marker) => (
                Some(marker.strip_prefix(MARKER)?),
                call.send_other("ListKeys", &json!(input)).await?,
            ),
        };
        let mut keys = Vec::new();
        while response.status().is_success() {
            let output = json_of(response.body());
            keys.extend(output.get("Keys")?.as_array()?.iter().cloned());
            let Some(next) = output.get("NextMarker") else {
                let page = self.ranks.lock().page(keys, after, limit as usize);
                return Some(with_body(response, page.to_string()));
            };
            input.insert("Marker".into(), next.clone());
            response = call.send_other("ListKeys", &json!(input)).await?;
        }
        Some(response)
    }
}

impl Ranks {
    fn add(&mut self, arn: &str) {
        self.by_arn.insert(arn.to_owned(), self.next);
        self.next += 1;
    }

    /// Keys that no client has created, such as AWS managed ones, come last.
    fn page(&self, mut keys: Vec<Value>, after: Option<&str>, limit: usize) -> Value {
        let rank = |arn: &str| {
            (
                self.by_arn.get(arn).copied().unwrap_or(usize::MAX),
                arn.to_owned(),
            )
        };
        keys.sort_by_cached_key(|it| rank(text_at(it, "/KeyArn")));
        keys.retain(|it| after.map(rank) < Some(rank(text_at(it, "/KeyArn"))));
        let is_truncated = keys.len() > limit;
        keys.truncate(limit);
        match keys.last().filter(|_| is_truncated) {
            Some(last) => {
                let marker = format!("{MARKER}{}", text_at(last, "/KeyArn"));
                json!({ "Keys": keys, "Truncated": true, "NextMarker": marker })
            }
            None => json!({ "Keys": keys, "Truncated": false }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
            #[test]
            fn pages_of_any_size_have_each_key_once_in_the_order_of_creation_also_after_a_restart(
                created in proptest::collection::vec("[a-f]", 0..12),
                limit in 1..5_usize,
            ) {
                let directory = tempfile::tempdir().unwrap();
                let open = || KeyOrder::open(directory.path().join("order")).unwrap();
                let mut expected = Vec::new();
                for arn in &created {
                    open().add(arn);
                    expected.retain(|it| it != arn);
                    expected.push(arn.clone());
                }
                expected.push("0-managed".to_owned());
                let keys = Vec::from_iter(expected.iter().rev().map(|it| json!({ "KeyArn": it })));
    let mut listed = Vec::new();
    let mut after = None;
                loop {
                    let page = open().ranks.lock().page(keys.clone(), after.as_deref(), limit);
                    listed.extend(page["Keys"].as_array().unwrap().iter().map(|it| text_at(it, "/KeyArn").to_owned()));
                    after = text_at(&page, "/NextMarker").strip_prefix(MARKER).map(str::to_owned);
                    prop_assert_eq!(page["Truncated"] == true, after.is_some());
                    if after.is_none() {
                        break;
                    }
                }
                prop_assert_eq!(listed, expected);
            }
        }
}
