//! The parameters of a URL, or of a request in AWS's Query protocol.

use std::{collections::BTreeMap, fmt};

#[derive(Clone, Default)]
pub(crate) struct Form(BTreeMap<String, String>);

impl Form {
    pub(crate) fn new(pairs: &[(&str, &str)]) -> Self {
        Self(
            pairs
                .iter()
                .map(|&(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    pub(crate) fn add_encoded(&mut self, encoded: &[u8]) {
        self.0.extend(form_urlencoded::parse(encoded).into_owned());
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(crate) fn non_empty(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    pub(crate) fn is_true(&self, name: &str) -> bool {
        self.text(name).eq_ignore_ascii_case("true")
    }

    /// Returns the parameters whose names start with `prefix`.
    pub(crate) fn pairs(&self, prefix: &str) -> Vec<(&str, &str)> {
        let matching = self.0.iter().filter(|(name, _)| name.starts_with(prefix));
        matching
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect()
    }

    /// Like [`Self::pairs`], but without the names.
    pub(crate) fn values(&self, prefix: &str) -> Vec<&str> {
        self.pairs(prefix)
            .into_iter()
            .map(|(_, value)| value)
            .collect()
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.into(), value.into());
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Replaces the list whose members are named `prefix` and a number.
    pub(crate) fn set_list(&mut self, prefix: &str, values: &[&str]) {
        self.0.retain(|name, _| !name.starts_with(prefix));
        for (number, value) in (1..).zip(values) {
            self.set(&format!("{prefix}{number}"), value);
        }
    }
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            &form_urlencoded::Serializer::new(String::new())
                .extend_pairs(&self.0)
                .finish(),
        )
    }
}
