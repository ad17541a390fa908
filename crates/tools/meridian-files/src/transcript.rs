//! The hash that a message's signature covers. It takes longer than all other work on a message, so
//! it runs on its own thread.

use aws_lc_rs::digest::{Context, Digest};
use std::{
    io, mem,
    sync::mpsc::{SyncSender, sync_channel},
    thread::{self, JoinHandle},
};

/// Few enough hand-offs, and small enough for the processor's cache.
const BATCH_BYTES: usize = 256 << 10;
const QUEUED_BATCHES: usize = 8;

pub(crate) struct Transcript {
    batch: Vec<u8>,
    batches: SyncSender<Vec<u8>>,
    hasher: JoinHandle<Digest>,
}

impl Transcript {
    pub(crate) fn start(mut context: Context) -> io::Result<Self> {
        let (batches, queue) = sync_channel::<Vec<u8>>(QUEUED_BATCHES);
        let hasher = thread::Builder::new().spawn(move || {
            queue.iter().for_each(|batch| context.update(&batch));
            context.finish()
        })?;
        Ok(Self {
            batch: Vec::new(),
            batches,
            hasher,
        })
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        for piece in bytes.chunks(BATCH_BYTES) {
            if self.batch.len() + piece.len() > BATCH_BYTES {
                let full = mem::replace(&mut self.batch, Vec::with_capacity(BATCH_BYTES));
                // `finish` reports a thread that has died.
                drop(self.batches.send(full));
            }
            self.batch.extend_from_slice(piece);
        }
    }

    pub(crate) fn finish(self) -> io::Result<Digest> {
        drop(self.batches.send(self.batch));
        drop(self.batches);
        let digest = self.hasher.join();
        digest.map_err(|_| io::Error::other("the hashing thread stopped unexpectedly"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::digest::{SHA384, digest};

    #[test]
    fn pieces_of_any_size_give_the_hash_of_the_whole() {
        let whole = Vec::from_iter((0..12 * BATCH_BYTES + 5).map(|at| (at % 251) as u8));
        for size in [4_099, BATCH_BYTES, 3 * BATCH_BYTES + 1] {
            let mut transcript = Transcript::start(Context::new(&SHA384)).unwrap();
            whole.chunks(size).for_each(|it| transcript.update(it));
            let found = transcript.finish().unwrap();
            assert_eq!(found.as_ref(), digest(&SHA384, &whole).as_ref());
        }
    }
}
