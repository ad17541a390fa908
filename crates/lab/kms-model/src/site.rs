//! One Region: its replicated state, its log, and the machine that its leader runs. The state is
//! `kms_state::State` and the machine is `kms_region::Machine`, as in the server; the driver around
//! them does here what it does there, in the same order: feed the state, feed the input, carry out
//! what the machine asks for.

use kms_crypto::Envelope;
use kms_region::{
    Alarm, Attachments, CarryOut, Config, Delivery, DirectoryResult, Input, KeyResult, Machine,
    Message, Notary, Offer, Order, OrderAuthority, Output, SealedMaterial, Sender, SenderRefused,
    Want, check_sender, endorsed,
};
use kms_state::{
    Command, InstallMaterial, Lifecycle, NewMaterial, OperatorKey, Origin, Outcome, PeerPositions,
    Proposal, RegionRole, SignedOrder, State, encode, invariants,
};
use kms_types::{KeyId, MaterialId, ProposalId, Region, Timestamp};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use crate::{
    Call, Carrier, Claim, SentMessage, call,
    event::{self, Event},
    fingerprint::Fingerprint,
    names,
    seeded::Bent,
    sent_message::{self, Stamp},
};

/// When every scenario begins, in the driver's time and in Region time.
pub(crate) const START: Timestamp = Timestamp::from_millis(1_000_000);
/// Long enough for repeats, pulls and requests, too short for anything that gives up.
const SHORT_MS: u64 = 1_000;
/// Longer than every timer.
const LONG_MS: u64 = 1_000_000;

/// The machine's timers: any order of their ends can be had by letting time pass in one Region and
/// not in another.
fn config() -> Config {
    Config {
        resend_ms: 10,
        resend_most_ms: 10,
        pull_ms: 500,
        // No other order of events comes of a longer wait.
        quiet_pull_ms: 0,
        // Nor of a hint that is repeated: it brings on a pull, which time does as well.
        hint_ms: u64::MAX,
        install_ms: 10,
        staged_ms: 100_000,
        majority_ms: 100_000,
        silence_ms: 100_000,
        handoff_ms: 100_000,
        reclaim_ms: 100_000,
        alarm_ms: u64::MAX,
        leave_ms: 100,
    }
}

/// When an entry of the log is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Log {
    /// At once: the leader answers nothing else meanwhile.
    Immediate,
    /// By a step of its own, so that messages, time and crashes come between proposal and outcome.
    Slow,
}

/// How much time passes for a Region's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Pause {
    /// Everything unanswered is repeated, peers are pulled from.
    Short,
    /// Everything that waits gives up: promotions, handoffs, staged material.
    Long,
}

/// What can happen to one Region.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Step {
    /// A message arrives; by its fingerprint.
    Receive(u64),
    /// A call of the API.
    Call(Call),
    /// An operator promotes this Region.
    Promote,
    /// An operator promotes this Region, with or without a majority (rule 9).
    PromoteUnsafely,
    /// An operator evicts a member from the key.
    Evict(Region),
    /// An operator removes a Region from the deployment.
    Remove(Region),
    /// An operator lets a Region in that was removed, as a new incarnation.
    Add(Region),
    /// An operator lets a lost Region go on as a new incarnation.
    Renew(Region),
    /// Time passes for the leader.
    Pass(Pause),
    /// Region time moves on by a deletion window.
    Window,
    /// The oldest entry of a slow log is applied.
    Apply,
    /// The leader dies; its successor knows the state, and the log is applied by and by.
    Crash,
    /// The leader dies with every entry that is not applied.
    CrashWithLog,
    /// A thief who has the Region's keys says something to another one.
    Lie {
        /// Who is told.
        to: Region,
        /// What.
        claim: Claim,
        /// How.
        carrier: Carrier,
    },
}

/// Where somebody may lie, no operator commands.
#[derive(Debug)]
struct NoOperators;

impl OrderAuthority for NoOperators {
    fn read(&self, _: &SignedOrder, _: Option<&kms_state::TrustRoot>) -> Option<Order> {
        None
    }

    fn signer(&self, _: &SignedOrder) -> Option<OperatorKey> {
        None
    }
}

