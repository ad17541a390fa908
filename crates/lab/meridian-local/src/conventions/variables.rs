//! Reads the environment variables of both emulators, and remembers which of them it has used.

use std::{cell::RefCell, collections::BTreeMap, fmt::Display};

use super::catalog::VARIABLES;
use crate::error::SpecError;

const MAX_VALUE_BYTES: usize = 4096;
const PREFIX: &str = "LOCALSTACK_";

pub(super) struct Variables<'a> {
    lookup: &'a dyn Fn(&str) -> Option<String>,
    used: RefCell<BTreeMap<String, String>>,
}

impl<'a> Variables<'a> {
    pub(super) fn new(lookup: &'a dyn Fn(&str) -> Option<String>) -> Self {
        Self {
            lookup,
            used: RefCell::default(),
        }
    }

    /// Compose passes a variable that is not set as an empty one, and quotes as part of a value.
    fn value(&self, name: &str) -> Option<String> {
        let value = (self.lookup)(name)?;
        let value = value.trim();
        let unquoted = ['"', '\'']
            .into_iter()
            .find_map(|it| value.strip_prefix(it)?.strip_suffix(it));
        Some(unquoted.unwrap_or(value).to_owned()).filter(|it| !it.is_empty())
    }

    /// Returns the names that are set, with their values. All unprefixed ones come first.
    fn candidates(&self, names: &[&str]) -> Vec<(String, String)> {
        let prefixed = names
            .iter()
            .filter(|it| takes_prefix(it))
            .map(|it| format!("{PREFIX}{it}"));
        let all = names.iter().map(|it| (*it).to_owned()).chain(prefixed);
        all.filter_map(|name| self.value(&name).map(|value| (name, value)))
            .collect()
    }

    pub(super) fn has(&self, names: &[&str]) -> bool {
        !self.candidates(names).is_empty()
    }

    /// Returns the first valid value. Invalid ones count as ignored.
    pub(super) fn find<T>(&self, names: &[&str], parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        self.candidates(names)
            .into_iter()
            .find_map(|(name, value)| {
                let parsed = parse(&value).filter(|_| value.len() <= MAX_VALUE_BYTES)?;
                self.used.borrow_mut().insert(name, value);
                Some(parsed)
            })
    }

    /// Like [`Self::find`], but an invalid value under an unprefixed name is an error.
    pub(super) fn parse<T, E: Display>(
        &self,
        names: &[&'static str],
        default: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<T, SpecError> {
        let plain = names
            .iter()
            .find_map(|name| Some((*name, self.value(name)?)));
        let (name, value) = match plain {
            Some(plain) => plain,
            None => match self.find(names, |it| parse(it).ok()) {
                Some(parsed) => return Ok(parsed),
                None => ("", default.to_owned()),
            },
        };
        let parsed = match value.len() {
            0..=MAX_VALUE_BYTES => parse(&value).map_err(|error| error.to_string()),
            _ => Err(format!("the limit is {MAX_VALUE_BYTES} bytes")),
        };
        self.used
            .borrow_mut()
            .insert(name.to_owned(), value.clone());
        parsed.map_err(|reason| SpecError::Variable {
            name,
            value: value.chars().take(80).collect(),
            reason,
        })
    }

    /// Returns LocalStack's variables that are set only with the prefix, as hooks expect them.
    pub(super) fn unprefixed(&self) -> Vec<(&'static str, String)> {
        let names = VARIABLES
            .iter()
            .flat_map(|it| it.names())
            .chain(AWS_REGIONS);
        let missing = names.filter(|name| takes_prefix(name) && self.value(name).is_none());
        missing
            .filter_map(|name| Some((name, self.value(&format!("{PREFIX}{name}"))?)))
            .collect()
    }

    /// Returns a warning for each variable that would have had an effect in an emulator, and has
    /// not been used. It has no value, which may be a secret.
    pub(super) fn ignored(&self) -> Vec<String> {
        let used = self.used.borrow();
        let mut warnings = Vec::new();
        for group in &VARIABLES {
            let names = Vec::from_iter(
                group
                    .names()
                    .flat_map(|it| [it.to_owned(), format!("{PREFIX}{it}")]),
            );
            for name in &names {
                let Some(value) = self.value(name) else {
                    continue;
                };
                let is_met = names.iter().any(|it| used.get(it) == Some(&value))
                    || value == group.neutral
                    || parse_switch(&value).is_ok_and(|it| Ok(it) == parse_switch(group.neutral));
                let advice = match name.starts_with(PREFIX) && !group.takes_prefix {
                    true => "the prefix applies only to LocalStack's own variables",
                    false => group.advice,
                };
                warnings.extend((!is_met).then(|| format!("{name} is ignored: {advice}")));
            }
        }
        warnings
    }
}

/// The hooks' clients read these, so they are never ignored.
const AWS_REGIONS: [&str; 2] = ["AWS_DEFAULT_REGION", "AWS_REGION"];

fn takes_prefix(name: &str) -> bool {
    let groups = VARIABLES.iter().filter(|it| it.takes_prefix);
    groups
        .flat_map(|it| it.names())
        .chain(AWS_REGIONS)
        .any(|it| it == name)
}

pub(super) fn parse_switch(text: &str) -> Result<bool, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "true" => Ok(true),
        "0" | "false" => Ok(false),
        _ => Err("write 1 or 0"),
    }
}
