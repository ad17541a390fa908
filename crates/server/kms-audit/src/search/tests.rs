use super::*;
use crate::{Event as Subject, Record, Source, UserIdentity, log::encode};
use kms_types::{AccountId, KeyArn, Operation, Principal, RoleSession, Timestamp, UserPrincipal};
use serde_json::json;
use std::fs;

const START_S: u32 = 1_770_000_000;

fn account() -> AccountId {
    "111122223333".parse().unwrap()
}

fn key(n: u32) -> KeyArn {
    let arn = format!("arn:aws:kms:us-east-1:111122223333:key/1111aaaa-22bb-33cc-44dd-{n:012x}");
    arn.parse().unwrap()
}

fn user(name: &str) -> Principal {
    Principal::User(UserPrincipal {
        account: account(),
        path: "/".into(),
        name: name.into(),
        id: format!("AIDA{name}"),
    })
}

/// What is in one line of a log.
#[derive(Clone, Copy)]
struct Call {
    /// Its number, from which the time follows: three a second.
    n: u32,
    key: u32,
    who: &'static str,
    operation: Operation,
    refused: bool,
}

fn line(call: Call) -> Vec<u8> {
    let Call {
        n,
        key: number,
        who,
        operation,
        refused,
    } = call;
    let time = Timestamp::from_millis(u64::from(START_S + n / 3) * 1000);
    let mut id = [0; 16];
    id[..4].copy_from_slice(&n.wrapping_mul(0x9e37_79b9).to_be_bytes());
    let user = user(who);
    let identity = UserIdentity::verified(&user, "AKIAEXAMPLE");
    let region = "us-east-1".parse().unwrap();
    let record = Record::builder(Subject::Call(operation), identity, time, &region, id)
        .client(Source::Address([198, 51, 100, 24].into()), "test")
        .request_parameters(json!({
            "KeyId": key(number).to_string(),
            "EncryptionContext": { "tenant": format!("t{}", number % 2) },
        }));
    let record = match refused {
        false => record.key(&key(number)),
        true => record.error(
            "AccessDeniedException",
            &format!(
                "User: arn:aws:iam::111122223333:user/{who} is not authorized to perform: \
                 kms:{operation} on resource: {}",
                key(number)
            ),
        ),
    };
    encode(&record.build()).unwrap()
}

/// Three files, the last of which is written to: 300 calls of two callers under five keys.
fn calls() -> Vec<Call> {
    let call = |n: u32| Call {
        n,
        key: n % 5,
        who: if n.is_multiple_of(7) { "ann" } else { "bob" },
        operation: match n % 3 {
            0 => Operation::Encrypt,
            1 => Operation::Decrypt,
            _ => Operation::DescribeKey,
        },
        refused: n.is_multiple_of(11),
    };
    (0..300).map(call).collect()
}

fn folder(calls: &[Call]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let names = ["audit-1-a", "audit-1-b", "audit-1"];
    for (part, name) in calls.chunks(calls.len().div_ceil(3)).zip(names) {
        let lines: Vec<u8> = part.iter().copied().flat_map(line).collect();
        fs::write(folder.path().join(format!("{name}.jsonl")), lines).unwrap();
    }
    // One of each kind: compressed, full, growing.
    let full = crate::FullFile::all(folder.path(), "audit-1", 0).unwrap();
    full[1].replace_plain().unwrap();
    folder
}

fn by(terms: &[(TermKind, &str)]) -> Filter {
    let terms = terms.iter().map(|(kind, value)| Term::new(*kind, *value));
    Filter {
        terms: terms.collect(),
        ..Filter::default()
    }
}

fn all(search: &Search, filter: &Filter, limit: usize) -> Vec<Event> {
    let mut found = Vec::new();
    let mut before = None;
    loop {
        let page = Page { limit, before };
        let mut events = search.events(filter, &page).unwrap().events;
        if events.is_empty() {
            return found;
        }
        found.append(&mut events);
        before = found.last().map(|event: &Event| event.position.clone());
    }
}

