//! Which logs `audit verify` and `audit prove` read, and who remembers them.

use clap::Args;
use kms_audit::{RememberedLog, logs_in};
use kms_types::NodeId;
use std::{
    collections::BTreeMap,
    fmt, fs, io,
    path::{Path, PathBuf},
    str::FromStr,
};

use crate::{failure::Failure, operate::target::Target};

/// Which files are read.
#[derive(Debug, Args)]
pub(super) struct Logs {
    /// A node's `audit` directory, or a directory in `audit-copies`; may be repeated [default: all
    /// logs of the local cluster].
    #[arg(long, value_name = "DIR", requires = "remembered")]
    log: Vec<PathBuf>,
    /// The `remembered` directory in which a node of another Region stores the log's hashes; may be
    /// repeated.
    #[arg(long, value_name = "DIR", requires = "log")]
    remembered: Vec<PathBuf>,
    #[command(flatten)]
    target: Target,
}

/// The files of one node in one directory.
pub(super) struct Log {
    pub(super) directory: PathBuf,
    pub(super) node: NodeId,
    /// None for copies from earlier releases.
    pub(super) id: Option<String>,
}

/// What other Regions call a log: `<region>-<node>-<id>`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogName {
    region: String,
    node: NodeId,
    id: String,
}

/// The logs that somebody remembers, each with the directories of all who do.
pub(super) struct Memories(BTreeMap<LogName, Vec<PathBuf>>);

impl Logs {
    /// True unless single directories were named.
    pub(super) fn are_all(&self) -> bool {
        self.log.is_empty()
    }

    /// Those that were named, or the nodes' own.
    pub(super) fn logs(&self) -> Result<Vec<Log>, Failure> {
        if self.are_all() {
            return logs_of(&self.of_nodes("audit")?);
        }
        let logs = logs_of(&self.log)?;
        let has_none = |named: &&PathBuf| logs.iter().all(|log| log.directory != **named);
        match self.log.iter().find(has_none) {
            Some(named) => Err(Failure::NoLog(named.clone())),
            None => Ok(logs),
        }
    }

    /// The `audit` directories of a local cluster that should hold a log and do not, each with the
    /// `<region>-<node>` of its node.
    pub(super) fn absent(&self) -> Result<Vec<(String, PathBuf)>, Failure> {
        let mut absent = Vec::new();
        if !self.are_all() {
            return Ok(absent);
        }
        // Every node creates this directory when it starts, after its audit log.
        for remembered in self.of_nodes("remembered")? {
            let directory = remembered.with_file_name("audit");
            if directory.is_dir() && !logs_of(std::slice::from_ref(&directory))?.is_empty() {
                continue;
            }
            let name = |up| {
                let ancestor = directory.ancestors().nth(up).and_then(Path::file_name);
                ancestor.unwrap_or_default().to_string_lossy().into_owned()
            };
            let writer = format!("{}-{}", name(3), name(2).trim_start_matches("node-"));
            absent.push((writer, directory));
        }
        Ok(absent)
    }

    /// What the nodes of a local cluster have of each other's logs.
    pub(super) fn copies(&self) -> Result<Vec<Log>, Failure> {
        let mut directories = Vec::new();
        if self.are_all() {
            for copies in self.of_nodes("audit-copies")? {
                directories.extend(directories_in(&copies)?);
            }
        }
        logs_of(&directories)
    }

    pub(super) fn memories(&self) -> Result<Memories, Failure> {
        let keepers = match self.are_all() {
            true => self.of_nodes("remembered")?,
            false => self.remembered.clone(),
        };
        let mut memories: BTreeMap<LogName, Vec<PathBuf>> = BTreeMap::new();
        for keeper in keepers {
            for directory in directories_in(&keeper)? {
                let name = directory.file_name().unwrap_or_default();
                if let Ok(name) = name.to_string_lossy().parse() {
                    memories.entry(name).or_default().push(directory);
                }
            }
        }
        Ok(Memories(memories))
    }

    /// `<region>/node-<n>/data/<name>` of a local cluster.
    fn of_nodes(&self, name: &str) -> Result<Vec<PathBuf>, Failure> {
        let Target::Local(dir) = &self.target else {
            return Err(Failure::RemoteLogs(self.target.to_string()));
        };
        let mut found = Vec::new();
        for region in directories_in(dir.data_dir.components().as_path())? {
            let nodes = directories_in(&region)?.into_iter();
            let named = nodes.map(|node| node.join("data").join(name));
            found.extend(named.filter(|directory| directory.is_dir()));
        }
        Ok(found)
    }
}

impl Memories {
    pub(super) fn names(&self) -> impl Iterator<Item = &LogName> {
        self.0.keys()
    }

    /// What a log may be called: without its id, only its records tell.
    pub(super) fn names_of(&self, log: &Log) -> impl Iterator<Item = &LogName> {
        let has_id = |name: &LogName| log.id.as_ref().is_none_or(|id| *id == name.id);
        let is_of_node = |name: &&LogName| name.node == log.node;
        self.names()
            .filter(is_of_node)
            .filter(move |name| has_id(name))
    }

    /// As it is remembered by who remembers most.
    pub(super) fn read(&self, name: &LogName) -> Result<Option<RememberedLog>, Failure> {
        let end = |log: &RememberedLog| log.records.end;
        let mut best = None;
        for directory in self.0.get(name).into_iter().flatten() {
            let known = RememberedLog::read(directory).map_err(unreadable(directory))?;
            best = best.into_iter().chain([known]).max_by_key(end);
        }
        Ok(best)
    }
}

impl LogName {
    /// `<region>-<node>`, which has one log after the other if it loses its disk.
    pub(super) fn writer(&self) -> String {
        format!("{}-{}", self.region, self.node)
    }
}

impl fmt::Display for LogName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.writer(), self.id)
    }
}

impl FromStr for LogName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "a log is called REGION-NODE-ID, as `audit verify` prints it";
        let (writer, id) = text.rsplit_once('-').ok_or(FORM)?;
        let (region, node) = writer.rsplit_once('-').ok_or(FORM)?;
        Ok(Self {
            region: region.to_owned(),
            node: node.parse().map_err(|_| FORM)?,
            id: id.to_owned(),
        })
    }
}

/// Says which directory an error is of.
pub(super) fn unreadable(directory: &Path) -> impl Fn(io::Error) -> Failure {
    |source| Failure::AuditDirectory {
        directory: directory.to_owned(),
        source,
    }
}

fn logs_of(directories: &[PathBuf]) -> Result<Vec<Log>, Failure> {
    let mut logs = Vec::new();
    for directory in directories {
        for (node, id) in logs_in(directory).map_err(unreadable(directory))? {
            logs.push(Log {
                directory: directory.clone(),
                node,
                id,
            });
        }
    }
    Ok(logs)
}

/// In the order of their names.
fn directories_in(parent: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(parent).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(unreadable(parent))?;
    let paths = entries.iter().map(fs::DirEntry::path);
    let mut found: Vec<PathBuf> = paths.filter(|path| path.is_dir()).collect();
    found.sort();
    Ok(found)
}
