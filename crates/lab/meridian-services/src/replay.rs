//! Returns the emulator to an earlier state, by resetting it and repeating the recorded requests.
//!
//! The emulator then draws other ids. They are translated in all later traffic, so that clients and
//! the cluster keep the first ones. Users' payloads are left as they are.

mod payloads;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use serde_json::Value;
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

use crate::{
    Body, Front,
    context::Context,
    emulator::Emulator,
    error::{Error, Result},
    form::Form,
    full,
    headers::HeadersExt,
    json::JsonExt,
    payload, protocol,
    services::sqs::key_history,
    settings::SEEN,
    shared::{adoption, refusal},
};
pub(crate) use payloads::AnonymousS3;
use payloads::Payloads;

const MAX_RECORDED_BYTES: usize = 512 << 20;
/// An endless recording costs a long-lived emulator memory, and each reset time.
const MAX_ENDLESS_BYTES: usize = 128 << 20;
const MAX_ENDLESS_REQUESTS: usize = 10_000;
/// Shorter words are not taken for ids.
const MIN_ID_BYTES: usize = 8;
const STACK_TIMEOUT: Duration = Duration::from_secs(120);
const STACK_PAUSE: Duration = Duration::from_millis(20);

type Ids = HashMap<Vec<u8>, Vec<u8>>;
type Exchange = (Request<Bytes>, Response<Bytes>);

/// A state of the emulator, with the front's records of it.
pub struct Checkpoint {
    exchanges: Vec<Exchange>,
    records: Vec<(String, Value)>,
}

#[derive(Default)]
pub(crate) struct Replay {
    recording: Option<Vec<Exchange>>,
    recorded_bytes: usize,
    /// Whether the recording continues after a checkpoint. At a limit it ends, and no request
    /// fails.
    is_endless: bool,
    to_emulator: Ids,
    from_emulator: Ids,
    /// The values with ids that clients have put into Parameter Store. All others are a stack's.
    parameter_values: HashSet<String>,
    /// CloudFormation's recorded responses, which have the templates and their parameters.
    stack_text: String,
}

impl Front {
    /// Empties the emulator, and records its requests until [`Self::checkpoint`].
    pub async fn start_recording(self: &Arc<Self>) -> Result<()> {
        self.clone().reset_emulator().await?;
        self.emulator.replay.lock().recording = Some(Vec::new());
        Ok(())
    }

    /// Records all further requests, for any number of checkpoints. The emulator keeps its data.
    pub fn record_endlessly(&self) {
        *self.emulator.replay.lock() = Replay::endless();
    }

    /// Returns the present state, and ends a recording that is not endless.
    pub fn checkpoint(self: Arc<Self>) -> BoxFuture<'static, Result<Checkpoint>> {
        Box::pin(async move {
            adoption::catch_up(&Context::new(
                &self,
                "",
                &self.settings.default_region,
                kms_types::AccountId::LOCAL,
            ))
            .await;
            let exchanges = self.emulator.replay.lock().exchanges()?;
            let mut records = self.store.list::<Value>("")?;
            // Resources will have other creation times.
            records.retain(|(name, _)| !name.starts_with(SEEN));
            Ok(Checkpoint { exchanges, records })
        })
    }

    /// A function has its event and its variables from the emulator, and so the ids drawn anew.
    pub(crate) fn with_first_ids(&self, text: &[u8]) -> Vec<u8> {
        translated(text, &self.emulator.replay.lock().from_emulator)
    }

    /// Returns to a checkpoint. The result names its requests that the emulator has refused now.
    pub fn restore(self: Arc<Self>, checkpoint: &Checkpoint) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let is_endless = std::mem::take(&mut *self.emulator.replay.lock()).is_endless;
            let refused = self.repeat_all(checkpoint).await;
            if is_endless {
                let mut replay = self.emulator.replay.lock();
                replay.is_endless = true;
                replay.recording = refused.is_ok().then(|| checkpoint.exchanges.clone());
                replay.recorded_bytes = checkpoint.exchanges.iter().map(size).sum();
            }
            refused
        })
    }

    async fn repeat_all(self: &Arc<Self>, checkpoint: &Checkpoint) -> Result<Vec<String>> {
        self.clone().reset_emulator().await?;
        self.emulator.replay.lock().stack_text = checkpoint.stack_text();
        let mut known = HashSet::new();
        let mut refused = Vec::new();
        for (request, first) in &checkpoint.exchanges {
            known.extend(
                words(request.uri().to_string().as_bytes())
                    .chain(words(request.body()))
                    .map(<[u8]>::to_vec),
            );
            let again = self.emulator.repeat(request, first).await?;
            if first.status().is_success() && !again.status().is_success() {
                refused.push(describe_refusal(request, &again));
            }
            let mut replay = self.emulator.replay.lock();
            replay.learn(first.body(), again.body(), &mut known);
            for (name, value) in first.headers() {
                let other = again.headers().get(name).unwrap_or(value);
                replay.learn(value.as_bytes(), other.as_bytes(), &mut known);
            }
        }
        for (name, record) in &checkpoint.records {
            self.store.put(name, record).await?;
        }
        key_history::forget_earlier_keys(&self.store).await?;
        Ok(refused)
    }
}

