//! Requests about a key's restrictions, sent to whichever node of one Region can serve them.

use futures::{StreamExt, stream::FuturesUnordered};
use kms_region::stop::{MAX_STOP_ORDERS, StopStatus};
use kms_types::Region;
use std::{collections::HashMap, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};

use crate::{AdminClient, AdminError, admin_messages as pb, operator::Operator};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// After this time an attempt is abandoned, so that another node can be tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks a Region's status. The error says what is still missing.
pub(super) type Condition<'a> = dyn Fn(&StopStatus) -> Result<(), &'static str> + Sync + 'a;

/// The addresses of one Region's nodes.
#[derive(Debug, Clone)]
pub struct RegionContact {
    /// The Region, if its name is known.
    pub region: Option<Region>,
    /// Cluster addresses.
    pub nodes: Vec<String>,
}

pub(super) struct NodeResponse {
    pub(super) client: AdminClient,
    pub(super) status: StopStatus,
    /// The addresses that the node knows, by Region.
    pub(super) regions: HashMap<String, pb::NodeAddresses>,
}

impl RegionContact {
    /// Returns the response of the first node that has a linearizable view.
    async fn query(&self, operator: &Operator, key: &str) -> Result<NodeResponse, AdminError> {
        let mut queries = FuturesUnordered::new();
        for address in &self.nodes {
            queries.push(async move {
                let client = operator.dial(address).await?;
                self.request(client, key, &[]).await
            });
        }
        let mut failure = AdminError::Unavailable("no address of the Region is known".into());
        while let Some(response) = queries.next().await {
            match response {
                Ok(response) => return Ok(response),
                // A refusal says more than another node's silence.
                Err(error) if is_retryable(&failure) => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    /// Submits orders, if any, and waits until the Region's status satisfies `is_done`.
    pub(super) async fn deliver(
        &self,
        operator: &Operator,
        key: &str,
        mut orders: &[pb::Order],
        is_done: &Condition<'_>,
        deadline: Instant,
    ) -> Result<NodeResponse, AdminError> {
        let mut failure = AdminError::Unavailable("no node responded in time".into());
        while Instant::now() < deadline {
            let attempt = async {
                let mut response = self.query(operator, key).await?;
                for orders in orders.chunks(MAX_STOP_ORDERS) {
                    response = self.request(response.client, key, orders).await?;
                }
                Ok(response)
            };
            match timeout_at(deadline.min(Instant::now() + ATTEMPT_TIMEOUT), attempt).await {
                Ok(Ok(response)) => {
                    let Err(reason) = is_done(&response.status) else {
                        return Ok(response);
                    };
                    orders = &[];
                    failure = AdminError::Unavailable(reason.into());
                }
                Ok(Err(error)) if is_retryable(&error) => failure = error,
                Ok(Err(error)) => return Err(error),
                // An earlier failure is more informative than the timeout.
                Err(_) => {}
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(failure)
    }

    async fn request(
        &self,
        mut client: AdminClient,
        key: &str,
        orders: &[pb::Order],
    ) -> Result<NodeResponse, AdminError> {
        let request = pb::RestrictKeyRequest {
            key: key.to_owned(),
            orders: orders.to_vec(),
        };
        let pb::RestrictKeyReply { status, regions } = client.restrict_key(request).await?;
        let status: StopStatus =
            kms_state::decode(&status).map_err(|error| AdminError::Internal(error.to_string()))?;
        if self
            .region
            .as_ref()
            .is_some_and(|region| *region != status.region)
        {
            return Err(AdminError::Refused(format!(
                "its address leads to a node of `{}`",
                status.region
            )));
        }
        Ok(NodeResponse {
            client,
            status,
            regions,
        })
    }
}

/// A connection that breaks during a response is reported as an internal error.
fn is_retryable(error: &AdminError) -> bool {
    matches!(error, AdminError::Unavailable(_) | AdminError::Internal(_))
}
