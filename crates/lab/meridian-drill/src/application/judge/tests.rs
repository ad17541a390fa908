//! Simulates drawn services under an outage. What was drawn decides which verdict is right.

use clap::ValueEnum;
use kms_failover::Cause;
use kms_failover::outage::Obstacle;
use meridian_local::{
    key_use::{CallerId, KeyUse},
    recording::{RecordedRequest, RequestResult, RequestTarget},
};
use meridian_replicas::Decryption;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::collections::BTreeMap;

use super::*;
use crate::application::recovery::{Sample, needs_more_time};
use crate::application::render::RenderedJudgement;

pub(super) const HOME: &str = "us-east-1";
pub(super) const SPARE: &str = "eu-west-1";
const FAULT_MS: u64 = 3_000;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Failover {
    AtOnce,
    InTime,
    TooLate,
    Never,
    /// It fails every few seconds.
    Flaky,
    /// It has no timeout, and the Region is silent.
    Hangs,
    /// It has none, and its probe does not need KMS.
    HiddenByProbe,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Keys {
    Replicated,
    /// Each record is encrypted under an unrelated key in each Region.
    Both,
    /// Each record is encrypted under only one of those.
    Twins,
    NoGrant,
    NoAlias,
    WriteOnlyTwins,
}

#[derive(Debug, Clone, Copy)]
struct Service {
    failover: Failover,
    keys: Keys,
    repeats_text: bool,
    rto_ms: u64,
    hold_ms: u64,
    pause_ms: u64,
}

#[derive(Default)]
struct Simulation {
    evidence: GatewayEvidence,
    samples: Vec<Sample>,
    faults: Vec<FaultWindow>,
    stalls: Vec<Stall>,
    now_ms: u64,
    requests: u64,
    /// The records that the service could read before the fault, and cannot read during it.
    lost_records: u64,
}

impl Service {
    fn draw(rng: &mut StdRng) -> Self {
        use {Failover::*, Keys::*};
        Self {
            failover: *[
                AtOnce,
                AtOnce,
                AtOnce,
                InTime,
                InTime,
                TooLate,
                Never,
                Flaky,
                Hangs,
                HiddenByProbe,
            ]
            .choose(rng)
            .unwrap(),
            keys: *[
                Replicated,
                Replicated,
                Both,
                Twins,
                NoGrant,
                NoAlias,
                WriteOnlyTwins,
            ]
            .choose(rng)
            .unwrap(),
            repeats_text: rng.random(),
            rto_ms: rng.random_range(6_000..15_000),
            hold_ms: rng.random_range(4_000..9_000),
            pause_ms: rng.random_range(300..700),
        }
    }

    /// The causes that a report must name, and no others.
    fn causes(self) -> BTreeSet<&'static str> {
        let of_outage = match self.failover {
            Failover::TooLate | Failover::Never | Failover::HiddenByProbe => Some("no-failover"),
            Failover::Hangs => Some("hang"),
            _ if self.keys == Keys::NoAlias => Some("alias"),
            Failover::Flaky => Some("partial-failover"),
            Failover::AtOnce | Failover::InTime => None,
        };
        let of_data = match self.keys {
            Keys::Twins => Some("single-region-key"),
            Keys::NoGrant => Some("grant"),
            _ => None,
        };
        of_outage.into_iter().chain(of_data).collect()
    }
}

impl Simulation {
    fn run(service: Service, stalls: Vec<Stall>, prolongs: bool) -> Self {
        let mut it = Self {
            stalls,
            ..Self::default()
        };
        it.evidence.application_from_ms = Some(0);
        while it.now_ms < FAULT_MS {
            it.probe(service, None);
        }
        let from_ms = it.now_ms;
        it.faults.push(FaultWindow {
            from_ms,
            ..FaultWindow::default()
        });
        it.set_lost(&[HOME]);
        while it.now_ms < from_ms + service.hold_ms
            || prolongs
                && needs_more_time(
                    &it.samples,
                    &it.faults,
                    &it.stalls,
                    Some(service.rto_ms),
                    it.now_ms,
                )
        {
            assert!(
                it.now_ms < from_ms + 3 * service.rto_ms + 20_000,
                "{service:?}"
            );
            it.probe(service, Some(it.now_ms - from_ms));
        }
        it.faults[0].to_ms = Some(it.now_ms);
        it.set_lost(&[]);
        it.now_ms += 1;
        let lost_records = it.lost_records;
        (0..10).for_each(|_| it.probe(service, None));
        // As a drill does, this waits for a success in the end.
        while it.samples.last().unwrap().error.is_some() {
            it.probe(service, None);
        }
        Self { lost_records, ..it }
    }

