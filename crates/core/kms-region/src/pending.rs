//! Rule 3, an answer leaves once the own log holds it: what the machine's proposals were made for.
//! The outcome of each goes back there (machine/route.rs).

use kms_state::{ControlRecord, iam::IdentityPart};
use kms_types::{Epoch, KeyId, RecordVersion, Region};

#[derive(Debug, Clone)]
pub(crate) enum Pending {
    /// Accept for a peer.
    Accept {
        to: Region,
        asked: Vec<(KeyId, RecordVersion)>,
    },
    /// Promise to a peer.
    Promise {
        to: Region,
        asked: Vec<(KeyId, Epoch)>,
    },
    /// Promise to this Region's own promotions.
    OwnPromise { asked: Vec<(KeyId, Epoch)> },
    /// The adopted records of promotions.
    Promotions { records: Vec<ControlRecord> },
    /// A primary's next record.
    Record { key: KeyId },
    /// Records to learn.
    Commit {
        records: Vec<(KeyId, RecordVersion)>,
    },
    /// Materials to install. They are asked for again if they do not show up in the state.
    Install { keys: Vec<KeyId> },
    /// Identity records of the home, or the own claim to be it.
    Identity,
    /// The other Regions' confirmations of identity records.
    Confirmations,
    /// A former home's lost changes up to a part, or their end.
    Revocations {
        from: Region,
        last: Option<IdentityPart>,
    },
    /// A key to destroy.
    Destroy { key: KeyId },
    /// The own promise, acceptance or commitment of the next directory.
    OwnDirectory,
    /// A peer's question about the next directory.
    AnswerDirectory {
        to: Region,
        asked: DirectoryQuestion,
    },
    /// A directory that a peer has sent.
    Directory,
    /// Registers of a voter of the generation before, up to a key.
    Merge {
        from: Region,
        reached: Option<KeyId>,
        last: bool,
    },
    /// The survey is complete.
    FinishSurvey,
}

/// What another Region asked about a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DirectoryQuestion {
    Promise,
    Accept,
}