impl Checkpoint {
    fn stack_text(&self) -> String {
        let of_stacks = self.exchanges.iter().filter(|(request, _)| {
            let signature = request.headers().text("authorization");
            signature.is_some_and(|it| it.contains("/cloudformation/"))
        });
        of_stacks
            .map(|(_, response)| String::from_utf8_lossy(response.body()))
            .collect()
    }
}

impl Emulator {
    /// Sends a request once.
    pub(crate) async fn send(&self, request: Request<Body>) -> Result<Response<Body>> {
        let is_recorded = self.replay.lock().records(request.headers());
        match is_recorded {
            true => self.record(request).await,
            false => self.translate(request).await,
        }
    }

    async fn translate(&self, request: Request<Body>) -> Result<Response<Body>> {
        if self.replay.lock().to_emulator.is_empty() {
            return self.transmit(request).await;
        }
        let (mut head, mut body) = request.into_parts();
        let payloads = Payloads::of(&head);
        let uri = payloads.translated_url(&head.uri.to_string(), &self.replay.lock().to_emulator);
        head.uri = uri.try_into().map_err(Error::internal)?;
        translate_headers(
            &mut head.headers,
            &payloads,
            &self.replay.lock().to_emulator,
        );
        if !payloads.fills_request {
            let bytes = payload::read(body).await?;
            let mut replay = self.replay.lock();
            if protocol::target(&head) == "AmazonSSM.PutParameter" {
                replay.note_parameter(&serde_json::from_slice(&bytes).unwrap_or_default());
            }
            body = full(payloads.translated(&bytes, &replay.to_emulator, &replay.parameter_values));
        }
        let (mut head, mut body) = self
            .transmit(Request::from_parts(head, body))
            .await?
            .into_parts();
        translate_headers(
            &mut head.headers,
            &payloads,
            &self.replay.lock().from_emulator,
        );
        if !payloads.fills_response(&head.headers) {
            head.headers.remove("x-amz-crc32");
            let bytes = payload::read(body).await?;
            let replay = self.replay.lock();
            body =
                full(payloads.translated(&bytes, &replay.from_emulator, &replay.parameter_values));
        }
        Ok(Response::from_parts(head, body))
    }

    async fn record(&self, request: Request<Body>) -> Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, payload::read(body).await?);
        let response = self.translate(request.clone().map(full)).await?;
        // Downloads and event streams change nothing, and may be of any length.
        let kind = response.headers().text("content-type").unwrap_or_default();
        let is_download = request.method().is_safe() && response.headers().contains_key("etag");
        if is_download || kind.contains("eventstream") {
            return Ok(response);
        }
        let response = read(response).await?;
        self.replay.lock().add((request, response.clone()))?;
        Ok(response.map(full))
    }

    async fn repeat(
        &self,
        request: &Request<Bytes>,
        first: &Response<Bytes>,
    ) -> Result<Response<Bytes>> {
        let is_running = |it: &Response<Bytes>| {
            String::from_utf8_lossy(it.body()).contains("_IN_PROGRESS</StackStatus>")
        };
        let deadline = Instant::now() + STACK_TIMEOUT;
        loop {
            let again = read(self.send(request.clone().map(full)).await?).await?;
            if !is_running(&again) || is_running(first) {
                return Ok(again);
            } else if Instant::now() > deadline {
                return Err(Error::Internal(
                    "a stack of the setup does not finish".into(),
                ));
            }
            sleep(STACK_PAUSE).await;
        }
    }
}

impl Replay {
    fn endless() -> Self {
        Self {
            recording: Some(Vec::new()),
            is_endless: true,
            ..Self::default()
        }
    }

