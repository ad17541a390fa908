//! The main loop: read a batch, deliver its alerts, advance the checkpoint.
//!
//! Each log has at most one batch in memory, and the next is requested only when that one has been
//! delivered. The nodes' logs are therefore the only queue. The checkpoint changes only after a
//! delivery, so it is safe to save wherever the loop is interrupted.

use kms_admin::operator::Operator;
use kms_audit::{CopiedLog, FeedBatch, FeedEntry, FeedGap, FeedRequest};
use kms_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    Discovery, Error,
    checkpoint::{Checkpoint, CheckpointFile},
    command::WatchOptions,
    envelope::{StatusAlert, add_rule_names, kms_event, record_event},
    reader::{LogReader, LogSource, ReadFailure},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After a crash, the alerts of about this long are delivered again.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

type ReadResult = Result<FeedBatch, ReadFailure>;

pub(crate) struct Watcher {
    options: WatchOptions,
    checkpoint: Checkpoint,
    file: CheckpointFile,
    saved_at: Instant,
    operator: Option<Operator>,
    /// The last known cluster address of each member, by Region.
    members: BTreeMap<String, BTreeMap<NodeId, String>>,
    /// When each Region with unknown members was first found silent.
    silent_since: BTreeMap<String, Instant>,
    /// The sources that have a reader, and the copies that were read to their end.
    sources: BTreeSet<LogSource>,
    reads: JoinSet<(LogReader, ReadResult)>,
}

impl Watcher {
    pub(crate) fn new(options: WatchOptions, checkpoint: Checkpoint, file: CheckpointFile) -> Self {
        Self {
            options,
            checkpoint,
            file,
            saved_at: Instant::now(),
            operator: None,
            members: BTreeMap::new(),
            silent_since: BTreeMap::new(),
            sources: BTreeSet::new(),
            reads: JoinSet::new(),
        }
    }

    pub(crate) async fn run(
        &mut self,
        mut discoveries: mpsc::Receiver<Result<Discovery, String>>,
    ) -> Result<(), Error> {
        loop {
            tokio::select! {
                Some(discovery) = discoveries.recv() => self.handle_discovery(discovery).await?,
                Some(finished) = self.reads.join_next() => {
                    let (reader, result) = finished?;
                    self.handle_read(reader, result).await?;
                }
                else => return Ok(()),
            }
            self.save_if_due()?;
        }
    }

    pub(crate) fn save(&mut self) -> Result<(), Error> {
        self.file.save(&self.checkpoint)?;
        self.saved_at = Instant::now();
        Ok(())
    }

    fn save_if_due(&mut self) -> Result<(), Error> {
        match self.saved_at.elapsed() >= SAVE_INTERVAL {
            true => self.save(),
            false => Ok(()),
        }
    }

    async fn handle_discovery(&mut self, result: Result<Discovery, String>) -> Result<(), Error> {
        let discovery = result.as_ref().ok();
        if let Some(discovery) = discovery {
            self.operator = Some(discovery.operator.clone());
        }
        let current = discovery.and_then(Discovery::regions);
        let known = self.checkpoint.regions.keys().chain(&self.options.regions);
        let mut regions: BTreeSet<_> = known.chain(current.iter().flatten()).cloned().collect();
        regions.retain(|region| self.options.includes(region));
        for region in &regions {
            if let Some(members) = discovery.and_then(|discovery| discovery.members(region)) {
                self.set_readable(region, None, Ok(())).await?;
                self.set_members(region, members).await?;
            } else if current
                .as_ref()
                .is_some_and(|current| !current.contains(region))
            {
                self.set_members(region, BTreeMap::new()).await?;
            } else if self.members.get(region).is_none_or(BTreeMap::is_empty) {
                // No reader exists that would report the Region's nodes one by one.
                let since = self
                    .silent_since
                    .entry(region.clone())
                    .or_insert_with(Instant::now);
                let reason = result.as_ref().err().cloned();
                let failure = ReadFailure {
                    reason: reason.unwrap_or("no known node of the Region responds".to_owned()),
                    duration: since.elapsed(),
                };
                self.set_readable(region, None, Err(failure)).await?;
            }
        }
        Ok(())
    }

