//! That a log has a record, in one text: the way from its leaf to the root, and the checkpoint that
//! others have signed [C2SP:tlog].

use base64::{Engine, engine::general_purpose::STANDARD};
use std::{fmt, str::FromStr};

use crate::{Checkpoint, Hash, Note, NoteError, included, leaf};

const FORMAT: &str = "c2sp.org/tlog-proof@v1";
const INDEX: &str = "index ";
const EXTRA: &str = "extra ";
/// A tree with a longer way has more leaves than there can be.
const MOST_HASHES: usize = 63;

/// A record's place in a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof {
    /// Which record it is, from 0.
    pub index: u64,
    /// The hashes beside the way, from the leaf upwards.
    pub path: Vec<Hash>,
    /// Of the tree that has it.
    pub checkpoint: Note,
}

impl Proof {
    /// The log that has this very record; none when it has another one there. Whose signatures the
    /// checkpoint needs, the caller knows.
    pub fn of(&self, record: &[u8]) -> Result<Option<Checkpoint>, NoteError> {
        let signed = Checkpoint::read(&self.checkpoint)?;
        let root = included(leaf(record), self.index, signed.size, &self.path);
        Ok(Some(signed).filter(|signed| root == Some(signed.root)))
    }
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{FORMAT}\n{INDEX}{}", self.index)?;
        for hash in &self.path {
            writeln!(f, "{}", STANDARD.encode(hash))?;
        }
        write!(f, "\n{}", self.checkpoint)
    }
}

impl FromStr for Proof {
    type Err = NoteError;

    fn from_str(text: &str) -> Result<Self, NoteError> {
        let malformed = |why| NoteError::Malformed(why);
        let (head, checkpoint) = text.split_once("\n\n").ok_or(malformed("no checkpoint"))?;
        let mut lines = head.lines();
        if lines.next() != Some(FORMAT) {
            return Err(malformed("not an inclusion proof"));
        }
        // What others add means nothing here.
        let mut lines = lines.skip_while(|line| line.starts_with(EXTRA));
        let index = lines.next().and_then(|line| line.strip_prefix(INDEX));
        let index = index.and_then(|index| index.parse().ok());
        let hash = |line: &str| Hash::try_from(STANDARD.decode(line).ok()?).ok();
        let path: Option<Vec<Hash>> = lines.map(hash).collect();
        let path = path.filter(|path| path.len() <= MOST_HASHES);
        Ok(Self {
            index: index.ok_or(malformed("no index"))?,
            path: path.ok_or(malformed("invalid hash line"))?,
            checkpoint: checkpoint.parse()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Frontier, Tree};
    use kms_crypto::SigningKey;
    use zeroize::Zeroizing;

    const RECORDS: [&[u8]; 5] = [b"a", b"b", b"c", b"d", b"e"];

    fn proof(index: u64) -> Proof {
        let leaves: Vec<Hash> = RECORDS.map(leaf).into();
        let mut grown = Frontier::default();
        grown.extend(leaves.iter().copied());
        let mut checkpoint = Checkpoint::of("example.com/audit", &grown).note();
        let key = SigningKey::from_seed(Zeroizing::new([1; 32]));
        checkpoint.sign("example.com/audit", &key);
        let tree = Tree::new(Frontier::default(), leaves);
        Proof {
            index,
            path: tree.path(index, 5).unwrap(),
            checkpoint,
        }
    }

    #[test]
    fn a_proof_is_of_one_record_in_one_place() {
        for (index, record) in (0..).zip(RECORDS) {
            let proof = proof(index);
            let read: Proof = proof.to_string().parse().unwrap();
            assert_eq!(read, proof);
            for other in RECORDS {
                let log = read.of(other).unwrap().map(|log| (log.origin, log.size));
                let expected = Some(("example.com/audit".to_owned(), 5));
                assert_eq!(log, expected.filter(|_| other == record));
            }
        }
    }

    #[test]
    fn what_others_add_is_left_alone_and_what_is_missing_is_not() {
        let text = proof(2).to_string();
        let with_extra = text.replace("index 2", "extra AAAA\nindex 2");
        assert_eq!(with_extra.parse::<Proof>(), Ok(proof(2)));
        for broken in [
            text.replace("@v1", "@v2"),
            text.replace("index 2\n", ""),
            text.replace("index 2", "index -2"),
            text.replace("index 2\n", "index 2\nAAAA\n"),
            text.replace("\n\n", "\n"),
            String::new(),
        ] {
            assert!(broken.parse::<Proof>().is_err(), "{broken}");
        }
    }
}
