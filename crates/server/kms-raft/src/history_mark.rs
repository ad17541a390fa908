//! Which history a node's files belong to, and whether its state has diverged from that history
//! (invariants A3 and A5).
//!
//! ```text
//! <dir>/history     the history id and its origin; absent until the node knows them
//! <dir>/diverged    why the node's state cannot be trusted; absent on a healthy node
//! ```
//!
//! The replicated state records the history too, but only some entries into the log. Two histories
//! use the same terms and indexes, so a node must know its history before it takes its first entry.

use crate::disk::{Disk, read_small, replace_file};
use kms_state::{History, HistoryOrigin};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, io};

const HISTORY_FILE: &str = "history";
const DIVERGED_FILE: &str = "diverged";

/// What a node knows about the history of its own log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeHistory {
    /// The node has no log, so it can join any history.
    Empty,
    /// The node has a log of a history whose id it does not know.
    Unidentified,
    /// The node belongs to this history.
    Known(History),
}

impl NodeHistory {
    /// Returns `true` if two nodes certainly belong to different histories.
    pub fn conflicts_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Known(one), Self::Known(other)) => one.id != other.id,
            (Self::Known(known), Self::Unidentified) | (Self::Unidentified, Self::Known(known)) => {
                known.origin == HistoryOrigin::Start
            }
            (Self::Empty, _) | (_, Self::Empty) | (Self::Unidentified, Self::Unidentified) => false,
        }
    }
}

/// The form that is stored and sent to other nodes.
impl fmt::Display for NodeHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("empty"),
            Self::Unidentified => f.write_str("unidentified"),
            Self::Known(History { id, origin }) => match origin {
                HistoryOrigin::Start => write!(f, "{id} start"),
                HistoryOrigin::Upgrade => write!(f, "{id} upgrade"),
            },
        }
    }
}

/// The text does not describe a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a history id")]
pub struct ParseHistoryError;

impl FromStr for NodeHistory {
    type Err = ParseHistoryError;

    fn from_str(text: &str) -> Result<Self, ParseHistoryError> {
        let (id, origin) = match text.split_once(' ') {
            None if text == "empty" => return Ok(Self::Empty),
            None if text == "unidentified" => return Ok(Self::Unidentified),
            Some((id, "start")) => (id, HistoryOrigin::Start),
            Some((id, "upgrade")) => (id, HistoryOrigin::Upgrade),
            _ => return Err(ParseHistoryError),
        };
        let id = id.parse().map_err(|_| ParseHistoryError)?;
        Ok(Self::Known(History { id, origin }))
    }
}

/// The two files of one data directory.
pub struct HistoryMark {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    history: Mutex<Option<History>>,
    divergence: Mutex<Option<String>>,
}

impl HistoryMark {
    /// Reads the files. A node without a log is bound to no history, so its mark is removed.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path, has_log: bool) -> io::Result<Self> {
        let path = dir.join(HISTORY_FILE);
        let history = match read_small(&*disk, &path)? {
            None => None,
            Some(_) if !has_log => {
                disk.remove(&path)?;
                disk.sync_dir(dir)?;
                None
            }
            Some(text) => match text.trim().parse() {
                Ok(NodeHistory::Known(history)) => Some(history),
                _ => return Err(io::Error::other("the file `history` is damaged")),
            },
        };
        let divergence = read_small(&*disk, &dir.join(DIVERGED_FILE))?;
        Ok(Self {
            disk,
            dir: dir.to_owned(),
            history: Mutex::new(history),
            divergence: Mutex::new(divergence),
        })
    }

    /// Returns the history that the node is bound to.
    pub fn history(&self) -> Option<History> {
        *self.history.lock()
    }

    /// Durably binds the node to a history. Fails if it is bound to another one.
    pub fn bind(&self, history: History) -> io::Result<()> {
        let mut bound = self.history.lock();
        match *bound {
            Some(own) if own.id == history.id => Ok(()),
            Some(own) => Err(io::Error::other(format!(
                "the data directory belongs to history {}, not to history {}",
                own.id, history.id
            ))),
            None => {
                let text = format!("{}\n", NodeHistory::Known(history));
                replace_file(&*self.disk, &self.dir, HISTORY_FILE, &text)?;
                *bound = Some(history);
                Ok(())
            }
        }
    }

    /// Returns why the node's state cannot be trusted, if that was found out.
    pub fn divergence(&self) -> Option<String> {
        self.divergence.lock().clone()
    }

    /// Records that the node's state cannot be trusted, so that a restart does not make it serve.
    pub fn mark_diverged(&self, reason: &str) -> io::Result<()> {
        *self.divergence.lock() = Some(reason.to_owned());
        replace_file(&*self.disk, &self.dir, DIVERGED_FILE, reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;
    use kms_types::HistoryId;

    fn history(byte: u8, origin: HistoryOrigin) -> History {
        let id = HistoryId::from_random([byte; 16]);
        History { id, origin }
    }

    #[test]
    fn only_provably_different_histories_conflict() {
        use NodeHistory::{Empty, Known, Unidentified};
        let founded = Known(history(1, HistoryOrigin::Start));
        let upgraded = Known(history(2, HistoryOrigin::Upgrade));
        let all = [Empty, Unidentified, founded, upgraded];
        let conflicts = [(Unidentified, founded), (founded, upgraded)];
        for one in all {
            assert_eq!(one.to_string().parse(), Ok(one));
            for other in all {
                let expected =
                    conflicts.contains(&(one, other)) || conflicts.contains(&(other, one));
                assert_eq!(one.conflicts_with(other), expected, "{one} and {other}");
            }
        }
    }

    #[test]
    fn a_node_stays_bound_while_it_has_a_log() {
        let dir = tempfile::tempdir().unwrap();
        let open = |has_log| HistoryMark::open(Arc::new(RealDisk), dir.path(), has_log);
        let first = history(1, HistoryOrigin::Start);
        open(false).unwrap().bind(first).unwrap();
        let mark = open(true).unwrap();
        assert_eq!(mark.history(), Some(first));
        assert!(mark.bind(history(2, HistoryOrigin::Start)).is_err());
        assert_eq!(open(false).unwrap().history(), None);
        assert_eq!(open(true).unwrap().history(), None);
        std::fs::write(dir.path().join(HISTORY_FILE), "nonsense").unwrap();
        assert!(open(true).is_err());
    }
}
