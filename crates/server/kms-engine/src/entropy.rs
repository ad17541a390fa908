//! Where this process draws random bytes: the operating system's generator, every time.
//!
//! No generator of our own in between: it would have to be reseeded after fork and after a virtual
//! machine is cloned (invariant E1). Only the ids of requests and records are drawn ahead.

use kms_types::Entropy;
use std::cell::RefCell;

/// The operating system's generator; on a thread that simulates, the seeded one.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    fn fill(&mut self, bytes: &mut [u8]) {
        #[cfg(feature = "simulation")]
        if kms_raft::simulation::fill(bytes) {
            return;
        }
        kms_os::system::OsEntropy.fill(bytes);
    }
}

/// So many ids of a thread share a system call.
const IDS_AT_A_TIME: usize = 16;

/// For the id of a request or a record, and never for a key, a salt or a nonce: the clone of a
/// virtual machine repeats those that were drawn ahead.
pub fn id_bytes() -> [u8; 16] {
    thread_local!(static DRAWN: RefCell<Vec<[u8; 16]>> = RefCell::default());
    DRAWN.with_borrow_mut(|drawn| {
        loop {
            if let Some(bytes) = drawn.pop() {
                return bytes;
            }
            drawn.resize(IDS_AT_A_TIME, [0; 16]);
            OsEntropy.fill(drawn.as_flattened_mut());
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_id_is_handed_out_twice() {
        let count = 3 * IDS_AT_A_TIME + 1;
        let ids: std::collections::BTreeSet<_> = (0..count).map(|_| id_bytes()).collect();
        assert_eq!(ids.len(), count);
    }

    #[test]
    fn two_draws_differ() {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        assert_ne!(entropy.array::<32>(), entropy.array::<32>());
    }
}
