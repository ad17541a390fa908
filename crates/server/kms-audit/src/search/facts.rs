//! What of a record can be looked for. Read from its line, so that files of earlier releases and
//! copies from elsewhere are found in as well.

use kms_types::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use std::borrow::Cow;

use super::{TermKind, uses::Tally};
use crate::record::shared_event::owner_event_id;

/// The members of a record that are looked for.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Facts<'a> {
    #[serde(borrow)]
    event_time: Cow<'a, str>,
    #[serde(borrow, rename = "eventID")]
    pub(super) event_id: Cow<'a, str>,
    #[serde(borrow)]
    event_name: Cow<'a, str>,
    #[serde(borrow)]
    event_source: Cow<'a, str>,
    #[serde(borrow)]
    error_code: Option<Cow<'a, str>>,
    #[serde(borrow)]
    error_message: Option<Cow<'a, str>>,
    #[serde(borrow, rename = "sourceIPAddress")]
    source_ip: Option<Cow<'a, str>>,
    #[serde(borrow)]
    recipient_account_id: Option<Cow<'a, str>>,
    #[serde(borrow, rename = "sharedEventID")]
    shared_event_id: Option<Cow<'a, str>>,
    read_only: bool,
    #[serde(borrow)]
    user_identity: Identity<'a>,
    #[serde(borrow)]
    resources: Vec<Resource<'a>>,
    request_parameters: Option<Parameters>,
}

