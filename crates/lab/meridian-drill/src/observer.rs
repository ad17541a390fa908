//! The drill's witness: every ciphertext that any Region returned, every call's outcome, every
//! event, with its time.
//!
//! Knows nothing of what should have happened; the checks judge what it saw.

use kms_os::{system, table::escape_text};
use kms_types::{Region, Timestamp};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    access_key::DrillUser,
    recovery::Successes,
    requests::{self, ClientRequest, RequestKind},
    stalls::{Overrun, Stall, StallMonitor},
    terminal::{Paint, RegionView, Terminal, View},
    timeline::Event,
};

/// Between two looks at how it goes.
const PROGRESS: Duration = Duration::from_millis(250);
/// What "per second" is an average of.
const RECENT_MS: u64 = 2_000;

/// A ciphertext that a Region returned.
#[derive(Debug)]
pub struct Sealed {
    /// The key id.
    pub key: String,
    /// True if every Region can open it.
    pub multi_region: bool,
    /// Who returned it.
    pub region: Region,
    /// The blob, as the API writes it.
    pub ciphertext: String,
    /// What it must open to.
    pub plaintext_sha256: [u8; 32],
    /// The encryption context it needs.
    pub context: Value,
    /// When it was returned, since the drill's begin.
    pub at_ms: u64,
}

/// How many calls went how.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Counts {
    /// Ciphertexts returned.
    pub encrypts: u64,
    /// Decrypts right after, in another Region, that gave the plaintext back.
    pub cross_region_decrypts: u64,
    /// Operations of clients that a Region other than their own served.
    pub failovers: u64,
    /// Operations under multi-Region keys that no Region served.
    pub failed_operations: u64,
    /// Operations under single-Region keys that their Region, away, did not serve.
    pub unavailable_single_region: u64,
    /// Operations not begun because too many were under way.
    pub skipped_operations: u64,
    /// Calls repeated after a transient error.
    pub retries: u64,
    /// Failed calls by Region and error code.
    pub errors: BTreeMap<String, u64>,
}

/// What a drill has created, and must remove from a running cluster.
#[derive(Default)]
pub struct CreatedResources {
    /// The ids of its keys, including those that the load does not use.
    pub keys: BTreeSet<String>,
    /// The Regions in which it may have created a key without learning its id.
    pub unconfirmed: BTreeSet<Region>,
    /// Its IAM users.
    pub users: Vec<Arc<DrillUser>>,
}

#[derive(Default)]
struct Seen {
    events: Vec<Event>,
    sealed: Vec<Arc<Sealed>>,
    counts: Counts,
    /// In the order of their ends.
    requests: Vec<ClientRequest>,
    /// Nodes that are ready, and all nodes.
    probed: BTreeMap<Region, (usize, usize)>,
    violations: Vec<String>,
    created: CreatedResources,
    /// Regions on an earlier state of their disks: what they say proves nothing.
    stale: BTreeSet<Region>,
    /// When each Region last stopped being stale.
    stale_until: BTreeMap<Region, Instant>,
}

/// Collects what is seen, from many tasks at once.
pub struct Observer {
    begin: Instant,
    began: Timestamp,
    seen: Mutex<Seen>,
    terminal: Terminal,
    machine: StallMonitor,
    /// What takes long and has no events of its own, in words.
    doing: Mutex<String>,
    /// The drill and its step.
    title: Mutex<String>,
}

impl Default for Observer {
    fn default() -> Self {
        Self::new(Paint::Plain)
    }
}

impl Observer {
    /// An observer whose clock starts now.
    pub fn new(paint: Paint) -> Self {
        Self {
            begin: Instant::now(),
            began: system::now(),
            seen: Mutex::default(),
            terminal: Terminal::new(paint),
            machine: StallMonitor::default(),
            doing: Mutex::default(),
            title: Mutex::default(),
        }
    }

    /// Starts measuring stalls of the processors, and of the disk of `directory`.
    pub fn watch_machine(&self, directory: &Path) -> io::Result<()> {
        self.machine.start(self.begin, directory)
    }

