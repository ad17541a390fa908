//! `meridian twin calls`: records of CloudTrail into the traffic of a twin, from trail files, from
//! the result of a query, or from LookupEvents.

pub(crate) mod athena;
mod caller;
mod csv_export;
pub(crate) mod files;
mod json_export;
pub(crate) mod lookup;
mod record;
mod sink;
mod sql_value;
pub(crate) mod tally;
mod tested;
#[cfg(test)]
mod tests;
mod text_export;

/// `eventSource` of the records of KMS.
pub(crate) const EVENT_SOURCE: &str = "kms.amazonaws.com";
