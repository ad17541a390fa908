//! Serves the records of this node in the order of its log, for `meridian audit watch`.

use kms_admin::{AdminError, admin_messages as pb};
use kms_audit::{AuditLog, Copies, FeedRequest};
use kms_engine::group::Group;
use kms_raft::blocking;
use kms_types::{KeyArn, Region};
use std::{io, sync::Arc};
use tokio::sync::OnceCell;

pub(crate) struct AuditFeed {
    audit: AuditLog,
    copies: Arc<Copies>,
    region: Region,
    caught_up: OnceCell<()>,
}

impl AuditFeed {
    pub(crate) fn new(audit: AuditLog, copies: Arc<Copies>, region: Region) -> Self {
        Self {
            audit,
            copies,
            region,
            caught_up: OnceCell::new(),
        }
    }

    pub(crate) async fn read(
        &self,
        group: &Group,
        request: FeedRequest,
    ) -> Result<pb::SearchAuditReply, AdminError> {
        // After a restart the state can be older than the log's records, and lack their keys' tags.
        let catch_up = || async { group.read_view().await.map(drop) };
        self.caught_up
            .get_or_try_init(catch_up)
            .await
            .map_err(|error| {
                AdminError::Unavailable(format!(
                    "the node has not caught up since it started: {error}"
                ))
            })?;
        let group = group.clone();
        let audit = self.audit.clone();
        let copies = self.copies.clone();
        let region = self.region.clone();
        let read = blocking(move || -> io::Result<Vec<u8>> {
            let tags = |arn: &str| {
                // Taken after the record was read, so it is no older than the request's own view.
                let applied = group.applied();
                let arn = arn
                    .parse::<KeyArn>()
                    .ok()
                    .filter(|arn| arn.region == region);
                let key = arn.and_then(|arn| applied.state.key(&arn.key));
                key.map(|key| key.tags.clone()).unwrap_or_default()
            };
            let mut batch = match &request.copy {
                Some(log) => copies.read_feed(log, &request, &tags)?,
                None => audit.read_feed(&request, &tags)?,
            };
            batch.copies = copies.logs()?;
            Ok(serde_json::to_vec(&batch)?)
        });
        let answer = read.await.map_err(io::Error::other).flatten();
        let answer = answer
            .map_err(|error| AdminError::Refused(format!("cannot read the audit log: {error}")))?;
        Ok(pb::SearchAuditReply {
            answer,
            ..pb::SearchAuditReply::default()
        })
    }
}
