//! Reads the facts about a Region that decide whether a failover works.

use kms_admin::{AdminClient, AdminError, admin_messages::FailoverFactsRequest};
use kms_failover::risk::facts::{KEYS_PER_PAGE, RegionFacts};
use std::collections::BTreeMap;

/// Returns the facts with all keys.
pub async fn read(mut node: AdminClient) -> Result<RegionFacts, AdminError> {
    let mut keys = BTreeMap::new();
    loop {
        let after = keys.keys().next_back().map(ToString::to_string);
        let page = read_page(&mut node, after).await?;
        let is_last = page.keys.len() < KEYS_PER_PAGE;
        keys.extend(page.keys);
        if is_last {
            return Ok(RegionFacts { keys, ..page });
        }
    }
}

/// Returns the facts with one page of keys.
pub async fn read_page(
    node: &mut AdminClient,
    after: Option<String>,
) -> Result<RegionFacts, AdminError> {
    let reply = node.failover_facts(FailoverFactsRequest { after }).await?;
    RegionFacts::decode(&reply.facts).map_err(AdminError::Internal)
}
