use super::*;
use std::io::Write;

fn lines(count: usize) -> Vec<u8> {
    let line = |n: usize| format!("{n:>999}\n").into_bytes();
    (0..count).flat_map(line).collect()
}

fn open(content: &[u8]) -> io::Result<Decompressor> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(content).unwrap();
    Decompressor::open(file)
}

fn read(content: &[u8]) -> io::Result<Vec<u8>> {
    let mut found = Vec::new();
    open(content)?.read_to_end(&mut found)?;
    Ok(found)
}

#[test]
fn any_bytes_are_read_as_they_were() {
    let frame = FRAME_BYTES as usize;
    let endless = vec![b'x'; 3 * MOST_FRAME_BYTES as usize];
    for text in [&b""[..], b"\n", &endless[..frame], &endless, &lines(200)] {
        assert!(read(&compress(text).unwrap()).unwrap() == text);
    }
}

#[test]
fn lines_are_read_from_any_place_in_any_order() {
    let text = lines(200);
    let mut file = open(&compress(&text[..]).unwrap()).unwrap();
    assert_eq!(file.frames.len(), 4);
    assert_eq!(file.seek(SeekFrom::End(0)).unwrap(), 200_000);
    for at in [199_990, 0, 66_000, 65_999, 131_500, 200_000, 7] {
        file.seek(SeekFrom::Start(at as u64)).unwrap();
        let mut found = Vec::new();
        (&mut file).take(2_000).read_to_end(&mut found).unwrap();
        assert!(found == text[at..text.len().min(at + 2_000)], "{at}");
    }
    assert!(file.seek(SeekFrom::Current(-3_000)).is_err());
}

#[test]
fn damage_in_a_frame_costs_its_lines_and_shows() {
    let text = lines(200);
    let whole = compress(&text[..]).unwrap();
    let second = open(&whole).unwrap().frames[1].clone();
    let mut without = text.clone();
    without[second.lines.start as usize..second.lines.end as usize - 1].fill(0);
    for at in second.stored {
        let mut damaged = whole.clone();
        damaged[at as usize] ^= 0xff;
        assert!(read(&damaged).unwrap() == without, "{at}");
    }
}

#[test]
fn a_file_that_is_cut_short_is_refused() {
    let whole = compress(&lines(70)[..]).unwrap();
    for length in 0..whole.len() {
        let refused = read(&whole[..length]).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::InvalidData, "{length}");
    }
}

#[test]
fn a_table_that_claims_too_much_is_refused() {
    let most = MOST_FRAME_BYTES as u32;
    let largest = vec![[0, most]; (MOST_FILE_BYTES / MOST_FRAME_BYTES) as usize];
    assert!(open(&table(&largest)).is_ok());
    for entries in [
        [&largest[..], &[[0, 1]]].concat(),
        vec![[0, most + 1]],
        vec![[1, 1]],
        vec![[0, 0]],
        vec![[0, 1]; MOST_FRAMES as usize + 1],
    ] {
        assert!(open(&table(&entries)).is_err());
    }
}
