//! Simulates every combination of a service's traits in the faults of `aws-outage`. The traits
//! alone decide which claims are true.

use clap::ValueEnum;
use kms_failover::Cause;
use kms_failover::outage::Obstacle;
use meridian_local::{
    key_use::{CallerId, KeyRequest, KeyUse},
    recording::{RecordedRequest, RequestResult},
};
use meridian_replicas::Decryption;

use super::{
    tests::{HOME, SPARE, outcome, rendered, request, unavailable},
    *,
};
use crate::application::render::{RenderedJudgement, claims_in_words};
use crate::application::{
    judge::ClaimState::{NotApplicable, NotChecked, Refuted, Shown},
    log::{CommandRun, RegionReturn, RestartAttempt},
    recovery::{Sample, needs_more_time},
};

const RTO_MS: u64 = 10_000;
const OLD: u64 = 0;
/// Above the fingerprints of all ciphertexts.
const FIRST_ITEM: u64 = 1 << 40;
const OTHER_KEY: &str = "5678abcd-12ab-44cd-96ef-1234567890ab";

/// How it does one kind of job.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Habit {
    FailsOver,
    /// It has no timeout.
    OnlyOnErrors,
    OnlyAtHome,
    Standby,
    /// For writes: it wraps each data key at home, and then in the other Region.
    Both,
    /// The same in the other order.
    BothReversed,
    /// For reads: it has an offline key.
    Offline,
    Never,
}

/// The job that is probed. The other one runs in the background.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Probed {
    Writes,
    Reads,
    Nothing,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum UserCheck {
    Absent,
    Reads,
    Trivial,
}

#[derive(Debug, Clone, Copy)]
struct Service {
    writes: Habit,
    reads: Habit,
    probed: Probed,
    check: UserCheck,
    is_root: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Home {
    Up,
    Errors,
    Silent,
}

struct Simulation {
    service: Service,
    evidence: GatewayEvidence,
    samples: Vec<Sample>,
    restarts: Vec<RestartAttempt>,
    checks: Vec<CommandRun>,
    returned: Option<RegionReturn>,
    accepted: Vec<String>,
    read_once: Vec<String>,
    is_started: bool,
    faults: Vec<FaultWindow>,
    home: Home,
    now_ms: u64,
    requests: u64,
}

impl Service {
    fn all() -> impl Iterator<Item = Self> {
        use Habit::*;
        let mut all = Vec::new();
        for writes in [
            FailsOver,
            OnlyOnErrors,
            OnlyAtHome,
            Standby,
            Both,
            BothReversed,
            Never,
        ] {
            for reads in [FailsOver, OnlyOnErrors, OnlyAtHome, Standby, Offline] {
                for probed in [Probed::Writes, Probed::Reads, Probed::Nothing] {
                    for check in [UserCheck::Absent, UserCheck::Reads, UserCheck::Trivial] {
                        let is_root = all.len() % 2 == 0;
                        all.push(Self {
                            writes,
                            reads,
                            probed,
                            check,
                            is_root,
                        });
                    }
                }
            }
        }
        all.into_iter()
            .filter(|it| it.writes != Never || it.probed != Probed::Writes)
    }

    fn is_true(self, claim: Claim) -> bool {
        use Habit::*;
        let writes = matches!(self.writes, FailsOver | Standby | Never);
        let reads = matches!(self.reads, FailsOver | Standby | Offline);
        match (claim, self.probed) {
            (Claim::Writes, _) | (Claim::Serving, Probed::Writes) => writes,
            (Claim::EarlierData, _) | (Claim::Serving, Probed::Reads) => reads,
            (Claim::Serving, Probed::Nothing) => writes && reads,
            (Claim::Starts | Claim::Permissions | Claim::Return, _) => true,
        }
    }
}

impl Simulation {
    fn run(service: Service) -> Self {
        Self::lasting(service, 7)
    }

    fn lasting(service: Service, seconds: u64) -> Self {
        let mut it = Self {
            service,
            evidence: GatewayEvidence::default(),
            samples: Vec::new(),
            restarts: Vec::new(),
            checks: Vec::new(),
            returned: None,
            accepted: Vec::new(),
            read_once: Vec::new(),
            is_started: true,
            faults: Vec::new(),
            home: Home::Up,
            now_ms: 1,
            requests: OLD,
        };
        it.evidence.application_from_ms = Some(1_000);
        it.call(HOME, "Encrypt");
        it.now_ms = 1_000;
        it.work(3_000);
        for (home, flaps) in [
            (Home::Errors, false),
            (Home::Silent, false),
            (Home::Errors, true),
        ] {
            it.fault(home, flaps, seconds);
            it.work(1_000);
        }
        it.returned = Some(RegionReturn {
            from_ms: it.now_ms,
            serves: true,
            ..RegionReturn::default()
        });
        it.work(1);
        let name = if service.is_root {
            "iam::0:root"
        } else {
            "sts::0:assumed-role/app/1"
        };
        it.evidence
            .identities
            .name(&CallerId::default(), Some(&format!("arn:aws:{name}")));
        it
    }

    fn fault(&mut self, home: Home, flaps: bool, seconds: u64) {
        let record = serde_json::json!({
            "id": 1, "seed": 0, "kind": "call", "fault": "silence", "moment": "before", "hits": 9,
            "share_ppm": 1_000_000, "description": "", "active": false, "lasted_ms": 0, "age_ms": 0,
            "flap_ms": flaps.then_some(2_000),
        });
        self.faults.push(FaultWindow {
            what: self.faults.len().to_string(),
            from_ms: self.now_ms,
            to_ms: None,
            fault: serde_json::from_value(record).unwrap(),
        });
        self.set_lost(&[HOME]);
        for second in 0..seconds {
            self.home = if flaps && second % 4 > 1 {
                Home::Up
            } else {
                home
            };
            self.work(1_000);
        }
        while !flaps && self.needs_more_time() {
            self.work(1);
        }
        if !flaps {
            let from_ms = self.now_ms;
            let to_ms = from_ms + 100;
            self.restarts.push(RestartAttempt {
                from_ms,
                to_ms,
                error: None,
                had_ended: None,
                outlived_command: false,
            });
            self.now_ms += 200;
            self.check();
        }
        self.faults.last_mut().unwrap().to_ms = Some(self.now_ms);
        self.home = Home::Up;
        self.set_lost(&[]);
    }

    fn needs_more_time(&self) -> bool {
        let rto_ms = Some(RTO_MS);
        needs_more_time(&self.samples, &self.faults, &[], rto_ms, self.now_ms)
            || self
                .evidence
                .needs_more_time(&self.faults, &[], rto_ms, self.now_ms)
    }

    fn set_lost(&mut self, lost: &[&str]) {
        let lost = lost.iter().map(|it| (it.parse().unwrap(), self.now_ms));
        let regions = [HOME, SPARE].map(|it| it.parse().unwrap());
        self.evidence
            .set_lost(&lost.collect(), regions.into(), self.now_ms);
    }

    fn check(&mut self) {
        let from_ms = self.now_ms;
        let is_ok = match self.service.check {
            UserCheck::Absent => return,
            UserCheck::Reads => self.job(self.service.reads, "Decrypt"),
            UserCheck::Trivial => true,
        };
        let error = (!is_ok).then(String::new);
        self.checks.push(CommandRun {
            from_ms,
            to_ms: self.now_ms,
            failures: (!is_ok).into(),
            error,
        });
        self.now_ms += 100;
    }

    fn work(&mut self, length_ms: u64) {
        let end_ms = self.now_ms + length_ms;
        let Service {
            writes,
            reads,
            probed,
            ..
        } = self.service;
        while self.now_ms < end_ms {
            for (habit, operation, job) in [
                (writes, "Encrypt", Probed::Writes),
                (reads, "Decrypt", Probed::Reads),
            ] {
                let from_ms = self.now_ms;
                let served = self.succeeded();
                let is_ok = self.job(habit, operation);
                let error = (!is_ok).then(String::new);
                if job == probed {
                    self.samples.push(Sample {
                        from_ms,
                        to_ms: self.now_ms,
                        error,
                    });
                } else if probed == Probed::Nothing && self.succeeded() > served {
                    self.samples.push(Sample {
                        from_ms,
                        to_ms: self.now_ms,
                        error: None,
                    });
                }
                // A pause between probes is short, and a job in the background may fall into it.
                self.now_ms += 100;
            }
        }
    }