/// Those with the caller's own pairs.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Parameters {
    encryption_context: Value,
    source_encryption_context: Value,
    destination_encryption_context: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Identity<'a> {
    #[serde(borrow)]
    arn: Option<Cow<'a, str>>,
    #[serde(borrow)]
    access_key_id: Option<Cow<'a, str>>,
    #[serde(borrow)]
    user_name: Option<Cow<'a, str>>,
    #[serde(borrow)]
    invoked_by: Option<Cow<'a, str>>,
    session_context: Option<Session<'a>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Session<'a> {
    #[serde(borrow)]
    session_issuer: Option<Issuer<'a>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Issuer<'a> {
    #[serde(borrow)]
    arn: Option<Cow<'a, str>>,
    #[serde(borrow)]
    user_name: Option<Cow<'a, str>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Resource<'a> {
    #[serde(borrow, rename = "accountId")]
    account_id: Cow<'a, str>,
    #[serde(borrow, rename = "ARN")]
    arn: Cow<'a, str>,
}

/// Where a refusal says what it is about; such a record has no resources.
const ON_RESOURCE: &str = "on resource: ";
/// Who nobody knows.
const UNIDENTIFIED: &str = "unidentified";

impl<'a> Facts<'a> {
    /// None for a line that is no record.
    pub(crate) fn of(line: &'a [u8]) -> Option<Self> {
        let facts: Self = serde_json::from_slice(line).ok()?;
        (!facts.event_id.is_empty()).then_some(facts)
    }

    /// Seconds since 1970: records have no finer time.
    pub(crate) fn time_s(&self) -> Option<u32> {
        let time = Timestamp::parse_iso(&self.event_time)?;
        u32::try_from(time.as_millis() / 1000).ok()
    }

    /// Shows everything that the record is found by.
    pub(super) fn each_term(&self, mut show: impl FnMut(TermKind, &str)) {
        use TermKind as K;
        show(K::EventId, &self.event_id);
        show(K::EventName, &self.event_name);
        show(K::EventSource, &self.event_source);
        show(K::ReadOnly, if self.read_only { "true" } else { "false" });
        let mut add =
            |kind, value: Option<&'_ str>| value.into_iter().for_each(|value| show(kind, value));
        add(K::Account, self.recipient_account_id.as_deref());
        add(K::SourceIp, self.source_ip.as_deref());
        add(K::AccessKey, self.user_identity.access_key_id.as_deref());
        add(K::Error, self.error_code.as_deref());
        add(K::Refused, self.error_code.as_ref().map(|_| ""));
        for name in self.usernames() {
            add(K::Username, Some(name));
        }
        for name in self.callers() {
            add(K::Caller, Some(name));
        }
        for resource in &self.resources {
            add(K::Resource, Some(&resource.arn));
            let owner = &*resource.account_id;
            if let Some(shared_id) = &self.shared_event_id
                && self.recipient_account_id.as_deref() != Some(owner)
            {
                add(K::Account, Some(owner));
                add(
                    K::EventId,
                    Some(&owner_event_id(shared_id, owner).to_string()),
                );
            }
        }
        for arn in self.keys() {
            add(K::Key, key_id(arn));
            add(K::Resource, key_id(arn));
        }
        for (name, value) in self.context() {
            add(K::Context, Some(&format!("{name}={value}")));
            add(K::Context, Some(name));
        }
    }

    /// Adds what the record tells of each key's use.
    pub(super) fn count_uses(&self, time_s: u32, keys: impl Fn(&str) -> bool, tally: &mut Tally) {
        for key in self.keys().into_iter().filter(|key| keys(key)) {
            let found = tally.at(key, self.caller(), time_s);
            match &self.error_code {
                Some(code) => found.refused(code),
                None => found.done(&self.event_name),
            }
            if let Some(service) = &self.user_identity.invoked_by
                && service != self.caller()
            {
                found.came_from(service);
            }
            if let Some(source) = &self.source_ip {
                found.came_from(source);
            }
            for (name, value) in self.context() {
                found.had_context(name, value);
            }
        }
    }

    /// The caller as it is shown.
    pub(crate) fn caller(&self) -> &str {
        self.callers().next().unwrap_or(UNIDENTIFIED)
    }

    /// By what LookupEvents calls a user name: that of a user, or the name of a session.
    pub(super) fn usernames(&self) -> impl Iterator<Item = &str> {
        let session = self.user_identity.arn.as_deref();
        let session = session.filter(|arn| arn.contains(":assumed-role/"));
        let session = session.and_then(|arn| arn.rsplit('/').next());
        self.user_identity
            .user_name
            .as_deref()
            .into_iter()
            .chain(session)
    }

    /// Who called, in every way that a person names it; the first is the one that is shown. A
    /// session has a new name each time, its role has not.
    fn callers(&self) -> impl Iterator<Item = &str> {
        let identity = &self.user_identity;
        let session = identity.session_context.as_ref();
        let issuer = session.and_then(|session| session.session_issuer.as_ref());
        let is_root = identity
            .arn
            .as_deref()
            .is_some_and(|arn| arn.ends_with(":root"));
        let root = is_root.then_some("root");
        let issuer = issuer.into_iter().flat_map(|issuer| {
            let name = issuer.user_name.as_deref();
            issuer.arn.as_deref().into_iter().chain(name)
        });
        issuer
            .chain(identity.arn.as_deref())
            .chain(identity.user_name.as_deref())
            .chain(identity.invoked_by.as_deref())
            .chain(root)
    }

    /// The keys that the record is about.
    pub(crate) fn keys(&self) -> Vec<&str> {
        let named = self.resources.iter().map(|resource| &*resource.arn);
        let mut keys: Vec<&str> = named.filter(|arn| key_id(arn).is_some()).collect();
        let refused = self.error_message.as_deref();
        let refused = refused.and_then(|text| text.split(ON_RESOURCE).nth(1));
        let refused = refused.and_then(|text| text.split_whitespace().next());
        keys.extend(refused.filter(|arn| keys.is_empty() && key_id(arn).is_some()));
        keys
    }

    fn context(&self) -> impl Iterator<Item = (&str, &str)> {
        let parameters = self.request_parameters.as_ref();
        let contexts = parameters.into_iter().flat_map(|parameters| {
            let found = [
                &parameters.encryption_context,
                &parameters.source_encryption_context,
                &parameters.destination_encryption_context,
            ];
            found.into_iter().filter_map(Value::as_object)
        });
        contexts.flat_map(|pairs| {
            pairs
                .iter()
                .filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)))
        })
    }
}

/// The id in the ARN of a key.
fn key_id(arn: &str) -> Option<&str> {
    arn.split_once(":key/").map(|(_, id)| id)
}