    fn set_lost(&mut self, lost: &[&str]) {
        let lost = lost
            .iter()
            .map(|it| (it.parse().unwrap(), self.now_ms))
            .collect();
        self.evidence.set_lost(
            &lost,
            vec![HOME.parse().unwrap(), SPARE.parse().unwrap()],
            self.now_ms,
        );
    }

    fn probe(&mut self, service: Service, fault_age_ms: Option<u64>) {
        let text = if service.repeats_text { 0 } else { self.now_ms };
        let mut took_ms = 10;
        let is_ok = match (fault_age_ms, service.failover) {
            (None, _) => {
                self.lost_records += u64::from(matches!(service.keys, Keys::Twins | Keys::NoGrant));
                self.encrypt(service, HOME, text)
                    && (service.keys != Keys::Both || self.encrypt(service, SPARE, text))
            }
            (Some(_), Failover::Hangs) => {
                took_ms = 10_000;
                self.send(RecordedRequest {
                    took_ms: None,
                    ..request("Encrypt", HOME, RequestResult::NoResponse)
                });
                false
            }
            (Some(age_ms), failover) => {
                self.send(request("Encrypt", HOME, unavailable()));
                let tries_spare = match failover {
                    Failover::AtOnce => true,
                    Failover::InTime => age_ms > service.rto_ms - 2_000,
                    Failover::TooLate => age_ms > service.rto_ms + 15_000,
                    Failover::Flaky => age_ms % 4_000 > 800,
                    _ => false,
                };
                tries_spare && self.encrypt(service, SPARE, text)
                    || failover == Failover::HiddenByProbe
            }
        };
        let is_stalled = self
            .stalls
            .iter()
            .any(|it| (it.from_ms..it.to_ms + 1_500).contains(&self.now_ms));
        let error = (!is_ok || is_stalled).then(|| "HTTP 500".to_owned());
        self.samples.push(Sample {
            from_ms: self.now_ms,
            to_ms: self.now_ms + took_ms,
            error,
        });
        self.now_ms += took_ms + service.pause_ms;
    }

    fn encrypt(&mut self, service: Service, region: &str, text: u64) -> bool {
        if region == SPARE && service.keys == Keys::NoAlias {
            self.send(RecordedRequest {
                refused: Some(Default::default()),
                ..request(
                    "Encrypt",
                    region,
                    RequestResult::Refused("NotFoundException".into()),
                )
            });
            for refusal in &mut self.evidence.refusals.0 {
                refusal.obstacles = Some(vec![Obstacle::new(Cause::Alias, String::new())]);
            }
            return false;
        }
        let used = KeyUse {
            key: format!(
                "arn:aws:kms:{region}:000000000000:key/1234abcd-12ab-44cd-96ef-1234567890ab"
            )
            .parse()
            .unwrap(),
            alias: Some("alias/a".into()),
            caller: CallerId::default(),
            ciphertext: Some(self.requests.to_string()),
            is_presented: false,
            is_decrypted: false,
            context: serde_json::Value::Null,
            algorithm: None,
            key_name: Some("alias/a".into()),
            request: Default::default(),
            fingerprint: Some(self.requests),
        };
        self.send(RecordedRequest {
            uses: vec![used],
            ..request("Encrypt", region, RequestResult::Succeeded)
        });
        let cause = match service.keys {
            Keys::Replicated => None,
            Keys::NoGrant => Some(Cause::Grant),
            Keys::NoAlias => Some(Cause::Alias),
            Keys::Both | Keys::Twins | Keys::WriteOnlyTwins => Some(Cause::SingleRegionKey),
        };
        let item = self.evidence.data.items.last_mut().unwrap();
        item.at_home.get_or_insert(match (service.keys, region) {
            (Keys::WriteOnlyTwins, _) | (Keys::NoGrant, SPARE) => {
                Decryption::Refused(String::new())
            }
            _ => Decryption::Succeeded(text),
        });
        if region == HOME {
            let found = cause.map(|cause| Obstacle {
                is_only_with_alias: cause == Cause::Alias,
                ..Obstacle::new(cause, String::new())
            });
            item.elsewhere
                .insert(SPARE.parse().unwrap(), Vec::from_iter(found));
        }
        true
    }

