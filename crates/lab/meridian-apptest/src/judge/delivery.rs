//! Decides whether a run's fault has reached the program.

use crate::{
    proxy::rare::RareResponse,
    scenario::{SLOW_DELAY, Scenario},
    trace::{Call, Outcome},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultDelivery {
    Delivered,
    NoSuitableRequest,
    /// The fault applies, but the program may not have seen it.
    Missed,
}

impl FaultDelivery {
    pub(crate) fn of(scenario: &Scenario, calls: &[Call], baseline: &[Call]) -> Self {
        match scenario {
            Scenario::Rare(rare) => Self::of_rare(*rare, calls, baseline),
            _ if scenario.changes_keys() || calls.iter().any(|it| it.is_faulted) => Self::Delivered,
            // Only the response would have shown whether the request was suitable.
            Scenario::StaleRead | Scenario::ShortPages | Scenario::EmptyPage
                if unanswered(calls) > unanswered(baseline) =>
            {
                Self::Missed
            }
            _ => Self::NoSuitableRequest,
        }
    }

    fn of_rare(rare: RareResponse, calls: &[Call], baseline: &[Call]) -> Self {
        let usual = rare
            .candidates(baseline)
            .filter(|it| it.took_effect)
            .count();
        let mut candidates = rare.candidates(calls);
        let served = candidates.clone().filter(|it| it.has_succeeded());
        // A client can time out just as the response is sent, or without closing the connection.
        // That shows only in its asking again.
        let has_replacement = served.clone().filter(|it| !it.is_faulted).count() >= usual;
        let was_read = |call: &Call| {
            let is_prompt = call.ended.is_some_and(|end| end < call.at + SLOW_DELAY);
            let is_retry = |it: &Call| it.at > call.at && it.is_same_invocation(call);
            (is_prompt || !has_replacement) && !calls.iter().any(is_retry)
        };
        if served.filter(|it| it.is_faulted).any(was_read) {
            Self::Delivered
        } else if usual > 0
            && (candidates.next().is_some() || unanswered(calls) > unanswered(baseline))
        {
            Self::Missed
        } else {
            Self::NoSuitableRequest
        }
    }
}

fn unanswered(calls: &[Call]) -> usize {
    calls
        .iter()
        .filter(|it| it.outcome == Outcome::NoResponse)
        .count()
}
