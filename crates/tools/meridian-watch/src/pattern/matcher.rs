//! The comparison operators of event patterns.

use ipnet::IpNet;
use serde_json::Value;
use std::{
    mem,
    net::IpAddr,
    ops::{
        Bound::{self, Excluded, Included, Unbounded},
        RangeBounds,
    },
};

use crate::json_path::{InvalidValue, JsonNode};

const IGNORE_CASE: &str = "equals-ignore-case";

/// One element of the array that a pattern gives for a field.
pub(super) enum Matcher {
    Equals(Value),
    /// The literal parts of a string, with any text between them. A prefix is `[prefix, ""]`.
    Text {
        parts: Vec<String>,
        ignores_case: bool,
    },
    Numeric(Bound<f64>, Bound<f64>),
    Cidr(IpNet),
    Exists(bool),
    AnythingBut(Vec<Matcher>),
}

impl Matcher {
    pub(super) fn parse(node: &JsonNode<'_>) -> Result<Self, InvalidValue> {
        if !node.value.is_object() {
            return literal(node);
        }
        let (name, operand) = operator(node)?;
        match name {
            "prefix" | "suffix" if operand.value.is_object() => {
                operand.check_members(&[IGNORE_CASE])?;
                text(name, &operand.require(IGNORE_CASE)?, true)
            }
            "prefix" | "suffix" | "wildcard" | IGNORE_CASE => {
                text(name, &operand, name == IGNORE_CASE)
            }
            "anything-but" => excluded(&operand).map(Self::AnythingBut),
            "numeric" => numeric(&operand),
            "cidr" => operand
                .text()?
                .parse()
                .map(Self::Cidr)
                .map_err(|_| operand.invalid("expected an address range, such as 10.0.0.0/24")),
            "exists" => operand
                .value
                .as_bool()
                .map(Self::Exists)
                .ok_or_else(|| operand.invalid("expected true or false")),
            _ => Err(node.invalid(format!(
                "unknown operator `{name}`; use prefix, suffix, wildcard, {IGNORE_CASE}, \
                 anything-but, numeric, cidr or exists"
            ))),
        }
    }

    /// Tests a leaf of an event; `None` stands for a field that is absent.
    pub(super) fn matches(&self, value: Option<&Value>) -> bool {
        let Some(value) = value else {
            return matches!(self, Self::Exists(false));
        };
        match self {
            Self::Equals(expected) if expected.is_f64() || value.is_f64() => {
                expected.as_f64() == value.as_f64()
            }
            Self::Equals(expected) => expected == value,
            Self::Text {
                parts,
                ignores_case,
            } => value.as_str().is_some_and(|text| match ignores_case {
                true => has_parts(&fold_case(text), parts),
                false => has_parts(text, parts),
            }),
            Self::Numeric(low, high) => value.as_f64().is_some_and(|n| (*low, *high).contains(&n)),
            Self::Cidr(range) => {
                let address = value.as_str().and_then(|text| text.parse::<IpAddr>().ok());
                address.is_some_and(|address| range.contains(&address))
            }
            Self::Exists(expected) => *expected,
            Self::AnythingBut(excluded) => !excluded.iter().any(|one| one.matches(Some(value))),
        }
    }
}

fn operator<'a>(node: &JsonNode<'a>) -> Result<(&'a str, JsonNode<'a>), InvalidValue> {
    match node.members()?.as_slice() {
        [only] => Ok(only.clone()),
        _ => Err(node.invalid("expected exactly one operator in this object")),
    }
}

fn literal(node: &JsonNode<'_>) -> Result<Matcher, InvalidValue> {
    match node.value {
        Value::Array(_) | Value::Object(_) => {
            Err(node.invalid("expected a string, a number, true, false or null"))
        }
        value => Ok(Matcher::Equals(value.clone())),
    }
}