#[derive(Debug, Clone)]
struct Entry {
    /// The machine that waits for the outcome, if it is still there.
    tag: Option<u64>,
    command: Command,
}

/// One Region.
#[derive(Debug, Clone)]
pub struct Site {
    /// Its name.
    pub region: Region,
    /// What its log has led to.
    pub state: State,
    machine: Machine,
    /// Judges what the machine is told, where somebody may lie.
    notary: Option<Notary>,
    log: VecDeque<Entry>,
    kind: Log,
    /// The driver's time.
    now: Timestamp,
    /// Names proposals; never part of the fingerprint.
    proposals: u64,
    /// It was restored: its messages name an incarnation that is not the one of the directory.
    stranger: bool,
}

/// What a step led to.
#[derive(Debug, Clone)]
pub struct Stepped {
    /// The Region afterwards.
    pub site: Site,
    /// What it sent.
    pub messages: Vec<SentMessage>,
    /// What happened in its log.
    pub events: Vec<Event>,
    /// True when the step was refused before it reached the log or the machine.
    pub refused: bool,
}

impl Site {
    /// A Region whose state is empty.
    pub fn new(region: Region, kind: Log) -> Self {
        let machine = Machine::new(region.clone(), START, config());
        let mut state = State::new();
        state.follow(&Bent);
        Self {
            region,
            state,
            machine,
            notary: None,
            log: VecDeque::new(),
            kind,
            now: START,
            proposals: 0,
            stranger: false,
        }
    }

    /// The same state under a new leader, at the start of time.
    pub fn restarted(&self) -> Self {
        let machine = Machine::new(self.region.clone(), START, config());
        Self {
            machine,
            now: START,
            log: VecDeque::new(),
            ..self.clone()
        }
    }

    /// The same Region with another kind of log.
    pub fn with_log(self, kind: Log) -> Self {
        Self { kind, ..self }
    }

    /// The same Region, which believes what is proven.
    pub(crate) fn with_notary(self) -> Self {
        let notary = Some(Notary::new(Arc::new(NoOperators)));
        Self { notary, ..self }
    }

    /// The same Region, restored: a stranger to the others' directory.
    pub fn restored(&self) -> Self {
        Self {
            stranger: true,
            ..self.clone()
        }
    }

    /// The same Region as a new incarnation, which goes on from what it was here (ADR 0035).
    pub(crate) fn renewed(&self, mut state: State) -> Self {
        state.follow(&Bent);
        Self {
            state,
            ..self.restarted()
        }
    }

    /// Takes one step. `sent` is the message of [`Step::Receive`].
    pub fn step(&self, step: &Step, sent: Option<&SentMessage>) -> Stepped {
        let mut stepped = Stepped {
            site: self.clone(),
            messages: Vec::new(),
            events: Vec::new(),
            refused: false,
        };
        stepped.take(step, sent);
        stepped
    }

    /// Applies one entry outside of any scenario.
    pub fn found(&mut self, command: Command) {
        let mut stepped = Stepped {
            site: self.clone(),
            messages: Vec::new(),
            events: Vec::new(),
            refused: false,
        };
        stepped.apply(command);
        *self = stepped.site;
    }

    /// True when the Region may hold material.
    pub fn is_data(&self) -> bool {
        let directory = self.state.directory();
        directory
            .and_then(|d| d.voters.get(&self.region))
            .is_some_and(|v| v.role == RegionRole::Data)
    }

    /// True when the Region holds this material of the key.
    pub fn holds(&self, material: &MaterialId) -> bool {
        invariants::holds_material(&self.state, &names::key_id(), material)
    }

    /// True when entries wait to be applied.
    pub fn has_backlog(&self) -> bool {
        !self.log.is_empty()
    }

    /// A hash of the replicated state: the key, its register, Region time.
    pub fn replicated(&self) -> u64 {
        let mut hash = Fingerprint::default();
        hash.add(&(self.shared(), self.directory()));
        hash.value()
    }

    /// What the Region has promised, accepted and adopted about directories.
    fn directory(&self) -> Vec<u8> {
        let state = &self.state;
        let next = (state.next_directory_promise(), state.next_directory());
        encode(&(
            state.incarnation(),
            state.directory(),
            next,
            state.is_survey_open(),
            state.has_vote(),
        ))
    }