#[test]
fn events_are_found_by_every_term_newest_first_in_pages_that_join() {
    use TermKind as K;
    let calls = calls();
    let folder = folder(&calls);
    let search = Search::new(folder.path());
    let id_of_key_2 = key(2).key.to_string();
    type Judge = fn(&Call) -> bool;
    let questions: [(Filter, Judge); 8] = [
        (by(&[]), |_| true),
        (by(&[(K::Key, &id_of_key_2)]), |call| call.key == 2),
        (by(&[(K::Caller, "ann")]), |call| call.who == "ann"),
        (by(&[(K::Refused, "")]), |call| call.refused),
        (by(&[(K::Context, "tenant=t1")]), |call| call.key % 2 == 1),
        (
            by(&[
                (K::EventName, "Decrypt"),
                (K::Username, "bob"),
                (K::Key, &id_of_key_2),
            ]),
            |call| call.operation == Operation::Decrypt && call.who == "bob" && call.key == 2,
        ),
        (by(&[(K::Account, "999988887777")]), |_| false),
        (
            Filter {
                from_s: Some(START_S + 30),
                until_s: Some(START_S + 60),
                ..by(&[(K::ReadOnly, "true")])
            },
            |call| (90..183).contains(&call.n),
        ),
    ];
    for (filter, is_meant) in questions {
        let wanted = calls.iter().filter(|call| is_meant(call)).count();
        for limit in [7, 50, 1000] {
            let found = all(&search, &filter, limit);
            assert_eq!(found.len(), wanted, "{filter:?}");
            assert!(found.is_sorted_by(|one, next| one.position > next.position));
        }
    }
    let coverage = search.events(
        &by(&[]),
        &Page {
            limit: 1,
            before: None,
        },
    );
    let coverage = coverage.unwrap().coverage;
    assert_eq!((coverage.records, coverage.since_s), (300, Some(START_S)));
    assert!(folder.path().join("audit-1-a.index").exists());
    assert!(
        !folder.path().join("audit-1.index").exists(),
        "it still grows"
    );
}

#[test]
fn uses_add_up_over_files_and_parts_of_files() {
    let calls = calls();
    let folder = folder(&calls);
    let search = Search::new(folder.path());
    let of_key = by(&[(TermKind::Key, &key(2).key.to_string())]);
    let count = |filter: &Filter, who: &str| {
        let uses = search.uses(filter).unwrap().uses;
        let found = uses.iter().filter(|found| found.caller.ends_with(who));
        found.fold((0, 0), |(done, refused), found| {
            assert_eq!(found.key, key(2).to_string());
            (
                done + found.done.values().sum::<u64>(),
                refused + found.refused.values().sum::<u64>(),
            )
        })
    };
    let wanted = |who: &str, from: u32| {
        let its = calls
            .iter()
            .filter(|call| call.key == 2 && call.who == who && call.n >= from);
        let (refused, done): (Vec<&Call>, Vec<&Call>) = its.partition(|call| call.refused);
        (done.len() as u64, refused.len() as u64)
    };
    for who in ["ann", "bob"] {
        assert_eq!(count(&of_key, who), wanted(who, 0));
        // In the middle of the first file.
        let later = Filter {
            from_s: Some(START_S + 20),
            ..of_key.clone()
        };
        assert_eq!(count(&later, who), wanted(who, 60));
    }
    let ann = by(&[(TermKind::Caller, &user("ann").arn())]);
    let keys = search.uses(&ann).unwrap().uses;
    assert_eq!(keys.len(), 5, "each key that she used");
}

#[test]
fn a_growing_file_is_followed_and_its_name_may_pass_to_another() {
    let calls = calls();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit-1.jsonl");
    let search = Search::new(folder.path());
    let count = || all(&search, &by(&[]), 1000).len();
    let mut lines = line(calls[0]);
    let second = line(calls[1]);
    fs::write(&path, &lines).unwrap();
    assert_eq!(count(), 1);
    lines.extend(&second[..40]);
    fs::write(&path, &lines).unwrap();
    assert_eq!(count(), 1, "half a line is no record yet");
    lines.extend(&second[40..]);
    fs::write(&path, &lines).unwrap();
    assert_eq!(count(), 2);
    fs::rename(&path, folder.path().join("audit-1-x.jsonl")).unwrap();
    fs::write(&path, line(calls[2])).unwrap();
    assert_eq!(count(), 3);
}

#[test]
fn a_damaged_index_is_made_anew_and_damaged_lines_are_counted() {
    let calls = calls();
    let folder = folder(&calls);
    let path = folder.path().join("audit-1-a.jsonl");
    let mut lines = b"not a record\n".to_vec();
    lines.extend(fs::read(&path).unwrap());
    fs::write(&path, &lines).unwrap();
    let beside = folder.path().join("audit-1-a.index");
    for damage in [b"".as_slice(), b"MKAIDX01", &[0xff; 4000]] {
        fs::write(&beside, damage).unwrap();
        let search = Search::new(folder.path());
        assert_eq!(all(&search, &by(&[]), 1000).len(), 300);
        let coverage = search.uses(&by(&[])).unwrap().coverage;
        assert_eq!(coverage.damaged_lines, 1);
    }
}

