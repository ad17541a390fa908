//! The two trust roots of a replacement, decided without I/O.

use kms_crypto::RecipientId;
use kms_state::TrustRoot;
use kms_types::Timestamp;
use std::collections::BTreeSet;

/// The authorities of a replacement, in PEM, and the backup keys that it ends.
pub(super) struct ReplacementPlan<'a> {
    pub(super) old: &'a str,
    pub(super) new: &'a str,
    pub(super) old_recipients: Vec<RecipientId>,
}

impl ReplacementPlan<'_> {
    /// `next` continues the root that is `registered`, with the new kit's keys.
    pub(super) fn trusting_both(
        &self,
        mut next: TrustRoot,
        registered: Option<&TrustRoot>,
    ) -> TrustRoot {
        let both = [self.new, self.old];
        next.authorities.retain(|it| !both.contains(&it.as_str()));
        next.authorities.extend(both.map(str::to_owned));
        next.replaced_recipients.extend(&self.old_recipients);
        let abandoned = registered.filter(|it| it.recipient != next.recipient);
        next.replaced_recipients
            .extend(abandoned.map(|it| it.recipient.id()));
        next
    }

    /// An abandoned replacement may have left a third authority, which is retired as well.
    pub(super) fn retiring_others(&self, mut next: TrustRoot, at: Timestamp) -> TrustRoot {
        let trusted = std::mem::replace(&mut next.authorities, vec![self.new.to_owned()]);
        let mut others = BTreeSet::from_iter(trusted);
        others.extend((!kms_admin::is_retired(&next, self.old)).then(|| self.old.to_owned()));
        others.remove(self.new);
        next.retired.extend(others.into_iter().map(|it| (it, at)));
        next.replaced_recipients.extend(&self.old_recipients);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kit::Kit;
    use proptest::prelude::*;
    use std::sync::LazyLock;

    /// The authority of each kit, with the root that would register it.
    static KITS: LazyLock<Vec<(String, TrustRoot)>> = LazyLock::new(|| {
        let kit = |_| {
            let kit = Kit::generate(&[]).unwrap();
            let root = kit.next_root(&kit, &[]).unwrap();
            (kit.authority.certificate_pem().to_owned(), root)
        };
        (0..4).map(kit).collect()
    });

    proptest! {
        /// Replacements of kit 0 are begun, repeated and abandoned, and the last one finishes.
        #[test]
        fn only_the_last_successor_stays_and_nobody_is_shut_out_before(
            begun in prop::collection::vec(1..4_usize, 1..6),
            finishes in 1..3_usize,
        ) {
            let (old, first) = &KITS[0];
            let plan = |kit: usize| ReplacementPlan {
                old,
                new: &KITS[kit].0,
                old_recipients: vec![first.recipient.id()],
            };
            let mut root = first.clone();
            for (step, kit) in begun.iter().enumerate() {
                let next = TrustRoot { recipient: KITS[*kit].1.recipient.clone(), ..root.clone() };
                root = plan(*kit).trusting_both(next, Some(&root));
                for used in begun[..=step].iter().chain(&[0]) {
                    prop_assert!(root.authorities.contains(&KITS[*used].0));
                }
                prop_assert!(root.retired.is_empty());
            }
            let last = *begun.last().unwrap();
            for at in 0..finishes {
                root = plan(last).retiring_others(root, Timestamp::from_millis(at as u64));
            }
            prop_assert_eq!(&root.authorities, &[KITS[last].0.clone()]);
            let ended = BTreeSet::from_iter(begun.iter().chain(&[0]).filter(|it| **it != last));
            prop_assert_eq!(root.retired.len(), ended.len());
            for kit in ended {
                let (pem, own) = &KITS[*kit];
                prop_assert!(root.retired.contains(&(pem.clone(), Timestamp::from_millis(0))));
                prop_assert!(root.replaced_recipients.contains(&own.recipient.id()));
            }
        }
    }
}