    fn shared(&self) -> (Vec<u8>, Vec<u8>, u64) {
        let key = self
            .state
            .key(&names::key_id())
            .map(|k| encode(&**k))
            .unwrap_or_default();
        let register = self
            .state
            .register(&names::key_id())
            .map(|r| encode(&**r))
            .unwrap_or_default();
        (key, register, self.state.region_time().as_millis())
    }

    /// A hash of all that the future depends on: the replicated state, the log, and the leader's
    /// memory.
    pub fn fingerprint(&self) -> u64 {
        use std::fmt::Write;
        let mut hash = Fingerprint::default();
        hash.add(&(
            self.region.as_str(),
            self.shared(),
            self.directory(),
            self.now.as_millis(),
            self.stranger,
        ));
        for entry in &self.log {
            // Tags are names: what matters is whether somebody waits for the outcome.
            hash.add(&(entry.tag.is_some(), encode(&entry.command)));
        }
        let written = self
            .machine
            .write_memory(&mut hash)
            .and_then(|()| hash.write_str("."));
        if let Some(notary) = &self.notary {
            hash.add(&encode(&self.state.evidence_of(&names::key_id())));
            notary
                .write_memory(&mut hash)
                .expect("a hash takes every text");
        }
        written.expect("a hash takes every text");
        hash.value()
    }
}

impl Stepped {
    fn take(&mut self, step: &Step, sent: Option<&SentMessage>) {
        match step {
            Step::Receive(_) => {
                let sent = sent.expect("a message is received").clone();
                self.receive(sent);
            }
            Step::Call(call) => match call.command(&self.site.state, &self.site.region) {
                Some(command) => self.enter(None, command),
                None => self.refused = true,
            },
            Step::Promote => self.input(call::promote(kms_region::Force::Safe)),
            Step::PromoteUnsafely => self.input(call::promote(kms_region::Force::Unsafe)),
            Step::Evict(region) => self.input(call::evict(region)),
            Step::Remove(region) => self.input(call::remove(region)),
            Step::Add(region) => self.input(call::add(region)),
            Step::Renew(region) => self.input(call::renew(region)),
            Step::Pass(pause) => self.pass(*pause),
            Step::Window => {
                let now = self
                    .site
                    .state
                    .region_time()
                    .plus_days(call::WINDOW_DAYS.into());
                self.apply(Command::Tick { now });
                // The machine looks at deadlines at intervals of its own time (`leave_ms`).
                self.pass(Pause::Short);
            }
            Step::Lie { to, claim, carrier } => self.lie(to, *claim, *carrier),
            Step::Apply => self.apply_oldest(),
            Step::Crash => self.restart(),
            Step::CrashWithLog => {
                // No other node of the Region had them.
                self.site.log.clear();
                self.restart();
            }
        }
    }

    /// As the driver's reader, once signature and position are proven.
    fn receive(&mut self, sent: SentMessage) {
        let SentMessage {
            from,
            message,
            attached,
            stamp: Stamp {
                incarnation,
                generation,
            },
            ..
        } = sent;
        match check_sender(
            &self.site.state,
            Sender {
                region: &from,
                incarnation,
                generation,
            },
            &message,
        ) {
            Ok(()) => {
                if let Some(message) = self.admit(&from, message, attached) {
                    self.input(Input::Message { from, message });
                }
            }
            // As the driver: the two have to come to go by the same directory (rule 12).
            Err(SenderRefused::WrongGeneration { .. } | SenderRefused::Removed { .. }) => {
                self.input(Input::OtherDirectory {
                    from,
                    theirs: generation,
                });
            }
            Err(_) => {}
        }
    }

    /// What is left of a message without what nothing proves.
    fn admit(&mut self, from: &Region, message: Message, attached: Attachments) -> Option<Message> {
        match &mut self.site.notary {
            Some(notary) => {
                let state = &self.site.state;
                notary.admit(state, from, message, attached).message
            }
            None => Some(message),
        }
    }

    /// Records for which not enough Regions stood when they came.
    fn learn_what_is_proven(&mut self) {
        let notary = self.site.notary.as_mut();
        let proven = notary.map(|notary| notary.proven_since(&self.site.state));
        for (from, record) in proven.into_iter().flatten() {
            let message = Message::Learn {
                records: vec![record],
            };
            self.input(Input::Message { from, message });
        }
    }

