//! EventBridge event patterns, with the semantics of Event Ruler, AWS's matching library.

mod matcher;

use serde_json::Value;
use std::{ptr, rc::Rc};

use crate::json_path::{InvalidValue, JsonNode};
use matcher::Matcher;

/// EventBridge's limit for the combinations of `$or` branches.
const MAX_COMBINATIONS: usize = 1000;
/// The limit for the fields of one combination.
const MAX_FIELDS: usize = 100;
/// Each condition holds its whole path.
const MAX_PATH_BYTES: usize = 512;

/// A pattern with every `$or` expanded. It matches if all conditions of one combination hold.
pub(crate) struct Pattern(Vec<Combination>);

pub(crate) type Combination = Vec<Rc<Condition>>;

pub(crate) struct Condition {
    /// Member names joined by dots.
    pub(crate) field: String,
    any_of: Vec<Matcher>,
}

/// The arrays that enclose a value, each with the index of the element that contains it.
type ArrayTrail<'a> = Vec<(&'a Value, usize)>;

impl Pattern {
    pub(crate) fn parse(node: &JsonNode<'_>) -> Result<Self, InvalidValue> {
        expand(node, "").map(Self)
    }

    pub(crate) fn combinations(&self) -> &[Combination] {
        &self.0
    }

    pub(crate) fn matches(&self, event: &Value) -> bool {
        self.0.iter().any(|conditions| {
            let matches = conditions
                .iter()
                .map(|condition| condition.find_matches(event));
            let matches: Option<Vec<_>> = matches.collect();
            matches.is_some_and(|matches| has_consistent_choice(&matches, &Vec::new()))
        })
    }
}

/// Returns the strings, numbers, booleans and nulls at a dotted path.
pub(crate) fn values_at<'a>(event: &'a Value, field: &str) -> Vec<&'a Value> {
    let mut values = Vec::new();
    visit_leaves(event, Some(field), &mut Vec::new(), &mut |value, _| {
        values.push(value)
    });
    values
}

fn expand(object: &JsonNode<'_>, prefix: &str) -> Result<Vec<Combination>, InvalidValue> {
    let mut combinations = vec![Combination::new()];
    for (name, node) in object.members()? {
        let field = format!("{prefix}{name}");
        if field.len() > MAX_PATH_BYTES {
            return Err(node.invalid(format!(
                "a field's path has more than {MAX_PATH_BYTES} bytes"
            )));
        }
        let choices = match node.value {
            _ if name == "$or" => expand_or(&node, prefix)?,
            Value::Object(_) => expand(&node, &format!("{field}."))?,
            Value::Array(_) => {
                let any_of = node
                    .items()?
                    .iter()
                    .map(Matcher::parse)
                    .collect::<Result<_, _>>()?;
                vec![vec![Rc::new(Condition { field, any_of })]]
            }
            value => return Err(node.invalid(format!("values must be in an array: [{value}]"))),
        };
        check_combinations(&node, combinations.len() * choices.len())?;
        combinations = combinations
            .iter()
            .flat_map(|before| {
                choices
                    .iter()
                    .map(|choice| [before.as_slice(), choice].concat())
            })
            .collect();
        if combinations.iter().any(|fields| fields.len() > MAX_FIELDS) {
            return Err(node.invalid(format!("a pattern can test at most {MAX_FIELDS} fields")));
        }
    }
    Ok(combinations)
}

fn expand_or(node: &JsonNode<'_>, prefix: &str) -> Result<Vec<Combination>, InvalidValue> {
    let branches = node.items()?;
    if branches.len() < 2 {
        return Err(node.invalid("`$or` needs at least two patterns"));
    }
    let mut combinations = Vec::new();
    for branch in &branches {
        combinations.extend(expand(branch, prefix)?);
        check_combinations(node, combinations.len())?;
    }
    Ok(combinations)
}

fn check_combinations(node: &JsonNode<'_>, count: usize) -> Result<(), InvalidValue> {
    match count {
        ..=MAX_COMBINATIONS => Ok(()),
        _ => Err(node.invalid(format!(
            "`$or` gives more than {MAX_COMBINATIONS} combinations; split the rule"
        ))),
    }
}

impl Condition {
    /// Tests a leaf of an event; `None` stands for a field that is absent.
    pub(crate) fn accepts(&self, value: Option<&Value>) -> bool {
        self.any_of.iter().any(|matcher| matcher.matches(value))
    }

    /// Returns where the condition holds, or `None` if it holds nowhere.
    fn find_matches<'a>(&self, event: &'a Value) -> Option<Vec<ArrayTrail<'a>>> {
        let mut trails = Vec::new();
        let mut is_present = false;
        visit_leaves(
            event,
            Some(&self.field),
            &mut Vec::new(),
            &mut |value, trail| {
                is_present = true;
                if self.accepts(Some(value)) {
                    trails.push(trail.clone());
                }
            },
        );
        if !is_present && self.accepts(None) {
            trails.push(ArrayTrail::new());
        }
        (!trails.is_empty()).then_some(trails)
    }
}

/// Visits the leaves at `path`, or at `value` itself if there is no path left.
fn visit_leaves<'a>(
    value: &'a Value,
    path: Option<&str>,
    trail: &mut ArrayTrail<'a>,
    visit: &mut dyn FnMut(&'a Value, &ArrayTrail<'a>),
) {
    match (value, path) {
        (Value::Array(items), _) => {
            for (index, item) in items.iter().enumerate() {
                trail.push((value, index));
                visit_leaves(item, path, trail, visit);
                trail.pop();
            }
        }
        (Value::Object(members), Some(path)) => {
            // A dot either separates two names or is part of one.
            let splits = path.match_indices('.').map(|(at, _)| path.split_at(at));
            for (name, rest) in splits.chain([(path, "")]) {
                if let Some(member) = members.get(name) {
                    visit_leaves(member, rest.strip_prefix('.'), trail, visit);
                }
            }
        }
        (Value::Object(_), None) | (_, Some(_)) => {}
        (leaf, None) => visit(leaf, trail),
    }
}

/// Returns whether one match can be chosen for each condition, such that no two are in different
/// elements of the same array.
fn has_consistent_choice<'a>(matches: &[Vec<ArrayTrail<'a>>], chosen: &ArrayTrail<'a>) -> bool {
    let Some((candidates, rest)) = matches.split_first() else {
        return true;
    };
    let conflicts = |&(array, index): &(&Value, usize)| {
        chosen
            .iter()
            .any(|&(other, at)| ptr::eq(array, other) && index != at)
    };
    candidates.iter().any(|trail| {
        !trail.iter().any(conflicts)
            && has_consistent_choice(rest, &[chosen.as_slice(), trail].concat())
    })
}

#[cfg(test)]
mod tests;
