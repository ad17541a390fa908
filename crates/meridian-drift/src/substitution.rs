//! Translates a key's settings from one Region to another.

use serde_json::Value;
use std::collections::BTreeSet;

const SERVICE_DOMAINS: [&str; 2] = [".amazonaws.com", ".amazonaws.com.cn"];

/// Replaces a Region in the ARNs and service names of one document.
pub(crate) struct RegionSubstitution<'a> {
    from: &'a str,
    to: &'a str,
    strings: BTreeSet<&'a str>,
}

impl<'a> RegionSubstitution<'a> {
    pub(crate) fn new(from: &'a str, to: &'a str, document: &'a Value) -> Self {
        let mut strings = BTreeSet::new();
        let mut pending = vec![document];
        while let Some(value) = pending.pop() {
            match value {
                Value::Array(items) => pending.extend(items),
                Value::Object(members) => pending.extend(members.values()),
                _ => strings.extend(value.as_str()),
            }
        }
        Self { from, to, strings }
    }

    /// Translates the document or a part of it.
    pub(crate) fn apply(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => self.apply_to_text(text).into(),
            Value::Array(items) => items.iter().map(|item| self.apply(item)).collect(),
            Value::Object(members) => members
                .iter()
                .map(|(name, value)| (name, self.apply(value)))
                .collect(),
            other => other.clone(),
        }
    }

    pub(crate) fn apply_to_text(&self, text: &str) -> String {
        let Self { from, to, .. } = self;
        let replaced = match text.splitn(5, ':').collect::<Vec<_>>().as_slice() {
            ["arn", partition, service, region, rest] if region == from => {
                format!("arn:{partition}:{service}:{to}:{rest}")
            }
            [name] if SERVICE_DOMAINS.iter().any(|domain| name.ends_with(domain)) => {
                name.replace(&format!(".{from}."), &format!(".{to}."))
            }
            _ => return text.to_owned(),
        };
        // A document that has both forms was written for both Regions. Substituting would give one
        // Region's permissions to the principals of the other.
        match self.strings.contains(replaced.as_str()) {
            true => text.to_owned(),
            false => replaced,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn translate(document: &Value) -> Value {
        RegionSubstitution::new("us-east-1", "eu-west-1", document).apply(document)
    }

    #[test]
    fn only_the_region_of_an_arn_or_a_service_name_is_replaced() {
        let document = |region| {
            json!([
                format!("arn:aws:logs:{region}:1:log-group:us-east-1:*"),
                {"Service": format!("logs.{region}.amazonaws.com")},
                "arn:aws:iam::1:role/us-east-1",
                "arn:aws:s3:::logs.us-east-1.amazonaws.com",
                "s3.us-east-10.amazonaws.com",
                "app.us-east-1.example.com",
                "us-east-1",
            ])
        };
        assert_eq!(translate(&document("us-east-1")), document("eu-west-1"));
    }

    #[test]
    fn a_value_that_is_given_for_both_regions_is_kept() {
        let both = json!({"a": "s3.us-east-1.amazonaws.com", "b": ["s3.eu-west-1.amazonaws.com"]});
        assert_eq!(translate(&both), both);
    }
}
