use kms_failover::traffic::Traffic;
use kms_types::GrantOperation;
use serde_json::{Value, json};
use std::io::{self, Read};

use super::{
    athena,
    files::read_stream,
    tally::{ContextValues, Tally},
};
use crate::report::tests::{ARN, Fixture, KEY, ROLE};

const TIME: &str = "2026-12-01T10:00:00Z";

fn record(name: &str, parameters: Value) -> Value {
    json!({
        "eventSource": "kms.amazonaws.com", "eventName": name, "eventTime": TIME,
        "userIdentity": {
            "type": "AssumedRole",
            "sessionContext": { "sessionIssuer": { "arn": ROLE } },
        },
        "requestParameters": parameters,
        "resources": [{ "ARN": ARN }],
    })
}

fn read(fixture: &Fixture, stream: impl Read) -> io::Result<Traffic> {
    let twin = fixture.twin();
    let mut tally = Tally::new(&twin.account, ContextValues::Hashed);
    read_stream(stream, &mut tally)?.unwrap();
    Ok(tally.traffic)
}

fn trail(fixture: &Fixture, records: &[Value]) -> Traffic {
    read(
        fixture,
        json!({ "Records": records }).to_string().as_bytes(),
    )
    .unwrap()
}

#[test]
fn a_context_keeps_what_a_policy_spells_out_and_no_more() {
    let patterns = ["shop/*", "open", "${aws:PrincipalTag/Team}"];
    let mut f =
        Fixture::allowing_if(json!({ "StringLike": { "kms:EncryptionContext:t": patterns } }));
    f.role()["tags"] = json!({ "team": "red" });
    let records = ["shop/jürg", "shop/tom", "open", "red", "secret", "another"]
        .map(|value| record("Decrypt", json!({ "encryptionContext": { "t": value } })));
    let calls = trail(&f, &records).calls;
    let values: Vec<&str> = calls
        .iter()
        .map(|(call, _)| call.context["t"].as_str())
        .collect();
    assert_eq!(
        calls.iter().map(|(_, count)| *count).collect::<Vec<_>>(),
        [2, 1, 1, 2]
    );
    assert!(hex::decode(values[0].strip_prefix("shop/").unwrap()).is_ok());
    assert_eq!(values[1..3], ["open", "red"]);
    assert!(hex::decode(values[3].strip_prefix('#').unwrap()).is_ok());
}

#[test]
fn addresses_count_apart_only_where_a_policy_parts_them() {
    let records = ["192.0.2.1", "192.0.2.2", "198.51.100.1"].map(|address| {
        let mut record = record("Decrypt", Value::Null);
        record["sourceIPAddress"] = json!(address);
        record
    });
    let f = Fixture::allowing_if(json!({ "IpAddress": { "aws:SourceIp": "192.0.2.0/24" } }));
    assert_eq!(trail(&f, &records).calls.len(), 2);
    assert_eq!(trail(&Fixture::new(), &records).calls.len(), 1);
}

#[test]
fn re_encrypt_uses_two_keys() {
    let other = ARN.replace("mrk-1", "mrk-2");
    let mut record = record("ReEncrypt", json!({ "destinationKeyId": "alias/new" }));
    record["resources"] = json!([{ "ARN": ARN }, { "ARN": other }]);
    let calls = trail(&Fixture::new(), &[record]).calls;
    let uses: Vec<_> = calls
        .iter()
        .map(|(call, _)| (call.operation, call.key.to_string(), call.alias()))
        .collect();
    assert_eq!(
        uses,
        [
            (GrantOperation::ReEncryptFrom, ARN.to_owned(), None),
            (GrantOperation::ReEncryptTo, other, Some("alias/new"))
        ]
    );
}

#[test]
fn what_is_left_aside_is_counted() {
    let of_s3 = json!({ "eventSource": "s3.amazonaws.com", "requestParameters": [1] });
    let traffic = trail(&Fixture::new(), &[of_s3, record("ListKeys", Value::Null)]);
    assert!(traffic.calls.is_empty());
    assert_eq!(traffic.left_aside.into_values().collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn a_trail_the_event_history_and_the_query_give_the_same_calls() {
    let f = Fixture::new();
    let record = record("Encrypt", json!({ "keyId": KEY }));
    let event = json!({ "EventName": "Encrypt", "CloudTrailEvent": record.to_string() });
    let query = athena::query("logs");
    let columns: String = query
        .lines()
        .filter_map(|line| Some(line.split_once(" AS ")?.1))
        .collect();
    let parameters = format!(r#""{{""keyId"":""{KEY}""}}""#);
    let table =
        format!("{columns}\nEncrypt,AssumedRole,,,{ROLE},,{parameters},{ARN},,,,,{TIME},{TIME},2");
    let wanted = trail(&f, &[record.clone(), record]).calls;
    for text in [table, json!({ "Events": [event, event] }).to_string()] {
        assert_eq!(read(&f, text.as_bytes()).unwrap().calls, wanted);
    }
}

#[test]
fn what_is_no_list_of_records_is_an_error() {
    for text in [
        &b""[..],
        b"{}",
        b"{\"Records\":[{}",
        b"{\"Records\":7}",
        b"\x1f\x8bno",
        b"key_arns\nx",
    ] {
        assert!(read(&Fixture::new(), text).is_err());
    }
}

#[test]
fn a_record_without_end_is_not_read_to_it() {
    for start in ["{\"Records\":[{\"eventName\":\"", "message\n"] {
        let endless = start.as_bytes().chain(io::repeat(b'a'));
        let error = read(&Fixture::new(), endless).unwrap_err();
        assert!(error.to_string().contains("longer than"), "{error}");
    }
}

#[test]
fn a_service_without_a_name_is_known_by_its_context() {
    let context = json!({ "aws:s3:arn": "arn:aws:s3:::bucket" });
    let mut record = record("Decrypt", json!({ "encryptionContext": context }));
    record["userIdentity"]["invokedBy"] = json!("AWS Internal");
    let calls = trail(&Fixture::new(), &[record]).calls;
    assert_eq!(calls[0].0.via.as_deref(), Some("s3.amazonaws.com"));
}
