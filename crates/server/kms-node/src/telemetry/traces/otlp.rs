//! Calls as OTLP's JSON has them [OTLP].

use kms_engine::{
    clock::{Clock, SystemClock},
    entropy::OsEntropy,
    request_trace::{RequestTrace, Step},
};
use kms_types::{Entropy, NodeId, Region};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Traced;

/// Span kinds and status of OTLP.
const INTERNAL: u8 = 1;
const SERVER: u8 = 2;
const FAILED: u8 = 2;

/// One moment on both clocks.
#[derive(Clone, Copy)]
pub(super) struct Clocks {
    steady: Instant,
    since_epoch_ns: u128,
}

impl Clocks {
    pub(super) fn now() -> Self {
        Self {
            steady: Instant::now(),
            since_epoch_ns: u128::from(SystemClock.now().as_millis()) * 1_000_000,
        }
    }

    /// Nanoseconds since 1970, in decimal: JSON's numbers are too short for them.
    fn at(self, moment: Instant) -> String {
        let ago = self.steady.saturating_duration_since(moment).as_nanos();
        self.since_epoch_ns.saturating_sub(ago).to_string()
    }
}

pub(super) fn request(calls: &[Traced], region: &Region, node: NodeId, clocks: Clocks) -> Value {
    let spans: Vec<Value> = calls.iter().flat_map(|call| spans(call, clocks)).collect();
    json!({"resourceSpans": [{
        "resource": {"attributes": [
            text("service.name", "meridian"),
            text("service.version", env!("CARGO_PKG_VERSION")),
            text("service.instance.id", &format!("{region}/{node}")),
            text("cloud.region", region.as_str()),
        ]},
        "scopeSpans": [{"scope": {"name": "meridian"}, "spans": spans}],
    }]})
}

/// The call, and a span for each of its steps.
fn spans(call: &Traced, clocks: Clocks) -> Vec<Value> {
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let trace = call.parent.map(|parent| parent.trace);
    let trace = hex::encode(trace.unwrap_or_else(|| entropy.array()));
    let own = hex::encode(entropy.array::<8>());
    let RequestTrace { began, steps } = &call.trace;
    let mut attributes = vec![
        text("rpc.system", "aws-api"),
        text("rpc.service", call.service),
        text("rpc.method", call.operation),
        text("aws.request_id", &call.request.to_string()),
    ];
    attributes.extend(call.error.map(|error| text("error.type", error)));
    let status = match call.error {
        Some(error) => json!({"code": FAILED, "message": error}),
        None => json!({}),
    };
    let mut whole = json!({
        "traceId": trace,
        "spanId": own,
        "name": format!("{}/{}", call.service, call.operation),
        "kind": SERVER,
        "startTimeUnixNano": clocks.at(*began),
        "endTimeUnixNano": clocks.at(call.until),
        "attributes": attributes,
        "status": status,
    });
    if let (Some(parent), Some(span)) = (call.parent, whole.as_object_mut()) {
        span.insert("parentSpanId".to_owned(), hex::encode(parent.span).into());
    }
    let steps = steps.iter().flatten().map(|step| {
        let Step {
            name,
            from,
            until,
            entry,
        } = step;
        let entry = entry.map(|entry| {
            let value = json!({ "intValue": entry.to_string() });
            json!({ "key": "meridian.log_entry", "value": value })
        });
        json!({
            "traceId": trace,
            "spanId": hex::encode(entropy.array::<8>()),
            "parentSpanId": own,
            "name": name,
            "kind": INTERNAL,
            "startTimeUnixNano": clocks.at(*from),
            "endTimeUnixNano": clocks.at(*until),
            "attributes": entry.into_iter().collect::<Vec<_>>(),
        })
    });
    std::iter::once(whole).chain(steps).collect()
}

fn text(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_http::TraceContext;
    use kms_types::RequestId;

    #[tokio::test(start_paused = true)]
    async fn a_call_is_a_span_with_its_steps_below_it() {
        let wait = async |ms| tokio::time::advance(std::time::Duration::from_millis(ms)).await;
        let mut trace = RequestTrace::begin(true);
        wait(2).await;
        trace.end_span("confirm");
        let proposed = Instant::now();
        wait(5).await;
        trace.committed(proposed, 7);
        wait(1).await;
        trace.end_span("decide");
        let parent = TraceContext {
            trace: [1; 16],
            span: [2; 8],
            is_sampled: true,
        };
        let call = Traced {
            service: "KMS",
            operation: "DisableKey",
            request: RequestId::from_random([3; 16]),
            parent: Some(parent),
            error: Some("NotFoundException"),
            trace,
            until: Instant::now(),
        };
        let clocks = Clocks {
            steady: Instant::now(),
            since_epoch_ns: 1_000_000_000,
        };
        let region = "us-east-1".parse().unwrap();
        let said = request(&[call], &region, 1, clocks);
        let spans = &said["resourceSpans"][0]["scopeSpans"][0]["spans"];
        let times = |n: usize| {
            let at = |name: &str| spans[n][name].as_str().unwrap().parse::<u64>().unwrap();
            let name = spans[n]["name"].as_str().unwrap();
            let ms = |ns: u64| ns / 1_000_000;
            (name, ms(at("startTimeUnixNano")), ms(at("endTimeUnixNano")))
        };
        assert_eq!(times(0), ("KMS/DisableKey", 992, 1_000));
        assert_eq!(times(1), ("confirm", 992, 994));
        assert_eq!(times(2), ("commit", 994, 999));
        assert_eq!(times(3), ("decide", 994, 1_000));
        assert_eq!(spans[0]["parentSpanId"], "02".repeat(8));
        assert_eq!(spans[0]["status"]["message"], "NotFoundException");
        assert_eq!(spans[2]["attributes"][0]["value"]["intValue"], "7");
        for step in 1..4 {
            assert_eq!(spans[step]["traceId"], "01".repeat(16));
            assert_eq!(spans[step]["parentSpanId"], spans[0]["spanId"]);
        }
    }
}
