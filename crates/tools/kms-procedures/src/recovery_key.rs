//! Creates the key that opens the secrets of access keys when their home is lost (docs/adr/0033).

use kms_admin::{access::Access, admin_messages as messages};
use kms_crypto::RecoveryKey;
use kms_os::{
    error::{cannot_create, io_error},
    file::write_private,
};
use std::path::Path;
use zeroize::Zeroizing;

use crate::{KeyError, ProcedureError, files::ProgressMarker, kit::draw_seed};

/// Writes a new key to `output`, and has the identity home use it. Returns the home's summary.
pub async fn create(access: &Access, output: &Path) -> Result<String, ProcedureError> {
    let marker = output.with_added_extension("unfinished");
    let marker = ProgressMarker::new(marker, "region recovery-key");
    // First: a key that secrets are sealed for and nobody has would be worse than an unused file.
    if !output.exists() {
        marker.set()?;
        let text = Zeroizing::new(hex::encode(draw_seed().as_slice()));
        write_private(output, text.as_bytes())?;
    } else if !marker.is_set()? {
        return Err(ProcedureError::OutputExists(output.to_owned()));
    }
    let seed = read_seed(output)?;
    let key = RecoveryKey::from_seed(&seed).map_err(cannot_create("the recovery key"))?;
    let mut client = access.leader(None).await?;
    // The asked node says where the home is; behind `--admin` only that node can be reached.
    let status = client.status(messages::StatusRequest::default()).await?;
    let home = status.identity_home;
    if let Some((home, _)) = access.regions().find(|(region, _)| region.as_str() == home) {
        client = access.leader(Some(home)).await?;
    }
    let request = messages::RecoveryKeyRequest {
        public_key: key.public().bytes().to_vec(),
    };
    let done = client.set_recovery_key(request).await?;
    marker.clear()?;
    Ok(done.summary)
}

/// Reads a recovery key or a backup key.
pub fn read_seed(path: &Path) -> Result<Zeroizing<[u8; 32]>, ProcedureError> {
    let text = Zeroizing::new(kms_os::file::read_to_string(path).map_err(io_error("read", path))?);
    let mut seed = Zeroizing::new([0; 32]);
    match hex::decode_to_slice(text.trim(), seed.as_mut_slice()) {
        Ok(()) => Ok(seed),
        Err(_) => Err(KeyError::NoRecoveryKey(path.to_owned()).into()),
    }
}
