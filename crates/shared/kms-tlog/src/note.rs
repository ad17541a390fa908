//! Signed notes: a text that people can read, and under it a line for each signature
//! [C2SP:signed-note]. Cosignatures say when they were given [C2SP:tlog].

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_crypto::{Signature, SigningKey, VerifyingKey};
use sha2::{Digest, Sha256};
use std::{fmt, str::FromStr};

/// Lines begin with it: an em dash and a space.
const DASH: &str = "\u{2014} ";
/// More signatures than a note may have are not read.
const MOST_SIGNATURES: usize = 64;

/// A text and its signatures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    text: String,
    signatures: Vec<Line>,
}

/// A signature as it is written.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Line {
    name: String,
    /// Tells keys of one name apart.
    key_id: [u8; 4],
    /// What comes after the key id.
    signature: Vec<u8>,
}

/// As what somebody signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Whose log it is.
    Log,
    /// One who remembers it.
    Witness,
}

/// Why a text is no note.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoteError {
    /// It does not have the form.
    #[error("not a signed note: {0}")]
    Malformed(&'static str),
    /// A known key has not made the signature that bears its name.
    #[error("the signature of `{0}` is invalid")]
    Forged(String),
}

impl Role {
    /// The type of an Ed25519 key in this role.
    fn algorithm(self) -> u8 {
        match self {
            Self::Log => 0x01,
            Self::Witness => 0x04,
        }
    }

    fn key_id(self, name: &str, key: &VerifyingKey) -> [u8; 4] {
        let hash = Sha256::new_with_prefix(name);
        let hash = hash
            .chain_update([b'\n', self.algorithm()])
            .chain_update(key.0);
        let [a, b, c, d, ..]: [u8; 32] = hash.finalize().into();
        [a, b, c, d]
    }
}

impl Note {
    /// Without signatures. The text ends with a newline and has no empty line.
    pub(crate) fn new(text: String) -> Self {
        Self {
            text,
            signatures: Vec::new(),
        }
    }

    /// What is signed.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Adds the signature of the log itself.
    pub fn sign(&mut self, name: &str, key: &SigningKey) {
        let signature = key.sign_text(&self.text);
        self.add(Role::Log, name, key, signature.bytes().to_vec());
    }

    /// Adds the signature of a witness, which has seen the text at this time, in seconds since
    /// 1970.
    pub fn cosign(&mut self, name: &str, key: &SigningKey, seconds: u64) {
        let signature = key.sign_text(&witnessed(&self.text, seconds));
        let dated = [&seconds.to_be_bytes()[..], &signature.bytes()[..]].concat();
        self.add(Role::Witness, name, key, dated);
    }

    fn add(&mut self, role: Role, name: &str, key: &SigningKey, signature: Vec<u8>) {
        let key_id = role.key_id(name, &key.verifying());
        // The newest counts.
        self.signatures
            .retain(|line| (line.name.as_str(), line.key_id) != (name, key_id));
        self.signatures.push(Line {
            name: name.to_owned(),
            key_id,
            signature,
        });
    }

    /// Takes over the signatures that another note has under the same text.
    pub fn merge(&mut self, other: &Self) {
        if self.text != other.text {
            return;
        }
        for line in &other.signatures {
            let is_same = |known: &Line| (&known.name, known.key_id) == (&line.name, line.key_id);
            self.signatures.retain(|known| !is_same(known));
            self.signatures.push(line.clone());
        }
    }

    /// When `name` has signed, in seconds since 1970; 0 for a log, which says no time, and none
    /// without a signature of this key.
    pub fn signed_at(
        &self,
        role: Role,
        name: &str,
        key: &VerifyingKey,
    ) -> Result<Option<u64>, NoteError> {
        let key_id = role.key_id(name, key);
        let mut lines = self.signatures.iter();
        let Some(line) = lines.find(|line| line.name == name && line.key_id == key_id) else {
            return Ok(None);
        };
        let forged = || NoteError::Forged(name.to_owned());
        let (seconds, signature, text) = match role {
            Role::Log => (0, line.signature.as_slice(), self.text.clone()),
            Role::Witness => {
                let (time, signature) = line.signature.split_first_chunk().ok_or_else(forged)?;
                let seconds = u64::from_be_bytes(*time);
                (seconds, signature, witnessed(&self.text, seconds))
            }
        };
        let signature = Signature::try_from(signature.to_vec()).map_err(|_| forged())?;
        let verified = key.verify_text(&text, &signature);
        verified.map_err(|_| forged())?;
        Ok(Some(seconds))
    }
}

/// What a witness signs.
fn witnessed(text: &str, seconds: u64) -> String {
    format!("cosignature/v1\ntime {seconds}\n{text}")
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.text)?;
        for Line {
            name,
            key_id,
            signature,
        } in &self.signatures
        {
            let content = STANDARD.encode([&key_id[..], signature].concat());
            writeln!(f, "{DASH}{name} {content}")?;
        }
        Ok(())
    }
}

impl FromStr for Note {
    type Err = NoteError;

    fn from_str(note: &str) -> Result<Self, NoteError> {
        let is_control = |c: char| c.is_control() && c != '\n';
        if note.contains(is_control) {
            return Err(NoteError::Malformed("it has control characters"));
        }
        // The last empty line: a text may have others.
        let end = note.rfind("\n\n");
        let end = end.ok_or(NoteError::Malformed("no signatures"))?;
        let (text, signatures) = note.split_at(end + 1);
        let lines = signatures.lines().skip(1);
        let signatures: Vec<Line> = lines.map(line).collect::<Result<_, _>>()?;
        match signatures.len() {
            0 => Err(NoteError::Malformed("no signatures")),
            1..=MOST_SIGNATURES => Ok(Self {
                text: text.to_owned(),
                signatures,
            }),
            _ => Err(NoteError::Malformed("too many signatures")),
        }
    }
}

fn line(text: &str) -> Result<Line, NoteError> {
    let malformed = NoteError::Malformed("invalid signature line");
    let parts = text
        .strip_prefix(DASH)
        .and_then(|text| text.split_once(' '));
    let (name, content) = parts.ok_or_else(|| malformed.clone())?;
    let is_name = !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '+');
    let content = STANDARD.decode(content).map_err(|_| malformed.clone())?;
    match content.split_first_chunk() {
        Some((key_id, signature)) if is_name && !signature.is_empty() => Ok(Line {
            name: name.to_owned(),
            key_id: *key_id,
            signature: signature.to_vec(),
        }),
        _ => Err(malformed),
    }
}
