//! Rule 2: asking the voters to accept this Region's outstanding records, until a majority has.
//! This is the second half of every shared change: ReplicateKey, UpdatePrimaryRegion, rotations,
//! evictions, deletions and promotions all wait here.

use kms_state::{AcceptAnswer, ControlRecord};
use kms_types::{Epoch, KeyId, Region};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{
    KeyResult, Message, ballot::Acceptances, context::Context, message::batches_with_bases,
};

/// One round for each outstanding record of this Region.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rounds(BTreeMap<KeyId, Round>);

/// The record is in the own register, so the next leader finds it again.
#[derive(Debug, Clone)]
struct Round {
    record: Arc<ControlRecord>,
    acceptances: Acceptances,
    /// A voter has promised a higher epoch: this record can no longer be sure to win.
    fenced_by: Option<Epoch>,
}

impl Rounds {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &KeyId> {
        self.0.keys()
    }

    /// Keeps one round for each outstanding record of this Region, and none for anything else.
    pub(crate) fn follow(&mut self, cx: &Context) {
        let outstanding: BTreeMap<KeyId, Arc<ControlRecord>> = cx
            .state
            .unsettled()
            .filter_map(|key| Some((*key, own_outstanding(cx, key)?)))
            .collect();
        // What was accepted of an earlier version says nothing about this one (rule 2).
        self.0.retain(|key, round| {
            let still = outstanding.get(key);
            still.is_some_and(|record| record.version == round.record.version)
        });
        for (key, record) in outstanding {
            // The own register has accepted the record already (rule 2).
            self.0.entry(key).or_insert_with(|| Round {
                record,
                acceptances: Acceptances::of_own(cx),
                fenced_by: None,
            });
        }
    }

    /// The directory has changed: an acceptance counts within one generation (rule 12).
    pub(crate) fn ask_anew(&mut self, cx: &Context) {
        for round in self.0.values_mut() {
            round.acceptances = Acceptances::of_own(cx);
        }
    }

    /// Asks who has not accepted, at growing intervals.
    pub(crate) fn ask(&mut self, cx: &mut Context) {
        let mut batch: BTreeMap<Region, Vec<Arc<ControlRecord>>> = BTreeMap::new();
        for round in self.0.values_mut() {
            let Acceptances { by, question } = &mut round.acceptances;
            if !question.is_due(cx) {
                continue;
            }
            for to in cx.others_without(|region| by.contains(region)) {
                batch.entry(to).or_default().push(round.record.clone());
            }
        }
        for (to, records) in batch {
            let records = records.iter().map(|record| (**record).clone());
            for records in batches_with_bases(&cx.state, records, |record| record.key) {
                cx.send(&to, Message::Accept { records });
            }
        }
    }

    pub(crate) fn on_accepted(&mut self, cx: &Context, from: &Region, answers: &[AcceptAnswer]) {
        for answer in answers {
            let Some(round) = self.0.get_mut(&answer.key) else {
                continue;
            };
            if !cx.state.rules().accepts(answer, &round.record) {
                continue;
            }
            if answer.accepted {
                round.acceptances.by.insert(from.clone());
            } else if answer.promised.as_ref() > Some(&answer.version.epoch) {
                // Other refusals pass: a deadline that has not come there yet (D1), or a survey
                // that goes on (rule 12). Only a higher epoch stays in the way.
                round.fenced_by = round.fenced_by.take().max(answer.promised.clone());
            }
        }
    }

    /// The own records that are committed.
    pub(crate) fn committed<'a>(
        &'a self,
        cx: &'a Context,
    ) -> impl Iterator<Item = &'a ControlRecord> {
        let accepted = |round: &&Round| {
            cx.state
                .rules()
                .is_committed(&cx.state, &round.record, &round.acceptances.by)
        };
        let rounds = self.0.values().filter(accepted);
        rounds.map(|round| &*round.record)
    }

    /// The highest epoch that a voter has promised instead of accepting the outstanding record.
    pub(crate) fn fenced_by(&self, key: &KeyId) -> Option<&Epoch> {
        self.0.get(key)?.fenced_by.as_ref()
    }

    /// True while no voter is known that will refuse the outstanding record.
    pub(crate) fn may_win(&self, key: &KeyId) -> bool {
        self.0
            .get(key)
            .is_some_and(|round| round.fenced_by.is_none())
    }

    /// What an operator hears whose change was not agreed on in time, proposed or not.
    pub(crate) fn unconfirmed(&self, cx: &Context, key: &KeyId) -> KeyResult {
        let round = self.0.get(key);
        let accepted =
            |region: &Region| round.is_some_and(|round| round.acceptances.by.contains(region));
        KeyResult::Unconfirmed {
            missing: cx.others_without(accepted),
        }
    }
}

/// A record that this Region has accepted in an epoch of its own, and still may: who has promised a
/// higher epoch since asks nobody to accept it.
fn own_outstanding(cx: &Context, key: &KeyId) -> Option<Arc<ControlRecord>> {
    let register = cx.register(key).filter(|r| r.has_outstanding())?;
    let accepted = register.accepted.as_ref()?;
    let own = accepted.version.epoch.region == cx.region;
    let holds = register.promised.as_ref() == Some(&accepted.version.epoch);
    (own && holds).then(|| accepted.clone())
}
