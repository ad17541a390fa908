//! The options of call faults. The same types are the flags of `meridian local`, the fields of the
//! control API and the keys of a drill step. `R` names a Region, which a drill may do by its part.

use clap::{ArgGroup, Args};
use kms_os::span::Span;
use kms_types::Region;
use meridian_services::service_name;
use serde::{Deserialize, Deserializer, de::Error as _};
use std::{error::Error, fmt::Display, str::FromStr};

use super::{CallFault, Moment, Outcome, Selection, selection::check_operations};
use crate::links::{Latency, Share};

const DEFAULT_HIDDEN_US: u64 = 5_000_000;
/// AWS says that a change usually takes less than five minutes to reach all of a Region.
const COUNTED_HIDDEN_US: u64 = 300_000_000;
const MAX_OPTION_BYTES: usize = 8 << 10;

/// A type that names a Region in a flag or a file.
pub trait RegionName:
    FromStr<Err: Display + Into<Box<dyn Error + Send + Sync>>> + Clone + Send + Sync + 'static
{
}

impl<R> RegionName for R where
    R: FromStr<Err: Display + Into<Box<dyn Error + Send + Sync>>> + Clone + Send + Sync + 'static
{
}

/// The options of `fail-calls`.
#[derive(Debug, Clone, Args, Deserialize)]
#[command(group = ArgGroup::new("outcome").required(true))]
#[serde(deny_unknown_fields, bound = "")]
pub struct FailCallsOptions<R: RegionName> {
    /// Respond with this API error, for example `ThrottlingException`.
    #[arg(long, value_name = "CODE", group = "outcome")]
    error: Option<String>,
    /// Delay the response by this duration, such as `500ms`.
    #[arg(long, value_name = "TIME", group = "outcome")]
    #[serde(default, deserialize_with = "duration")]
    delay: Option<Latency>,
    /// Close the connection without a response.
    #[arg(long, group = "outcome")]
    #[serde(default)]
    disconnect: bool,
    /// Keep the connection open and never respond.
    #[arg(long, group = "outcome")]
    #[serde(default)]
    silence: bool,
    /// Inject the fault after the request has taken effect, instead of before.
    #[arg(long)]
    #[serde(default)]
    after: bool,
    /// Requests to `sts`, `iam`, or services of `local up --services`, such as `s3` [default: kms].
    /// With a KMS operation or a key, the KMS requests that the latter make.
    #[arg(long = "service", value_name = "NAME,...", value_delimiter = ',')]
    #[serde(default, alias = "service", deserialize_with = "names")]
    services: Vec<String>,
    /// Operations of KMS or of those services; `Generate*` matches by prefix.
    #[arg(long = "operation", value_name = "NAME,...", value_delimiter = ',')]
    #[serde(default, alias = "operation", deserialize_with = "names")]
    operations: Vec<String>,
    /// Requests to these Regions.
    #[arg(long = "region", value_name = "REGION,...", value_delimiter = ',')]
    #[serde(default, alias = "region", deserialize_with = "names")]
    pub regions: Vec<R>,
    /// Requests that use these keys, however they name them: ids, ARNs or aliases.
    #[arg(long = "key", value_name = "KEY,...", value_delimiter = ',')]
    #[serde(default, alias = "key", deserialize_with = "names")]
    keys: Vec<String>,
    /// Requests signed with these access key ids.
    #[arg(long = "caller", value_name = "ID,...", value_delimiter = ',')]
    #[serde(default, alias = "caller", deserialize_with = "names")]
    callers: Vec<String>,
    /// Remove the fault after this duration, such as `30s`.
    #[arg(long = "for", value_name = "TIME")]
    #[serde(default, rename = "for", deserialize_with = "duration")]
    lasts: Option<Span>,
    /// Switch the fault off and on again at this interval, such as `2s`.
    #[arg(long, value_name = "TIME")]
    #[serde(default, deserialize_with = "duration")]
    flap: Option<Span>,
    /// The percentage of matching requests to affect, chosen at random.
    #[arg(long, value_name = "SHARE", default_value = "100%")]
    #[serde(default, deserialize_with = "parsed")]
    share: Option<Share>,
    /// The seed of that choice [default: random, and listed].
    #[arg(long, value_name = "NUMBER")]
    pub seed: Option<u64>,
    /// Let this many matching requests through first.
    #[arg(long, value_name = "NUMBER")]
    skip: Option<u64>,
    /// Remove the fault after it has affected this many requests.
    #[arg(long, value_name = "NUMBER")]
    times: Option<u64>,
}

