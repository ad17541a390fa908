//! Finds the records in a stream of JSON values, in whatever lists and envelopes they were saved.

use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::read::GzDecoder;
use kms_failover::json::Lenient;
use kms_os::file::BOM;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::{
    fmt,
    io::{self, BufRead, BufReader, Read},
};

use super::{csv_export, sink::Sink};

/// Members that list entries: of trails, LookupEvents, CloudWatch Logs and SQS. They may be of any
/// size.
const LISTS: [&str; 4] = ["records", "events", "logevents", "messages"];
/// Members that list rows, each a list of cells: of Logs Insights and CloudTrail Lake.
const TABLES: [&str; 2] = ["results", "queryresultrows"];
/// Members that hold a whole record, possibly beside copies of some of its fields.
pub(super) const WHOLE_RECORDS: [&str; 4] = ["cloudtrailevent", "@message", "eventjson", "_raw"];
/// Members that hold the payload: of EventBridge, CloudWatch Logs, SNS, SQS, Lambda and Kinesis.
pub(super) const PAYLOADS: [&str; 7] = [
    "detail", "sns", "message", "body", "awslogs", "kinesis", "data",
];
const MAX_ENVELOPES: usize = 8;
/// How gzip begins in base64.
const COMPRESSED: &str = "H4sI";
const MAX_COMPRESSED_PAYLOAD_BYTES: u64 = 16 << 20;

/// Returns whether a file begins with JSON, or with a log line that has a time before its JSON.
pub(super) fn is_json(head: &[u8]) -> bool {
    match head.trim_ascii_start() {
        [b'{' | b'[', ..] | [b'"', b'{', ..] => true,
        [b'0'..=b'9', rest @ ..] => rest.iter().find(|byte| b"{\n".contains(byte)) == Some(&b'{'),
        _ => false,
    }
}

/// Continues after a syntax error at the next line that starts an object, and then returns the
/// first such error.
pub(super) fn read(mut text: impl BufRead, sink: &mut Sink<'_, '_>) -> io::Result<()> {
    let mut result = Ok(());
    let is_separator = |byte: u8| byte.is_ascii_whitespace() || byte == b',' || BOM.contains(&byte);
    let mut number = 0u64;
    while let Some(first) = skip_while(&mut text, is_separator)? {
        number += 1;
        // Exports of CloudWatch Logs put the time before each message.
        if first.is_ascii_digit()
            && skip_while(&mut text, |byte| !b"{\n".contains(&byte))? != Some(b'{')
        {
            sink.add_unrecognized();
            continue;
        }
        let parsed =
            Entry::new(sink).deserialize(&mut serde_json::Deserializer::from_reader(&mut text));
        match parsed {
            Ok(()) => {}
            Err(error) if error.is_io() => return Err(error.into()),
            Err(error) => {
                let reason = format!("its JSON value number {number} is damaged: {error}");
                result = result.and(Err(io::Error::other(reason)));
                while text.skip_until(b'\n')? > 0 && !text.fill_buf()?.starts_with(b"{") {}
            }
        }
    }
    result
}

/// Adds the records in an object that has already been parsed.
pub(super) fn add_object(object: Value, sink: &mut Sink<'_, '_>) {
    Entry::new(sink).add_object(object);
}

/// Returns the next byte without consuming it, or `None` at the end.
fn skip_while(text: &mut impl BufRead, skip: impl Fn(u8) -> bool) -> io::Result<Option<u8>> {
    loop {
        match text.fill_buf()?.first().copied() {
            Some(byte) if skip(byte) => text.consume(1),
            next => return Ok(next),
        }
    }
}

/// Visits one JSON value, and hands each record in it to the sink as soon as it is parsed.
struct Entry<'s, 'a, 't> {
    sink: &'s mut Sink<'a, 't>,
    envelopes: usize,
    is_table: bool,
}

impl<'s, 'a, 't> Entry<'s, 'a, 't> {
    fn new(sink: &'s mut Sink<'a, 't>) -> Self {
        Self {
            sink,
            envelopes: 0,
            is_table: false,
        }
    }

