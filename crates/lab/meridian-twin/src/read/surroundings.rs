//! What other services of a Region know about its KMS: endpoints, quotas, and whether it is
//! recorded.

use kms_failover::{account::VpcEndpoint, json::Lenient, record::EVENT_SOURCE, traffic::Pool};
use kms_types::Region;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::{Reading, document};
use crate::{Error, aws::action::Action};

impl Reading<'_> {
    /// Returns the available endpoints, and adds the ids of the others to `unusable`.
    pub(super) async fn endpoints(
        &self,
        region: &Region,
        unusable: &mut Vec<String>,
    ) -> Result<BTreeMap<String, VpcEndpoint>, Error> {
        let filter = json!({
            "Filter.1.Name": "service-name",
            "Filter.1.Value.1": format!("com.amazonaws.{region}.kms"),
            "Filter.1.Value.2": format!("com.amazonaws.{region}.kms-fips"),
        });
        let listed = self
            .aws
            .list(Action::DescribeVpcEndpoints, region, filter)
            .await?;
        let endpoint = |found: &Value| {
            let vpc = found.text("vpcId").to_owned();
            let policy = found
                .at("policyDocument")
                .as_str()
                .map(document)
                .transpose()?;
            Ok((
                found.text("vpcEndpointId").to_owned(),
                VpcEndpoint { vpc, policy },
            ))
        };
        let (available, others): (Vec<_>, Vec<_>) = listed
            .at("vpcEndpointSet")
            .items()
            .iter()
            .partition(|found| found.text("state").eq_ignore_ascii_case("available"));
        for found in others {
            let id = found.text("vpcEndpointId");
            let state = found.text("state");
            self.gap(format!(
                "The VPC endpoint {id} in {region} cannot be used: its state is `{state}`."
            ));
            unusable.push(id.to_owned());
        }
        available.into_iter().map(endpoint).collect()
    }

    pub(super) async fn quotas(&self, region: &Region) -> Result<BTreeMap<Pool, u32>, Error> {
        let input = json!({ "ServiceCode": "kms", "MaxResults": 100 });
        let listed = self
            .aws
            .list(Action::ListServiceQuotas, region, input)
            .await?;
        let quota = |pool: Pool| {
            let mut quotas = listed.at("Quotas").items().iter();
            let found = quotas.find(|quota| quota.text("QuotaCode") == pool.quota_code())?;
            Some((pool, found.at("Value").as_f64()? as u32))
        };
        Ok(Pool::ALL.into_iter().filter_map(quota).collect())
    }

    /// Many trails leave KMS out for what it costs. Their files would make any account look safe.
    pub(super) async fn check_trails(&self, region: &Region) -> Result<(), Error> {
        let listed = self
            .aws
            .ask(Action::DescribeTrails, region, json!({}))
            .await?;
        for trail in listed.at("trailList").items() {
            let input = json!({ "TrailName": trail.text("TrailARN") });
            if !records_kms(
                &self
                    .aws
                    .ask(Action::GetEventSelectors, region, input)
                    .await?,
            ) {
                let name = trail.text("Name");
                self.gap(format!(
                    "The trail {name} does not record key usage; use --lookup instead of its \
                     files."
                ));
            }
        }
        Ok(())
    }
}

/// Cryptography counts as management events that only read.
fn records_kms(selectors: &Value) -> bool {
    let has = |list: &Value, wanted: &str| list.texts().any(|text| text == wanted);
    let basic = |selector: &Value| {
        selector.at("IncludeManagementEvents") != false
            && selector.text("ReadWriteType") != "WriteOnly"
            && !has(selector.at("ExcludeManagementEventSources"), EVENT_SOURCE)
    };
    let passes = |field: &Value| match field.text("Field") {
        "eventCategory" => has(field.at("Equals"), "Management"),
        "readOnly" => has(field.at("Equals"), "true"),
        _ => !has(field.at("NotEquals"), EVENT_SOURCE),
    };
    let advanced = |selector: &Value| selector.at("FieldSelectors").items().iter().all(passes);
    selectors.at("EventSelectors").items().iter().any(basic)
        || selectors
            .at("AdvancedEventSelectors")
            .items()
            .iter()
            .any(advanced)
}
