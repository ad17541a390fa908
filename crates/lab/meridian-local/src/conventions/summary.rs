//! Says which keys are behind each port, so that a healthy but empty start can be seen in its log.

use kms_client::{CallFailure, Pager};
use kms_types::{AccountId, Region};
use serde_json::json;
use std::time::Duration;

use super::EmulationPlan;
use crate::{client::client_as, layout::Cluster};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a line for each port.
pub(crate) async fn describe_ports(plan: &EmulationPlan, cluster: &Cluster) -> Vec<String> {
    let all = Vec::from_iter(cluster.data_regions().map(|it| &it.name));
    let local_kms = &plan.local_kms;
    let own = match local_kms.routes_by_signature {
        true => describe(cluster, local_kms.account, &all).await,
        false => describe(cluster, local_kms.account, &[&local_kms.region]).await,
    };
    let localstack = match local_kms.is_provider {
        true => own.clone(),
        false => describe(cluster, AccountId::LOCAL, &all).await,
    };
    let ports = plan
        .localstack_ports
        .iter()
        .map(|port| (*port, &localstack));
    let ports = ports.chain(plan.local_kms_port().map(|port| (port, &own)));
    ports
        .map(|(port, keys)| format!("port {port}: {keys}"))
        .collect()
}

async fn describe(cluster: &Cluster, account: AccountId, regions: &[&Region]) -> String {
    let mut parts = vec![format!("account {account}")];
    for region in regions {
        parts.push(match count_keys(cluster, account, region).await {
            Ok(1) => format!("1 key in {region}"),
            Ok(count) => format!("{count} keys in {region}"),
            Err(error) => format!("keys in {region} not counted ({})", error.code),
        });
    }
    parts.join(", ")
}

/// Calls a node directly, so that no fault is met and no Region is added.
async fn count_keys(
    cluster: &Cluster,
    account: AccountId,
    region: &Region,
) -> Result<usize, CallFailure> {
    let Some(node) = cluster.region(region).and_then(|it| it.nodes.first()) else {
        return Ok(0);
    };
    let kms = client_as(
        &account.to_string(),
        &format!("http://{}", node.api()),
        region,
        CALL_TIMEOUT,
    );
    let mut pager = Pager::new("Keys", json!({ "Limit": 1_000 }));
    while let Some(input) = pager.next_input() {
        pager.add(kms.call("ListKeys", input).await?);
    }
    Ok(pager.entries.len())
}