fn text(name: &str, operand: &JsonNode<'_>, ignores_case: bool) -> Result<Matcher, InvalidValue> {
    let text = match ignores_case {
        true => fold_case(operand.text()?),
        false => operand.text()?.to_owned(),
    };
    let parts = match name {
        "prefix" => vec![text, String::new()],
        "suffix" => vec![String::new(), text],
        "wildcard" => split_wildcard(&text).map_err(|reason| operand.invalid(reason))?,
        _ => vec![text],
    };
    Ok(Matcher::Text {
        parts,
        ignores_case,
    })
}

/// Parses the operand of `anything-but`.
fn excluded(node: &JsonNode<'_>) -> Result<Vec<Matcher>, InvalidValue> {
    if !node.value.is_object() {
        return one_or_many(node)?.iter().map(literal).collect();
    }
    node.check_members(&["prefix", "suffix", "wildcard", IGNORE_CASE])?;
    let (name, operands) = operator(node)?;
    let parse = |operand: &JsonNode<'_>| match (name, operand.text()?) {
        ("prefix" | "suffix", "") => Err(operand.invalid("an empty string excludes everything")),
        _ => text(name, operand, name == IGNORE_CASE),
    };
    one_or_many(&operands)?.iter().map(parse).collect()
}

fn one_or_many<'a>(node: &JsonNode<'a>) -> Result<Vec<JsonNode<'a>>, InvalidValue> {
    match node.value {
        Value::Array(_) => node.items(),
        _ => Ok(vec![node.clone()]),
    }
}

fn numeric(node: &JsonNode<'_>) -> Result<Matcher, InvalidValue> {
    let mut range = (Unbounded, Unbounded);
    for pair in node.items()?.chunks(2) {
        let [comparison, operand] = pair else {
            return Err(node.invalid(r#"expected comparisons, such as [">", 0, "<=", 5]"#));
        };
        let number = operand
            .value
            .as_f64()
            .ok_or_else(|| operand.invalid("expected a number"))?;
        range = match (comparison.text()?, range) {
            ("=", (Unbounded, Unbounded)) => (Included(number), Included(number)),
            (">", (Unbounded, high)) => (Excluded(number), high),
            (">=", (Unbounded, high)) => (Included(number), high),
            ("<", (low, Unbounded)) => (low, Excluded(number)),
            ("<=", (low, Unbounded)) => (low, Included(number)),
            _ => return Err(comparison.invalid("expected =, <, <=, > or >=, once for each bound")),
        };
    }
    if let (Included(low) | Excluded(low), Included(high) | Excluded(high)) = range
        && low >= high
        && !range.contains(&low)
    {
        return Err(node.invalid("no number is in this range"));
    }
    Ok(Matcher::Numeric(range.0, range.1))
}

fn split_wildcard(pattern: &str) -> Result<Vec<String>, &'static str> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '*' if part.is_empty() && !parts.is_empty() => return Err("`**` is not allowed"),
            '*' => parts.push(mem::take(&mut part)),
            '\\' => match characters.next() {
                Some(escaped @ ('*' | '\\')) => part.push(escaped),
                _ => return Err("a backslash can only escape `*` or another backslash"),
            },
            _ => part.push(character),
        }
    }
    parts.push(part);
    Ok(parts)
}

/// Takes linear time, because the earliest occurrence of each part is always the best choice.
fn has_parts(text: &str, parts: &[String]) -> bool {
    let [first, middle @ .., last] = parts else {
        return parts == [text];
    };
    let mut rest = text.strip_prefix(first.as_str());
    for part in middle {
        rest = rest.and_then(|rest| Some(rest.split_once(part.as_str())?.1));
    }
    rest.is_some_and(|rest| rest.ends_with(last.as_str()))
}

/// Unlike `str::to_lowercase`, this converts a character the same way at every position.
fn fold_case(text: &str) -> String {
    text.chars().flat_map(char::to_lowercase).collect()
}
