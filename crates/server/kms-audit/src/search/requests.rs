//! Groups the successful requests of a period, so that `status --if-lost` can replay them.

use kms_failover::{
    grouping::{Grouper, RequestGroups},
    tested::Tested,
};
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};

use super::{Coverage, Filter, Segment, query::MOST_RECORD_BYTES};

/// About 8,000 kinds of request. The answer must fit into one message.
const MAX_GROUP_BYTES: usize = 3 << 20;

/// The requests of one log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    /// One request of each kind, with the number of its kind.
    pub groups: RequestGroups,
    /// What was looked at.
    pub coverage: Coverage,
}

/// The terms of `filter` are only looked up in the index, which may let other records through.
pub(super) fn grouped(
    segments: &[Segment],
    filter: &Filter,
    tested: &Tested,
) -> io::Result<Requests> {
    let mut grouper = Grouper::new(tested, MAX_GROUP_BYTES);
    let mut coverage = Coverage::of(segments);
    let mut line = Vec::new();
    for segment in segments
        .iter()
        .filter(|segment| filter.may_meet(&segment.head))
    {
        let Some((index, file)) = segment.open()? else {
            continue;
        };
        let places = index.places()?;
        let mut reader = BufReader::with_capacity(1 << 16, file);
        let mut offset = None;
        for number in filter.candidates(&index)? {
            let place = places.get(number as usize);
            let Some(place) = place.filter(|place| filter.is_in_time(place.time_s)) else {
                continue;
            };
            // A seek empties the buffer, and most records follow the one before.
            if offset != Some(place.offset) {
                reader.seek(SeekFrom::Start(place.offset))?;
            }
            line.clear();
            reader
                .by_ref()
                .take(MOST_RECORD_BYTES)
                .read_until(b'\n', &mut line)?;
            offset = Some(place.offset + line.len() as u64);
            if !grouper.add_line(&line) {
                coverage.add_damaged_line(place.time_s);
            }
        }
    }
    Ok(Requests {
        groups: grouper.finish(),
        coverage,
    })
}
