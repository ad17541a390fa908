//! One leadership: feeds the machine, and carries out what it asks for.

mod commands;
mod effects;
mod incoming;
mod key_queries;
mod queries;
mod stops;

use kms_raft::Applied;
use kms_region::{DirectoryResult, Holdings, Input, MAX_ITEMS, Machine, Message, Notary};
use kms_state::{
    AlarmKind, Command, ControlRecord, LeadershipId, Level, Origin, Proposal, SignedPosition,
};
use kms_types::{Entropy, NodeId, ProposalId, Region, Timestamp};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::JoinSet,
    time::{Duration, Instant, sleep_until},
};

use super::{
    Driver, OwnRegion,
    handle::{DriverCommand, Reply},
    materials::Offers,
    outbox::Outbox,
    peer_clocks::PeerClocks,
    peer_status::{Alarms, Peers, Refusals, Rotations},
    replay::Leadership,
    signed_message::{Counters, Reader, View},
};
use crate::{
    disturbance::Disturbances,
    entropy::OsEntropy,
    group::{KeyStateQuestion, RegionInput},
    signing_keys::SigningKeys,
};

/// Proposals of the Region protocol in the own log at a time, so that callers' writes keep their
/// share.
const PROPOSALS_IN_FLIGHT: usize = 128;
/// Messages or outcomes that are taken before the machine acts on them.
const BATCH: usize = 128;
/// How long the machine may sleep without being asked for the time.
const LONGEST_SLEEP: Duration = Duration::from_secs(5);
/// How often records that wait for proof are looked at.
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// How old what operators see may be.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(200);

/// A machine and its surroundings.
pub(super) struct Session {
    node: NodeId,
    /// What this leadership is called in the log.
    id: LeadershipId,
    machine: Machine,
    /// Judges what the machine is told, and proves what it says.
    notary: Notary,
    stops: stops::StopDriver,
    signing: Arc<SigningKeys>,
    own: Arc<dyn OwnRegion>,
    keyring: Arc<dyn kms_ops::KeyRing + Send + Sync>,
    outbox: Arc<Outbox>,
    counters: Arc<Counters>,
    applied: watch::Receiver<Arc<Applied>>,
    reader: Reader,
    offers: Offers,
    proposals: Arc<Semaphore>,
    /// Work that answers with an input; ends with the session.
    tasks: JoinSet<Option<Input>>,
    replies: BTreeMap<u64, Reply>,
    directory_replies: BTreeMap<u64, Reply<DirectoryResult>>,
    /// Who wants to know what another Region holds.
    holdings_replies: Vec<(Region, Reply<Holdings>)>,
    /// Which keys' states other Regions were asked for.
    key_state_questions: Vec<KeyStateQuestion>,
    /// Bounds the queries about new replicas, and their replies, that wait to be sent.
    deferred_messages: Arc<Semaphore>,
    /// The positions of the peers in messages that the machine has seen.
    positions: BTreeMap<Region, SignedPosition>,
    /// What the clocks of the peers show.
    clocks: PeerClocks,
    /// The feature levels that they go by.
    levels: BTreeMap<Region, Level>,
    /// A peer may have found out that this Region went back to an earlier state, and the log is
    /// asked.
    noting_rollback: Arc<AtomicBool>,
    last_request: u64,
    alarms: Alarms,
    /// Bounds the alarms of each kind that wait for the log.
    alarm_proposals: BTreeMap<AlarmKind, Arc<Semaphore>>,
    /// Lets one measurement of a peer's clocks wait for the log.
    clock_proposal: Arc<Semaphore>,
    disturbances: Disturbances,
    refusals: Refusals,
    rotations: Rotations,
    publish: watch::Sender<Peers>,
    /// Not before then is it published again.
    publish_at: Instant,
    /// Something has happened since it was.
    is_unpublished: bool,
    started: Instant,
    started_at: Timestamp,
    /// When records that wait for proof were last looked at.
    looked_again: Instant,
}

/// What the session waits for.
enum Event {
    Deposed,
    Applied,
    Region(RegionInput),
    Done(Option<Input>),
    Command(DriverCommand),
    Timeout,
}

impl Session {
    pub(super) fn new(
        driver: &Driver,
        leadership: Leadership,
        id: LeadershipId,
        counters: Arc<Counters>,
        publish: watch::Sender<Peers>,
    ) -> Self {
        let started = Instant::now();
        let started_at = driver.clock.now();
        let outbox = Outbox::new(
            driver.signing.clone(),
            leadership,
            id,
            counters.clone(),
            driver.link.clone(),
        );
        Self {
            node: driver.node,
            id,
            machine: Machine::new(driver.region.clone(), started_at, driver.config),
            notary: Notary::new(driver.operators.clone()).with_key_ids(driver.key_ids),
            stops: stops::StopDriver::new(id, driver.operators.clone()),
            signing: driver.signing.clone(),
            own: driver.own.clone(),
            keyring: driver.keyring.clone(),
            outbox: Arc::new(outbox),
            counters,
            applied: driver.own.watch_applied(),
            reader: Reader::default(),
            offers: Offers::default(),
            proposals: Arc::new(Semaphore::new(PROPOSALS_IN_FLIGHT)),
            tasks: JoinSet::new(),
            replies: BTreeMap::new(),
            directory_replies: BTreeMap::new(),
            holdings_replies: Vec::new(),
            key_state_questions: Vec::new(),
            deferred_messages: Arc::new(Semaphore::new(key_queries::MAX_DEFERRED)),
            positions: BTreeMap::new(),
            clocks: PeerClocks::default(),
            levels: BTreeMap::new(),
            noting_rollback: Arc::default(),
            last_request: 0,
            alarms: Alarms::default(),
            alarm_proposals: BTreeMap::new(),
            clock_proposal: Arc::new(Semaphore::new(1)),
            disturbances: driver.disturbances.clone(),
            refusals: Refusals::default(),
            rotations: Rotations::default(),
            publish,
            publish_at: started,
            is_unpublished: false,
            started,
            started_at,
            looked_again: started,
        }
    }