#[test]
fn a_role_is_one_caller_whatever_its_sessions_are_called() {
    let folder = tempfile::tempdir().unwrap();
    let session = |name: &str, n: u8| {
        let role = RoleSession {
            account: account(),
            path: "/".into(),
            role: "checkout".into(),
            role_id: "AROA1".into(),
            session: name.into(),
        };
        let caller = Principal::AssumedRole(role.clone());
        let issuer = crate::SessionIssuer::Role(&role);
        let time = Timestamp::from_millis(u64::from(START_S) * 1000);
        let identity = UserIdentity::verified(&caller, "ASIA1").session(time, Some(&issuer));
        let region = "us-east-1".parse().unwrap();
        let event = Subject::Call(Operation::Decrypt);
        let record = Record::builder(event, identity, time, &region, [n; 16]).key(&key(1));
        encode(&record.build()).unwrap()
    };
    let lines = [session("pod-1", 1), session("pod-2", 2)].concat();
    fs::write(folder.path().join("audit-1.jsonl"), lines).unwrap();
    let search = Search::new(folder.path());
    let uses = search.uses(&by(&[])).unwrap().uses;
    assert_eq!(uses.len(), 1);
    assert_eq!(uses[0].caller, "arn:aws:iam::111122223333:role/checkout");
    assert_eq!(uses[0].done["Decrypt"], 2);
    for name in [
        "checkout",
        &uses[0].caller,
        "arn:aws:sts::111122223333:assumed-role/checkout/pod-1",
    ] {
        let wanted = if name.ends_with("pod-1") { 1 } else { 2 };
        assert_eq!(
            all(&search, &by(&[(TermKind::Caller, name)]), 9).len(),
            wanted,
            "{name}"
        );
    }
    assert_eq!(
        all(&search, &by(&[(TermKind::Username, "pod-2")]), 9).len(),
        1
    );
}

/// Between the list of files and their reading.
#[test]
fn files_that_are_renamed_or_deleted_meanwhile_are_no_error_and_lose_no_other_record() {
    let calls = calls();
    let folder = folder(&calls);
    let search = Search::new(folder.path());
    let segments = search.segments().unwrap();
    let path = |name: &str| folder.path().join(name);
    fs::rename(path("audit-1.jsonl"), path("audit-1-c.jsonl")).unwrap();
    fs::write(path("audit-1.jsonl"), line(calls[0])).unwrap();
    fs::remove_file(path("audit-1-a.jsonl")).unwrap();
    let page = Page {
        limit: 1000,
        before: None,
    };
    let found = query::events(&segments, &by(&[]), &page).unwrap();
    assert_eq!(found.events.len(), 200);
}

#[test]
fn questions_at_the_same_time_index_a_file_once() {
    let folder = tempfile::TempDir::new().unwrap();
    let path = folder.path().join("audit-1-20260202T024000Z.jsonl");
    let lines: Vec<u8> = calls().into_iter().flat_map(line).collect();
    fs::write(&path, lines.repeat(5)).unwrap();
    let ask = || {
        index_full_file(&path, 0).unwrap();
        let index = fs::metadata(path.with_extension(INDEX)).unwrap();
        (index.ino(), index.modified().unwrap())
    };
    let seen = std::thread::scope(|scope| {
        [(); 8]
            .map(|()| scope.spawn(ask))
            .map(|asker| asker.join().unwrap())
    });
    assert_eq!(seen, [seen[0]; 8]);
}

#[test]
fn damage_that_came_after_the_index_is_counted_where_a_question_meets_it() {
    let folder = folder(&calls());
    let search = Search::new(folder.path());
    assert_eq!(all(&search, &by(&[]), 1000).len(), 300);
    let path = folder.path().join("audit-1-b.jsonl.zst");
    let mut stored = fs::read(&path).unwrap();
    stored[100] ^= 1;
    fs::write(&path, &stored).unwrap();
    // Bit rot does not change the time of a file: the index stays the newer one.
    let index = folder.path().join("audit-1-b.index");
    fs::write(&index, fs::read(&index).unwrap()).unwrap();
    let page = Page {
        limit: 1000,
        before: None,
    };
    let found = search.events(&by(&[]), &page).unwrap();
    let lost = found.coverage.damaged_lines;
    assert!((1..100).contains(&lost), "{lost}");
    assert_eq!(found.events.len() as u64 + lost, 300);
    let uses = search.uses(&by(&[(TermKind::SourceIp, "198.51.100.24")]));
    assert_eq!(uses.unwrap().coverage.damaged_lines, lost);

    // An index that is made of the damage does not outlast it.
    fs::remove_file(folder.path().join("audit-1-b.index")).unwrap();
    assert_eq!(all(&search, &by(&[]), 1000).len() as u64, 300 - lost);
    stored[100] ^= 1;
    fs::write(&path, &stored).unwrap();
    assert_eq!(all(&search, &by(&[]), 1000).len(), 300);
}

#[test]
fn records_that_a_repair_has_not_brought_back_are_counted() {
    let calls = calls();
    let folder = folder(&calls);
    let path = folder.path().join("audit-1-a.jsonl");
    let closed = crate::store::tree_file::TreePart {
        leaves: crate::store::record_tree::leaves_of(&path).unwrap(),
        ..Default::default()
    };
    closed.write(&path.with_extension("tree")).unwrap();
    let coverage = || Search::new(folder.path()).uses(&by(&[])).unwrap().coverage;
    assert_eq!(coverage().missing_records, 0);
    let left: Vec<u8> = calls[..60].iter().copied().flat_map(line).collect();
    fs::write(&path, left).unwrap();
    assert_eq!((coverage().records, coverage().missing_records), (260, 40));
}
