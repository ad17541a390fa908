//! Accessors for JSON documents. They treat a missing or mistyped member as empty, because
//! validating requests is the emulator's job.

use serde_json::Value;

pub(crate) trait JsonExt {
    fn member(&self, name: &str) -> &Value;

    fn items_mut(&mut self, name: &str) -> &mut [Value];

    fn set(&mut self, name: &str, value: impl Into<Value>);

    fn remove(&mut self, name: &str) -> Option<Value>;

    fn text(&self, name: &str) -> &str {
        self.member(name).as_str().unwrap_or_default()
    }

    fn non_empty(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    fn is_true(&self, name: &str) -> bool {
        self.member(name) == true
    }

    fn items(&self, name: &str) -> &[Value] {
        self.member(name).as_array().map_or(&[], Vec::as_slice)
    }
}

impl JsonExt for Value {
    fn member(&self, name: &str) -> &Value {
        self.get(name).unwrap_or(&Value::Null)
    }

    /// A single object counts as a list of one.
    fn items_mut(&mut self, name: &str) -> &mut [Value] {
        match self.get_mut(name) {
            Some(Value::Array(items)) => items,
            Some(object @ Value::Object(_)) => std::slice::from_mut(object),
            _ => &mut [],
        }
    }

    fn set(&mut self, name: &str, value: impl Into<Value>) {
        if let Some(object) = self.as_object_mut() {
            object.insert(name.to_owned(), value.into());
        }
    }

    fn remove(&mut self, name: &str) -> Option<Value> {
        self.as_object_mut()?.remove(name)
    }
}
