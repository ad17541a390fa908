//! `meridian twin calls`: records of CloudTrail into the traffic of a twin, from trail files, from
//! the result of a query, or from LookupEvents.

pub(crate) mod athena;
mod csv_export;
pub(crate) mod files;
mod json_export;
pub(crate) mod lookup;
mod sink;
pub(crate) mod tally;
#[cfg(test)]
mod tests;
mod text_export;
