//! Hands the requests of other programs to a drill, which judges the user's application by them.
//!
//! The gateway records only while a drill collects, and only in memory. It keeps no plaintext and
//! no secret access key.

use kms_os::span::whole_ms;
use kms_types::{AccountId, KeyArn, Region};
use meridian_services::ItemDigests;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::{BTreeSet, VecDeque},
    time::{Duration, Instant},
};

pub use kms_failover::outage::{RequestResult, RequestTarget};

use crate::key_use::{CallerId, KeyRequest, KeyUse, key_of_ciphertext};

/// How many requests one reply of the supervisor has; they must fit its line.
pub const PAGE_SIZE: usize = 100;
/// The Region of IAM's control plane and of the global STS endpoint on AWS.
pub(crate) const GLOBAL_REGION: &str = "us-east-1";
const MAX_UNCOLLECTED: usize = 20_000;
const MAX_CONTEXT_PAIRS: usize = 16;
const MAX_TEXT_CHARS: usize = 300;
/// A recording ends by itself, because a drill that is killed cannot end it.
const LEASE: Duration = Duration::from_secs(60);

/// The stated length of an application's sessions in a drill.
pub const SHORT_SESSION_MS: u64 = 10_000;

/// What a drill asks of the recording with its id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordingCommand {
    /// Starts it, in the place of any other.
    Start {
        /// Whether all services share the outages of Regions, as on AWS.
        aws_rules: bool,
    },
    /// From now on, STS states an early expiration, so that clients renew their sessions during the
    /// drill. The sessions stay valid for their usual time.
    ShortenSessions {
        /// The access key whose sessions are left alone.
        except: Option<String>,
    },
    /// Takes the next page of requests.
    Collect,
    /// Ends it.
    Stop,
}

/// A request for any service. It is reported on arrival, and again when it has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedRequest {
    /// The same in both reports.
    pub id: u64,
    /// The time of arrival, since the start of the recording.
    pub at_ms: u64,
    /// Absent while it is pending.
    pub took_ms: Option<u64>,
    /// The client's `AWS_SDK_UA_APP_ID`.
    pub app_id: Option<String>,
    /// What was asked.
    pub target: RequestTarget,
    /// What the client received.
    pub result: RequestResult,
    /// The keys that it used, or the ciphertext that it could not decrypt.
    pub uses: Vec<KeyUse>,
    /// The caller and the request, if KMS has refused it.
    #[serde(default)]
    pub refused: Option<(CallerId, KeyRequest)>,
    /// Set for an unsigned STS request. Only the endpoint that it was meant for would tell its
    /// Region, so that of the target is a guess.
    #[serde(default)]
    pub has_unknown_region: bool,
    /// The first pairs of its encryption context, each as `NAME=VALUE`.
    #[serde(default)]
    pub context: Vec<String>,
    /// Whether it has more pairs, or longer ones.
    #[serde(default)]
    pub is_context_cut: bool,
    /// Whether it asks for a session that gets an early expiration.
    #[serde(default)]
    pub is_short_session: bool,
    /// Who has called an emulated service, which uses keys in that caller's name.
    #[serde(default)]
    pub service_caller: Option<CallerId>,
    /// For a write to a bucket or a table, the other Regions that get a copy.
    #[serde(default)]
    pub copied_to: Option<BTreeSet<Region>>,
    /// Digests of the objects or items that it has read or written in an emulated service.
    #[serde(default)]
    pub items: ItemDigests,
}

/// The gateway's recording, if there is one.
#[derive(Default)]
pub(crate) struct Recorder(Mutex<Option<Recording>>);

struct Recording {
    id: u64,
    aws_rules: bool,
    shortens_sessions: bool,
    spared_caller: Option<String>,
    started: Instant,
    collected: Instant,
    last_request: u64,
    requests: VecDeque<RecordedRequest>,
    has_overflowed: bool,
}

/// A request under way. Dropping it records the result, also when the client hangs up.
pub(crate) struct PendingRequest<'a> {
    recorder: &'a Recorder,
    recording: u64,
    started: Instant,
    caller: CallerId,
    input: Value,
    request: RecordedRequest,
}

