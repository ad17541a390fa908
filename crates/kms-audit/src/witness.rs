//! What a node keeps of the logs of other nodes: copies of their files, and the hashes that prove
//! their records. `read_back` compares a log with those hashes.

pub(crate) mod copies;
pub(crate) mod memory;
pub(crate) mod read_back;
