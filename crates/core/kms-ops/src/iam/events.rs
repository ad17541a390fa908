//! LookupEvents of CloudTrail [CT:LookupEvents]: who may ask for the records of an account, and
//! what of them is asked for. The records are in the audit logs of the nodes, which find them.

use kms_types::AccountId;

use super::{
    IamError, Params,
    call::{Decided, IamContext},
};
use crate::{KeyRing, answers::marker};

/// CloudTrail keeps them for 90 days.
const KEPT_S: u32 = 90 * 86_400;
/// Most events of an answer, which is the default, too.
const MOST_EVENTS: u32 = 50;
/// Longest value of an attribute, in characters.
const MOST_VALUE_CHARS: usize = 2000;

/// What a call asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lookup {
    /// What the events must have.
    pub attribute: Option<(LookupAttribute, String)>,
    /// The first second since 1970.
    pub from_s: u32,
    /// The last one.
    pub until_s: Option<u32>,
    /// Most events.
    pub most: usize,
    /// The last event that the caller has, in the words of whoever gave it out.
    pub after: Option<String>,
    /// Events of CloudTrail Insights, of which there are none here.
    pub insights: bool,
}

/// `AttributeKey`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LookupAttribute {
    EventId,
    EventName,
    ReadOnly,
    Username,
    ResourceType,
    ResourceName,
    EventSource,
    AccessKeyId,
}

/// What is wrong with the parameters; each is an exception of CloudTrail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LookupFault {
    /// InvalidLookupAttributesException.
    Attributes,
    /// InvalidTimeRangeException.
    TimeRange,
    /// InvalidMaxResultsException.
    MaxResults,
    /// InvalidNextTokenException.
    NextToken,
    /// InvalidEventCategoryException.
    EventCategory,
}

pub(super) fn decide(context: &IamContext<'_>) -> Result<Decided, IamError> {
    context.authorize("cloudtrail:LookupEvents", "*", |_| {})?;
    // Refused before anybody searches.
    let now_s = u32::try_from(context.now().as_millis() / 1000).unwrap_or(u32::MAX);
    Lookup::read(context.params(), context.account(), now_s, context.keyring)?;
    Ok(Decided::Answer(None))
}

impl Lookup {
    /// From the parameters of a call of this account at this time.
    pub fn read(
        params: &Params,
        account: AccountId,
        now_s: u32,
        keyring: &dyn KeyRing,
    ) -> Result<Self, IamError> {
        let fault = |fault| IamError::InvalidLookup(fault);
        let from_s = time(params, "StartTime")?;
        let until_s = time(params, "EndTime")?;
        if from_s
            .zip(until_s)
            .is_some_and(|(from, until)| until < from)
        {
            return Err(fault(LookupFault::TimeRange));
        }
        let most = match params.get("MaxResults") {
            None => MOST_EVENTS,
            Some(text) => {
                let most = text.parse().ok().filter(|n| (1..=MOST_EVENTS).contains(n));
                most.ok_or(fault(LookupFault::MaxResults))?
            }
        };
        let insights = match params.get("EventCategory") {
            None => false,
            Some("insight") => true,
            Some(_) => return Err(fault(LookupFault::EventCategory)),
        };
        let after = params.get("NextToken").map(|token| {
            let after = marker::read(keyring, &list(params, account), token);
            after.ok_or(fault(LookupFault::NextToken))
        });
        Ok(Self {
            attribute: attribute(params)?,
            from_s: from_s.unwrap_or_default().max(now_s.saturating_sub(KEPT_S)),
            until_s,
            most: most as usize,
            after: after.transpose()?,
            insights,
        })
    }

    /// `NextToken` behind the event that `last` names.
    pub fn next_token(
        params: &Params,
        account: AccountId,
        keyring: &dyn KeyRing,
        last: &str,
    ) -> Result<String, IamError> {
        Ok(marker::write(keyring, &list(params, account), last)?)
    }
}

/// The list that a token belongs to: all other parameters have to stay as they are.
fn list(params: &Params, account: AccountId) -> String {
    let narrowed = params
        .iter()
        .filter(|(name, _)| !["MaxResults", "NextToken"].contains(name));
    let narrowed: String = narrowed
        .map(|(name, value)| format!(" {name}={value:?}"))
        .collect();
    format!("cloudtrail:LookupEvents {account}{narrowed}")
}

/// Seconds since 1970, with a fraction that records do not have.
fn time(params: &Params, name: &str) -> Result<Option<u32>, IamError> {
    let Some(text) = params.get(name) else {
        return Ok(None);
    };
    let seconds: Option<f64> = text.parse().ok();
    let seconds = seconds.filter(|s| (0.0..f64::from(u32::MAX)).contains(s));
    let seconds = seconds.ok_or(IamError::InvalidLookup(LookupFault::TimeRange))?;
    // In range: a fraction is cut off.
    Ok(Some(seconds as u32))
}

fn attribute(params: &Params) -> Result<Option<(LookupAttribute, String)>, IamError> {
    use LookupAttribute as A;
    let fault = IamError::InvalidLookup(LookupFault::Attributes);
    let part = |n: u32, part: &str| params.get(&format!("LookupAttributes.member.{n}.{part}"));
    let (key, value) = match (part(1, "AttributeKey"), part(1, "AttributeValue")) {
        (None, None) => return Ok(None),
        (Some(key), Some(value)) => (key, value),
        _ => return Err(fault),
    };
    let is_bounded = (1..=MOST_VALUE_CHARS).contains(&value.chars().count());
    if !is_bounded || part(2, "AttributeKey").is_some() {
        return Err(fault);
    }
    let key = match key {
        "EventId" => A::EventId,
        "EventName" => A::EventName,
        "ReadOnly" => A::ReadOnly,
        "Username" => A::Username,
        "ResourceType" => A::ResourceType,
        "ResourceName" => A::ResourceName,
        "EventSource" => A::EventSource,
        "AccessKeyId" => A::AccessKeyId,
        _ => return Err(fault),
    };
    Ok(Some((key, value.to_owned())))
}
