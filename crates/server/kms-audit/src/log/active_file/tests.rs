use super::*;
use std::os::unix::fs::MetadataExt;

const TIME: Timestamp = Timestamp::from_millis(1_770_106_449_000);

fn line(n: u32) -> Vec<u8> {
    format!("{{\"eventTime\":\"{}\",\"n\":{n}}}\n", TIME.to_rfc3339()).into_bytes()
}

/// One line.
fn append(file: &mut ActiveFile, line: &[u8]) -> Result<(), AppendError> {
    append_at(file, line, TIME)
}

fn append_at(file: &mut ActiveFile, line: &[u8], time: Timestamp) -> Result<(), AppendError> {
    let leaf = kms_tlog::leaf(line.strip_suffix(b"\n").unwrap_or(line));
    file.append_durably(line, &[leaf], time)
}

/// Without indexes, which appear when they are ready, and trees.
fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory)
        .unwrap()
        .map(|e| e.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = entries.filter(|name| name.contains(".jsonl")).collect();
    names.sort();
    names
}

fn reopened(content: &[u8]) -> (tempfile::TempDir, ActiveFile) {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("audit-1.jsonl"), content).unwrap();
    let file = ActiveFile::open(directory.path(), 1, rotated_at(1 << 20)).unwrap();
    (directory, file)
}

#[test]
fn a_deleted_file_or_journal_is_a_fault() {
    for name in ["audit-1.jsonl", "audit-1.journal"] {
        let (directory, file) = reopened(&line(1));
        assert_eq!(file.check_linked(), None);
        fs::remove_file(directory.path().join(name)).unwrap();
        assert_eq!(file.check_linked(), Some(WriteFault::Missing), "{name}");
    }
}

#[test]
fn new_file_is_private_and_survives_reopening() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = ActiveFile::open(directory.path(), 1, rotated_at(1 << 20)).unwrap();
    assert_eq!(fs::metadata(file.path()).unwrap().mode() & 0o7777, 0o600);
    append(&mut file, &line(1)).unwrap();
    drop(file);
    let mut file = ActiveFile::open(directory.path(), 1, rotated_at(1 << 20)).unwrap();
    append(&mut file, &line(2)).unwrap();
    assert_eq!(fs::read(file.path()).unwrap(), [line(1), line(2)].concat());
    assert_eq!(names(directory.path()), ["audit-1.jsonl"]);
}

#[test]
fn torn_end_of_every_length_is_set_aside_and_the_rest_kept() {
    let whole = [line(1), line(2)].concat();
    let torn = line(3);
    for cut in 1..torn.len() {
        let (directory, mut file) = reopened(&[whole.as_slice(), &torn[..cut]].concat());
        let side = directory
            .path()
            .join(format!("audit-1.jsonl.{}.torn", whole.len()));
        assert_eq!(fs::read(&side).unwrap(), torn[..cut]);
        append(&mut file, &line(4)).unwrap();
        assert_eq!(
            fs::read(file.path()).unwrap(),
            [whole.clone(), line(4)].concat()
        );
    }
}

#[test]
fn whole_but_meaningless_lines_at_the_end_are_set_aside_too() {
    let tail = [
        vec![0; 5000],
        b"\n".to_vec(),
        b"{\"eventTime\":3}\n".to_vec(),
        vec![0; 512],
    ]
    .concat();
    let (directory, file) = reopened(&[line(1), tail.clone()].concat());
    assert_eq!(fs::read(file.path()).unwrap(), line(1));
    let side = directory
        .path()
        .join(format!("audit-1.jsonl.{}.torn", line(1).len()));
    assert_eq!(fs::read(side).unwrap(), tail);
}

#[test]
fn damage_before_a_whole_record_is_left_in_place() {
    let content = [line(1), b"damaged\n".to_vec(), line(2)].concat();
    let (directory, file) = reopened(&content);
    assert_eq!(fs::read(file.path()).unwrap(), content);
    assert_eq!(names(directory.path()), ["audit-1.jsonl"]);
    assert_eq!(Scan::of(content.as_slice()).unwrap().damaged_lines, 1);
}

#[test]
fn second_torn_end_at_one_offset_does_not_replace_the_first() {
    let (directory, file) = reopened(b"first");
    drop(file);
    fs::write(directory.path().join("audit-1.jsonl"), b"second").unwrap();
    ActiveFile::open(directory.path(), 1, rotated_at(1 << 20)).unwrap();
    assert_eq!(
        fs::read(directory.path().join("audit-1.jsonl.0.torn")).unwrap(),
        b"first"
    );
    assert_eq!(
        fs::read(directory.path().join("audit-1.jsonl.0-2.torn")).unwrap(),
        b"second"
    );
}

