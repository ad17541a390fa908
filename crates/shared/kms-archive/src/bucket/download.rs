//! An object on its way down, read by somebody who may wait.

use bytes::{Buf, Bytes};
use http::Response;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::{
    io::{self, Read},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::mpsc, time::timeout};

use super::Bucket;

/// Pieces that wait for a slow reader.
const PIECES_AHEAD: usize = 16;
/// Without a byte for so long the connection is given up.
const SILENCE: Duration = Duration::from_secs(30);
/// How often in a row it may break off without a byte more.
const MOST_BREAKS: u32 = 4;

pub(crate) struct Download {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    piece: Bytes,
}

impl Download {
    pub(super) fn start(bucket: Arc<Bucket>, name: String, answer: Response<Incoming>) -> Self {
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        tokio::spawn(async move {
            if let Err(error) = receive(&bucket, &name, answer, &sender).await {
                // Nobody reads it any more, or is told.
                let _ = sender.send(Err(error)).await;
            }
        });
        Self {
            pieces,
            piece: Bytes::new(),
        }
    }
}

/// Goes on where a connection broke off. That all pieces are of one object, their reader proves.
async fn receive(
    bucket: &Bucket,
    name: &str,
    answer: Response<Incoming>,
    to: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let mut body = answer.into_body();
    let mut taken_bytes = 0;
    let mut breaks = 0;
    loop {
        let broke = match timeout(SILENCE, body.frame()).await {
            Ok(None) => return Ok(()),
            Ok(Some(Ok(frame))) => {
                let Ok(piece) = frame.into_data() else {
                    continue;
                };
                taken_bytes += piece.len() as u64;
                breaks = 0;
                if to.send(Ok(piece)).await.is_err() {
                    return Ok(());
                }
                continue;
            }
            Ok(Some(Err(error))) => io::Error::other(error),
            Err(silent) => silent.into(),
        };
        breaks += 1;
        if breaks > MOST_BREAKS {
            return Err(broke);
        }
        let rest = bucket.get(name, taken_bytes).await;
        body = rest.map_err(io::Error::other)?.into_body();
    }
}

impl Read for Download {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.pieces.blocking_recv() {
                Some(piece) => self.piece = piece?,
                None => return Ok(0),
            }
        }
        let given = self.piece.len().min(to.len());
        let (to, _) = to.split_at_mut(given);
        self.piece.copy_to_slice(to);
        Ok(given)
    }
}
