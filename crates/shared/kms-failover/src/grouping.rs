//! Reduces a node's audit records to the requests that some policy or grant can tell apart.

use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    sync::LazyLock,
};

use crate::{
    account::IamName,
    json::Lenient,
    record::{NoCall, Record},
    tested::{CallClass, Tested},
    traffic::{Call, increase},
};

const MAX_KNOWN_LINES: usize = 4_096;
const MAX_KNOWN_LINE_BYTES: usize = 4_096;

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
    groups: RequestGroups,
    positions: HashMap<Class, usize>,
    /// The groups of recent lines, by their [`lasting_text`]. Parsing is most of the cost.
    known_lines: HashMap<Vec<u8>, Vec<usize>>,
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
            groups: Vec::new(),
            positions: HashMap::new(),
            known_lines: HashMap::new(),
            free_bytes: max_bytes,
        }
    }

    /// Adds one line of an audit log. Returns `false` if it is not a record.
    pub fn add_line(&mut self, line: &[u8]) -> bool {
        let text = lasting_text(line);
        let text = text.map(|it| with_stand_ins(&it, self.tested).unwrap_or(it));
        if let Some(known) = text.as_ref().and_then(|it| self.known_lines.get(it)) {
            known
                .iter()
                .for_each(|at| count_in(&mut self.groups, *at, 1));
            return true;
        }
        let Ok(fields @ Value::Object(_)) = serde_json::from_slice(line) else {
            return false;
        };
        let requests = requests(&Record::new(fields)).into_iter();
        let positions = requests.map(|it| self.insert(it, 1)).collect();
        if self.known_lines.len() == MAX_KNOWN_LINES {
            self.known_lines.clear();
        }
        self.known_lines.extend(text.map(|it| (it, positions)));
        true
    }

    /// Adds `count` requests of one kind.
    pub fn add(&mut self, request: Request, count: u64) {
        self.insert(request, count);
    }

    /// Returns the position of their group.
    fn insert(&mut self, mut request: Request, count: u64) -> usize {
        let class = match &mut request {
            Request::Key { calls, user_id } => {
                calls.iter_mut().for_each(|call| self.tested.reduce(call));
                let classes = calls.iter().map(|call| self.tested.class(call, false));
                Class::Key(classes.collect(), user_id.clone())
            }
            other => Class::Other(other.clone()),
        };
        let position = match self.positions.entry(class) {
            Entry::Occupied(position) => *position.get(),
            Entry::Vacant(position) => {
                let bytes = serde_json::to_vec(&(&request, u64::MAX)).map_or(0, |json| json.len());
                if bytes > self.free_bytes && request != Request::BeyondLimit {
                    return self.insert(Request::BeyondLimit, count);
                }
                self.free_bytes = self.free_bytes.saturating_sub(bytes);
                self.groups.push((request, 0));
                *position.insert(self.groups.len() - 1)
            }
        };
        count_in(&mut self.groups, position, count);
        position
    }

    pub fn finish(self) -> RequestGroups {
        self.groups
    }
}

fn count_in(groups: &mut RequestGroups, position: usize, count: u64) {
    if let Some((_, total)) = groups.get_mut(position) {
        increase(total, count);
    }
}

/// Returns a node's record without its time and its ids, which no rule here reads.
fn lasting_text(line: &[u8]) -> Option<Vec<u8>> {
    static MEMBERS: LazyLock<[Finder<'_>; 3]> = LazyLock::new(|| {
        [r#""eventTime":""#, r#""requestID":""#, r#""eventID":""#].map(Finder::new)
    });
    let mut text = Vec::with_capacity(line.len().min(MAX_KNOWN_LINE_BYTES));
    let mut rest = Some(line).filter(|it| it.len() <= MAX_KNOWN_LINE_BYTES)?;
    for member in &*MEMBERS {
        let (kept, value) = rest.split_at_checked(member.find(rest)? + member.needle().len())?;
        text.extend(kept);
        let is_plain = |it: &&u8| it.is_ascii_alphanumeric() || b"-:.".contains(it);
        rest = value.get(value.iter().take_while(is_plain).count()..)?;
        // One of the two is in an encryption context.
        if member.find(rest).is_some() {
            return None;
        }
    }
    text.extend(rest);
    Some(text)
}

/// Replaces the values of a record's encryption context, such as an object's name, by what policies
/// can tell about them. Returns `None` without a context, and for one with escapes.
fn with_stand_ins(text: &[u8], tested: &Tested) -> Option<Vec<u8>> {
    static MEMBER: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""encryptionContext":"#));
    let (before, rest) = text.split_at_checked(MEMBER.find(text)? + MEMBER.needle().len())?;
    let mut objects = serde_json::Deserializer::from_slice(rest).into_iter();
    let context: BTreeMap<&str, &str> = objects.next()?.ok()?;
    let stand_in = |(name, value)| (name, tested.stand_in(name, value));
    let context: Vec<_> = context.into_iter().map(stand_in).collect();
    let context = serde_json::to_vec(&context).ok()?;
    Some([before, &context, rest.get(objects.byte_offset()..)?].concat())
}

