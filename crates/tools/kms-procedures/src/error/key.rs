//! Errors of the procedures that create and replace a Region's keys.

use kms_os::table::indented_lines as lines;
use kms_types::Region;
use std::path::PathBuf;

/// Why keys were not created or replaced.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum KeyError {
    #[error(
        "`{}` contains no key that `{region}` uses: it is outdated, or belongs to another Region \
         or deployment. Nothing was changed; use a copy of the file that the nodes have",
        path.display()
    )]
    UnrelatedFile { path: PathBuf, region: String },
    #[error("`{}` is the file of another Region: pass --in {}", path.display(), owner.escape_debug())]
    OtherRegionsFile { path: PathBuf, owner: String },
    #[error(
        "another Region has retired the newest key in `{}`. Nothing was changed; give the nodes \
         their own Region's file",
        path.display()
    )]
    RetiredElsewhere { path: PathBuf },
    #[error(
        "nothing was retired: the Region does not know the keys in `{}`, which may be another \
         Region's ({why}). Repeat the command when every Region responds",
        path.display()
    )]
    OwnerUnknown { path: PathBuf, why: String },
    #[error(
        "the Region also uses root key {key}, which `{}` lacks. Nothing was changed; first finish \
         that rotation with `meridian root-key retire` and the file that has this key",
        path.display()
    )]
    OtherRotation { path: PathBuf, key: String },
    #[error(
        "nothing was retired: `{region}` already uses only the newest key of `{}`, and every copy \
         of that key still unlocks the nodes. To replace it, run `meridian root-key rotate --file` \
         with access to the Region, and copy the file to the nodes",
        path.display()
    )]
    NothingToRetire { path: PathBuf, region: String },
    #[error(
        "nothing was retired: the newest key of `{}` is itself retired. Do not copy this file to \
         the nodes; start from a copy of theirs",
        path.display()
    )]
    NewestKeyRetired { path: PathBuf },
    #[error("the keys are not replaced: {0}. Run the command again")]
    Unverified(&'static str),
    #[error(
        "`{}` is already sealed for the shares in `{}`: keep them. To replace them, open the file \
         with --share and choose another --output",
        file.display(), output.display()
    )]
    AlreadySealed { file: PathBuf, output: PathBuf },
    #[error("`{}` does not contain what was just written to it: check the disk", .0.display())]
    ReadBack(PathBuf),
    #[error("`{}` must contain one line of 64 hex digits for each signing key", .0.display())]
    NoSigningKey(PathBuf),
    #[error(
        "nothing is replaced yet: the new keys are in your files, but these nodes do not report \
         having them: {0}. Put root.key and signing.key in their places on those nodes, and run \
         the command again. Remove a stolen or lost node with: meridian node remove"
    )]
    NotOnNodes(String),
    #[error(
        "the old secrets still work, because these nodes cannot take new ones. Repeat the command \
         when they can, or copy the files by hand, as its --help says:{}",
        lines(.0)
    )]
    NotDelivered(Vec<String>),
    #[error(
        "an earlier run has sealed the Region for the shares in `{}`: keep them. For new shares, \
         choose another --output",
        .0.display()
    )]
    SealedForShares(PathBuf),
    #[error("{0}")]
    Obstacle(String),
    #[error("it is locked: run `meridian root-key unlock`")]
    Locked,
    #[error("it lacks keys that are not saved here: run `meridian region rekey --kit`")]
    NotSaved,
    #[error(
        "it has the root key in clear, unlike its peers: run `meridian root-key seal --kit`, or give \
         it their file"
    )]
    PartlySealed,
    #[error("`{0}` is a witness, which has no root key")]
    Witness(Region),
    #[error(
        "a node of `{0}` is reported as stolen, and the thief could get the new secrets: run \
         `meridian theft`. If you have removed that node, `meridian secrets --acknowledge \
         node-key` is enough"
    )]
    ThiefMayBeMember(Region),
    #[error(
        "cannot check whether a node of `{0}` is reported as stolen, because none serves: start and \
         unlock its nodes, and repeat the command"
    )]
    TheftsUnknown(Region),
    #[error(
        "a thief could read what `{0}` stores, and so the new secret: run `meridian region rekey {0}` \
         first"
    )]
    NeedsRekey(Region),
    #[error(
        "`{}` is missing or in clear, although no other data Region is known to be unsealed. The new \
         Region's disks would open every key that you replicate there: run `meridian root-key seal \
         --file` for it, or pass --unsealed",
        .0.display()
    )]
    BesideSealed(PathBuf),
    #[error(
        "{1} exposed keys of {0} are not rotated yet, perhaps because one of their Regions is down"
    )]
    NotRotated(Region, u64),
    #[error("no root or service has the access key id `{}`", .0.escape_debug())]
    NoCredential(String),
    #[error("the new secrets are saved in the operator directory: pass --operator")]
    NoOperatorDirectory,
    #[error("another command is replacing these secrets, and holds `{}`", .0.display())]
    OtherJob(PathBuf),
    #[error(
        "the root key is sealed: pass --passphrase-file, or --share once for each required share"
    )]
    NoPassphrase,
    #[error("`{}` is not a root key share", .0.display())]
    NoShare(PathBuf),
    #[error("`{}` is not a backup or recovery key. If it is a recovery kit, pass it with --kit where \
         the command has that, or get its backup.key with `meridian kit unpack`", .0.display())]
    NoRecoveryKey(PathBuf),
}
