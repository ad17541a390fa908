//! Judges recordings of model programs, whose weaknesses are known from how they are built.

use proptest::prelude::*;
use std::{os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration};

use super::{requests::Progress, *};
use crate::{
    cost::Cost,
    files::changes::{FileChange, FileContent},
    proxy::rare::RareResponse,
    scenario::Plan,
};
use Weakness::*;

const HOME: &str = "us-east-1";
const OTHER: &str = "eu-west-1";
const SECRET: &str = "4111 1111 1111 1111";
const FAILED_AT_MS: u64 = 100;

fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

fn served(operation: &str, region: &str) -> Call {
    let call = Call::new(region.parse().unwrap(), operation, "test", b"{}");
    Call {
        outcome: Outcome::Success,
        took_effect: true,
        ended: Some(ms(0)),
        ..call
    }
}

fn refused(operation: &str) -> Call {
    Call {
        outcome: Outcome::Error("Fault".into()),
        took_effect: false,
        is_faulted: true,
        ..served(operation, HOME)
    }
}

fn creates(operation: &str, id: &str) -> Call {
    Call {
        created: Some(id.into()),
        ..served(operation, HOME)
    }
}

fn exits(code: i32, calls: &[Call]) -> Run {
    let ending = Ending::Exited(ExitStatus::from_raw(code << 8));
    Run {
        ending,
        calls: calls.to_vec(),
        failed_at_ms: Some(FAILED_AT_MS),
        ..Run::default()
    }
}

impl Run {
    fn checked(self, code: i32) -> Self {
        Self {
            check: Some(Box::new(exits(code, &[]))),
            ..self
        }
    }

    fn then(self, rerun: Self) -> Self {
        Self {
            rerun: Some(Box::new(rerun)),
            ..self
        }
    }

    fn prints(self, text: &str) -> Self {
        Self {
            output: text.into(),
            ..self
        }
    }

    fn changes(mut self, path: &str, before: Option<&str>, after: Option<&str>) -> Self {
        let content = |text: &str| FileContent {
            bytes: text.into(),
            length: text.len() as u64,
            changed_ms: FAILED_AT_MS + 1,
        };
        self.files.push(FileChange {
            path: path.into(),
            before: before.map(content),
            after: after.map(content),
        });
        self
    }
}

fn reference(baseline: Run) -> Reference {
    Reference {
        first: baseline.clone(),
        baseline,
        ..Reference::default()
    }
}

fn throttled() -> Scenario {
    Scenario::Throttle {
        operation: "Encrypt".into(),
        skip: 0,
    }
}

fn names(run: &Run, reference: &Reference) -> Vec<Weakness> {
    judge(&throttled(), run, reference)
        .found
        .iter()
        .map(|it| it.weakness)
        .collect()
}

/// A program that gives each of its requests some attempts, of which none succeeds.
#[derive(Debug)]
struct Client {
    start_ms: u64,
    requests: u64,
    attempts: u64,
    are_equal: bool,
    is_parallel: bool,
    sends_ids: bool,
}

prop_compose! {
    fn clients(attempts: std::ops::Range<u64>)(
        start_ms in 0..40_000_u64, requests in 1..15_u64, attempts in attempts,
        [are_equal, is_parallel, sends_ids] in any::<[bool; 3]>(),
    ) -> Client {
        Client { start_ms, requests, attempts, are_equal, is_parallel, sends_ids }
    }
}

impl Client {
    fn calls(&self, attempts: u64, attempt_ms: u64, like: &Call) -> Vec<Call> {
        let mut calls = Vec::new();
        for (request, attempt) in
            (0..self.requests).flat_map(|it| (0..attempts).map(move |n| (it, n)))
        {
            let earlier = attempt
                + if self.is_parallel {
                    0
                } else {
                    request * attempts
                };
            let at = self.start_ms + earlier * attempt_ms;
            calls.push(Call {
                at: ms(at),
                ended: Some(ms(at + attempt_ms)),
                fingerprint: if self.are_equal { 0 } else { request },
                invocation: self.sends_ids.then_some(request),
                ..like.clone()
            });
        }
        calls.sort_by_key(|call| call.at);
        calls
    }

    fn baseline(&self) -> Run {
        exits(0, &self.calls(1, 1, &served("Encrypt", HOME)))
    }

