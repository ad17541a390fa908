use kms_client::{CallError, ClientError};
use std::{
    io,
    path::{Path, PathBuf},
};

/// Why a file was not encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("cannot use `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The output is there, and nobody said that it may go.
    #[error("`{}` already exists: pass --force to overwrite it", .0.display())]
    Exists(PathBuf),
    /// The output would be written into the file that is being read.
    #[error("the output is the input file itself: write to another file with --output")]
    OutputIsInput,
    /// Without a name for the output.
    #[error("specify the output with --output FILE, or `--output -` for standard output")]
    NoOutput,
    /// The key's name does not say in which Region it is.
    #[error(
        "cannot determine the Region of `{0}`: pass its ARN, or set AWS_REGION or `region` in the \
         profile"
    )]
    NoRegion(String),
    /// No KMS can be asked.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// KMS was asked, and gave no result.
    #[error(transparent)]
    Call(#[from] CallError),
    /// What KMS answered does not belong to the question.
    #[error("KMS returned {0}")]
    Answer(&'static str),
    /// Whose keys may open the file is the reader's to say.
    #[error(
        "specify the decryption key with --key ARN, or pass --any-key to accept any key listed in \
         the file"
    )]
    NoKey,
    /// None of the reader's keys opens the file.
    #[error("none of these keys can decrypt the file{}", tried(.0))]
    NotOpened(Vec<CallError>),
    /// The file has no data key under any of the reader's keys.
    #[error(
        "none of these keys can decrypt the file; it is encrypted under:\n  {}", .0.join("\n  "))]
    OtherKeys(Vec<String>),
    /// The data key is bound to another encryption context. KMS cannot tell that from damage.
    #[error(
        "its data key does not decrypt with this encryption context. If the file was written with \
         a required encryption context, which it does not store, pass exactly those pairs as \
         --context NAME=VALUE; otherwise its header was changed"
    )]
    ContextMismatch(#[source] Option<Box<CallError>>),
    /// The file's context is another than the reader expects.
    #[error("the file's encryption context does not contain {0}")]
    OtherContext(String),
    /// The message itself.
    #[error("cannot process `{name}`")]
    Message {
        /// The input.
        name: String,
        /// Why.
        #[source]
        source: MessageError,
    },
    /// The random generator, or a task of this process.
    #[error("{0}")]
    Process(&'static str),
}

impl Error {
    pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::File {
            path: path.clone(),
            source,
        }
    }
}

fn tried(errors: &[CallError]) -> String {
    let texts = errors.iter().map(|error| format!("\n  {error}"));
    texts.collect()
}

/// Why a message cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// Reading or writing failed.
    #[error("it cannot be read or written")]
    Io(#[from] io::Error),
    /// It ends in its middle.
    #[error("it is truncated")]
    Truncated,
    /// Bytes of another format.
    #[error("it is not an AWS Encryption SDK message")]
    Foreign,
    /// Text where bytes belong.
    #[error("it is base64-encoded: decode it first (`base64 -d`)")]
    Base64,
    /// A message of a format that commits to no key.
    #[error(
        "it has format version 1, which lacks the key commitment of version 2; pass \
         --allow-uncommitted to decrypt it"
    )]
    Uncommitted,
    /// What this reader does not know.
    #[error("it uses {0}, which is not supported")]
    Unknown(&'static str),
    /// Against the format.
    #[error("it is malformed: {0}")]
    Malformed(&'static str),
    /// The data key is another one than the message was written with.
    #[error("it was not encrypted with this data key")]
    OtherKey,
    /// Some byte is another one than was written.
    #[error("it was modified: {0}")]
    Changed(&'static str),
    /// More encrypted data keys than are tried.
    #[error("it has {count} encrypted data keys, and the limit is {max}")]
    TooManyKeys {
        /// The number in the header.
        count: usize,
        /// The limit.
        max: usize,
    },
    /// A part that would take too much memory.
    #[error(
        "it has a frame or a non-framed body of {length} bytes, and the limit is {max}; decrypt it \
         with the AWS Encryption SDK"
    )]
    PartTooLong {
        /// The length that the part declares.
        length: u64,
        /// The limit.
        max: u64,
    },
    /// Longer than frames can be counted.
    #[error("it is too long")]
    TooLong,
}