    fn send(&mut self, request: RecordedRequest) {
        self.requests += 1;
        self.evidence.add(RecordedRequest {
            id: self.requests,
            at_ms: self.now_ms,
            ..request
        });
    }

    fn judge(&self, service: Service, is_strict: bool) -> RenderedJudgement {
        rendered(&RecordedRun {
            plan: &ApplicationPlan {
                probe: Some(String::new()),
                // These services only write, and are never restarted.
                waive: Claim::value_variants().into(),
                ..ApplicationPlan::default()
            },
            application: Some(&ApplicationLog::new("", &self.samples, 0, self.now_ms)),
            evidence: Ok(&self.evidence),
            faults: &self.faults,
            stalls: &self.stalls,
            targets: &Targets {
                app_rto: Some(Time::from_ms(service.rto_ms)),
                app_recovery: Some(is_strict),
                app_unreadable: is_strict.then_some(0),
                ..Targets::default()
            },
            aws_rules: is_strict,
            is_on_deployment: false,
            has_promoted: false,
            is_shortened: false,
            end_ms: self.now_ms,
        })
    }
}

pub(super) fn request(operation: &str, region: &str, result: RequestResult) -> RecordedRequest {
    let (service, operation) = operation.split_once(':').unwrap_or(("kms", operation));
    let target = RequestTarget {
        service: service.into(),
        operation: operation.into(),
        region: region.parse().unwrap(),
        key: (service == "kms").then(|| "alias/a".into()),
    };
    RecordedRequest {
        id: 0,
        at_ms: 0,
        took_ms: Some(1),
        app_id: None,
        target,
        result,
        uses: Vec::new(),
        refused: None,
        has_unknown_region: false,
        context: Vec::new(),
        is_context_cut: false,
        is_short_session: false,
        service_caller: None,
        copied_to: None,
        items: Default::default(),
    }
}

pub(super) fn unavailable() -> RequestResult {
    RequestResult::Failed("ServiceUnavailableException".into())
}

pub(super) fn rendered(run: &RecordedRun<'_>) -> RenderedJudgement {
    crate::application::render(judge(run))
}

pub(super) fn outcome(judgement: &RenderedJudgement) -> Verdict {
    Verdict::overall(judgement.checks.iter().map(|it| it.outcome))
}

fn drawn(count: usize) -> impl Iterator<Item = (Service, StdRng)> {
    let seed: u64 = std::env::var_os("MERIDIAN_TEST_SEED")
        .map_or(1, |it| it.to_str().unwrap().parse().unwrap());
    (seed << 16..)
        .take(count)
        .map(StdRng::seed_from_u64)
        .map(|mut rng| (Service::draw(&mut rng), rng))
}

fn fixed(failover: Failover, keys: Keys) -> Service {
    Service {
        failover,
        keys,
        repeats_text: false,
        rto_ms: 10_000,
        hold_ms: 6_000,
        pause_ms: 100,
    }
}