    /// Returns the stalls of the machine so far.
    pub fn stalls(&self) -> Vec<Stall> {
        self.machine.stalls()
    }

    /// Describes a time limit that began at `from_ms` and has just run out.
    pub fn overrun_since(&self, from_ms: u64) -> Overrun {
        Overrun {
            from_ms,
            to_ms: self.now_ms(),
            excess_ms: None,
        }
    }

    /// What the calendar said at the drill's begin.
    pub fn began(&self) -> Timestamp {
        self.began
    }

    /// Milliseconds since the drill's begin.
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Milliseconds from the drill's begin to `instant`.
    pub fn at_ms(&self, instant: Instant) -> u64 {
        u64::try_from(instant.saturating_duration_since(self.begin).as_millis()).unwrap_or(u64::MAX)
    }

    /// Adds a line to the timeline and shows it; the answer is its time.
    pub fn event(&self, text: impl Into<String>) -> u64 {
        let event = Event {
            at_ms: self.now_ms(),
            event: escape_text(&text.into()),
        };
        self.terminal.event(event.at_ms, &event.event);
        let at_ms = event.at_ms;
        self.seen.lock().events.push(event);
        at_ms
    }

    /// Says what takes long; nothing, when it is done.
    pub fn doing(&self, what: String) {
        *self.doing.lock() = what;
    }

    /// Names the drill and its step.
    pub fn entitled(&self, title: String) {
        *self.title.lock() = title;
    }

    /// Shows the progress, until dropped.
    pub async fn show_progress(&self) -> ! {
        let mut ticks = tokio::time::interval(PROGRESS);
        loop {
            ticks.tick().await;
            self.terminal.show(&self.view());
        }
    }

