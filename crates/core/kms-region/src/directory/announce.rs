//! Rule 12: every Region goes by the newest directory. Who meets a newer one asks for it, and who
//! meets an older one sends its own.

use kms_state::{Command, Directory};
use kms_types::{Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::{Message, context::Context, pending::Pending};

#[derive(Debug, Clone, Default)]
pub(crate) struct Announcements {
    /// The newest generation that was sent to everybody.
    announced: u64,
    /// When a Region that goes by another directory may be answered again.
    answer_again: BTreeMap<Region, Timestamp>,
}

impl Announcements {
    /// Everybody that either directory names hears of a change as soon as it is in force here; a
    /// leader begins with it.
    pub(crate) fn run(&mut self, cx: &mut Context) {
        let generation = cx.state.directory().map_or(0, |own| own.generation);
        // The first directory was configured everywhere.
        if generation <= self.announced.max(1) {
            return;
        }
        let Some(directory) = to_send(cx) else {
            return;
        };
        self.announced = generation;
        let named = directory.voters.keys().chain(&directory.before);
        let others = named.filter(|region| **region != cx.region);
        let others: BTreeSet<Region> = others.cloned().collect();
        for to in others {
            let directory = directory.clone();
            cx.send(&to, Message::DirectoryLearn { directory });
        }
    }

    /// A message was refused, because its sender goes by another directory or was removed.
    pub(crate) fn on_other_directory(&mut self, cx: &mut Context, from: &Region, theirs: u64) {
        let Some(own) = cx.state.directory() else {
            return;
        };
        let message = if theirs > own.generation {
            Message::DirectoryAsk
        } else if let Some(directory) = to_send(cx) {
            Message::DirectoryLearn { directory }
        } else {
            return;
        };
        // Such a Region sends many messages before it has read the first answer.
        let again = self.answer_again.get(from);
        if again.is_none_or(|at| *at <= cx.now) {
            let again = cx.now.plus_millis(cx.config.resend_ms);
            self.answer_again.insert(from.clone(), again);
            cx.send(from, message);
        }
    }
}

/// The own directory, for others. A Region that came in with an invitation cannot know that its
/// directory was agreed on before those who were there have answered it in that generation.
fn to_send(cx: &Context) -> Option<Box<Directory>> {
    let directory = cx.state.directory().filter(|_| cx.state.has_vote());
    directory.cloned().map(Box::new)
}

pub(crate) fn on_ask(cx: &mut Context, from: &Region) {
    if let Some(directory) = to_send(cx) {
        cx.send(from, Message::DirectoryLearn { directory });
    }
}

/// Who sends it has proven to be a voter.
pub(crate) fn on_learn(cx: &mut Context, directory: Box<Directory>) {
    let own = cx.state.directory().map(|own| own.generation);
    if own.is_some_and(|own| directory.generation > own) && cx.may_propose() {
        cx.propose(Command::CommitDirectory(directory), Pending::Directory);
    }
}