    fn child(&mut self) -> Entry<'_, 'a, 't> {
        Entry {
            sink: self.sink,
            envelopes: self.envelopes,
            is_table: false,
        }
    }

    fn add_object(&mut self, object: Value) {
        let first_of = |names: &[&str]| {
            names
                .iter()
                .map(|name| object.field(name))
                .find(|value| !value.is_null())
        };
        if let Some(record) = first_of(&WHOLE_RECORDS) {
            self.open_envelope(record);
        } else if first_of(&["digestStartTime", "insightDetails"]).is_some() {
            self.sink
                .leave_aside("CloudTrail digests and Insights events");
        } else if first_of(&["eventName", "eventSource"]).is_some() && !is_lambda_trigger(&object) {
            self.sink.add(object);
        } else if let Some(result_set) = first_of(&["ResultSet"]) {
            self.sink.tally.traffic.is_sample |= object.field_text("NextToken").is_some();
            if csv_export::read_result_set(result_set, self.sink).is_err() {
                self.sink.add_unrecognized();
            }
        } else if let Some(payload) = first_of(&PAYLOADS) {
            self.open_envelope(payload);
        } else {
            self.sink.add_unrecognized();
        }
    }

    fn open_envelope<'de>(&mut self, content: impl Deserializer<'de>) {
        let mut inner = self.child();
        inner.envelopes += 1;
        if inner.envelopes > MAX_ENVELOPES || inner.deserialize(content).is_err() {
            self.sink.add_unrecognized();
        }
    }

    fn add_text(&mut self, text: &str) {
        if text.starts_with("CWL CONTROL MESSAGE") {
            return self.sink.leave_aside("control messages of CloudWatch Logs");
        }
        match parse_payload(text) {
            Some(content) => self.open_envelope(&content),
            None => self.sink.add_unrecognized(),
        }
    }
}

/// The events that Lambda receives have an `eventName` too, and a source such as `aws:kinesis`.
fn is_lambda_trigger(object: &Value) -> bool {
    object
        .field_text("eventSource")
        .is_some_and(|source| source.starts_with("aws:"))
}

/// Returns `true` if a response has more pages, or its query did not finish or reached its limit.
fn is_partial(response: &Value, records: u64) -> bool {
    let status = response
        .field_text("status")
        .or(response.field_text("QueryStatus"));
    let matched = response.field("statistics").field("recordsMatched");
    response.field_text("NextToken").is_some()
        || status.is_some_and(|status| {
            !matches!(status.to_lowercase().as_str(), "complete" | "finished")
        })
        || matched.as_f64().is_some_and(|count| count > records as f64)
}

fn parse_payload(text: &str) -> Option<Value> {
    if !text.starts_with(COMPRESSED) {
        return serde_json::from_str(text).ok();
    }
    let compressed = STANDARD.decode(text).ok()?;
    let json = GzDecoder::new(compressed.as_slice()).take(MAX_COMPRESSED_PAYLOAD_BYTES);
    serde_json::from_reader(BufReader::new(json)).ok()
}

/// Joins cells of the form `{"field": NAME, "value": VALUE}` or `{NAME: VALUE}` into one object.
fn join_cells(row: &Value) -> Value {
    let mut object = Value::Object(Map::new());
    for cell in row.items() {
        match cell.field_text("field") {
            Some(name) => object.set(name, cell.field("value").clone()),
            None => cell
                .members()
                .for_each(|(name, value)| object.set(name, value.clone())),
        }
    }
    object
}

impl<'de> DeserializeSeed<'de> for Entry<'_, '_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        value.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Entry<'_, '_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record or a list of records")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        let mut object = Value::Object(Map::new());
        let mut has_list = false;
        let records_before = self.sink.tally.records;
        while let Some(name) = members.next_key::<String>()? {
            let is_among =
                |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(&name));
            let is_table = is_among(&TABLES);
            if is_table || is_among(&LISTS) {
                members.next_value_seed(Entry {
                    is_table,
                    ..self.child()
                })?;
                has_list = true;
            } else {
                object.set(&name, members.next_value::<Value>()?);
            }
        }
        let records = self.sink.tally.records.saturating_sub(records_before);
        match has_list {
            true => self.sink.tally.traffic.is_sample |= is_partial(&object, records),
            false => self.add_object(object),
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut entries: A) -> Result<(), A::Error> {
        if self.is_table {
            while let Some(row) = entries.next_element::<Value>()? {
                self.add_object(join_cells(&row));
            }
        } else {
            while entries.next_element_seed(self.child())?.is_some() {}
        }
        Ok(())
    }

    fn visit_str<E>(mut self, text: &str) -> Result<(), E> {
        self.add_text(text);
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.sink.add_unrecognized();
        Ok(())
    }
}