#[test]
fn exactly_the_correct_services_pass_and_the_others_get_their_cause() {
    let mut exercised: BTreeMap<&str, usize> = BTreeMap::new();
    for (service, _) in drawn(2_000) {
        let run = Simulation::run(service, Vec::new(), true);
        let judgement = run.judge(service, true);
        let causes = service.causes();
        let found = (
            outcome(&judgement),
            BTreeSet::from_iter(judgement.findings.iter().map(|it| it.cause)),
            judgement.data[0].unreadable,
        );
        let verdict = if causes.is_empty() { Passed } else { Failed };
        assert_eq!(
            found,
            (verdict, causes.clone(), run.lost_records),
            "{service:?}: {judgement:#?}"
        );
        causes
            .into_iter()
            .chain([verdict.word()])
            .for_each(|it| *exercised.entry(it).or_default() += 1);
    }
    assert!(
        exercised.len() == 8 && exercised.values().all(|it| *it >= 50),
        "{exercised:?}"
    );
}

#[test]
fn a_stall_never_passes_a_broken_service_or_fails_a_correct_one() {
    for (service, mut rng) in drawn(1_000) {
        let from_ms = rng.random_range(0..20_000);
        let lost_ms = rng.random_range(250..2_000);
        let stall = Stall {
            from_ms,
            to_ms: from_ms + lost_ms,
            lost_ms,
        };
        let judgement = Simulation::run(service, vec![stall], true).judge(service, true);
        let wrong = if service.causes().is_empty() {
            Failed
        } else {
            Passed
        };
        assert_ne!(
            outcome(&judgement),
            wrong,
            "{service:?}, {stall:?}: {judgement:#?}"
        );
        if service.failover == Failover::Never {
            assert_eq!(
                judgement.checks[0].outcome, Failed,
                "{service:?}, {stall:?}"
            );
        }
    }
}

#[test]
fn without_the_targets_a_refuted_claim_still_fails_the_drill() {
    for (service, _) in drawn(1_000) {
        let judgement = Simulation::run(service, Vec::new(), true).judge(service, false);
        assert_eq!(
            outcome(&judgement) == Failed,
            !service.causes().is_empty(),
            "{service:?}: {judgement:#?}"
        );
    }
}

#[test]
fn a_fault_that_ends_before_the_rto_decides_nothing_even_beside_a_longer_one() {
    let service = fixed(Failover::Never, Keys::Replicated);
    let mut run = Simulation::run(service, Vec::new(), false);
    (0..100).for_each(|_| run.probe(service, None));
    run.faults.insert(0, FaultWindow::default());
    assert_eq!(run.judge(service, true).checks[0].outcome, Inconclusive);
}

#[test]
fn a_runbooks_requests_are_its_own_and_a_health_check_only_warns() {
    let service = fixed(Failover::AtOnce, Keys::Replicated);
    for (operation, app_id, verdict, named) in [
        ("DescribeKey", None, Passed, "the application's DescribeKey"),
        (
            "sts:AssumeRole",
            None,
            Failed,
            "the application's sts:AssumeRole",
        ),
        (
            "iam:CreateUser",
            Some("step"),
            Failed,
            "the runbook's iam:CreateUser",
        ),
        ("Encrypt", Some("step"), Failed, "the runbook's Encrypt"),
    ] {
        let mut run = Simulation::run(service, Vec::new(), true);
        run.evidence.set_command_end("step", 6_000);
        run.evidence.add(RecordedRequest {
            at_ms: 5_000,
            app_id: app_id.map(str::to_owned),
            ..request(operation, HOME, unavailable())
        });
        let judgement = run.judge(service, true);
        assert_eq!(outcome(&judgement), verdict, "{operation}");
        assert!(judgement.summary.contains(named), "{judgement:#?}");
    }
}

#[test]
fn what_could_not_be_checked_is_inconclusive() {
    let service = fixed(Failover::AtOnce, Keys::Replicated);
    let spoilers: [fn(&mut GatewayEvidence); 4] = [
        |it| it.gap = Some("a gap".into()),
        |it| it.data.items[0].elsewhere.clear(),
        |it| it.losses.clear(),
        |it| it.requests.disown(),
    ];
    for spoil in spoilers {
        let mut run = Simulation::run(service, Vec::new(), true);
        spoil(&mut run.evidence);
        assert_eq!(outcome(&run.judge(service, true)), Inconclusive);
    }
}

