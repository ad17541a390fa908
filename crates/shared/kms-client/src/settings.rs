//! Resolves the Region, endpoints and CA bundle: from variables first, then from the profile.

use crate::{AwsEnvironment, ClientError, Service, profiles::Profiles};

/// The DNS suffixes of AWS's partitions, by the prefix of their Regions: IPv4 and dual-stack.
const PARTITIONS: [(&str, &str, &str); 4] = [
    ("cn-", "amazonaws.com.cn", "api.amazonwebservices.com.cn"),
    ("eusc-", "amazonaws.eu", "api.amazonwebservices.eu"),
    ("us-iso-", "c2s.ic.gov", "api.aws.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov", "api.aws.scloud"),
];

impl AwsEnvironment {
    /// Returns the default Region.
    pub fn region(&self) -> Result<Option<String>, ClientError> {
        self.setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region")
    }

    /// Returns the endpoints that are configured for a service, in order of precedence.
    pub fn configured_endpoints(&self, service: &Service) -> Result<Vec<String>, ClientError> {
        if self.flag("ignore_configured_endpoint_urls")? {
            return Ok(Vec::new());
        }
        // Read by clients that predate AWS's variables.
        let older = (service.id == "kms").then_some("AWS_KMS_ENDPOINT");
        let names = [
            Some(service.endpoint_variable),
            older,
            Some("AWS_ENDPOINT_URL"),
        ];
        let urls = names.into_iter().filter_map(|name| self.get(name?));
        let of_profile = Profiles::read(self)?.endpoints(service.id);
        Ok(urls.map(str::to_owned).chain(of_profile).collect())
    }

    /// Returns the configured endpoint of a service, or else that of AWS.
    pub fn endpoint(&self, service: &Service, region: &str) -> Result<String, ClientError> {
        match self.configured_endpoints(service)?.into_iter().next() {
            Some(url) => Ok(url),
            None => Ok(format!("https://{}", self.aws_host(service, region)?)),
        }
    }

    /// Returns the host of a service at AWS, with the FIPS and dual-stack settings applied.
    pub fn aws_host(&self, service: &Service, region: &str) -> Result<String, ClientError> {
        check_region(region)?;
        let partition = PARTITIONS
            .iter()
            .find(|(prefix, ..)| region.starts_with(prefix));
        let (_, suffix, dual_suffix) = partition.unwrap_or(&("", "amazonaws.com", "api.aws"));
        let fips = if self.flag("use_fips_endpoint")? {
            "-fips"
        } else {
            ""
        };
        let name = service.name;
        Ok(match (name, self.flag("use_dualstack_endpoint")?) {
            ("iam", _) if region.starts_with("us-gov-") => format!("iam.us-gov.{suffix}"),
            ("iam", _) if region.starts_with("cn-") => format!("iam.cn-north-1.{suffix}"),
            ("iam", false) if partition.is_none() => format!("iam{fips}.{suffix}"),
            ("iam", true) if partition.is_none() => format!("iam{fips}.global.{dual_suffix}"),
            ("s3", true) => format!("s3{fips}.dualstack.{region}.{suffix}"),
            (_, true) => format!("{name}{fips}.{region}.{dual_suffix}"),
            (_, false) => format!("{name}{fips}.{region}.{suffix}"),
        })
    }

    pub(crate) fn ca_bundle(&self) -> Result<Option<String>, ClientError> {
        self.setting(&["AWS_CA_BUNDLE"], "ca_bundle")
    }

    fn flag(&self, name: &str) -> Result<bool, ClientError> {
        let value = self.setting(&[&format!("AWS_{}", name.to_uppercase())], name)?;
        Ok(value.is_some_and(|value| value.eq_ignore_ascii_case("true")))
    }

    fn setting(&self, variables: &[&str], name: &str) -> Result<Option<String>, ClientError> {
        Ok(match self.first(variables) {
            Some(value) => Some(value.to_owned()),
            None => Profiles::read(self)?.setting(name).map(str::to_owned),
        })
    }
}

/// A Region becomes part of a host name, and may come from the header of an encrypted file.
pub(crate) fn check_region(region: &str) -> Result<(), ClientError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
    match !region.is_empty() && region.chars().all(is_plain) {
        true => Ok(()),
        false => Err(ClientError::Settings(format!(
            "{region:?} is not the name of a Region"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::{IAM, KMS, S3};

    #[test]
    fn hosts_follow_the_partition_and_the_fips_and_dual_stack_settings() {
        for (service, region, fips, dual, host) in [
            (&KMS, "eu-west-1", "", "", "kms.eu-west-1.amazonaws.com"),
            (
                &KMS,
                "us-east-1",
                "True",
                "",
                "kms-fips.us-east-1.amazonaws.com",
            ),
            (&KMS, "us-east-1", "", "true", "kms.us-east-1.api.aws"),
            (
                &KMS,
                "cn-north-1",
                "",
                "",
                "kms.cn-north-1.amazonaws.com.cn",
            ),
            (
                &S3,
                "us-east-2",
                "true",
                "true",
                "s3-fips.dualstack.us-east-2.amazonaws.com",
            ),
            (&IAM, "eu-west-1", "", "", "iam.amazonaws.com"),
        ] {
            let environment = AwsEnvironment::of([
                ("AWS_USE_FIPS_ENDPOINT", fips),
                ("AWS_USE_DUALSTACK_ENDPOINT", dual),
            ]);
            assert_eq!(environment.aws_host(service, region).unwrap(), host);
        }
    }

    #[test]
    fn a_region_cannot_change_the_host() {
        assert!(
            AwsEnvironment::default()
                .endpoint(&KMS, "example.com/")
                .is_err()
        );
    }
}
