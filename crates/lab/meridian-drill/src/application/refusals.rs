//! The application's requests that KMS has refused, and their explanations. Pure.

use kms_failover::outage::Obstacle;
use meridian_local::{
    key_use::{CallerId, KeyRequest},
    recording::RequestTarget,
};
use serde::Serialize;

/// Further kinds of refusal are explained only by their error codes.
const MAX_REFUSALS: usize = 200;

/// The latest refusal of each request with each error code.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct Refusals(pub(super) Vec<Refusal>);

#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct Refusal {
    pub(super) target: RequestTarget,
    pub(super) code: String,
    pub(super) at_ms: u64,
    pub(super) caller: CallerId,
    pub(super) request: KeyRequest,
    /// Absent until it is explained.
    pub(super) obstacles: Option<Vec<Obstacle>>,
}

impl Refusals {
    /// An explanation is kept, because a runbook may remove its cause later.
    pub(super) fn add(&mut self, new: Refusal) {
        let has_room = self.0.len() < MAX_REFUSALS;
        match self
            .0
            .iter_mut()
            .find(|it| it.target == new.target && it.code == new.code)
        {
            Some(known) if known.obstacles.is_none() => *known = new,
            None if has_room => self.0.push(new),
            _ => {}
        }
    }

    /// Returns the explanation, or else what the error code shows.
    pub(super) fn obstacles(&self, target: &RequestTarget, code: &str) -> Vec<Obstacle> {
        let known = self
            .0
            .iter()
            .find(|it| it.target == *target && it.code == code);
        let explained = known.and_then(|refusal| refusal.obstacles.clone());
        match (Obstacle::of_error(code), explained) {
            (None, _) => Vec::new(),
            (Some(_), Some(obstacles)) if !obstacles.is_empty() => obstacles,
            (Some(of_code), _) => vec![of_code],
        }
    }
}