    /// With every signature that the Region's key can make.
    fn lie(&mut self, to: &Region, claim: Claim, carrier: Carrier) {
        let own = self.site.region.clone();
        let committed = self.site.state.committed(&names::key_id());
        let record = committed.and_then(|committed| claim.record(committed, &own, to));
        let Some(record) = record else {
            self.refused = true;
            return;
        };
        let signing = names::signing_key(&own);
        let message = carrier.message(record.clone());
        let mut attached = match &mut self.site.notary {
            Some(notary) => notary.attach(&self.site.state, signing, &message),
            None => Attachments::default(),
        };
        attached
            .evidence
            .extend(endorsed(&self.site.state, signing, &record));
        attached.bases.push(record);
        self.post(to.clone(), message, attached);
    }

    fn pass(&mut self, pause: Pause) {
        let ms = match pause {
            Pause::Short => SHORT_MS,
            Pause::Long => LONG_MS,
        };
        self.site.now = self.site.now.plus_millis(ms);
        self.input(Input::Tick);
        self.learn_what_is_proven();
    }

    fn restart(&mut self) {
        self.site.machine = Machine::new(self.site.region.clone(), self.site.now, config());
        if self.site.notary.is_some() {
            self.site = self.site.clone().with_notary();
        }
        for entry in &mut self.site.log {
            // The next leader does not know what they were proposed for (failure case 12).
            entry.tag = None;
        }
        self.input(Input::Tick);
    }

    /// The driver's loop: the newest state first, then the input, then whatever the machine asks
    /// for.
    fn input(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let state = Box::new(self.site.state.clone());
            self.site
                .machine
                .handle(Input::Applied(state), self.site.now);
            self.site.machine.handle(input, self.site.now);
            let outputs: Vec<Output> =
                std::iter::from_fn(|| self.site.machine.poll_output()).collect();
            for output in outputs {
                inputs.extend(output.carry_out(self));
            }
        }
    }

    fn seal(&self, offer: Offer) -> Delivery {
        let key = self.site.state.key(&names::key_id());
        let seal = |want: Want| {
            let sealed = key
                .and_then(|k| k.held.get(&want.material))
                .map(|w| w.sealed.clone());
            let sealed = sealed.expect("the machine hands out what is held");
            SealedMaterial {
                want,
                envelope: Envelope {
                    encapsulated: Vec::new(),
                    sealed,
                },
            }
        };
        let materials = offer.wants.into_iter().map(seal).collect();
        Delivery {
            receiver: offer.receiver,
            expires_at: offer.expires_at,
            materials,
        }
    }

    /// Puts an entry into the log.
    fn enter(&mut self, tag: Option<u64>, command: Command) {
        match self.site.kind {
            Log::Slow => self.site.log.push_back(Entry { tag, command }),
            Log::Immediate => {
                self.apply(command);
                // The machine sees the new state at once, as it does from the driver.
                self.input(Input::Tick);
            }
        }
    }

    fn apply_oldest(&mut self) {
        let Some(entry) = self.site.log.pop_front() else {
            return;
        };
        let outcome = self.apply(entry.command);
        match entry.tag {
            Some(tag) => self.input(Input::Outcome { tag, outcome }),
            None => self.input(Input::Tick),
        }
    }

    /// Log indexes count the changes of the register only: nothing but their order matters to the
    /// protocol.
    fn apply(&mut self, command: Command) -> Outcome {
        let site = &mut self.site;
        site.proposals += 1;
        let id = ProposalId::from_random(u128::from(site.proposals).to_be_bytes());
        let index = site.state.register_sequence() + 1;
        let origin = Origin::Service { node: 1 };
        let proposal = Proposal {
            id,
            origin,
            expect: None,
            command,
        };
        let before = site.state.clone();
        let outcome = site.state.apply(index, &proposal);
        let command = match &proposal.command {
            Command::FromPeers { command, .. } => command,
            command => command,
        };
        self.events
            .extend(event::events(&before, &site.state, command));
        outcome
    }

    /// A command of the machine, with what proves it.
    fn with_proofs(&mut self, command: Command) -> Command {
        let notary = self.site.notary.as_mut();
        let proofs = notary.map(|notary| notary.proofs(&self.site.state, &command));
        match proofs {
            Some(proofs) if !proofs.is_empty() => Command::FromPeers {
                positions: PeerPositions::new(),
                proofs,
                command: Box::new(command),
            },
            _ => command,
        }
    }

    fn post(&mut self, to: Region, message: Message, attached: Attachments) {
        let state = &self.site.state;
        let incarnation = state.incarnation();
        let directory = state.directory();
        let generation = directory.map_or(0, |directory| directory.generation);
        let named = incarnation.expect("who speaks is bootstrapped");
        let strange = names::rebuilt_incarnation(&self.site.region);
        let incarnation = if self.site.stranger { strange } else { named };
        let stamp = Stamp {
            incarnation,
            generation,
        };
        self.messages.push(SentMessage::new(
            self.site.region.clone(),
            to,
            message,
            attached,
            stamp,
        ));
    }
}

