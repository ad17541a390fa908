//! Errors of the commands that create and replace a Region's keys.

use std::path::PathBuf;

/// Why keys were not created or replaced.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The operator's copy is outdated, or belongs to another Region or deployment.
    #[error(
        "`{}` contains no key that `{region}` uses: it is outdated, or belongs to another Region \
         or deployment. Nothing was changed; use a copy of the file that the nodes have",
        path.display()
    )]
    UnrelatedFile {
        /// The file.
        path: PathBuf,
        /// The Region.
        region: String,
    },
    /// A rotation was begun with another copy of the file.
    #[error(
        "the Region also uses root key {key}, which `{}` lacks. Nothing was changed; first finish \
         that rotation with `meridian root-key retire` and the file that has this key",
        path.display()
    )]
    OtherRotation {
        /// The file.
        path: PathBuf,
        /// The name of the key.
        key: String,
    },
    /// The file's newest key is already the Region's only one.
    #[error(
        "nothing was retired: `{region}` already uses only the newest key of `{}`, and every copy \
         of that key still unlocks the nodes. To replace it, run `meridian root-key rotate --file` \
         with access to the Region, and copy the file to the nodes",
        path.display()
    )]
    NothingToRetire {
        /// The file.
        path: PathBuf,
        /// The Region.
        region: String,
    },
    /// The key that should stay can never open the Region again.
    #[error(
        "nothing was retired: the newest key of `{}` is itself retired. Do not copy this file to \
         the nodes; start from a copy of theirs",
        path.display()
    )]
    NewestKeyRetired {
        /// The file.
        path: PathBuf,
    },
    /// Every step succeeded, and the Region reports something else.
    #[error("the keys are not replaced: {0}. Run the command again")]
    Unverified(&'static str),
    /// A file that may be in use would be overwritten.
    #[error("`{}` already exists and is never overwritten: choose another --output", .0.display())]
    OutputExists(PathBuf),
    /// The directory holds the shares that are in force.
    #[error(
        "`{}` is already sealed for the shares in `{}`: keep them. To replace them, open the file \
         with --share and choose another --output",
        file.display(), output.display()
    )]
    AlreadySealed {
        /// The root key file.
        file: PathBuf,
        /// The directory of shares.
        output: PathBuf,
    },
    /// A file does not read back as it was written.
    #[error("`{}` does not contain what was just written to it: check the disk", .0.display())]
    ReadBack(PathBuf),
}
