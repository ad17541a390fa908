//! The header of a message, in versions 2 and 1 [ESDK:message-format]:
//!
//! ```text
//! 02     suite:2  id:32  context  keys  type:1  frame:4  commitment:32  | tag:16
//! 01 80  suite:2  id:16  context  keys  type:1  00000000 0c  frame:4    | iv:12  tag:16
//! context = size:2  count:2 { n:2 name  n:2 value }*      empty: size 0, no count
//! keys    = count:2 { n:2 provider  n:2 info  n:2 wrapped }+
//! ```

use std::{
    collections::BTreeMap,
    io::{self, Read},
};

use crate::{
    MessageError,
    legacy_suite::LegacySuite,
    suite::{ID_BYTES, IV_BYTES, KEY_BYTES, Suite, TAG_BYTES, iv},
};

const VERSION: u8 = 2;
const VERSION_WITHOUT_COMMITMENT: u8 = 1;
const LEGACY_ID_BYTES: usize = 16;
const NON_FRAMED: u8 = 1;
const FRAMED: u8 = 2;
/// Who has wrapped a data key: KMS.
pub(crate) const KMS: &str = "aws-kms";
/// The provider of the KMS RSA keyring.
pub(crate) const KMS_RSA: &str = "aws-kms-rsa";
/// More would be a way to make a reader ask KMS for ever.
const MOST_KEYS: usize = 64;
/// Names of the format's own pairs begin so.
pub(crate) const RESERVED: &str = "aws-crypto-";
/// The pair with the key that the signature is checked with.
pub(crate) const PUBLIC_KEY: &str = "aws-crypto-public-key";

pub(crate) type Context = BTreeMap<String, String>;

/// A data key as one KMS key has wrapped it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WrappedKey {
    pub(crate) provider: String,
    /// The ARN of the KMS key.
    pub(crate) info: String,
    pub(crate) wrapped: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) suite: Suite,
    pub(crate) id: Vec<u8>,
    pub(crate) context: Context,
    pub(crate) keys: Vec<WrappedKey>,
    /// Zero for a non-framed message.
    pub(crate) frame_bytes: u32,
    /// Empty in version 1.
    pub(crate) commitment: Vec<u8>,
}

/// The bytes of a header as they were read, and what authenticates them.
pub(crate) struct HeaderAuthentication {
    /// The bytes that the tag covers.
    pub(crate) body: Vec<u8>,
    /// The whole header, which a signature covers.
    pub(crate) whole: Vec<u8>,
    pub(crate) iv: [u8; IV_BYTES],
    pub(crate) tag: [u8; TAG_BYTES],
}

impl Header {
    /// Everything that its tag covers.
    pub(crate) fn write(&self) -> Result<Vec<u8>, MessageError> {
        let mut out = vec![VERSION];
        out.extend(self.suite.bytes());
        out.extend(&self.id);
        put(&mut out, &serialize_context(&self.context)?)?;
        put_length(&mut out, self.keys.len())?;
        for key in &self.keys {
            put(&mut out, key.provider.as_bytes())?;
            put(&mut out, key.info.as_bytes())?;
            put(&mut out, &key.wrapped)?;
        }
        out.push(FRAMED);
        out.extend(self.frame_bytes.to_be_bytes());
        out.extend(&self.commitment);
        Ok(out)
    }

    /// Reads a header, which is not authenticated yet.
    pub(crate) fn read(input: impl Read) -> Result<(Self, HeaderAuthentication), MessageError> {
        let mut input = Recorder {
            input,
            read: Vec::new(),
        };
        let (suite, id) = match input.array()? {
            [VERSION, high] => {
                let [low] = input.array()?;
                (Suite::of([high, low])?, input.array::<ID_BYTES>()?.to_vec())
            }
            [VERSION_WITHOUT_COMMITMENT, 0x80] => (
                Suite::Legacy(LegacySuite::of(input.array()?)?),
                input.array::<LEGACY_ID_BYTES>()?.to_vec(),
            ),
            // What versions 1 and 2 look like in base64.
            [b'A', b'Y' | b'g'] => return Err(MessageError::Base64),
            _ => return Err(MessageError::Foreign),
        };
        let pairs = input.field()?;
        let context = read_context(&pairs)?;
        let count = usize::from(u16::from_be_bytes(input.array()?));
        if count == 0 {
            return Err(MessageError::Malformed("no encrypted data key"));
        }
        if count > MOST_KEYS {
            return Err(MessageError::TooManyKeys {
                count,
                max: MOST_KEYS,
            });
        }
        let mut keys = Vec::with_capacity(count);
        for _ in 0..count {
            keys.push(WrappedKey {
                provider: text(input.field()?)?,
                // Of other providers it may be anything.
                info: String::from_utf8_lossy(&input.field()?).into_owned(),
                wrapped: input.field()?,
            });
        }
        let frame_bytes = read_frame_bytes(&mut input, suite)?;
        let commitment = match suite.is_committing() {
            true => input.array::<KEY_BYTES>()?.to_vec(),
            false => Vec::new(),
        };
        let authentication = HeaderAuthentication {
            body: input.read.clone(),
            iv: if suite.is_committing() {
                iv(0)
            } else {
                input.array()?
            },
            tag: input.array()?,
            whole: input.read,
        };
        // A message is signed exactly when it names the key for that.
        if context.contains_key(PUBLIC_KEY) != suite.curve().is_some() {
            return Err(MessageError::Malformed(
                "its algorithm suite and the presence of a public key do not match",
            ));
        }
        let header = Self {
            suite,
            id,
            context,
            keys,
            frame_bytes,
            commitment,
        };
        Ok((header, authentication))
    }
}