    /// Awaits work before or after the experiment, and prints a heartbeat if it takes long.
    pub async fn with_heartbeat<T>(&self, what: &str, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(PROGRESS, &mut work).await {
                Ok(result) => return result,
                Err(_) => self.terminal.heartbeat(self.now_ms(), what),
            }
        }
    }

    /// Returns once the first step has begun.
    pub async fn first_step(&self) {
        let is_step = |it: &Event| it.event.starts_with("step ");
        while !self.seen.lock().events.iter().any(is_step) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn view(&self) -> View {
        let text = |of: &Mutex<String>| of.lock().clone();
        let at_ms = self.now_ms();
        let seen = self.seen.lock();
        let region = |(name, (ready, nodes)): (&Region, &(usize, usize))| {
            let served = seen
                .requests
                .iter()
                .rev()
                .filter(|it| {
                    it.kind == RequestKind::Decrypt && it.home == *name && it.served_by.is_some()
                })
                .map(|it| at_ms.saturating_sub(it.to_ms));
            let silent_ms = served.clone().next();
            let served = served.take_while(|ago_ms| *ago_ms < RECENT_MS);
            RegionView {
                name: name.clone(),
                ready: *ready,
                nodes: *nodes,
                served: served.count() * 1_000 / RECENT_MS as usize,
                silent_ms,
            }
        };
        let counts = &seen.counts;
        let changed = seen.requests.iter().rfind(|it| match it.kind {
            RequestKind::Change => it.served_by.is_some(),
            kind => kind == RequestKind::ChangeWithheld,
        });
        View {
            at_ms,
            title: text(&self.title),
            regions: seen.probed.iter().map(region).collect(),
            changes_silent_ms: changed.map(|last| at_ms.saturating_sub(last.to_ms)),
            calls: format!(
                "{} ciphertexts, {} calls served by another Region, {} by none{}",
                counts.encrypts,
                counts.failovers,
                counts.failed_operations,
                text(&self.doing)
            ),
        }
    }

    /// Leaves the terminal as others expect it.
    pub fn end_progress(&self) {
        self.terminal.clear();
    }

    /// A Region returned a ciphertext.
    pub fn sealed(&self, sealed: Sealed) -> Arc<Sealed> {
        let sealed = Arc::new(sealed);
        let mut seen = self.seen.lock();
        seen.counts.encrypts += 1;
        seen.sealed.push(sealed.clone());
        sealed
    }

    /// Records a client's request that has just ended.
    pub fn record(
        &self,
        kind: RequestKind,
        home: &Region,
        began: Instant,
        served_by: Option<&Region>,
        errors: Vec<(Region, String)>,
    ) {
        let mut seen = self.seen.lock();
        let request = ClientRequest {
            kind,
            home: home.clone(),
            to_ms: self.now_ms(),
            took_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
            served_by: served_by.cloned(),
            errors,
        };
        match (kind, served_by) {
            (RequestKind::Encrypt, Some(region)) if region != home => seen.counts.failovers += 1,
            (RequestKind::EncryptSingleRegion, None) => seen.counts.unavailable_single_region += 1,
            (_, None) if request.can_fail_over() => seen.counts.failed_operations += 1,
            _ => {}
        }
        seen.requests.push(request);
    }

    /// So many of a Region's nodes say that they serve.
    pub fn probed(&self, region: &Region, ready: usize, nodes: usize) {
        self.seen
            .lock()
            .probed
            .insert(region.clone(), (ready, nodes));
    }

    /// A call failed.
    pub fn failed_call(&self, region: &Region, code: &str) {
        *self
            .seen
            .lock()
            .counts
            .errors
            .entry(format!("{region} {code}"))
            .or_default() += 1;
    }

    /// Changes the counts.
    pub fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.seen.lock().counts);
    }

    /// Something happened that must never happen.
    pub fn violation(&self, text: String) {
        self.event(format!("VIOLATION {text}"));
        self.seen.lock().violations.push(text);
    }

    /// From now on `region` runs on an earlier state of its disks.
    pub fn went_back(&self, region: &Region) {
        self.seen.lock().stale.insert(region.clone());
    }

    /// From now on `region` is a new one, and can do again what every Region can. What it alone
    /// could open is gone: how many ciphertexts that were.
    pub fn rebuilt(&self, region: &Region) -> usize {
        self.came_back(region);
        let mut seen = self.seen.lock();
        let before = seen.sealed.len();
        seen.sealed
            .retain(|sealed| sealed.multi_region || sealed.region != *region);
        before - seen.sealed.len()
    }

    /// From now on `region` has everything again that it had.
    pub fn came_back(&self, region: &Region) {
        let mut seen = self.seen.lock();
        if seen.stale.remove(region) {
            seen.stale_until.insert(region.clone(), Instant::now());
        }
    }

    /// Returns whether `region` was stale at any time since `began`. A request can be chosen and
    /// refused before a Region is rebuilt, and be judged afterwards.
    pub fn was_stale_since(&self, region: &Region, began: Instant) -> bool {
        let seen = self.seen.lock();
        seen.stale.contains(region) || seen.stale_until.get(region) >= Some(&began)
    }

    /// True if it does.
    pub fn is_stale(&self, region: &Region) -> bool {
        self.seen.lock().stale.contains(region)
    }

    /// Every violation so far.
    pub fn violations(&self) -> Vec<String> {
        self.seen.lock().violations.clone()
    }

    /// Notes a key that one of the drill's clients has created.
    pub fn created_key(&self, id: &str) {
        self.seen.lock().created.keys.insert(id.to_owned());
    }

    /// Notes a CreateKey that may have taken effect although it failed.
    pub fn unconfirmed_key(&self, region: &Region) {
        self.seen.lock().created.unconfirmed.insert(region.clone());
    }

    /// Notes an IAM user that the drill has created.
    pub fn created_user(&self, user: Arc<DrillUser>) {
        self.seen.lock().created.users.push(user);
    }

    /// Moves what the drill has created to `all`.
    pub fn move_created(&self, all: &mut CreatedResources) {
        let created = &mut self.seen.lock().created;
        all.keys.append(&mut created.keys);
        all.unconfirmed.append(&mut created.unconfirmed);
        all.users.append(&mut created.users);
    }

    /// Every ciphertext so far.
    pub fn every_sealed(&self) -> Vec<Arc<Sealed>> {
        self.seen.lock().sealed.clone()
    }

    /// The counts so far.
    pub fn counts(&self) -> Counts {
        self.seen.lock().counts.clone()
    }

    /// The timeline so far.
    pub fn events(&self) -> Vec<Event> {
        self.seen.lock().events.clone()
    }

    /// Every request so far.
    pub fn requests(&self) -> Vec<ClientRequest> {
        self.seen.lock().requests.clone()
    }

    /// When clients and shared changes were served.
    pub fn successes(&self) -> Successes {
        requests::successes(&self.seen.lock().requests)
    }

    /// For the clients of each Region: the longest time without a success that reaches into
    /// `from_ms..to_ms`.
    pub fn longest_gaps(&self, from_ms: u64, to_ms: u64) -> BTreeMap<Region, Gap> {
        let calls = self.successes().calls.into_iter();
        calls
            .map(|(home, times)| (home, longest_gap(times, from_ms, to_ms)))
            .collect()
    }
}

