//! The id of a multi-Region key names the Region that made it, so that no other can claim to have
//! made it where the key is not known yet (invariant K1).

use kms_types::{KeyId, KeyIdKind, Region};
use sha2::{Digest, Sha256};

/// How many of the 16 bytes say who made the key. The other 80 bits are random: among a million
/// keys two are equal with a probability of 2^-41.
const MAKER_BYTES: usize = 6;

/// An id for a key that `region` makes, from 16 random bytes.
pub fn multi_region_key_id(region: &Region, random: [u8; 16]) -> KeyId {
    let mut bytes = random;
    let maker = maker(region, &random);
    let start = bytes.len() - MAKER_BYTES;
    bytes
        .iter_mut()
        .skip(start)
        .zip(maker)
        .for_each(|(to, from)| *to = from);
    KeyId::from_parts(KeyIdKind::MultiRegion, bytes)
}

/// True when the id is one that `region` could have made. Of ids from before this rule it is false.
pub fn is_made_by(key: &KeyId, region: &Region) -> bool {
    key.is_multi_region() && multi_region_key_id(region, *key.bytes()) == *key
}

/// A hash over the Region and the random bytes, which are all but the last [`MAKER_BYTES`].
fn maker(region: &Region, random: &[u8; 16]) -> impl Iterator<Item = u8> {
    let hash = Sha256::new()
        .chain_update(b"meridian/v1/key-maker")
        .chain_update(
            random
                .split_last_chunk::<MAKER_BYTES>()
                .map_or(&[][..], |(random, _)| random),
        )
        .chain_update(region.as_str())
        .finalize();
    hash.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_the_region_that_made_it_and_no_other() {
        let regions: [Region; 3] =
            ["us-east-1", "us-east-2", "eu-west-1"].map(|r| r.parse().unwrap());
        for n in 0..200 {
            let made = multi_region_key_id(&regions[0], [n; 16]);
            assert!(is_made_by(&made, &regions[0]));
            assert!(!regions[1..].iter().any(|other| is_made_by(&made, other)));
        }
        let single = KeyId::from_random(KeyIdKind::SingleRegion, [1; 16]);
        assert!(!is_made_by(&single, &regions[0]));
    }
}
