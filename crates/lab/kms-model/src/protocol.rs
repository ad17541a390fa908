//! The deployment as a model of stateright's: which events are possible in a state, and what each
//! leads to.

use kms_region::Message;
use kms_state::Directory;
use kms_types::Region;
use stateright::{Model, Property};
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use crate::{
    Action, Book, Bug, Call, Carrier, Claim, Cost, Goal, Log, Pause, Rule, Scenario, SentMessage,
    Site, Step, View, World,
    converge::{Votes, converges},
    deployment,
    event::Event,
    fingerprint,
    history::{self, History},
    judge::judge,
    names::{self, region},
    seeded,
};

/// A scenario, ready to be explored.
#[derive(Debug)]
pub struct Protocol {
    /// The scenario.
    pub scenario: Scenario,
    /// The bug that is built into the machines and registers.
    pub bug: Option<Bug>,
    book: Mutex<Book>,
    first: World,
    regions: Vec<Region>,
    stopped: AtomicBool,
    /// Whether Regions and messages come to a good end, by their fingerprint.
    endings: Mutex<HashMap<u64, bool>>,
    found: Mutex<BTreeSet<&'static str>>,
}

impl Protocol {
    /// Builds the deployment of a scenario.
    pub fn new(scenario: Scenario, bug: Option<Bug>) -> Self {
        let sites = deployment::settled(&scenario);
        let records = sites
            .iter()
            .filter_map(|site| site.state.committed(&crate::names::key_id()).cloned());
        let regions: Vec<Region> = scenario.voters.iter().map(|name| region(name)).collect();
        let history = History::new(regions.clone(), records);
        let mut book = Book::default();
        let first = World {
            history: book.enter_history(history),
            sites: sites
                .into_iter()
                .map(|site| book.enter_site(site))
                .collect(),
            lost: scenario
                .voters
                .iter()
                .enumerate()
                .filter(|(_, name)| scenario.gone.contains(name))
                .fold(0, |lost, (place, _)| lost | 1 << place),
            restored: 0,
            rebuilt: 0,
            messages: Vec::new(),
            spent: crate::Budget::default(),
            broken: crate::Rules::default(),
        };
        Self {
            scenario,
            bug,
            book: Mutex::new(book),
            first,
            regions,
            stopped: AtomicBool::new(false),
            endings: Mutex::default(),
            found: Mutex::default(),
        }
    }

