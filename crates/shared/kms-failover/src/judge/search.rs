//! Searches for a request that a change opens or closes, among the values that policies test.

use kms_policy::Value;
use std::collections::BTreeMap;

use super::{
    access::{PolicyLayer, PossibleRule, is_fixed},
    loss::Loss,
    replay::Replay,
};
use crate::{document, json::Lenient, replicas::substitution::is_regional_key};

/// Beyond this the search gives no result.
const MAX_REQUESTS: usize = 4_096;
/// How many tested values also stand for the `*` in other patterns, to find where two overlap.
const MAX_FILLERS: usize = 6;
const CONTEXT: &str = "kms:EncryptionContext:";
const VIA_SERVICE: &str = "kms:viaservice";
/// A value that no policy names.
const OTHER: &str = "other-value";

/// The requests that differ in what some rules test.
pub(super) struct RequestSpace<'a> {
    loss: &'a Loss,
    /// By the key in lower case: the key as written, and its values. `None` leaves it out.
    keys: BTreeMap<String, (String, Vec<Option<Value>>)>,
}

/// The keys in which one request differs from the plain one.
pub(super) type Sample<'a> = Vec<(&'a str, Option<&'a Value>)>;

impl<'a> RequestSpace<'a> {
    /// Each rule comes with a request in its Region, which has the values of variables.
    pub(super) fn new(loss: &'a Loss, rules: &[(&PossibleRule, &Replay<'_>)]) -> Self {
        let mut space = Self {
            loss,
            keys: BTreeMap::new(),
        };
        for (rule, replay) in rules {
            space.add_rule(rule, replay, &["", "x"], |_| true);
        }
        let texts = space
            .keys
            .values()
            .flat_map(|(_, values)| values.iter().flatten());
        let texts = texts.map(Value::to_string).filter(|it| it != OTHER);
        let texts = Vec::from_iter(texts.take(MAX_FILLERS));
        let fillers = Vec::from_iter(texts.iter().map(String::as_str));
        // A pattern such as `us-*` has to be tried with the rest of a Region's name.
        let names = [&loss.region, &loss.to].map(|it| it.as_str());
        let ends = names
            .iter()
            .flat_map(|it| (0..it.len()).filter_map(|at| it.get(at..)));
        let ends = Vec::from_iter(ends);
        let has_region = |value: &Value| {
            names
                .iter()
                .any(|it| value.to_string().contains(&format!(":{it}:")))
        };
        for (rule, replay) in rules {
            space.add_rule(rule, replay, &fillers, |_| true);
            space.add_rule(rule, replay, &ends, has_region);
        }
        space
    }

    /// Returns `None` if there are too many.
    pub(super) fn samples(&self) -> Option<Vec<Sample<'_>>> {
        let mut samples = vec![Sample::new()];
        for (name, values) in self.keys.values() {
            if samples.len() * (values.len() + 1) > MAX_REQUESTS {
                return None;
            }
            let mut more = Vec::new();
            for (sample, value) in samples
                .iter()
                .flat_map(|it| values.iter().map(move |value| (it, value)))
            {
                more.push([sample, &[(name.as_str(), value.as_ref())][..]].concat());
            }
            samples.extend(more);
        }
        Some(samples)
    }

    /// Returns `true` if the Region of `replay` serves the request. A service names its own Region,
    /// so its values are those of the lost one if the key `is_at_home`.
    pub(super) fn serves(
        &self,
        replay: &mut Replay<'_>,
        sample: &Sample<'_>,
        is_at_home: bool,
    ) -> bool {
        let call = &mut replay.call;
        let via = sample
            .iter()
            .find(|it| it.0.eq_ignore_ascii_case(VIA_SERVICE));
        call.via = via
            .and_then(|it| it.1)
            .map(Value::to_string)
            .filter(|_| !call.is_service_principal());
        call.key_id = None;
        call.context.clear();
        replay.assumed.clear();
        for (key, value) in sample {
            let name = context_name(key);
            let is_moved =
                is_at_home && (is_regional_key(key) || name.is_some() && call.is_by_service());
            let value = value.map(|value| match value {
                Value::Text(text) if is_moved => Value::Text(self.loss.moved_back(text)),
                value => value.clone(),
            });
            if let Some(name) = name {
                call.context
                    .extend(value.map(|it| (name.to_owned(), it.to_string())));
            } else if key.eq_ignore_ascii_case("kms:RequestAlias") {
                call.key_id = value.map(|it| it.to_string());
            } else if !key.eq_ignore_ascii_case(VIA_SERVICE) {
                replay.assumed.push(((*key).to_owned(), value));
            }
        }
        let finds_key = call
            .alias()
            .is_none_or(|alias| replay.aliases.iter().any(|it| it == alias));
        (finds_key || is_at_home) && replay.error().is_none()
    }

    fn add_rule(
        &mut self,
        rule: &PossibleRule,
        replay: &Replay<'_>,
        fillers: &[&str],
        is_wanted: impl Fn(&Value) -> bool,
    ) {
        if rule.layer == PolicyLayer::Grant {
            for (name, value) in rule.conditions.members().flat_map(|(_, it)| it.pairs()) {
                self.add(&format!("{CONTEXT}{name}"), Value::Text(value));
            }
        }
        let Some((policy, index)) = rule.statement.as_ref().filter(|_| !rule.is_unconditional())
        else {
            return;
        };
        let open = Vec::from_iter(document::lines(&rule.conditions).map(|line| line.name));
        let mut contexts = vec![replay.conditions()];
        for key in open
            .iter()
            .copied()
            .chain(rule.variables.iter().map(String::as_str))
        {
            self.add(key, OTHER.into());
        }
        if !rule.variables.is_empty() {
            // A session's tag may equal the key's in either Region.
            let compared = contexts.iter().flat_map(|it| it.iter());
            let compared =
                compared.filter(|(key, _)| open.iter().any(|it| it.eq_ignore_ascii_case(key)));
            for value in compared.flat_map(|(_, values)| values) {
                rule.variables
                    .iter()
                    .for_each(|key| self.add(key, value.clone()));
            }
            let mut context = replay.conditions();
            rule.variables
                .iter()
                .for_each(|key| context.set(key, [OTHER.into()]));
            contexts.push(context);
        }
        for (context, filler) in contexts
            .iter()
            .flat_map(|it| fillers.iter().map(move |filler| (it, filler)))
        {
            for (key, value) in policy.named.policy.tested_values(*index, context, filler) {
                if open.contains(&key) && is_wanted(&value) {
                    self.add(key, value);
                }
            }
        }
    }

    fn add(&mut self, key: &str, value: Value) {
        let text = value.to_string();
        let moved = self.loss.moved(&text);
        match key.to_lowercase().as_str() {
            key if is_fixed(key) => return,
            "kms:encryptioncontextkeys" => {
                return self.add(&format!("{CONTEXT}{text}"), OTHER.into());
            }
            // The replay adds the Region.
            VIA_SERVICE => {
                let service = text.split('.').next().unwrap_or_default();
                return self.insert(key, format!("{service}.amazonaws.com").into());
            }
            _ if is_regional_key(key) => self.insert(key, moved.into()),
            _ if context_name(key).is_some() && self.loss.is_named_in(&text) => {
                self.insert(key, moved.into());
                self.add(VIA_SERVICE, OTHER.into());
            }
            _ => {}
        }
        self.insert(key, value);
    }

    fn insert(&mut self, key: &str, value: Value) {
        let (_, values) = self.keys.entry(key.to_lowercase()).or_insert_with(|| {
            // A plain request may have the key, but has no context, alias or service.
            let may_be_present = !key.to_lowercase().starts_with("kms:");
            (
                key.to_owned(),
                Vec::from_iter(may_be_present.then_some(None)),
            )
        });
        let value = Some(value);
        if !values.contains(&value) {
            values.push(value);
        }
    }
}

/// Returns the name in an encryption context that a condition key tests.
pub(super) fn context_name(key: &str) -> Option<&str> {
    let (start, name) = key.split_at_checked(CONTEXT.len())?;
    start.eq_ignore_ascii_case(CONTEXT).then_some(name)
}
