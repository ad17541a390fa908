//! Finds the last successful cryptographic operation with a key in this Region.
//!
//! The replicated state learns of uses in batches, so the audit logs are searched for later ones.

use kms_admin::admin_messages as pb;
use kms_audit::{Answer, Events, Filter, Page, Question, Term, TermKind};
use kms_engine::group::Group;
use kms_types::{KeyId, UsageOperation};
use serde::Deserialize;

use crate::audit::search::{is_restored, search_region};

const PAGE_RECORDS: usize = 250;

/// Limits the work for a key whose newest records are all denials.
const MAX_PAGES: usize = 80;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RecordSummary {
    event_name: String,
    error_code: Option<String>,
}

pub(super) async fn find(group: &Group, key: KeyId) -> pb::KeyLastUseReply {
    let state = group.applied().state.clone();
    let replicated = state.last_usage(&key).copied();
    let mut last_s = replicated.and_then(|last| u32::try_from(last.at.as_secs()).ok());
    let filter = Filter {
        from_s: last_s,
        terms: vec![Term::new(TermKind::Key, key.to_string())],
        ..Filter::default()
    };
    let mut page = Page {
        limit: PAGE_RECORDS,
        before: None,
    };
    let mut is_complete = true;
    for _ in 0..MAX_PAGES {
        let found = search_region(group, &Question::Events(filter.clone(), page.clone())).await;
        is_complete &= found.unseen.is_empty();
        let events = found.answers.into_iter().filter_map(Answer::into_events);
        let Events {
            events,
            is_cut,
            coverage,
        } = Events::joined(events, PAGE_RECORDS);
        let used = events.iter().find(|event| {
            let summary = serde_json::from_str::<RecordSummary>(&event.record);
            is_complete &= summary.is_ok();
            summary.is_ok_and(|summary| summary.is_successful_use())
        });
        if used.is_some() || !is_cut {
            last_s = last_s.max(used.map(|event| event.position.time_s));
            is_complete &= !coverage.gaps.iter().any(|gap| gap.overlaps(last_s, None));
            // The copy of a removed node's log may lack its last records.
            is_complete &= found
                .copied
                .iter()
                .all(|(_, until_s)| Some(*until_s) < last_s);
            // The records that a restore has lost matter unless the key was made or used since.
            // A replica that was made since may have existed here before.
            let local = state.key(&key).filter(|key| key.multi_region.is_none());
            let created_s = local.map(|key| key.created_at.as_secs());
            let both = state
                .running_since()
                .zip(created_s.max(last_s.map(u64::from)));
            is_complete &= !is_restored(&state)
                || both.is_some_and(|(since, known_s)| since.as_secs() <= known_s);
            return pb::KeyLastUseReply {
                last_used_s: last_s,
                is_complete,
                considers_restore: true,
            };
        }
        page.before = events.last().map(|event| event.position.clone());
    }
    pb::KeyLastUseReply {
        last_used_s: last_s,
        is_complete: false,
        considers_restore: true,
    }
}

impl RecordSummary {
    fn is_successful_use(&self) -> bool {
        self.error_code.is_none() && self.event_name.parse::<UsageOperation>().is_ok()
    }
}
