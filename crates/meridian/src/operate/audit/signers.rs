//! Who has signed how far a log had come, by the Regions' public keys.

use kms_crypto::VerifyingKey;
use kms_os::file::read_text_file;
use kms_tlog::{Checkpoint, Note, Role};
use kms_types::Region;
use std::{collections::BTreeMap, fmt, path::Path};

use crate::failure::Failure;

/// The public key of each Region, as `meridian audit keys` prints them.
pub(super) struct Keys(BTreeMap<Region, VerifyingKey>);

/// Regions whose signatures are good.
pub(super) struct Signers {
    /// The one whose log it is comes first.
    pub(super) regions: Vec<String>,
}

impl Keys {
    /// One line for each Region: its name and 64 hex digits.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let text = read_text_file(path)?;
        let keys = text.lines().map(|line| {
            let (region, key) = line.split_once(' ')?;
            let mut bytes = [0; 32];
            hex::decode_to_slice(key.trim(), &mut bytes).ok()?;
            Some((region.parse().ok()?, VerifyingKey(bytes)))
        });
        let keys: Option<BTreeMap<_, _>> = keys.collect();
        let keys = keys.filter(|keys| !keys.is_empty());
        keys.map(Self)
            .ok_or_else(|| Failure::NoKeys(path.to_owned()))
    }

    /// Who has signed a checkpoint. Refuses one that its own Region has not signed, and one that no
    /// other Region has.
    pub(super) fn signers(&self, checkpoint: &Note) -> Result<Signers, Failure> {
        let unsigned = |why: String| Failure::Unsigned(why);
        let signed = Checkpoint::read(checkpoint).map_err(|error| unsigned(error.to_string()))?;
        // meridian/<deployment>/<region>/<node>/<log>
        let owner = signed.origin.split('/').nth(2).unwrap_or_default();
        let mut regions = Vec::new();
        for (region, key) in &self.0 {
            let (role, name) = match region.as_str() == owner {
                true => (Role::Log, signed.origin.clone()),
                false => (Role::Witness, format!("meridian/{region}")),
            };
            let at = checkpoint.signed_at(role, &name, key);
            match (at.map_err(|error| unsigned(error.to_string()))?, role) {
                (Some(_), Role::Log) => regions.insert(0, region.to_string()),
                (Some(_), Role::Witness) => regions.push(region.to_string()),
                (None, _) => {}
            }
        }
        if regions.first().is_none_or(|first| first != owner) {
            return Err(unsigned(format!(
                "`{owner}` has not signed it with the given key"
            )));
        }
        match regions.len() {
            1 => Err(unsigned("no other Region has signed it".to_owned())),
            _ => Ok(Signers { regions }),
        }
    }
}

impl fmt::Display for Signers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.regions.join(", "))
    }
}
