//! Sends a call to the Region that it is signed for, and to the others if it may fail over.

use kms_client::{Failover, Response, Unavailable};
use kms_types::Region;
use std::{io, sync::Arc, time::Duration};
use tokio::time::timeout;

use crate::{
    aliases::Aliases,
    call::Call,
    upstream::{Outgoing, Upstream},
};

/// Longest wait for a response; SDKs wait for a minute.
const LIMIT: Duration = Duration::from_secs(20);

/// The Regions in the order in which they stand in for each other.
pub(crate) struct Regions {
    upstreams: Vec<(Arc<Upstream>, Arc<Failover>)>,
    aliases: Arc<Aliases>,
}

/// A call that nobody has answered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoAnswer {
    /// The Region of its signature is none of the agent's.
    #[error("the request is signed for `{0}`, but the agent is configured for {1}")]
    NotKnown(Region, String),
    /// The intended Region does not respond to an operation that never fails over.
    #[error("Region {0} did not respond ({1}), and this request cannot fail over")]
    Unreachable(Region, io::Error),
    /// Neither the intended Region nor a fallback can serve the call.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl Regions {
    pub(crate) fn new(upstreams: Vec<Upstream>) -> Self {
        let with_failover = |upstream: Upstream| {
            let failover = Failover::new(upstream.region.as_str());
            (Arc::new(upstream), failover)
        };
        Self {
            upstreams: upstreams.into_iter().map(with_failover).collect(),
            aliases: Arc::default(),
        }
    }

    /// The response, with the names that the call has used.
    pub(crate) async fn answer(
        &self,
        call: Call,
        outgoing: Outgoing,
    ) -> Result<Response, NoAnswer> {
        let call = Arc::new(call);
        let outgoing = Arc::new(outgoing);
        let upstreams = || self.upstreams.iter().map(|(upstream, _)| upstream);
        let own = self
            .upstreams
            .iter()
            .find(|(upstream, _)| upstream.region == call.region);
        let Some((own, failover)) = own else {
            let known: Vec<&str> = upstreams()
                .map(|upstream| upstream.region.as_str())
                .collect();
            return Err(NoAnswer::NotKnown(call.region.clone(), known.join(", ")));
        };
        let intended = ask_intended(
            own.clone(),
            call.clone(),
            outgoing.clone(),
            self.aliases.clone(),
        );
        let Some(usage) = call.key_usage(&self.aliases) else {
            let response = timeout(LIMIT, intended).await;
            let response = response.unwrap_or_else(|late| Err(late.into()));
            return response.map_err(|error| NoAnswer::Unreachable(call.region.clone(), error));
        };
        let call = &*call;
        let outgoing = &*outgoing;
        let usage = &usage;
        let fallbacks = upstreams()
            .filter(|upstream| usage.may_fail_over && upstream.region != call.region)
            .map(|upstream| {
                let request = async move {
                    upstream
                        .send(outgoing, usage.body_for(&upstream.region))
                        .await
                };
                (upstream.region.as_str(), request)
            });
        let mut response = failover
            .call(usage.scope(call), LIMIT, intended, fallbacks.collect())
            .await?;
        if response.region != call.region.as_str() {
            response.body = call.with_own_arns(response.body);
        }
        Ok(response)
    }
}

/// Owns its arguments, because the request may outlive the call that a fallback has served.
async fn ask_intended(
    upstream: Arc<Upstream>,
    call: Arc<Call>,
    outgoing: Arc<Outgoing>,
    aliases: Arc<Aliases>,
) -> io::Result<Response> {
    let response = upstream.send(&outgoing, call.body.clone()).await?;
    call.learn(&response, &aliases);
    Ok(response)
}