/// A stretch without any success.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// Its begin.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
}

impl Gap {
    /// Its length.
    pub fn ms(self) -> u64 {
        self.to_ms.saturating_sub(self.from_ms)
    }
}

/// The longest stretch without any of `times`, among those that overlap `from_ms..to_ms`.
fn longest_gap(mut times: Vec<u64>, from_ms: u64, to_ms: u64) -> Gap {
    times.sort_unstable();
    // A stretch that reaches into this time began with the last success before it.
    let before = times
        .iter()
        .copied()
        .rfind(|at| *at <= from_ms)
        .unwrap_or(from_ms);
    let inside = times.into_iter().filter(|at| *at > from_ms && *at < to_ms);
    let mut last = before;
    let mut longest = Gap::default();
    // The end closes the last one: clients may have had no success since.
    for at in inside.chain(std::iter::once(to_ms)) {
        let gap = Gap {
            from_ms: last,
            to_ms: at,
        };
        if gap.ms() > longest.ms() {
            longest = gap;
        }
        last = at;
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(times: &[u64], from_ms: u64, to_ms: u64) -> u64 {
        longest_gap(times.to_vec(), from_ms, to_ms).ms()
    }

    #[test]
    fn a_rebuilt_region_answers_only_for_requests_that_began_afterwards() {
        let observer = Observer::default();
        let region: Region = "eu-west-1".parse().unwrap();
        let earlier = Instant::now();
        observer.came_back(&region);
        assert!(!observer.was_stale_since(&region, earlier));
        observer.went_back(&region);
        assert!(observer.was_stale_since(&region, earlier));
        observer.rebuilt(&region);
        assert!(observer.was_stale_since(&region, earlier));
        let later = Instant::now() + Duration::from_millis(1);
        assert!(!observer.was_stale_since(&region, later));
    }

    #[test]
    fn longest_gap_counts_from_the_last_success_before_the_loss() {
        assert_eq!(gap(&[100, 900, 1000], 950, 1000), 100);
        assert_eq!(
            longest_gap(vec![0, 400, 2400, 2500], 500, 3000),
            Gap {
                from_ms: 400,
                to_ms: 2400
            }
        );
        assert_eq!(gap(&[10, 20], 20, 5000), 4980);
        assert_eq!(gap(&[], 100, 600), 500);
    }

    #[test]
    fn times_may_arrive_out_of_order() {
        assert_eq!(gap(&[300, 100, 200], 100, 310), 100);
    }

    #[test]
    fn success_elsewhere_is_a_failover_and_none_is_no_success() {
        let observer = Observer::default();
        let home = "us-east-1".parse().unwrap();
        let other = "eu-west-1".parse().unwrap();
        for served_by in [Some(&home), Some(&other), None] {
            for kind in [RequestKind::Encrypt, RequestKind::Decrypt] {
                observer.record(kind, &home, Instant::now(), served_by, Vec::new());
            }
        }
        let counts = observer.counts();
        assert_eq!((counts.failovers, counts.failed_operations), (1, 2));
        assert_eq!(observer.successes().calls[&home].len(), 2);
    }
}
