//! `meridian twin calls`: records of CloudTrail into the traffic of a twin, from trail files, from
//! the result of a query, or from LookupEvents. Memory grows with the kinds of calls, not with
//! their number.

pub(crate) mod athena;
pub(crate) mod files;
pub(crate) mod lookup;
mod record;
pub(crate) mod tally;
mod tested;
#[cfg(test)]
mod tests;

/// `eventSource` of the records of KMS.
pub(crate) const EVENT_SOURCE: &str = "kms.amazonaws.com";
