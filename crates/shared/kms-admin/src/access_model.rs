//! Reads the keys, grants and policies of a Region, with which `kms-failover` replays requests.

use kms_failover::deployment::RegionModel;

use crate::{AdminClient, AdminError, admin_messages::AccessModelRequest};

/// Of one Region as JSON: some 500,000 keys with the default policy.
const MAX_MODEL_BYTES: usize = 256 << 20;

/// Reads all pages from one node.
pub async fn read(node: &mut AdminClient) -> Result<RegionModel, AdminError> {
    let mut model = RegionModel::default();
    let mut bytes = 0;
    loop {
        let from = model.next.take().unwrap_or_default();
        let reply = node.access_model(AccessModelRequest { from }).await?;
        bytes += reply.page.len();
        if bytes > MAX_MODEL_BYTES {
            let limit = MAX_MODEL_BYTES >> 20;
            return Err(AdminError::Refused(format!(
                "its keys and policies take more than {limit} MiB"
            )));
        }
        let page: RegionModel = serde_json::from_slice(&reply.page)
            .map_err(|error| AdminError::Internal(error.to_string()))?;
        model = page.after(model);
        if model.next.is_none() {
            return Ok(model);
        }
    }
}