/// The driver's part, without signatures and threads.
impl CarryOut for Stepped {
    fn send(&mut self, to: Region, message: Message) {
        // An answer without news only moves what operators see; as good as lost.
        let idle = matches!(&message, Message::Records { since, cursor, records, .. }
            if records.is_empty() && since == cursor);
        if idle {
            return;
        }
        let signing = names::signing_key(&self.site.region);
        let notary = self.site.notary.as_mut();
        let attached = notary.map(|notary| notary.attach(&self.site.state, signing, &message));
        self.post(to, message, attached.unwrap_or_default());
    }

    fn propose(&mut self, tag: u64, command: Command) -> Option<Input> {
        let command = self.with_proofs(command);
        match self.site.kind {
            Log::Immediate => {
                let outcome = self.apply(command);
                Some(Input::Outcome { tag, outcome })
            }
            Log::Slow => {
                self.enter(Some(tag), command);
                None
            }
        }
    }

    fn send_materials(&mut self, to: Region, offer: Offer) {
        let delivery = self.seal(offer);
        self.send(to, Message::Material(delivery));
    }

    fn request_materials(&mut self, from: Region, wants: Vec<Want>) {
        let offer = Offer {
            receiver: sent_message::receiver(),
            expires_at: START,
            wants,
        };
        self.send(from, Message::Offer(offer));
    }

    fn open_envelopes(&mut self, from: Region, delivery: Delivery) -> Option<Input> {
        Some(open(from, delivery))
    }

    // What only operators see is not part of a state.
    fn report(&mut self, _: u64, _: BTreeMap<KeyId, KeyResult>) {}

    fn report_directory(&mut self, _: u64, _: DirectoryResult) {}

    fn alarm(&mut self, _: Alarm) {}
}

/// A lax stand-in for the driver's opening of envelopes, which compares bytes with commitments
/// itself: here wrong bytes get as far as the log entry, and the register must refuse them (failure
/// case 22).
fn open(from: Region, delivery: Delivery) -> Input {
    let open = |SealedMaterial { want, envelope }: SealedMaterial| {
        let n = envelope.sealed.first().copied().unwrap_or_default();
        let NewMaterial {
            commitment,
            wrapped,
            ..
        } = names::material(n);
        let material = NewMaterial {
            id: want.material,
            commitment,
            public_key: None,
            wrapped,
        };
        InstallMaterial {
            key: want.key,
            material,
            version: want.version,
        }
    };
    let materials = delivery.materials.into_iter().map(open).collect();
    Input::Opened {
        from,
        materials,
        refused: Vec::new(),
    }
}

/// True when the Region would seal now, and with which material. Disabled keys count: they may be
/// enabled at any time. A Region that was removed serves nothing.
pub(crate) fn seals_with(site: &Site) -> Option<MaterialId> {
    let key = site
        .state
        .key(&names::key_id())
        .filter(|_| !site.state.is_excluded())?;
    let multi = key.multi_region.as_ref()?;
    let active = matches!(
        multi.members.get(&site.region),
        Some(kms_state::Membership::Active)
    );
    let alive = matches!(key.lifecycle, Lifecycle::Enabled | Lifecycle::Disabled);
    key.current
        .filter(|current| active && alive && key.held.contains_key(current))
}
