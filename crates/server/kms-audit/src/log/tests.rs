use super::*;
use crate::{
    Event, UserIdentity,
    log::{
        active_file::tests::{on_a_full_disk, rotated_at},
        queue::{Outcome, Queued},
    },
};
use kms_types::{Operation, Timestamp};
use std::{
    fs,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};

fn record(n: u8) -> Record<'static> {
    let identity = UserIdentity::internal("000000000000".parse().unwrap());
    let time = Timestamp::from_millis(1_770_106_449_000);
    Record::builder(
        Event::Call(Operation::Encrypt),
        identity,
        time,
        &"us-east-1".parse().unwrap(),
        [n; 16],
    )
    .build()
}

fn lines(path: &Path) -> Vec<serde_json::Value> {
    fs::read_to_string(path)
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[tokio::test]
async fn g1_record_is_in_the_file_when_append_returns() {
    let directory = tempfile::tempdir().unwrap();
    let log = AuditLog::open(directory.path(), 1).unwrap();
    for n in 1..=3 {
        log.append(record(n)).await.unwrap();
        assert_eq!(
            lines(&directory.path().join("audit-1.jsonl")).len(),
            usize::from(n)
        );
    }
    assert_eq!(
        log.stats(),
        AuditStats {
            records: 3,
            syncs: 3
        }
    );
}

fn push(shared: &Shared, n: u8) -> impl Future<Output = Option<Queued>> {
    shared
        .queue
        .push(encode(&record(n)).unwrap(), record(n).time())
}

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

fn queued(shared: &Shared, n: u8) -> Outcome {
    match poll(pin!(push(shared, n))) {
        Poll::Ready(Some(queued)) => queued.outcome,
        _ => panic!("record {n} is not queued"),
    }
}

#[test]
fn h2_behind_a_disk_that_hangs_one_batch_waits_and_further_records_keep_their_turn() {
    let shared = Shared::new(encode(&record(0)).unwrap().len() as u32);
    queued(&shared, 1);
    let mut second = pin!(push(&shared, 2));
    assert!(poll(second.as_mut()).is_pending());
    assert_eq!(shared.queue.next(Vec::new()).unwrap().leaves.len(), 1);
    let mut newcomer = pin!(push(&shared, 3));
    assert!(poll(newcomer.as_mut()).is_pending());
    assert!(matches!(poll(second), Poll::Ready(Some(_))));
    shared.queue.close();
    assert!(matches!(poll(newcomer), Poll::Ready(None)));
}

#[test]
fn records_that_no_writer_will_take_are_answered() {
    let shared = Shared::new(1 << 20);
    let taken = queued(&shared, 1);
    let batch = shared.queue.next(Vec::new());
    let waiting = queued(&shared, 2);
    drop(batch);
    shared.queue.abandon();
    for outcome in [taken, waiting] {
        assert!(matches!(outcome.get(), Some(Err(AuditError::Closed))));
    }
    assert!(matches!(poll(pin!(push(&shared, 3))), Poll::Ready(None)));
}

#[test]
fn records_that_wait_together_share_one_barrier() {
    let directory = tempfile::tempdir().unwrap();
    let file = ActiveFile::open(directory.path(), 1, rotated_at(1 << 20)).unwrap();
    let shared = Shared::new(1 << 20);
    let outcomes: Vec<_> = (0..50).map(|n| queued(&shared, n)).collect();
    shared.queue.close();
    writer::run(file, &shared);
    let is_durable = |outcome: &Outcome| matches!(outcome.get(), Some(Ok(())));
    assert!(outcomes.iter().all(is_durable));
    assert_eq!(
        (shared.records.into_inner(), shared.syncs.into_inner()),
        (50, 1)
    );
    assert_eq!(lines(&directory.path().join("audit-1.jsonl")).len(), 50);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_appends_through_a_small_queue_and_rotation_lose_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let options = AuditOptions {
        rotate_bytes: 4096,
        batch_bytes: 2048,
        ..AuditOptions::default()
    };
    let log = AuditLog::open_with(directory.path(), 1, options).unwrap();
    let tasks: Vec<_> = (0..200)
        .map(|n| {
            let log = log.clone();
            tokio::spawn(async move { log.append(record(n)).await })
        })
        .collect();
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    let files = fs::read_dir(directory.path())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "jsonl"));
    let mut ids: Vec<_> = files
        .flat_map(|path| lines(&path))
        .map(|line| line["eventID"].to_string())
        .collect();
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 200);
}

#[tokio::test]
async fn case_28_failed_write_fails_its_append_and_every_later_one() {
    let log = AuditLog::start(on_a_full_disk(), AuditOptions::default()).unwrap();
    assert!(log.failure().is_none());
    for n in 0..3 {
        let refused = log.append(record(n)).await.unwrap_err();
        assert!(
            matches!(&refused, AuditError::Poisoned { source } if source.kind() == io::ErrorKind::StorageFull)
        );
    }
    assert!(matches!(log.failure(), Some(AuditError::Poisoned { .. })));
    assert_eq!(log.stats(), AuditStats::default());
}

