//! Files of records, read as streams: a trail's `{"Records": [...]}`, the `{"Events": [...]}` of
//! `aws cloudtrail lookup-events`, or the result of a query; each may be packed by gzip.

use flate2::bufread::MultiGzDecoder;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::{
    cell::Cell,
    collections::BTreeSet,
    fmt,
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::{Path, PathBuf},
};
use walkdir::WalkDir;

use super::{athena, record::Record, tally::Tally};
use crate::Error;

const GZIP: [u8; 2] = [0x1f, 0x8b];
const ENDINGS: [&str; 4] = [".json", ".json.gz", ".csv", ".csv.gz"];
/// CloudTrail's own limit is 1 MB.
const MOST_RECORD_BYTES: usize = 4 << 20;

/// Counts the records of these files, and of all files below these folders.
pub(crate) fn read(paths: &[PathBuf], tally: &mut Tally<'_>) -> Result<(), Error> {
    // A set, so that what is named twice counts once.
    let mut files = BTreeSet::new();
    for path in paths {
        for entry in WalkDir::new(path).follow_links(true) {
            let entry = entry.map_err(|error| Error::file(path)(error.into()))?;
            if !entry.file_type().is_dir() && (entry.depth() == 0 || has_records(entry.path())) {
                files.insert(entry.into_path());
            }
        }
    }
    for path in files {
        let file = File::open(&path).map_err(Error::file(&path))?;
        read_stream(file, tally).map_err(|source| Error::NoRecords { path, source })??;
    }
    Ok(())
}

fn has_records(path: &Path) -> bool {
    let name = path.to_string_lossy();
    ENDINGS.iter().any(|ending| name.ends_with(ending)) && !name.contains("CloudTrail-Digest")
}

/// The outer error is the stream's, the inner one the tally's.
pub(super) fn read_stream(
    stream: impl Read,
    tally: &mut Tally<'_>,
) -> io::Result<Result<(), Error>> {
    let mut stream = BufReader::new(stream);
    let inner: Box<dyn Read> = match stream.fill_buf()?.starts_with(&GZIP) {
        true => Box::new(MultiGzDecoder::new(stream)),
        false => Box::new(stream),
    };
    let record_bytes = &Cell::new(0);
    let mut text = BufReader::with_capacity(
        1 << 16,
        Bounded {
            inner,
            record_bytes,
        },
    );
    if !text.fill_buf()?.trim_ascii_start().starts_with(b"{") {
        return athena::read(text, tally, || record_bytes.set(0));
    }
    let mut records = Records {
        tally,
        record_bytes,
        counted: Ok(()),
    };
    let mut json = serde_json::Deserializer::from_reader(text);
    match json.deserialize_map(&mut records).and_then(|()| json.end()) {
        Err(error) if records.counted.is_ok() => Err(error.into()),
        _ => Ok(records.counted),
    }
}

/// Fails once too much was read for one record: a small file may unpack to any size.
struct Bounded<'a, R> {
    inner: R,
    record_bytes: &'a Cell<usize>,
}

impl<R: Read> Read for Bounded<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.record_bytes.get() > MOST_RECORD_BYTES {
            return Err(io::Error::other("a record is longer than 4 MiB"));
        }
        let length = self.inner.read(buffer)?;
        self.record_bytes.update(|bytes| bytes + length);
        Ok(length)
    }
}

/// Hands each record to the tally as soon as it is parsed.
struct Records<'a, 't> {
    tally: &'a mut Tally<'t>,
    record_bytes: &'a Cell<usize>,
    counted: Result<(), Error>,
}

impl<'de> DeserializeSeed<'de> for &mut Records<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, list: D) -> Result<(), D::Error> {
        list.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for &mut Records<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of records")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let mut found = Err(de::Error::missing_field("Records"));
        while let Some(name) = members.next_key::<String>()? {
            if name == "Records" || name == "Events" {
                members.next_value_seed(&mut *self)?;
                found = Ok(());
            } else {
                members.next_value::<IgnoredAny>()?;
            }
        }
        found
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut records: A) -> Result<(), A::Error> {
        while let Some(mut record) = records.next_element::<Record>()? {
            if let Some(text) = &record.wrapped {
                record = serde_json::from_str(text).map_err(de::Error::custom)?;
            }
            self.record_bytes.set(0);
            self.counted = self.tally.add(&record);
            self.counted.as_ref().map_err(de::Error::custom)?;
        }
        Ok(())
    }
}
