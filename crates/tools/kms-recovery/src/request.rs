//! What an operator asks a recovery to do.

use kms_node::backup::Location;
use kms_types::Region;
use std::{collections::BTreeSet, path::PathBuf};

use crate::restrictions::Restriction;

/// The options of a recovery.
#[derive(Debug, Clone, Default)]
pub struct RecoveryRequest {
    /// Backup files and locations, besides the configured ones.
    pub backups: Vec<Location>,
    /// The Regions to recover.
    pub lost: Vec<LostRegion>,
    /// The directories of surviving nodes.
    pub disks: Vec<PathBuf>,
    /// Further cluster addresses of running nodes.
    pub peers: Vec<String>,
    /// The names of the histories to continue.
    pub histories: Vec<String>,
    /// Regions that may return without their regional data.
    pub without_backup: Vec<Region>,
    /// Whether keys return disabled.
    pub keys_disabled: bool,
    /// Carries over all keys and materials that other histories made after they forked.
    pub carry_keys: bool,
    /// Carries over these keys, or their materials.
    pub carry_key: Vec<kms_types::KeyId>,
    /// The names of the histories whose denials are left behind.
    pub drop_denials_of: Vec<String>,
    /// Whether the new root keys are sealed.
    pub seals: bool,
    /// The authority of clients' certificates, in PEM, in place of the recorded one.
    pub client_ca: Option<String>,
    /// The names that those certificates may have, in place of the recorded ones.
    pub client_names: Vec<String>,
    /// The restrictions of the lost Regions that the new ones may lack.
    pub waived: BTreeSet<Restriction>,
    /// The names of the histories to carry from. If empty, all that show no sign of forgery.
    pub carry_from: Vec<String>,
    /// Replaces the configured backup location.
    pub backup_to: Option<Location>,
    /// Replaces the configured S3 endpoint.
    pub s3_endpoint: Option<String>,
    /// Replaces the configured Region of the bucket.
    pub s3_region: Option<String>,
    /// The directory for the result.
    pub output: Option<PathBuf>,
    /// The id of the plan that the operator has read.
    pub confirm: Option<String>,
    /// Treats every Region as lost, and contacts none.
    pub rehearse: bool,
    /// Lets a rehearsal pass with backups of an authority that the kit does not know.
    pub accept_unknown_authority: bool,
}

/// A Region that is lost for good.
#[derive(Debug, Clone)]
pub struct LostRegion {
    /// Its name.
    pub region: Region,
    /// Empty if the Region keeps its addresses.
    pub hosts: Vec<String>,
}

impl RecoveryRequest {
    /// Returns the options that take effect only while the plan is made.
    pub(crate) fn planned_options(&self) -> BTreeSet<String> {
        let mut all: BTreeSet<_> = self.backups.iter().map(Location::to_string).collect();
        all.extend(
            self.disks
                .iter()
                .map(|it| format!("--disk {}", it.display())),
        );
        all.extend(self.peers.iter().map(|it| format!("--peer {it}")));
        all.extend(self.histories.iter().map(|it| format!("--history {it}")));
        all.extend(self.backup_to.iter().map(|it| format!("--backup-to {it}")));
        all.extend(
            self.s3_endpoint
                .iter()
                .map(|it| format!("--s3-endpoint {it}")),
        );
        all.extend(self.s3_region.iter().map(|it| format!("--s3-region {it}")));
        all.extend(self.carry_keys.then(|| "--carry-keys".into()));
        all.extend(self.carry_key.iter().map(|it| format!("--carry-key {it}")));
        all.extend(
            self.drop_denials_of
                .iter()
                .map(|it| format!("--drop-denials-of {it}")),
        );
        all.extend(self.seals.then(|| "a new seal".into()));
        all.extend(self.client_ca.iter().map(|_| "--client-ca".into()));
        all.extend(
            self.client_names
                .iter()
                .map(|it| format!("--client-name {it}")),
        );
        all.extend(self.waived.iter().map(|it| format!("--waive {it}")));
        all.extend(
            self.carry_from
                .iter()
                .map(|it| format!("--carry-from {it}")),
        );
        all.extend(self.keys_disabled.then(|| "--keys-disabled".into()));
        all
    }

    pub(crate) fn carries(&self) -> bool {
        self.carry_keys || !self.carry_key.is_empty()
    }

    pub(crate) fn is_lost(&self, region: &Region) -> bool {
        self.lost.iter().any(|lost| lost.region == *region)
    }
}