#[test]
fn full_files_are_renamed_after_their_first_record_and_never_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = ActiveFile::open(directory.path(), 7, rotated_at(1)).unwrap();
    for n in 0..3 {
        append(&mut file, &line(n)).unwrap();
    }
    let stamp = TIME.to_iso_basic();
    let expected = [
        format!("audit-7-{stamp}-2.jsonl"),
        format!("audit-7-{stamp}.jsonl"),
        "audit-7.jsonl".into(),
    ];
    assert_eq!(names(directory.path()), expected);
    assert_eq!(
        fs::read(directory.path().join(&expected[1])).unwrap(),
        line(0)
    );
    assert_eq!(
        fs::read(directory.path().join(&expected[0])).unwrap(),
        line(1)
    );
    assert_eq!(fs::read(file.path()).unwrap(), line(2));
}

/// Archives and other nodes know a file by its name, which they learn while it is still active.
#[test]
fn a_file_keeps_a_name_of_its_own_through_deletions_restarts_and_clock_changes() {
    const STEPS: u32 = 3;
    for case in 0..5_u32.pow(STEPS) {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let open = || ActiveFile::open(directory, 1, rotated_at(1)).unwrap();
        let listed = || full_files(directory, "audit-1").unwrap();
        let announced = |it: &ActiveFile| it.tail.open(directory, "audit-1").unwrap().unwrap().name;
        let delete = |paths: &[PathBuf]| paths.iter().for_each(|it| fs::remove_file(it).unwrap());
        let mut file = open();
        let mut time = TIME;
        let mut used = Vec::new();
        append(&mut file, &line(0)).unwrap();
        for step in (0..STEPS).map(|n| case / 5_u32.pow(n) % 5).chain([0]) {
            let name = announced(&file);
            let full = listed();
            match step {
                1 => delete(&full[..full.len().min(1)]),
                2 => {
                    if !full.is_empty() && case % 2 == 0 {
                        // As after an upgrade, or a crash during a rotation.
                        delete(&[directory.join("audit-1.last")]);
                        drop(file);
                        file = open();
                    }
                    delete(&full);
                    drop(file);
                    file = open();
                }
                3 => time = time.plus_millis(1000),
                4 => time = Timestamp::from_millis(time.as_millis() - 1000),
                _ => {}
            }
            assert_eq!(announced(&file), name, "case {case}");
            let line = format!("{{\"eventTime\":\"{}\"}}\n", time.to_rfc3339());
            append_at(&mut file, line.as_bytes(), time).unwrap();
            assert_eq!(listed().last(), Some(&directory.join(&name)), "case {case}");
            assert!(!used.contains(&name), "case {case}: {name} after {used:?}");
            used.push(name);
        }
    }
}

#[test]
fn reopened_file_remembers_its_first_time_for_rotation() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = ActiveFile::open(directory.path(), 1, rotated_at(1)).unwrap();
    append(&mut file, &line(1)).unwrap();
    drop(file);
    let mut file = ActiveFile::open(directory.path(), 1, rotated_at(1)).unwrap();
    append_at(&mut file, &line(2), TIME.plus_days(1)).unwrap();
    let rotated = format!("audit-1-{}.jsonl", TIME.to_iso_basic());
    assert_eq!(names(directory.path()), [rotated.as_str(), "audit-1.jsonl"]);
}

#[test]
fn second_opener_and_non_files_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let held = ActiveFile::open(directory.path(), 1, rotated_at(1)).unwrap();
    assert!(matches!(
        ActiveFile::open(directory.path(), 1, rotated_at(1)),
        Err(AuditError::InUse { .. })
    ));
    drop(held);
    fs::create_dir(directory.path().join("audit-2.jsonl")).unwrap();
    assert!(matches!(
        ActiveFile::open(directory.path(), 2, rotated_at(1)),
        Err(AuditError::NotAFile { .. })
    ));
    assert!(matches!(
        ActiveFile::open(&directory.path().join("none"), 1, rotated_at(1)),
        Err(AuditError::Open { .. })
    ));
}

/// Dropping a file is a crash: only the writer makes a checkpoint.
fn crashed_after(lines: &[Vec<u8>], rotate_bytes: u64) -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let mut file = ActiveFile::open(directory.path(), 1, rotated_at(rotate_bytes)).unwrap();
    lines
        .iter()
        .for_each(|line| append(&mut file, line).unwrap());
    (directory, file.path().to_owned())
}

