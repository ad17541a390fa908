//! Where the requests of a reading go: to AWS, or to another implementation such as Meridian.

use clap::Args;
use kms_client::{AwsEnvironment, Service, read_endpoint, service::KMS};
use kms_types::Region;

use crate::Error;

const AWS_DOMAINS: [&str; 2] = [".amazonaws.com", ".api.aws"];

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Endpoints {
    /// Read a Meridian deployment at this address, for all Regions or for one. May be repeated
    /// [default: from the AWS configuration].
    #[arg(long, value_name = "[REGION=]URL", value_parser = read_endpoint)]
    endpoint: Vec<(Option<String>, String)>,
}

impl Endpoints {
    /// Returns `None` for a service at AWS.
    ///
    /// If KMS is not at AWS, the account is not either. A service without an endpoint of its own
    /// then uses that of KMS, so that these credentials are never sent to AWS.
    pub(super) fn outside_aws(
        &self,
        service: &Service,
        region: &Region,
        environment: &AwsEnvironment,
    ) -> Result<Option<String>, Error> {
        if !self.endpoint.is_empty() {
            let given = |wanted| {
                self.endpoint
                    .iter()
                    .rfind(|(own, _)| own.as_deref() == wanted)
            };
            let (_, url) = given(Some(region.as_str()))
                .or(given(None))
                .ok_or_else(|| Error::NoEndpoint(region.clone()))?;
            return Ok(Some(url.clone()));
        }
        let own = environment.configured_endpoints(service)?;
        let url = own
            .into_iter()
            .chain(environment.configured_endpoints(&KMS)?)
            .next();
        Ok(url.filter(|url| !AWS_DOMAINS.iter().any(|domain| url.contains(domain))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_client::service::EC2;

    #[test]
    fn other_services_follow_kms_only_away_from_aws() {
        let of_ec2 = |kms: &str| {
            let environment = AwsEnvironment::of([("AWS_ENDPOINT_URL_KMS", kms)]);
            Endpoints::default()
                .outside_aws(&EC2, &"eu-west-1".parse().unwrap(), &environment)
                .unwrap()
        };
        assert_eq!(
            of_ec2("http://localhost:1").as_deref(),
            Some("http://localhost:1")
        );
        assert_eq!(
            of_ec2("https://vpce-1.kms.eu-west-1.vpce.amazonaws.com"),
            None
        );
    }
}
