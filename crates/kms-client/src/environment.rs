use std::{collections::BTreeMap, fmt};
use zeroize::Zeroizing;

use crate::{ClientError, profiles::Profiles};

/// What AWS's own programs read from the environment [AWS:environment]. Whoever starts this one
/// reads it, once.
#[derive(Clone, Default)]
pub struct AwsEnvironment(BTreeMap<&'static str, Zeroizing<String>>);

impl AwsEnvironment {
    /// The variables that mean something here.
    pub const NAMES: [&'static str; 27] = [
        "AWS_ACCESS_KEY_ID",
        "AWS_CA_BUNDLE",
        "AWS_CONFIG_FILE",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_DEFAULT_PROFILE",
        "AWS_DEFAULT_REGION",
        "AWS_EC2_METADATA_DISABLED",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
        "AWS_ENDPOINT_URL",
        "AWS_ENDPOINT_URL_CLOUDTRAIL",
        "AWS_ENDPOINT_URL_EC2",
        "AWS_ENDPOINT_URL_IAM",
        "AWS_ENDPOINT_URL_KMS",
        "AWS_ENDPOINT_URL_ORGANIZATIONS",
        "AWS_ENDPOINT_URL_S3",
        "AWS_ENDPOINT_URL_SERVICE_QUOTAS",
        "AWS_ENDPOINT_URL_STS",
        "AWS_KMS_ENDPOINT",
        "AWS_PROFILE",
        "AWS_REGION",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "AWS_SHARED_CREDENTIALS_FILE",
        "HOME",
    ];

    /// Asks for each of them. One that is empty is not there.
    pub fn read(value: impl Fn(&str) -> Option<String>) -> Self {
        let known = Self::NAMES.into_iter();
        let set = known.filter_map(|name| Some((name, Zeroizing::new(value(name)?))));
        Self(set.filter(|(_, value)| !value.is_empty()).collect())
    }

    /// The value of one of them.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.as_str())
    }

    /// The value of the first of these that is set.
    pub fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    /// The default Region: from the environment, or else from the selected profile.
    pub fn region(&self) -> Result<Option<String>, ClientError> {
        match self.first(&["AWS_REGION", "AWS_DEFAULT_REGION"]) {
            Some(region) => Ok(Some(region.to_owned())),
            None => Ok(Profiles::read(self)?.setting("region").map(str::to_owned)),
        }
    }
}

/// Names, and no values: some are secrets.
impl fmt::Debug for AwsEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}
