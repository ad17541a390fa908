//! Every call that is ever made of an account. `meridian twin policy` prints this table, and the
//! reader can ask for nothing else.

use kms_client::{
    Service,
    service::{CLOUDTRAIL, EC2, IAM, KMS, ORGANIZATIONS, SERVICE_QUOTAS, STS},
};
use serde_json::{Value, json};
use std::time::Duration;

/// The rest is left to the account's own programs.
const SHARE_OF_QUOTA: f64 = 0.25;

macro_rules! actions {
    ($($service:ident $action:ident $per_second:literal;)+) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Action { $($action),+ }

        impl Action {
            const ALL: &[Self] = &[$(Self::$action),+];

            pub(super) fn name(self) -> &'static str {
                match self { $(Self::$action => stringify!($action)),+ }
            }

            pub(super) fn service(self) -> &'static Service {
                match self { $(Self::$action => &$service),+ }
            }

            fn quota_per_second(self) -> f64 {
                match self { $(Self::$action => $per_second),+ }
            }
        }
    };
}

// The last column is AWS's quota [KMS:requests-per-second] [CT:LookupEvents]. For the other
// services it is a low estimate.
actions! {
    STS           GetCallerIdentity              600.0;
    KMS           ListKeys                       500.0;
    KMS           ListAliases                    500.0;
    KMS           DescribeKey                  2_000.0;
    KMS           GetKeyPolicy                 1_000.0;
    KMS           ListResourceTags             2_000.0;
    KMS           ListGrants                     100.0;
    IAM           GetAccountAuthorizationDetails   4.0;
    IAM           GetPolicy                       10.0;
    IAM           GetPolicyVersion                10.0;
    ORGANIZATIONS DescribeOrganization             5.0;
    ORGANIZATIONS ListParents                      5.0;
    ORGANIZATIONS ListPoliciesForTarget            5.0;
    ORGANIZATIONS DescribePolicy                   2.0;
    EC2           DescribeVpcEndpoints            10.0;
    SERVICE_QUOTAS        ListServiceQuotas               10.0;
    CLOUDTRAIL    DescribeTrails                  10.0;
    CLOUDTRAIL    GetEventSelectors               10.0;
    CLOUDTRAIL    LookupEvents                     2.0;
}

impl Action {
    /// Returns the member of a response that leads to the next page, and the member of a request
    /// that takes it.
    pub(super) fn paging(self) -> (&'static str, &'static str) {
        match self.service().name {
            "kms" => ("NextMarker", "Marker"),
            "iam" => ("Marker", "Marker"),
            "ec2" => ("nextToken", "NextToken"),
            _ => ("NextToken", "NextToken"),
        }
    }

    /// The least time between two calls in one Region.
    pub(super) fn interval(self) -> Duration {
        Duration::from_secs_f64(1.0 / (self.quota_per_second() * SHARE_OF_QUOTA))
    }
}

/// The smallest identity policy with which an account can be read.
pub(crate) fn reader_policy() -> Value {
    let permission = |action: &Action| format!("{}:{}", action.service().name, action.name());
    let actions: Vec<String> = Action::ALL.iter().map(permission).collect();
    json!({
        "Version": "2012-10-17",
        "Statement": [{ "Effect": "Allow", "Action": actions, "Resource": "*" }],
    })
}
