//! The timing of one request, as a list of spans.

use tokio::time::Instant;

/// The spans of one request.
#[derive(Debug)]
pub struct RequestTrace {
    /// When the request's head was there.
    pub began: Instant,
    /// `None` if tracing is off.
    pub steps: Option<Vec<Step>>,
}

/// A span. It begins where the previous one ended, or is a part of the next one.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// The name of the span.
    pub name: &'static str,
    /// The start.
    pub from: Instant,
    /// The end.
    pub until: Instant,
    /// The entry of the Region's log that the step has waited for.
    pub entry: Option<u64>,
}

impl RequestTrace {
    /// Starts the trace of a request. Without `is_wanted`, only its start is kept.
    pub fn begin(is_wanted: bool) -> Self {
        Self {
            began: Instant::now(),
            steps: is_wanted.then(Vec::new),
        }
    }

    /// Ends a span now.
    pub fn end_span(&mut self, name: &'static str) {
        let began = self.began;
        if let Some(steps) = &mut self.steps {
            let before = steps.iter().rev().find(|step| step.entry.is_none());
            let from = before.map_or(began, |step| step.until);
            steps.push(Step {
                name,
                from,
                until: Instant::now(),
                entry: None,
            });
        }
    }

    /// An entry that was proposed at this time is applied now.
    pub fn committed(&mut self, from: Instant, entry: u64) {
        if let Some(steps) = &mut self.steps {
            steps.push(Step {
                name: "commit",
                from,
                until: Instant::now(),
                entry: Some(entry),
            });
        }
    }
}
