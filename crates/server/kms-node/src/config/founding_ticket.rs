//! The ticket with which a node from `meridian init` founds its Region without an operator
//! (docs/adr/0019-histories.md).
//!
//! It lies beside the configuration, because an empty data directory cannot tell a first start from
//! a lost disk.

use kms_os::file;
use kms_types::{Incarnation, NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

/// How long a ticket is valid.
pub(crate) const LIFETIME: Duration = Duration::from_secs(3600);
/// How far the clock of the machine that ran `init` may be ahead of the node's.
const MAX_CLOCK_SKEW_MS: u64 = 300_000;
const FILE_NAME: &str = "founding-ticket";

/// The place of one node's ticket. The file may not exist.
#[derive(Debug, Clone)]
pub struct FoundingTicket(PathBuf);

/// Why a ticket does not permit a founding.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TicketError {
    #[error("does not exist")]
    Absent,
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("is not a regular file, so it cannot be deleted for good")]
    NotAFile,
    #[error("is damaged")]
    Damaged,
    #[error("belongs to another node or incarnation")]
    Foreign,
    #[error("is valid only in the hour after {}", .0.to_rfc3339())]
    OutOfDate(Timestamp),
    #[error("cannot be deleted: {0}")]
    Undeletable(io::Error),
}

#[derive(Serialize, Deserialize)]
struct TicketContent {
    incarnation: Incarnation,
    node: NodeId,
    issued_at: String,
}

impl FoundingTicket {
    /// Returns the ticket that belongs to a configuration file.
    pub fn beside(configuration: &Path) -> Self {
        Self(configuration.with_file_name(FILE_NAME))
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Writes a new ticket.
    pub fn issue(&self, incarnation: Incarnation, node: NodeId, now: Timestamp) -> io::Result<()> {
        let content = TicketContent {
            incarnation,
            node,
            issued_at: now.to_rfc3339(),
        };
        file::create(&self.0, &serde_json::to_vec_pretty(&content)?)
    }

    /// Deletes the ticket durably, if there is one.
    pub fn discard(&self) -> io::Result<()> {
        // A read-only file system refuses to remove even a file that does not exist.
        match self.0.try_exists()? {
            true => file::remove(&self.0),
            false => Ok(()),
        }
    }

    /// Checks that the ticket is for this node and valid at `now`.
    pub(crate) fn check(
        &self,
        incarnation: Incarnation,
        node: NodeId,
        now: Timestamp,
    ) -> Result<(), TicketError> {
        let metadata = fs::symlink_metadata(&self.0).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => TicketError::Absent,
            _ => TicketError::Unreadable(error),
        })?;
        // Whatever created a symbolic link can create it again, with the ticket still behind it.
        if !metadata.is_file() {
            return Err(TicketError::NotAFile);
        }
        let text = file::read_text_file(&self.0).map_err(TicketError::Unreadable)?;
        let content: TicketContent =
            serde_json::from_str(&text).map_err(|_| TicketError::Damaged)?;
        let issued_at = Timestamp::parse_iso(&content.issued_at).ok_or(TicketError::Damaged)?;
        if (content.incarnation, content.node) != (incarnation, node) {
            return Err(TicketError::Foreign);
        }
        let age = Duration::from_millis(now.millis_since(issued_at));
        if age >= LIFETIME || issued_at.millis_since(now) > MAX_CLOCK_SKEW_MS {
            return Err(TicketError::OutOfDate(issued_at));
        }
        Ok(())
    }

    /// Uses the ticket up. It succeeds at most once, and only when the deletion is durable.
    pub(crate) fn redeem(
        &self,
        incarnation: Incarnation,
        node: NodeId,
        now: Timestamp,
    ) -> Result<(), TicketError> {
        self.check(incarnation, node, now)?;
        // Not `discard`: of two processes, only the one that removes the file may succeed.
        fs::remove_file(&self.0)
            .and_then(|()| file::sync_parent(&self.0))
            .map_err(TicketError::Undeletable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ISSUED_S: u64 = 1_800_000_000;

    fn at(offset_s: i64) -> Timestamp {
        Timestamp::from_millis(ISSUED_S.strict_add_signed(offset_s) * 1000)
    }

    fn incarnation(byte: u8) -> Incarnation {
        Incarnation::from_random([byte; 16])
    }

    fn issued() -> (tempfile::TempDir, FoundingTicket) {
        let dir = tempfile::tempdir().unwrap();
        let ticket = FoundingTicket::beside(&dir.path().join("meridian.toml"));
        ticket.issue(incarnation(1), 1, at(0)).unwrap();
        (dir, ticket)
    }

    #[test]
    fn a_ticket_is_redeemed_once_by_its_own_node_within_its_hour() {
        for offset_s in [-86_400, -301, -300, 0, 3599, 3600, 86_400] {
            for (byte, node) in [(1, 1), (1, 2), (2, 1)] {
                let (_dir, ticket) = issued();
                let redeem = || ticket.redeem(incarnation(byte), node, at(offset_s)).is_ok();
                let is_valid = (byte, node) == (1, 1) && (-300..3600).contains(&offset_s);
                assert_eq!(redeem(), is_valid, "{offset_s} {byte} {node}");
                assert_eq!(ticket.path().exists(), !is_valid);
                assert!(!redeem());
            }
        }
    }

    #[test]
    fn a_truncated_ticket_is_damaged_and_one_with_windows_line_endings_is_not() {
        let (_dir, ticket) = issued();
        let text = fs::read_to_string(ticket.path()).unwrap();
        let check = |text: &str| {
            fs::write(ticket.path(), text).unwrap();
            ticket.check(incarnation(1), 1, at(0))
        };
        for length in 0..text.len() {
            assert!(matches!(check(&text[..length]), Err(TicketError::Damaged)));
        }
        check(&format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    }

    #[test]
    fn a_link_to_a_ticket_permits_nothing() {
        let (dir, ticket) = issued();
        let target = dir.path().join("elsewhere");
        fs::rename(ticket.path(), &target).unwrap();
        std::os::unix::fs::symlink(target, ticket.path()).unwrap();
        let redeemed = ticket.redeem(incarnation(1), 1, at(0));
        assert!(matches!(redeemed, Err(TicketError::NotAFile)));
    }
}
