//! Counts records: each kind of call once with its number, and the requests of every second.

use kms_client::sweep::Progress;
use kms_failover::{
    account::Account,
    traffic::{Call, Pool, Traffic, increase},
};
use kms_os::system::OsEntropy;
use kms_types::{Entropy, Region, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::{collections::HashMap, hash::BuildHasher};

use crate::Error;
use kms_failover::{
    record::{NoCall, OTHER_ACCOUNTS, Record, parse_time},
    tested::Tested,
};

/// Of the different calls as JSON: some 200,000, which take five times as much in memory.
const MOST_CALL_BYTES: usize = 96 << 20;
/// Of all Regions and pools together, at 14 KB each.
const MOST_HOURS: usize = 20_000;
/// About 140 MB. Duplicates of later events count twice.
const MAX_EVENT_IDS: usize = 7_000_000;
const HOUR_S: u64 = 3_600;
const OTHER_REGIONS: &str = "records of Regions that were not read";

/// What becomes of the values of encryption contexts, which name customers and objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ContextValues {
    Hashed,
    Kept,
}

pub(crate) struct Tally<'a> {
    pub(super) account: &'a Account,
    pub(super) values: ContextValues,
    pub(super) traffic: Traffic,
    tested: Tested,
    /// Never written down, so that nobody can try values against their hashes.
    salt: [u8; 32],
    /// Where the call of each class is in the traffic, by the digest of the class.
    positions: HashMap<[u8; 32], usize>,
    call_bytes: usize,
    /// Where the call of each event is in the traffic, by a keyed hash of the event's id.
    events: HashMap<u64, usize>,
    seconds: HashMap<(Region, Pool, u64), Vec<u32>>,
    pub(super) records: u64,
    progress: Progress,
}

impl<'a> Tally<'a> {
    pub(crate) fn new(account: &'a Account, values: ContextValues) -> Self {
        Self {
            account,
            values,
            traffic: Traffic::default(),
            tested: Tested::by(account),
            salt: (&mut OsEntropy as &mut dyn Entropy).array(),
            positions: HashMap::new(),
            call_bytes: 0,
            events: HashMap::new(),
            seconds: HashMap::new(),
            records: 0,
            progress: Progress::start(),
        }
    }

    /// Goes on from what was counted before.
    pub(super) fn resume(&mut self, mut traffic: Traffic) -> Result<(), Error> {
        let calls = std::mem::take(&mut traffic.calls);
        self.traffic = traffic;
        calls
            .into_iter()
            .try_for_each(|(call, count)| self.count(call, count).map(drop))
    }

    pub(super) fn add(&mut self, record: &Record) -> Result<(), Error> {
        for call in self.calls_of(record, 1) {
            let event = self.event_hash(record, &call);
            match event.and_then(|event| self.events.get(&event).copied()) {
                Some(earlier) => {
                    self.leave_aside("duplicate records", 1);
                    if !self.withdraw_if_less_precise(earlier, &call) {
                        continue;
                    }
                }
                None => match self.include_time(record.field("eventTime")) {
                    Some(time) => self.count_second(&call, time)?,
                    None => increase(&mut self.traffic.undated, 1),
                },
            }
            let position = self.count(call, 1)?;
            if let Some(event) = event.filter(|event| {
                self.events.len() < MAX_EVENT_IDS || self.events.contains_key(event)
            }) {
                self.events.insert(event, position);
            }
        }
        Ok(())
    }

    /// Equal for the copies of a record in two trails, and for the two records of a call across
    /// accounts. The id alone is not trusted, because anonymized exports repeat it.
    fn event_hash(&self, record: &Record, call: &Call) -> Option<u64> {
        let hasher = self.events.hasher();
        let is_across_accounts = !call.is_service_principal()
            && !call.principal.contains(&format!(":{}:", call.key.account));
        let shared_id = record.text("sharedEventID");
        Some(match shared_id.filter(|_| is_across_accounts) {
            Some(id) => hasher.hash_one((id, call.operation, &call.key)),
            None => hasher.hash_one((
                shared_id.or(record.text("eventID"))?,
                parse_time(record.field("eventTime")),
                call,
            )),
        })
    }

    /// The key owner's record names only the caller's account, so the caller's own record wins.
    fn withdraw_if_less_precise(&mut self, position: usize, call: &Call) -> bool {
        match self.traffic.calls.get_mut(position) {
            Some((earlier, count))
                if earlier.principal.ends_with(":root") && earlier.principal != call.principal =>
            {
                *count = count.saturating_sub(1);
                true
            }
            _ => false,
        }
    }

    pub(super) fn leave_aside(&mut self, reason: &str, count: u64) {
        increase(
            self.traffic
                .left_aside
                .entry(reason.to_owned())
                .or_default(),
            count,
        );
    }

    pub(super) fn add_not_understood(&mut self, reason: &str, region: Option<Region>, count: u64) {
        if region
            .as_ref()
            .is_some_and(|region| !self.account.regions.contains_key(region))
        {
            return self.leave_aside(OTHER_REGIONS, count);
        }
        let regions = self
            .traffic
            .not_understood
            .entry(reason.to_owned())
            .or_default();
        let region = region.map(|region| region.to_string()).unwrap_or_default();
        increase(regions.entry(region).or_default(), count);
    }

