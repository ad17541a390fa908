//! Text with wildcards and policy variables, as a policy writes it.
//!
//! Variables stand for single values of the request's context; what they expand to is literal,
//! never a wildcard.

use std::borrow::Cow;

use crate::{
    ContextSource, Steps,
    context::Value,
    glob::{self, Piece},
    keys,
};

/// How `*` and `?` are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wildcards {
    /// As wildcards.
    Match,
    /// As themselves.
    Literal,
}

/// Whether `${...}` is read: only from language version 2012-10-17 on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Variables {
    /// As a variable.
    Expand,
    /// As a variable of a key policy, for which some keys are always absent (section 9.7).
    ExpandInKeyPolicy,
    /// As itself.
    Literal,
}

/// A pattern as written in the policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Template(Box<[Part]>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Literal(Box<str>),
    One,
    Many,
    /// The key, in lower case, is none where the variable never has a value.
    Variable {
        key: Option<Box<str>>,
        default: Option<Box<str>>,
    },
}

/// One character, wildcard or variable of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Symbol<'a> {
    Char(char),
    One,
    Many,
    Variable(Option<&'a str>),
}

impl Part {
    /// What expanding it takes; a variable is looked up among the keys of the request.
    fn steps(&self) -> usize {
        match self {
            Self::Literal(_) | Self::One | Self::Many => 1,
            Self::Variable { .. } => 16,
        }
    }
}

impl Template {
    pub(crate) fn parse(text: &str, wildcards: Wildcards, variables: Variables) -> Self {
        let mut parts = Parts::default();
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            if let Some((part, after)) = split_variable(rest, variables) {
                match part {
                    // `${*}` is a star that stands for itself.
                    Part::Literal(escaped) => parts.literal.push_str(&escaped),
                    part => parts.push(part),
                }
                rest = after;
                continue;
            }
            match first {
                '*' if wildcards == Wildcards::Match => parts.push(Part::Many),
                '?' if wildcards == Wildcards::Match => parts.push(Part::One),
                other => parts.literal.push(other),
            }
            rest = rest.get(first.len_utf8()..).unwrap_or_default();
        }
        Self(parts.finish())
    }

    /// Returns its symbols in lower case, since some operators ignore case.
    pub(crate) fn symbols(&self) -> Vec<Symbol<'_>> {
        let symbols = self.0.iter().flat_map(|part| match part {
            Part::Literal(text) => text.to_lowercase().chars().map(Symbol::Char).collect(),
            Part::One => vec![Symbol::One],
            Part::Many => vec![Symbol::Many],
            Part::Variable { key, .. } => vec![Symbol::Variable(key.as_deref())],
        });
        symbols.collect()
    }

    /// Returns `true` if it has no wildcard and no variable.
    pub(crate) fn is_literal(&self) -> bool {
        self.0.iter().all(|part| matches!(part, Part::Literal(_)))
    }

    /// Returns `false` if it consists only of wildcards and variables.
    pub(crate) fn has_literal_text(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Literal(_)))
    }

    /// Returns `true` if it has a name, and no wildcard follows a start of one of `labels`.
    pub(crate) fn has_name_after(&self, labels: &[&str]) -> bool {
        let is_name =
            |part: &Part| matches!(part, Part::Literal(it) if it.contains(char::is_alphanumeric));
        match &*self.0 {
            [Part::Literal(start), Part::Many | Part::One, ..] => {
                labels.iter().all(|label| !label.starts_with(&**start))
            }
            parts => parts.iter().any(is_name),
        }
    }

    /// True when the pattern matches the whole of `text`; never when a variable has no single
    /// value.
    pub(crate) fn matches(&self, text: &str, context: &dyn ContextSource, steps: &Steps) -> bool {
        match &*self.0 {
            // Plain text, `*`, and text that ends in `*` need no expansion.
            [] => text.is_empty(),
            [Part::Many] => true,
            [Part::Literal(literal)] => steps.take_text(literal.len()) && **literal == *text,
            [Part::Literal(literal), Part::Many] => {
                steps.take_text(literal.len()) && text.starts_with(&**literal)
            }
            _ => self
                .expand(context, steps)
                .is_some_and(|pieces| glob::matches(&pieces, text, steps)),
        }
    }

    /// As [`Self::matches`] for a pattern without wildcards, without regard to case.
    pub(crate) fn equals_ignoring_case(
        &self,
        text: &str,
        context: &dyn ContextSource,
        steps: &Steps,
    ) -> bool {
        let Some(pieces) = self.expand(context, steps) else {
            return false;
        };
        // Character by character, and no further than the shorter of both.
        let length_bytes: usize = pieces.iter().map(Piece::least_bytes).sum();
        if !steps.take(length_bytes.min(text.len())) {
            return false;
        }
        let pattern = pieces.iter().flat_map(|piece| match piece {
            Piece::Literal(literal) => literal.chars(),
            // The pattern was parsed without wildcards.
            Piece::One | Piece::Many => "".chars(),
        });
        pattern
            .flat_map(char::to_lowercase)
            .eq(text.chars().flat_map(char::to_lowercase))
    }

    /// The pattern for this request; none when a variable has no single value.
    pub(crate) fn expand<'a>(
        &'a self,
        context: &'a dyn ContextSource,
        steps: &Steps,
    ) -> Option<Vec<Piece<'a>>> {
        if !steps.take(self.0.iter().map(Part::steps).sum()) {
            return None;
        }
        let expand = |part: &'a Part| match part {
            Part::Literal(text) => Some(Piece::Literal(Cow::Borrowed(text))),
            Part::One => Some(Piece::One),
            Part::Many => Some(Piece::Many),
            Part::Variable { key, default } => {
                let value = key
                    .as_deref()
                    .and_then(|key| context.context().single(key))
                    .map(text_of);
                value
                    .or_else(|| default.as_deref().map(Cow::Borrowed))
                    .map(Piece::Literal)
            }
        };
        self.0.iter().map(expand).collect()
    }

    /// Returns whether one of the variables names a key that is unevaluated in this request.
    pub(crate) fn uses_unevaluated_key(&self, context: &dyn ContextSource) -> bool {
        self.0.iter().any(|part| match part {
            Part::Variable { key: Some(key), .. } => context.context().is_unevaluated(key),
            Part::Variable { key: None, .. } | Part::Literal(_) | Part::One | Part::Many => false,
        })
    }

    /// The condition keys that its variables stand for, in lower case.
    pub(crate) fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| match part {
            Part::Variable { key, .. } => key.as_deref(),
            Part::Literal(_) | Part::One | Part::Many => None,
        })
    }

    pub(crate) fn has_variables(&self) -> bool {
        self.0
            .iter()
            .any(|part| matches!(part, Part::Variable { .. }))
    }
}