    pub(crate) fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock().expect("no thread panics with the book")
    }

    /// The parts of a state.
    pub fn view<'a>(&'a self, world: &'a World) -> View<'a> {
        let book = self.book();
        let sites = world.sites.iter().map(|site| book.site(*site)).collect();
        View {
            scenario: &self.scenario,
            world,
            sites,
            history: book.history(world.history),
        }
    }

    /// How many different Regions, messages, histories and steps were met.
    pub fn sizes(&self) -> [usize; 4] {
        self.book().sizes()
    }

    /// Ends the exploration, when `true`: no state leads anywhere any more. Paths can be rebuilt
    /// after `false`.
    pub fn stop(&self, stopped: bool) {
        self.stopped.store(stopped, Ordering::Relaxed);
    }

    /// True while the exploration is ended.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// True the first time that `what` is asked for and `happens`. stateright keeps the last
    /// example of a property, and goes on asking; the first one is the shortest.
    pub(crate) fn is_first(&self, what: &'static str, happens: impl FnOnce() -> bool) -> bool {
        let mut found = self.found.lock().expect("no thread panics with the list");
        let first = !found.contains(what) && happens();
        if first {
            found.insert(what);
        }
        first
    }

    fn place(&self, at: &Region) -> Option<usize> {
        self.regions.iter().position(|region| region == at)
    }

    fn may(&self, world: &World, cost: Cost) -> bool {
        world.spent.times(cost) < self.scenario.budget.times(cost)
    }

    fn message_actions(&self, book: &mut Book, world: &World, actions: &mut Vec<Action>) {
        for fingerprint in &world.messages {
            let sent = book.message(*fingerprint);
            let Some(place) = self.place(&sent.to) else {
                continue;
            };
            if self.may(world, Cost::Corrupt) && matches!(sent.message, Message::Material(_)) {
                actions.push(Action::Corrupt(*fingerprint));
            }
            // Idle messages stay under way: they may matter later, and are as good as lost until
            // then.
            if !book
                .step(world.sites[place], &Step::Receive(*fingerprint))
                .idle
            {
                actions.push(Action::Deliver(*fingerprint));
                if self.may(world, Cost::Repeat) {
                    actions.push(Action::Repeat(*fingerprint));
                }
            }
        }
    }

    fn site_actions(
        &self,
        book: &mut Book,
        world: &World,
        place: usize,
        actions: &mut Vec<Action>,
    ) {
        let scenario = &self.scenario;
        let name = scenario.voters[place];
        let among = |names: &[&str]| names.contains(&name);
        let mut steps = Vec::new();
        let site = book.site(world.sites[place]);
        if site.has_backlog() {
            steps.push(Step::Apply);
        }
        // Faults, operators who promote, and time.
        if among(scenario.crashing) {
            steps.push(Step::Crash);
            steps.extend(
                (scenario.log == Log::Slow && site.has_backlog()).then_some(Step::CrashWithLog),
            );
        }
        if among(scenario.promoting) {
            steps.extend([Step::Promote, Step::PromoteUnsafely]);
        }
        if among(scenario.waiting) {
            steps.extend([Step::Pass(Pause::Short), Step::Pass(Pause::Long)]);
        }
        if among(scenario.calling) {
            // The key begins with material 1, and every rotation draws another one.
            let n = 2 + world.spent.times(Cost::Rotate);
            let imported = !scenario.importing.is_empty();
            steps.push(Step::Call(if imported {
                Call::RotateImported
            } else {
                Call::Rotate { n }
            }));
            steps.extend(
                scenario
                    .joining
                    .iter()
                    .map(|to| Step::Call(Call::Replicate { to: region(to) })),
            );
            steps.extend(
                scenario
                    .successors
                    .iter()
                    .map(|to| Step::Call(Call::UpdatePrimary { to: region(to) })),
            );
            steps.extend(
                scenario
                    .evicted
                    .iter()
                    .map(|member| Step::Evict(region(member))),
            );
            steps.push(Step::Call(Call::CancelDeletion));
        }
        if among(scenario.importing) {
            steps.push(Step::Call(Call::Import { n: 2 }));
        }
        if among(scenario.deleting) {
            steps.push(Step::Call(Call::ScheduleDeletion));
        }
        steps.extend(among(scenario.aging).then_some(Step::Window));
        if among(scenario.changing) {
            // Who was removed comes back as a new incarnation; nobody else does.
            let removed = site
                .state
                .directory()
                .is_some_and(|directory| !directory.removed.is_empty());
            let change = if removed { Step::Add } else { Step::Remove };
            let changed = scenario.removing.iter().filter(|changed| **changed != name);
            steps.extend(changed.map(|changed| change(region(changed))));
            let renewed = scenario.renewing.iter().filter(|_| !removed);
            steps.extend(renewed.map(|renewed| Step::Renew(region(renewed))));
        }
        if scenario.liar == Some(name) {
            steps.extend(self.lies(&site));
        }
        for step in steps {
            let action = Action::At(place, step.clone());
            let affordable = action.cost().is_none_or(|cost| self.may(world, cost));
            // A step that changes nothing leads to the state that is there.
            if affordable && !book.step(world.sites[place], &step).idle {
                actions.push(action);
            }
        }
        if among(scenario.losable) && self.may(world, Cost::Loss) {
            actions.push(Action::Lose(place));
        }
        if among(scenario.restored) && self.may(world, Cost::Restore) {
            actions.push(Action::Restore(place));
        }
    }

    /// Everything that a thief can say in the name of this Region.
    fn lies(&self, site: &Site) -> Vec<Step> {
        let Some(committed) = site.state.committed(&names::key_id()) else {
            return Vec::new();
        };
        let own = &site.region;
        let others = self.regions.iter().filter(|to| *to != own);
        let claims = others.flat_map(|to| {
            let claims = Claim::ALL.into_iter();
            claims
                .filter(move |claim| !claim.is_own_business(committed, own, to))
                .map(move |claim| (to, claim))
        });
        let said = claims.flat_map(|(to, claim)| {
            Carrier::ALL.map(|carrier| Step::Lie {
                to: to.clone(),
                claim,
                carrier,
            })
        });
        said.collect()
    }

    fn take_step(&self, book: &mut Book, world: &mut World, place: usize, step: &Step) {
        let consequence = book.step(world.sites[place], step);
        // A rebuilt Region has forgotten how it voted: its new votes count apart.
        let bit = if world.rebuilt & (1 << place) == 0 {
            place
        } else {
            place + history::REBUILT
        };
        world.history = book.note(world.history, bit, world.sites[place], step, &consequence);
        world.sites[place] = consequence.site;
        // What a Region sends that nobody accepts is as good as lost.
        if world.is_accepted(place, &self.scenario) {
            for sent in &consequence.messages {
                match self.hurries(book, world, sent) {
                    Some(to) => self.take_step(book, world, to, &Step::Receive(sent.fingerprint)),
                    None => self.post(world, sent),
                }
            }
        }
    }

    /// Some messages arrive at once, if they arrive, because to wait gives them no other effect
    /// worth telling apart:
    ///
    /// * A hint makes its receiver pull, and that pull may be late or lost.
    /// * An offer that is granted is answered with the same material at any time, and the answer
    ///   may be late or lost.
    /// * A pull that is answered without news, and an answer without news, move a cursor. The pull
    ///   that finds the news is the next one.
    fn hurries(&self, book: &mut Book, world: &World, sent: &SentMessage) -> Option<usize> {
        let place = self
            .place(&sent.to)
            .filter(|place| world.is_accepted(*place, &self.scenario))?;
        let hurries = match sent.message {
            Message::DigestHint { .. } => !self.is_deaf(&sent.to),
            Message::Offer(_) => {
                let granted = book.step(world.sites[place], &Step::Receive(sent.fingerprint));
                granted
                    .messages
                    .iter()
                    .any(|answer| matches!(answer.message, Message::Material(_)))
            }
            Message::DigestPull { .. } => {
                let pulled = book.step(world.sites[place], &Step::Receive(sent.fingerprint));
                let quiet = |answer: &Arc<SentMessage>| {
                    self.place(&answer.to)
                        .is_some_and(|asker| self.moves_cursor_only(book, world, asker, answer))
                };
                pulled.site == world.sites[place] && pulled.messages.iter().all(quiet)
            }
            Message::Records { .. } => self.moves_cursor_only(book, world, place, sent),
            Message::DirectoryPrepare { .. }
            | Message::DirectoryPromise { .. }
            | Message::DirectoryAccept { .. }
            | Message::DirectoryAccepted { .. }
            | Message::DirectoryAsk
            | Message::DirectoryLearn { .. }
            | Message::Survey { .. }
            | Message::SurveyPage { .. } => {
                self.scenario.prompt_directory && !self.is_deaf(&sent.to)
            }
            _ => false,
        };
        hurries.then_some(place)
    }

    fn is_deaf(&self, to: &Region) -> bool {
        self.place(to)
            .is_some_and(|place| self.scenario.deaf.contains(&self.scenario.voters[place]))
    }

    fn moves_cursor_only(
        &self,
        book: &mut Book,
        world: &World,
        place: usize,
        sent: &SentMessage,
    ) -> bool {
        if !matches!(sent.message, Message::Records { .. }) {
            return false;
        }
        let learned = book.step(world.sites[place], &Step::Receive(sent.fingerprint));
        learned.messages.is_empty()
            && learned.events.is_empty()
            // A record that waits in a slow log is news as well.
            && book.site(learned.site).has_backlog() == book.site(world.sites[place]).has_backlog()
    }

    fn post(&self, world: &mut World, sent: &Arc<SentMessage>) {
        let accepted = self
            .place(&sent.to)
            .is_some_and(|place| world.is_accepted(place, &self.scenario));
        let is_unasked = match &sent.message {
            // A tombstone is also sent in response to a request.
            Message::Learn { records } => records.iter().all(|record| !record.is_destroyed()),
            other => matches!(other, Message::DigestHint { .. }),
        };
        let deaf = is_unasked && self.is_deaf(&sent.to);
        // A message that is under way already stays one: `Repeat` delivers it twice.
        if accepted
            && !deaf
            && let Err(at) = world.messages.binary_search(&sent.fingerprint)
        {
            world.messages.insert(at, sent.fingerprint);
        }
    }

    /// Messages that teach their receiver nothing any more are lost. What says nothing new now will
    /// not do so later either, for these kinds: they tell what is committed, or answer a question
    /// that has its answer. It merges states that differ in nothing but such messages.
    fn lose_stale(&self, book: &mut Book, world: &mut World) {
        let messages = std::mem::take(&mut world.messages);
        let fresh = messages.into_iter().filter(|fingerprint| {
            let sent = book.message(*fingerprint);
            let answer = matches!(
                sent.message,
                Message::DigestHint { .. }
                    | Message::Records { .. }
                    | Message::Learn { .. }
                    | Message::Accepted { .. }
                    | Message::Promise { .. }
                    | Message::DirectoryLearn { .. }
                    | Message::DirectoryPromise { .. }
                    | Message::DirectoryAccepted { .. }
                    | Message::SurveyPage { .. }
            );
            let place = self.place(&sent.to).expect("messages go to voters");
            !answer
                || !book
                    .step(world.sites[place], &Step::Receive(*fingerprint))
                    .idle
        });
        world.messages = fresh.collect();
    }

    /// The Region is gone, or back at an earlier state: what is on its way to it does not arrive.
    fn forget_messages(&self, book: &Book, world: &mut World, place: usize) {
        world
            .messages
            .retain(|sent| self.place(&book.message(*sent).to) != Some(place));
    }

    fn corrupt(&self, book: &mut Book, world: &mut World, fingerprint: u64) {
        let mut sent = (*book.message(fingerprint)).clone();
        if let Message::Material(delivery) = &mut sent.message {
            for sealed in &mut delivery.materials {
                // The bytes of no material that a scenario draws.
                sealed.envelope.sealed = vec![0xee; 32];
            }
        }
        let sent = book.enter_message(SentMessage::new(
            sent.from,
            sent.to,
            sent.message,
            sent.attached,
            sent.stamp,
        ));
        world.messages.retain(|other| *other != fingerprint);
        self.post(world, &sent);
    }

    /// The directory that a lost Region is let in with, as far as anybody alive knows one.
    fn invitation(&self, book: &Book, world: &World, place: usize) -> Option<Directory> {
        let region = &self.regions[place];
        let new = names::rebuilt_incarnation(region);
        let lets_in = |directory: &Directory| {
            directory
                .voters
                .get(region)
                .is_some_and(|v| v.incarnation == new)
        };
        let alive = (0..world.sites.len()).filter(|other| world.is_alive(*other));
        let known = alive.flat_map(|other| {
            let state = &book.site(world.sites[other]).state;
            let next = state.next_directory().map(|next| next.directory.clone());
            state
                .directory()
                .cloned()
                .into_iter()
                .chain(next)
                .collect::<Vec<_>>()
        });
        known
            .filter(lets_in)
            // Some may still go by one in which the Region had not left yet.
            .max_by_key(|directory| directory.generation)
    }

    fn found(&self, book: &mut Book, world: &mut World, place: usize) {
        let Some(directory) = self.invitation(book, world, place) else {
            return;
        };
        let began = [Event::AcceptedDirectory(Box::new(directory.clone()))];
        world.lost &= !(1 << place);
        world.rebuilt |= 1 << place;
        let renewed = self
            .scenario
            .renewing
            .contains(&self.scenario.voters[place]);
        let site = match renewed {
            // Its backup is of the moment at which the scenario begins.
            true => deployment::renewed(&book.site(self.first.sites[place]), directory),
            false => deployment::rebuilt(&self.regions[place], directory),
        };
        world.sites[place] = book.enter_site(site);
        let mut history = (*book.history(world.history)).clone();
        history.note(place + history::REBUILT, &began);
        world.history = book.enter_history(history);
        // Its first leader begins to read.
        self.take_step(book, world, place, &Step::Crash);
    }

    fn keeps(&self, rule: Rule, world: &World) -> bool {
        !world.broken.has(rule) || !self.is_first(rule.name(), || true)
    }

    /// Worked out once for the same Regions and messages, whatever led to them.
    fn ends_well(&self, sites: &[u64], messages: &[u64], votes: Votes) -> bool {
        let ending = fingerprint(&(sites, messages, votes));
        let known = self
            .endings
            .lock()
            .expect("no thread panics with the endings")
            .get(&ending)
            .copied();
        known.unwrap_or_else(|| {
            let book = self.book();
            let sites: Vec<_> = sites.iter().map(|site| book.site(*site)).collect();
            let messages: Vec<_> = messages.iter().map(|sent| book.message(*sent)).collect();
            // To follow a state to its end takes long, and other threads need the book meanwhile.
            drop(book);
            let well = seeded::with(self.bug, || converges(&sites, &messages, votes));
            self.endings
                .lock()
                .expect("no thread panics with the endings")
                .insert(ending, well);
            well
        })
    }

    /// The second half of C7, for a sample of the states.
    fn converges(&self, world: &World) -> bool {
        // To follow one state costs as much as to explore many.
        if self.is_stopped() || !fingerprint(world).is_multiple_of(self.scenario.followed) {
            return true;
        }
        let forgotten = self.scenario.restored_are_accepted && world.restored != 0;
        let votes = if forgotten {
            Votes::Forgotten
        } else {
            Votes::Kept
        };
        let accepted =
            (0..world.sites.len()).filter(|place| world.is_accepted(*place, &self.scenario));
        let accepted: Vec<u64> = accepted.map(|place| world.sites[place]).collect();
        // With the messages that are under way, and without them.
        let agree = self.ends_well(&accepted, &world.messages, votes)
            && self.ends_well(&accepted, &[], votes);
        agree || !self.is_first(Rule::Convergence.name(), || true)
    }
}

