//! Takes one STS or IAM request through the faults in force. Both services speak the Query
//! protocol, whose clients cannot parse an error in JSON, and so would not retry it.

use bytes::Bytes;
use http::{Request, Response};
use kms_types::Region;

use super::{
    Gateway,
    kms_call::recorded,
    refusal::{Body, Refusal, answer_with, as_query_error, refuse},
    route,
    strangers::Client,
};
use crate::{
    call_fault::{Asked, Disconnected, befall},
    recording::GLOBAL_REGION,
};

impl Gateway {
    pub(super) async fn route_query(
        &self,
        service: &str,
        request: Request<Bytes>,
        client: Client,
        fixed: Option<Region>,
    ) -> Result<Response<Body>, Disconnected> {
        let region = match service {
            "iam" => GLOBAL_REGION.parse().ok(),
            _ => fixed.clone().or(route::region(&request).ok()),
        };
        let operation = action(&request);
        let caller = route::caller(request.headers(), request.uri());
        let asked = Asked {
            service: Some(service),
            operation: &operation,
            region: region.as_ref(),
            caller: caller.as_deref(),
            body: &[],
        };
        let is_foreign = !route::is_own_client(request.headers());
        let region = region.as_ref().filter(|_| is_foreign);
        let fault = self.call_faults.meet(&asked);
        let fault = fault.or_else(|| self.shared_fault(region?));
        // STS fails with its nodes anyway, but another Region could serve IAM.
        let lost = region.filter(|it| service == "iam" && self.is_lost(it));
        let record = || {
            self.recorder
                .begin(service, &operation, region, caller, &request)
        };
        let pending = is_foreign.then(record).flatten();
        let sent = async {
            let request = self.allow_assuming_roles(&operation, request).await;
            self.route_by_scope(request, client, fixed).await
        };
        let response = match (&fault, lost) {
            (Some(fault), _) => befall(fault, sent)
                .await?
                .unwrap_or_else(|error| Ok(answer_with(error.status, error.code, error.message)))?,
            (None, Some(region)) => refuse(&Refusal::NoNode(region.clone())),
            (None, None) => sent.await?,
        };
        recorded(pending, as_query_error(response)).await
    }
}

fn action(request: &Request<Bytes>) -> String {
    let query = request.uri().query().unwrap_or_default().as_bytes();
    let mut pairs = form_urlencoded::parse(request.body()).chain(form_urlencoded::parse(query));
    pairs
        .find(|(name, _)| name == "Action")
        .map(|(_, value)| value.into_owned())
        .unwrap_or_default()
}
