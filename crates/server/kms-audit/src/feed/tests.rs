use super::*;
use crate::{AuditOptions, Part, Retention};
use kms_types::Timestamp;
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

const START_S: u32 = 1_770_000_000;

fn open(folder: &TempDir, rotate_bytes: u64) -> AuditLog {
    let options = AuditOptions {
        rotate_bytes,
        ..AuditOptions::default()
    };
    AuditLog::open_with(folder.path(), 1, options).unwrap()
}

/// Appends records of about 100 KB, whose number gives their time in steps of 100 seconds.
async fn append(log: &AuditLog, numbers: impl IntoIterator<Item = u32>) {
    for number in numbers {
        let time = Timestamp::from_millis(u64::from(START_S + number * 100) * 1000);
        let record = json!({
            "eventID": number.to_string(),
            "eventTime": time.to_rfc3339(),
            "userAgent": "x".repeat(100_000),
        });
        log.append_json(&record, time).await.unwrap();
    }
}

fn numbers(batch: &FeedBatch) -> Vec<u32> {
    let number = |entry: &FeedEntry| {
        let record: Value = serde_json::from_str(&entry.record).unwrap();
        record["eventID"].as_str().unwrap().parse().unwrap()
    };
    batch.entries.iter().map(number).collect()
}

/// Reads one batch and advances the request.
fn next(log: &AuditLog, request: &mut FeedRequest) -> (Vec<u32>, Vec<FeedGap>) {
    let batch = log.read_feed(request, &|_| BTreeMap::new()).unwrap();
    request.after.clone_from(&batch.cursor);
    (numbers(&batch), batch.gaps.into_iter().collect())
}

#[tokio::test]
async fn a_cursor_survives_rotation_compression_and_a_restart() {
    let folder = TempDir::new().unwrap();
    let log = open(&folder, 250_000);
    let request = &mut FeedRequest::default();
    assert_eq!(next(&log, request), (vec![], vec![]));
    append(&log, 0..2).await;
    assert_eq!(next(&log, request), (vec![0, 1], vec![]));
    append(&log, 2..10).await;
    for file in log.full_files().unwrap() {
        file.compress().unwrap();
    }
    drop(log);
    let log = open(&folder, 250_000);
    assert_eq!(next(&log, request), (vec![2, 3, 4, 5, 6, 7], vec![]));
    assert_eq!(next(&log, request), (vec![8, 9], vec![]));
    assert_eq!(next(&log, request), (vec![], vec![]));
}

#[tokio::test]
async fn reading_starts_at_a_time_and_then_includes_records_that_arrive_late() {
    let folder = TempDir::new().unwrap();
    let log = open(&folder, 150_000);
    append(&log, 1..6).await;
    let request = &mut FeedRequest {
        since_s: START_S + 400,
        ..FeedRequest::default()
    };
    assert_eq!(next(&log, request), (vec![4, 5], vec![]));
    append(&log, [0]).await;
    assert_eq!(next(&log, request), (vec![0], vec![]));
}

#[tokio::test]
async fn a_deleted_file_is_reported_once() {
    for (deleted, rest, gap) in [
        (0, vec![1, 2], FeedGap::CursorLost),
        (1, vec![2], FeedGap::MissingRecords),
    ] {
        let folder = TempDir::new().unwrap();
        let log = open(&folder, 1);
        let request = &mut FeedRequest::default();
        append(&log, [0]).await;
        next(&log, request);
        append(&log, 1..3).await;
        log.full_files().unwrap()[deleted].remove().unwrap();
        assert_eq!(next(&log, request), (rest, vec![gap]));
        assert_eq!(next(&log, request), (vec![], vec![]));
    }
}

#[tokio::test]
async fn a_damaged_line_is_reported_and_skipped() {
    let folder = TempDir::new().unwrap();
    let log = open(&folder, u64::MAX);
    append(&log, 0..3).await;
    let path = folder.path().join("audit-1.jsonl");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text.replace("\"1\"", "???")).unwrap();
    let found = next(&log, &mut FeedRequest::default());
    assert_eq!(found, (vec![0, 2], vec![FeedGap::DamagedRecords]));
}

#[tokio::test]
async fn records_written_after_a_rollback_are_read() {
    let folder = TempDir::new().unwrap();
    let log = open(&folder, u64::MAX);
    let path = folder.path().join("audit-1.jsonl");
    let behind = &mut FeedRequest::default();
    let ahead = &mut FeedRequest::default();
    append(&log, [0]).await;
    next(&log, behind);
    let earlier = fs::read(&path).unwrap();
    append(&log, [1]).await;
    next(&log, ahead);
    drop(log);
    fs::write(&path, earlier).unwrap();
    let log = open(&folder, u64::MAX);
    append(&log, 2..4).await;
    assert_eq!(next(&log, ahead), (vec![2, 3], vec![FeedGap::CursorLost]));
    assert_eq!(
        next(&log, behind),
        (vec![2, 3], vec![FeedGap::MissingRecords])
    );
}

#[tokio::test]
async fn a_copy_continues_from_a_cursor_of_the_original() {
    let folder = TempDir::new().unwrap();
    let log = open(&folder, u64::MAX);
    let behind = &mut FeedRequest::default();
    let ahead = &mut FeedRequest::default();
    append(&log, [0]).await;
    next(&log, behind);
    append(&log, 1..3).await;
    next(&log, ahead);
    let copies = Copies::new(folder.path().join("copies"), Retention::default(), 0);
    let part = Part {
        log_id: Some(0),
        file: &log.active_tail().unwrap().unwrap().name,
        length_bytes: crate::MOST_FILE_BYTES,
        offset_bytes: 0,
        data: &fs::read(folder.path().join("audit-1.jsonl")).unwrap()[..250_000],
    };
    copies.take(1, part, Timestamp::default()).unwrap();
    for (request, expected) in [(behind, vec![1]), (ahead, vec![])] {
        let batch = copies.read_feed(&copies.present_log(1), request, &|_| BTreeMap::new());
        let batch = batch.unwrap();
        assert_eq!((numbers(&batch), batch.gaps.len()), (expected, 0));
    }
}
