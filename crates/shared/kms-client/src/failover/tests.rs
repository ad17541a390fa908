use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{refusals::MAX_REFUSALS, *};

const KEY: &str = "arn:aws:kms:home:111122223333:key/mrk-1";
const OK: Reply = (0, "ok");
const DOWN: Reply = (0, "down");
const SILENT: Reply = (3_600_000, "down");
const FAILING: Reply = (0, "KMSInternalException");
const DISABLED: Reply = (0, "DisabledException");
const DENIED: Reply = (0, "AccessDeniedException");
const NOT_FOUND: Reply = (0, "NotFoundException");
const THROTTLED: Reply = (0, "ThrottlingException");

/// The delay in milliseconds, and `ok`, `down`, a key state or an error code.
type Reply = (u64, &'static str);

fn response(region: &str, what: &str) -> Response {
    let (status, body) = match what {
        "ok" => (200, json!({"KeyId": KEY})),
        "Enabled" | "Disabled" => (
            200,
            json!({"KeyMetadata": {"KeyId": "mrk-1", "Arn": KEY, "KeyState": what}}),
        ),
        "Stopped" | "LeaseExpired" => (
            200,
            json!({
                "KeyMetadata": {"KeyId": "mrk-1", "Arn": KEY, "KeyState": "Enabled"},
                "MeridianRestriction": what,
            }),
        ),
        "KMSInternalException" => (500, json!({"__type": what})),
        _ => (
            400,
            json!({"__type": what, "message": format!("{KEY} is refused.")}),
        ),
    };
    Response {
        region: region.into(),
        status: StatusCode::from_u16(status).unwrap(),
        headers: Default::default(),
        body: body.to_string().into(),
    }
}

async fn reply(region: &'static str, (delay_ms, what): Reply) -> io::Result<Response> {
    sleep(Duration::from_millis(delay_ms)).await;
    match what {
        "down" => Err(io::ErrorKind::ConnectionRefused.into()),
        _ => Ok(response(region, what)),
    }
}

fn scope(caller: &str, operation: &str, context: Value) -> Scope {
    let request = json!({"KeyId": KEY, "EncryptionContext": context});
    Scope::new(caller, operation, &request, &[Some(KEY.into())])
}

fn encrypt() -> Scope {
    scope("ann", "Encrypt", json!({}))
}

/// Returns `503`, or the Region whose response counts and its error code.
async fn call(failover: &Arc<Failover>, scope: Scope, home: Reply, others: &[Reply]) -> String {
    let others = ["second", "third"].into_iter().zip(others);
    let fallbacks = others.map(|(region, what)| (region, reply(region, *what)));
    let limit = Duration::from_secs(20);
    match failover
        .call(scope, limit, reply("home", home), fallbacks.collect())
        .await
    {
        Ok(served) => format!(
            "{} {}",
            served.region,
            served.error_code().unwrap_or("ok".into())
        ),
        Err(_) => "503".into(),
    }
}

#[tokio::test(start_paused = true)]
async fn the_response_that_counts_follows_the_rules() {
    let cases: [(Reply, &[Reply], &str); 15] = [
        (OK, &[DISABLED], "home ok"),
        (DISABLED, &[OK], "home DisabledException"),
        (THROTTLED, &[OK], "home ThrottlingException"),
        ((900, DENIED.1), &[OK], "home AccessDeniedException"),
        ((900, "ok"), &[DISABLED], "home ok"),
        ((5_000, "ok"), &[NOT_FOUND, DENIED], "home ok"),
        (FAILING, &[OK], "second ok"),
        (FAILING, &[], "home KMSInternalException"),
        (DOWN, &[NOT_FOUND, OK], "third ok"),
        (DOWN, &[DENIED, OK], "third ok"),
        (DOWN, &[THROTTLED, OK], "third ok"),
        (SILENT, &[SILENT, OK], "third ok"),
        (DOWN, &[DISABLED, OK], "second DisabledException"),
        (FAILING, &[NOT_FOUND, DENIED], "503"),
        (SILENT, &[SILENT, DOWN], "503"),
    ];
    for (home, others, expected) in cases {
        let served = call(&Failover::new("home"), encrypt(), home, others).await;
        assert_eq!(served, expected, "{home:?} {others:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_intended_region_is_still_asked_after_it_failed() {
    for failure in [FAILING, DOWN, SILENT] {
        let f = Failover::new("home");
        assert_eq!(call(&f, encrypt(), failure, &[OK]).await, "second ok");
        let refused = call(&f, encrypt(), (200, DISABLED.1), &[OK]).await;
        assert_eq!(refused, "home DisabledException");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_state_blocks_failover_for_everybody_until_the_key_is_usable() {
    let describe = || scope("bob", "DescribeKey", json!({}));
    let opaque = || Scope::new("bob", "Decrypt", &json!({}), &[None]);
    let f = Failover::new("home");
    call(&f, encrypt(), DISABLED, &[OK]).await;
    call(&f, describe(), (0, "Disabled"), &[OK]).await;
    for scope in [encrypt(), scope("bob", "Sign", json!({})), opaque()] {
        assert_eq!(call(&f, scope, DOWN, &[OK]).await, "503");
    }
    assert_eq!(call(&f, encrypt(), (5_000, "ok"), &[OK]).await, "home ok");
    assert_eq!(call(&f, opaque(), DOWN, &[OK]).await, "second ok");
    for (state, expected) in [
        ("Disabled", "503"),
        ("Enabled", "second ok"),
        ("Stopped", "503"),
        ("LeaseExpired", "second ok"),
    ] {
        call(&f, describe(), (0, state), &[OK]).await;
        assert_eq!(call(&f, encrypt(), DOWN, &[OK]).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_denial_blocks_only_its_caller_operation_and_context() {
    let denied = || scope("ann", "Decrypt", json!({"a": "1", "b": "2"}));
    let others = || {
        [
            scope("bob", "Decrypt", json!({"a": "1", "b": "2"})),
            scope("ann", "Encrypt", json!({"a": "1", "b": "2"})),
            scope("ann", "Decrypt", json!({"a": "1"})),
        ]
    };
    let f = Failover::new("home");
    call(&f, denied(), DENIED, &[OK]).await;
    for (allowed, failed_over) in others().into_iter().zip(others()) {
        assert_eq!(call(&f, allowed, OK, &[OK]).await, "home ok");
        assert_eq!(call(&f, failed_over, DOWN, &[OK]).await, "second ok");
    }
    let reordered = scope("ann", "Decrypt", json!({"b": "2", "a": "1"}));
    assert_eq!(call(&f, reordered, DOWN, &[OK]).await, "503");
    assert_eq!(call(&f, denied(), OK, &[OK]).await, "home ok");
    assert_eq!(call(&f, denied(), DOWN, &[OK]).await, "second ok");
}

#[tokio::test(start_paused = true)]
async fn a_denial_of_an_alias_outlasts_its_resolution() {
    let by_alias = |key| Scope::new("ann", "Encrypt", &json!({"KeyId": "alias/a"}), &[key]);
    let f = Failover::new("home");
    call(&f, by_alias(None), DENIED, &[]).await;
    assert_eq!(
        call(&f, by_alias(Some(KEY.into())), DOWN, &[OK]).await,
        "503"
    );
}

#[tokio::test(start_paused = true)]
async fn a_late_refusal_is_remembered_and_a_late_success_does_not_erase_it() {
    let f = Failover::new("home");
    assert_eq!(call(&f, encrypt(), (9_000, "ok"), &[OK]).await, "second ok");
    assert_eq!(
        call(&f, encrypt(), (2_000, DISABLED.1), &[OK]).await,
        "second ok"
    );
    sleep(Duration::from_secs(10)).await;
    assert_eq!(call(&f, encrypt(), DOWN, &[OK]).await, "503");
}

#[tokio::test(start_paused = true)]
async fn memory_is_bounded_and_denials_do_not_displace_key_states() {
    let f = Failover::new("home");
    call(&f, encrypt(), DISABLED, &[OK]).await;
    let denied = response("home", DENIED.1);
    for n in 0..MAX_REFUSALS / 2 + 10 {
        let scope = scope("bob", "Encrypt", json!({"n": n.to_string()}));
        f.refusals().learn(&scope, 0, &denied);
    }
    assert_eq!(f.refusals().len(), MAX_REFUSALS + 1);
    assert_eq!(call(&f, encrypt(), DOWN, &[OK]).await, "503");

    let f = Failover::new("home");
    let calls = (0..3 * MAX_LATE_REQUESTS).map(|_| call(&f, encrypt(), SILENT, &[OK]));
    futures::future::join_all(calls).await;
    assert_eq!(Arc::strong_count(&f), 1 + MAX_LATE_REQUESTS);
    sleep(2 * LATE_RESPONSE_TIMEOUT).await;
    assert_eq!(Arc::strong_count(&f), 1);
}
