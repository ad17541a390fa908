//! A place as configurations and commands name it.

use serde::Deserialize;
use std::{
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
};

const SCHEME: &str = "s3://";

/// `/backups`, or `s3://bucket/prefix`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Location {
    /// A folder that exists: one that is not mounted must not be made on another disk.
    Folder(PathBuf),
    /// A part of a bucket of S3, or of what speaks like S3.
    Bucket {
        /// Its name.
        bucket: String,
        /// What the names of all objects begin with; empty, or with a slash at its end.
        prefix: String,
    },
}

/// A text that names no place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a valid S3 location: use s3://BUCKET/PREFIX, with only alphanumeric characters \
     and `-._~/`"
)]
pub struct NotALocation(String);

impl FromStr for Location {
    type Err = NotALocation;

    fn from_str(text: &str) -> Result<Self, NotALocation> {
        let Some(rest) = text.strip_prefix(SCHEME) else {
            return Ok(Self::Folder(text.into()));
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        // These are written alike in a path, in a signature and in a list: nothing is encoded.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~/".contains(c);
        if bucket.is_empty() || !rest.chars().all(is_plain) {
            return Err(NotALocation(text.to_owned()));
        }
        let prefix = prefix.trim_matches('/');
        Ok(Self::Bucket {
            bucket: bucket.to_owned(),
            prefix: match prefix {
                "" => String::new(),
                prefix => format!("{prefix}/"),
            },
        })
    }
}

impl TryFrom<String> for Location {
    type Error = NotALocation;

    fn try_from(text: String) -> Result<Self, NotALocation> {
        text.parse()
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => write!(f, "{}", path.display()),
            Self::Bucket { bucket, prefix } => {
                write!(f, "{SCHEME}{bucket}/{}", prefix.trim_end_matches('/'))
            }
        }
    }
}

impl Location {
    /// Returns a subdirectory, or the longer prefix.
    pub fn join(&self, name: &str) -> Self {
        match self {
            Self::Folder(path) => Self::Folder(path.join(name)),
            Self::Bucket { bucket, prefix } => Self::Bucket {
                bucket: bucket.clone(),
                prefix: format!("{prefix}{name}/"),
            },
        }
    }

    /// Where the backup lies that this names, and its name there; no name for a folder, or a
    /// prefix.
    pub fn of_backup(self) -> (Self, Option<String>) {
        match self {
            Self::Folder(path) if path.is_dir() => (Self::Folder(path), None),
            Self::Folder(path) => {
                let name = path.file_name();
                let name = name.map(|name| name.to_string_lossy().into_owned());
                let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
                (Self::Folder(parent.unwrap_or(Path::new(".")).into()), name)
            }
            Self::Bucket { bucket, prefix } => {
                let whole = prefix.trim_end_matches('/');
                let is_backup = whole.ends_with(".backup") || whole.ends_with(".changes");
                if !is_backup {
                    return (Self::Bucket { bucket, prefix }, None);
                }
                let at = whole.rfind('/').map_or(0, |slash| slash + 1);
                let (prefix, name) = whole.split_at(at);
                let prefix = prefix.to_owned();
                let name = name.to_owned();
                (Self::Bucket { bucket, prefix }, Some(name))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(bucket: &str, prefix: &str) -> Location {
        Location::Bucket {
            bucket: bucket.into(),
            prefix: prefix.into(),
        }
    }

    #[test]
    fn a_place_is_a_folder_unless_it_says_that_it_is_in_s3() {
        for (text, expected) in [
            ("/backups", Location::Folder("/backups".into())),
            ("s3:/backups", Location::Folder("s3:/backups".into())),
            ("s3://b", bucket("b", "")),
            ("s3://b/", bucket("b", "")),
            ("s3://b/kms/us/", bucket("b", "kms/us/")),
        ] {
            let location: Location = text.parse().unwrap();
            assert_eq!(location, expected);
            let again: Location = location.to_string().parse().unwrap();
            assert_eq!(again, expected);
        }
        for wrong in ["s3://", "s3:///x", "s3://b/a b", "s3://b/%41", "s3://b?x=1"] {
            assert!(wrong.parse::<Location>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_backup_is_named_with_its_place() {
        let dir = tempfile::tempdir().unwrap();
        let of = |text: &str| text.parse::<Location>().unwrap().of_backup();
        let folder = Location::Folder(dir.path().into());
        let file = dir.path().join("a.backup");
        assert_eq!(of(dir.path().to_str().unwrap()), (folder.clone(), None));
        let name = Some("a.backup".to_owned());
        assert_eq!(of(file.to_str().unwrap()), (folder, name.clone()));
        assert_eq!(of("a.backup"), (Location::Folder(".".into()), name.clone()));
        assert_eq!(
            of("s3://b/kms/a.backup"),
            (bucket("b", "kms/"), name.clone())
        );
        assert_eq!(of("s3://b/a.backup"), (bucket("b", ""), name));
        assert_eq!(of("s3://b/kms"), (bucket("b", "kms/"), None));
    }
}
