use kms_types::Timestamp;

use super::*;
use crate::{Retention, search::newest_s, store::disk::private};

const DAY: Timestamp = Timestamp::from_millis(1_766_000_000_000);

/// One record for each of some days, 1,000 bytes long.
fn files(directory: &Path, days: u64) -> Vec<FullFile> {
    for day in 0..days {
        let time = DAY.plus_days(day);
        let path = directory.join(format!("audit-7-{}.jsonl", time.to_iso_basic()));
        let line = format!(
            r#"{{"eventTime":"{}","eventID":"{day}"}}"#,
            time.to_rfc3339()
        );
        fs::write(path, format!("{line:999}\n")).unwrap();
    }
    FullFile::all(directory, "audit-7", 0).unwrap()
}

#[test]
fn the_oldest_files_go_by_size_and_by_age() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("audit-70-1.jsonl"), "").unwrap();
    fs::write(directory.path().join("audit-7.jsonl"), "").unwrap();
    let all = files(directory.path(), 6);
    assert_eq!(all.len(), 6);
    let now = DAY.plus_days(5);
    for (most_bytes, days, gone) in [
        (None, None, 0),
        (Some(6_000), None, 0),
        (Some(5_999), None, 1),
        (Some(1_000), None, 5),
        (Some(0), None, 6),
        (None, Some(5), 0),
        (None, Some(4), 1),
        (None, Some(0), 5),
        (Some(3_000), Some(4), 3),
        (Some(5_000), Some(2), 3),
    ] {
        let retention = Retention { most_bytes, days };
        let outdated = retention.outdated(all.clone(), now);
        assert_eq!(outdated, all[..gone], "{retention:?}");
        // Made to find the newest record, and counted from then on.
        for file in &all {
            let _ = fs::remove_file(file.path.with_extension(INDEX));
        }
    }
    assert_eq!(Retention::default().outdated(Vec::new(), now), []);
}

fn text(file: &FullFile) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    open(&file.path)?.read_to_end(&mut text)?;
    Ok(text)
}

/// A compressed file, and its lines.
fn compressed(directory: &Path) -> (FullFile, Vec<u8>) {
    let file = files(directory, 1).remove(0);
    let lines = text(&file).unwrap();
    file.replace_plain().unwrap();
    (file, lines)
}

#[test]
fn a_compressed_file_is_the_same_file_until_it_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let (file, lines) = compressed(directory.path());
    file.compress().unwrap();
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    assert_eq!(file.stored().unwrap().0, format!("{}.zst", file.name()));
    assert_eq!(text(&file).unwrap(), lines);
    let all = FullFile::all(directory.path(), "audit-7", 0).unwrap();
    assert_eq!(all, std::slice::from_ref(&file));
    assert_eq!(newest_s(&file.path, 0).unwrap(), 1_766_000_000);
    let (read, ()) = crate::LogText::read(directory.path(), 7, |_| ()).unwrap();
    assert_eq!(
        (read.lines, read.last),
        (1, Some(kms_tlog::leaf(&lines[..999])))
    );
    file.remove().unwrap();
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn retention_counts_what_lies_on_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let (file, _) = compressed(directory.path());
    let retention = Retention {
        most_bytes: Some(500),
        days: None,
    };
    let outdated = || retention.outdated(vec![file.clone()], DAY).len();
    assert_eq!(outdated(), 0);
    fs::write(file.path.with_extension(TREE), [0; 500]).unwrap();
    assert_eq!(outdated(), 1);
}

#[test]
fn what_a_crash_has_left_is_finished() {
    let directory = tempfile::tempdir().unwrap();
    let (file, lines) = compressed(directory.path());
    fs::write(&file.path, &lines).unwrap();
    let all = FullFile::all(directory.path(), "audit-7", 0).unwrap();
    assert_eq!(all.len(), 1);
    file.replace_plain().unwrap();
    assert!(!file.path.exists());

    fs::write(&file.path, &lines).unwrap();
    fs::remove_file(file.path.with_extension(COMPRESSED)).unwrap();
    fs::write(file.path.with_extension(UNFINISHED), [1; 9_000]).unwrap();
    file.replace_plain().unwrap();
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    assert_eq!(text(&file).unwrap(), lines);
}

#[test]
fn a_file_that_is_half_unpacked_replaces_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (file, lines) = compressed(directory.path());
    fs::write(&file.path, &lines[..500]).unwrap();
    let refused = file.replace_plain().unwrap_err().to_string();
    assert!(refused.contains("contain different records"), "{refused}");
    assert!(file.path.exists());
    let (read, ()) = crate::LogText::read(directory.path(), 7, |_| ()).unwrap();
    assert_eq!((read.lines, read.unreadable), (1, vec![refused]));
    assert_eq!(text(&file).unwrap(), lines);
    assert!(file.stored().unwrap().0.ends_with(COMPRESSED));
}

#[test]
fn a_file_without_its_table_says_what_to_do_and_is_not_taken_for_old() {
    let directory = tempfile::tempdir().unwrap();
    let (file, lines) = compressed(directory.path());
    let (_, stored) = file.stored().unwrap();
    let path = file.path.with_extension(COMPRESSED);
    let cut = private().open(path).unwrap();
    cut.set_len(stored.metadata().unwrap().len() - 1).unwrap();
    let refused = text(&file).unwrap_err().to_string();
    assert!(refused.contains("zstdcat"), "{refused}");
    for (most_bytes, gone) in [(None, 0), (Some(0), 1)] {
        let days = Some(1);
        let outdated =
            Retention { most_bytes, days }.outdated(vec![file.clone()], DAY.plus_days(9));
        assert_eq!(outdated.len(), gone);
    }
    let (read, ()) = crate::LogText::read(directory.path(), 7, |_| ()).unwrap();
    assert_eq!((read.lines, read.unreadable), (0, vec![refused]));

    fs::write(&file.path, &lines).unwrap();
    assert!(file.replace_plain().is_err());
    assert_eq!(text(&file).unwrap(), lines);
    assert_eq!(file.stored().unwrap().0, file.name());
}

#[test]
fn without_room_a_file_stays_as_it_is_and_gets_no_index() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = files(directory.path(), 1).remove(0);
    file.reserve_bytes = u64::MAX;
    assert_eq!(newest_s(&file.path, u64::MAX).unwrap(), 1_766_000_000);
    let refused = file.replace_plain().unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::StorageFull);
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    assert_eq!(file.stored().unwrap().0, file.name());
}

#[test]
fn only_what_a_node_has_closed_is_compressed() {
    let directory = tempfile::tempdir().unwrap();
    let file = files(directory.path(), 1).remove(0);
    file.compress().unwrap();
    assert!(file.path.exists());
    fs::write(file.path.with_extension(TREE), "").unwrap();
    file.compress().unwrap();
    assert!(!file.path.exists());
}
