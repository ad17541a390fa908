//! Makes a state of records on a thread of its own, while they are still being read.

use kms_state::{DecodeError, State};
use std::{mem, panic, sync::mpsc, thread};

use crate::state_engine::StateRecord;

/// Records that change threads at once, and how many of such chunks may wait.
const CHUNK_RECORDS: usize = 256;
const WAITING_CHUNKS: usize = 16;

/// What `read` returns, and the state of the records that it hands over.
pub(crate) fn decode_while<T>(
    read: impl FnOnce(&mut dyn FnMut(StateRecord)) -> T,
) -> (T, Result<State, DecodeError>) {
    thread::scope(|scope| {
        let (chunks, waiting) = mpsc::sync_channel::<Vec<StateRecord>>(WAITING_CHUNKS);
        let decoder = scope.spawn(|| State::restore(waiting.into_iter().flatten()));
        let mut chunk = Vec::new();
        // A decoder that takes no more has met a bad record, and says so below.
        let read = read(&mut |record| {
            chunk.push(record);
            if chunk.len() == CHUNK_RECORDS {
                let _ = chunks.send(mem::take(&mut chunk));
            }
        });
        let _ = chunks.send(chunk);
        drop(chunks);
        let state = decoder.join();
        (read, state.unwrap_or_else(|why| panic::resume_unwind(why)))
    })
}
