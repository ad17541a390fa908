//! Lets the commands that use only the KMS API name their target as operator commands do.

use clap::Args;
use kms_admin::access::Access;
use kms_client::AwsEnvironment;
use meridian_drift::ApiTarget;
use meridian_local::{
    commands::flags::OPERATOR_VARIABLE,
    credentials::root_credential,
    layout::{Cluster, DataDir},
};
use std::path::PathBuf;

use super::{forecast::api_urls, target::api_bundle};
use crate::failure::Failure;

/// A command's own flags, and those for its target.
// These flags have no variables, because scripts that set those rely on their AWS credentials.
#[derive(Debug, Args)]
pub struct WithTarget<T: Args> {
    #[command(flatten)]
    pub(super) own: T,
    /// Use this local cluster, as its first account's root.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["operator", "endpoint", "profile"])]
    data_dir: Option<PathBuf>,
    /// Use the deployment of this operator directory, with your AWS credentials.
    #[arg(long, value_name = "DIR", conflicts_with = "endpoint")]
    operator: Option<PathBuf>,
}

impl<T: Args> WithTarget<T> {
    pub(super) async fn target(&self) -> Result<ApiTarget, Failure> {
        let mut target = ApiTarget::from(AwsEnvironment::of_process());
        let is_set = |name: &&str| std::env::var_os(name).is_some_and(|it| !it.is_empty());
        target.ignored_variable = [OPERATOR_VARIABLE, "MERIDIAN_DATA_DIR"]
            .into_iter()
            .find(is_set);
        if let Some(dir) = &self.data_dir {
            let dir = DataDir::new(dir)?;
            let cluster = Cluster::open(&dir)?;
            // The port of a stopped cluster may belong to another, with the same credentials.
            meridian_local::control::report(&dir).await?;
            let regions = cluster.data_regions().map(|it| it.name.to_string());
            target.serving = Some(regions.map(|it| (it, Ok(cluster.endpoint()))).collect());
            target.environment = local_root(&dir, &cluster)?;
        } else if let Some(folder) = &self.operator {
            target.serving = Some(api_urls(&Access::of_directory(folder)?).await?);
            let bundle = api_bundle(folder, &target.environment);
            target.environment = target
                .environment
                .with(bundle.map(|it| ("AWS_CA_BUNDLE", it)));
        }
        Ok(target)
    }
}

/// Returns the settings of a local cluster's first account and Region, and none of the user's.
pub(super) fn local_root(dir: &DataDir, cluster: &Cluster) -> Result<AwsEnvironment, Failure> {
    let root = root_credential(dir, cluster)?;
    let region = cluster.data_regions().next();
    Ok(AwsEnvironment::of([
        ("AWS_ACCESS_KEY_ID", root.access_key_id),
        ("AWS_SECRET_ACCESS_KEY", root.secret_access_key),
    ])
    .with(region.map(|it| ("AWS_REGION", it.name.as_str()))))
}
