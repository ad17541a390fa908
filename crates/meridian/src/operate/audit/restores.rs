//! The records that Regions lack because they were restored from a backup.

use kms_admin::admin_messages::SearchAuditReply;
use std::collections::BTreeMap;

use super::{Unseen, clocks::RegionClocks, table};

/// What a node says of its Region. The greatest answer of a Region's nodes counts, because they
/// share one state, but some may be behind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Restore {
    Never,
    Undated,
    /// In seconds since 1970.
    At(u32),
}

#[derive(Default)]
pub(super) struct Restores(BTreeMap<String, Restore>);

impl Restores {
    pub(super) fn note(&mut self, region: &str, reply: &SearchAuditReply) {
        let restore = match reply.is_restored() {
            false => Restore::Never,
            // The oldest record is no guide: changes from the backup are recorded again with their
            // original time.
            true => reply
                .running_since_ms
                .and_then(|ms| u32::try_from(ms / 1000).ok())
                .map_or(Restore::Undated, Restore::At),
        };
        let known = self.0.entry(region.to_owned()).or_insert(restore);
        *known = restore.max(*known);
    }

    /// Returns the gaps that may reach into the period of their Region.
    pub(super) fn gaps(self, clocks: &RegionClocks) -> impl Iterator<Item = Unseen> {
        let now_s = clocks.fastest_s();
        let lacks =
            |when: &str| format!("it was restored, and may lack records from before {when}");
        self.0.into_iter().filter_map(move |(region, restore)| {
            let from_s = clocks.starts_s.get(&region).copied();
            let (why, until_s) = match restore {
                Restore::Undated => (lacks("that, at a time that was not recorded"), now_s),
                Restore::At(at_s) if from_s <= Some(at_s) => (lacks(&table::date(at_s)), at_s),
                Restore::At(_) | Restore::Never => return None,
            };
            Some(Unseen {
                region,
                node: None,
                why,
                former: true,
                copied_until_s: Some(until_s),
            })
        })
    }
}