/// The options of `eventual-consistency`.
// The selecting fields are repeated, because serde cannot both flatten and list unknown keys.
#[derive(Debug, Clone, Args, Deserialize)]
#[serde(deny_unknown_fields, bound = "")]
pub struct ConsistencyOptions<R: RegionName> {
    /// Hide each change for this long [default: 5s, or 5m with --requests].
    #[arg(long, value_name = "TIME")]
    #[serde(default, deserialize_with = "duration")]
    delay: Option<Latency>,
    /// Hide each change from only this many requests that depend on it.
    #[arg(long, value_name = "NUMBER")]
    requests: Option<u32>,
    /// Show a hidden change to every second request that depends on it.
    #[arg(long)]
    #[serde(default)]
    alternate: bool,
    /// Operations of KMS that miss changes; `Generate*` matches by prefix.
    #[arg(long = "operation", value_name = "NAME,...", value_delimiter = ',')]
    #[serde(default, alias = "operation", deserialize_with = "names")]
    operations: Vec<String>,
    /// Requests to these Regions.
    #[arg(long = "region", value_name = "REGION,...", value_delimiter = ',')]
    #[serde(default, alias = "region", deserialize_with = "names")]
    pub regions: Vec<R>,
    /// Requests that use these keys, however they name them: ids, ARNs or aliases.
    #[arg(long = "key", value_name = "KEY,...", value_delimiter = ',')]
    #[serde(default, alias = "key", deserialize_with = "names")]
    keys: Vec<String>,
    /// Requests signed with these access key ids.
    #[arg(long = "caller", value_name = "ID,...", value_delimiter = ',')]
    #[serde(default, alias = "caller", deserialize_with = "names")]
    callers: Vec<String>,
    /// Remove the fault after this duration, such as `30s`.
    #[arg(long = "for", value_name = "TIME")]
    #[serde(default, rename = "for", deserialize_with = "duration")]
    lasts: Option<Span>,
}

impl<R: RegionName> FailCallsOptions<R> {
    /// Checks the options. `regions` are those that `self.regions` name.
    pub fn to_fault(&self, regions: Vec<Region>) -> Result<CallFault, String> {
        let outcome = match (
            self.error.clone(),
            self.delay,
            self.disconnect,
            self.silence,
        ) {
            (Some(code), None, false, false) => Outcome::Error { code },
            (None, Some(delay), false, false) => Outcome::Delay { delay_us: delay.us },
            (None, None, true, false) => Outcome::Disconnect,
            (None, None, false, true) => Outcome::Silence,
            _ => {
                return Err(
                    "`fail-calls` takes one of `error`, `delay`, `disconnect` and `silence`".into(),
                );
            }
        };
        let services = self.services.iter().map(|name| service_name(name));
        let calls = Selection {
            services: services.collect::<Result<_, _>>()?,
            operations: self.operations.clone(),
            regions,
            keys: self.keys.clone(),
            callers: self.callers.clone(),
            aliases: Vec::new(),
        };
        checked(CallFault {
            outcome,
            moment: if self.after {
                Moment::After
            } else {
                Moment::Before
            },
            calls,
            share_ppm: self.share.unwrap_or(Share::ALL).ppm,
            skip: self.skip.filter(|skip| *skip > 0),
            times: self.times,
            flap_ms: self.flap.map(Span::as_ms),
            for_ms: self.lasts.map(Span::as_ms),
        })
    }
}

impl<R: RegionName> ConsistencyOptions<R> {
    /// Checks the options. `regions` are those that `self.regions` name.
    pub fn to_fault(&self, regions: Vec<Region>) -> Result<CallFault, String> {
        let default_us = self
            .requests
            .map_or(DEFAULT_HIDDEN_US, |_| COUNTED_HIDDEN_US);
        let delay_us = self.delay.map_or(default_us, |delay| delay.us);
        if delay_us < 1_000 || self.requests == Some(0) {
            return Err(
                "`delay` is at least 1ms, and `requests` at least 1; `heal` ends the fault".into(),
            );
        }
        let outcome = Outcome::EventualConsistency {
            delay_us,
            requests: self.requests,
            alternate: self.alternate,
        };
        let calls = Selection {
            operations: self.operations.clone(),
            regions,
            keys: self.keys.clone(),
            callers: self.callers.clone(),
            ..Selection::default()
        };
        checked(CallFault {
            for_ms: self.lasts.map(Span::as_ms),
            ..CallFault::new(outcome, calls)
        })
    }
}

fn checked(fault: CallFault) -> Result<CallFault, String> {
    let text = fault.to_string();
    if text.len() > MAX_OPTION_BYTES || text.contains(char::is_control) {
        return Err(format!(
            "a fault's options have at most {MAX_OPTION_BYTES} bytes, and no control characters"
        ));
    }
    if fault.flap_ms == Some(0) {
        return Err("`flap` is at least 1ms".into());
    }
    check_operations(&fault.calls.services, &fault.calls.operations)?;
    Ok(fault)
}

fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(
    input: D,
) -> Result<Option<T>, D::Error> {
    String::deserialize(input)?
        .parse()
        .map(Some)
        .map_err(D::Error::custom)
}

/// In drill files, a number without a unit is in seconds.
fn duration<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(
    input: D,
) -> Result<Option<T>, D::Error> {
    let text = String::deserialize(input)?;
    let unit = if text.parse::<f64>().is_ok() { "s" } else { "" };
    (text + unit).parse().map(Some).map_err(D::Error::custom)
}

fn names<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(
    input: D,
) -> Result<Vec<T>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a name, or a list of names")]
    enum Names {
        One(String),
        Many(Vec<String>),
    }
    let names = match Names::deserialize(input)? {
        Names::One(name) => name.split(',').map(str::to_owned).collect(),
        Names::Many(names) => names,
    };
    names
        .iter()
        .map(|name| name.parse().map_err(D::Error::custom))
        .collect()
}