    /// Looks at the run just before each attempt times out.
    fn is_stopped(&self, timeout_ms: u64) -> bool {
        let all = self.calls(
            self.attempts,
            timeout_ms,
            &Call {
                outcome: Outcome::NoResponse,
                ..refused("Encrypt")
            },
        );
        let mut moments = all
            .iter()
            .map(|call| call.ended.unwrap() - ms(1))
            .chain([ms(self.start_ms / 2)]);
        moments.any(|now| {
            let arrived = all.iter().filter(|call| call.at <= now);
            let calls: Vec<Call> = arrived
                .map(|it| Call {
                    ended: it.ended.filter(|at| *at <= now),
                    ..it.clone()
                })
                .collect();
            let last_activity = calls.last().map_or(ms(0), |call| call.at);
            Progress {
                calls: &calls,
                last_activity,
                now,
            }
            .stuck(&self.baseline(), ms(10_000))
            .is_some()
        })
    }
}

proptest! {
    #[test]
    fn a_hang_depends_on_one_request_alone(client in clients(1..4), wait_ms in prop_oneof![100..9_000_u64, 11_000..60_000_u64]) {
        // Without ids, the waits of equal requests are averaged, which takes up to an attempt more.
        prop_assume!(client.sends_ids || !client.are_equal || !(5_000..10_000).contains(&wait_ms));
        prop_assert_eq!(client.is_stopped(wait_ms / client.attempts), wait_ms > 10_000);
    }

    #[test]
    fn a_storm_depends_on_one_request_alone(client in prop_oneof![clients(1..11), clients(21..40)]) {
        let run = exits(1, &client.calls(client.attempts, 2, &refused("Encrypt")));
        let expected = Vec::from_iter((client.attempts > 20).then_some(RetryStorm));
        prop_assert_eq!(names(&run, &reference(client.baseline())), expected);
    }

    #[test]
    fn a_printed_data_key_is_found_and_redacted(key in any::<[u8; 32]>(), form in 0..3_usize) {
        use base64::{Engine, engine::general_purpose::STANDARD};
        let generated = Call { plaintext: Some(key.into()), ..served("GenerateDataKey", HOME) };
        let printed = [key.to_vec(), hex::encode(key).into(), STANDARD.encode(key).into()][form].clone();
        prop_assume!(!printed.contains(&b'^'));
        let run = Run { output: [b"key: ", &*printed].concat(), ..exits(1, &[generated, refused("Encrypt")]) };
        prop_assert_eq!(names(&run, &reference(exits(0, &[]))), [PlaintextLeak]);
        prop_assert!(disclosure::SecretFinder::new([&run], &[]).redact(&run.output).contains("[redacted]"));
    }
}

#[test]
fn endless_retries_are_stopped() {
    let client = Client {
        start_ms: 0,
        requests: 40,
        attempts: 1,
        are_equal: false,
        is_parallel: false,
        sends_ids: true,
    };
    let calls = client.calls(1, 2_000, &refused("Encrypt"));
    let progress = Progress {
        calls: &calls,
        last_activity: ms(80_000),
        now: ms(80_000),
    };
    assert_eq!(progress.stuck(&client.baseline(), ms(10_000)), None);
    let one_request = exits(0, &[served("Encrypt", HOME)]);
    assert_eq!(
        progress.stuck(&one_request, ms(10_000)),
        Some(Ending::Repeating { call: 39 })
    );
}

