//! Sealed texts that were opened lately: the calls of one session open, read and compile what is in
//! its token once, and the calls of one access key open the keys of this Region once.
//!
//! What a text holds never changes, and whether its session is over, its role gone or its access
//! key inactive is looked up in the view of each call: keeping it opened decides nothing. Bounded;
//! the oldest goes first. Forged texts never get here.

use parking_lot::Mutex;
use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

/// Most texts that are kept; each holds below 8 KiB.
const MOST: usize = 1024;

/// What tells a text from every other: a hash of it, or a random part that is drawn for each.
pub(crate) type Name = [u8; 32];

/// Opened texts by their names; a secret in one is wiped when it goes.
pub(crate) struct Opened<T>(Mutex<Kept<T>>);

struct Kept<T> {
    opened: HashMap<Name, Arc<T>>,
    oldest_first: VecDeque<Name>,
}

impl<T> Default for Opened<T> {
    fn default() -> Self {
        Self(Mutex::new(Kept {
            opened: HashMap::new(),
            oldest_first: VecDeque::new(),
        }))
    }
}

impl<T> Opened<T> {
    /// What is in the text; opened now, if it is genuine and was not opened lately.
    pub(crate) fn get_or_open(
        &self,
        name: Name,
        open: impl FnOnce() -> Option<T>,
    ) -> Option<Arc<T>> {
        if let Some(found) = self.0.lock().opened.get(&name) {
            return Some(found.clone());
        }
        // Without the lock: two calls may open the same text, and the first to come back is kept.
        let opened = Arc::new(open()?);
        Some(self.0.lock().keep(name, opened))
    }
}

impl<T> Kept<T> {
    fn keep(&mut self, name: Name, opened: Arc<T>) -> Arc<T> {
        if let Some(found) = self.opened.get(&name) {
            return found.clone();
        }
        while self.oldest_first.len() >= MOST {
            let Some(oldest) = self.oldest_first.pop_front() else {
                break;
            };
            self.opened.remove(&oldest);
        }
        self.oldest_first.push_back(name);
        self.opened.insert(name, opened.clone());
        opened
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(n: usize) -> Name {
        let mut name = [0; 32];
        name[..8].copy_from_slice(&n.to_be_bytes());
        name
    }

    #[test]
    fn a_text_is_opened_once_and_a_forged_one_never_kept() {
        let texts = Opened::default();
        let first = texts.get_or_open(name(1), || Some(1)).unwrap();
        let again = texts
            .get_or_open(name(1), || panic!("it is open already"))
            .unwrap();
        assert!(Arc::ptr_eq(&first, &again));
        assert!(texts.get_or_open(name(2), || None).is_none());
        assert_eq!(texts.0.lock().opened.len(), 1);
        assert_eq!(
            *texts.get_or_open(name(2), || Some(2)).unwrap(),
            2,
            "nothing is remembered of a refusal"
        );
    }

    #[test]
    fn the_oldest_goes_when_there_are_too_many() {
        let texts = Opened::default();
        for n in 0..=MOST {
            texts.get_or_open(name(n), || Some(n)).unwrap();
        }
        assert_eq!(texts.0.lock().opened.len(), MOST);
        assert_eq!(texts.0.lock().oldest_first.len(), MOST);
        assert_eq!(*texts.get_or_open(name(1), || Some(usize::MAX)).unwrap(), 1);
        assert_eq!(
            *texts.get_or_open(name(0), || Some(usize::MAX)).unwrap(),
            usize::MAX
        );
    }
}