pub(crate) fn text_of(value: &Value) -> Cow<'_, str> {
    match value {
        Value::Text(text) => Cow::Borrowed(text),
        other => Cow::Owned(other.to_string()),
    }
}

/// Parts under construction: neighbouring characters are one literal.
#[derive(Default)]
struct Parts {
    done: Vec<Part>,
    literal: String,
}

impl Parts {
    fn push(&mut self, part: Part) {
        self.end_literal();
        // Two stars in a row are one.
        if part != Part::Many || self.done.last() != Some(&Part::Many) {
            self.done.push(part);
        }
    }

    fn end_literal(&mut self) {
        if !self.literal.is_empty() {
            self.done
                .push(Part::Literal(std::mem::take(&mut self.literal).into()));
        }
    }

    fn finish(mut self) -> Box<[Part]> {
        self.end_literal();
        self.done.into()
    }
}

/// `${key}`, `${key, 'default'}` or an escape `${*}`, `${?}`, `${$}` at the start of `text`, and
/// what follows it.
fn split_variable(text: &str, variables: Variables) -> Option<(Part, &str)> {
    if variables == Variables::Literal {
        return None;
    }
    // What is no variable by its form is plain text, and matches itself.
    let (inside, after) = text.strip_prefix("${")?.split_once('}')?;
    let part = match inside {
        "*" | "?" | "$" => Part::Literal(inside.into()),
        _ => match inside.split_once(',') {
            Some((key, default)) => {
                let default = default.trim().strip_prefix('\'')?.strip_suffix('\'')?;
                Part::Variable {
                    key: variable_key(key.trim(), variables),
                    default: Some(default.into()),
                }
            }
            None => Part::Variable {
                key: variable_key(inside.trim(), variables),
                default: None,
            },
        },
    };
    Some((part, after))
}

fn variable_key(key: &str, variables: Variables) -> Option<Box<str>> {
    let key = key.to_lowercase();
    let absent = keys::is_multivalued(&key)
        || variables == Variables::ExpandInKeyPolicy && keys::is_absent_in_key_policies(&key);
    (!absent).then(|| key.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Context;

    fn matches(pattern: &str, text: &str) -> bool {
        Template::parse(pattern, Wildcards::Match, Variables::Expand).matches(
            text,
            &Context::default(),
            &Steps::default(),
        )
    }

    #[test]
    fn escapes_are_literal_and_unknown_variables_match_nothing() {
        assert!(matches("a${*}", "a*"));
        assert!(!matches("a${*}", "ab"));
        assert!(matches("${$}x", "$x"));
        assert!(matches("${$}${?}${*}", "$?*"));
        assert!(!matches("${aws:username}", ""));
        assert!(matches("${aws:username, 'anon'}", "anon"));
        assert!(!matches("${aws:username, '*'}", "anything"));
        assert!(matches("${unfinished", "${unfinished"));
        assert!(matches("a**?b", "axb"));
    }

    #[test]
    fn a_set_is_not_a_variable() {
        let mut context = Context::default();
        context.add("aws:TagKeys", "one");
        context.add("aws:username", "ann");
        let parse = |p| Template::parse(p, Wildcards::Match, Variables::Expand);
        let matches = |p, text| parse(p).matches(text, &context, &Steps::default());
        assert!(matches("${aws:username}/*", "ann/x"));
        assert!(!matches("${aws:TagKeys}", "one"));
    }
}
