//! Reduces a node's audit records to the requests that some policy or grant can tell apart.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{HashMap, hash_map::Entry};

use crate::{
    account::IamName,
    json::Lenient,
    record::{NoCall, Record},
    tested::{CallClass, Tested},
    traffic::{Call, increase},
};

/// A successful request that depends on its Region.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Request {
    /// The use of a key, or of two by a ReEncrypt.
    Key {
        calls: Vec<Call>,
        /// It identifies an IAM user after a change of name.
        user_id: Option<String>,
    },
    /// The use of a key through the XKS proxy.
    Proxied { tenant: String },
    /// The use of a web identity token, or of a session that was issued for one.
    Token { provider: String, role: String },
    /// The start of a session with a session policy.
    RestrictedSession { role: String },
    /// The start of a session that may have tags or a source identity of its own.
    TaggedSession { role: String },
    /// The start of a session by a user or a role, whose own policies must allow it.
    ChainedSession { role: String, by: String },
    /// The use of a key by a session of the root user.
    ByRootSession { root: String },
    /// It may be the use of a key.
    NotUnderstood,
    /// There was no room for another kind of request.
    BeyondLimit,
}

impl Request {
    /// Returns `true` if a session of a role uses a key.
    pub fn is_by_role(&self) -> bool {
        let is_role = |call: &Call| IamName::of(&call.principal).kind == "role";
        matches!(self, Self::Key { calls, .. } if calls.iter().any(is_role))
    }
}

/// One request of each kind, with the number of its kind.
pub type RequestGroups = Vec<(Request, u64)>;

/// Collects [`RequestGroups`] of a bounded size.
pub struct Grouper<'a> {
    tested: &'a Tested,
    groups: HashMap<Class, (Request, u64)>,
    free_bytes: usize,
}

#[derive(PartialEq, Eq, Hash)]
enum Class {
    Key(Vec<CallClass>, Option<String>),
    Other(Request),
}

impl<'a> Grouper<'a> {
    /// The groups take about `max_bytes` as JSON at most.
    pub fn new(tested: &'a Tested, max_bytes: usize) -> Self {
        Self {
            tested,
            groups: HashMap::new(),
            free_bytes: max_bytes,
        }
    }

    /// Adds one line of an audit log. Returns `false` if it is not a record.
    pub fn add_line(&mut self, line: &[u8]) -> bool {
        let Ok(fields @ Value::Object(_)) = serde_json::from_slice(line) else {
            return false;
        };
        let record = Record::new(fields);
        // The console describes every key, and nothing depends on that.
        let is_look = record.text("eventName") == Some("DescribeKey")
            && record
                .text("userAgent")
                .is_some_and(|agent| agent.starts_with("meridian-console/"));
        if is_look || record.text("errorCode").is_some() {
            return true;
        }
        for request in sessions(&record) {
            self.add(request, 1);
        }
        let identity = record.field("userIdentity");
        match record.calls_at_node() {
            Ok(_) if !record.field("additionalEventData").at("xksProxy").is_null() => {
                let tenant = identity.text("invokedBy").to_owned();
                self.add(Request::Proxied { tenant }, 1);
            }
            Ok(_)
                if identity.text("type") == "Root" && !identity.at("sessionContext").is_null() =>
            {
                let root = identity.text("arn").to_owned();
                self.add(Request::ByRootSession { root }, 1);
            }
            Ok(calls) => {
                let is_user = identity.text("type") == "IAMUser";
                let user_id = identity.optional("principalId").filter(|_| is_user);
                self.add(Request::Key { calls, user_id }, 1);
            }
            Err(NoCall::NotUnderstood(_)) => self.add(Request::NotUnderstood, 1),
            Err(NoCall::Irrelevant(_)) => {}
        }
        true
    }

    /// Adds `count` requests of one kind.
    pub fn add(&mut self, mut request: Request, count: u64) {
        let class = match &mut request {
            Request::Key { calls, user_id } => {
                calls.iter_mut().for_each(|call| self.tested.reduce(call));
                let classes = calls.iter().map(|call| self.tested.class(call, false));
                Class::Key(classes.collect(), user_id.clone())
            }
            other => Class::Other(other.clone()),
        };
        match self.groups.entry(class) {
            Entry::Occupied(mut group) => increase(&mut group.get_mut().1, count),
            Entry::Vacant(group) => {
                let bytes = serde_json::to_vec(&(&request, u64::MAX)).map_or(0, |json| json.len());
                if bytes > self.free_bytes && request != Request::BeyondLimit {
                    return self.add(Request::BeyondLimit, count);
                }
                self.free_bytes = self.free_bytes.saturating_sub(bytes);
                group.insert((request, count));
            }
        }
    }

    pub fn finish(self) -> RequestGroups {
        self.groups.into_values().collect()
    }
}

/// Returns what the record shows about the session that it starts or uses.
fn sessions(record: &Record) -> impl Iterator<Item = Request> {
    let identity = record.field("userIdentity");
    let session = identity.field("sessionContext");
    let parameters = record.field("requestParameters");
    let assumed = parameters
        .field_text("roleArn")
        .filter(|_| record.text("eventSource") == Some("sts.amazonaws.com"));
    let with_token = identity.field_text("identityProvider").zip(assumed);
    let with_session = || {
        let provider = session
            .field("webIdFederationData")
            .field_text("federatedProvider");
        provider.zip(session.field("sessionIssuer").field_text("arn"))
    };
    let token = with_token
        .or_else(with_session)
        .map(|(provider, role)| Request::Token {
            provider: provider.to_owned(),
            role: role.to_owned(),
        });
    let has = |start: &str| {
        parameters
            .members()
            .any(|(name, _)| name.starts_with(start))
    };
    let role = |is_so: bool| assumed.filter(|_| is_so).map(str::to_owned);
    let restricted = role(has("policy")).map(|role| Request::RestrictedSession { role });
    // An earlier session or a token hands its tags on, and the record does not show them.
    let inherits = !matches!(identity.text("type"), "IAMUser" | "Root");
    let tagged = role(inherits || has("tags") || has("sourceIdentity"))
        .map(|role| Request::TaggedSession { role });
    let by = session
        .field("sessionIssuer")
        .field_text("arn")
        .or(identity.field_text("arn"));
    let chained = assumed.zip(by).map(|(role, by)| Request::ChainedSession {
        role: role.to_owned(),
        by: by.to_owned(),
    });
    [token, restricted, tagged, chained].into_iter().flatten()
}
