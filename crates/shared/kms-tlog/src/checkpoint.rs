//! Checkpoints: how many records a log has, and the root over them [C2SP:tlog].

use base64::{Engine, engine::general_purpose::STANDARD};

use crate::{Frontier, Hash, Note, NoteError};

/// The state of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// Which log: a name that no other has.
    pub origin: String,
    /// How many records it has.
    pub size: u64,
    /// The hash of the tree over them.
    pub root: Hash,
}

impl Checkpoint {
    /// Of a log that has grown so far.
    pub fn of(origin: &str, tree: &Frontier) -> Self {
        Self {
            origin: origin.to_owned(),
            size: tree.size(),
            root: tree.root(),
        }
    }

    /// To be signed.
    pub fn note(&self) -> Note {
        let root = STANDARD.encode(self.root);
        Note::new(format!("{}\n{}\n{root}\n", self.origin, self.size))
    }

    /// What a note says. Lines of others that follow are left alone.
    pub fn read(note: &Note) -> Result<Self, NoteError> {
        let malformed = |why| NoteError::Malformed(why);
        let mut lines = note.text().lines();
        let (Some(origin), Some(size), Some(root)) = (lines.next(), lines.next(), lines.next())
        else {
            return Err(malformed("no checkpoint"));
        };
        let is_decimal =
            size.bytes().all(|b| b.is_ascii_digit()) && (size == "0" || !size.starts_with('0'));
        let size = size.parse().ok().filter(|_| is_decimal);
        let root = STANDARD.decode(root).ok();
        let root = root.and_then(|root| Hash::try_from(root).ok());
        Ok(Self {
            origin: Some(origin.to_owned())
                .filter(|origin| !origin.is_empty())
                .ok_or(malformed("no origin"))?,
            size: size.ok_or(malformed("no size"))?,
            root: root.ok_or(malformed("no root"))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Role, leaf};
    use kms_crypto::SigningKey;
    use zeroize::Zeroizing;

    /// Made by another implementation, with the seeds 01 01 .. and 02 02 ...
    const EXAMPLE: &str = "\
example.com/audit
5
/hSlQm+9cMD6c/UjQq/tDaC9I8SDhmLM9riKMHDq2Xs=

\u{2014} example.com/audit 1nw/6nvVsvRPvZb6GgUz2gtKOaWXTPWXCT6MmEl9NM9GtdlnH33CZ5pT1bSnOcueMB82FIULgIvSfRIjl/BzttG4DgE=
\u{2014} example.com/witness IUV9nwAAAABlU/EA+N0Ol2Dlw4/apJYakFscx3cGzBuM9Zc5rcd7fU8RfUr60xPmYcHODEndflyDOtamgT88+0+aeNDjguKWYDcvAw==
";

    fn key(byte: u8) -> SigningKey {
        SigningKey::from_seed(Zeroizing::new([byte; 32]))
    }

    #[test]
    fn notes_are_those_of_the_example() {
        let mut tree = Frontier::default();
        tree.extend(["a", "b", "c", "d", "e"].map(|text| leaf(text.as_bytes())));
        let checkpoint = Checkpoint::of("example.com/audit", &tree);
        let mut note = checkpoint.note();
        note.sign("example.com/audit", &key(1));
        note.cosign("example.com/witness", &key(2), 1_700_000_000);
        assert_eq!(note.to_string(), EXAMPLE);
        let read: Note = EXAMPLE.parse().unwrap();
        assert_eq!(read, note);
        assert_eq!(Checkpoint::read(&read), Ok(checkpoint));
    }

    #[test]
    fn signatures_count_for_their_text_name_key_and_role() {
        let note: Note = EXAMPLE.parse().unwrap();
        let log = key(1).verifying();
        let witness = key(2).verifying();
        let signed = |note: &Note, role, name, key| note.signed_at(role, name, key);
        assert_eq!(
            signed(&note, Role::Log, "example.com/audit", &log),
            Ok(Some(0))
        );
        let at = signed(&note, Role::Witness, "example.com/witness", &witness);
        assert_eq!(at, Ok(Some(1_700_000_000)));
        assert_eq!(
            signed(&note, Role::Log, "example.com/audit", &witness),
            Ok(None)
        );
        assert_eq!(
            signed(&note, Role::Witness, "example.com/audit", &log),
            Ok(None)
        );
        let changed: Note = EXAMPLE.replacen("\n5\n", "\n6\n", 1).parse().unwrap();
        for (role, name, key) in [
            (Role::Log, "example.com/audit", &log),
            (Role::Witness, "example.com/witness", &witness),
        ] {
            let forged = NoteError::Forged(name.to_owned());
            assert_eq!(signed(&changed, role, name, key), Err(forged));
        }
    }

    #[test]
    fn what_has_another_form_is_refused() {
        for text in [
            "",
            "a\n1\n",
            "a\n1\nx\n\n",
            "a\n1\nx\n\nnothing\n",
            "a\n1\nx\n\n\u{2014} a+b AAAAAAA=\n",
            "a\n1\nx\n\n\u{2014} a AAAA\n",
            "a\r\n1\nx\n\n\u{2014} a AAAAAAA=\n",
        ] {
            assert!(text.parse::<Note>().is_err(), "{text:?}");
        }
        for text in ["a\n1\nx\n", "a\n01\nAA==\n", "a\n-1\nAA==\n", "a\n"] {
            let note = format!("{text}\n\u{2014} a AAAAAAA=\n").parse().unwrap();
            assert!(Checkpoint::read(&note).is_err(), "{text:?}");
        }
    }
}
