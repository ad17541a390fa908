//! Rules 1 to 14 as one machine: its concerns, and the order in which they act. Each keeps its own
//! fields in its own file; what they share is in context.rs. Which of them takes which message is
//! in route.rs beside this file.

mod memory;
mod route;
pub(crate) mod status;

use kms_types::{Region, Timestamp};

use crate::{
    Config, Input, Output,
    context::Context,
    delete::Deletions,
    directory::{DirectoryChanges, announce::Announcements},
    evict::Evictions,
    hints::Hints,
    iam::IdentitySync,
    install::Installations,
    learn::Learning,
    primary::Primary,
    promote::Promotions,
    pull::Pulls,
    rounds::Rounds,
    survey::{Progress, Survey},
    unfinished::Unfinished,
    unheld::Unheld,
    update_primary,
    voter::Voter,
    watch::Watched,
};

/// One Region's part in the protocol between Regions.
///
/// Feed inputs with [`Machine::handle`], then drain [`Machine::poll_output`]; call again no later
/// than [`Machine::poll_timeout`]. Nothing is lost when a machine is dropped: a new one continues
/// from the state.
#[derive(Debug, Clone)]
pub struct Machine {
    cx: Context,
    /// Nothing was fed since the last pass.
    idle: bool,
    learning: Learning,
    voter: Voter,
    rounds: Rounds,
    watched: Watched,
    primary: Primary,
    promotions: Promotions,
    unfinished: Unfinished,
    unheld: Unheld,
    evictions: Evictions,
    deletions: Deletions,
    installations: Installations,
    pulls: Pulls,
    hints: Hints,
    identity: IdentitySync,
    announcements: Announcements,
    directory: DirectoryChanges,
    survey: Survey,
}

impl Machine {
    /// A machine for `region`'s leader. It does nothing before its first [`Input::Applied`].
    pub fn new(region: Region, now: Timestamp, config: Config) -> Self {
        let cx = Context::new(region, now, config);
        Self {
            hints: Hints::new(&cx),
            cx,
            idle: true,
            learning: Learning::default(),
            voter: Voter::default(),
            rounds: Rounds::default(),
            watched: Watched::default(),
            primary: Primary::default(),
            promotions: Promotions::default(),
            unfinished: Unfinished::default(),
            unheld: Unheld::default(),
            evictions: Evictions::default(),
            deletions: Deletions::default(),
            installations: Installations::default(),
            pulls: Pulls::default(),
            identity: IdentitySync::default(),
            announcements: Announcements::default(),
            directory: DirectoryChanges::default(),
            survey: Survey::default(),
        }
    }

    /// Takes one input at `now`, in the driver's time, which should not go back.
    pub fn handle(&mut self, input: Input, now: Timestamp) {
        self.cx.now = self.cx.now.max(now);
        let cx = &mut self.cx;
        match input {
            Input::Applied(state) => self.observe(*state),
            Input::Message { from, message } => self.receive(from, message),
            Input::Outcome { tag, outcome } => self.conclude(tag, Some(outcome)),
            Input::Lost { tag } => self.conclude(tag, None),
            Input::Opened {
                from,
                materials,
                refused,
            } => self.installations.opened(cx, &from, materials, refused),
            Input::Promote {
                scope,
                force,
                options,
                request,
            } => self.promotions.promote(cx, scope, force, options, request),
            Input::PeerLevel { from, level } => {
                if let Some(peer) = cx.peers.get_mut(&from) {
                    peer.level = Some(level);
                }
            }
            Input::Evict {
                region,
                scope,
                request,
            } => self.evictions.evict(cx, &region, scope, request),
            Input::ChangeDirectory {
                change,
                force,
                losses,
                request,
            } => self.directory.change(cx, change, force, losses, request),
            Input::OtherDirectory { from, theirs } => {
                self.announcements.on_other_directory(cx, &from, theirs);
            }
            Input::Tick => {}
        }
        self.idle = false;
    }

    /// The next thing to do, oldest first. What many inputs together lead to is worked out here, in
    /// one pass.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.cx.out.is_empty() && !self.idle {
            self.idle = true;
            self.run();
        }
        self.cx.out.pop_front()
    }

    /// Returns `true` while many records wait for the own log. The driver then drops pushes, and
    /// later pulls fetch their records.
    pub fn is_backlogged(&self) -> bool {
        self.learning.is_full()
    }

    /// When to send [`Input::Tick`] at the latest. Drain the outputs first.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        // Everything else waits for the next hint or log entry: neither is far.
        let idle = self.rounds.is_idle()
            && self.promotions.is_idle()
            && self.unheld.is_idle()
            && self.evictions.is_idle()
            && self.installations.is_idle()
            && self.learning.is_idle()
            && self.directory.is_idle()
            && self.survey.is_idle();
        let resend_ms = self.directory.newcomer_resend_ms(&self.cx);
        let resend_ms = resend_ms.unwrap_or(self.cx.config.resend_ms);
        let repeat = (!idle).then(|| self.cx.now.plus_millis(resend_ms));
        let pull = self.pulls.next_at().filter(|_| !self.learning.is_full());
        let identity = self.identity.next_at(&self.cx);
        let hint = self.hints.next_at(&self.cx);
        let turn = self.watched.next_at(&self.cx);
        [repeat, pull, identity, hint, turn]
            .into_iter()
            .flatten()
            .min()
    }

    /// Everything that is due now, in the order in which one step enables the next.
    fn run(&mut self) {
        let cx = &mut self.cx;
        if !cx.state.is_bootstrapped() {
            return;
        }
        // Which Regions vote (rule 12).
        self.announcements.run(cx);
        self.directory.run(cx);
        if self.survey.run(cx) == Progress::Ended {
            self.unheld.look_at_all(cx);
        }
        // Who is the primary (rules 7 and 8); the rounds know which records may still win.
        self.rounds.follow(cx);
        self.unfinished
            .report(cx, &self.promotions, &mut self.voter);
        self.installations.expire(cx, &mut self.watched);
        let turn = self.watched.next_turn(cx);
        let mut own = update_primary::to_promote(cx, &self.watched, &turn);
        own.extend(self.unfinished.keys_to_take_back(cx, &self.rounds));
        self.promotions.promote_own(cx, own);
        self.unheld.give_up(cx, &mut self.promotions);
        self.promotions.run(cx, &self.rounds);
        // Which record comes next (rules 4 to 6, 9 and 11), and whether it is agreed on (rule 2).
        self.evictions
            .run(cx, &self.rounds, &mut self.primary.removals);
        let wanted = self.watched.among(&turn).chain(self.deletions.of_primary());
        let keys = self.primary.turn(wanted, &self.rounds, &self.evictions);
        self.primary
            .run(cx, &mut self.watched, &self.promotions, keys);
        self.learning.flush(cx, &self.rounds);
        self.rounds.ask(cx);
        self.deletions.run(cx);
        // What this Region lacks (rules 10 and 14).
        self.installations
            .run(cx, &mut self.watched, &turn, &mut self.primary.acks);
        self.pulls.run(cx, &self.watched, &turn, &self.learning);
        self.pulls.alarm_if_behind(cx);
        self.identity.run(cx, &self.promotions.identity_sources(cx));
        self.hints.run(cx);
    }
}