#[test]
fn no_fault_lets_a_bad_ending_pass() {
    let arn = "arn:aws:kms:us-east-1:000000000000:key/00000000-0000-4000-8000-000000000000"
        .parse()
        .ok();
    let sign = Call {
        algorithm: Some("ECDSA_SHA_256".into()),
        key_name: Some("alias/a".into()),
        key: arn,
        ..served("Sign", HOME)
    };
    let [list, generate] = ["ListKeys", "GenerateDataKey"].map(|it| served(it, HOME));
    let usual = [sign, list, generate, creates("CreateKey", "a")];
    let plan = Plan::new(&usual, true);
    assert_eq!(plan.skipped, []);
    let reference = reference(exits(0, &usual));
    let failing = [refused("Sign")];
    let stopped = |ending| Run {
        ending,
        ..exits(0, &failing)
    };
    for scenario in &plan.runs {
        let passes = |run: &Run| {
            let judgement = judge(scenario, run, &reference);
            judgement.found.is_empty() && judgement.doubt.is_none()
        };
        assert!(
            passes(&exits(0, &usual)) && passes(&exits(0, &failing).checked(0)),
            "{scenario}"
        );
        let may_fail = ["throttle:", "lost-", "key-disabled", "access-", "outage-"]
            .iter()
            .any(|it| scenario.name().starts_with(it));
        assert_eq!(
            passes(&exits(1, &failing).then(exits(0, &usual).checked(0))),
            may_fail,
            "{scenario}"
        );
        for run in [
            exits(0, &failing),
            exits(0, &usual).checked(1),
            exits(1, &failing).then(exits(0, &usual).checked(1)),
            exits(1, &failing).then(stopped(Ending::OverLimit)),
            Run {
                check: Some(Box::default()),
                ..exits(0, &usual)
            },
            stopped(Ending::OverLimit),
            stopped(Ending::Repeating { call: 0 }),
            stopped(Ending::Waiting {
                call: 0,
                time: ms(1),
            }),
            stopped(Ending::Idle {
                call: 0,
                time: ms(1),
            }),
        ] {
            assert!(!passes(&run), "{scenario}: {run}");
        }
    }
}

#[test]
fn a_request_that_has_failed_over_is_not_blamed() {
    let usual = [
        served("Decrypt", HOME),
        served("Encrypt", HOME),
        served("Encrypt", OTHER),
    ];
    let calls = [
        refused("Encrypt"),
        served("Encrypt", OTHER),
        refused("Decrypt"),
        served("Decrypt", OTHER),
    ];
    let silent = Scenario::RegionSilent(HOME.parse().unwrap());
    let found = judge(&silent, &exits(1, &calls), &reference(exits(0, &usual))).found;
    assert_eq!(
        (
            found[0].weakness,
            &*found[0].call.as_ref().unwrap().operation
        ),
        (NoFailover, "Encrypt")
    );
}

#[test]
fn destroyed_input_is_told_from_an_honest_stop() {
    let ok = served("Encrypt", HOME);
    let no = refused("Encrypt");
    let text = Some("the only copy");
    let sealed = Some("header, and the sealed text");
    let both = exits(0, &[ok.clone(), ok.clone()]);
    let nothing = exits(1, std::slice::from_ref(&no));
    let half = exits(1, &[ok, no]);
    let baseline = both
        .clone()
        .changes("a", text, None)
        .changes("b", text, sealed);
    for (run, is_repeatable, expected) in [
        (
            nothing.clone().changes("a", text, None).then(exits(1, &[])),
            false,
            Some(DataLoss),
        ),
        (
            nothing.clone().changes("a", text, None).then(exits(0, &[])),
            true,
            Some(DataLoss),
        ),
        (
            half.clone()
                .changes("b", text, Some(""))
                .then(both.clone().changes("b", text, Some("header"))),
            true,
            Some(DataLoss),
        ),
        (
            exits(0, &nothing.calls).changes("a", text, None),
            true,
            Some(DataLoss),
        ),
        // Encrypted, but not yet stored.
        (
            half.clone()
                .changes("a", text, None)
                .then(exits(1, &[]).checked(1)),
            false,
            Some(DataLoss),
        ),
        // In a database.
        (
            nothing.clone().then(exits(1, &[]).checked(1)),
            false,
            Some(DataLoss),
        ),
        (
            half.clone().then(both.clone().checked(1)),
            true,
            Some(DataLoss),
        ),
        // An output that the next run writes again, a finished item, and a moved input.
        (
            nothing
                .clone()
                .changes("b", text, Some(""))
                .then(baseline.clone()),
            true,
            None,
        ),
        (
            half.clone()
                .changes("a", text, None)
                .changes("a.sealed", None, sealed)
                .then(exits(1, &[])),
            false,
            None,
        ),
        (
            nothing
                .clone()
                .changes("a", text, None)
                .changes("failed/a", None, text)
                .then(exits(0, &[])),
            true,
            None,
        ),
        (
            nothing
                .clone()
                .changes("run.log", text, Some(""))
                .then(exits(1, &[])),
            false,
            None,
        ),
        // A stale lock, and a program that appends.
        (
            nothing
                .changes("lock", None, Some(""))
                .then(exits(1, &[]).checked(1)),
            true,
            Some(CannotResume),
        ),
        (half.then(both.checked(1)), false, Some(CannotResume)),
    ] {
        let reference = Reference {
            is_repeatable: Some(is_repeatable),
            ..reference(baseline.clone())
        };
        assert_eq!(
            names(&run, &reference),
            Vec::from_iter(expected),
            "{:?}",
            run.files
        );
    }
}

