//! Seals, unlocks, rotates and retires a Region's root key (docs/operate/root-keys.md).

pub(crate) mod plan;
pub mod retire;
pub mod rotate;
mod share_directory;

use kms_admin::{AdminClient, access::Access, admin_messages as messages};
use kms_os::{error::explain, file::read_secret, system::OsEntropy};
use kms_rootkey::{FileProvider, Opener, Recipients, WrittenShare};
use kms_types::Region;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

pub use self::share_directory::ShareDirectory;
use crate::{ChangeReport, KeyError, ProcedureError, Remainder, pins, serving::leader_status};

/// Seals an opened file for other recipients, and returns the files of the shares.
pub fn seal(
    file: &FileProvider,
    recipients: &Recipients,
    output: Option<&ShareDirectory>,
) -> Result<Vec<PathBuf>, ProcedureError> {
    let mut written = Vec::new();
    file.seal(recipients, &mut OsEntropy, |shares| {
        if let Some(output) = output {
            written = output.write(shares)?;
        }
        Ok::<_, ProcedureError>(())
    })?;
    output.into_iter().try_for_each(ShareDirectory::finish)?;
    Ok(written)
}

/// Unlocks every member, because each keeps the key only in its own memory.
pub async fn unlock(
    access: &Access,
    region: Option<&Region>,
    request: &messages::UnlockRootKeyRequest,
) -> Result<ChangeReport, ProcedureError> {
    let mut report = ChangeReport::default();
    let leader = leader_status(access, region).await?;
    let region = pins::parse_region(&leader.region)?;
    for member in leader.members {
        let unlocked = async {
            let node = access.operator().connect(&member.cluster).await?;
            let mut node = pins::require(access, &region, &member, &node).await?;
            Ok::<_, ProcedureError>(node.unlock_root_key(request.clone()).await?)
        };
        match unlocked.await {
            Ok(reply) => report.steps.push(reply.summary),
            Err(error) => report.remainders.push(Remainder::StillSealed {
                node: member.node,
                why: explain(&error),
            }),
        }
    }
    Ok(report)
}

/// Adds a domain key, under which the Region then rewraps its material.
pub async fn rotate_domain_key(
    access: &Access,
    region: Option<&Region>,
) -> Result<String, ProcedureError> {
    let request = messages::AddDomainKeyRequest {};
    let add = async |leader: &mut AdminClient| Ok(leader.add_domain_key(request).await?);
    Ok(access.command(region, add).await?.summary)
}

/// Reads one share from each file.
pub fn read_shares(paths: &[PathBuf]) -> Result<Opener, ProcedureError> {
    let shares = paths.iter().map(|path| read_share(path));
    Ok(Opener::Shares(shares.collect::<Result<_, _>>()?))
}

fn read_share(path: &Path) -> Result<WrittenShare, ProcedureError> {
    let text = Zeroizing::new(read_secret(path)?);
    Ok(text
        .parse()
        .map_err(|_| KeyError::NoShare(path.to_owned()))?)
}
