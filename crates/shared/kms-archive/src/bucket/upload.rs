//! An object on its way up, in parts where it is long.

use bytes::Bytes;
use http::{Method, header};
use kms_types::percent;
use std::io::{self, Write};
use tokio::sync::mpsc;

use super::{Bucket, Call, xml};
use crate::{ArchiveError, archive::IfExists};

/// S3 takes parts from 5 MiB on, and ten thousand of them: objects of 80 GB.
const PART_BYTES: usize = 8 << 20;

/// Hands on what is written to it, part by part.
pub(super) struct PartWriter {
    parts: mpsc::Sender<Bytes>,
    part: Vec<u8>,
}

impl PartWriter {
    pub(super) fn new(parts: mpsc::Sender<Bytes>) -> Self {
        Self {
            parts,
            part: Vec::new(),
        }
    }

    /// Sends the last part, unless it is empty.
    pub(super) fn end(mut self) -> io::Result<()> {
        match self.part.is_empty() {
            true => Ok(()),
            false => self.send(),
        }
    }

    fn send(&mut self) -> io::Result<()> {
        let part = std::mem::take(&mut self.part);
        // The upload has failed, and says why.
        let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        self.parts.blocking_send(part.into()).map_err(gone)
    }
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Cloudflare R2 requires that all parts but the last have the same size.
        let bytes = bytes.get(..PART_BYTES - self.part.len()).unwrap_or(bytes);
        self.part.extend_from_slice(bytes);
        if self.part.len() >= PART_BYTES {
            self.send()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct Upload<'a> {
    bucket: &'a Bucket,
    name: &'a str,
    if_exists: IfExists,
    /// Kept back until another one comes: a single part is sent as it is.
    held: Option<Bytes>,
    sent: Option<Parts>,
    bytes: u64,
}

/// What S3 has of an object in parts.
struct Parts {
    upload_id: String,
    tags: Vec<String>,
}

impl<'a> Upload<'a> {
    pub(super) fn new(bucket: &'a Bucket, name: &'a str, if_exists: IfExists) -> Self {
        Self {
            bucket,
            name,
            if_exists,
            held: None,
            sent: None,
            bytes: 0,
        }
    }

    fn call(&self, method: Method) -> Call {
        Call::new(method, Some(self.name.to_owned()))
    }

    pub(super) async fn add(&mut self, part: Bytes) -> Result<(), ArchiveError> {
        self.bytes += part.len() as u64;
        match self.held.replace(part) {
            Some(held) => self.send(held).await,
            None => Ok(()),
        }
    }

    async fn send(&mut self, body: Bytes) -> Result<(), ArchiveError> {
        let Parts {
            upload_id,
            mut tags,
        } = match self.sent.take() {
            Some(parts) => parts,
            None => self.begin().await?,
        };
        let upload = percent::encode(&upload_id);
        let call = Call {
            query: format!("partNumber={}&uploadId={upload}", tags.len() + 1),
            body,
            ..self.call(Method::PUT)
        };
        let answer = self.bucket.send(&call).await;
        let tag = answer.map(|answer| {
            let tag = answer.headers().get(header::ETAG);
            let tag = tag.and_then(|tag| tag.to_str().ok());
            tag.unwrap_or_default().to_owned()
        });
        // Also after a failure: it is to be aborted.
        let sent = match tag {
            Ok(tag) => {
                tags.push(tag);
                Ok(())
            }
            Err(error) => Err(error),
        };
        self.sent = Some(Parts { upload_id, tags });
        sent
    }

    async fn begin(&self) -> Result<Parts, ArchiveError> {
        let call = Call {
            query: "uploads=".into(),
            ..self.call(Method::POST)
        };
        let answer = self.bucket.text(&call).await?;
        let none = || ArchiveError::Settings("S3 did not return an upload id".to_owned());
        Ok(Parts {
            upload_id: xml::element(&answer, "UploadId").ok_or_else(none)?,
            tags: Vec::new(),
        })
    }

    /// Returns the size of all parts so far.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Gives the object its name.
    pub(super) async fn complete(mut self) -> Result<(), ArchiveError> {
        let last = self.held.take().unwrap_or_default();
        if self.sent.is_none() {
            let call = Call {
                body: last,
                if_exists: self.if_exists,
                ..self.call(Method::PUT)
            };
            return self.bucket.create(call).await.map(drop);
        }
        let completed = match self.send(last).await {
            Ok(()) => self.join_parts().await,
            Err(error) => Err(error),
        };
        if let Err(error) = completed {
            self.abort().await;
            return Err(error);
        }
        Ok(())
    }

    async fn join_parts(&self) -> Result<(), ArchiveError> {
        let Some(Parts { upload_id, tags }) = &self.sent else {
            return Ok(());
        };
        let parts = tags.iter().zip(1..).map(|(tag, number)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>")
        });
        let parts: String = parts.collect();
        let call = Call {
            query: format!("uploadId={}", percent::encode(upload_id)),
            body: format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>").into(),
            if_exists: self.if_exists,
            ..self.call(Method::POST)
        };
        self.bucket.create(call).await.map(drop)
    }

    /// Nobody pays for parts of nothing.
    pub(super) async fn abort(self) {
        let Some(Parts { upload_id, .. }) = &self.sent else {
            return;
        };
        let call = Call {
            query: format!("uploadId={}", percent::encode(upload_id)),
            ..self.call(Method::DELETE)
        };
        if let Err(error) = self.bucket.text(&call).await {
            tracing::warn!(
                name = self.name,
                %error,
                "cannot delete the parts of a failed upload from S3"
            );
        }
    }
}