    /// Begins an endless recording again, because the emulator is empty.
    pub(crate) fn note_reset(&mut self) {
        if self.is_endless {
            *self = Self::endless();
        }
    }

    /// Returns whether to record a request. A large upload ends an endless recording unread.
    fn records(&mut self, headers: &HeaderMap) -> bool {
        let length = headers
            .text("content-length")
            .or(headers.text("x-amz-decoded-content-length"));
        let length: usize = length.and_then(|it| it.parse().ok()).unwrap_or(0);
        let is_full = |recording: &mut Vec<Exchange>| {
            self.recorded_bytes.saturating_add(length) > MAX_ENDLESS_BYTES
                || recording.len() >= MAX_ENDLESS_REQUESTS
        };
        self.recording.take_if(|it| self.is_endless && is_full(it));
        self.recording.is_some()
    }

    fn add(&mut self, exchange: Exchange) -> Result<()> {
        // Each repetition of a long poll would wait again for nothing.
        let is_poll = exchange.0.headers().text("x-amz-target") == Some("AmazonSQS.ReceiveMessage");
        if is_poll && !words(exchange.1.body()).any(|it| it == b"MessageId") {
            return Ok(());
        }
        self.recorded_bytes += size(&exchange);
        if !self.is_endless && self.recorded_bytes > MAX_RECORDED_BYTES {
            return Err(too_large("A setup can exchange 512 MiB with the emulator."));
        }
        if let Some(recording) = &mut self.recording {
            recording.push(exchange);
        }
        Ok(())
    }

    fn exchanges(&mut self) -> Result<Vec<Exchange>> {
        match self.is_endless {
            true => self.recording.clone().ok_or_else(|| {
                too_large("The emulator has had more than 10,000 requests or 128 MiB, which a reset cannot repeat.")
            }),
            false => Ok(self.recording.take().unwrap_or_default()),
        }
    }

    /// Exempts a client's value from translation, unless a stack of the checkpoint needs the new id
    /// in it. The client then gets its value back through the reverse translation.
    fn note_parameter(&mut self, input: &Value) {
        let value = input.text("Value");
        let has_id_of = |ids: &Ids| words(value.as_bytes()).any(|it| ids.contains_key(it));
        if has_id_of(&self.from_emulator)
            || has_id_of(&self.to_emulator) && !self.stack_text.contains(input.text("Name"))
        {
            self.parameter_values.insert(value.to_owned());
        }
    }

    /// Pairs the words in which two responses of one shape differ, unless a client has chosen them.
    fn learn(&mut self, first: &[u8], again: &[u8], known: &mut HashSet<Vec<u8>>) {
        let is_id = |word: &[u8]| {
            let is_time = word
                .iter()
                .all(|byte| byte.is_ascii_digit() || b"-TZ".contains(byte));
            word.len() >= MIN_ID_BYTES && !is_time
        };
        if fields(first).count() != fields(again).count() {
            return;
        }
        let old_words: HashSet<_> = words(first).collect();
        // moto's upload ids vary in length. That does no harm, since requests have them in the URL.
        let is_upload = old_words.contains(&b"UploadId"[..]);
        // A drawn secret has any number of `/` and `+`, and must not hide the ids beside it.
        let pairs = fields(first)
            .zip(fields(again))
            .filter(|(old, new)| words(old).count() == words(new).count());
        for (old, new) in pairs.flat_map(|(old, new)| words(old).zip(words(new))) {
            let is_drawn = is_id(old) && !known.contains(new) && !old_words.contains(new);
            let has_same_length = old.len() == new.len();
            if is_drawn && (has_same_length || is_upload) && known.insert(old.to_vec()) {
                self.to_emulator.insert(old.to_vec(), new.to_vec());
                self.from_emulator
                    .extend(has_same_length.then(|| (new.to_vec(), old.to_vec())));
            }
        }
    }
}

/// Names the service, the action and the error. The parameters may be secret.
fn describe_refusal(request: &Request<Bytes>, response: &Response<Bytes>) -> String {
    let (head, body) = request.clone().into_parts();
    let mut form = Form::default();
    form.add_encoded(if protocol::has_form(&head) {
        &body
    } else {
        b""
    });
    let action = protocol::target(&head).rsplit_once('.').map(|it| it.1);
    let action = action.or(form.non_empty("Action"));
    let action = action.map_or(format!("{} {}", head.method, head.uri.path()), Into::into);
    let service = protocol::signing_name(&head).unwrap_or("unsigned".into());
    let code = refusal(response).map(|it| it.code).unwrap_or_default();
    format!(
        "{service}:{action} with {} {code}",
        response.status().as_u16()
    )
}