/// What the file has after a start that finds `left` in it.
fn started_with(path: &Path, left: &[u8]) -> Vec<u8> {
    fs::write(path, left).unwrap();
    ActiveFile::open(path.parent().unwrap(), 1, rotated_at(1 << 30)).unwrap();
    fs::read(path).unwrap()
}

#[test]
fn g1_what_a_power_cut_takes_from_the_file_comes_back() {
    let lines = [line(1), line(2), line(3)];
    let all = lines.concat();
    for cut in (0..all.len()).step_by(17) {
        let mut with_a_hole = all.clone();
        with_a_hole[..cut].fill(0);
        for left in [&all[..cut], &with_a_hole] {
            let (directory, path) = crashed_after(&lines, 1 << 30);
            assert_eq!(started_with(&path, left), all);
            assert_eq!(names(directory.path()), ["audit-1.jsonl"]);
        }
    }
}

#[test]
fn g1_lines_after_a_full_journal_come_back_too() {
    let long = |n| [vec![b' '; JOURNAL_BYTES as usize / 2], line(n)].concat();
    // The second does not fit, and makes the file durable.
    let lines = [long(1), long(2), long(3), line(4)];
    let (_directory, path) = crashed_after(&lines, 1 << 30);
    assert!(started_with(&path, &lines[..2].concat()) == lines.concat());
}

#[test]
fn lines_of_a_full_file_do_not_come_back_into_the_next() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = ActiveFile::open(directory.path(), 1, rotated_at(1)).unwrap();
    append(&mut file, &line(1)).unwrap();
    file.rotate().unwrap();
    let path = file.path().to_owned();
    drop(file);
    assert_eq!(started_with(&path, b""), b"");
}

#[test]
fn a_file_that_was_changed_stays_and_the_journal_is_kept_beside_it_once() {
    let (directory, path) = crashed_after(&[line(1), line(2)], 1 << 30);
    for _ in 0..2 {
        assert_eq!(started_with(&path, &line(7)), line(7));
    }
    let side = "audit-1.jsonl.0.unplaced";
    assert_eq!(names(directory.path()), ["audit-1.jsonl", side]);
    let kept = fs::read(directory.path().join(side)).unwrap();
    assert_eq!(kept, [line(1), line(2)].concat());
}

#[test]
fn a_file_that_lacks_what_was_durable_gets_no_hole() {
    let (directory, mut file) = reopened(&line(1));
    append(&mut file, &line(2)).unwrap();
    let path = file.path().to_owned();
    drop(file);
    assert_eq!(started_with(&path, b""), b"");
    let side = format!("audit-1.jsonl.{}.unplaced", line(1).len());
    assert_eq!(fs::read(directory.path().join(side)).unwrap(), line(2));
}

#[test]
fn the_journal_of_another_log_does_not_fill_an_empty_file() {
    let (directory, path) = crashed_after(&[line(1)], 1 << 30);
    fs::write(path.with_extension("id"), "0123456789abcdef").unwrap();
    assert_eq!(started_with(&path, b""), b"");
    let kept = fs::read(directory.path().join("audit-1.jsonl.0.unplaced"));
    assert_eq!(kept.unwrap(), line(1));
}

/// An active file over a device that refuses every write, as a full disk does.
pub(crate) fn on_a_full_disk() -> ActiveFile {
    let path = PathBuf::from("/dev/full");
    let file = OpenOptions::new().append(true).open(&path).unwrap();
    let directory = PathBuf::from("/dev");
    let stem = "full".to_owned();
    let elsewhere = tempfile::tempdir().unwrap();
    ActiveFile {
        directory,
        stem,
        path,
        file,
        journal: Journal::open(tempfile::tempfile().unwrap(), "").unwrap().0,
        journal_path: PathBuf::new(),
        journal_inode: 0,
        length_bytes: 0,
        inode: 0,
        last_name: FullName::default(),
        tail: SharedTail::default(),
        watermark: Watermark::open(&elsewhere.path().join("full"), "", 0).unwrap(),
        id: String::new(),
        tree: SharedTree::default(),
        options: rotated_at(1 << 20),
    }
}

pub(crate) fn rotated_at(rotate_bytes: u64) -> AuditOptions {
    AuditOptions {
        rotate_bytes,
        ..AuditOptions::default()
    }
}
