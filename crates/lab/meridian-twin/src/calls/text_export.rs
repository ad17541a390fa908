//! Finds the records in the AWS CLI's `--output text` of `lookup-events` and `filter-log-events`.

use serde_json::json;
use std::io::{self, BufRead};

use super::{json_export, sink::Sink};

pub(super) fn is_text_output(head: &[u8]) -> bool {
    // A pagination token may come first.
    head.split(|byte| *byte == b'\n')
        .take(2)
        .any(|line| line.starts_with(b"EVENTS\t"))
}

pub(super) fn read(text: impl BufRead, sink: &mut Sink<'_, '_>) -> io::Result<()> {
    for line in text.lines() {
        let line = line?;
        let mut cells = line.trim().split('\t');
        match cells.next().unwrap_or_default() {
            "EVENTS" => {
                let record = cells.find(|cell| cell.starts_with('{'));
                json_export::add_object(json!({ "message": record }), sink);
            }
            "" | "RESOURCES" | "SEARCHEDLOGSTREAMS" => {}
            // With `--no-paginate`, the token is on a line of its own without a label.
            label if label == "NEXTTOKEN" || cells.clone().next().is_none() => {
                sink.tally.traffic.is_sample = true;
            }
            _ => sink.add_unrecognized(),
        }
    }
    Ok(())
}