/// What is reserved stays free: the log says so, writes nothing, and is not lost over it.
#[tokio::test]
async fn records_that_would_take_the_reserve_are_refused_for_now() {
    let directory = tempfile::tempdir().unwrap();
    let options = AuditOptions {
        reserve_bytes: u64::MAX,
        ..AuditOptions::default()
    };
    let log = AuditLog::open_with(directory.path(), 1, options).unwrap();
    for n in 0..2 {
        let refused = log.append(record(n)).await;
        assert!(matches!(refused, Err(AuditError::Full { .. })));
    }
    assert!(log.failure().is_none());
    assert!(lines(&directory.path().join("audit-1.jsonl")).is_empty());
}

#[tokio::test]
async fn directory_that_vanishes_poisons_the_log_at_the_next_rotation() {
    let directory = tempfile::tempdir().unwrap();
    let options = AuditOptions {
        rotate_bytes: 1,
        ..AuditOptions::default()
    };
    let log = AuditLog::open_with(directory.path(), 1, options).unwrap();
    log.append(record(1)).await.unwrap();
    fs::remove_dir_all(directory.path()).unwrap();
    assert!(matches!(
        log.append(record(2)).await,
        Err(AuditError::Poisoned { .. })
    ));
    fs::create_dir(directory.path()).unwrap();
    assert!(
        matches!(
            log.append(record(3)).await,
            Err(AuditError::Poisoned { .. })
        ),
        "a failure is for ever"
    );
}

#[tokio::test]
async fn dropped_log_can_be_opened_again_at_once() {
    let directory = tempfile::tempdir().unwrap();
    for n in 1..=5 {
        let log = AuditLog::open(directory.path(), 1).unwrap();
        log.append(record(n)).await.unwrap();
    }
    assert_eq!(lines(&directory.path().join("audit-1.jsonl")).len(), 5);
}

#[tokio::test]
async fn file_of_a_closed_log_may_be_moved_away() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit-1.jsonl");
    let log = AuditLog::open(directory.path(), 1).unwrap();
    log.append(record(1)).await.unwrap();
    log.close().await;
    assert!(matches!(
        log.append(record(2)).await,
        Err(AuditError::Closed)
    ));
    assert_eq!(lines(&path).len(), 1);
    drop(log);
    fs::remove_file(&path).unwrap();
    AuditLog::open(directory.path(), 1).unwrap();
    assert!(lines(&path).is_empty());
}

#[tokio::test]
async fn call_that_is_given_up_keeps_no_other_out_of_a_full_queue() {
    let directory = tempfile::tempdir().unwrap();
    let options = AuditOptions {
        batch_bytes: 1,
        ..AuditOptions::default()
    };
    let log = AuditLog::open_with(directory.path(), 1, options).unwrap();
    for _ in 0..20 {
        // Polled once: its record is queued, and it has not come to wake the writer.
        tokio::select! {
            biased;
            _ = log.append(record(1)) => {}
            () = std::future::ready(()) => {}
        }
        let next = tokio::time::timeout(std::time::Duration::from_secs(60), log.append(record(2)));
        next.await.unwrap().unwrap();
    }
    assert_eq!(log.stats().records, 40);
}

#[test]
fn who_reads_while_files_are_rotated_finds_each_record_once() {
    const RECORDS: u64 = 200;
    let directory = tempfile::tempdir().unwrap();
    let log = AuditLog::open_with(directory.path(), 1, rotated_at(1)).unwrap();
    let search = crate::Search::new(directory.path());
    let write = || {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let all = async {
            for n in 0..RECORDS {
                log.append(record(n as u8)).await.unwrap();
            }
        };
        runtime.unwrap().block_on(all);
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(write);
        while !writer.is_finished() {
            let before = log.stats().records;
            let read = crate::LogText::read(directory.path(), 1, |leaves| {
                leaves.collect::<std::collections::HashSet<_>>()
            });
            let (text, different) = read.unwrap();
            let found = search.uses(&crate::Filter::default()).unwrap();
            assert_eq!(different.len(), text.lines);
            assert_eq!(text.unreadable, [""; 0]);
            for read in [text.lines as u64, found.coverage.records] {
                assert!((before..=log.stats().records + 1).contains(&read));
            }
        }
    });
}

#[tokio::test]
async fn g2_a_log_whose_full_files_were_all_deleted_is_remembered_from_its_active_one() {
    let directory = tempfile::tempdir().unwrap();
    let log = AuditLog::open_with(directory.path(), 1, rotated_at(1)).unwrap();
    for n in 0..3 {
        log.append(record(n)).await.unwrap();
    }
    let first = |from| Some(log.growth(from, 9).unwrap()?.before.size());
    assert_eq!([0, 1, 2, 3].map(first), [0, 1, 2, 3].map(Some));
    for file in log.full_files().unwrap() {
        file.remove().unwrap();
    }
    assert_eq!([0, 1, 2, 3].map(first), [2, 2, 2, 3].map(Some));
    assert_eq!(first(4), None);
}
