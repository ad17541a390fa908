//! One state of a Region that a recovery could use, and what its directory says about others.

use kms_state::Directory;
use kms_types::{Incarnation, Region};
use std::sync::LazyLock;

use crate::recovered::Recovered;

/// One state of a Region.
pub(crate) struct Candidate {
    /// The name for `--history`.
    pub(crate) name: String,
    pub(crate) origin: Origin,
    pub(crate) data: Recovered,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    Backup,
    Disk,
    /// With the address of its leader.
    Running(String),
}

impl Candidate {
    pub(crate) fn of_backup(name: String, data: Recovered) -> Self {
        Self {
            name,
            origin: Origin::Backup,
            data,
        }
    }

    pub(crate) fn region(&self) -> &Region {
        &self.data.about.region
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.origin, Origin::Running(_))
    }

    pub(crate) fn is_among(&self, others: &[&Self]) -> bool {
        others.iter().any(|it| std::ptr::eq(*it, self))
    }

    pub(crate) fn describe(&self) -> String {
        let about = self.data.about();
        let kind = match self.origin {
            Origin::Backup => "backups",
            Origin::Disk => "disk",
            Origin::Running(_) => "running node",
        };
        let time = about.region_time.to_rfc3339();
        format!(
            "{} ({kind} of {}: {} keys at {time}, log entry {})",
            self.name, about.region, about.keys, about.log_index
        )
    }

    pub(crate) fn directory(&self) -> &Directory {
        static EMPTY: LazyLock<Directory> = LazyLock::new(Directory::default);
        self.data.state().directory().unwrap_or(&EMPTY)
    }

    pub(crate) fn has_voter(&self, other: &Self) -> bool {
        self.directory()
            .is_present(other.region(), other.data.about.incarnation)
    }

    pub(crate) fn replaces(&self, other: &Self) -> bool {
        self.data.state().replaces(other.data.about.incarnation)
    }

    pub(crate) fn knows(&self, other: &Self) -> bool {
        self.has_voter(other) || self.replaces(other)
    }

    /// Returns `true` if `other` belongs to a deployment in which this state has no place.
    pub(crate) fn is_rival(&self, other: &Self) -> bool {
        let has_counterpart =
            other.directory().voters.contains_key(self.region()) && !other.has_voter(self);
        !self.knows(other) && (other.replaces(self) || has_counterpart)
    }

    /// Returns `true` if `other` ran with a history that was left behind for this one.
    pub(crate) fn has_rejected(&self, other: &Self) -> bool {
        !self.knows(other)
            && self
                .counterpart_in(other)
                .is_some_and(|it| self.data.state().supersedes(it))
    }

    /// Returns the incarnation of this Region that `other` ran with, if it is unknown here.
    fn counterpart_in(&self, other: &Self) -> Option<Incarnation> {
        let theirs = other.directory().voters.get(self.region())?.incarnation;
        let known = self.directory().verifying_key(self.region(), theirs);
        known.is_none().then_some(theirs)
    }
}
