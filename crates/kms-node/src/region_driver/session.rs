//! One leadership: feeds the machine, and carries out what it asks for.

use kms_crypto::ReceiverKey;
use kms_raft::{Applied, blocking};
use kms_region::{
    Admitted, Alarm, Attachments, CarryOut, Delivery, DirectoryResult, Holdings, Input, MAX_ITEMS,
    Machine, Message, Notary, Offer, SenderRefused, Unproven, Want,
};
use kms_state::{
    Command, ControlRecord, LeadershipId, Level, Origin, Outcome, PeerPositions, Proof, Proposal,
    RegionPosition, SignedPosition, State,
};
use kms_types::{Entropy, KeyId, KeyState, NodeId, ProposalId, Region, Timestamp};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::{
    sync::{Semaphore, mpsc, watch},
    task::JoinSet,
    time::{Duration, Instant, sleep_until},
};

use super::{
    Driver, OwnRegion,
    handle::{DriverCommand, KeyResults, Reply},
    materials::{self, Offers},
    outbox::Outbox,
    peer_clocks::PeerClocks,
    peer_status::{Alarms, Peers, Refusals, Rotations},
    replay::Leadership,
    rules,
    signed_message::{Counters, Read, ReadError, Reader, View},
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
            positions: BTreeMap::new(),
            clocks: PeerClocks::default(),
            levels: BTreeMap::new(),
            noting_rollback: Arc::default(),
            last_request: 0,
            alarms: Alarms::default(),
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
            let wake = self.wake_at();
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

    /// Peers accept a new leader once it has shown that its history holds the position that they
    /// remember; this begins the exchange.
    fn greet_all(&self) {
        let view = self.view();
        let voters = view
            .state
            .directory()
            .map(|directory| directory.voters.clone())
            .unwrap_or_default();
        for peer in voters
            .keys()
            .filter(|peer| view.state.region() != Some(*peer))
        {
            self.greet(&view, peer);
        }
    }

    fn greet(&self, view: &View, peer: &Region) {
        let nothing = Attachments::default();
        self.outbox.send(view, peer, &Message::Greeting, &nothing);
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

    /// Outcomes are judged by the state that they led to, or a newer one.
    fn take_done(&mut self, first: Option<Input>) {
        let mut batch = vec![first];
        while batch.len() < BATCH {
            let Some(done) = self.tasks.try_join_next() else {
                break;
            };
            batch.push(done.unwrap_or_default());
        }
        self.feed_applied();
        for done in batch.into_iter().flatten() {
            self.feed(done);
        }
    }

    fn take_batch(&mut self, first: RegionInput, inbox: &mut mpsc::Receiver<RegionInput>) {
        self.take(first);
        for _ in 1..BATCH {
            let Ok(input) = inbox.try_recv() else { return };
            self.take(input);
        }
    }

    fn take(&mut self, input: RegionInput) {
        match input {
            RegionInput::Message(bytes) => self.read(&bytes),
            RegionInput::KeyState(question) => self.ask_key_state(question),
        }
    }

    /// A message that does not prove its sender is counted and otherwise as if lost.
    fn read(&mut self, bytes: &[u8]) {
        let view = self.view();
        if view.state.is_excluded() {
            return;
        }
        match self.reader.read(&view, bytes) {
            Ok(Read {
                from,
                message,
                attached,
                clocks,
                level,
                position,
            }) => {
                self.counters.taken.fetch_add(1, Ordering::Relaxed);
                // Before the machine has the message: whatever it proposes because of it carries
                // the position.
                self.positions.insert(from.clone(), position);
                self.levels.insert(from.clone(), level);
                if let Some(time) = self.clocks.hear(&view.state, &from, clocks) {
                    self.own.confirm_time(time);
                }
                self.answer_memory(&view, &from);
                match message {
                    Message::AskHoldings => return self.tell_holdings(view, from),
                    Message::Holdings(holdings) => return self.take_holdings(&from, &holdings),
                    Message::AskKeyState { key } => return self.tell_key_state(&view, &from, key),
                    Message::KeyStateIs { key, state } => {
                        return self.take_key_state(&from, key, state);
                    }
                    _ => {}
                }
                let notary = &mut self.notary;
                let admitted = rules::admit(notary, &view.state, &from, message, attached);
                let Admitted { message, refused } = admitted;
                for what in refused {
                    self.note_unproven(&from, what);
                }
                if let Some(message) = message {
                    self.feed(Input::Message { from, message });
                }
            }
            Err(error) => self.refuse(&view, error),
        }
    }

    /// Only Regions with keys are told: a witness learns nothing of any (invariant K2).
    fn tell_holdings(&mut self, view: View, to: Region) {
        let directory = view.state.directory();
        if !directory.is_some_and(|directory| directory.is_data(&to)) {
            return;
        }
        let outbox = self.outbox.clone();
        let runtime = tokio::runtime::Handle::current();
        // It looks at every key.
        self.spawn_blocking(move || {
            let _entered = runtime.enter();
            let message = Message::Holdings(Holdings::of(&view.state));
            outbox.send(&view, &to, &message, &Attachments::default());
            None
        });
    }

    fn take_holdings(&mut self, from: &Region, holdings: &Holdings) {
        let asked = self.holdings_replies.extract_if(.., |(of, _)| of == from);
        for (_, reply) in asked {
            drop(reply.send(Ok(holdings.clone())));
        }
    }

    fn ask_key_state(&mut self, question: KeyStateQuestion) {
        let message = Message::AskKeyState { key: question.key };
        let nothing = Attachments::default();
        self.outbox
            .send(&self.view(), &question.region, &message, &nothing);
        // Those who asked in vain have gone.
        self.key_state_questions
            .retain(|earlier| !earlier.reply.is_closed());
        self.key_state_questions.push(question);
    }

    /// Only members of the key are told (invariant K2).
    fn tell_key_state(&self, view: &View, to: &Region, key: KeyId) {
        let state = &view.state;
        let is_member = state
            .committed(&key)
            .is_some_and(|record| record.is_member(to));
        let (Some(own), Some(region)) = (state.key(&key), state.region()) else {
            return;
        };
        if is_member {
            let state = own.state(region);
            let message = Message::KeyStateIs { key, state };
            self.outbox
                .send(view, to, &message, &Attachments::default());
        }
    }

    fn take_key_state(&mut self, from: &Region, key: KeyId, state: KeyState) {
        let asked = self
            .key_state_questions
            .extract_if(.., |asked| asked.region == *from && asked.key == key);
        for question in asked {
            // Who asked may have stopped waiting.
            let _ = question.reply.send(state);
        }
    }

    /// The peer accepts this leader once it is shown the position that it remembers, so that this
    /// is sent as soon as it is known.
    fn answer_memory(&self, view: &View, peer: &Region) {
        let Some(position) = self.reader.remembered(peer) else {
            return;
        };
        let earlier = Some(position.leadership) != view.state.leadership();
        if self.outbox.note_remembered(peer, position) && earlier {
            self.greet(view, peer);
        }
    }

    /// A Region says what it cannot prove: it is hostile, or this Region lacks what others know.
    fn note_unproven(&mut self, from: &Region, what: Unproven) {
        let from = from.clone();
        self.count_refusal(&ReadError::Unproven { from, what });
    }

    fn count_refusal(&mut self, error: &ReadError) {
        let refused = self.counters.refused.fetch_add(1, Ordering::Relaxed) + 1;
        // 1, 2, 4, 8, ... so that a flood of them cannot flood the log.
        if refused.is_power_of_two() {
            tracing::warn!(%error, refused, "message refused");
        }
        self.refusals.add(error, self.now());
    }

    fn refuse(&mut self, view: &View, error: ReadError) {
        self.count_refusal(&error);
        match error {
            ReadError::SenderRefused(SenderRefused::WrongGeneration { region, theirs, .. }) => {
                self.feed(Input::OtherDirectory {
                    from: region,
                    theirs,
                });
            }
            ReadError::SenderRefused(SenderRefused::Removed { region, .. }) => {
                self.feed(Input::OtherDirectory {
                    from: region,
                    // Older than every directory, so that it is sent the one that it is not in.
                    theirs: 0,
                });
            }
            ReadError::Unconfirmed(peer) => {
                self.answer_memory(view, &peer);
                self.greet(view, &peer);
            }
            ReadError::RolledBack { peer, memory } => self.note_rollback(peer, memory),
            _ => {}
        }
    }

    /// The log judges it: this leader may have been deposed without knowing, and not know what the
    /// peer was told since. From the next applied state on a Region that went back neither speaks,
    /// votes nor serves (invariant A5).
    fn note_rollback(&mut self, peer: Region, memory: RegionPosition) {
        // One question to the log at a time; every message of the peer would ask it.
        if self.noting_rollback.swap(true, Ordering::Relaxed) {
            return;
        }
        let own = self.own.clone();
        let noting = self.noting_rollback.clone();
        let proposal = self.proposal(Command::NoteRollback {
            peer: peer.clone(),
            memory,
        });
        self.tasks.spawn(async move {
            // Found out again with the next message if it is lost.
            if own.propose(proposal).await == Some(Outcome::Applied) {
                tracing::error!(
                    %peer,
                    "a peer remembers what this Region does not: it went back to an earlier state"
                );
            }
            noting.store(false, Ordering::Relaxed);
            None
        });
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

    /// What came with the messages of peers goes into the log with what they led to: their
    /// positions, by which a peer that is set back later is found out, and the proofs.
    fn with_proofs(&mut self, command: Command) -> Command {
        let state = self.view().state;
        let news = self
            .positions
            .iter()
            .filter(|(peer, known)| state.peer_memory(peer) != Some(&known.position));
        let news: Vec<(Region, SignedPosition)> = news
            .map(|(peer, known)| (peer.clone(), known.clone()))
            .collect();
        let positions: PeerPositions = news
            .iter()
            .map(|(peer, known)| (peer.clone(), known.position))
            .collect();
        let mut proofs = self.notary.proofs(&state, &command);
        let signed = |(region, signed)| Proof::Position { region, signed };
        proofs.extend(news.into_iter().map(signed));
        if positions.is_empty() && proofs.is_empty() {
            command
        } else {
            Command::FromPeers {
                positions,
                proofs,
                command: Box::new(command),
            }
        }
    }

    fn spawn_blocking(&mut self, work: impl FnOnce() -> Option<Input> + Send + 'static) {
        let done = blocking(work);
        self.tasks.spawn(async { done.await.unwrap_or_default() });
    }

    fn command(&mut self, command: DriverCommand) {
        if let Some((order, action)) = command.order() {
            let state = self.view().state;
            if let Err(error) = self.notary.take_order(&state, &order, &action) {
                return command.refuse(error.into());
            }
        }
        match command {
            #[cfg(feature = "simulation")]
            DriverCommand::Lie { to, message } => {
                let view = self.view();
                let signing = self.signing.of(&view.state);
                let attached = self.notary.attach(&view.state, &signing, &message);
                let attached = super::lie::vouch(attached, &view.state, &signing, &message);
                self.outbox.send(&view, &to, &message, &attached);
            }
            DriverCommand::AskHoldings { region, reply } => {
                let view = self.view();
                let nothing = Attachments::default();
                self.outbox
                    .send(&view, &region, &Message::AskHoldings, &nothing);
                // Those who asked in vain have gone.
                self.holdings_replies
                    .retain(|(_, reply)| !reply.is_closed());
                self.holdings_replies.push((region, reply));
            }
            DriverCommand::Promote {
                scope,
                force,
                reply,
                ..
            } => {
                let request = self.next_request();
                self.replies.insert(request, reply);
                self.feed(Input::Promote {
                    scope,
                    force,
                    request,
                });
            }
            DriverCommand::Evict {
                region,
                scope,
                reply,
                ..
            } => {
                let request = self.next_request();
                self.replies.insert(request, reply);
                self.feed(Input::Evict {
                    region,
                    scope,
                    request,
                });
            }
            DriverCommand::ChangeDirectory {
                change,
                force,
                losses,
                reply,
                ..
            } => {
                let request = self.next_request();
                self.directory_replies.insert(request, reply);
                self.feed(Input::ChangeDirectory {
                    change,
                    force,
                    losses,
                    request,
                });
            }
        }
    }

    fn next_request(&mut self) -> u64 {
        self.last_request += 1;
        self.last_request
    }

    fn publish_status(&mut self) {
        let now = Instant::now();
        self.is_unpublished = now < self.publish_at;
        if self.is_unpublished {
            return;
        }
        self.publish_at = now + PUBLISH_INTERVAL;
        let status = self.machine.status();
        self.rotations.follow(&self.machine, &status, self.now());
        self.publish.send_replace(Peers::new(
            &status,
            &self.rotations,
            &self.levels,
            &self.alarms,
            &self.refusals,
            &self.counters,
            (self.started, self.started_at),
        ));
    }
}

/// What the machine asks for. Answers that take time come as inputs when their task ends.
impl CarryOut for Session {
    /// A candidate that is to be slow asks for promises later; what has changed meanwhile makes
    /// them void, not wrong.
    fn send(&mut self, to: Region, message: Message) {
        // Lost in any case. In a promotion, every other message is for the Region that is gone.
        if self.outbox.is_down(&to) {
            return;
        }
        let wait = match message {
            Message::Prepare { .. } => self.disturbances.borrow().candidate_slowness(),
            _ => Duration::ZERO,
        };
        let view = self.view();
        let signing = self.signing.of(&view.state);
        let attached = self.notary.attach(&view.state, &signing, &message);
        if wait.is_zero() {
            return self.outbox.send(&view, &to, &message, &attached);
        }
        let applied = self.applied.clone();
        let outbox = self.outbox.clone();
        self.tasks.spawn(async move {
            tokio::time::sleep(wait).await;
            let applied = applied.borrow().clone();
            let view = View {
                state: applied.state.clone(),
                index: applied.index,
            };
            outbox.send(&view, &to, &message, &attached);
            None
        });
    }

    fn propose(&mut self, tag: u64, command: Command) -> Option<Input> {
        let command = self.with_proofs(command);
        let proposal = self.proposal(command);
        let own = self.own.clone();
        let permits = self.proposals.clone();
        self.tasks.spawn(async move {
            // Waited for in the task: the session goes on.
            let _permit = permits.acquire_owned().await;
            Some(match own.propose(proposal).await {
                Some(outcome) => Input::Outcome { tag, outcome },
                // It may be committed all the same (B4).
                None => Input::Lost { tag },
            })
        });
        // The outcome comes with the task's end.
        None
    }

    /// Sealing takes a fraction of a millisecond per material: off the async threads.
    fn send_materials(&mut self, to: Region, offer: Offer) {
        let view = self.view();
        let keyring = self.keyring.clone();
        let outbox = self.outbox.clone();
        let runtime = tokio::runtime::Handle::current();
        self.spawn_blocking(move || {
            // `send` may have to start the task of the peer's queue.
            let _entered = runtime.enter();
            if let Some(delivery) =
                materials::seal(&view.state, &*keyring, &to, offer, &mut OsEntropy)
            {
                let message = Message::Material(delivery);
                outbox.send(&view, &to, &message, &Attachments::default());
            }
            None
        });
    }

    fn request_materials(&mut self, from: Region, wants: Vec<Want>) {
        let view = self.view();
        let offer = self.offers.open(
            from.clone(),
            wants,
            view.state.region_time(),
            &mut OsEntropy,
        );
        let nothing = Attachments::default();
        self.outbox
            .send(&view, &from, &Message::Offer(offer), &nothing);
    }

    fn open_envelopes(&mut self, from: Region, delivery: Delivery) -> Option<Input> {
        let state = self.view().state;
        // Used up from here on, whatever comes of this delivery (rule 14).
        let key = self.offers.take(&from, &delivery, state.region_time());
        let opened = key.and_then(|key| Ok((key, materials::wrapping_key(&*self.keyring)?)));
        match opened {
            Ok((key, domain)) => {
                // Only the installation is late; the material is opened at once
                // (docs/adr/0016-faults.md).
                let wait = self.disturbances.borrow().slowness(&from);
                let opened = blocking(move || open(&state, &key, &domain, from, delivery));
                self.tasks.spawn(async move {
                    let opened = opened.await.ok();
                    tokio::time::sleep(wait).await;
                    opened
                });
            }
            Err(error) => tracing::warn!(%from, %error, "materials of another Region refused"),
        }
        None
    }

    fn report(&mut self, request: u64, results: KeyResults) {
        if let Some(reply) = self.replies.remove(&request) {
            drop(reply.send(Ok(results)));
        }
    }

    fn report_directory(&mut self, request: u64, result: DirectoryResult) {
        if let Some(reply) = self.directory_replies.remove(&request) {
            drop(reply.send(Ok(result)));
        }
    }

    fn alarm(&mut self, alarm: Alarm) {
        tracing::warn!(%alarm, "alarm of the Region protocol");
        self.alarms.add(&alarm, self.now());
    }
}

fn open(
    state: &State,
    key: &ReceiverKey,
    domain: &kms_crypto::DomainKey,
    from: Region,
    delivery: Delivery,
) -> Input {
    let (materials, refused) = materials::open(state, key, domain, &from, delivery, &mut OsEntropy);
    Input::Opened {
        from,
        materials,
        refused,
    }
}