#[test]
fn a_copy_beyond_the_limit_does_not_make_its_original_unreadable() {
    let service = fixed(Failover::AtOnce, Keys::Both);
    let mut run = Simulation::run(service, Vec::new(), true);
    (0..1_100).for_each(|_| run.probe(service, None));
    run.set_lost(&[HOME]);
    let data = &run.judge(service, true).data[0];
    assert_eq!(
        (data.unreadable, data.unchecked, data.truncated),
        (0, 0, true)
    );
}

#[test]
fn the_limit_does_not_excuse_older_records_without_a_copy() {
    let service = fixed(Failover::AtOnce, Keys::Both);
    let mut run = Simulation::run(fixed(Failover::AtOnce, Keys::Twins), Vec::new(), true);
    (0..1_100).for_each(|_| run.probe(service, None));
    assert_eq!(
        run.judge(service, true).data[0].unreadable,
        run.lost_records
    );
}

#[test]
fn the_headline_does_not_blame_one_key_for_the_data_of_several() {
    let service = fixed(Failover::AtOnce, Keys::Twins);
    let mut run = Simulation::run(service, Vec::new(), true);
    let evidence = |run: &Simulation| run.judge(service, true).claims[2].evidence.clone();
    assert!(!evidence(&run).contains("other cause"));
    for obstacle in run.evidence.data.items[0].elsewhere.values_mut().flatten() {
        obstacle.detail = "another key".into();
    }
    let headline = evidence(&run);
    assert!(headline.contains("; and 1 other cause)"), "{headline}");
}

#[test]
fn a_missing_alias_makes_data_unreadable_if_the_service_decrypts_by_it() {
    let service = fixed(Failover::AtOnce, Keys::NoAlias);
    let mut run = Simulation::run(service, Vec::new(), true);
    let used = run.evidence.data.items[0].used.clone();
    run.evidence.data.add(
        KeyUse {
            is_presented: true,
            is_decrypted: true,
            ..used
        },
        Some(0),
    );
    let data = &run.judge(service, true).data[0];
    assert!(data.unreadable > 0 && data.unreadable == data.ciphertexts);
}

#[test]
fn one_key_that_does_not_fail_over_beside_others_is_named() {
    let service = fixed(Failover::AtOnce, Keys::Replicated);
    let mut run = Simulation::run(service, Vec::new(), true);
    let mut pinned = RecordedRequest {
        at_ms: 5_000,
        ..request("Encrypt", HOME, unavailable())
    };
    pinned.target.key = Some("alias/audit".into());
    run.evidence.add(pinned);
    let warnings = run.judge(service, true).warnings;
    assert!(
        warnings[0].contains("Encrypt with alias/audit in us-east-1; check"),
        "{warnings:?}"
    );
}

#[test]
fn a_health_check_is_no_use_of_the_lost_region() {
    let service = fixed(Failover::AtOnce, Keys::Replicated);
    let mut run = Simulation::run(service, Vec::new(), true);
    run.evidence.requests.disown();
    run.send(request("DescribeKey", HOME, RequestResult::Succeeded));
    run.encrypt(service, SPARE, 0);
    let judgement = run.judge(service, true);
    assert_eq!(outcome(&judgement), Inconclusive);
    assert!(judgement.summary.contains("--lost eu-west-1."));
}

#[test]
fn the_source_of_a_reencryption_is_no_copy_and_a_lost_signing_key_gets_a_warning() {
    let service = fixed(Failover::AtOnce, Keys::Both);
    let mut run = Simulation::run(service, Vec::new(), true);
    let source = KeyUse {
        is_presented: true,
        ..run.evidence.data.items[1].used.clone()
    };
    run.send(RecordedRequest {
        uses: vec![source],
        ..request("ReEncrypt", SPARE, RequestResult::Succeeded)
    });
    run.evidence.data.items[2].used.ciphertext = None;
    let judgement = run.judge(service, true);
    assert_eq!(judgement.data[0].unreadable, 1);
    assert!(judgement.warnings[0].contains("signatures"));
}

