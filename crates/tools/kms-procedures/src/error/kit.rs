//! Errors of the procedures that use the recovery kit.

use kms_os::table::indented_lines as lines;
use std::path::PathBuf;

/// Why a recovery kit or its authority cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum KitError {
    #[error("`{}` is not a recovery kit, or is damaged: use another copy", .0.display())]
    Damaged(PathBuf),
    #[error(
        "the recovery kit is sealed: pass --kit-passphrase-file, or --kit-share for each required share"
    )]
    Sealed,
    #[error("cannot open `{}`: the passphrase is wrong, shares are missing, or the file is damaged", .0.display())]
    NotOpened(PathBuf),
    #[error("`{}` has no backup.key: pass the key that decrypts the backups with --backup-key", .0.display())]
    NoBackupKey(PathBuf),
    #[error("this recovery kit has been replaced: use the one that `meridian kit replace` wrote")]
    Replaced,
    #[error("`{}` shows that this authority has been replaced: use the kit that `meridian kit \
        replace` wrote, which `meridian kit unpack` turns into a --ca-dir", .0.display())]
    AuthorityReplaced(PathBuf),
    #[error("`{}` does not list this authority: pass the current one as --ca-dir, or update that \
        file first", .0.display())]
    AuthorityUnlisted(PathBuf),
    #[error("the old kit is sealed: seal the new one with --new-passphrase-file or --new-shares")]
    SuccessorUnsealed,
    #[error("`{0}` belongs to another deployment than the recovery kit")]
    OtherDeployment(String),
    #[error("the kit's public part is not known: run `meridian kit register`, or pass --public")]
    NoPublicPart,
    #[error("not every Region has confirmed; repeat the command when they can:{}", lines(.0))]
    NotEverywhere(Vec<String>),
    #[error(
        "the old authority is still trusted, because these nodes lack their new files. Copy the files \
         that are listed, start or remove any other node, and repeat the command. From then on, use \
         the `operator` directory in --output:{}",
        lines(.0)
    )]
    CertificatesNotInstalled(Vec<String>),
}
