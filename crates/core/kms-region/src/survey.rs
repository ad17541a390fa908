//! Rule 12: after a change of the voters each of them reads what those before may have agreed on,
//! page by page, until it has read from one of every majority of theirs.
//!
//! An answer comes from a Region that goes by the new directory, so that it takes part in no
//! agreement of the old one any more. What it holds then is all that it ever knew of those.

use kms_state::{Command, Register};
use kms_types::{KeyId, Region};
use std::collections::BTreeMap;

use crate::{MAX_ITEMS, Message, ballot::Repeated, context::Context, pending::Pending};

/// Most bytes of registers in one answer, give or take the last.
const PAGE_BYTES: usize = 1 << 20;

/// How far each voter has been read; begun anew by the next leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct Survey {
    reading: BTreeMap<Region, Reading>,
    /// The end is in the own log.
    finishing: bool,
}

#[derive(Debug, Clone, Default)]
struct Reading {
    after: Option<KeyId>,
    done: bool,
    /// A page is in the own log.
    merging: bool,
    question: Repeated,
}

/// What a survey has come to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// It goes on, or there is none.
    Same,
    /// It has just ended: what this Region goes by may have changed for every key.
    Ended,
}

impl Survey {
    pub(crate) fn is_idle(&self) -> bool {
        self.reading.is_empty()
    }

    /// The directory has changed: another survey begins.
    pub(crate) fn begin_anew(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn run(&mut self, cx: &mut Context) -> Progress {
        if !cx.state.is_survey_open() {
            // Where nobody had to be read, nothing has changed since the directory did.
            let ended = !self.is_idle();
            self.begin_anew();
            return if ended {
                Progress::Ended
            } else {
                Progress::Same
            };
        }
        let Some(directory) = cx.state.directory() else {
            return Progress::Same;
        };
        let generation = directory.generation;
        if !directory.blocks_before(self.surveyed(cx)) {
            self.ask_voters_before(cx);
        } else if !self.finishing && cx.may_propose() {
            self.finishing = true;
            cx.propose(Command::FinishSurvey { generation }, Pending::FinishSurvey);
        }
        Progress::Same
    }

    /// Whose agreements are known here: a voter of the generation before knows its own.
    fn surveyed<'a>(&'a self, cx: &'a Context) -> impl Iterator<Item = &'a Region> {
        let own = cx.state.has_vote().then_some(&cx.region);
        let read = self.reading.iter().filter(|(_, reading)| reading.done);
        own.into_iter().chain(read.map(|(region, _)| region))
    }

    fn ask_voters_before(&mut self, cx: &mut Context) {
        let Some(directory) = cx.state.directory() else {
            return;
        };
        // Who came in with this change knows nothing of earlier agreements.
        let before = cx.others_without(|region| !directory.voted_before(region));
        for to in before {
            let reading = self.reading.entry(to.clone()).or_default();
            if reading.done || reading.merging || !reading.question.is_due(cx) {
                continue;
            }
            let after = reading.after;
            cx.send(&to, Message::Survey { after });
        }
    }

    /// A voter refuses an invited Region's requests until the directory is in force there.
    pub(crate) fn on_announcement(&mut self, cx: &Context, from: &Region, generation: u64) {
        let is_own = cx.state.directory().map(|it| it.generation) == Some(generation);
        if is_own
            && !cx.state.has_vote()
            && let Some(reading) = self.reading.get_mut(from)
        {
            reading.question = Repeated::from_now(cx);
        }
    }

    pub(crate) fn on_page(
        &mut self,
        cx: &mut Context,
        from: Region,
        after: Option<KeyId>,
        registers: Vec<(KeyId, Register)>,
        last: bool,
    ) {
        let Some(reading) = self.reading.get_mut(&from) else {
            return;
        };
        // A page that was asked for twice is read once.
        if reading.merging || reading.done || reading.after != after {
            return;
        }
        reading.merging = true;
        let reached = registers.last().map(|(key, _)| *key).or(after);
        let pending = Pending::Merge {
            from,
            reached,
            last,
        };
        cx.propose(Command::MergeRegisters { registers }, pending);
    }

    pub(crate) fn merge_concluded(
        &mut self,
        cx: &Context,
        from: &Region,
        reached: Option<KeyId>,
        last: bool,
        applied: bool,
    ) {
        let Some(reading) = self.reading.get_mut(from) else {
            return;
        };
        reading.merging = false;
        // Otherwise the same page is asked for again.
        if applied {
            reading.after = reached;
            reading.done = last;
            reading.question = Repeated::from_now(cx);
        }
    }

    pub(crate) fn finish_concluded(&mut self) {
        self.finishing = false;
    }
}

/// Answers with the registers after a key, as many as a message may hold.
pub(crate) fn answer(cx: &mut Context, from: &Region, after: Option<KeyId>) {
    let mut registers = Vec::new();
    let mut bytes = 0;
    let mut last = true;
    for (key, register) in cx.state.registers_after(after) {
        if registers.len() >= MAX_ITEMS || bytes >= PAGE_BYTES {
            last = false;
            break;
        }
        bytes += kms_state::encode(&**register).len();
        registers.push((*key, (**register).clone()));
    }
    let message = Message::SurveyPage {
        after,
        registers,
        last,
    };
    cx.send(from, message);
}
