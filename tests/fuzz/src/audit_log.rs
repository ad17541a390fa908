//! The audit log: whatever a client says of itself stays inside its own record, and a start finds
//! the end of a file where it is (G2).
//!
//! An input is the end of a file after a crash, the user agent of a client, and the compressed
//! copy that another node sends.

use kms_audit::{
    Event, Record, Source, UserIdentity,
    fuzzing::{compress, decompress, line, recover},
};
use kms_types::{Operation, Principal, Timestamp};
use std::{
    io::{Read, Write},
    sync::LazyLock,
};

use super::{Target, region::OWN};

pub(crate) const TARGET: Target = Target {
    name: "audit_log",
    run,
    seeds,
};

static ROOT: LazyLock<Principal> = LazyLock::new(|| Principal::Root {
    account: OWN.parse().expect("an account id"),
});

fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let record = line(&record(&text)).expect("JSON has every text");
    let whole = record.len() as u64;
    assert_eq!(
        recover(&record),
        Some((whole, 0)),
        "G2: a record is more than one line"
    );
    let (kept, damaged) = recover(input).expect("memory can be read");
    let kept = usize::try_from(kept).expect("no more than there is");
    let again = recover(&input[..kept]);
    assert_eq!(
        again,
        Some((kept as u64, damaged)),
        "G2: a second start cuts more off"
    );
    // A record behind whatever there is ends its line first, if it has one.
    let longer = [input, b"\n", &record].concat();
    let (end, _) = recover(&longer).expect("memory can be read");
    assert_eq!(end, longer.len() as u64, "G2: a whole record is cut off");
    let stored = compress(input).expect("memory can be read");
    let is_kept = lines_of(&stored).is_some_and(|lines| lines == beginning(input));
    assert!(is_kept, "G2: compression changes records");
    lines_of(input);
}

/// A few bytes may stand for 128 MiB.
const MOST_READ_BYTES: usize = 2 << 20;

fn beginning(lines: &[u8]) -> &[u8] {
    &lines[..lines.len().min(MOST_READ_BYTES)]
}

fn lines_of(stored: &[u8]) -> Option<Vec<u8>> {
    let mut file = tempfile::tempfile().expect("a file");
    file.write_all(stored).expect("room for it");
    let mut lines = Vec::new();
    let read = decompress(file)?
        .take(MOST_READ_BYTES as u64)
        .read_to_end(&mut lines);
    read.expect("G2: what was opened can be read");
    Some(lines)
}

fn record(user_agent: &str) -> Record<'_> {
    let identity = UserIdentity::verified(&ROOT, user_agent);
    let region = "us-east-1".parse().expect("a Region");
    let event = Event::Call(Operation::Encrypt);
    Record::builder(event, identity, Timestamp::default(), &region, [1; 16])
        .client(Source::Address([192, 0, 2, 1].into()), user_agent)
        .request_parameters(serde_json::json!({ "encryptionContext": { user_agent: user_agent } }))
        .error(user_agent, user_agent)
        .build()
}

fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let line = line(&record("aws-cli/2")).expect("JSON has every text");
    let torn = line.get(..60).unwrap_or_default();
    vec![
        ("whole", line.clone()),
        ("compressed", compress(&line).expect("memory can be read")),
        ("torn", [&line[..], b"not a record\n", &line, torn].concat()),
    ]
}
