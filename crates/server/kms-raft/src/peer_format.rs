//! A member as entries, snapshots and stored states hold it.
//!
//! ```text
//! without a key    cluster ‖ api ‖ incarnation               as before keys were pinned
//! with one         "+key" ‖ cluster ‖ api ‖ incarnation ‖ key
//! ```
//!
//! The codec is positional, and a member lies deep inside the consensus library's types, whose
//! frame has one version for all. So the member says itself which form it has, by a first text that
//! is no address: an address has a colon.

use crate::{NodeIncarnation, Peer};
use kms_crypto::KeyPin;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, SeqAccess, Visitor},
};
use std::fmt;

const WITH_KEY: &str = "+key";

impl Serialize for Peer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            cluster,
            api,
            incarnation,
            key,
        } = self;
        match key {
            // What a release of before can read as well, until every member is known to know more.
            None => (cluster, api, incarnation).serialize(serializer),
            Some(key) => (WITH_KEY, cluster, api, incarnation, key).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Peer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // As many as there can be; the shorter form leaves the last two unread.
        deserializer.deserialize_tuple(5, PeerVisitor)
    }
}

struct PeerVisitor;

impl<'de> Visitor<'de> for PeerVisitor {
    type Value = Peer;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a member of a Region")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Peer, A::Error> {
        let first: String = next(&mut parts)?;
        let has_key = first == WITH_KEY;
        let cluster = match has_key {
            true => next(&mut parts)?,
            false => first,
        };
        let api: String = next(&mut parts)?;
        let incarnation: NodeIncarnation = next(&mut parts)?;
        let key: Option<KeyPin> = has_key.then(|| next(&mut parts)).transpose()?;
        Ok(Peer {
            cluster,
            api,
            incarnation,
            key,
        })
    }
}

fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(parts: &mut A) -> Result<T, A::Error> {
    parts
        .next_element()?
        .ok_or_else(|| A::Error::custom("a member record is truncated"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_state::{decode, encode};

    fn peer(key: Option<KeyPin>) -> Peer {
        Peer {
            cluster: "10.1.0.11:9101".to_owned(),
            api: "10.1.0.11:8101".to_owned(),
            incarnation: NodeIncarnation([7; 16]),
            key,
        }
    }

    /// As releases before 0032 wrote it, and as they read it.
    #[test]
    fn a_member_without_a_key_has_its_old_form() {
        let golden = "000000000e0000000000000031302e312e302e31313a393130310e0000000000000031302e31\
                      2e302e31313a3831303107070707070707070707070707070707";
        let bytes = encode(&peer(None));
        assert_eq!(hex::encode(&bytes), golden);
        assert_eq!(decode::<Peer>(&bytes).unwrap(), peer(None));
    }

    #[test]
    fn members_of_both_forms_stand_side_by_side() {
        let members = vec![peer(Some(KeyPin::of(b"a"))), peer(None), Peer::default()];
        assert_eq!(decode::<Vec<Peer>>(&encode(&members)).unwrap(), members);
        let bytes = encode(&peer(Some(KeyPin::of(b"a"))));
        for end in 0..bytes.len() {
            assert!(decode::<Peer>(&bytes[..end]).is_err(), "cut at {end}");
        }
    }
}