    async fn set_members(
        &mut self,
        region: &str,
        members: BTreeMap<NodeId, String>,
    ) -> Result<(), Error> {
        for node in self.checkpoint.region(region).logs.clone().into_keys() {
            if !members.contains_key(&node) {
                self.alert(region, Some(node), StatusAlert::LogEnded)
                    .await?;
                self.checkpoint.region(region).logs.remove(&node);
            }
        }
        self.members.insert(region.to_owned(), members.clone());
        for node in members.into_keys() {
            self.follow(LogSource {
                region: region.to_owned(),
                node,
                copy: None,
            });
        }
        Ok(())
    }

    fn follow(&mut self, source: LogSource) {
        if self.sources.insert(source.clone()) {
            self.start_read(LogReader::new(source), Duration::ZERO);
        }
    }

    fn address(&self, region: &str, node: NodeId) -> Option<&String> {
        self.members.get(region)?.get(&node)
    }

    /// Requests the next batch after `pause`, or drops the reader if its node has been removed.
    fn start_read(&mut self, mut reader: LogReader, pause: Duration) {
        let source = &reader.source;
        let address = self.address(&source.region, source.node).cloned();
        let Some((operator, address)) = self.operator.clone().zip(address) else {
            self.sources.remove(source);
            return;
        };
        let progress = self.checkpoint.region(&source.region);
        let log_id = match &source.copy {
            Some(log) => log.id.as_ref(),
            None => progress.logs.get(&source.node),
        };
        // A copy continues where the original was left.
        let cursors = &progress.cursors;
        let after = log_id.and_then(|id| cursors.get(&source.cursor_name(id)).or(cursors.get(id)));
        let request = FeedRequest {
            copy: source.copy.clone(),
            after: after.cloned(),
            since_s: progress.since_s,
        };
        self.reads.spawn(async move {
            sleep(pause).await;
            let result = reader.read(&operator, &address, request).await;
            (reader, result)
        });
    }

    async fn handle_read(&mut self, reader: LogReader, result: ReadResult) -> Result<(), Error> {
        let source = &reader.source;
        if self.address(&source.region, source.node).is_none() {
            self.sources.remove(source);
            return Ok(());
        }
        let pause = match (result, &source.copy) {
            (Ok(batch), None) => Some(self.handle_own_batch(source, &batch).await?),
            (Ok(batch), Some(_)) => {
                self.deliver_batch(source, &batch).await?;
                batch.has_more.then_some(Duration::ZERO)
            }
            (Err(failure), None) => {
                self.set_readable(&source.region, Some(source.node), Err(failure))
                    .await?;
                Some(POLL_INTERVAL)
            }
            (Err(ReadFailure { reason, .. }), Some(log)) => {
                // The end of this log has been reported as a gap.
                let LogSource { region, node, .. } = source;
                kms_os::say_err!(
                    "Cannot read the copy of node {} on {region}/{node}: {reason}",
                    log.node
                );
                Some(self.options.unreadable_after.max(POLL_INTERVAL))
            }
        };
        if let Some(pause) = pause {
            self.start_read(reader, pause);
        }
        Ok(())
    }

    /// Handles a batch of a node's own log, and returns the pause before the next read.
    async fn handle_own_batch(
        &mut self,
        source: &LogSource,
        batch: &FeedBatch,
    ) -> Result<Duration, Error> {
        let LogSource { region, node, .. } = source;
        self.set_readable(region, Some(*node), Ok(())).await?;
        let previous = self.checkpoint.region(region).logs.get(node);
        if previous != Some(&batch.log_id) {
            if previous.is_some() {
                self.alert(region, Some(*node), StatusAlert::LogEnded)
                    .await?;
            }
            let progress = self.checkpoint.region(region);
            progress.logs.insert(*node, batch.log_id.clone());
            // A log that has come back was requested without its cursor.
            if progress.cursors.contains_key(&batch.log_id) {
                return Ok(Duration::ZERO);
            }
        }
        self.deliver_batch(source, batch).await?;
        for log in &batch.copies {
            if self.has_ended(region, log) {
                self.follow(LogSource {
                    copy: Some(log.clone()),
                    ..source.clone()
                });
            }
        }
        Ok(if batch.has_more {
            Duration::ZERO
        } else {
            POLL_INTERVAL
        })
    }