#[test]
fn without_a_probe_a_health_check_elsewhere_is_no_recovery() {
    let run = Simulation::run(
        fixed(Failover::HiddenByProbe, Keys::Replicated),
        Vec::new(),
        true,
    );
    let application = ApplicationLog::new("", &run.samples, 0, run.now_ms);
    let judgement = rendered(&RecordedRun {
        plan: &ApplicationPlan::default(),
        application: Some(&application),
        evidence: Ok(&run.evidence),
        faults: &run.faults,
        stalls: &[],
        targets: &Targets {
            app_recovery: Some(true),
            ..Targets::default()
        },
        aws_rules: false,
        is_on_deployment: false,
        has_promoted: false,
        is_shortened: false,
        end_ms: run.now_ms,
    });
    assert_eq!(outcome(&judgement), Failed);
}

#[test]
fn a_fault_that_is_too_short_never_fails_a_correct_service() {
    for (service, _) in drawn(1_000).filter(|(it, _)| it.causes().is_empty()) {
        let judgement = Simulation::run(service, Vec::new(), false).judge(service, true);
        assert_ne!(outcome(&judgement), Failed, "{service:?}: {judgement:#?}");
    }
}

#[test]
fn an_ordinary_timeout_at_the_end_of_a_short_fault_has_no_cause() {
    let service = fixed(Failover::AtOnce, Keys::Replicated);
    let mut run = Simulation::run(service, Vec::new(), false);
    let to_ms = run.faults[0].to_ms.unwrap() + 100;
    run.samples = vec![Sample {
        from_ms: to_ms - 2_000,
        to_ms,
        error: None,
    }];
    let judgement = run.judge(service, false);
    assert_eq!(
        (judgement.recovery[0].state, judgement.findings),
        (RecoveryState::Waiting, Vec::new())
    );
}

#[test]
fn a_fault_that_only_the_drills_own_clients_met_gets_a_warning() {
    let service = fixed(Failover::AtOnce, Keys::Replicated);
    let mut run = Simulation::run(service, Vec::new(), false);
    let fault = serde_json::from_value(serde_json::json!({
        "id": 1, "seed": 0, "kind": "call", "fault": "silence", "moment": "before", "hits": 9,
        "share_ppm": 1, "description": "", "active": false, "lasted_ms": 0, "age_ms": 0,
    }));
    run.faults.push(FaultWindow {
        to_ms: Some(1_000),
        fault: fault.unwrap(),
        ..FaultWindow::default()
    });
    assert!(run.judge(service, false).warnings[0].starts_with("None of your"));
    run.evidence
        .add(request("Decrypt", HOME, RequestResult::NoResponse));
    assert!(run.judge(service, false).warnings.is_empty());
}

#[test]
fn repeated_stalls_do_not_prolong_a_fault_far_beyond_the_rto() {
    let stalls = (9..100).step_by(2).chain([4, 6]).map(|second| Stall {
        from_ms: second * 1_000,
        to_ms: second * 1_000 + 300,
        lost_ms: 300,
    });
    let service = Service {
        rto_ms: 7_000,
        ..fixed(Failover::Never, Keys::Replicated)
    };
    let run = Simulation::run(service, stalls.collect(), true);
    assert!(run.faults[0].to_ms.unwrap() - run.faults[0].from_ms < 12_500);
    assert_eq!(run.judge(service, true).checks[0].outcome, Failed);
}

#[test]
fn data_in_other_services_and_failures_of_unknown_programs_are_not_reported_as_fine() {
    let service = fixed(Failover::AtOnce, Keys::Replicated);
    let mut run = Simulation::run(service, Vec::new(), true);
    run.evidence.data.services.insert("s3".into());
    let judgement = run.judge(service, true);
    assert_eq!(judgement.not_judged[0].0, "app unreadable");
    assert!(judgement.claims[2].evidence.starts_with("s3 encrypts"));
    let unknown = RecordedRequest {
        at_ms: 5_000,
        ..request("iam:CreateUser", HOME, unavailable())
    };
    // Without an application, every request to a shared cluster is another program's.
    (run.evidence.is_shared, run.evidence.application_from_ms) = (true, None);
    run.evidence.add(unknown);
    assert_eq!(outcome(&run.judge(service, true)), Inconclusive);
}
