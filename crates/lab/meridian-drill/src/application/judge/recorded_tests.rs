//! Judges recorded drills of real programs again. `chaos/test_real_programs.py` records them, and
//! finds the expected results by losing the Region without a drill.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{fs, path::Path};

use super::{tests::outcome, *};
use crate::{application::recovery::Sample, checks::Checks};

fn take<T: DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).unwrap()
}

fn judged(recording: &Value) -> Value {
    let run = &recording["evidence"];
    let flags = &recording["flags"];
    let end_ms = take(&run["end_ms"]);
    let seen = &run["application"];
    let application = ApplicationReport {
        restarts: take(&seen["restarts"]),
        checks: take(&seen["checks"]),
        failover: take(&seen["failover"]),
        ended: take(&seen["ended"]),
        ..ApplicationReport::new("", &take::<Vec<Sample>>(&run["samples"]), 0, end_ms)
    };
    let mut judgement = judge(&RecordedRun {
        plan: &ApplicationPlan {
            prove: take(&flags["prove"]),
            waive: take(&flags["waive"]),
            ..take(&run["plan"])
        },
        application: Some(&application),
        evidence: Ok(&take(&run["evidence"])),
        faults: &take::<Vec<_>>(&run["faults"]),
        stalls: &take::<Vec<_>>(&run["stalls"]),
        targets: &Targets {
            app_rto: Some(Time::from_ms(take(&flags["app_rto_ms"]))),
            app_recovery: Some(true),
            app_unreadable: Some(0),
            ..Targets::default()
        },
        aws_rules: true,
        has_promoted: false,
        is_shortened: false,
        end_ms,
    });
    let mut checks = Checks::default();
    application.judge(&mut checks);
    judgement.checks.extend(checks.into_list());
    let claims = judgement
        .claims
        .iter()
        .map(|it| (it.claim.name(), json!(it.state)));
    json!({
        "outcome": outcome(&judgement),
        "claims": Value::from_iter(claims),
        "causes": BTreeSet::from_iter(judgement.findings.iter().map(|it| it.cause)),
    })
}

#[test]
fn recordings_of_real_programs_get_their_true_verdicts_claims_and_causes() {
    let directory =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/samples/real/recordings");
    let mut count = 0;
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let text = flate2::read::GzDecoder::new(fs::File::open(&path).unwrap());
        let recording: Value = serde_json::from_reader(std::io::BufReader::new(text)).unwrap();
        assert_eq!(
            judged(&recording),
            recording["expected"],
            "{}",
            path.display()
        );
        count += 1;
    }
    assert!(count >= 40, "{count}");
}
