//! Tracks where a value is in a JSON document, so that an error can give its line and column.

use kms_config::ContentError;
use serde_json::{Deserializer, Value};
use std::{iter, rc::Rc};

/// A value, and the member names and array indexes that lead to it.
#[derive(Clone)]
pub(crate) struct JsonNode<'a> {
    pub(crate) value: &'a Value,
    path: Option<Rc<PathStep>>,
}

/// Siblings share the steps to their parent, so a long name is not copied for each value below it.
struct PathStep {
    name: String,
    parent: Option<Rc<PathStep>>,
}

/// A value that is valid JSON, but not allowed where it is.
#[derive(Debug)]
pub(crate) struct InvalidValue {
    pub(crate) path: Vec<String>,
    pub(crate) reason: String,
}

impl<'a> JsonNode<'a> {
    pub(crate) fn root(value: &'a Value) -> Self {
        Self { value, path: None }
    }

    /// Returns another value at the same path, such as the document that a string contains.
    pub(crate) fn with_value<'b>(&self, value: &'b Value) -> JsonNode<'b> {
        JsonNode {
            value,
            path: self.path.clone(),
        }
    }

    pub(crate) fn invalid(&self, reason: impl Into<String>) -> InvalidValue {
        let steps = iter::successors(self.path.as_deref(), |step| step.parent.as_deref());
        let mut path: Vec<_> = steps.map(|step| step.name.clone()).collect();
        path.reverse();
        InvalidValue {
            path,
            reason: reason.into(),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<Self> {
        Some(self.child(name.to_owned(), self.value.get(name)?))
    }

    pub(crate) fn require(&self, name: &str) -> Result<Self, InvalidValue> {
        self.get(name)
            .ok_or_else(|| self.invalid(format!("`{name}` is missing")))
    }

    pub(crate) fn text(&self) -> Result<&'a str, InvalidValue> {
        self.value
            .as_str()
            .ok_or_else(|| self.invalid("expected a string"))
    }

    pub(crate) fn members(&self) -> Result<Vec<(&'a str, Self)>, InvalidValue> {
        let object = self.value.as_object().filter(|object| !object.is_empty());
        let members = object
            .ok_or_else(|| self.invalid("expected a non-empty object"))?
            .iter();
        Ok(members
            .map(|(name, value)| (name.as_str(), self.child(name.clone(), value)))
            .collect())
    }

    pub(crate) fn items(&self) -> Result<Vec<Self>, InvalidValue> {
        let array = self.value.as_array().filter(|array| !array.is_empty());
        let items = array
            .ok_or_else(|| self.invalid("expected a non-empty array"))?
            .iter();
        Ok(items
            .enumerate()
            .map(|(index, value)| self.child(index.to_string(), value))
            .collect())
    }

    /// Fails unless this is an object whose members all have one of the `known` names.
    pub(crate) fn check_members(&self, known: &[&str]) -> Result<(), InvalidValue> {
        match self
            .members()?
            .iter()
            .find(|(name, _)| !known.contains(name))
        {
            Some((_, node)) => {
                Err(node.invalid(format!("unknown field; use {}", known.join(", "))))
            }
            None => Ok(()),
        }
    }

    fn child(&self, name: String, value: &'a Value) -> Self {
        let parent = self.path.clone();
        Self {
            value,
            path: Some(Rc::new(PathStep { name, parent })),
        }
    }
}

impl InvalidValue {
    /// Finds the value in `document`. A path that leads into a string has that string's position.
    pub(crate) fn locate(&self, document: &str) -> ContentError {
        let mut rest = document.trim_start();
        for step in &self.path {
            rest = find_child(rest, step).unwrap_or(rest);
        }
        let path = format!("/{}", self.path.join("/"));
        ContentError::new(
            document,
            document.len() - rest.len(),
            Some(&path),
            &self.reason,
        )
    }
}

/// Returns the text from a child of the object or array that `text` starts with.
fn find_child<'a>(text: &'a str, step: &str) -> Option<&'a str> {
    let mut rest = text.strip_prefix(['{', '['])?.trim_start();
    let mut found = None;
    let mut index = 0_usize;
    while !rest.starts_with(['}', ']']) {
        let name = match text.starts_with('{') {
            true => take_value(&mut rest)?,
            false => index.to_string().into(),
        };
        // If a name occurs twice, the last member counts.
        if name == step {
            found = Some(rest);
        }
        take_value(&mut rest)?;
        index += 1;
    }
    found
}

/// Removes a value and the separator after it from the start of `text`.
fn take_value(text: &mut &str) -> Option<Value> {
    let mut values = Deserializer::from_str(text).into_iter();
    let value = values.next()?.ok()?;
    let rest = text.get(values.byte_offset()..)?;
    *text = rest.trim_start_matches(|c: char| c.is_whitespace() || c == ',' || c == ':');
    Some(value)
}