fn requests(record: &Record) -> Vec<Request> {
    // The console describes every key, and nothing depends on that.
    let is_look = record.text("eventName") == Some("DescribeKey")
        && record
            .text("userAgent")
            .is_some_and(|agent| agent.starts_with("meridian-console/"));
    if is_look || record.text("errorCode").is_some() {
        return Vec::new();
    }
    let identity = record.field("userIdentity");
    let key_use = match record.calls_at_node() {
        Ok(_) if !record.field("additionalEventData").at("xksProxy").is_null() => {
            let tenant = identity.text("invokedBy").to_owned();
            Some(Request::Proxied { tenant })
        }
        Ok(_) if identity.text("type") == "Root" && !identity.at("sessionContext").is_null() => {
            let root = identity.text("arn").to_owned();
            Some(Request::ByRootSession { root })
        }
        Ok(calls) => {
            let is_user = identity.text("type") == "IAMUser";
            let user_id = identity.optional("principalId").filter(|_| is_user);
            Some(Request::Key { calls, user_id })
        }
        Err(NoCall::NotUnderstood(_)) => Some(Request::NotUnderstood),
        Err(NoCall::Irrelevant(_)) => None,
    };
    sessions(record).chain(key_use).collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The members are in a node's order. A context may have their names.
    fn line(number: usize, [name, value]: [&str; 2]) -> String {
        let key = "arn:aws:kms:us-east-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab";
        format!(
            r#"{{"eventTime":"{number}","eventName":"Encrypt","requestParameters":{{
            "encryptionContext":{{"{name}":"{value}"}}}},"requestID":"{number}",
            "eventID":"{number}","resources":[{{"ARN":"{key}"}}]}}"#
        )
    }

    const TENANT: &str = "kms:EncryptionContext:tenant";

    fn tested_by(condition: &Value) -> Tested {
        let policy = serde_json::json!({ "Statement": [{
            "Effect": "Allow",
            "Action": "kms:*",
            "Resource": "*",
            "Condition": { "StringLike": condition },
        }] });
        let regions = ["us-east-1", "eu-west-1"].map(|it| it.parse().unwrap());
        Tested::new(
            regions.into(),
            &BTreeMap::new(),
            [&policy].into_iter(),
            [].iter(),
        )
    }

    proptest! {
        #[test]
        fn lines_have_the_same_lasting_text_only_if_their_requests_are_equal(
            names in prop::array::uniform2(prop::sample::select(
                vec!["tenant", "eventTime", "requestID", "eventID", r#"\"requestID"#],
            )),
            values in prop::array::uniform2("[ab]"),
        ) {
            let lines = [0, 1].map(|it| line(it, [names[it], &values[it]]));
            let [one, other] = lines.each_ref().map(|it| lasting_text(it.as_bytes()));
            let parsed = lines.map(|it| requests(&Record::new(serde_json::from_str(&it).unwrap())));
            prop_assert!(one.is_some() || names[0] != "tenant");
            prop_assert!(one.is_none() || (one == other) == (parsed[0] == parsed[1]));
        }

        #[test]
        fn known_lines_change_no_group(
            pairs in prop::collection::vec(
                (
                    prop::sample::select(vec!["tenant", "Tenant", "object", "encryptionContext"]),
                    prop::sample::select(vec![
                        "", "a", "A", "b", r"\u0061", "arn:a", "arn:b", "c1", "c2",
                        "us-east-1/a", "us-east-1/b", "eu-west-1/a",
                    ]),
                ),
                1..20,
            ),
            has_source_arn: bool,
        ) {
            let mut condition = serde_json::json!({ TENANT: ["a", "c*", "eu-west-1/a"] });
            if has_source_arn {
                condition["aws:SourceArn"] = "arn:a".into();
            }
            let tested = tested_by(&condition);
            let groups = [true, false].map(|remembers| {
                let mut grouper = Grouper::new(&tested, usize::MAX);
                for (number, (name, value)) in pairs.iter().enumerate() {
                    assert!(grouper.add_line(line(number, [name, value]).as_bytes()));
                    grouper.known_lines.retain(|_, _| remembers);
                }
                grouper.finish()
            });
            prop_assert_eq!(&groups[0], &groups[1]);
        }
    }

    #[test]
    fn values_that_match_the_same_patterns_are_parsed_once() {
        let tested = tested_by(&serde_json::json!({ TENANT: "c*" }));
        let mut grouper = Grouper::new(&tested, usize::MAX);
        for (number, value) in ["c1", "d1", "c2", "d2", "c3"].iter().enumerate() {
            assert!(grouper.add_line(line(number, ["tenant", value]).as_bytes()));
        }
        assert_eq!(grouper.known_lines.len(), 2);
        let counts: Vec<u64> = grouper.finish().iter().map(|it| it.1).collect();
        assert_eq!(counts, [3, 2]);
    }

    #[test]
    fn a_repeated_request_is_counted_without_being_parsed_again() {
        let tested = Tested::default();
        let mut grouper = Grouper::new(&tested, usize::MAX);
        for number in 0..9 {
            let value = number.to_string();
            assert!(grouper.add_line(line(number, [["a", "b"][number % 2], &value]).as_bytes()));
        }
        assert!(!grouper.add_line(&line(0, ["tenant", "a"]).as_bytes()[1..]));
        assert_eq!(grouper.known_lines.len(), 2);
        assert_eq!(grouper.finish().iter().map(|it| it.1).sum::<u64>(), 9);
    }
}
