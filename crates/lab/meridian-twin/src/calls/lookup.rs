//! Records from the event history, which every account has [CT:LookupEvents].
//!
//! A quarter of its quota is 25 records a second, fewer than a busy account makes. So the time is
//! cut into slices, and each gets its share of the pages: a job that runs at night is seen as well.

use kms_failover::{json::Lenient, traffic::Traffic};
use kms_os::{error::explain, system::now};
use kms_types::{Region, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{fs, path::Path};

use super::tally::{ContextValues, Tally};
use crate::{
    Error,
    aws::{action::Action, reader::Reader},
    twin_file,
};
use kms_failover::record::{EVENT_SOURCE, Record};

const MOST_SLICES: u64 = 24;
const LEAST_SLICE_S: u64 = 3_600;

/// What is to be looked up.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lookup {
    pub(crate) span_s: u64,
    /// In each Region.
    pub(crate) most_pages: u64,
}

/// How far a lookup has come. It has no record as it came, with its encryption context.
#[derive(Serialize, Deserialize)]
struct Checkpoint {
    /// With the time at which the account was read.
    asked: (Lookup, ContextValues, Timestamp),
    remaining: Vec<Slice>,
    traffic: Traffic,
}

/// Both ends belong to it.
#[derive(Serialize, Deserialize)]
struct Slice {
    region: Region,
    first_s: u64,
    last_s: u64,
    most_pages: u64,
}

impl Lookup {
    /// Keeps its checkpoint at `path`.
    pub(crate) async fn run(
        self,
        aws: &Reader,
        tally: &mut Tally<'_>,
        path: &Path,
    ) -> Result<(), Error> {
        let asked = (self, tally.values, tally.account.read_at);
        let earlier = twin_file::load::<Checkpoint>(path)
            .ok()
            .filter(|earlier| earlier.asked == asked);
        let regions = tally
            .account
            .regions
            .iter()
            .filter(|(_, regional)| regional.is_usable());
        let region_count = regions.clone().count() as u64;
        let mut checkpoint = earlier.unwrap_or_else(|| Checkpoint {
            asked,
            remaining: regions
                .flat_map(|(region, _)| self.slices(region))
                .collect(),
            traffic: Traffic::default(),
        });
        tally.resume(checkpoint.traffic.clone())?;
        tally.traffic.sources.total = region_count;
        let mut failure = None;
        while let Some(slice) = checkpoint.remaining.pop() {
            kms_os::say_err!(
                "{}: reading the event history; {} time ranges remaining",
                slice.region,
                checkpoint.remaining.len()
            );
            match slice.read(aws, tally).await {
                Err(error) if error.is_of_one_service() => {
                    let name = format!("the event history of {}", slice.region);
                    tally.traffic.sources.skip(name, explain(&error));
                    checkpoint
                        .remaining
                        .retain(|other| other.region != slice.region);
                    failure = Some(error);
                }
                result => result?,
            }
            checkpoint.traffic = tally.traffic.clone();
            twin_file::save(path, &checkpoint)?;
        }
        fs::remove_file(path).map_err(Error::file(path))?;
        failure.filter(|_| tally.is_empty()).map_or(Ok(()), Err)
    }

    fn slices(self, region: &Region) -> impl Iterator<Item = Slice> {
        let count = (self.span_s / LEAST_SLICE_S)
            .min(self.most_pages)
            .clamp(1, MOST_SLICES);
        let start_s = now().as_secs().saturating_sub(self.span_s);
        (0..count).map(move |index| Slice {
            region: region.clone(),
            first_s: start_s + self.span_s * index / count + 1,
            last_s: start_s + self.span_s * (index + 1) / count,
            most_pages: self.most_pages / count,
        })
    }
}

impl Slice {
    async fn read(&self, aws: &Reader, tally: &mut Tally<'_>) -> Result<(), Error> {
        let mut input = json!({
            "LookupAttributes": [{ "AttributeKey": "EventSource", "AttributeValue": EVENT_SOURCE }],
            "StartTime": self.first_s,
            "EndTime": self.last_s,
            "MaxResults": 50,
        });
        for _ in 0..self.most_pages {
            let page = aws
                .ask(Action::LookupEvents, &self.region, input.clone())
                .await?;
            for event in page.at("Events").items() {
                match serde_json::from_str(event.text("CloudTrailEvent")) {
                    Ok(record) => tally.add(&Record::new(record))?,
                    Err(_) => tally.add_not_understood(
                        "the event is not valid JSON",
                        Some(self.region.clone()),
                        1,
                    ),
                }
            }
            match page.optional("NextToken") {
                Some(token) => input.set("NextToken", token),
                None => return Ok(()),
            }
        }
        tally.traffic.is_sample = true;
        Ok(())
    }
}