impl Recorder {
    /// Carries out a drill's command. An error says why requests have been missed.
    pub(crate) fn execute(
        &self,
        id: u64,
        command: RecordingCommand,
    ) -> Result<Vec<RecordedRequest>, &'static str> {
        let mut current = self.current();
        match (command, current.as_mut().filter(|it| it.id == id)) {
            (RecordingCommand::Start { aws_rules }, _) => {
                *current = Some(Recording {
                    id,
                    aws_rules,
                    shortens_sessions: false,
                    spared_caller: None,
                    started: Instant::now(),
                    collected: Instant::now(),
                    last_request: 0,
                    requests: VecDeque::new(),
                    has_overflowed: false,
                });
            }
            (_, None) => return Err("the recording has expired, or another drill has replaced it"),
            (RecordingCommand::Stop, Some(_)) => *current = None,
            (RecordingCommand::ShortenSessions { except }, Some(recording)) => {
                recording.shortens_sessions = true;
                recording.spared_caller = except;
            }
            (RecordingCommand::Collect, Some(recording)) => {
                recording.collected = Instant::now();
                if std::mem::take(&mut recording.has_overflowed) {
                    return Err("requests arrived faster than the drill could read them");
                }
                let count = recording.requests.len().min(PAGE_SIZE);
                return Ok(recording.requests.drain(..count).collect());
            }
        }
        Ok(Vec::new())
    }

    pub(crate) fn has_aws_rules(&self) -> bool {
        self.current().as_ref().is_some_and(|it| it.aws_rules)
    }

    /// Records the arrival of a request, if a drill collects.
    pub(crate) fn begin(
        &self,
        service: &str,
        operation: &str,
        region: Option<&Region>,
        caller: Option<String>,
        request: &http::Request<bytes::Bytes>,
    ) -> Option<PendingRequest<'_>> {
        self.current().as_ref()?;
        // What a service does in a role of its own is no work of the user's programs.
        let is_service = caller
            .as_ref()
            .is_some_and(|it| it.ends_with(".amazonaws.com"));
        if service == "sts" && is_service
            || request
                .headers()
                .contains_key(meridian_services::BACKGROUND_HEADER)
        {
            return None;
        }
        let input: Value = serde_json::from_slice(request.body()).unwrap_or_default();
        let role = || {
            let mut form = form_urlencoded::parse(request.body());
            form.find(|(name, _)| service == "sts" && name == "RoleArn")
        };
        let target = RequestTarget {
            service: service.to_owned(),
            operation: operation.to_owned(),
            region: region.cloned().or_else(|| GLOBAL_REGION.parse().ok())?,
            key: named_key(&input).or_else(|| Some(role()?.1.into_owned())),
        };
        self.record(target, region.is_none(), caller, input, request)
    }

    fn record(
        &self,
        target: RequestTarget,
        has_unknown_region: bool,
        caller: Option<String>,
        input: Value,
        request: &http::Request<bytes::Bytes>,
    ) -> Option<PendingRequest<'_>> {
        let mut current = self.current();
        let recording = current.as_mut()?;
        let user_agent = request.headers().get(http::header::USER_AGENT);
        let mut words = user_agent
            .and_then(|it| it.to_str().ok())
            .unwrap_or_default()
            .split(' ');
        recording.last_request += 1;
        let mut arrived = RecordedRequest {
            id: recording.last_request,
            at_ms: whole_ms(recording.started.elapsed()).unwrap_or_default(),
            took_ms: None,
            app_id: words
                .find_map(|word| word.strip_prefix("app/"))
                .map(shortened),
            target: RequestTarget {
                service: shortened(&target.service),
                operation: shortened(&target.operation),
                key: target.key.as_deref().map(shortened),
                ..target
            },
            result: RequestResult::NoResponse,
            uses: Vec::new(),
            refused: None,
            has_unknown_region,
            context: context_pairs(&input)
                .take(MAX_CONTEXT_PAIRS)
                .map(|it| shortened(&it))
                .collect(),
            is_context_cut: context_pairs(&input)
                .enumerate()
                .any(|(index, pair)| index >= MAX_CONTEXT_PAIRS || pair != shortened(&pair)),
            is_short_session: false,
            service_caller: None,
            copied_to: None,
            items: ItemDigests::default(),
        };
        arrived.is_short_session = recording.shortens_sessions
            && arrived.target.begins_session()
            && !has_unknown_region
            && caller != recording.spared_caller;
        recording.push(arrived.clone());
        Some(PendingRequest {
            recorder: self,
            recording: recording.id,
            started: Instant::now(),
            caller: CallerId::of(caller.unwrap_or_default(), request),
            input,
            request: arrived,
        })
    }

    /// The same for an emulated service, of whose requests only the target is kept.
    pub(crate) fn begin_other(
        &self,
        target: impl FnOnce() -> RequestTarget,
        caller: Option<&str>,
        bodiless: &http::Request<bytes::Bytes>,
    ) -> Option<PendingRequest<'_>> {
        self.current().as_ref()?;
        let id = caller.map(str::to_owned);
        let mut pending = self.record(target(), false, id, Value::Null, bodiless)?;
        pending.request.service_caller = caller.map(|_| pending.caller.clone());
        Some(pending)
    }

    fn current(&self) -> MutexGuard<'_, Option<Recording>> {
        let mut current = self.0.lock();
        current.take_if(|it| it.collected.elapsed() > LEASE);
        current
    }
}

