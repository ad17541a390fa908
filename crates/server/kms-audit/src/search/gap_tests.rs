//! A query is complete, or says for which times records are missing.

use super::*;
use crate::{
    AuditLog, AuditOptions, Copies, DELETED, Event as Subject, Gap, Part, Record, Retention,
    UserIdentity,
};
use kms_types::Timestamp;
use serde_json::json;
use std::{os::unix::fs::FileExt, time::Duration};
use tempfile::TempDir;

const START_S: u32 = 1_770_000_000;

fn time_s(number: u8) -> u32 {
    START_S + u32::from(number) * 100
}

fn record(name: &'static str, number: u8) -> crate::RecordBuilder<'static> {
    let time = Timestamp::from_millis(u64::from(time_s(number)) * 1000);
    let region = "us-east-1".parse().unwrap();
    let identity = UserIdentity::service("test");
    Record::builder(
        Subject::Operator(name),
        identity,
        time,
        &region,
        [number; 16],
    )
}

fn open(folder: &TempDir, rotate_bytes: u64) -> AuditLog {
    let options = AuditOptions {
        rotate_bytes,
        ..AuditOptions::default()
    };
    AuditLog::open_with(folder.path(), 1, options).unwrap()
}

async fn append(log: &AuditLog, numbers: impl IntoIterator<Item = u8>) {
    for number in numbers {
        log.append(record("Test", number).build()).await.unwrap();
    }
}

fn coverage(folder: &TempDir, log: &AuditLog) -> Coverage {
    let question = Question::Uses(Filter::default());
    let answer = Search::new(folder.path()).answer_for_log(&question, log);
    answer.unwrap().coverage().clone()
}

fn gap(from: Option<u8>, until: Option<u8>) -> Gap {
    Gap::between(from.map(time_s), until.map(time_s))
}

#[tokio::test]
async fn a_missing_full_file_is_a_gap_wherever_it_was() {
    for (removed, expected) in [
        (0, gap(None, Some(1))),
        (1, gap(Some(0), Some(2))),
        (2, gap(Some(1), Some(3))),
    ] {
        let folder = TempDir::new().unwrap();
        let log = open(&folder, 1);
        append(&log, 0..4).await;
        assert_eq!(coverage(&folder, &log).gaps, []);
        log.full_files().unwrap()[removed].remove().unwrap();
        drop(log);
        let found = coverage(&folder, &open(&folder, 1));
        assert_eq!((found.missing_records, found.gaps), (1, vec![expected]));
    }
}

#[tokio::test]
async fn what_retention_has_deleted_is_no_gap_and_the_tree_continues_without_it() {
    let folder = TempDir::new().unwrap();
    let log = open(&folder, 1);
    append(&log, 0..3).await;
    let deletion = record(DELETED, 3).request_parameters(json!({"deletedUntil": 3}));
    log.append(deletion.build()).await.unwrap();
    for file in log.full_files().unwrap() {
        file.remove().unwrap();
    }
    let tree = log.tree();
    drop(log);
    let log = open(&folder, 1);
    assert_eq!(log.tree(), tree);
    assert_eq!(coverage(&folder, &log).gaps, []);
}

#[tokio::test]
async fn a_lost_active_file_is_a_gap_until_the_operator_accepts_it() {
    let folder = TempDir::new().unwrap();
    let log = open(&folder, u64::MAX);
    append(&log, 0..3).await;
    fs::remove_file(folder.path().join("audit-1.jsonl")).unwrap();
    assert_eq!(coverage(&folder, &log).missing_records, 3);
    drop(log);
    for number in [5, 6] {
        let log = open(&folder, u64::MAX);
        append(&log, [number]).await;
        let found = coverage(&folder, &log);
        let lost = Gap::between(Some(time_s(0)), Some(time_s(2) + 1));
        assert_eq!((found.missing_records, found.gaps), (3, vec![lost]));
    }
    fs::remove_file(folder.path().join("audit-1.lost")).unwrap();
    assert_eq!(coverage(&folder, &open(&folder, u64::MAX)).gaps, []);
}

#[tokio::test]
async fn a_damaged_line_is_a_gap_between_the_records_around_it() {
    let folder = TempDir::new().unwrap();
    let log = open(&folder, u64::MAX);
    append(&log, 0..2).await;
    let offset = log.active_tail().unwrap().unwrap().length_bytes;
    append(&log, 2..5).await;
    let path = folder.path().join("audit-1.jsonl");
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(b"x", offset).unwrap();
    assert_eq!(coverage(&folder, &log).gaps, [gap(Some(1), Some(3))]);
}

#[tokio::test]
async fn a_compressed_file_that_is_overwritten_is_noticed_by_a_query_that_needs_only_its_index() {
    let folder = TempDir::new().unwrap();
    let log = open(&folder, 1);
    append(&log, 0..3).await;
    let file = log.full_files().unwrap().remove(1);
    // A late indexer would still have the plain file open, and index its undamaged content.
    let index = file.compressed_path().with_extension("");
    let indexed = async {
        while !index.with_extension("index").exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let limit = Duration::from_secs(120);
    tokio::time::timeout(limit, indexed).await.unwrap();
    file.compress().unwrap();
    assert_eq!(coverage(&folder, &log).gaps, []);
    // Times of files are as coarse as the kernel's tick.
    std::thread::sleep(Duration::from_millis(20));
    let stored = File::options().write(true).open(file.compressed_path());
    stored.unwrap().write_all_at(&[0; 16], 40).unwrap();
    assert_eq!(coverage(&folder, &log).gaps, [gap(Some(0), Some(2))]);
}

#[tokio::test]
async fn a_record_that_is_written_long_after_its_time_is_found_and_keeps_the_files_in_order() {
    for rotate_bytes in [1, u64::MAX] {
        let folder = TempDir::new().unwrap();
        let log = open(&folder, rotate_bytes);
        append(&log, [10, 11, 1, 12, 13]).await;
        let search = Search::new(folder.path());
        let mut page = Page {
            limit: 1,
            before: None,
        };
        let mut times = Vec::new();
        while let Some(event) = search
            .events(&Filter::default(), &page)
            .unwrap()
            .events
            .pop()
        {
            times.push(event.position.time_s);
            page.before = Some(event.position);
        }
        assert_eq!(times, [13, 12, 11, 10, 1].map(time_s));
        let files = log.full_files().unwrap();
        assert!(
            files
                .iter()
                .map(|file| file.records().unwrap().start)
                .is_sorted()
        );
        assert_eq!(coverage(&folder, &log).gaps, []);
    }
}

#[tokio::test]
async fn the_copy_of_an_active_file_is_searched_and_becomes_the_copy_of_the_full_file() {
    let folder = TempDir::new().unwrap();
    let other = TempDir::new().unwrap();
    let log = open(&folder, 1);
    let copies = Copies::new(other.path().into(), Retention::default(), 0);
    append(&log, [0]).await;
    let tail = log.active_tail().unwrap().unwrap();
    let data = fs::read(folder.path().join("audit-1.jsonl")).unwrap();
    let copied_records = |length_bytes, data| {
        let part = Part {
            log_id: None,
            file: &tail.name,
            length_bytes,
            offset_bytes: 0,
            data,
        };
        copies.take(1, part, Timestamp::default()).unwrap();
        let answer = copies.answer(&copies.present_log(1), &Question::Uses(Filter::default()));
        answer.unwrap().unwrap().coverage().records
    };
    assert_eq!(copied_records(crate::MOST_FILE_BYTES, &data), 1);
    append(&log, [1]).await;
    assert_eq!(log.full_files().unwrap()[0].name(), tail.name);
    assert_eq!(copied_records(tail.length_bytes, &[]), 1);
    assert_eq!(copies.files().unwrap().len(), 1);
}
