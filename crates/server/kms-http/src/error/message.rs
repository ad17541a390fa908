use std::{fmt, ops::Deref};

/// Most characters of a message. Denials name two ARNs, which are longer than most messages.
const MOST_CHARS: usize = 4096;
/// Of these, what is kept of the end: what was wrong often stands behind what was sent.
const END_CHARS: usize = 1024;

/// The text of a refusal, as the client and the audit record have it. Cut in its middle when it is
/// long: a refusal repeats a part of what a caller sent, and never all of it.
#[derive(Clone, PartialEq, Eq)]
pub struct Message(String);

impl From<String> for Message {
    fn from(text: String) -> Self {
        // Bytes are counted first, because nearly every message is short.
        let count = match text.len() <= MOST_CHARS {
            true => 0,
            false => text.chars().count(),
        };
        if count <= MOST_CHARS {
            return Self(text);
        }
        let start = text.chars().take(MOST_CHARS - END_CHARS - 1);
        let end = text.chars().skip(count - END_CHARS);
        Self(start.chain(['…']).chain(end).collect())
    }
}

impl From<&str> for Message {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_message_keeps_its_beginning_and_its_end() {
        let sent = "ä".repeat(1 << 20);
        let message = Message::from(format!("Value '{sent}' at 'keyId' is no key"));
        assert_eq!(message.chars().count(), MOST_CHARS);
        assert!(message.starts_with("Value 'ää") && message.ends_with("ää' at 'keyId' is no key"));
        let most = "ä".repeat(MOST_CHARS);
        assert_eq!(*Message::from(most.clone()), *most);
    }
}
