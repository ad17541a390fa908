//! Explains a call that a survivor has really refused, without a success at home to compare.

use std::borrow::Cow;

use super::{
    Judge,
    cause::Cause,
    diagnosis::{denied_by, not_allowed_by},
    replay::Replay,
    verdict::Obstacle,
};
use crate::{account::Key, traffic::Call};

impl Judge<'_> {
    /// A missing grant looks like a missing permission here: nothing shows that one was intended.
    pub(crate) fn obstacles_in_survivor(&self, call: &Call) -> Vec<Obstacle> {
        let id = call.key.key;
        let Some(key) = self.successor.keys.get(&id) else {
            return match id.is_multi_region() {
                _ if self.successor.unreadable_keys.contains(&id) => Vec::new(),
                true => vec![self.no_replica(id)],
                false => vec![self.no_key(call, &Key::default())],
            };
        };
        let wrong_alias = call
            .alias()
            .filter(|alias| self.successor.aliases.get(*alias) != Some(&id));
        let mut obstacles = Vec::from_iter(wrong_alias.map(|alias| self.wrong_alias(alias, id)));
        let moved = Call {
            key: self.account.key_arn(&self.loss.to, id),
            ..call.clone()
        };
        if let Ok(replay) = Replay::new(self, moved, Cow::Borrowed(key)) {
            obstacles.extend(denial(&replay));
            obstacles.extend(replay.state_obstacle());
        }
        obstacles
    }
}

fn denial(replay: &Replay<'_>) -> Option<Obstacle> {
    let found = replay.authorize();
    match &found.deny {
        Some(deny) => Some(denied_by(deny)),
        None if found.is_allowed() => None,
        None if found.direct.is_none() && found.delegated.is_none() => {
            Some(not_allowed_by(&replay.key_policy.place))
        }
        None => {
            let Call { principal, key, .. } = &replay.call;
            let fact = format!("the IAM policies of {principal} do not allow the call on {key}");
            Some(Obstacle::unfixed(Cause::IdentityPolicy, fact))
        }
    }
}