fn size((request, response): &Exchange) -> usize {
    request.body().len() + response.body().len()
}

fn too_large(message: &str) -> Error {
    Error::api(413, "RequestEntityTooLarge", message)
}

async fn read(response: Response<Body>) -> Result<Response<Bytes>> {
    let (head, body) = response.into_parts();
    Ok(Response::from_parts(head, payload::read(body).await?))
}

/// Splits text into words and single separators. A percent-encoded byte is a separator.
fn pieces(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = match text.first()? {
            b'%' => text.len().min(3),
            _ => text.iter().take_while(|it| is_in_word(it)).count().max(1),
        };
        text.split_off(..length)
    })
}

fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    pieces(text).filter(|piece| piece.first().is_some_and(is_in_word))
}

/// Splits XML or JSON into names and values.
fn fields(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| b"<\"".contains(byte))
}

fn is_in_word(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'-'
}

/// Keeps the length of the text.
fn translated(text: &[u8], ids: &Ids) -> Vec<u8> {
    pieces(text)
        .flat_map(|piece| ids.get(piece).map_or(piece, Vec::as_slice))
        .copied()
        .collect()
}

fn translate_headers(headers: &mut HeaderMap, payloads: &Payloads, ids: &Ids) {
    for (name, value) in headers {
        let other = match (name.as_str(), str::from_utf8(value.as_bytes())) {
            (name, _) if name.starts_with("x-amz-meta-") => continue,
            ("x-amz-copy-source", Ok(url)) => payloads.translated_url(url, ids),
            _ => translated(value.as_bytes(), ids),
        };
        if let Ok(other) = other.try_into() {
            *value = other;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drawn_ids_are_translated_but_not_times_or_reordered_names() {
        let mut replay = Replay::default();
        let first = b"secret:db-AbCdEf 2026-01-01T09:59 bucket-one bucket-two";
        let again = b"secret:db-UvWxYz 2026-01-01T10:00 bucket-two bucket-one";
        replay.learn(first, again, &mut HashSet::new());
        assert_eq!(replay.to_emulator.len(), 1);
        assert_eq!(
            translated(b"secret%3Adb-AbCdEf&a=%", &replay.to_emulator),
            b"secret%3Adb-UvWxYz&a=%"
        );
    }

    #[test]
    fn an_id_is_translated_whatever_the_secret_beside_it() {
        let mut replay = Replay::default();
        let first = b"<Secret>a/b+c</Secret><Id>AKIAFIRST</Id>";
        let again = b"<Secret>abcde</Secret><Id>AKIAAGAIN</Id>";
        replay.learn(first, again, &mut HashSet::new());
        assert_eq!(translated(b"AKIAFIRST", &replay.to_emulator), b"AKIAAGAIN");
    }

    #[test]
    fn the_id_of_an_upload_is_translated_whatever_its_length() {
        let mut replay = Replay::default();
        replay.learn(
            b"<UploadId>aaaaaaaa</UploadId>",
            b"<UploadId>bbbbbbbbb</UploadId>",
            &mut HashSet::new(),
        );
        assert_eq!(
            translated(b"?uploadId=aaaaaaaa", &replay.to_emulator),
            b"?uploadId=bbbbbbbbb"
        );
    }

    #[test]
    fn an_endless_recording_ends_at_a_limit_without_failing_a_request() {
        let upload =
            HeaderMap::from_iter([(http::header::CONTENT_LENGTH, (MAX_ENDLESS_BYTES + 1).into())]);
        for (count, headers) in [(MAX_ENDLESS_REQUESTS, HeaderMap::new()), (1, upload)] {
            let mut replay = Replay::endless();
            for _ in 0..count {
                assert!(
                    replay.records(&HeaderMap::new()) && replay.add(Exchange::default()).is_ok()
                );
            }
            assert_eq!(replay.exchanges().ok().map(|it| it.len()), Some(count));
            assert!(!replay.records(&headers) && replay.exchanges().is_err());
            replay.note_reset();
            assert!(replay.exchanges().is_ok_and(|it| it.is_empty()));
        }
    }
}