impl Recording {
    fn push(&mut self, request: RecordedRequest) {
        match self.requests.len() < MAX_UNCOLLECTED {
            true => self.requests.push_back(request),
            false => self.has_overflowed = true,
        }
    }
}

impl PendingRequest<'_> {
    pub(crate) fn note_data(&mut self, items: ItemDigests, copied_to: Option<BTreeSet<Region>>) {
        self.request.items = items;
        self.request.copied_to = copied_to;
    }

    /// Returns STS's response with an early expiration, if this session is to have one.
    pub(crate) fn shortened_session(&self, body: &[u8]) -> Option<String> {
        let body = self.request.is_short_session.then_some(body)?;
        let (before, rest) = str::from_utf8(body).ok()?.split_once("<Expiration>")?;
        let (_, after) = rest.split_once("</Expiration>")?;
        let end = kms_os::system::now().plus_millis(SHORT_SESSION_MS);
        let end = end.format("%Y-%m-%dT%H:%M:%SZ");
        Some(format!("{before}<Expiration>{end}</Expiration>{after}"))
    }

    pub(crate) fn respond(mut self, status: http::StatusCode, body: &[u8]) {
        let output: Value = serde_json::from_slice(body).unwrap_or_default();
        if status.is_success() {
            self.request.result = RequestResult::Succeeded;
            self.request.uses = KeyUse::all_of(
                &self.request.target.operation,
                &self.caller,
                &self.input,
                &output,
            );
            return;
        }
        let in_xml = || {
            str::from_utf8(body)
                .ok()?
                .split_once("<Code>")?
                .1
                .split('<')
                .next()
        };
        let code = output.get("__type").and_then(Value::as_str).or_else(in_xml);
        let code = shortened(code.unwrap_or(status.as_str()));
        self.request.result = match status.is_server_error() || code.starts_with("Throttling") {
            true => RequestResult::Failed(code),
            false => RequestResult::Refused(code),
        };
        let target = &self.request.target;
        if matches!(self.request.result, RequestResult::Refused(_)) && target.service == "kms" {
            let request = KeyRequest::new(&target.operation, &self.input);
            self.request.refused = Some((self.caller.clone(), request));
        }
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        let target = &self.request.target;
        if self.request.uses.is_empty()
            && target.operation == "Decrypt"
            && let Some(key) = key_of_ciphertext(&self.input)
        {
            // A ciphertext names neither its Region nor its account; the drill may know better.
            let guess = KeyArn {
                region: target.region.clone(),
                account: AccountId::LOCAL,
                key,
            };
            let output = serde_json::json!({ "KeyId": guess });
            self.request.uses = KeyUse::all_of("Decrypt", &self.caller, &self.input, &output);
        }
        self.request.took_ms = Some(whole_ms(self.started.elapsed()).unwrap_or_default());
        if let Some(recording) = self
            .recorder
            .current()
            .as_mut()
            .filter(|it| it.id == self.recording)
        {
            recording.push(self.request.clone());
        }
    }
}

