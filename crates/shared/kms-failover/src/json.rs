//! JSON as AWS writes it: a member may be absent, and a list of one may be just that one.

use serde_json::Value;
use std::collections::BTreeMap;

/// Ways into a value that never fail: what is not there is empty.
pub trait Lenient {
    fn at(&self, name: &str) -> &Value;
    fn items(&self) -> &[Value];
    fn members(&self) -> impl Iterator<Item = (&String, &Value)>;
    fn set(&mut self, name: &str, value: impl Into<Value>);
    fn unset(&mut self, name: &str);

    fn text(&self, name: &str) -> &str {
        self.at(name).as_str().unwrap_or_default()
    }

    /// Like `at`, in any case: Athena writes the names of a record's fields in lower case.
    fn field(&self, name: &str) -> &Value {
        let found = self
            .members()
            .find(|(own, _)| own.eq_ignore_ascii_case(name));
        found.map_or(&Value::Null, |(_, value)| value)
    }

    /// Returns a [`field`](Self::field) that is a text and not empty.
    fn field_text(&self, name: &str) -> Option<&str> {
        self.field(name).as_str().filter(|text| !text.is_empty())
    }

    fn optional(&self, name: &str) -> Option<String> {
        Some(self.text(name).to_owned()).filter(|text| !text.is_empty())
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        self.items().iter().filter_map(Value::as_str)
    }

    /// The members that are texts.
    fn pairs(&self) -> BTreeMap<String, String> {
        self.members()
            .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
            .collect()
    }
}

impl Lenient for Value {
    fn at(&self, name: &str) -> &Value {
        self.get(name).unwrap_or(&Value::Null)
    }

    fn items(&self) -> &[Value] {
        match self {
            Self::Null => &[],
            Self::Array(items) => items,
            one => std::slice::from_ref(one),
        }
    }

    fn members(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.as_object().into_iter().flatten()
    }

    fn set(&mut self, name: &str, value: impl Into<Value>) {
        if let Some(members) = self.as_object_mut() {
            members.insert(name.to_owned(), value.into());
        }
    }

    fn unset(&mut self, name: &str) {
        if let Some(members) = self.as_object_mut() {
            members.remove(name);
        }
    }
}

/// The value with each of its texts changed.
pub fn map_texts(value: &Value, change: &dyn Fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => change(text).into(),
        Value::Array(items) => items.iter().map(|item| map_texts(item, change)).collect(),
        Value::Object(members) => members
            .iter()
            .map(|(name, member)| (name.clone(), map_texts(member, change)))
            .collect(),
        other => other.clone(),
    }
}

/// The items of the first, then those of the second that are new; of objects, member by member.
pub fn union(first: &Value, second: &Value) -> Value {
    if first.is_object() {
        let members = first.members();
        return members
            .map(|(name, member)| (name, union(member, second.at(name))))
            .collect();
    }
    let known = first.items();
    let mut new = second
        .items()
        .iter()
        .filter(|item| !known.contains(item))
        .peekable();
    match new.peek() {
        None => first.clone(),
        Some(_) => known.iter().chain(new).cloned().collect(),
    }
}