impl Model for Protocol {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![self.first.clone()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if self.stopped.load(Ordering::Relaxed) {
            return;
        }
        seeded::with(self.bug, || {
            let book = &mut self.book();
            self.message_actions(book, world, actions);
            for place in 0..world.sites.len() {
                if world.is_alive(place) {
                    self.site_actions(book, world, place, actions);
                } else if self.may(world, Cost::Found)
                    && self.invitation(book, world, place).is_some()
                {
                    actions.push(Action::Found(place));
                }
            }
        });
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let book = &mut self.book();
        let mut next = world.clone();
        next.spent = action
            .cost()
            .map_or(next.spent, |cost| next.spent.and(cost));
        seeded::with(self.bug, || match action {
            Action::Deliver(sent) | Action::Repeat(sent) => {
                if matches!(action, Action::Deliver(_)) {
                    next.messages.retain(|other| *other != sent);
                }
                let place = self
                    .place(&book.message(sent).to)
                    .expect("messages go to voters");
                self.take_step(book, &mut next, place, &Step::Receive(sent));
            }
            Action::Corrupt(sent) => self.corrupt(book, &mut next, sent),
            Action::Lose(place) => {
                next.lost |= 1 << place;
                self.forget_messages(book, &mut next, place);
            }
            Action::Restore(place) => {
                next.restored |= 1 << place;
                next.sites[place] = self.first.sites[place];
                if !self.scenario.restored_are_accepted {
                    let restored = book.site(next.sites[place]).restored();
                    next.sites[place] = book.enter_site(restored);
                    self.forget_messages(book, &mut next, place);
                }
            }
            Action::Found(place) => self.found(book, &mut next, place),
            Action::At(place, step) => self.take_step(book, &mut next, place, &step),
        });
        seeded::with(self.bug, || self.lose_stale(book, &mut next));
        let sites: Vec<_> = next.sites.iter().map(|site| book.site(*site)).collect();
        let history = book.history(next.history);
        // What an event has broken stays so; the other rules are asked of this very state.
        next.broken = history.broken.and(judge(&sites, &history));
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let rules = Rule::ALL
            .into_iter()
            .filter(|rule| !self.scenario.excused.contains(rule));
        let rules = rules.map(|rule| Property::always(rule.name(), holds(rule)));
        let goals = self
            .scenario
            .goals
            .iter()
            .map(|Goal { name, reached }| Property::sometimes(name, *reached));
        rules.chain(goals).collect()
    }
}

