//! The AWS services that Meridian calls.

/// The names and the protocol of a service.
#[derive(Debug)]
pub struct Service {
    /// The name in messages for people.
    pub title: &'static str,
    /// The name in signatures, host names and policies.
    pub name: &'static str,
    /// The name in a `services` section.
    pub id: &'static str,
    /// The environment variable that sets its endpoint.
    pub endpoint_variable: &'static str,
    /// How requests are encoded.
    pub protocol: Protocol,
}

/// The encoding of a service's requests.
#[derive(Debug)]
pub enum Protocol {
    /// AWS JSON 1.1, with the prefix of the `X-Amz-Target` header.
    Json(&'static str),
    /// A form with an XML response, with the version of the API.
    Query(&'static str),
    /// Methods and paths. [`Client`](crate::Client) does not speak it.
    Rest,
}

macro_rules! services {
    ($($constant:ident = $title:literal, $name:literal, $id:literal, $protocol:expr;)+) => {$(
        #[doc = concat!($title, ".")]
        pub const $constant: Service = Service {
            title: $title,
            name: $name,
            id: $id,
            endpoint_variable: concat!("AWS_ENDPOINT_URL_", stringify!($constant)),
            protocol: $protocol,
        };
    )+};
}

services! {
    KMS = "KMS", "kms", "kms", Protocol::Json("TrentService");
    IAM = "IAM", "iam", "iam", Protocol::Query("2010-05-08");
    STS = "STS", "sts", "sts", Protocol::Query("2011-06-15");
    EC2 = "EC2", "ec2", "ec2", Protocol::Query("2016-11-15");
    S3 = "S3", "s3", "s3", Protocol::Rest;
    ORGANIZATIONS = "Organizations", "organizations", "organizations",
        Protocol::Json("AWSOrganizationsV20161128");
    CLOUDTRAIL = "CloudTrail", "cloudtrail", "cloudtrail",
        Protocol::Json("com.amazonaws.cloudtrail.v20131101.CloudTrail_20131101");
    SERVICE_QUOTAS = "Service Quotas", "servicequotas", "service_quotas",
        Protocol::Json("ServiceQuotasV20190624");
}
