//! The owner and the expiry date of a certificate file.

use kms_os::{
    error::{FileError, io_error},
    system::now,
};
use kms_pki::{TlsPeer, certificate_owner, end_of_certificate, key_from_pem};
use serde::Serialize;
use std::{
    fmt, fs,
    path::{Path, PathBuf},
};

const DAY_MS: u64 = 86_400_000;

/// One certificate, for people and for programs.
#[derive(Debug, Serialize)]
pub struct CertificateSummary {
    file: PathBuf,
    owner: Option<String>,
    /// A node's key, as `node pin` shows it.
    key: Option<String>,
    ends: String,
    days_left: u64,
    /// Whether it has ended.
    pub expired: bool,
}

impl CertificateSummary {
    /// Reads these files, and the `.pem` files in these directories. Keys are left out.
    pub fn all(paths: &[PathBuf]) -> Result<Vec<Self>, FileError> {
        let mut found = Vec::new();
        for path in paths {
            if !path.is_dir() {
                found.extend(Self::read(path)?);
                continue;
            }
            let files = fs::read_dir(path).and_then(|all| all.map(|it| Ok(it?.path())).collect());
            let mut files: Vec<PathBuf> = files.map_err(io_error("read", path))?;
            files.retain(|file| file.extension().is_some_and(|ending| ending == "pem"));
            files.sort();
            for file in files {
                found.extend(Self::read(&file)?);
            }
        }
        Ok(found)
    }

    /// Returns `None` for a key.
    fn read(path: &Path) -> Result<Option<Self>, FileError> {
        let text = kms_os::file::read(path).map_err(io_error("read", path))?;
        let end = end_of_certificate(&text);
        if end.is_none() && !String::from_utf8_lossy(&text).contains(" KEY-----") {
            let reason = "it is damaged, or is not a certificate in PEM";
            let reason = std::io::Error::new(std::io::ErrorKind::InvalidData, reason);
            return Err(io_error("read", path)(reason));
        }
        let owner = certificate_owner(&text);
        let key = key_from_pem(&text).filter(|_| matches!(owner, Some(TlsPeer::Node { .. })));
        Ok(end.map(|end| Self {
            file: path.to_owned(),
            owner: owner.map(|owner| owner.to_string()),
            key: key.map(|key| key.to_string()),
            ends: end.to_rfc3339(),
            days_left: end.millis_since(now()) / DAY_MS,
            expired: end <= now(),
        }))
    }
}

impl fmt::Display for CertificateSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let owner = self.owner.as_deref().unwrap_or("no node or operator");
        write!(f, "{}  {owner}  ", self.file.display())?;
        match (self.expired, self.days_left) {
            (true, _) => write!(f, "EXPIRED on {}", self.ends),
            (false, 0) => write!(f, "expires {}, less than a day left", self.ends),
            (false, days) => write!(f, "expires {}, {days} days left", self.ends),
        }?;
        self.key.iter().try_for_each(|key| write!(f, "  key {key}"))
    }
}
