//! Decides whether a key can be deleted. Times are in seconds since 1970.
//!
//! Idleness proves little: a volume decrypts its data key only when it is attached, and a public
//! key is used without any request.

/// What all Regions know about a key.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeyFacts {
    /// The creation of its newest replica.
    pub(super) created_s: u32,
    /// The last cryptographic request, successful or not.
    pub(super) last_attempt_s: Option<u32>,
    /// It was used, or the record of a use may be lost.
    pub(super) may_have_been_used: bool,
    pub(super) has_grant: bool,
    pub(super) has_public_key: bool,
    /// Since when it is known to be disabled in every Region, with every attempt on record.
    pub(super) disabled_since_s: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeletionVerdict {
    Safe,
    InUse,
    /// It becomes safe a period after this time, unless somebody tries to use it.
    TooRecent {
        since_s: u32,
    },
    /// Only a period in which it is disabled can show that nothing needs it.
    NeedsDisabling,
}

/// Judges a key for the period that begins at `from_s`.
pub(super) fn judge(key: &KeyFacts, from_s: u32) -> DeletionVerdict {
    let has_no_users = !key.may_have_been_used && !key.has_grant && !key.has_public_key;
    let since_s = match key.disabled_since_s {
        _ if key.last_attempt_s >= Some(from_s) => return DeletionVerdict::InUse,
        _ if has_no_users => key.created_s,
        Some(disabled_s) => disabled_s.max(key.created_s),
        None => return DeletionVerdict::NeedsDisabling,
    };
    match since_s < from_s {
        true => DeletionVerdict::Safe,
        false => DeletionVerdict::TooRecent { since_s },
    }
}

/// The audit records of one Region that may have changed whether a key is enabled.
#[derive(Debug, Default)]
pub(super) struct StateChanges {
    pub(super) enabled_s: Vec<u32>,
    pub(super) disabled_s: Vec<u32>,
}

impl StateChanges {
    /// Returns since when a key that is disabled now has been so. Records before `complete_from_s`
    /// may be lost, also those of attempts.
    pub(super) fn disabled_since_s(&self, complete_from_s: Option<u32>) -> Option<u32> {
        let is_complete = |time_s: &u32| Some(*time_s) >= complete_from_s;
        let enabled_s = self.enabled_s.iter().copied().filter(is_complete).max();
        let disabled = || self.disabled_s.iter().copied().filter(is_complete);
        // Disabling a disabled key changes nothing, so the first record counts. The order within a
        // second is unknown.
        let later = disabled().filter(|it| Some(*it) > enabled_s).min();
        later
            .or_else(|| disabled().find(|it| Some(*it) == enabled_s))
            .or(complete_from_s.filter(|_| enabled_s.is_none()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FROM_S: u32 = 100;

    #[test]
    fn a_key_is_safe_exactly_if_it_is_old_and_has_no_users_or_was_disabled_without_an_attempt() {
        let times = [None, Some(FROM_S - 1), Some(FROM_S)];
        let mut safe = 0;
        for number in 0..144 {
            let key = KeyFacts {
                may_have_been_used: number & 1 > 0,
                has_grant: number & 2 > 0,
                has_public_key: number & 4 > 0,
                created_s: if number & 8 > 0 { FROM_S } else { 0 },
                last_attempt_s: times[number / 16 % 3],
                disabled_since_s: times[number / 48],
            };
            let is_unneeded = number & 7 == 0 || key.disabled_since_s == times[1];
            let is_safe = key.created_s == 0 && key.last_attempt_s != times[2] && is_unneeded;
            let verdict = judge(&key, FROM_S);
            assert_eq!(verdict == DeletionVerdict::Safe, is_safe, "{key:?}");
            if let DeletionVerdict::TooRecent { since_s } = verdict {
                assert_eq!(judge(&key, since_s + 1), DeletionVerdict::Safe, "{key:?}");
            }
            safe += usize::from(is_safe);
        }
        assert_eq!(safe, 20);
    }

    #[test]
    fn a_key_is_disabled_since_the_first_record_after_it_was_last_enabled() {
        for (enabled, disabled, complete_from_s, expected) in [
            (vec![], vec![30, 10], None, Some(10)),
            (vec![20], vec![10, 30, 40], None, Some(30)),
            (vec![20], vec![20], None, Some(20)),
            (vec![20], vec![20, 90], None, Some(90)),
            (vec![], vec![10, 90], Some(50), Some(90)),
            (vec![20], vec![10], Some(5), None),
            (vec![], vec![], None, None),
            (vec![], vec![], Some(50), Some(50)),
            (vec![], vec![10], Some(50), Some(50)),
        ] {
            let changes = StateChanges {
                enabled_s: enabled,
                disabled_s: disabled,
            };
            let since_s = changes.disabled_since_s(complete_from_s);
            assert_eq!(since_s, expected, "{changes:?}");
        }
    }
}