    /// Runs until this node no longer leads, or has to begin anew. Open commands are answered as
    /// timed out when it is dropped.
    pub(super) async fn run(
        mut self,
        inbox: &mut mpsc::Receiver<RegionInput>,
        commands: &mut mpsc::Receiver<DriverCommand>,
    ) {
        let own = self.own.clone();
        let mut deposed = std::pin::pin!(own.until_not_leader());
        self.feed_applied();
        self.greet_all();
        self.carry_out_all();
        loop {
            let mut wake = self.wake_at();
            if let Some(timeout) = self.exchange_stops() {
                wake = wake.min(Instant::now() + timeout);
            }
            // In this order: a session that is over does nothing more, and a flood of messages
            // holds up neither operators nor the own log. The machine learns the time with every
            // event, so the time-out can come last.
            let event = tokio::select! {
                biased;
                () = &mut deposed => Event::Deposed,
                Some(command) = commands.recv() => Event::Command(command),
                changed = self.applied.changed() => changed.map_or(Event::Deposed, |()| Event::Applied),
                Some(done) = self.tasks.join_next() => Event::Done(done.unwrap_or_default()),
                Some(input) = inbox.recv() => Event::Region(input),
                () = sleep_until(wake) => Event::Timeout,
            };
            match event {
                Event::Deposed => return,
                // Fed below, after every event: the machine never acts on an older state than this
                // node has.
                Event::Applied => {}
                Event::Region(input) => self.take_batch(input, inbox),
                Event::Done(done) => self.take_done(done),
                Event::Command(command) => self.command(command),
                Event::Timeout => self.feed(Input::Tick),
            }
            self.feed_applied();
            if self.is_overwritten() {
                return;
            }
            self.carry_out_all();
            self.record_peer_clock();
            self.publish_status();
        }
    }

    /// True when the log has another leadership after this one: that of an earlier leader, who
    /// proposed it late. Nobody would believe what this one says any more.
    fn is_overwritten(&self) -> bool {
        self.applied.borrow().state.leadership() != Some(self.id)
    }

    fn view(&self) -> View {
        let applied = self.applied.borrow();
        View {
            state: applied.state.clone(),
            index: applied.index,
        }
    }

    /// Time that never goes back, counted from the calendar time at the start.
    fn now(&self) -> Timestamp {
        let elapsed = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.started_at.plus_millis(elapsed)
    }

    fn wake_at(&self) -> Instant {
        let due = self
            .machine
            .poll_timeout()
            .map(|at| Duration::from_millis(at.millis_since(self.now())));
        let wake = Instant::now() + due.unwrap_or(LONGEST_SLEEP).min(LONGEST_SLEEP);
        match self.is_unpublished {
            true => wake.min(self.publish_at),
            false => wake,
        }
    }

    fn feed_applied(&mut self) {
        let state = self.applied.borrow_and_update().state.clone();
        self.feed(Input::Applied(Box::new(state)));
        if self.notary.is_waiting() && self.looked_again.elapsed() >= LOOK_AGAIN {
            self.looked_again = Instant::now();
            self.learn_what_is_proven();
        }
    }

    /// Records for which not enough Regions stood when they came.
    fn learn_what_is_proven(&mut self) {
        let state = self.view().state;
        let mut by_sender: BTreeMap<Region, Vec<ControlRecord>> = BTreeMap::new();
        for (from, record) in self.notary.proven_since(&state) {
            by_sender.entry(from).or_default().push(record);
        }
        for (from, records) in by_sender {
            for records in records.chunks(MAX_ITEMS) {
                let records = records.to_vec();
                let message = Message::Learn { records };
                let from = from.clone();
                self.feed(Input::Message { from, message });
            }
        }
    }

    /// The machine acts when it is asked for its outputs, so that a batch of inputs costs one pass.
    fn feed(&mut self, input: Input) {
        let now = self.now();
        self.machine.handle(input, now);
    }

    fn carry_out_all(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            if let Some(input) = output.carry_out(self) {
                self.feed(input);
            }
        }
    }

    fn record_peer_clock(&mut self) {
        let applied = self.applied.borrow().clone();
        if let Ok(permit) = self.clock_proposal.clone().try_acquire_owned()
            && let Some(command) = self.clocks.changed_offset(&applied)
        {
            let proposal = self.proposal(command);
            let own = self.own.clone();
            self.tasks.spawn(async move {
                // After a failure, the next measurement is proposed instead.
                own.propose(proposal).await;
                tokio::time::sleep(LOOK_AGAIN).await;
                drop(permit);
                None
            });
        }
    }

    fn take(&mut self, input: RegionInput) {
        match input {
            RegionInput::Message(bytes) => self.read(&bytes),
            RegionInput::KeyState(question) => self.ask_key_state(question),
        }
    }

    fn proposal(&self, command: Command) -> Proposal {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let id = ProposalId::from_random(entropy.array());
        Proposal {
            id,
            origin: Origin::Service { node: self.node },
            expect: None,
            command,
        }
    }
}