    /// Returns whether the log's node was removed or has started another log.
    fn has_ended(&self, region: &str, log: &CopiedLog) -> bool {
        let progress = self.checkpoint.regions.get(region);
        let current = progress.and_then(|progress| progress.logs.get(&log.node));
        log.id.as_ref().is_some_and(|id| {
            self.address(region, log.node).is_none() || current.is_some_and(|current| current != id)
        })
    }

    async fn deliver_batch(&mut self, source: &LogSource, batch: &FeedBatch) -> Result<(), Error> {
        let region = &source.region;
        let name = source.cursor_name(&batch.log_id);
        for gap in &batch.gaps {
            self.alert(region, Some(source.writer()), StatusAlert::Gap(*gap))
                .await?;
        }
        for entry in &batch.entries {
            self.apply_rules(source, entry).await?;
            let cursors = &mut self.checkpoint.region(region).cursors;
            cursors.insert(name.clone(), entry.cursor.clone());
            self.save_if_due()?;
        }
        let cursors = &mut self.checkpoint.region(region).cursors;
        match &batch.cursor {
            Some(cursor) => cursors.insert(name, cursor.clone()),
            None => cursors.remove(&name),
        };
        Ok(())
    }

    async fn apply_rules(&mut self, source: &LogSource, entry: &FeedEntry) -> Result<(), Error> {
        let Ok(event) = record_event(entry, source.writer()) else {
            let gap = StatusAlert::Gap(FeedGap::DamagedRecords);
            return self.alert(&source.region, Some(source.writer()), gap).await;
        };
        let of_kms = kms_event(&event);
        let mut events: Vec<_> = [event]
            .into_iter()
            .chain(of_kms)
            .map(|it| (it, Vec::new()))
            .collect();
        let mut counters = Vec::new();
        for rule in &self.options.rules {
            // A rule alerts once for a record, even if it also matches the event of KMS.
            let Some((event, names)) = events.iter_mut().find(|(it, _)| rule.pattern.matches(it))
            else {
                continue;
            };
            let mut alerts = true;
            if let Some(threshold) = &rule.threshold {
                let id = threshold.counter_id(&rule.name, event);
                let mut counter = self.checkpoint.counters.get(&id);
                alerts = threshold.count(&mut counter, entry.cursor.time_s);
                counters.push((id, counter));
            }
            if alerts {
                names.push(rule.name.as_str());
            }
        }
        for (mut event, names) in events.into_iter().filter(|(_, names)| !names.is_empty()) {
            add_rule_names(&mut event, &names);
            self.options.sink.deliver(&event).await?;
        }
        // A counter that was saved before the delivery would suppress its alert after a restart.
        for (id, counter) in counters {
            self.checkpoint.counters.set(id, counter);
        }
        Ok(())
    }

    /// Alerts once when a node or Region has been failing for too long, and once when it recovers.
    async fn set_readable(
        &mut self,
        region: &str,
        node: Option<NodeId>,
        result: Result<(), ReadFailure>,
    ) -> Result<(), Error> {
        let is_reported = self.checkpoint.region(region).unreadable.contains(&node);
        match result {
            Ok(()) if is_reported => {
                self.alert(region, node, StatusAlert::Readable).await?;
                self.checkpoint.region(region).unreadable.remove(&node);
            }
            Err(failure) if !is_reported && failure.duration >= self.options.unreadable_after => {
                self.alert(region, node, StatusAlert::Unreadable(&failure.reason))
                    .await?;
                self.checkpoint.region(region).unreadable.insert(node);
            }
            _ => {}
        }
        Ok(())
    }

    async fn alert(
        &self,
        region: &str,
        node: Option<NodeId>,
        alert: StatusAlert<'_>,
    ) -> Result<(), Error> {
        self.options.sink.deliver(&alert.event(region, node)).await
    }
}
