//! Why a command that uses the recovery kit has failed.

use kms_os::table::indented_lines as lines;
use kms_types::{NodeId, Region};
use std::path::PathBuf;

/// The errors of `kit`, `recover`, `key rescue` and `node prepare`.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error(transparent)]
    Operator(#[from] kms_admin::OperatorError),
    #[error(transparent)]
    Refused(#[from] kms_admin::AdminError),
    #[error(transparent)]
    Pki(#[from] kms_pki::authority::PkiError),
    #[error(transparent)]
    File(#[from] kms_os::error::FileError),
    #[error(transparent)]
    RootKey(#[from] kms_rootkey::RootKeyError),
    #[error(transparent)]
    Archive(#[from] kms_node::backup::ArchiveError),
    #[error(transparent)]
    Restore(#[from] crate::recovered::RestoreError),
    #[error(transparent)]
    Procedure(#[from] kms_procedures::ProcedureError),
    #[error("{0}")]
    Description(String),
    #[error(
        "a source is at feature level {0}, which this release does not support: use a later \
         release, or a backup from before the raise"
    )]
    LevelTooHigh(kms_state::Level),
    #[error("no node responds to this kit. Unless the kit has been replaced, pass the cluster \
         address of a running node with --peer{}", lines(.0))]
    NoPeer(Vec<String>),
    #[error("`{}` is in use by another process: stop that first", .0.display())]
    InUse(PathBuf),
    #[error(
        "found no backup, disk or running Region of this deployment. Name the backups' location, \
         or pass --disk or --peer{}",
        lines(.0)
    )]
    NoSource(Vec<String>),
    #[error(
        "`{region}` has several histories; choose one with --history NAME:{}\nIts plan then \
         names what the others have. Their denials are kept, and --carry-keys brings their keys",
        lines(found)
    )]
    SeveralHistories { region: Region, found: Vec<String> },
    #[error("no history is named `{0}`; run the command without --history to list them")]
    UnknownHistory(String),
    #[error(
        "the backup of `{0}` is signed under an authority that the kit does not know, so it may be \
         forged. Check the kit and who can write to the backup location. If you trust the backup, \
         pass --accept-unknown-authority"
    )]
    UnknownAuthority(Region),
    #[error("nothing is written, because a Region would be less strict than before:{}", lines(.0))]
    LessStrict(Vec<String>),
    #[error("the node could not unlock its root key: add token `{0}` to its configuration")]
    TokenNotConfigured(String),
    #[error("`{}` is sealed already: unlock it with --passphrase-file, --share or --tokens, in place \
        of the flags for a new seal. An interrupted restore has left any shares beside it", .0.display())]
    AlreadySealed(PathBuf),
    #[error("`{}` is not sealed, so its other copies would open the Region despite a new seal. Move \
        it away to get a new key; with --from-disk, name the old one with --root-key", .0.display())]
    KeyInClear(PathBuf),
    #[error("--client-name needs the authority of these clients: pass --client-ca")]
    NamesWithoutAuthority,
    #[error(
        "the clients' authority is a public CA, which issues certificates to anyone: pass each \
        client's name with --client-name, or --waive api_tls.client_ca"
    )]
    PublicAuthority,
    #[error(
        "--carry-from and --drop-denials-of take a history that is left behind, and none is named `{0}`"
    )]
    UnknownDonor(String),
    #[error("`{1}` has key {0}, but may be forged: name the history to trust with --carry-from")]
    DoubtfulDonor(kms_types::KeyId, String),
    #[error("two copies of the deployment are running; name the real one with --history \
        NAME:{}", lines(.0))]
    SeveralRunning(Vec<String>),
    #[error(
        "a majority of the Regions is running, and `{0}` was never part of their deployment. Omit \
         --history; --carry-keys recovers its keys. If the running Regions are a copy, stop them"
    )]
    AgainstMajority(String),
    #[error(
        "the backup of `{region}` {why}, and claims to be newer than the other Regions' states. To \
         trust it, pass --history {source_name}. To leave it out, pass --history {other}"
    )]
    DoubtfulSource {
        source_name: String,
        region: Region,
        why: &'static str,
        other: String,
    },
    #[error("nothing is restored: review what the plan doubts or carries over, and add --plan {0}")]
    PlanUnconfirmed(String),
    #[error("cannot carry over key {0}: {1}")]
    CannotCarry(kms_types::KeyId, &'static str),
    #[error("a running Region has become the identity home: repeat the command for a new plan")]
    HomeMoved,
    #[error(
        "`{0}` and `{1}` were restored separately, and do not know each other. Choose the side to \
         keep with --history NAME:{found}",
        found = lines(.2)
    )]
    Split(Region, Region, Vec<String>),
    #[error("`{0}` is not a Region of this deployment; add one with `meridian region invite`")]
    UnknownRegion(Region),
    #[error(
        "only another history has `{0}`. To keep it, pass --history {1} instead, with --carry-keys"
    )]
    RegionOfOtherHistory(Region, String),
    #[error(
        "every Region is running, so there is nothing to recover; for one lost node, use `meridian node replace`"
    )]
    NothingLost,
    #[error(
        "a Region that does not serve may only be unreachable. If these are lost for good, name \
         them, with new hosts if they move (--lost REGION=HOST,HOST,HOST):{}",
        lines(.0)
    )]
    SilenceIsNotLoss(Vec<String>),
    #[error(
        "node {node} of `{region}` is running at {address}. If the Region is lost, stop that node, \
         and pass its directory with --disk"
    )]
    StillRunning {
        region: Region,
        node: NodeId,
        address: String,
    },
    #[error(
        "`{peer}` accepts connections, so restoring `{region}` alone would split the deployment. \
         Use `meridian recover --lost {region}`, or `meridian region renew` first"
    )]
    WouldSplit { region: Region, peer: Region },
    #[error(
        "only the witness `{0}` is running. Stop it, and pass its directory with --disk and its name with --lost"
    )]
    OnlyWitness(Region),
    #[error(
        "nothing is changed: other Regions still get messages from `{0}`. Stop its nodes first"
    )]
    StillHeard(String),
    #[error("this output directory was planned without `{0}`: choose another --output to use it")]
    OtherOptions(String),
    #[error("cannot read a copy of `{}`", .0.display())]
    DiskUnreadable(PathBuf, #[source] Box<crate::recovered::RestoreError>),
    #[error("cannot read the state of the running Region `{0}`: {1}")]
    PeerUnreadable(Region, String),
    #[error(
        "found no usable backup or disk of `{0}`. Name their location, or pass --without-backup \
         {0} to give up its single-Region keys, policies, aliases and grants{unread}",
        unread = lines(.1)
    )]
    NoOwnSource(Region, Vec<String>),
    #[error("no source knows the addresses of `{0}`: pass --lost {0}=HOST")]
    NoAddresses(Region),
    #[error("{0} would be used by two nodes or is named twice: give each node its own host")]
    Duplicate(String),
    #[error(
        "these backups do not say which account each root credential belongs to. Make the kit \
         again with `meridian kit create --config FILE`, where FILE is a node's configuration"
    )]
    UnknownAccounts,
    #[error(
        "no majority of Regions is running, so `{0}` would decide alone, and the lost Regions' \
         last shared changes may be missing. To accept that, add --unsafe {0}"
    )]
    NeedsUnsafe(Region),
    #[error(
        "nothing is written yet. To do exactly this, repeat the command with: --output DIR --confirm {0}"
    )]
    NeedsOutput(String),
    #[error(
        "nothing is written: the plan is now {current}, not {confirmed}. Read it again, and pass --confirm {current}"
    )]
    PlanChanged { confirmed: String, current: String },
    #[error("the recovery is not verified yet; repeat the command to keep waiting:{}", lines(.0))]
    NotVerified(Vec<String>),
    #[error("the rehearsal failed:{}", lines(.0))]
    RehearsalFailed(Vec<String>),
    #[error("`{}` is out of date: take the directory of a running node of the Region", .0.display())]
    OutdatedFile(PathBuf),
    #[error("`{}` is sealed, and may predate the Region's delivered key: pass --kit, with the \
         operator directory that has delivered it, or after `meridian root-key rotate --kit`", .0.display())]
    MayBeOutdated(PathBuf),
    #[error("the Region does not accept this authority ({0}): use the current recovery kit")]
    AuthorityRefused(String),
    #[error("node {0} is a member at {1}: choose a number and a host that are not in use")]
    MemberExists(NodeId, String),
}

impl From<kms_procedures::KitError> for RecoveryError {
    fn from(error: kms_procedures::KitError) -> Self {
        Self::Procedure(error.into())
    }
}
