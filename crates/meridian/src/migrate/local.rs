//! The files of a local cluster beside its nodes' data: plan, keys and certificates.

use kms_admin::node_file::Role;
use kms_os::{
    error::{cannot_create, io_error},
    file::{replace_private, write_private},
    system::{OsEntropy, now},
};
use kms_pki::authority::{Authority, Issued};
use kms_types::Entropy;
use meridian_local::{
    error::Error as LocalError,
    layout::{Cluster, DataDir, RegionPlan},
    node_key::NodeKey,
};
use meridian_migrate::{
    Error, RegionFiles, copy_file, copy_tree, is_legacy_data_dir, lock_if_stopped,
};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

use crate::failure::Failure;

/// Fails if `path` holds a local cluster that needs a migration.
pub(crate) fn refuse_legacy_cluster(path: &Path) -> Result<(), Failure> {
    let dir = DataDir::new(path)?;
    let Some(cluster) = Cluster::load(&dir)? else {
        return Ok(());
    };
    let mut nodes = cluster.nodes();
    match nodes.any(|(node, _)| is_legacy_data_dir(&node_data_dir(&dir, &node))) {
        true => Err(Error::ClusterNeedsMigration(path.display().to_string()).into()),
        false => Ok(()),
    }
}

/// A local cluster whose supervisor cannot start while this value exists.
pub(super) struct LocalCluster {
    dir: DataDir,
    cluster: Cluster,
    _lock: Option<File>,
}

impl LocalCluster {
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        // Without `..` or a final slash, so that the default target lies beside it.
        let dir = DataDir::new(&fs::canonicalize(path).map_err(io_error("find", path))?)?;
        Ok(Self {
            cluster: Cluster::open(&dir)?,
            _lock: lock_if_stopped(&dir.lock_file())?,
            dir,
        })
    }

    pub(super) fn default_target(&self) -> PathBuf {
        let mut path = self.dir.root().as_os_str().to_owned();
        path.push("-migrated");
        path.into()
    }

    pub(super) fn regions(&self) -> Vec<RegionFiles> {
        let dir = &self.dir;
        let files = |plan: &RegionPlan| RegionFiles {
            deployment: self.cluster.deployment,
            region: plan.name.clone(),
            incarnation: plan.incarnation,
            root_key: (plan.role == Role::Data).then(|| dir.root_key(&plan.name)),
            signing_key: dir.signing_key(&plan.name),
            data_dirs: (plan.nodes.iter())
                .map(|node| node_data_dir(dir, &NodeKey::new(&plan.name, node.id)))
                .collect(),
        };
        self.cluster.regions.iter().map(files).collect()
    }

    /// Completes the cluster in `to`. `meridian local up` writes the nodes' configurations.
    pub(super) fn write_files(&self, to: &Path) -> Result<(), Failure> {
        let old = &self.dir;
        let new = &DataDir::new(to)?;
        copy_file(&old.cluster_file(), &new.cluster_file())?;
        copy_tree(&old.pki(), &new.pki())?;
        for RegionPlan { name, .. } in &self.cluster.regions {
            for file in [DataDir::root_key, DataDir::signing_key, DataDir::invitation] {
                if file(old, name).exists() {
                    copy_file(&file(old, name), &file(new, name))?;
                }
            }
        }
        // Nothing else renews the certificates of a local cluster, and they may have expired.
        let authority = Authority::load(&new.pki()).map_err(cannot_create("certificates"))?;
        renew(&authority, &old.operator_cert(), &new.operator_cert())?;
        for (node, _) in self.cluster.nodes() {
            let old = old.node(&node);
            let new = new.node(&node);
            copy_file(&old.join("node.key"), &new.join("node.key"))?;
            renew(&authority, &old.join("node.pem"), &new.join("node.pem"))?;
        }
        // Backups and the promotion of access keys need one, and release 843016f had none.
        if !new.recovery_key().exists() {
            let seed = Zeroizing::new((&mut OsEntropy as &mut dyn Entropy).array::<32>());
            let text = Zeroizing::new(hex::encode(seed.as_slice()));
            write_private(&new.recovery_key(), text.as_bytes())?;
        }
        Ok(())
    }
}

fn node_data_dir(dir: &DataDir, node: &NodeKey) -> PathBuf {
    dir.node(node).join("data")
}

/// Writes a new certificate for the key beside the `old` one.
fn renew(authority: &Authority, old: &Path, new: &Path) -> Result<(), LocalError> {
    let read = |path: &Path| fs::read_to_string(path).map_err(io_error("read", path));
    let earlier = Issued {
        certificate_pem: read(old)?,
        key_pem: read(&old.with_extension("key"))?,
    };
    let failed = cannot_create(format!("a renewal of `{}`", old.display()));
    let renewed = authority.renew(&earlier, now()).map_err(failed)?;
    Ok(replace_private(new, renewed.certificate_pem.as_bytes())?)
}