/// stateright takes plain functions.
fn holds(rule: Rule) -> fn(&Protocol, &World) -> bool {
    match rule {
        Rule::Rule1 => |protocol, world| protocol.keeps(Rule::Rule1, world),
        Rule::C1 => |protocol, world| protocol.keeps(Rule::C1, world),
        Rule::C2 => |protocol, world| protocol.keeps(Rule::C2, world),
        Rule::C3 => |protocol, world| protocol.keeps(Rule::C3, world),
        Rule::C4 => |protocol, world| protocol.keeps(Rule::C4, world),
        Rule::C5 => |protocol, world| protocol.keeps(Rule::C5, world),
        Rule::C6 => |protocol, world| protocol.keeps(Rule::C6, world),
        Rule::C7 => |protocol, world| protocol.keeps(Rule::C7, world),
        Rule::C8 => |protocol, world| protocol.keeps(Rule::C8, world),
        Rule::D1 => |protocol, world| protocol.keeps(Rule::D1, world),
        Rule::D2 => |protocol, world| protocol.keeps(Rule::D2, world),
        Rule::D3 => |protocol, world| protocol.keeps(Rule::D3, world),
        Rule::D4 => |protocol, world| protocol.keeps(Rule::D4, world),
        Rule::D5 => |protocol, world| protocol.keeps(Rule::D5, world),
        Rule::Rule12 => |protocol, world| protocol.keeps(Rule::Rule12, world),
        Rule::Convergence => |protocol, world| protocol.converges(world),
    }
}