pub(crate) fn serialize_context(context: &Context) -> Result<Vec<u8>, MessageError> {
    let mut pairs = Vec::new();
    if !context.is_empty() {
        put_length(&mut pairs, context.len())?;
        // A map is in the order of UTF-8 bytes, which is the format's.
        for (name, value) in context {
            put(&mut pairs, name.as_bytes())?;
            put(&mut pairs, value.as_bytes())?;
        }
    }
    Ok(pairs)
}

fn read_frame_bytes(input: &mut Recorder<impl Read>, suite: Suite) -> Result<u32, MessageError> {
    let [content_type] = input.array()?;
    if !suite.is_committing() && input.array()? != [0, 0, 0, 0, IV_BYTES as u8] {
        return Err(MessageError::Malformed("wrong reserved bytes or IV length"));
    }
    match (content_type, u32::from_be_bytes(input.array()?)) {
        (FRAMED, bytes @ 1..) | (NON_FRAMED, bytes @ 0) => Ok(bytes),
        _ => Err(MessageError::Malformed(
            "its content type and frame length do not match",
        )),
    }
}

fn read_context(pairs: &[u8]) -> Result<BTreeMap<String, String>, MessageError> {
    let mut context = BTreeMap::new();
    if pairs.is_empty() {
        return Ok(context);
    }
    let mut input = Recorder {
        input: pairs,
        read: Vec::new(),
    };
    for _ in 0..u16::from_be_bytes(input.array()?) {
        let name = text(input.field()?)?;
        let value = text(input.field()?)?;
        if context.insert(name, value).is_some() {
            return Err(MessageError::Malformed(
                "duplicate name in its encryption context",
            ));
        }
    }
    match input.read.len() == pairs.len() {
        true => Ok(context),
        false => Err(MessageError::Malformed(
            "trailing bytes after its encryption context",
        )),
    }
}

fn text(bytes: Vec<u8>) -> Result<String, MessageError> {
    String::from_utf8(bytes).map_err(|_| MessageError::Malformed("a name that is not UTF-8"))
}

fn put_length(out: &mut Vec<u8>, length: usize) -> Result<(), MessageError> {
    let length = u16::try_from(length);
    let length =
        length.map_err(|_| MessageError::Malformed("more than 65,535 bytes in a field"))?;
    out.extend(length.to_be_bytes());
    Ok(())
}

fn put(out: &mut Vec<u8>, field: &[u8]) -> Result<(), MessageError> {
    put_length(out, field.len())?;
    out.extend(field);
    Ok(())
}

/// Reads, and keeps what it has read.
struct Recorder<R> {
    input: R,
    read: Vec<u8>,
}

impl<R: Read> Recorder<R> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], MessageError> {
        let mut bytes = [0; N];
        read_exact(&mut self.input, &mut bytes)?;
        self.read.extend(bytes);
        Ok(bytes)
    }

    fn field(&mut self) -> Result<Vec<u8>, MessageError> {
        let length = usize::from(u16::from_be_bytes(self.array()?));
        let mut bytes = vec![0; length];
        read_exact(&mut self.input, &mut bytes)?;
        self.read.extend(&bytes);
        Ok(bytes)
    }
}

/// An input that ends early was cut off; that is no fault of reading.
pub(crate) fn read_exact(input: &mut impl Read, bytes: &mut [u8]) -> Result<(), MessageError> {
    input.read_exact(bytes).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => MessageError::Truncated,
        _ => MessageError::Io(error),
    })
}
