//! Finds the files of production Regions from their nodes' configurations.

use kms_types::{DeploymentId, Incarnation, Region};
use serde::Deserialize;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

use crate::{
    error::{Error, malformed},
    files,
    node_dir::Owner,
};

const MAX_CONFIG_MIB: u64 = 1;

/// Where the files of one stopped Region are.
#[derive(Debug, Clone)]
pub struct RegionFiles {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The Region's name.
    pub region: Region,
    /// The Region's incarnation.
    pub incarnation: Incarnation,
    /// The root key file; a witness has none.
    pub root_key: Option<PathBuf>,
    /// The signing key file.
    pub signing_key: PathBuf,
    /// The data directory of each node.
    pub data_dirs: Vec<PathBuf>,
}

/// The settings that matter here.
#[derive(Deserialize)]
struct NodeConfig {
    deployment: DeploymentId,
    region: Region,
    incarnation: Incarnation,
    data_dir: PathBuf,
    signing_key: PathBuf,
    root_key: Option<RootKeyConfig>,
}

#[derive(Deserialize)]
struct RootKeyConfig {
    file: PathBuf,
}

/// Groups data directories by Region. `data_dirs`, unless empty, replace those that the
/// configurations name.
pub fn find_regions(
    configs: &[PathBuf],
    data_dirs: &[PathBuf],
    warnings: &mut Vec<String>,
) -> Result<Vec<RegionFiles>, Error> {
    let mut regions: Vec<RegionFiles> = Vec::new();
    let mut configured_dirs = Vec::new();
    for path in configs {
        let config = read(path, warnings)?;
        configured_dirs.push(config.data_dir);
        if regions.iter().all(|known| known.region != config.region) {
            regions.push(RegionFiles {
                deployment: config.deployment,
                region: config.region,
                incarnation: config.incarnation,
                root_key: config.root_key.map(|root_key| root_key.file),
                signing_key: config.signing_key,
                data_dirs: Vec::new(),
            });
        }
    }
    let data_dirs = match data_dirs {
        [] => &configured_dirs,
        given => given,
    };
    for dir in data_dirs {
        let owner = Owner::read(dir)?;
        match regions.iter_mut().find(|files| owner.belongs_to(files)) {
            Some(files) => files.data_dirs.push(dir.clone()),
            None => return Err(owner.unconfigured(dir)),
        }
    }
    match regions.iter().find(|files| files.data_dirs.is_empty()) {
        Some(files) => Err(Error::NoDataDir(files.region.clone())),
        None => Ok(regions),
    }
}

fn read(path: &Path, warnings: &mut Vec<String>) -> Result<NodeConfig, Error> {
    let bytes = Zeroizing::new(files::read_limited(path, MAX_CONFIG_MIB)?);
    let invalid = |why: String| malformed(path, "the configuration of a node", &why);
    let text = str::from_utf8(&bytes).map_err(|error| invalid(error.to_string()))?;
    let mut config: NodeConfig =
        kms_config::parse_toml(text).map_err(|error| invalid(error.to_string()))?;
    let root_key = config.root_key.as_mut().map(|root_key| &mut root_key.file);
    let named = [&mut config.data_dir, &mut config.signing_key];
    let mut has_relative = false;
    for named in named.into_iter().chain(root_key) {
        has_relative |= named.is_relative();
        if !named.exists() {
            *named = path.with_file_name(&*named);
        }
    }
    if has_relative {
        warnings.push(format!(
            "`{}` has relative paths. Release 843016f resolved them against the working \
             directory; this release resolves them against the file's directory",
            path.display()
        ));
    }
    Ok(config)
}
