//! The profiles in `~/.aws/config` and `~/.aws/credentials`, read as the AWS CLI reads them.

use kms_os::file::read_text_file;
use std::{collections::BTreeMap, io, path::PathBuf};
use zeroize::Zeroizing;

use crate::{AwsEnvironment, ClientError};

/// Values by lower-case name. A value nested under `kms =` is named `kms.<name>`.
pub(crate) type Settings = BTreeMap<String, Zeroizing<String>>;

/// Both files, merged. The credentials file takes precedence.
#[derive(Default)]
pub(crate) struct Profiles {
    /// The profile that the environment names, if it names one.
    pub(crate) named: Option<String>,
    profiles: BTreeMap<String, Settings>,
    /// The `[services <name>]` sections, which hold endpoints by service.
    services: BTreeMap<String, Settings>,
}

impl Profiles {
    pub(crate) fn read(environment: &AwsEnvironment) -> Result<Self, ClientError> {
        let named = environment.first(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]);
        let mut all = Self {
            named: named.map(str::to_owned),
            ..Self::default()
        };
        for (header, settings) in sections(&read(environment, "AWS_CONFIG_FILE", "config")?) {
            let (kind, name) = header.split_once([' ', '\t']).unwrap_or(("", &header));
            let name = name.trim().trim_matches(['"', '\'']);
            let sections = match (kind, name) {
                ("profile", _) | ("", "default") => &mut all.profiles,
                ("services", _) => &mut all.services,
                _ => continue,
            };
            sections.entry(name.into()).or_default().extend(settings);
        }
        let credentials = read(environment, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        for (name, settings) in sections(&credentials) {
            all.profiles.entry(name).or_default().extend(settings);
        }
        Ok(all)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Settings> {
        self.profiles.values()
    }

    /// The profile that the environment names, or `default`.
    pub(crate) fn selected(&self) -> Option<&Settings> {
        self.profiles
            .get(self.named.as_deref().unwrap_or("default"))
    }

    /// A setting of the selected profile.
    pub(crate) fn setting(&self, name: &str) -> Option<&str> {
        Some(self.selected()?.get(name)?.as_str())
    }

    pub(crate) fn kms_endpoint(&self) -> Option<&str> {
        let services = self
            .setting("services")
            .and_then(|name| self.services.get(name));
        let of_kms = services.and_then(|services| services.get("kms.endpoint_url"));
        of_kms
            .map(|url| url.as_str())
            .or_else(|| self.setting("endpoint_url"))
    }
}

/// Reads the file that `variable` names, or `~/.aws/<name>`. A missing file is empty.
fn read(
    environment: &AwsEnvironment,
    variable: &str,
    name: &str,
) -> Result<Zeroizing<String>, ClientError> {
    let home = environment.get("HOME").map(PathBuf::from);
    let path = match environment.get(variable) {
        Some(path) => match (path.strip_prefix("~/"), home) {
            (Some(rest), Some(home)) => Some(home.join(rest)),
            _ => Some(path.into()),
        },
        None => home.map(|home| home.join(".aws").join(name)),
    };
    let Some(path) = path else {
        return Ok(Zeroizing::default());
    };
    match read_text_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Zeroizing::default()),
        read => read.map_err(ClientError::file(path)),
    }
}

/// The sections of an INI file with their headers, in order.
fn sections(text: &str) -> Vec<(String, Settings)> {
    let mut sections: Vec<(String, Settings)> = Vec::new();
    // The setting without a value, and its indentation: deeper lines are nested under it.
    let mut parent: Option<(String, usize)> = None;
    for raw in text.lines() {
        let line = raw.trim();
        if line.starts_with(['#', ';']) {
            continue;
        }
        if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            sections.push((header.trim().to_owned(), Settings::new()));
            parent = None;
            continue;
        }
        let (Some((_, settings)), Some((name, value))) =
            (sections.last_mut(), line.split_once(['=', ':']))
        else {
            continue;
        };
        let name = name.trim().to_lowercase();
        let value = value.trim();
        let indentation = raw.len() - raw.trim_start().len();
        parent = parent.filter(|(_, depth)| indentation > *depth);
        match &parent {
            Some((parent, _)) => {
                settings.insert(format!("{parent}.{name}"), value.to_owned().into());
            }
            None if value.is_empty() => parent = Some((name, indentation)),
            None => {
                settings.insert(name, value.to_owned().into());
            }
        }
    }
    sections
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_files_are_merged_as_the_aws_cli_merges_them() {
        let home = tempfile::tempdir().unwrap();
        let aws = home.path().join(".aws");
        std::fs::create_dir(&aws).unwrap();
        let config = "\u{feff}[profile  work] ; a comment\r\nREGION=eu-west-1\r\n\
            # region = wrong\r\ns3 =\r\n  region = nested\r\nservices = own\r\n\
            aws_access_key_id = old\r\nendpoint_url = http://all\r\n\
            [work]\r\nregion = no-profile\r\n[default]\r\nendpoint_url: http://default\r\n\
            [services own]\r\nkms =\r\n  endpoint_url = http://kms\r\n";
        std::fs::write(aws.join("config"), config).unwrap();
        std::fs::write(aws.join("credentials"), "[work]\naws_access_key_id = new").unwrap();
        let read = |profile: Option<&str>| {
            let environment = AwsEnvironment::read(|name| match name {
                "HOME" => home.path().to_str().map(str::to_owned),
                "AWS_PROFILE" => profile.map(str::to_owned),
                _ => None,
            });
            Profiles::read(&environment).unwrap()
        };
        let work = read(Some("work"));
        assert_eq!(work.setting("region"), Some("eu-west-1"));
        assert_eq!(work.setting("aws_access_key_id"), Some("new"));
        assert_eq!(work.kms_endpoint(), Some("http://kms"));
        assert_eq!(read(None).kms_endpoint(), Some("http://default"));
    }
}