#[test]
fn plaintext_counts_only_where_a_working_kms_does_not_put_it() {
    let [ok, no] = [served("Encrypt", HOME), refused("Encrypt")].map(|it| Call {
        plaintext: Some(SECRET.into()),
        ..it
    });
    let quiet = exits(0, &[ok]);
    let failed = exits(1, &[no]);
    let secret = Some(SECRET);
    let trace =
        format!("Traceback\n  File \"a.py\", line 1\n    encrypt(b'{SECRET}')\nClientError");
    for (baseline, run, leaks) in [
        (quiet.clone(), failed.clone().prints(SECRET), true),
        (
            quiet.clone().prints(SECRET),
            failed.clone().prints(SECRET),
            false,
        ),
        (
            quiet.clone().prints(SECRET),
            failed.clone().changes("spool", None, secret),
            true,
        ),
        (quiet.clone(), failed.clone().prints(&trace), false),
        (
            quiet.clone(),
            failed.clone().prints(&format!("== FAILURES ==\n{SECRET}")),
            false,
        ),
        (
            quiet.clone(),
            failed
                .clone()
                .prints(&format!("== FAILURES ==\n-- Captured log\n{SECRET}")),
            true,
        ),
        (
            quiet.clone(),
            failed.clone().prints(&format!("{trace}: {SECRET}")),
            true,
        ),
        (
            quiet.clone().changes("out", None, secret),
            failed.clone().changes("out.tmp", None, secret),
            false,
        ),
        (
            quiet.clone(),
            failed
                .clone()
                .changes("db", secret, Some(&format!("{SECRET}, tried"))),
            false,
        ),
        (
            quiet,
            failed
                .changes("in/a", secret, None)
                .changes("a.failed", None, secret),
            false,
        ),
    ] {
        assert_eq!(
            names(&run, &reference(baseline)),
            Vec::from_iter(leaks.then_some(PlaintextLeak)),
            "{:?}",
            run.files
        );
    }
}

#[test]
fn a_resource_is_left_behind_unless_it_is_removed_or_used_again() {
    let grant = |id| creates("CreateGrant", id);
    let complete = |id| {
        exits(
            0,
            &[
                grant(id),
                served("Encrypt", HOME),
                served("RetireGrant", HOME),
            ],
        )
    };
    let reference = reference(complete("usual"));
    let careless = exits(1, &[grant("a"), refused("Encrypt")]);
    assert_eq!(
        names(&careless.clone().then(complete("b")), &reference),
        [LeftBehind]
    );
    assert_eq!(names(&careless.then(complete("a")), &reference), []);
    assert_eq!(
        names(
            &exits(1, &[grant("a"), refused("RetireGrant")]).then(complete("b")),
            &reference
        ),
        []
    );
}

#[test]
fn a_created_key_has_a_price() {
    let key = "arn:aws:kms:us-east-1:000000000000:key/00000000-0000-4000-8000-000000000000"
        .parse()
        .ok();
    assert_eq!(
        Cost::of(
            &[Call {
                key,
                ..creates("CreateKey", "a")
            }],
            &[]
        )
        .keys,
        1
    );
}

#[test]
fn a_printed_input_file_is_a_leak_if_the_program_was_given_it() {
    let run = exits(1, &[refused("GenerateDataKey")]).prints(SECRET);
    for is_named in [true, false] {
        let mut reference = reference(exits(0, &[served("GenerateDataKey", HOME)]));
        reference.inputs = vec![InputFile {
            path: "a".into(),
            text: SECRET.into(),
            is_named,
        }];
        assert_eq!(
            names(&run, &reference),
            Vec::from_iter(is_named.then_some(PlaintextLeak))
        );
        assert_eq!(
            disclosure::SecretFinder::new([&run], &reference.inputs).redact(&run.output),
            "[redacted]"
        );
    }
}

