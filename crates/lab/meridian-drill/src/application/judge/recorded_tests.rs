//! Judges recorded drills of real programs again. `chaos/test_real_programs.py` records them, and
//! finds the expected results by losing the Region without a drill.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{
    tests::{outcome, rendered},
    *,
};
use crate::application::recovery::Sample;

fn take<T: DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).unwrap()
}

fn judged(recording: &Value) -> Value {
    let run = &recording["evidence"];
    let flags = &recording["flags"];
    let end_ms = take(&run["end_ms"]);
    let seen = &run["application"];
    let application = ApplicationLog {
        restarts: take(&seen["restarts"]),
        checks: take(&seen["checks"]),
        failover: take(&seen["failover"]),
        ended: take(&seen["ended"]),
        returned: take(&seen["returned"]),
        ..ApplicationLog::new("", &take::<Vec<Sample>>(&run["samples"]), 0, end_ms)
    };
    let mut waive: Vec<Claim> = take(&flags["waive"]);
    // Such a recording ends with the outage.
    waive.extend(application.returned.is_none().then_some(Claim::Return));
    let judgement = rendered(&RecordedRun {
        plan: &ApplicationPlan {
            waive,
            ..take(&run["plan"])
        },
        application: Some(&application),
        evidence: Ok(&take(&run["evidence"])),
        faults: &take::<Vec<_>>(&run["faults"]),
        stalls: &take::<Vec<_>>(&run["stalls"]),
        targets: &Targets {
            app_rto: Some(Time::from_ms(take(&flags["app_rto_ms"]))),
            app_recovery: Some(true),
            ..Targets::default()
        },
        aws_rules: true,
        is_on_deployment: false,
        has_promoted: false,
        is_shortened: false,
        end_ms,
    });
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

fn recordings() -> Vec<(PathBuf, Value)> {
    let directory =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/samples/real/recordings");
    let all = Vec::from_iter(fs::read_dir(directory).unwrap().map(|entry| {
        let path = entry.unwrap().path();
        let text = flate2::read::GzDecoder::new(fs::File::open(&path).unwrap());
        let recording = serde_json::from_reader(std::io::BufReader::new(text)).unwrap();
        (path, recording)
    }));
    assert!(all.len() >= 40, "{}", all.len());
    all
}

/// Gives every message in a recording other words. Equal ones stay equal.
fn reword(value: &mut Value) {
    const MESSAGES: [&str; 6] = [
        "detail",
        "error",
        "what",
        "description",
        "ended",
        "had_ended",
    ];
    match value {
        Value::Array(items) => items.iter_mut().for_each(reword),
        Value::Object(members) => {
            for (name, member) in members {
                match member {
                    Value::String(text) if MESSAGES.contains(&name.as_str()) => {
                        *text = String::from_iter(text.bytes().map(|it| format!("{it:02x}")));
                    }
                    other => reword(other),
                }
            }
        }
        _ => {}
    }
}

#[test]
fn recordings_of_real_programs_get_their_true_verdicts_claims_and_causes_in_any_words() {
    for (path, mut recording) in recordings() {
        let found = judged(&recording);
        assert_eq!(found, recording["expected"], "{}", path.display());
        reword(&mut recording["evidence"]);
        assert_eq!(judged(&recording), found, "{}", path.display());
    }
}
