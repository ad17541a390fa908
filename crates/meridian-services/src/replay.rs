//! Returns the emulator to an earlier state, by resetting it and repeating the recorded requests.
//!
//! The emulator then draws other ids. They are translated in all later traffic, so that clients and
//! the cluster keep the first ones.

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
    full, lock, payload, protocol,
    settings::SEEN,
    shared::adoption,
};

const MAX_RECORDED_BYTES: usize = 512 << 20;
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
    to_emulator: Ids,
    from_emulator: Ids,
}

impl Front {
    /// Empties the emulator, and records its requests until [`Self::checkpoint`].
    pub async fn start_recording(self: &Arc<Self>) -> Result<()> {
        self.clone().reset_emulator().await?;
        lock(&self.emulator.replay).recording = Some(Vec::new());
        Ok(())
    }

    /// Ends the recording.
    pub fn checkpoint(self: Arc<Self>) -> BoxFuture<'static, Result<Checkpoint>> {
        Box::pin(async move {
            adoption::catch_up(&Context::new(
                &self,
                "",
                &self.settings.default_region,
                kms_types::AccountId::LOCAL,
            ))
            .await;
            let exchanges = lock(&self.emulator.replay)
                .recording
                .take()
                .unwrap_or_default();
            let mut records = self.store.list::<Value>("")?;
            // Resources will have other creation times.
            records.retain(|(name, _)| !name.starts_with(SEEN));
            Ok(Checkpoint { exchanges, records })
        })
    }

    /// Returns to a checkpoint.
    pub fn restore(self: Arc<Self>, checkpoint: &Checkpoint) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            *lock(&self.emulator.replay) = Replay::default();
            self.clone().reset_emulator().await?;
            let mut known = HashSet::new();
            for (request, first) in &checkpoint.exchanges {
                known.extend(
                    words(request.uri().to_string().as_bytes())
                        .chain(words(request.body()))
                        .map(<[u8]>::to_vec),
                );
                let again = self.emulator.repeat(request, first).await?;
                let mut replay = lock(&self.emulator.replay);
                replay.learn(first.body(), again.body(), &mut known);
                for (name, value) in first.headers() {
                    let other = again.headers().get(name).unwrap_or(value);
                    replay.learn(value.as_bytes(), other.as_bytes(), &mut known);
                }
            }
            for (name, record) in &checkpoint.records {
                self.store.put(name, record).await?;
            }
            Ok(())
        })
    }
}

impl Emulator {
    /// Sends a request once.
    pub(crate) async fn send(&self, request: Request<Body>) -> Result<Response<Body>> {
        let (is_recorded, is_translated) = {
            let replay = lock(&self.replay);
            (replay.recording.is_some(), !replay.to_emulator.is_empty())
        };
        if is_recorded {
            return self.record(request).await;
        } else if !is_translated {
            return self.transmit(request).await;
        }
        // The content of S3 objects is the user's, and has checksums.
        let (mut head, mut body) = request.into_parts();
        let is_s3 = protocol::signing_name(&head).is_none_or(|name| name == "s3");
        let uri = translated(
            head.uri.to_string().as_bytes(),
            &lock(&self.replay).to_emulator,
        );
        head.uri = uri.try_into().map_err(Error::internal)?;
        translate_headers(&mut head.headers, &lock(&self.replay).to_emulator);
        if !is_s3 || head.uri.query().is_some_and(|it| it.starts_with("delete")) {
            let bytes = payload::read(body).await?;
            body = full(translated(&bytes, &lock(&self.replay).to_emulator));
        }
        let (mut head, mut body) = self
            .transmit(Request::from_parts(head, body))
            .await?
            .into_parts();
        translate_headers(&mut head.headers, &lock(&self.replay).from_emulator);
        if !head.headers.contains_key("etag") {
            head.headers.remove("x-amz-crc32");
            let bytes = payload::read(body).await?;
            body = full(translated(&bytes, &lock(&self.replay).from_emulator));
        }
        Ok(Response::from_parts(head, body))
    }

    async fn record(&self, request: Request<Body>) -> Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, payload::read(body).await?);
        let response = read(self.transmit(request.clone().map(full)).await?).await?;
        let mut replay = lock(&self.replay);
        replay.recorded_bytes += request.body().len() + response.body().len();
        if replay.recorded_bytes > MAX_RECORDED_BYTES {
            return Err(Error::api(
                413,
                "RequestEntityTooLarge",
                "A setup can exchange 512 MiB with the emulator.",
            ));
        }
        replay
            .recording
            .get_or_insert_default()
            .push((request, response.clone()));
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
    /// Pairs the words in which two responses of one shape differ, unless a client has chosen them.
    fn learn(&mut self, first: &[u8], again: &[u8], known: &mut HashSet<Vec<u8>>) {
        let is_id = |word: &[u8]| {
            let is_time = word
                .iter()
                .all(|byte| byte.is_ascii_digit() || b"-TZ".contains(byte));
            word.len() >= MIN_ID_BYTES && !is_time
        };
        if words(first).count() != words(again).count() {
            return;
        }
        let old_words: HashSet<_> = words(first).collect();
        for (old, new) in words(first).zip(words(again)) {
            let is_drawn = is_id(old) && !known.contains(new) && !old_words.contains(new);
            if is_drawn && old.len() == new.len() && known.insert(old.to_vec()) {
                self.to_emulator.insert(old.to_vec(), new.to_vec());
                self.from_emulator.insert(new.to_vec(), old.to_vec());
            }
        }
    }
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

fn translate_headers(headers: &mut HeaderMap, ids: &Ids) {
    for value in headers.values_mut() {
        if let Ok(other) = translated(value.as_bytes(), ids).try_into() {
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
}