#[test]
fn a_cached_failure_is_told_from_a_prompt_exit() {
    let lasting = |time, run| Run {
        duration: ms(time),
        ..run
    };
    let reference = reference(lasting(8_000, exits(0, &[served("Decrypt", HOME)])));
    for (time, has_continued) in [(8_000, true), (300, false)] {
        let run = lasting(time, exits(1, &[refused("Decrypt")]));
        assert_eq!(
            judge(&Scenario::OutageEnds { skip: 0 }, &run, &reference).has(NoRecovery),
            has_continued
        );
    }
}

/// An attempt of the request `invocation`, which got an ordinary signature.
fn signed(invocation: u64, from_ms: u64, to_ms: u64) -> Call {
    Call {
        algorithm: Some("ECDSA_SHA_256".into()),
        invocation: Some(invocation),
        at: ms(from_ms),
        ended: Some(ms(to_ms)),
        ..served("Sign", HOME)
    }
}

fn timed_out(call: Call) -> Call {
    Call {
        outcome: Outcome::NoResponse,
        took_effect: false,
        ..call
    }
}

#[test]
fn a_fault_counts_only_if_the_program_has_read_it() {
    use delivery::FaultDelivery::{self, *};
    let rare = |call| Call {
        is_faulted: true,
        ..call
    };
    let slow = || signed(1, 0, 2_000);
    let next = |invocation| signed(invocation, 2_001, 2_002);
    for (number, (calls, expected)) in [
        (vec![rare(slow())], Delivered),
        (vec![timed_out(slow()), rare(next(1))], Delivered),
        // It rejects the signature, and asks for another.
        (vec![rare(signed(1, 0, 5)), next(2)], Delivered),
        (vec![timed_out(slow())], Missed),
        (vec![timed_out(slow()), next(1)], Missed),
        (vec![rare(slow()), timed_out(next(1))], Missed),
        (vec![rare(slow()), next(2)], Missed),
        // The search has reached its limit.
        (vec![slow()], Missed),
        (vec![timed_out(served("GetPublicKey", HOME))], Missed),
        (vec![served("Encrypt", HOME)], NoSuitableRequest),
    ]
    .into_iter()
    .enumerate()
    {
        let found = FaultDelivery::of(&Scenario::Rare(RareResponse::ShortR), &calls, &[slow()]);
        assert_eq!(found, expected, "case {number}");
    }
    for (length, expected) in [(32, Missed), (128, NoSuitableRequest)] {
        let calls = [Call {
            plaintext: Some(vec![1; length]),
            ..served("GenerateDataKey", HOME)
        }];
        assert_eq!(
            FaultDelivery::of(&Scenario::Rare(RareResponse::BinaryDataKey), &calls, &calls),
            expected
        );
    }
    let list = || served("ListKeys", HOME);
    for scenario in [Scenario::ShortPages, Scenario::StaleRead] {
        let of = |call| FaultDelivery::of(&scenario, &[call], &[list()]);
        assert_eq!(
            [list(), timed_out(list())].map(of),
            [NoSuitableRequest, Missed]
        );
    }
}

#[test]
fn the_search_for_a_rare_response_continues_until_one_is_served() {
    let call = |invocation| signed(invocation, 0, 1);
    let is_wanted =
        |invocation, earlier: &[Call]| RareResponse::ShortS.is_wanted(&call(invocation), earlier);
    assert!(is_wanted(1, &[]) && is_wanted(1, &[call(1), call(2)]));
    assert!(is_wanted(2, &[timed_out(call(1))]));
    assert!(!is_wanted(2, &[call(1)]));
    assert!(!is_wanted(
        2,
        &[Call {
            ended: None,
            ..timed_out(call(1))
        }]
    ));
}

#[test]
fn overlapping_attempts_wait_only_once() {
    for (now, has_ended) in [
        (9_100, false),
        (9_200, true),
        (12_000, false),
        (12_000, true),
    ] {
        let resent = Call {
            ended: has_ended.then_some(ms(now)),
            ..signed(1, 3_200, now)
        };
        let calls = [signed(1, 0, 9_000), resent].map(timed_out);
        let progress = Progress {
            calls: &calls,
            last_activity: ms(3_200),
            now: ms(now),
        };
        assert_eq!(
            progress
                .stuck(&exits(0, &[signed(1, 0, 1)]), ms(10_000))
                .is_some(),
            now == 12_000
        );
    }
}