fn named_key(input: &Value) -> Option<String> {
    let text = |name| input.get(name).and_then(Value::as_str);
    text("KeyId")
        .or(text("DestinationKeyId"))
        .map(str::to_owned)
        .or_else(|| Some(key_of_ciphertext(input)?.to_string()))
}

fn context_pairs(input: &Value) -> impl Iterator<Item = String> {
    let pairs = input
        .get("EncryptionContext")
        .or(input.get("DestinationEncryptionContext"))
        .and_then(Value::as_object)
        .into_iter()
        .flatten();
    pairs.filter_map(|(name, value)| Some(format!("{name}={}", value.as_str()?)))
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::{RecordingCommand::*, *};

    const START: RecordingCommand = Start { aws_rules: false };

    fn begin(recorder: &Recorder) -> Option<PendingRequest<'_>> {
        let request = http::Request::builder()
            .header("user-agent", "Boto3/1 app/ours")
            .body(r#"{"KeyId":"alias/a","Plaintext":"c2VjcmV0"}"#.into());
        recorder.begin(
            "kms",
            "Encrypt",
            Some(&"us-east-1".parse().unwrap()),
            None,
            &request.unwrap(),
        )
    }

    #[test]
    fn a_request_is_reported_twice_with_its_ciphertext_and_without_its_plaintext() {
        let recorder = Recorder::default();
        assert!(begin(&recorder).is_none());
        recorder.execute(1, START).unwrap();
        let key = "arn:aws:kms:us-east-1:000000000000:key/1234abcd-12ab-44cd-96ef-1234567890ab";
        let output =
            serde_json::json!({ "KeyId": key, "CiphertextBlob": "AQID", "Plaintext": "c2VjcmV0" });
        begin(&recorder)
            .unwrap()
            .respond(http::StatusCode::OK, output.to_string().as_bytes());
        let page = recorder.execute(1, Collect).unwrap();
        assert_eq!(
            (page[0].took_ms, page[0].app_id.as_deref()),
            (None, Some("ours"))
        );
        assert_eq!(page[1].uses[0].ciphertext.as_deref(), Some("AQID"));
        assert_eq!(page[1].uses[0].alias.as_deref(), Some("alias/a"));
        assert!(!serde_json::to_string(&page).unwrap().contains("c2VjcmV0"));
    }

    #[test]
    fn only_the_sessions_that_follow_the_command_are_short_and_not_the_spared_callers() {
        let recorder = Recorder::default();
        let is_short = |operation, caller: &str| {
            let region = "us-east-1".parse().unwrap();
            let request = http::Request::default();
            let pending = recorder.begin(
                "sts",
                operation,
                Some(&region),
                Some(caller.into()),
                &request,
            );
            let body = b"<A><Expiration>2999-01-01T00:00:00Z</Expiration></A>";
            let shortened = pending.unwrap().shortened_session(body);
            shortened.is_some_and(|it| !it.contains("2999") && it.ends_with("Z</Expiration></A>"))
        };
        recorder.execute(1, START).unwrap();
        assert!(!is_short("AssumeRole", "app"));
        let except = Some("drill".to_owned());
        recorder.execute(1, ShortenSessions { except }).unwrap();
        assert!(is_short("AssumeRole", "app") && is_short("GetSessionToken", "app"));
        assert!(!is_short("AssumeRole", "drill") && !is_short("GetCallerIdentity", "app"));
    }

    #[test]
    fn a_drill_learns_that_it_has_missed_requests() {
        let recorder = Recorder::default();
        recorder.execute(1, START).unwrap();
        (0..=MAX_UNCOLLECTED / 2).for_each(|_| drop(begin(&recorder)));
        assert!(recorder.execute(1, Collect).is_err());
        assert_eq!(recorder.execute(1, Collect).unwrap().len(), PAGE_SIZE);
        recorder.execute(2, START).unwrap();
        assert!(recorder.execute(1, Collect).is_err() && recorder.execute(1, Stop).is_err());
        assert_eq!(recorder.execute(2, Collect), Ok(Vec::new()));
    }
}