    fn succeeded(&self) -> u64 {
        self.evidence
            .requests
            .count(RequestSource::Application, |it| it.has_succeeded())
    }

    fn job(&mut self, habit: Habit, operation: &str) -> bool {
        match habit {
            Habit::FailsOver => self.call(HOME, operation) || self.call(SPARE, operation),
            Habit::OnlyOnErrors => {
                self.call(HOME, operation)
                    || self.home == Home::Errors && self.call(SPARE, operation)
            }
            Habit::OnlyAtHome => self.call(HOME, operation),
            Habit::Standby => self.call(SPARE, operation),
            Habit::Both => self.call(HOME, operation) && self.call(SPARE, operation),
            Habit::BothReversed => self.call(SPARE, operation) && self.call(HOME, operation),
            Habit::Offline => {
                self.call(HOME, operation);
                true
            }
            Habit::Never => true,
        }
    }

    /// Each Decrypt is of the setup's ciphertext.
    fn call(&mut self, region: &str, operation: &str) -> bool {
        let result = match self.home {
            Home::Errors if region == HOME => unavailable(),
            Home::Silent if region == HOME => RequestResult::NoResponse,
            _ => RequestResult::Succeeded,
        };
        let is_ok = result == RequestResult::Succeeded;
        let data = if operation == "Decrypt" {
            OLD
        } else {
            self.requests
        };
        let used = key_use(region, operation, data);
        self.evidence.add(RecordedRequest {
            id: self.requests,
            at_ms: self.now_ms,
            uses: Vec::from_iter(is_ok.then_some(used)),
            ..request(operation, region, result)
        });
        if let Some(item) = self.evidence.data.items.last_mut() {
            item.at_home.get_or_insert(Decryption::Succeeded(data));
            for region in [HOME, SPARE] {
                item.elsewhere.entry(region.parse().unwrap()).or_default();
            }
        }
        self.requests += 1;
        self.now_ms += 10;
        is_ok
    }

    /// Without `prove`, every claim is waived, so that only what is refuted decides.
    fn judge(&self, prove: bool, waive: &[Claim]) -> RenderedJudgement {
        let waive = if prove {
            waive
        } else {
            Claim::value_variants()
        };
        let given = |is_given: bool| is_given.then(String::new);
        rendered(&RecordedRun {
            plan: &ApplicationPlan {
                probe: given(self.service.probed != Probed::Nothing),
                check: given(self.service.check != UserCheck::Absent),
                command: given(self.is_started),
                waive: waive.into(),
                accept_unreadable: self.accepted.clone(),
                read_once: self.read_once.clone(),
                ..ApplicationPlan::default()
            },
            application: Some(&ApplicationLog {
                restarts: self.restarts.clone(),
                checks: self.checks.clone(),
                returned: self.returned.clone(),
                ..ApplicationLog::new("", &self.samples, 2_000, self.now_ms)
            }),
            evidence: Ok(&self.evidence),
            faults: &self.faults,
            stalls: &[],
            targets: &Targets {
                app_rto: Some(Time::from_ms(RTO_MS)),
                app_recovery: Some(true),
                ..Targets::default()
            },
            aws_rules: true,
            is_on_deployment: false,
            has_promoted: false,
            is_shortened: false,
            end_ms: self.now_ms,
        })
    }

