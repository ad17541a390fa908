//! The JSON of an answer, written member by member. Values are `serde_json`'s to write.

use base64::{engine::general_purpose::STANDARD, write::EncoderWriter};
use kms_ops::{Secret, ShownPrincipal};
use serde::Serialize;
use std::{fmt::Display, io::Write};

/// Most answers fit.
const USUAL_BYTES: usize = 512;

/// An object or a list, as text.
pub(super) struct Json(Vec<u8>);

/// An answer's object under construction; members without a value are left out, never null.
pub(super) struct Answer(Vec<u8>);

/// What a member can have.
pub(super) trait MemberValue {
    fn write(&self, text: &mut Vec<u8>);
}

impl<T: Serialize> MemberValue for T {
    fn write(&self, text: &mut Vec<u8>) {
        // Neither a vector can fail, nor texts and numbers.
        let _ = serde_json::to_writer(text, self);
    }
}

impl MemberValue for Json {
    fn write(&self, text: &mut Vec<u8>) {
        text.extend_from_slice(&self.0);
    }
}

/// A list.
impl FromIterator<Self> for Json {
    fn from_iter<I: IntoIterator<Item = Self>>(items: I) -> Self {
        let items: Vec<Vec<u8>> = items.into_iter().map(Vec::from).collect();
        Self([b"[", &items.join(&b',')[..], b"]"].concat())
    }
}

impl From<Json> for Vec<u8> {
    fn from(json: Json) -> Self {
        json.0
    }
}

impl Default for Answer {
    fn default() -> Self {
        Self(Vec::with_capacity(USUAL_BYTES))
    }
}

impl Answer {
    pub(super) fn with(mut self, name: &'static str, value: impl MemberValue) -> Self {
        self.begin(name);
        value.write(&mut self.0);
        self
    }

    pub(super) fn with_some(self, name: &'static str, value: Option<impl MemberValue>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    pub(super) fn with_text(self, name: &'static str, value: &dyn Display) -> Self {
        self.with(name, format_args!("{value}"))
    }

    pub(super) fn with_blob(mut self, name: &'static str, bytes: &[u8]) -> Self {
        self.begin(name);
        self.0.push(b'"');
        // A vector cannot fail; the last bytes are written when the encoder is dropped.
        let _ = EncoderWriter::new(&mut self.0, &STANDARD).write_all(bytes);
        self.0.push(b'"');
        self
    }

    /// Under the first name an identity, under the second a service.
    pub(super) fn with_principal(
        self,
        [identity, service]: [&'static str; 2],
        principal: &ShownPrincipal,
    ) -> Self {
        match principal {
            ShownPrincipal::Identity(name) => self.with(identity, name.as_str()),
            ShownPrincipal::Service(name) => self.with(service, name.as_str()),
        }
    }

    /// A secret in the clear under `name`, or in its envelope.
    pub(super) fn with_secret(self, name: &'static str, secret: &Secret) -> Self {
        match secret {
            Secret::Plaintext(bytes) => self.with_blob(name, bytes),
            Secret::ForRecipient(envelope) => self.with_blob("CiphertextForRecipient", envelope),
        }
    }

    /// `Truncated` always, `NextMarker` only when there is more.
    pub(super) fn with_page(self, truncated: bool, next_marker: Option<&str>) -> Self {
        self.with("Truncated", truncated)
            .with_some("NextMarker", next_marker)
    }

    pub(super) fn done(mut self) -> Json {
        if self.0.is_empty() {
            self.0.push(b'{');
        }
        self.0.push(b'}');
        Json(self.0)
    }

    fn begin(&mut self, name: &'static str) {
        self.0.push(if self.0.is_empty() { b'{' } else { b',' });
        name.write(&mut self.0);
        self.0.push(b':');
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine;
    use proptest::prelude::*;
    use serde_json::json;

    proptest! {
        #[test]
        fn whatever_members_hold_is_read_back(
            text in any::<String>(),
            blob in proptest::collection::vec(any::<u8>(), 0..5_000),
            items in 0..3_usize,
        ) {
            let item = |_| Answer::default().with_text("Text", &text).done();
            let written = Answer::default()
                .with_some("Absent", None::<u32>)
                .with_blob("Blob", &blob)
                .with("Empty", Answer::default().done())
                .with("List", (0..items).map(item).collect::<Json>())
                .done();
            let read = crate::validate::parse_object(&written.0).unwrap();
            let list = vec![json!({ "Text": text }); items];
            let wanted = json!({ "Blob": STANDARD.encode(&blob), "Empty": {}, "List": list });
            prop_assert_eq!(Some(&read), wanted.as_object());
        }
    }
}
