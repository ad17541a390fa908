//! Follows the `NextMarker` of KMS's list operations.

use serde_json::Value;

/// Collects a list from its pages. The caller sends the requests, so it chooses retries and limits.
pub struct Pager<'a> {
    member: &'a str,
    next_input: Option<Value>,
    /// The entries of the pages so far.
    pub entries: Vec<Value>,
}

impl<'a> Pager<'a> {
    /// `member` names the array in each response, and `input` is the first request.
    pub fn new(member: &'a str, input: Value) -> Self {
        Self {
            member,
            next_input: Some(input),
            entries: Vec::new(),
        }
    }

    /// Returns `None` after the last page.
    pub fn next_input(&self) -> Option<Value> {
        self.next_input.clone()
    }

    /// Adds the response to [`Self::next_input`].
    pub fn add(&mut self, mut page: Value) {
        if let Some(Value::Array(entries)) = page.get_mut(self.member) {
            self.entries.append(entries);
        }
        match (page.get("NextMarker"), &mut self.next_input) {
            (Some(marker @ Value::String(_)), Some(Value::Object(input))) => {
                input.insert("Marker".into(), marker.clone());
            }
            _ => self.next_input = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_request_repeats_the_input_with_the_last_marker() {
        let mut pager = Pager::new("Grants", json!({ "KeyId": "k" }));
        for (entries, marker) in [(json!([1, 2]), "a"), (json!([]), "b")] {
            pager.add(json!({ "Grants": entries, "NextMarker": marker }));
            assert_eq!(
                pager.next_input(),
                Some(json!({ "KeyId": "k", "Marker": marker }))
            );
        }
        pager.add(json!({ "Grants": [3], "NextMarker": null }));
        assert_eq!(pager.next_input(), None);
        assert_eq!(pager.entries, [1, 2, 3]);
    }
}