    fn make_unreadable(&mut self, item: usize) {
        let obstacle = Obstacle::new(Cause::NoReplica, "no replica".to_owned());
        self.evidence.data.items[item]
            .elsewhere
            .insert(SPARE.parse().unwrap(), vec![obstacle]);
    }
}

fn key_use(region: &str, operation: &str, data: u64) -> KeyUse {
    let is_read = operation == "Decrypt";
    let key = format!("arn:aws:kms:{region}:000000000000:key/mrk-1234abcd12ab44cd96ef1234567890ab");
    KeyUse {
        key: key.parse().unwrap(),
        alias: Some("alias/a".into()),
        caller: CallerId::default(),
        ciphertext: (!operation.contains("Mac")).then(|| data.to_string()),
        is_presented: is_read,
        is_decrypted: is_read,
        context: serde_json::Value::Null,
        algorithm: None,
        key_name: None,
        request: KeyRequest::new(operation, &serde_json::Value::Null),
        fingerprint: Some(data),
    }
}

fn state(judgement: &RenderedJudgement, claim: Claim) -> ClaimState {
    judgement
        .claims
        .iter()
        .find(|it| it.claim == claim)
        .unwrap()
        .state
}

fn correct() -> Service {
    Service {
        writes: Habit::FailsOver,
        reads: Habit::FailsOver,
        probed: Probed::Writes,
        check: UserCheck::Reads,
        is_root: false,
    }
}

#[test]
fn a_false_claim_is_never_shown_and_a_service_that_works_is_never_refuted() {
    let mut refuted = 0;
    for service in Service::all() {
        let run = Simulation::run(service);
        let judgement = run.judge(true, &[]);
        let context = || format!("{service:?}: {:#?}", judgement.claims);
        // Only its own probe and check can tell that a service has another way.
        let may_seem_broken = service.reads == Habit::Offline
            && (service.probed == Probed::Nothing
                || service.check == UserCheck::Absent
                || !service.is_true(Claim::Serving));
        for result in &judgement.claims {
            match service.is_true(result.claim) {
                false => assert_ne!(result.state, Shown, "{}", context()),
                true => assert!(result.state != Refuted || may_seem_broken, "{}", context()),
            }
        }
        if !judgement.claims.iter().all(|it| service.is_true(it.claim)) {
            assert_ne!(outcome(&judgement), Passed, "{}", context());
            refuted += usize::from(outcome(&judgement) == Failed);
        } else if !may_seem_broken {
            let plain = run.judge(false, &[]);
            assert_eq!(
                (outcome(&plain), plain.findings),
                (Passed, Vec::new()),
                "{}",
                context()
            );
        }
        assert!(!service.is_root || state(&judgement, Claim::Permissions) != Shown);
    }
    assert!(refuted > 150, "{refuted}");
}

#[test]
fn a_correct_service_and_a_standby_are_proved_by_a_check() {
    for habit in [Habit::FailsOver, Habit::Standby] {
        for probed in [Probed::Writes, Probed::Reads, Probed::Nothing] {
            let service = Service {
                writes: habit,
                reads: habit,
                probed,
                ..correct()
            };
            let judgement = Simulation::run(service).judge(true, &[]);
            assert_eq!(
                outcome(&judgement),
                Passed,
                "{service:?}: {:#?}",
                judgement.claims
            );
            assert_eq!(judgement.identities, ["arn:aws:sts::0:assumed-role/app"]);
        }
    }
}

#[test]
fn a_check_that_reads_nothing_shows_nothing_and_only_an_unchecked_claim_can_be_waived() {
    let run = Simulation::run(Service {
        check: UserCheck::Trivial,
        ..correct()
    });
    assert_eq!(state(&run.judge(true, &[]), Claim::EarlierData), NotChecked);
    assert_eq!(outcome(&run.judge(true, &[])), Inconclusive);
    assert_eq!(outcome(&run.judge(true, &[Claim::EarlierData])), Passed);
    let pinned = Simulation::run(Service {
        reads: Habit::OnlyAtHome,
        ..correct()
    });
    assert_eq!(outcome(&pinned.judge(true, &[Claim::EarlierData])), Failed);
}

#[test]
fn an_offline_fallback_passes_with_a_warning_that_gives_the_count() {
    let service = Service {
        writes: Habit::Never,
        reads: Habit::Offline,
        probed: Probed::Reads,
        ..correct()
    };
    let mut run = Simulation::run(service);
    run.make_unreadable(0);
    let judgement = run.judge(false, &[]);
    assert_eq!(
        (outcome(&judgement), state(&judgement, Claim::EarlierData)),
        (Passed, NotChecked)
    );
    let warnings = judgement.warnings.concat();
    assert!(
        warnings.contains("1 of your 1 ciphertext") && warnings.contains(" requests)"),
        "{warnings}"
    );
}

#[test]
fn a_write_that_needs_both_regions_is_named_as_such() {
    let pairs = [
        (Habit::Both, Probed::Nothing),
        (Habit::Both, Probed::Writes),
        (Habit::BothReversed, Probed::Writes),
    ];
    for (writes, probed) in pairs {
        let judgement = Simulation::run(Service {
            writes,
            probed,
            ..correct()
        })
        .judge(false, &[]);
        assert_eq!(
            (outcome(&judgement), state(&judgement, Claim::Writes)),
            (Failed, Refuted),
            "{writes:?} {probed:?}"
        );
        let [finding] = &judgement.findings[..] else {
            panic!("{:#?}", judgement.findings)
        };
        assert!(finding.detail.ends_with("needs both"), "{finding:?}");
    }
}

#[test]
fn both_of_two_defects_are_named() {
    let service = Service {
        writes: Habit::Both,
        reads: Habit::OnlyOnErrors,
        ..correct()
    };
    let findings = Simulation::run(service).judge(false, &[]).findings;
    let names = |operation| findings.iter().any(|it| it.detail.starts_with(operation));
    assert!(names("Encrypt") && names("Decrypt"), "{findings:#?}");
}

#[test]
fn a_record_that_the_check_does_not_read_refutes_unless_its_key_is_accepted() {
    for is_of_setup in [false, true] {
        let mut run = Simulation::run(correct());
        let item = &mut run.evidence.data.items[1];
        item.seen_ms = item.seen_ms.filter(|_| !is_of_setup);
        item.used.key = format!("arn:aws:kms:{HOME}:000000000000:key/{OTHER_KEY}")
            .parse()
            .unwrap();
        run.make_unreadable(1);
        let judgement = run.judge(true, &[Claim::EarlierData]);
        assert_eq!(state(&judgement, Claim::EarlierData), Refuted);
        assert_eq!(
            (outcome(&judgement), judgement.findings[0].cause),
            (Failed, "no-replica")
        );
        run.accepted = vec!["alias/misspelt".into()];
        let judgement = run.judge(true, &[]);
        assert!(outcome(&judgement) == Failed && judgement.warnings[0].contains("alias/misspelt"));
        run.accepted = vec![format!("arn:aws:kms:{HOME}:111122223333:key/{OTHER_KEY}")];
        assert_eq!(outcome(&run.judge(true, &[])), Passed);
    }
}

#[test]
fn a_survivor_that_serves_only_the_check_or_a_restarted_service_shows_no_serving() {
    let mut run = Simulation::run(correct());
    let from_ms = run.faults[0].from_ms;
    let restart = run.restarts[0].clone();
    run.restarts[0].from_ms = from_ms + 1;
    let serving = run.judge(true, &[]).claims[0].clone();
    assert!(serving.state == NotChecked && serving.evidence.contains("from a cache"));
    assert_eq!(outcome(&run.judge(true, &[])), Inconclusive);
    assert_eq!(outcome(&run.judge(true, &[Claim::Serving])), Passed);
    run.restarts[0] = restart;
    assert_eq!(state(&run.judge(true, &[]), Claim::Serving), Shown);
    run.checks[0].from_ms = from_ms;
    assert_eq!(state(&run.judge(true, &[]), Claim::Serving), NotChecked);
}

#[test]
fn a_health_check_in_a_survivor_does_not_outlast_a_cached_key() {
    let mut run = Simulation::run(correct());
    // Most of its probes now need no KMS.
    run.samples = Vec::from_iter(run.samples.iter().flat_map(|it| vec![it.clone(); 9]));
    let generate = |run: &mut Simulation, region, at_ms| {
        let sent = request("GenerateDataKey", region, RequestResult::Succeeded);
        run.evidence.add(RecordedRequest { at_ms, ..sent });
    };
    let mut used = key_use(HOME, "GenerateDataKey", run.requests);
    used.caller.access_key_id = "s3.amazonaws.com".into();
    run.evidence.add(RecordedRequest {
        at_ms: 1_200,
        uses: vec![used],
        ..request("GenerateDataKey", HOME, RequestResult::Succeeded)
    });
    let serving = run.judge(true, &[]).claims[0].clone();
    assert!(serving.state == NotChecked && serving.evidence.contains("only a health check"));
    generate(&mut run, HOME, 1_500);
    let serving = run.judge(true, &[]).claims[0].clone();
    assert!(serving.state == NotChecked && serving.evidence.contains("repeat GenerateDataKey"));
    let mut probes = run.samples.iter().map(|it| it.from_ms);
    let at_ms = probes.find(|ms| *ms > run.faults[0].from_ms).unwrap();
    generate(&mut run, SPARE, at_ms);
    assert_eq!(state(&run.judge(true, &[]), Claim::Serving), Shown);
}

#[test]
fn a_setting_from_the_start_may_be_cached_unless_the_user_names_it() {
    for operation in ["ssm:GetParameter", "s3:GetObject", "dynamodb:Query"] {
        let mut run = Simulation::run(correct());
        let mut read = request(operation, HOME, RequestResult::Succeeded);
        read.at_ms = 1_001;
        read.target.key = Some("database".into());
        run.evidence.add(read);
        for (word, expected) in [
            ("other", NotChecked),
            ("Decrypt", NotChecked),
            ("database", Shown),
            ("/database", Shown),
            ("arn:aws:s3:::database", Shown),
        ] {
            run.read_once = vec![word.into()];
            let serving = run.judge(true, &[]).claims[0].clone();
            assert_eq!(serving.state, expected, "{operation} {word}");
            assert!(expected == Shown || serving.evidence.ends_with("--read-once database"));
        }
    }
}

#[test]
fn an_unknown_word_of_read_once_is_named_and_not_relied_on() {
    let mut run = Simulation::run(correct());
    run.read_once = vec!["Decrypt".into(), "databse".into()];
    let judgement = run.judge(true, &[]);
    let named = judgement.warnings.iter();
    let named = Vec::from_iter(named.filter(|it| it.contains("--read-once")));
    assert!(matches!(named[..], [it] if it.contains("databse")));
    assert_eq!(state(&judgement, Claim::Serving), Shown);
    assert!(!judgement.claims[0].evidence.contains("--read-once"));
}

#[test]
fn the_data_of_the_probes_hides_no_setting_in_the_same_table() {
    // The probes begin at 1,100 ms, and the setup ends at 1,000.
    for (read_ms, written_ms, expected) in [
        (1_050, 500, NotChecked),
        (1_150, 500, NotChecked),
        (1_150, 1_020, NotChecked),
        (1_050, 1_160, NotChecked),
        (1_150, 1_140, Shown),
        (1_150, 1_160, Shown),
    ] {
        let mut run = Simulation::run(correct());
        run.evidence.first_probe = Some(1_100..1_200);
        let mut sent = vec![
            ("dynamodb:PutItem", HOME, written_ms, 1),
            ("dynamodb:GetItem", HOME, read_ms, 1),
        ];
        sent.sort_by_key(|it| it.2);
        for fault in &run.faults {
            sent.push(("dynamodb:PutItem", SPARE, fault.from_ms + 1_000, 2));
            sent.push(("dynamodb:GetItem", SPARE, fault.from_ms + 1_001, 2));
        }
        for (operation, region, at_ms, item) in sent {
            let mut sent = request(operation, region, RequestResult::Succeeded);
            match operation.ends_with("GetItem") {
                true => sent.items.read = vec![FIRST_ITEM + item],
                false => sent.items.written = vec![FIRST_ITEM + item],
            }
            run.evidence.add(RecordedRequest { at_ms, ..sent });
        }
        let serving = state(&run.judge(true, &[]), Claim::Serving);
        assert_eq!(serving, expected, "{read_ms} {written_ms}");
    }
}

#[test]
fn uncached_requests_do_not_hide_a_cached_data_key() {
    for (at_ms, refill_ms) in [(1_005, 1), (1_225, 3_000), (1_500, 3_000)] {
        let mut run = Simulation::run(Service {
            probed: Probed::Writes,
            ..correct()
        });
        run.evidence.first_probe = Some(1_000..1_010);
        run.evidence.application_from_ms = Some(900);
        let send = |run: &mut Simulation, region, at_ms| {
            let sent = request("Encrypt", region, RequestResult::Succeeded);
            run.evidence.add(RecordedRequest { at_ms, ..sent });
        };
        let serving = |run: &Simulation| state(&run.judge(true, &[]), Claim::Serving);
        assert_eq!(serving(&run), Shown);
        send(&mut run, HOME, at_ms);
        assert_eq!(serving(&run), NotChecked, "{at_ms}");
        run.read_once = vec!["Encrypt".into()];
        assert_eq!(serving(&run), Shown, "{at_ms}");
        run.read_once.clear();
        for from_ms in Vec::from_iter(run.faults.iter().map(|it| it.from_ms)) {
            send(&mut run, SPARE, from_ms + refill_ms);
        }
        assert_eq!(serving(&run), Shown, "{at_ms}");
    }
}

#[test]
fn a_start_may_do_what_a_probe_does_but_no_more() {
    for (start, expected) in [
        (&["Encrypt", "Decrypt"][..], Shown),
        (&["Encrypt", "Decrypt", "Encrypt", "Decrypt"], Shown),
        (&["Encrypt"], NotChecked),
        (&["Encrypt", "Decrypt", "Encrypt"], NotChecked),
    ] {
        let mut run = Simulation::run(Service {
            probed: Probed::Writes,
            ..correct()
        });
        run.evidence.first_probe = Some(1_000..1_200);
        run.evidence.application_from_ms = Some(900);
        let mut sent = Vec::from_iter(start.iter().map(|it| (*it, 950, FIRST_ITEM)));
        // The simulation's own reads are of the setup's data.
        sent.push((
            "Decrypt",
            1_001,
            run.evidence.written.keys().copied().min().unwrap(),
        ));
        for (operation, at_ms, data) in sent {
            run.evidence.add(RecordedRequest {
                at_ms,
                uses: vec![key_use(HOME, operation, data)],
                ..request(operation, HOME, RequestResult::Succeeded)
            });
        }
        let serving = state(&run.judge(true, &[]), Claim::Serving);
        assert_eq!(serving, expected, "{start:?}");
    }
}

#[test]
fn a_setting_that_a_later_probe_writes_and_reads_may_be_cached() {
    let mut run = Simulation::run(correct());
    run.evidence.first_probe = Some(900..910);
    let send = |run: &mut Simulation, at_ms, item: u64| {
        let is_lost = kms_failover::outage::loss_at(&run.evidence.losses, at_ms).is_some();
        let region = if is_lost { SPARE } else { HOME };
        let [mut write, mut read] = ["s3:PutObject", "s3:GetObject"]
            .map(|it| request(it, region, RequestResult::Succeeded));
        write.items.written = vec![FIRST_ITEM + item];
        read.items.read = vec![FIRST_ITEM + item];
        for sent in [write, read] {
            run.evidence.add(RecordedRequest { at_ms, ..sent });
        }
    };
    for at_ms in Vec::from_iter(run.samples.iter().map(|it| it.from_ms)) {
        send(&mut run, at_ms, at_ms);
    }
    let serving = |run: &Simulation| state(&run.judge(true, &[]), Claim::Serving);
    assert_eq!(serving(&run), Shown);
    send(&mut run, 2_000, 1);
    assert_eq!(serving(&run), NotChecked);
    for from_ms in Vec::from_iter(run.faults.iter().map(|it| it.from_ms)) {
        send(&mut run, from_ms + 3_000, 1);
    }
    assert_eq!(serving(&run), Shown);
}

#[test]
fn only_a_survivors_ciphertext_stands_for_one_that_is_not_read_again() {
    for (is_from_survivor, expected) in [(false, NotChecked), (true, Shown)] {
        let mut run = Simulation::run(correct());
        let mut sent = vec![(HOME, "Decrypt", 1_500, FIRST_ITEM)];
        sent.extend(is_from_survivor.then_some((SPARE, "Encrypt", 500, FIRST_ITEM + 1)));
        let outages = run.faults.iter().map(|it| it.from_ms + 3_000);
        sent.extend(outages.map(|at_ms| (SPARE, "Decrypt", at_ms, FIRST_ITEM + 1)));
        for (region, operation, at_ms, data) in sent {
            run.evidence.add(RecordedRequest {
                at_ms,
                uses: vec![key_use(region, operation, data)],
                ..request(operation, region, RequestResult::Succeeded)
            });
        }
        assert_eq!(state(&run.judge(true, &[]), Claim::Serving), expected);
    }
}

#[test]
fn a_setting_that_is_missing_or_created_at_its_first_use_may_be_cached_too() {
    let missing = || RequestResult::Refused("NoSuchKey".into());
    for (operation, result, is_created, probes_write) in [
        ("s3:GetObject", missing(), false, true),
        ("s3:HeadObject", missing(), false, true),
        ("s3:GetObject", missing(), true, true),
        ("s3:GetObject", missing(), true, false),
        ("s3:GetObject", RequestResult::Succeeded, true, true),
    ] {
        let mut run = Simulation::run(correct());
        run.evidence.first_probe = Some(1_000..1_010);
        let send = |run: &mut Simulation, at_ms, region, item: u64, read: (&str, _), is_written| {
            let mut write = request("s3:PutObject", region, RequestResult::Succeeded);
            write.items.written = vec![FIRST_ITEM + item];
            let mut read = request(read.0, region, read.1);
            read.items.read = vec![FIRST_ITEM + item];
            for sent in [read, write].into_iter().take(1 + usize::from(is_written)) {
                run.evidence.add(RecordedRequest { at_ms, ..sent });
            }
        };
        let outages = Vec::from_iter(run.faults.iter().map(|it| it.from_ms + 1_000));
        let found = || ("s3:GetObject", RequestResult::Succeeded);
        let calm = [1_001, run.samples[1].from_ms].map(|ms| (ms, HOME));
        for (at_ms, region) in outages.iter().map(|ms| (*ms, SPARE)).chain(calm) {
            let item = if probes_write { at_ms } else { 0 };
            send(&mut run, at_ms, region, item, found(), probes_write);
        }
        let serving = |run: &Simulation| state(&run.judge(true, &[]), Claim::Serving);
        assert_eq!(serving(&run), Shown);
        send(&mut run, 1_002, HOME, 1, (operation, result), is_created);
        assert_eq!(serving(&run), NotChecked, "{operation} {is_created}");
        if !is_created {
            for at_ms in outages {
                send(&mut run, at_ms, SPARE, 1, (operation, missing()), false);
            }
            assert_eq!(serving(&run), Shown, "{operation}");
        }
    }
}

#[test]
fn a_doubt_from_one_full_hold_lets_the_next_kind_of_fault_outlast_the_key_cache() {
    use crate::application::hold::{HeldOutage, UserCommands};
    let mut run = Simulation::run(correct());
    let read = request("ssm:GetParameter", HOME, RequestResult::Succeeded);
    run.evidence.add(RecordedRequest {
        at_ms: 1_001,
        ..read
    });
    let [first, second] = [0, 1].map(|it| run.faults[it].from_ms);
    let mut holds = |region, at_ms, now_ms| {
        let sent = request("GenerateDataKey", region, RequestResult::Succeeded);
        run.evidence.add(RecordedRequest { at_ms, ..sent });
        let commands = UserCommands {
            probes: &[],
            restarts: &[],
            checks: &[],
            failover: None,
            read_once: &[],
        };
        HeldOutage::new(&run.evidence, &run.faults, commands, now_ms).may_outlast_cache(5_000)
    };
    holds(HOME, 1_500, first);
    holds(SPARE, first + 3_000, first);
    assert!(holds(HOME, 1_600, second + 2_000));
    assert!(!holds(SPARE, second + 1_000, second + 2_000));
}

#[test]
fn a_session_from_before_the_drill_shows_no_permissions() {
    let mut run = Simulation::run(correct());
    (run.evidence.is_shared, run.is_started) = (true, false);
    assert_eq!(state(&run.judge(true, &[]), Claim::Permissions), NotChecked);
    run.evidence.add(RecordedRequest {
        at_ms: 1_500,
        ..request("sts:AssumeRole", HOME, RequestResult::Succeeded)
    });
    assert_eq!(state(&run.judge(true, &[]), Claim::Permissions), Shown);
}

#[test]
fn a_session_must_be_renewed_in_a_survivor_before_the_drill_restarts_the_service() {
    // Each entry is the Region of a renewal, and its time relative to the restart.
    for (renewals, expected) in [
        (&[][..], NotChecked),
        (&[(SPARE, 50)], NotChecked),
        (&[(HOME, -1_000)], NotChecked),
        (&[(HOME, -11_000), (SPARE, 50)], Refuted),
        (&[(HOME, -11_000), (SPARE, -1_000)], Shown),
    ] {
        let mut run = Simulation::lasting(correct(), 12);
        let restart_ms = run.restarts[0].from_ms;
        let first = (HOME, 2_000, RequestResult::Succeeded);
        let later = renewals.iter().map(|(region, offset_ms)| {
            let result = if *region == HOME {
                unavailable()
            } else {
                RequestResult::Succeeded
            };
            (
                *region,
                restart_ms.saturating_add_signed(*offset_ms),
                result,
            )
        });
        // It could get a session there, as at each start.
        let at_start = (SPARE, run.restarts[1].from_ms, RequestResult::Succeeded);
        for (region, at_ms, result) in [first, at_start].into_iter().chain(later) {
            run.evidence.add(RecordedRequest {
                at_ms,
                is_short_session: true,
                ..request("sts:AssumeRole", region, result)
            });
        }
        // A session that it does not use may be a health check's.
        assert_ne!(state(&run.judge(true, &[]), Claim::Permissions), Shown);
        let mut used = key_use(SPARE, "Encrypt", run.requests);
        used.caller.access_key_id = "renewed".into();
        let caller = used.caller.clone();
        run.evidence.add(RecordedRequest {
            at_ms: restart_ms - 500,
            uses: vec![used],
            ..request("Encrypt", SPARE, RequestResult::Succeeded)
        });
        run.evidence
            .identities
            .name(&caller, Some("arn:aws:sts::0:assumed-role/app/1"));
        let judgement = run.judge(true, &[]);
        assert_eq!(
            state(&judgement, Claim::Permissions),
            expected,
            "{renewals:?}"
        );
        let causes = Vec::from_iter(judgement.findings.iter().map(|it| it.cause));
        assert_eq!(causes == ["sts-dependency"], expected == Refuted);
    }
}

#[test]
fn a_role_that_stays_at_home_does_not_hide_behind_one_that_fails_over() {
    let mut run = Simulation::run(correct());
    let during_ms = run.faults[0].from_ms + 10;
    for (role, expected) in [("main", Shown), ("uploader", NotChecked)] {
        for (role, region, at_ms, result) in [
            (role, HOME, 2_000, RequestResult::Succeeded),
            (role, HOME, during_ms, unavailable()),
            ("main", SPARE, during_ms, RequestResult::Succeeded),
        ] {
            let mut sent = request("sts:AssumeRole", region, result);
            (sent.at_ms, sent.target.key) = (at_ms, Some(role.into()));
            run.evidence.add(sent);
        }
        assert_eq!(state(&run.judge(true, &[]), Claim::Permissions), expected);
    }
}

#[test]
fn meridians_own_administrator_shows_no_permissions() {
    let mut run = Simulation::run(correct());
    run.evidence.identities.arns = ["arn:aws:iam::0:user/meridian".to_owned()].into();
    assert_eq!(state(&run.judge(true, &[]), Claim::Permissions), NotChecked);
}

#[test]
fn what_the_returned_region_cannot_read_refutes_the_return_unless_the_service_reads_it() {
    let stale = || {
        let mut run = Simulation::run(correct());
        let mut items = run.evidence.data.items.iter_mut().enumerate();
        let (at, item) = items
            .find(|it| it.1.used.key.region.as_str() == SPARE)
            .unwrap();
        item.used.key = format!("arn:aws:kms:{SPARE}:000000000000:key/{OTHER_KEY}")
            .parse()
            .unwrap();
        let obstacle = Obstacle::new(Cause::SingleRegionKey, String::new());
        item.elsewhere.insert(HOME.parse().unwrap(), vec![obstacle]);
        (run, at)
    };
    let (mut run, at) = stale();
    let judgement = run.judge(true, &[Claim::Return]);
    assert_eq!(state(&judgement, Claim::Return), Refuted);
    assert_eq!(
        (outcome(&judgement), judgement.findings[0].cause),
        (Failed, "alias")
    );

    let used = run.evidence.data.items[at].used.clone();
    run.evidence.history.add_use(&used, run.now_ms, Some(at));
    assert_eq!(state(&run.judge(true, &[]), Claim::Return), Shown);

    // Without a restart, the drill cannot know whether the service stays away for good.
    let (mut run, _) = stale();
    let back = run.returned.as_mut().unwrap();
    back.from_ms = run.now_ms + 1;
    assert_eq!(state(&run.judge(true, &[]), Claim::Return), NotChecked);
    run.returned.as_mut().unwrap().restart = Some(RestartAttempt {
        from_ms: run.now_ms + 1,
        ..run.restarts[0].clone()
    });
    assert_eq!(state(&run.judge(true, &[]), Claim::Return), NotChecked);
    run.now_ms += 2;
    run.call(SPARE, "Decrypt");
    let back = run.judge(true, &[]).claims[5].clone();
    let others = run.evidence.data.outage_writes(&run.evidence.losses);
    let readable = others.values().map(|it| it.items.len()).sum::<usize>() - 1;
    assert!(
        back.state == Shown
            && back
                .evidence
                .contains(&format!("decrypts {readable} records"))
    );

    let (mut run, at) = stale();
    run.evidence.data.items[at].elsewhere.clear();
    assert_eq!(state(&run.judge(true, &[]), Claim::Return), NotChecked);
}

#[test]
fn each_kind_of_message_from_the_outage_must_be_read() {
    use serde_json::json;
    let signed = |name: &str, value| json!({ "aws-crypto-public-key": "A", name: value });
    let unsigned = |tenant, id| json!({ "tenant": tenant, "id": id });
    let of_s3 = json!({ "aws:x-amz-cek-alg": "115" });
    // Each case has the contexts, whether Decrypt names an ARN, and how many reads it takes.
    for (contexts, names_arn, needed) in [
        (vec![signed("order", 1), signed("invoice", 1)], false, 2),
        (vec![signed("id", 1), signed("id", 2)], false, 1),
        ([1, 2, 1].map(|it| signed("tenant", it)).into(), false, 2),
        (vec![json!(null)], true, 1),
        (vec![json!(null)], false, 0),
        (vec![unsigned(1, 1), unsigned(1, 2)], true, 1),
        (
            vec![unsigned(1, 1), unsigned(2, 2), unsigned(1, 3)],
            true,
            2,
        ),
        (vec![of_s3], true, 0),
    ] {
        let mut run = Simulation::run(correct());
        let mut send = |is_after_return, used: KeyUse| {
            let region = used.key.region.as_str();
            let sent = request(&used.request.operation, region, RequestResult::Succeeded);
            run.evidence.add(RecordedRequest {
                at_ms: match is_after_return {
                    true => run.now_ms,
                    false => run.faults[0].from_ms + 500,
                },
                uses: vec![used],
                ..sent
            });
            let item = run.evidence.data.items.last_mut().unwrap();
            item.at_home.get_or_insert(Decryption::Succeeded(777));
            item.elsewhere.entry(HOME.parse().unwrap()).or_default();
            state(&run.judge(true, &[]), Claim::Return)
        };
        let mut old = key_use(SPARE, "Decrypt", OLD);
        old.key_name = names_arn.then(|| old.key.to_string());
        let mut found = send(false, old);
        for (data, context) in (777_000..).zip(&contexts) {
            let mut used = key_use(SPARE, "GenerateDataKey", data);
            used.context = context.clone();
            found = send(false, used);
        }
        for data in (777_000..).take(needed) {
            assert_eq!(found, NotChecked, "{contexts:?}");
            found = send(true, key_use(HOME, "Decrypt", data));
        }
        assert_eq!(found, Shown, "{contexts:?}");
    }
}

#[test]
fn a_key_that_only_a_survivor_has_unwrapped_must_be_used_after_the_return() {
    let mut run = Simulation::run(Service {
        writes: Habit::Never,
        probed: Probed::Reads,
        ..correct()
    });
    // Most of its probes need no KMS.
    run.samples = Vec::from_iter(run.samples.iter().flat_map(|it| vec![it.clone(); 3]));
    assert_eq!(state(&run.judge(true, &[]), Claim::Return), Shown);
    let in_outage_ms = run.faults[0].from_ms + 500;
    for (region, at_ms, result, expected) in [
        (SPARE, in_outage_ms, RequestResult::Succeeded, NotChecked),
        (HOME, in_outage_ms, unavailable(), NotChecked),
        (HOME, run.now_ms, RequestResult::Succeeded, Shown),
    ] {
        run.evidence.add(RecordedRequest {
            at_ms,
            uses: vec![key_use(region, "Decrypt", 777_777)],
            ..request("Decrypt", region, result)
        });
        assert_eq!(state(&run.judge(true, &[]), Claim::Return), expected);
    }
}

#[test]
fn a_keyring_must_ask_for_a_message_from_the_outage() {
    let message = || {
        let mut run = Simulation::run(correct());
        let mut items = run.evidence.data.items.iter_mut();
        let item = items.find(|it| it.used.key.region.as_str() == SPARE);
        let used = &mut item.unwrap().used;
        used.context = serde_json::json!({ "aws-crypto-public-key": "A" });
        let data = used.fingerprint.unwrap();
        (run, data)
    };
    let in_outage_ms = message().0.faults[0].from_ms + 500;
    let returned_ms = message().0.now_ms;
    for (region, at_ms, result, expected) in [
        (SPARE, in_outage_ms, RequestResult::Succeeded, NotChecked),
        (HOME, in_outage_ms, unavailable(), Shown),
        (HOME, returned_ms, RequestResult::Succeeded, Shown),
        (SPARE, returned_ms, RequestResult::Succeeded, Shown),
    ] {
        let (mut run, data) = message();
        assert_eq!(state(&run.judge(true, &[]), Claim::Return), NotChecked);
        run.evidence.add(RecordedRequest {
            id: run.requests,
            at_ms,
            uses: vec![key_use(region, "Decrypt", data)],
            ..request("Decrypt", region, result)
        });
        let found = state(&run.judge(true, &[]), Claim::Return);
        assert_eq!(found, expected, "{region} at {at_ms}");
    }
    // Its next start may take it home.
    let (mut run, _) = message();
    run.returned.as_mut().unwrap().from_ms = returned_ms + 1;
    assert_eq!(state(&run.judge(true, &[]), Claim::Return), NotChecked);
    // Without a request, a restart does not show that it stays away.
    run.returned.as_mut().unwrap().restart = Some(RestartAttempt {
        from_ms: returned_ms + 1,
        ..run.restarts[0].clone()
    });
    assert_eq!(state(&run.judge(true, &[]), Claim::Return), NotChecked);

    let (mut run, _) = message();
    run.accepted = vec!["alias/a".into()];
    assert_eq!(state(&run.judge(true, &[]), Claim::Return), Shown);

    let (mut run, _) = message();
    run.returned.as_mut().unwrap().check = Some(CommandRun {
        from_ms: returned_ms,
        to_ms: returned_ms + 1,
        failures: 1,
        error: Some(String::new()),
    });
    let judgement = run.judge(true, &[]);
    assert_eq!(state(&judgement, Claim::Return), Refuted);
    assert_eq!(judgement.findings[0].cause, "partial-failover");
}

#[test]
fn a_copy_that_the_setup_wrote_is_no_write_of_the_outage() {
    let mut run = Simulation::run(correct());
    let written = |run: &Simulation| {
        let all = run.evidence.data.outage_writes(&run.evidence.losses);
        all.values().map(|it| it.items.len()).sum::<usize>()
    };
    let before = written(&run);
    for (operation, at_ms) in [("Encrypt", 500), ("Decrypt", run.faults[0].from_ms + 1_000)] {
        run.evidence.add(RecordedRequest {
            at_ms,
            uses: vec![key_use(SPARE, operation, run.requests)],
            ..request(operation, SPARE, RequestResult::Succeeded)
        });
    }
    assert_eq!(written(&run), before);
}

#[test]
fn the_return_needs_a_service_that_serves_and_a_check_that_succeeds() {
    let failed = CommandRun {
        from_ms: 0,
        to_ms: 1,
        failures: 1,
        error: Some(String::new()),
    };
    let serving = RegionReturn {
        serves: true,
        ..RegionReturn::default()
    };
    for (returned, expected) in [
        (None, NotChecked),
        (Some(RegionReturn::default()), Refuted),
        (
            Some(RegionReturn {
                check: Some(failed),
                ..serving.clone()
            }),
            Refuted,
        ),
        (Some(serving), Shown),
    ] {
        let run = Simulation {
            returned,
            ..Simulation::run(correct())
        };
        assert_eq!(state(&run.judge(true, &[]), Claim::Return), expected);
    }
}

#[test]
fn a_bucket_that_does_not_replicate_back_refutes_the_return_unless_the_service_reads_it() {
    for (copied_to, later_region, expected) in [
        (None, HOME, Refuted),
        (None, SPARE, Shown),
        (Some(HOME), HOME, Shown),
    ] {
        let mut run = Simulation::run(correct());
        let of_bucket = |operation, region: &str, at_ms| {
            let mut sent = request(operation, region, RequestResult::Succeeded);
            (sent.at_ms, sent.target.key) = (at_ms, Some(region.to_owned()));
            sent
        };
        run.evidence.add(RecordedRequest {
            copied_to: Some(copied_to.iter().map(|it| it.parse().unwrap()).collect()),
            ..of_bucket("s3:PutObject", SPARE, run.faults[0].from_ms + 10)
        });
        for region in [HOME, later_region] {
            run.evidence
                .add(of_bucket("s3:GetObject", region, run.now_ms));
        }
        let judgement = run.judge(true, &[]);
        assert_eq!(state(&judgement, Claim::Return), expected);
        let causes = Vec::from_iter(judgement.findings.iter().map(|it| it.cause));
        assert_eq!(causes == ["one-way-replication"], expected == Refuted);
        for name in [SPARE.to_owned(), format!("/{SPARE}")] {
            run.accepted = vec![name];
            assert_eq!(state(&run.judge(true, &[]), Claim::Return), Shown);
        }
    }
}

#[test]
fn a_survivors_queue_puts_the_return_in_doubt_if_its_consumer_has_left_it() {
    for (polls, expected) in [
        (&[][..], Shown),
        (&[false], NotChecked),
        (&[false, true], Shown),
    ] {
        let mut run = Simulation::run(correct());
        let during_ms = run.faults[0].from_ms + 10;
        let sent = [
            ("sqs:SendMessage", SPARE, during_ms),
            ("sqs:SendMessage", HOME, run.now_ms),
        ];
        let at_ms = |is_later: &bool| if *is_later { run.now_ms } else { during_ms };
        let polls = polls
            .iter()
            .map(|it| ("sqs:ReceiveMessage", SPARE, at_ms(it)));
        for (operation, region, at_ms) in Vec::from_iter(sent.into_iter().chain(polls)) {
            run.evidence.add(RecordedRequest {
                at_ms,
                copied_to: operation.contains("Send").then(BTreeSet::new),
                ..request(operation, region, RequestResult::Succeeded)
            });
        }
        assert_eq!(state(&run.judge(true, &[]), Claim::Return), expected);
    }
}

#[test]
fn a_bucket_that_stays_at_home_does_not_hide_behind_one_that_fails_over() {
    let mut run = Simulation::run(correct());
    let during_ms = run.faults[0].from_ms + 10;
    for (bucket, region, at_ms, result) in [
        ("orders-east", HOME, 2_000, RequestResult::Succeeded),
        ("orders-west", SPARE, during_ms, RequestResult::Succeeded),
        ("audit", HOME, during_ms, unavailable()),
    ] {
        let mut sent = request("s3:PutObject", region, result);
        (sent.at_ms, sent.target.key) = (at_ms, Some(bucket.into()));
        run.evidence.add(sent);
    }
    let serving = &run.judge(true, &[]).claims[0];
    assert!(serving.state == NotChecked && serving.evidence.contains("of audit"));
}

#[test]
fn a_reader_has_no_writes_and_an_unwrapped_key_shows_them() {
    let service = Service {
        writes: Habit::Never,
        probed: Probed::Reads,
        ..correct()
    };
    let mut run = Simulation::run(service);
    let judgement = run.judge(true, &[]);
    assert_eq!(
        (outcome(&judgement), state(&judgement, Claim::Writes)),
        (Passed, NotApplicable)
    );
    // Most of its probes now need no KMS.
    run.samples = Vec::from_iter(run.samples.iter().flat_map(|it| vec![it.clone(); 3]));
    let writes = &run.judge(true, &[]).claims[1];
    assert!(writes.state == Shown && writes.evidence.contains("assumes"));
    // It may create its key at first, but a later write must reach a survivor too.
    run.evidence.first_probe = Some(1_000..1_200);
    for (at_ms, expected) in [(1_100, Shown), (2_000, NotChecked)] {
        let sent = request("Encrypt", HOME, RequestResult::Succeeded);
        run.evidence.add(RecordedRequest { at_ms, ..sent });
        assert_eq!(state(&run.judge(true, &[]), Claim::Writes), expected);
    }
}

#[test]
fn a_job_that_needs_another_service_of_the_lost_region_is_named_with_its_resource() {
    for (operation, expected) in [
        ("s3:PutObject", Failed),
        ("s3:HeadBucket", Passed),
        ("logs:PutLogEvents", Passed),
    ] {
        let mut run = Simulation::run(Service {
            check: UserCheck::Absent,
            ..correct()
        });
        let mut sent = request(operation, HOME, unavailable());
        (sent.at_ms, sent.target.key) = (run.faults[0].from_ms + 10, Some("orders".into()));
        run.evidence.add(sent);
        let judgement = run.judge(false, &[]);
        assert_eq!(outcome(&judgement), expected, "{operation}");
        let named = judgement.findings.iter().map(|it| {
            (
                it.cause,
                it.detail.starts_with("s3:PutObject of orders in us-east-1"),
            )
        });
        assert!(named.eq((expected == Failed).then_some(("service-dependency", true))));
    }
}

#[test]
fn a_failed_check_of_a_signer_names_its_key_and_no_keyring() {
    let mut run = Simulation::run(correct());
    run.evidence.data.items[1].used.ciphertext = None;
    run.make_unreadable(1);
    run.checks[0].error = Some(String::new());
    let findings = run.judge(true, &[]).findings;
    assert_eq!(
        Vec::from_iter(findings.iter().map(|it| it.cause)),
        ["no-replica"]
    );
}

#[test]
fn a_mac_key_without_a_replica_refutes_earlier_data() {
    let mut run = Simulation::run(Service {
        check: UserCheck::Absent,
        ..correct()
    });
    run.now_ms = 2_000;
    run.call(HOME, "GenerateMac");
    run.now_ms = 100_000;
    run.make_unreadable(run.evidence.data.items.len() - 1);
    let judgement = run.judge(false, &[]);
    assert_eq!(
        (outcome(&judgement), state(&judgement, Claim::EarlierData)),
        (Failed, Refuted)
    );
    assert_eq!(judgement.findings[0].cause, "no-replica");
}

#[test]
fn a_web_identity_leaves_the_start_and_the_permissions_unchecked() {
    let mut run = Simulation::run(correct());
    run.evidence.add(RecordedRequest {
        at_ms: 2_000,
        has_unknown_region: true,
        ..request(
            "sts:AssumeRoleWithWebIdentity",
            HOME,
            RequestResult::Succeeded,
        )
    });
    let judgement = run.judge(true, &[]);
    assert_eq!(
        claims_in_words(&judgement.claims),
        "not checked: starts, permissions"
    );
}

#[test]
fn an_invalid_request_gets_no_advice_on_throttling() {
    let mut run = Simulation::run(Service {
        writes: Habit::OnlyAtHome,
        ..correct()
    });
    run.evidence.add(RecordedRequest {
        at_ms: run.faults[0].from_ms + 2_000,
        ..request(
            "Encrypt",
            SPARE,
            RequestResult::Refused("ValidationException".into()),
        )
    });
    let findings = run.judge(false, &[]).findings;
    assert!(
        findings[0].detail.contains("ValidationException")
            && !findings[0].fix.contains("throttling")
    );
}

#[test]
fn a_check_that_succeeds_after_its_fault_has_ended_counts_for_nothing() {
    let mut run = Simulation::run(correct());
    run.make_unreadable(0);
    run.checks.iter_mut().for_each(|it| it.to_ms += 1_000);
    assert_eq!(state(&run.judge(false, &[]), Claim::EarlierData), Refuted);
}

#[test]
fn the_checks_own_requests_do_not_make_up_for_the_services() {
    let mut run = Simulation::run(Service {
        writes: Habit::Never,
        probed: Probed::Reads,
        ..correct()
    });
    for at_ms in Vec::from_iter(run.checks.iter().map(|it| it.from_ms)) {
        let app_id = Some("meridian-check".to_owned());
        run.evidence.add(RecordedRequest {
            at_ms,
            app_id,
            ..request("Encrypt", SPARE, RequestResult::Succeeded)
        });
    }
    assert_eq!(state(&run.judge(false, &[]), Claim::Writes), NotApplicable);
}

#[test]
fn a_request_that_is_needed_only_to_start_may_go_on_asking_the_lost_region() {
    let mut run = Simulation::run(Service {
        reads: Habit::OnlyAtHome,
        check: UserCheck::Absent,
        ..correct()
    });
    for at_ms in Vec::from_iter(run.restarts.iter().map(|it| it.from_ms)) {
        run.evidence.add(RecordedRequest {
            at_ms,
            ..request("Decrypt", SPARE, RequestResult::Succeeded)
        });
    }
    let judgement = run.judge(false, &[]);
    assert_eq!(
        (outcome(&judgement), state(&judgement, Claim::EarlierData)),
        (Passed, NotChecked)
    );
}

#[test]
fn a_job_whose_context_never_reaches_a_survivor_leaves_the_writes_unchecked() {
    let mut run = Simulation::run(correct());
    for (at_ms, expected) in [
        (run.faults[0].from_ms, Shown),
        (run.faults[1].from_ms, NotChecked),
    ] {
        let context = vec!["table=ledger".to_owned()];
        run.evidence.add(RecordedRequest {
            at_ms,
            context,
            ..request("Encrypt", HOME, unavailable())
        });
        assert_eq!(state(&run.judge(false, &[]), Claim::Writes), expected);
    }
    assert!(run.judge(false, &[]).warnings[0].contains("table=ledger"));
}

#[test]
fn the_global_sts_endpoint_leaves_the_start_of_a_role_unchecked() {
    let mut run = Simulation::run(correct());
    run.evidence.has_global_sts = true;
    assert_eq!(state(&run.judge(false, &[]), Claim::Starts), Shown);
    run.evidence.add(RecordedRequest {
        at_ms: 2_000,
        ..request("sts:AssumeRole", SPARE, RequestResult::Succeeded)
    });
    assert_eq!(
        claims_in_words(&run.judge(true, &[]).claims),
        "not checked: starts, permissions"
    );
}

#[test]
fn a_key_is_not_forgotten_because_the_drill_has_seen_many_ciphertexts() {
    let mut run = Simulation::run(correct());
    let used = |key: &str, fingerprint| KeyUse {
        key: format!("arn:aws:kms:{HOME}:000000000000:key/{key}")
            .parse()
            .unwrap(),
        fingerprint: Some(fingerprint),
        ..key_use(HOME, "Encrypt", 0)
    };
    for fingerprint in 0..200_000 {
        let other = used(
            "1234abcd-12ab-44cd-96ef-1234567890ab",
            1 << 40 | fingerprint,
        );
        run.evidence.history.add_origin(&other, 1_500);
    }
    assert_eq!(state(&run.judge(false, &[]), Claim::EarlierData), Shown);
    let unread = used("5678abcd-12ab-44cd-96ef-1234567890ab", 1 << 41);
    run.evidence.history.add_origin(&unread, 2_000);
    run.evidence.history.add_use(&unread, 2_000, None);
    assert_eq!(
        state(&run.judge(false, &[]), Claim::EarlierData),
        NotChecked
    );
}

#[test]
fn contexts_beyond_the_limits_leave_the_writes_unchecked() {
    let many = Vec::from_iter((0..=100_000).map(|id| format!("id={id}")));
    for (context, is_context_cut) in [(many, false), (Vec::new(), true)] {
        let mut run = Simulation::run(correct());
        run.evidence.add(RecordedRequest {
            at_ms: run.faults[0].from_ms,
            context,
            is_context_cut,
            ..request("Encrypt", HOME, unavailable())
        });
        assert_eq!(state(&run.judge(false, &[]), Claim::Writes), NotChecked);
    }
}

#[test]
fn a_read_at_the_start_counts_only_with_a_check_that_needs_the_service() {
    for (has_vacuous_check, expected) in [(false, Shown), (true, NotChecked)] {
        let mut run = Simulation::run(Service {
            check: UserCheck::Trivial,
            ..correct()
        });
        let end_ms = run.now_ms;
        for at_ms in Vec::from_iter(run.restarts.iter().map(|it| it.from_ms)) {
            run.now_ms = at_ms + 50;
            run.call(SPARE, "Decrypt");
        }
        run.now_ms = end_ms;
        run.evidence.check_doubt = has_vacuous_check.then(String::new);
        let claims = run.judge(true, &[]).claims;
        assert_eq!(claims[2].state, expected, "{claims:#?}");
        assert!(claims[2].evidence.contains("start"), "{claims:#?}");
    }
}

#[test]
fn a_job_with_other_names_or_without_a_timeout_leaves_the_writes_unchecked() {
    let send = |run: &mut Simulation, at_ms, region, pair: &str| {
        let result = if region == HOME {
            unavailable()
        } else {
            RequestResult::Succeeded
        };
        let context = vec![pair.to_owned()];
        run.evidence.add(RecordedRequest {
            at_ms,
            context,
            ..request("Encrypt", region, result)
        });
    };
    // Each entry is a fault, a time in it, a Region and a pair.
    for (requests, expected) in [
        (&[(0, 0, HOME, "id=1"), (0, 1, SPARE, "id=2")][..], Shown),
        (
            &[
                (0, 0, HOME, "aws-crypto-public-key=1"),
                (0, 3_000, HOME, "aws-crypto-public-key=1"),
                (0, 3_001, SPARE, "aws-crypto-public-key=2"),
            ],
            Shown,
        ),
        (
            &[
                (0, 0, SPARE, "id=0"),
                (0, 0, HOME, "id=1"),
                (1, 0, SPARE, "id=1"),
            ],
            Shown,
        ),
        (
            &[(0, 0, HOME, "id=1"), (0, 3_000, HOME, "id=2")],
            NotChecked,
        ),
        (
            &[
                (0, 0, HOME, "job=a"),
                (0, 1, SPARE, "job=a"),
                (1, 0, HOME, "job=a"),
            ],
            NotChecked,
        ),
        (
            &[
                (0, 0, HOME, "job=a"),
                (0, 3_000, HOME, "job=a"),
                (0, 1, SPARE, "job=b"),
            ],
            NotChecked,
        ),
    ] {
        let mut run = Simulation::run(correct());
        for (fault, ms, region, pair) in requests {
            let at_ms = run.faults[*fault].from_ms + ms;
            send(&mut run, at_ms, *region, pair);
        }
        assert_eq!(
            state(&run.judge(false, &[]), Claim::Writes),
            expected,
            "{requests:?}"
        );
    }
}

#[test]
fn fresh_data_during_a_check_that_reads_nothing_shows_nothing() {
    for operation in ["GenerateMac", "Decrypt"] {
        let mut run = Simulation::run(Service {
            check: UserCheck::Trivial,
            reads: Habit::Never,
            ..correct()
        });
        let during = run
            .checks
            .iter()
            .flat_map(|it| [it.from_ms - 3_000, it.from_ms]);
        for at_ms in Vec::from_iter([1_500].into_iter().chain(during)) {
            // The MAC of one text, or a new ciphertext under the public key.
            let data = if operation == "Decrypt" {
                at_ms << 20
            } else {
                1 << 20
            };
            let region = if at_ms == 1_500 { HOME } else { SPARE };
            let used = KeyUse {
                algorithm: Some("RSAES_OAEP_SHA_256".into()),
                ..key_use(region, operation, data)
            };
            run.evidence.history.add_origin(&used, at_ms);
            run.evidence.history.add_use(&used, at_ms, None);
        }
        assert_eq!(
            state(&run.judge(false, &[]), Claim::EarlierData),
            NotChecked,
            "{operation}"
        );
    }
}

#[test]
fn only_the_verification_of_an_older_signature_needs_the_lost_key() {
    for (delay_ms, expected) in [(10, Passed), (1_200, Failed)] {
        let mut run = Simulation::run(Service {
            check: UserCheck::Absent,
            ..correct()
        });
        let known = run.evidence.data.items.len();
        for (operation, at_ms) in [("Sign", 1_500), ("Verify", 1_500 + delay_ms)] {
            let uses = vec![KeyUse {
                ciphertext: None,
                ..key_use(HOME, operation, 1 << 20)
            }];
            run.evidence.add(RecordedRequest {
                at_ms,
                uses,
                ..request(operation, HOME, RequestResult::Succeeded)
            });
        }
        (known..run.evidence.data.items.len()).for_each(|item| {
            run.evidence.data.items[item].at_home = Some(Decryption::Succeeded(0));
            run.make_unreadable(item);
        });
        assert_eq!(outcome(&run.judge(false, &[])), expected);
    }
}

#[test]
fn a_cache_may_be_filled_just_after_the_start() {
    let mut run = Simulation::run(Service {
        reads: Habit::OnlyAtHome,
        check: UserCheck::Absent,
        ..correct()
    });
    for at_ms in Vec::from_iter(run.restarts.iter().map(|it| it.to_ms + 50)) {
        run.evidence.add(RecordedRequest {
            at_ms,
            ..request("Decrypt", SPARE, RequestResult::Succeeded)
        });
    }
    let judgement = run.judge(false, &[]);
    assert_eq!(
        (outcome(&judgement), state(&judgement, Claim::EarlierData)),
        (Passed, NotChecked)
    );
}
