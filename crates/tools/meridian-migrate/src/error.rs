//! Why a migration fails. Each message says what to do next.

use kms_types::{KeyId, NodeId, Region};
use std::{
    io,
    path::{Path, PathBuf},
};

/// A migration that was not done. Its input is unchanged, and there is no partial result.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "`{}` holds data of release 843016f, which this release reads only after a migration. \
         Nothing was changed. Stop all nodes and run `meridian migrate`; `meridian migrate --help` \
         has the steps",
        .0.display()
    )]
    NodeNeedsMigration(PathBuf),
    #[error(
        "`{0}` holds a cluster of release 843016f, which this release reads only after a \
         migration. Nothing was changed. Stop the cluster and run `meridian migrate --data-dir \
         '{0}'`"
    )]
    ClusterNeedsMigration(String),

    #[error("cannot {action} `{}`", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("`{}` is not {expected}: {why}", path.display())]
    Malformed {
        path: PathBuf,
        expected: &'static str,
        why: String,
    },
    #[error("`{}` is larger than the limit of {limit_mib} MiB", path.display())]
    TooLarge { path: PathBuf, limit_mib: u64 },
    #[error(
        "`{}` is in use: stop the nodes (`meridian local down` for a local cluster) and run the \
         command again",
        .0.display()
    )]
    Running(PathBuf),
    #[error(
        "`{}` was written by a release after 843016f and needs no migration: start it as it is",
        .0.display()
    )]
    NotLegacy(PathBuf),
    #[error(
        "`{}` holds no data of a node: check the path. If the node has lost its disk, replace or \
         remove it with release 843016f first",
        .0.display()
    )]
    NoData(PathBuf),
    #[error(
        "cannot read the log in `{}`: {why}. Use an intact copy, or replace or remove this node \
         with release 843016f first",
        dir.display()
    )]
    Log { dir: PathBuf, why: String },

    #[error(
        "`{}` belongs to `{region}`, and no --config names this Region with the same deployment \
         and incarnation",
        dir.display()
    )]
    NoConfig { dir: PathBuf, region: Region },
    #[error("no data directory of `{0}` was given: add its --node-data-dir, or drop its --config")]
    NoDataDir(Region),
    #[error(
        "`{}` and `{}` are both node {node} of `{region}`: name each node once, with \
         --node-data-dir if their configurations have the same data_dir",
        first.display(),
        second.display()
    )]
    DuplicateNode {
        region: Region,
        node: NodeId,
        first: PathBuf,
        second: PathBuf,
    },
    #[error(
        "the data directory of node {node} of `{region}` is missing, and it may hold the newest \
         changes: add it with --config or --node-data-dir. If the node is lost, remove it with \
         release 843016f first (`meridian node remove`)"
    )]
    MissingNode { region: Region, node: NodeId },
    #[error(
        "cannot rebuild `{region}`: no snapshot or stored state covers log entry {index}, and the \
         log no longer has it. Use an intact copy of the data directories"
    )]
    Gap { region: Region, index: u64 },
    #[error(
        "the data directories of `{region}` disagree about log entry {index}: they are copies of \
         different histories. Use the directories with which the Region ran last"
    )]
    Diverged { region: Region, index: u64 },
    #[error(
        "`{0}` was never created, so there is nothing to migrate: start with empty directories"
    )]
    NeverCreated(Region),
    #[error(
        "`{region}` was stopped with an unfinished {what}. Start all Regions with release 843016f, \
         repeat the command that began it if it does not finish by itself, then stop them and \
         migrate again"
    )]
    Unfinished { region: Region, what: String },
    #[error(
        "`{region}` is isolated from `{peer}`, so their records cannot be compared. With release \
         843016f, end the isolation or remove the isolated Region; then migrate again"
    )]
    Isolated { region: Region, peer: Region },
    #[error(
        "the policy of {holder} in `{region}` is not valid in this release and would deny every \
         request: replace it with release 843016f, then migrate again"
    )]
    Policy { region: Region, holder: String },

    #[error(transparent)]
    RootKey(#[from] kms_rootkey::RootKeyError),
    #[error("the configured {what} does not belong to `{region}`: check the path in --config")]
    WrongKey { region: Region, what: &'static str },
    #[error(
        "cannot decrypt the material of key `{key}` in `{region}`: use an intact copy of the data \
         directories"
    )]
    Material { region: Region, key: KeyId },

    #[error(
        "`{region}` needs the summary of `{peer}`: run `meridian migrate --write-summary FILE` \
         there, and pass the file here with --summary. If `{peer}` is lost, remove it with \
         release 843016f first (`meridian region remove`)"
    )]
    MissingSummary { region: Region, peer: Region },
    #[error(
        "`{}` is not signed by another Region of this deployment: pass the files that \
         --write-summary wrote in the other Regions, unchanged",
        .0.display()
    )]
    ForeignSummary(PathBuf),
    #[error(
        "a summary of `{0}` does not match its other summary or its data: the Region has run since \
         one was written. Write a new summary, and use that one in all Regions"
    )]
    ConflictingSummaries(Region),
    #[error("--write-summary writes the summary of one Region: pass the files of only one")]
    SeveralRegions,
    #[error(
        "the data or summary of `{region}` ends at log entry {index}, but `{peer}` has seen it at \
         entry {seen}: it is an outdated copy. Stop all Regions, use the directories with which \
         they ran last, and write new summaries"
    )]
    Outdated {
        region: Region,
        index: u64,
        peer: Region,
        seen: u64,
    },

    #[error("`{}` already exists and is not {expected}: choose another path", path.display())]
    Occupied {
        path: PathBuf,
        expected: &'static str,
    },
    #[error(
        "`{}` and the input `{}` overlap: choose a path outside the input",
        output.display(),
        input.display()
    )]
    Overlap { output: PathBuf, input: PathBuf },
    #[error("another migration is writing `{}`: wait until it has ended", .0.display())]
    Concurrent(PathBuf),
    #[error(transparent)]
    Storage(#[from] kms_raft::StorageError),
    #[error(
        "verification failed, and the result was discarded: {0}. Check the disk; if it is sound, \
         report this as a bug and keep running release 843016f"
    )]
    Verification(String),
}

/// Returns a function for `map_err`.
pub(crate) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io {
        action,
        path: path.to_owned(),
        source,
    }
}

pub(crate) fn malformed(path: &Path, expected: &'static str, why: impl ToString) -> Error {
    Error::Malformed {
        path: path.to_owned(),
        expected,
        why: why.to_string(),
    }
}