    /// Returns `true` if nothing was found that may be a use of a key.
    pub(super) fn is_empty(&self) -> bool {
        self.traffic.calls.is_empty() && self.traffic.not_understood.is_empty()
    }

    /// A record that stands for `count` of them, until `last_time`.
    pub(super) fn add_group(
        &mut self,
        record: &Record,
        count: u64,
        last_time: &Value,
    ) -> Result<(), Error> {
        for call in self.calls_of(record, count) {
            self.traffic.has_grouped_calls = true;
            let times = [record.field("eventTime"), last_time].map(|time| self.include_time(time));
            if times.contains(&None) {
                increase(&mut self.traffic.undated, count);
            }
            self.count(call, count)?;
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<Traffic, Error> {
        if self.is_empty() {
            return Err(Error::NothingRecorded {
                records: self.records,
                account: self.account.id,
            });
        }
        self.traffic.calls.retain(|(_, count)| *count > 0);
        self.traffic.calls.sort_unstable();
        Ok(self.traffic)
    }

    fn calls_of(&mut self, record: &Record, count: u64) -> Vec<Call> {
        self.records = self.records.saturating_add(count);
        self.progress.show(format_args!(
            "{} records, {} distinct calls",
            self.records,
            self.positions.len()
        ));
        match record
            .calls(self.account)
            .and_then(|calls| self.check_scope(calls))
        {
            Ok(calls) => return calls,
            Err(NoCall::Irrelevant(reason)) => self.leave_aside(reason, count),
            Err(NoCall::NotUnderstood(reason)) => {
                self.add_not_understood(reason, record.region(), count)
            }
        }
        Vec::new()
    }

    /// The trail of an organization has all its accounts and Regions.
    fn check_scope(&self, calls: Vec<Call>) -> Result<Vec<Call>, NoCall> {
        let Account { id, regions, .. } = self.account;
        let is_own =
            |call: &Call| call.key.account == *id || call.principal.contains(&format!(":{id}:"));
        if !calls.iter().any(is_own) {
            return Err(OTHER_ACCOUNTS);
        }
        match calls
            .iter()
            .all(|call| regions.contains_key(&call.key.region))
        {
            true => Ok(calls),
            false => Err(NoCall::Irrelevant(OTHER_REGIONS)),
        }
    }

    fn include_time(&mut self, value: &Value) -> Option<Timestamp> {
        let time = parse_time(value)?;
        let (first, last) = self.traffic.period.unwrap_or((time, time));
        self.traffic.period = Some((first.min(time), last.max(time)));
        Some(time)
    }

    /// Returns the position of the call in the traffic.
    fn count(&mut self, mut call: Call, count: u64) -> Result<usize, Error> {
        self.tested.reduce(&mut call);
        let next = self.traffic.calls.len();
        let position = *self.positions.entry(self.class(&call)).or_insert(next);
        if let Some((_, sum)) = self.traffic.calls.get_mut(position) {
            *sum = sum.saturating_add(count);
            return Ok(position);
        }
        if self.values == ContextValues::Hashed {
            for (name, value) in &mut call.context {
                *value = self
                    .tested
                    .hashed(name, value, &call.key.region, &self.salt);
            }
        }
        self.call_bytes += serde_json::to_vec(&call).map_or(0, |bytes| bytes.len());
        self.traffic.calls.push((call, count));
        check_limit(self.call_bytes, MOST_CALL_BYTES, "bytes of distinct calls")?;
        Ok(position)
    }

    /// Equal for calls that no policy or grant of the account tells apart.
    fn class(&self, call: &Call) -> [u8; 32] {
        let class = self.tested.class(call, self.values == ContextValues::Kept);
        Sha256::digest(serde_json::to_vec(&class).unwrap_or_default()).into()
    }

    fn count_second(&mut self, call: &Call, time: Timestamp) -> Result<(), Error> {
        let region = &call.key.region;
        let key = self
            .account
            .regions
            .get(region)
            .and_then(|regional| regional.keys.get(&call.key.key));
        let Some(pool) = key.and_then(|key| Pool::of(call.operation, &key.spec)) else {
            return Ok(());
        };
        // Files come in any order, so that no second is ever known to be complete.
        let hour = self
            .seconds
            .entry((region.clone(), pool, time.as_secs() / HOUR_S));
        let hour = hour.or_insert_with(|| vec![0; HOUR_S as usize]);
        if let Some(requests) = hour.get_mut((time.as_secs() % HOUR_S) as usize) {
            *requests = requests.saturating_add(1);
            let peaks = self.traffic.peaks.entry(region.clone()).or_default();
            let peak = peaks.entry(pool).or_default();
            *peak = (*peak).max(*requests);
        }
        check_limit(
            self.seconds.len(),
            MOST_HOURS,
            "hours, summed over all Regions",
        )
    }
}

fn check_limit(count: usize, most: usize, what: &'static str) -> Result<(), Error> {
    match count <= most {
        true => Ok(()),
        false => Err(Error::TooMany { most, what }),
    }
}
