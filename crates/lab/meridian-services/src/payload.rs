//! Streams a request body while checking it against the request's signature.
//!
//! The end of a body is withheld until all of it is verified. The emulator therefore sees a
//! truncated request instead of a forged one.

use aws_lc_rs::digest;
use bytes::{Bytes, BytesMut};
use futures::stream;
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use kms_sigv4_verify::{SignatureError, delegated::SignatureClaim};
use std::{mem, sync::Arc};

use crate::{
    Front,
    error::{Error, Result},
};

/// The body of a request or a response.
pub type Body = UnsyncBoxBody<Bytes, Error>;

pub(crate) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";
/// The limit of a body that is read into memory. Lambda's largest request has 70 MB.
const MAX_BUFFERED_BYTES: usize = 128 << 20;
const MAX_CHUNK_BYTES: usize = 16 << 20;
/// The limit of a chunk's first line, and of the trailer.
const MAX_FRAMING_BYTES: usize = 4096;

/// Returns a body that consists of `bytes`.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into())
        .map_err(|never| match never {})
        .boxed_unsync()
}

pub(crate) async fn read(mut body: Body) -> Result<Bytes> {
    let mut bytes = BytesMut::new();
    while let Some(data) = next_data(&mut body).await? {
        if bytes.len() + data.len() > MAX_BUFFERED_BYTES {
            return Err(Error::api(
                413,
                "RequestEntityTooLarge",
                format!("The body exceeds {MAX_BUFFERED_BYTES} bytes."),
            ));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes.freeze())
}

/// Wraps `body` so that it fails unless it matches `declared`, its `x-amz-content-sha256`.
pub(crate) fn verified(
    body: Body,
    declared: &str,
    front: &Arc<Front>,
    claim: SignatureClaim,
) -> Body {
    let check = match declared {
        UNSIGNED | "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => return body,
        _ if declared.starts_with("STREAMING-AWS4-HMAC-SHA256-PAYLOAD") => {
            Check::Chunks(Box::new(SignedChunks {
                front: front.clone(),
                claim,
                buffer: BytesMut::new(),
                has_last_chunk: false,
                has_trailer: declared.ends_with("-TRAILER"),
            }))
        }
        _ => Check::Hash(
            Box::new(digest::Context::new(&digest::SHA256)),
            declared.to_ascii_lowercase(),
        ),
    };
    let frames = stream::try_unfold(Some((body, check, Bytes::new())), |state| async {
        let Some((mut body, mut check, withheld)) = state else {
            return Ok(None);
        };
        let next = match next_data(&mut body).await? {
            Some(data) => check
                .update(&data)
                .await
                .map(|()| Some((body, check, data)))?,
            None => check.finish().await.map(|()| None)?,
        };
        Ok::<_, Error>(Some((Frame::data(withheld), next)))
    });
    StreamBody::new(frames).boxed_unsync()
}

async fn next_data(body: &mut Body) -> Result<Option<Bytes>> {
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame?.into_data().ok().filter(|data| !data.is_empty()) {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

enum Check {
    Hash(Box<digest::Context>, String),
    Chunks(Box<SignedChunks>),
}

impl Check {
    async fn update(&mut self, data: &[u8]) -> Result<()> {
        match self {
            Self::Hash(hash, _) => hash.update(data),
            Self::Chunks(chunks) => chunks.update(data).await?,
        }
        Ok(())
    }

    async fn finish(self) -> Result<()> {
        match self {
            Self::Hash(hash, declared) => match hex::encode(hash.finish()) == declared {
                true => Ok(()),
                false => Err(SignatureError::PayloadHash.into()),
            },
            Self::Chunks(mut chunks) => chunks.finish().await,
        }
    }
}

/// Verifies an `aws-chunked` body. A chunk is `SIZE;chunk-signature=HEX\r\nDATA\r\n`.
struct SignedChunks {
    front: Arc<Front>,
    claim: SignatureClaim,
    buffer: BytesMut,
    has_last_chunk: bool,
    has_trailer: bool,
}

impl SignedChunks {
    async fn update(&mut self, data: &[u8]) -> Result<()> {
        self.buffer.extend_from_slice(data);
        while !self.has_last_chunk {
            let Some(end) = self
                .buffer
                .iter()
                .take(MAX_FRAMING_BYTES)
                .position(|byte| *byte == b'\n')
            else {
                break;
            };
            let (size, signature) = self
                .buffer
                .get(..end)
                .and_then(parse_chunk_header)
                .ok_or_else(malformed)?;
            // The last chunk is empty, and the trailer follows its first line.
            let length = end + 1 + if size == 0 { 0 } else { size + 2 };
            if self.buffer.len() < length {
                return Ok(());
            }
            let data = self
                .buffer
                .split_to(length)
                .split_off(end + 1)
                .split_to(size);
            self.claim.advance_to_chunk(&data, &signature);
            self.front.verify(&self.claim).await?;
            self.has_last_chunk = size == 0;
        }
        match self.buffer.len() <= MAX_FRAMING_BYTES {
            true => Ok(()),
            false => Err(malformed()),
        }
    }

    async fn finish(&mut self) -> Result<()> {
        let rest = mem::take(&mut self.buffer);
        let rest = str::from_utf8(&rest)
            .ok()
            .filter(|_| self.has_last_chunk)
            .ok_or_else(malformed)?
            .trim();
        if !self.has_trailer && rest.is_empty() {
            return Ok(());
        }
        let (trailer, signature) = rest
            .split_once("x-amz-trailer-signature:")
            .ok_or_else(malformed)?;
        self.claim
            .advance_to_trailer(&(trailer.trim().replace('\r', "") + "\n"), signature.trim());
        self.front.verify(&self.claim).await.map(drop)
    }
}

fn parse_chunk_header(line: &[u8]) -> Option<(usize, String)> {
    let (size, signature) = str::from_utf8(line)
        .ok()?
        .trim_end()
        .split_once(";chunk-signature=")?;
    let size = usize::from_str_radix(size, 16).ok()?;
    (size <= MAX_CHUNK_BYTES).then(|| (size, signature.to_owned()))
}

fn malformed() -> Error {
    Error::client(
        "IncompleteBody",
        format!("The body has a malformed chunk, or one of over {MAX_CHUNK_BYTES} bytes."),
    )
}
