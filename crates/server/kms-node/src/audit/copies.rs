//! Sends this node's audit files to other nodes of the Region, which keep copies.

use kms_audit::{ActiveTail, FullFile, MOST_FILE_BYTES};
use kms_raft::{NodeIncarnation, blocking};
use kms_transport::KeepAuditRequest;
use kms_types::NodeId;
use std::{fs::File, io, os::unix::fs::FileExt, time::Duration};

use kms_engine::group::Group;

/// The receiver's disk has a part in it.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter for the active file: new records go to another node if this one hangs.
const TAIL_TIMEOUT: Duration = Duration::from_secs(2);
/// Of a file that is copied, at a time.
const PIECE_BYTES: u64 = 1 << 20;

/// One file on its way to one node.
struct Transfer<'a> {
    group: &'a Group,
    node: NodeId,
    log_id: &'a str,
    name: &'a str,
    /// The receiver takes the copy for complete at this length.
    final_bytes: u64,
    timeout: Duration,
}

/// The other nodes, in the order in which they are asked to keep copies: the next by number
/// first.
pub(crate) fn audit_copy_holders(group: &Group) -> Vec<(NodeId, NodeIncarnation)> {
    let own = group.node();
    let mut others: Vec<_> = group.member_incarnations().into_iter().collect();
    others.retain(|(node, _)| *node != own);
    others.sort_by_key(|(node, _)| (*node < own, *node));
    others
}

/// Has `node` keep a complete copy of a full file.
pub(crate) async fn copy_audit_file(
    group: &Group,
    node: NodeId,
    log_id: &str,
    file: &FullFile,
) -> io::Result<()> {
    let file = file.clone();
    let stored = blocking(move || file.stored()).await;
    let (name, file) = stored.map_err(io::Error::other)??;
    let final_bytes = file.metadata()?.len();
    let transfer = Transfer {
        group,
        node,
        log_id,
        name: &name,
        final_bytes,
        timeout: COPY_TIMEOUT,
    };
    transfer.send(&file, final_bytes).await
}

/// Has `node` keep the first `length_bytes` of a file that was active when it was opened.
pub(crate) async fn copy_audit_tail(
    group: &Group,
    node: NodeId,
    log_id: &str,
    tail: &ActiveTail,
    length_bytes: u64,
) -> io::Result<()> {
    let transfer = Transfer::partial(group, node, log_id, &tail.name);
    transfer.send(&tail.file, length_bytes).await
}

/// Returns `true` if `node` has a part of the file from the time when it was active.
pub(crate) async fn has_partial_audit_copy(
    group: &Group,
    node: NodeId,
    log_id: &str,
    file: &FullFile,
) -> io::Result<bool> {
    let transfer = Transfer::partial(group, node, log_id, file.name());
    Ok((1..MOST_FILE_BYTES).contains(&transfer.kept_bytes().await?))
}

impl<'a> Transfer<'a> {
    /// A transfer that never completes the copy: no file reaches its final length.
    fn partial(group: &'a Group, node: NodeId, log_id: &'a str, name: &'a str) -> Self {
        Self {
            group,
            node,
            log_id,
            name,
            final_bytes: MOST_FILE_BYTES,
            timeout: TAIL_TIMEOUT,
        }
    }

    /// Sends what the receiver lacks of the first `end_bytes`.
    async fn send(&self, file: &File, end_bytes: u64) -> io::Result<()> {
        let mut kept = self.kept_bytes().await?;
        while kept < end_bytes {
            let file = file.try_clone()?;
            let piece = blocking(move || {
                let mut piece = vec![0; PIECE_BYTES.min(end_bytes - kept) as usize];
                file.read_exact_at(&mut piece, kept).map(|()| piece)
            });
            let piece = piece.await.map_err(io::Error::other)??;
            let now = self.send_piece(kept, piece).await?;
            if now <= kept {
                return Err(io::Error::other(
                    "the other node stopped accepting the file",
                ));
            }
            kept = now;
        }
        Ok(())
    }

    async fn kept_bytes(&self) -> io::Result<u64> {
        self.send_piece(0, Vec::new()).await
    }

    /// Returns how much of the file the receiver has afterwards.
    async fn send_piece(&self, offset_bytes: u64, data: Vec<u8>) -> io::Result<u64> {
        let piece = KeepAuditRequest {
            log_id: u64::from_str_radix(self.log_id, 16).ok(),
            file: self.name.to_owned(),
            length_bytes: self.final_bytes,
            offset_bytes,
            data: data.into(),
        };
        self.group
            .send_audit_copy(self.node, piece, self.timeout)
            .await
    }
}
