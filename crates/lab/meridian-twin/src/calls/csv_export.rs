//! Finds the records in a table: the result of our query, rows of a CloudTrail table, or a column
//! of whole records.

use csv::{ByteRecord, ReaderBuilder};
use kms_failover::json::Lenient;
use kms_os::file::EncodingError;
use serde_json::Value;
use std::io::{self, Read};

use super::{
    athena,
    json_export::{self, PAYLOADS, WHOLE_RECORDS},
    sink::Sink,
};
use kms_failover::record::sql_value;

const DELIMITERS: &[u8] = b",;\t|";
/// Without the parameters, a caller that names the lost Region's ARN would seem to survive.
const RECORD_COLUMNS: [&str; 3] = ["eventname", "useridentity", "requestparameters"];

/// The delimiter and the header of a table.
pub(super) struct Layout {
    delimiter: u8,
    /// The number of rows above the header, such as a title.
    leading_rows: usize,
    columns: Vec<String>,
    is_grouped: bool,
}

impl Layout {
    /// Looks for a known header in the first bytes of a file.
    pub(super) fn detect(head: &[u8]) -> io::Result<Self> {
        let grouped_columns = athena::columns();
        let mut reason = "its format is not recognized; export the records as JSON".to_owned();
        for &delimiter in DELIMITERS {
            for (leading_rows, row) in rows(head, delimiter).enumerate() {
                let columns = column_names(&row?);
                let has = |name: &str| columns.iter().any(|column| column == name);
                let missing = grouped_columns.iter().find(|name| !has(name));
                let is_grouped = missing.is_none();
                if is_grouped
                    || RECORD_COLUMNS.into_iter().all(has)
                    || WHOLE_RECORDS.into_iter().chain(PAYLOADS).any(has)
                {
                    return Ok(Self {
                        delimiter,
                        leading_rows,
                        columns,
                        is_grouped,
                    });
                }
                if let Some(name) = missing.filter(|_| has("key_arns")) {
                    reason = format!("it lacks the query's column `{name}`");
                } else if has("event_name") {
                    reason =
                        "the CloudTrail console's CSV has no roles and no request parameters; \
                              choose \"Download as JSON\" instead"
                            .to_owned();
                } else if has("eventname") {
                    reason = "it lacks the column `useridentity` or `requestparameters`; export \
                              all columns"
                        .to_owned();
                }
            }
        }
        Err(io::Error::other(reason))
    }

    pub(super) fn read(&self, text: impl Read, sink: &mut Sink<'_, '_>) -> io::Result<()> {
        let named_columns = self
            .columns
            .iter()
            .rposition(|name| !name.is_empty())
            .map_or(0, |last| last + 1);
        for row in rows(text, self.delimiter).skip(self.leading_rows) {
            let row = row?;
            if row.iter().any(|cell| str::from_utf8(cell).is_err()) {
                return Err(EncodingError.into());
            }
            // Concatenated files repeat the header.
            if cells(&row).all(|cell| cell.is_empty()) || column_names(&row) == self.columns {
                continue;
            }
            if row.len() < named_columns
                || cells(&row)
                    .skip(self.columns.len())
                    .any(|cell| !cell.is_empty())
            {
                sink.add_unrecognized();
                continue;
            }
            let fields = self.columns.iter().zip(cells(&row));
            self.add(
                fields
                    .filter(|(_, cell)| !sql_value::is_null(cell))
                    .collect(),
                sink,
            );
        }
        Ok(())
    }

    fn add(&self, row: Value, sink: &mut Sink<'_, '_>) {
        match (self.is_grouped, athena::count(&row)) {
            (false, _) => json_export::add_object(row, sink),
            (true, Some(count)) => sink.add_group(athena::record(&row), count, row.at("last_time")),
            (true, None) => sink.add_unrecognized(),
        }
    }
}

/// Reads the `ResultSet` of `aws athena get-query-results`, whose first row is the header.
pub(super) fn read_result_set(result_set: &Value, sink: &mut Sink<'_, '_>) -> io::Result<()> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in result_set.field("Rows").items() {
        let cells = row.field("Data").items().iter();
        writer
            .write_record(cells.map(|cell| cell.field_text("VarCharValue").unwrap_or_default()))?;
    }
    writer.flush()?;
    let table = writer.get_ref().as_slice();
    Layout::detect(table)?.read(table, sink)
}

fn rows(text: impl Read, delimiter: u8) -> impl Iterator<Item = csv::Result<ByteRecord>> {
    ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .from_reader(text)
        .into_byte_records()
}

fn cells(row: &ByteRecord) -> impl Iterator<Item = String> {
    row.iter()
        .map(|cell| String::from_utf8_lossy(cell).trim().to_owned())
}

fn column_names(row: &ByteRecord) -> Vec<String> {
    cells(row)
        .map(|name| {
            name.trim_matches(['\u{feff}', '"'])
                .to_lowercase()
                .replace(' ', "_")
        })
        .collect()
}
