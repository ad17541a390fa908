//! Every call that is ever made of an account. `meridian twin policy` prints this table, and the
//! reader can ask for nothing else.

use kms_types::Region;
use serde_json::{Value, json};
use std::time::Duration;

/// The rest is left to the account's own programs.
const SHARE_OF_QUOTA: f64 = 0.25;

pub(crate) struct Service {
    /// In host names, signatures and policies.
    pub(super) name: &'static str,
    /// Names another endpoint [AWS:environment].
    pub(super) variable: &'static str,
    pub(super) protocol: Protocol,
    /// The member of an answer that leads to the next page, and that of a request which takes it.
    pub(super) paging: (&'static str, &'static str),
}

pub(super) enum Protocol {
    Json { target: &'static str },
    Query { version: &'static str },
}

pub(crate) const KMS: Service = Service {
    name: "kms",
    variable: "AWS_ENDPOINT_URL_KMS",
    protocol: Protocol::Json {
        target: "TrentService",
    },
    paging: ("NextMarker", "Marker"),
};
pub(crate) const IAM: Service = Service {
    name: "iam",
    variable: "AWS_ENDPOINT_URL_IAM",
    protocol: Protocol::Query {
        version: "2010-05-08",
    },
    paging: ("Marker", "Marker"),
};
pub(crate) const STS: Service = Service {
    name: "sts",
    variable: "AWS_ENDPOINT_URL_STS",
    protocol: Protocol::Query {
        version: "2011-06-15",
    },
    paging: ("NextToken", "NextToken"),
};
const EC2: Service = Service {
    name: "ec2",
    variable: "AWS_ENDPOINT_URL_EC2",
    protocol: Protocol::Query {
        version: "2016-11-15",
    },
    paging: ("nextToken", "NextToken"),
};
const ORGANIZATIONS: Service = Service {
    name: "organizations",
    variable: "AWS_ENDPOINT_URL_ORGANIZATIONS",
    protocol: Protocol::Json {
        target: "AWSOrganizationsV20161128",
    },
    paging: ("NextToken", "NextToken"),
};
const CLOUDTRAIL: Service = Service {
    name: "cloudtrail",
    variable: "AWS_ENDPOINT_URL_CLOUDTRAIL",
    protocol: Protocol::Json {
        target: "com.amazonaws.cloudtrail.v20131101.CloudTrail_20131101",
    },
    paging: ("NextToken", "NextToken"),
};
const QUOTAS: Service = Service {
    name: "servicequotas",
    variable: "AWS_ENDPOINT_URL_SERVICE_QUOTAS",
    protocol: Protocol::Json {
        target: "ServiceQuotasV20190624",
    },
    paging: ("NextToken", "NextToken"),
};

impl Service {
    pub(super) fn address(&self, region: &Region) -> String {
        match self.name {
            "iam" => "https://iam.amazonaws.com".to_owned(),
            name => format!("https://{name}.{region}.amazonaws.com"),
        }
    }
}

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
    QUOTAS        ListServiceQuotas               10.0;
    CLOUDTRAIL    DescribeTrails                  10.0;
    CLOUDTRAIL    GetEventSelectors               10.0;
    CLOUDTRAIL    LookupEvents                     2.0;
}

impl Action {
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
