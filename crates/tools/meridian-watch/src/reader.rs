//! Fetches batches of records from one node.

use kms_admin::{AdminClient, admin_messages::SearchAuditRequest, operator::Operator};
use kms_audit::{CopiedLog, FeedBatch, FeedQuery, FeedRequest};
use kms_os::error::explain;
use kms_types::NodeId;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A log, and the node that it is read from.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogSource {
    pub(crate) region: String,
    pub(crate) node: NodeId,
    /// The log of a former node, of which `node` has a copy. `None` is the node's own log.
    pub(crate) copy: Option<CopiedLog>,
}

impl LogSource {
    /// Returns the node that wrote the records.
    pub(crate) fn writer(&self) -> NodeId {
        self.copy.as_ref().map_or(self.node, |log| log.node)
    }

    /// Each copy has its own cursor, because two nodes may have different parts of a log.
    pub(crate) fn cursor_name(&self, log_id: &str) -> String {
        match self.copy {
            Some(_) => format!("{log_id}@{}", self.node),
            None => log_id.to_owned(),
        }
    }
}

pub(crate) struct LogReader {
    pub(crate) source: LogSource,
    connection: Option<AdminClient>,
    failing_since: Option<Instant>,
}

pub(crate) struct ReadFailure {
    pub(crate) reason: String,
    /// For how long every read has failed.
    pub(crate) duration: Duration,
}

impl LogReader {
    pub(crate) fn new(source: LogSource) -> Self {
        Self {
            source,
            connection: None,
            failing_since: None,
        }
    }

    pub(crate) async fn read(
        &mut self,
        operator: &Operator,
        address: &str,
        request: FeedRequest,
    ) -> Result<FeedBatch, ReadFailure> {
        let since = self.failing_since.take().unwrap_or_else(Instant::now);
        let result = timeout(READ_TIMEOUT, self.fetch(operator, address, request)).await;
        let result = result.unwrap_or_else(|_| Err(format!("no response in {READ_TIMEOUT:?}")));
        result.map_err(|reason| {
            self.failing_since = Some(since);
            ReadFailure {
                reason,
                duration: since.elapsed(),
            }
        })
    }

    async fn fetch(
        &mut self,
        operator: &Operator,
        address: &str,
        request: FeedRequest,
    ) -> Result<FeedBatch, String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => operator
                .connect(address)
                .await
                .map_err(|error| explain(&error))?,
        };
        let question = serde_json::to_vec(&FeedQuery::Feed(request));
        let request = SearchAuditRequest {
            question: question.map_err(|error| explain(&error))?,
            ..SearchAuditRequest::default()
        };
        let response = connection
            .search_audit(request)
            .await
            .map_err(|error| explain(&error))?;
        // After a failure the next read connects again, perhaps to a new address.
        self.connection = Some(connection);
        serde_json::from_slice(&response.answer)
            .map_err(|error| format!("invalid response: {error}"))
    }
}
