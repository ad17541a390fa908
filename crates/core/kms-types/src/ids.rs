use serde::Deserialize;
use std::{fmt, str::FromStr};

use crate::{
    ParseError, Timestamp, as_text,
    key_id::{parse_uuid, set_uuid_v4_bits, uuid_ascii},
    text_identifier,
};

/// A node's number inside its Region, from 1.
pub type NodeId = u64;

macro_rules! uuid_identifier {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
        #[serde(try_from = "String")]
        pub struct $name([u8; 16]);

        text_identifier!($name, |id| as_text(&uuid_ascii(&id.0)));

        impl $name {
            /// A fresh UUID version 4 from 16 random bytes [RFC9562 §5.4].
            pub fn from_random(mut bytes: [u8; 16]) -> Self {
                set_uuid_v4_bits(&mut bytes);
                Self(bytes)
            }

            /// The 16 bytes behind the text.
            pub fn bytes(&self) -> &[u8; 16] {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = ParseError;
            fn from_str(text: &str) -> Result<Self, ParseError> {
                parse_uuid(text).map(Self).ok_or_else(|| ParseError::new($what, "a lower-case UUID", text))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(as_text(&uuid_ascii(&self.0)))
            }
        }
    };
}

uuid_identifier! {
    /// One Meridian deployment: all Regions that share keys.
    DeploymentId, "deployment id"
}
uuid_identifier! {
    /// Identity of one Region's history; changes when the Region is rebuilt or restored.
    Incarnation, "incarnation"
}
uuid_identifier! {
    /// Identifies one sequence of log entries of a Region. It is drawn at random when the Region
    /// is founded or restored, so two histories differ even if their configurations are equal.
    HistoryId, "history id"
}
uuid_identifier! {
    /// One proposed write; the same id applied twice has one effect (invariant B4).
    ProposalId, "proposal id"
}
uuid_identifier! {
    /// One API call; the `x-amzn-RequestId` header and the audit record's `requestID`.
    RequestId, "request id"
}

impl ProposalId {
    /// An id that begins with the time, and has 74 random bits behind it. Such ids stand side by
    /// side in the table that remembers them, where random ones each touch another part of it.
    pub fn dated(time: Timestamp, mut bytes: [u8; 16]) -> Self {
        let [_, _, millis @ ..] = time.as_millis().to_be_bytes();
        bytes[..6].copy_from_slice(&millis);
        Self::from_random(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dated_ids_are_in_the_order_of_time_and_read_back() {
        let at = |ms, random| ProposalId::dated(Timestamp::from_millis(ms), [random; 16]);
        let now = 1_770_000_000_000;
        assert!(at(now, 255) < at(now + 1, 0));
        assert_ne!(at(now, 1), at(now, 2));
        assert_eq!(ProposalId::from_random(*at(now, 1).bytes()), at(now, 1));
    }
}
