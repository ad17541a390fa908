//! The profiles in `~/.aws/config` and `~/.aws/credentials`.
//!
//! `aws-config` parses them. This module reads the files, and rewrites the spellings that only the
//! AWS CLI accepts.

use aws_runtime::env_config::{
    EnvConfigValue,
    file::{EnvConfigFileKind, EnvConfigFiles},
    section::EnvConfigSections,
};
use aws_types::os_shim_internal::{Env, Fs};
use futures::FutureExt;
use kms_os::{
    error::explain,
    file::{MAX_TEXT_FILE_BYTES, read_text_file},
};
use kms_types::percent;
use std::{collections::BTreeSet, io, path::PathBuf};
use zeroize::Zeroizing;

use crate::{AccessKeys, AwsEnvironment, ClientError};

/// Both files, and the profile that is selected.
pub(crate) struct Profiles {
    config: Zeroizing<String>,
    credentials: Zeroizing<String>,
    sections: EnvConfigSections,
}

impl Profiles {
    /// Reads both files. A profile or a `services` section that is named must exist: without it,
    /// requests would be signed by another identity or be sent to another endpoint.
    pub(crate) fn read(environment: &AwsEnvironment) -> Result<Self, ClientError> {
        let config = read(environment, "AWS_CONFIG_FILE", "config")?;
        let credentials = read(environment, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        let (config, credentials) = keep_tokens_with_keys(&config, &credentials)?;
        let named = environment.profile_name();
        let selected = identifier(named.unwrap_or("default"));
        let sections = parse(&config, &credentials, &selected)?;
        if let Some(name) = named.filter(|_| sections.get_profile(&selected).is_none()) {
            return Err(ClientError::Settings(format!(
                "the profile `{name}` is in neither ~/.aws/config nor ~/.aws/credentials"
            )));
        }
        if let Some(name) = sections.get("services") {
            let is_it = |header: &str| header.split_whitespace().eq(["services", name]);
            if !config.lines().filter_map(header_of).any(is_it) {
                return Err(ClientError::Settings(format!(
                    "the profile names `services = {name}`, but ~/.aws/config has no such section"
                )));
            }
        }
        Ok(Self {
            config,
            credentials,
            sections,
        })
    }

    /// Returns the name of the selected profile as it is written in [`Self::files`].
    pub(crate) fn name(&self) -> &str {
        self.sections.selected_profile()
    }

    /// Returns a setting of the selected profile.
    pub(crate) fn setting(&self, name: &str) -> Option<&str> {
        self.sections.get(name).filter(|value| !value.is_empty())
    }

    /// Returns the profile's endpoints for a service, the most specific one first.
    pub(crate) fn endpoints(&self, service_id: &str) -> Vec<String> {
        let no_variables = Env::from_slice(&[]);
        let setting = EnvConfigValue::new().profile("endpoint_url");
        let specific = setting
            .service_id(service_id)
            .load(&no_variables, Some(&self.sections));
        let specific = specific.map(|(url, _)| url.into_owned());
        let general = self.setting("endpoint_url").map(str::to_owned);
        let mut urls: Vec<String> = specific.into_iter().chain(general).collect();
        urls.dedup();
        urls
    }

    /// Returns both files for `aws-config`, with `extra` appended to the configuration.
    pub(crate) fn files(&self, extra: &str) -> EnvConfigFiles {
        files(&format!("{}\n{extra}", *self.config), &self.credentials)
    }

    /// Returns the access keys that are written in any profile.
    pub(crate) fn all_keys(&self) -> impl Iterator<Item = AccessKeys> {
        let names = self.sections.profiles();
        names.filter_map(|name| keys_of(&self.sections, name))
    }

    /// Returns the access key that is written in the selected profile.
    pub(crate) fn keys(&self) -> Option<AccessKeys> {
        keys_of(&self.sections, self.name())
    }

    /// Returns the access key that is written in another profile.
    pub(crate) fn keys_of(&self, name: &str) -> Option<AccessKeys> {
        keys_of(&self.sections, name)
    }

    /// Like [`Self::keys`], but ignores the configuration file.
    pub(crate) fn keys_in_credentials_file(&self) -> Option<AccessKeys> {
        let sections = parse("", &self.credentials, self.name()).ok()?;
        keys_of(&sections, self.name())
    }
}

fn keys_of(sections: &EnvConfigSections, name: &str) -> Option<AccessKeys> {
    let profile = sections.get_profile(name)?;
    let get = |name| profile.get(name).filter(|value| !value.is_empty());
    Some(AccessKeys::new(
        get("aws_access_key_id")?,
        get("aws_secret_access_key")?,
        get("aws_session_token"),
    ))
}

/// Rewrites both files so that a profile's token comes from the file that has its key. `aws-config`
/// merges them setting by setting, and does not know the older name `aws_security_token`.
fn keep_tokens_with_keys(
    config: &str,
    credentials: &str,
) -> Result<(Zeroizing<String>, Zeroizing<String>), ClientError> {
    let without_tokens = |text: &str| {
        let mut out = Zeroizing::new(String::with_capacity(2 * text.len()));
        for line in text.lines() {
            let name = line.split('=').next().unwrap_or_default().trim_end();
            // Renamed and not removed, because a value may continue on the next line.
            let is_token = name.eq_ignore_ascii_case("aws_session_token");
            out.extend([if is_token { "unused_" } else { "" }, line, "\n"]);
        }
        out
    };
    let by_priority = [
        parse("", credentials, "default")?,
        parse(config, "", "default")?,
    ];
    let mut credentials = without_tokens(credentials);
    let mut seen = BTreeSet::new();
    for file in &by_priority {
        for name in file.profiles() {
            let get = |setting| {
                file.get_profile(name)?
                    .get(setting)
                    .filter(|it| !it.is_empty())
            };
            if get("aws_access_key_id").is_some()
                && seen.insert(name)
                && let Some(token) = get("aws_session_token").or(get("aws_security_token"))
            {
                credentials.extend(["[", name, "]\naws_session_token="]);
                credentials.extend(token.lines().chain(["\n"]));
            }
        }
    }
    Ok((without_tokens(config), credentials))
}

/// Gives the settings of `[DEFAULT]` to every other section of a normalized file, as Python's
/// `configparser` does.
fn apply_defaults(text: Zeroizing<String>) -> io::Result<Zeroizing<String>> {
    let mut defaults = Zeroizing::new(String::with_capacity(text.len()));
    let mut headers = Vec::new();
    let mut is_default = false;
    for line in text.split_inclusive('\n') {
        if line.starts_with('[') {
            is_default = line == "[DEFAULT]\n";
            headers.extend((!line.starts_with("[services")).then_some(line));
        } else if is_default {
            defaults.push_str(line);
        }
    }
    let added_bytes = defaults.len().saturating_mul(headers.len());
    if added_bytes == 0 {
        return Ok(text);
    } else if added_bytes as u64 > MAX_TEXT_FILE_BYTES {
        let limit_mib = MAX_TEXT_FILE_BYTES >> 20;
        let why = format!("[DEFAULT] adds more than {limit_mib} MiB to the profiles; shorten it");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    // The first copy keeps the line numbers in errors, and the second overrides the defaults.
    let mut out = Zeroizing::new(String::with_capacity(3 * text.len() + added_bytes));
    out.push_str(&text);
    out.extend(headers.into_iter().flat_map(|header| [header, &defaults]));
    out.push_str(&text);
    Ok(out)
}

fn files(config: &str, credentials: &str) -> EnvConfigFiles {
    EnvConfigFiles::builder()
        .with_contents(EnvConfigFileKind::Config, config)
        .with_contents(EnvConfigFileKind::Credentials, credentials)
        .build()
}

fn parse(config: &str, credentials: &str, profile: &str) -> Result<EnvConfigSections, ClientError> {
    let files = files(config, credentials);
    let profile = Some(profile.to_owned().into());
    // The contents are in memory, so nothing is awaited.
    let parsed = aws_config::profile::load(&Fs::real(), &Env::from_slice(&[]), &files, profile)
        .now_or_never();
    let why = match parsed {
        Some(Ok(sections)) => return Ok(sections),
        Some(Err(error)) => explain(&error),
        None => "the parser did not finish".to_owned(),
    };
    Err(ClientError::Settings(format!(
        "cannot parse the AWS config or credentials file: {why}"
    )))
}

/// Reads the file that `variable` names, or `~/.aws/<name>`. A missing file is empty.
fn read(
    environment: &AwsEnvironment,
    variable: &str,
    name: &str,
) -> Result<Zeroizing<String>, ClientError> {
    let named = environment.get(variable);
    let in_home = |rest: &str| Some(PathBuf::from(environment.get("HOME")?).join(rest));
    let path = match named {
        Some(path) => path.strip_prefix("~/").map_or(Some(path.into()), in_home),
        None => in_home(&format!(".aws/{name}")),
    };
    let Some(path) = path else {
        return Ok(Zeroizing::default());
    };
    match read_text_file(&path) {
        Ok(text) => {
            apply_defaults(normalize(&text, name == "config")).map_err(ClientError::file(path))
        }
        Err(error) => match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Ok(Zeroizing::default()),
            // A service often inherits a `HOME` that its user cannot enter.
            io::ErrorKind::PermissionDenied if named.is_none() && !path.exists() => {
                Ok(Zeroizing::default())
            }
            _ => Err(ClientError::file(path)(error)),
        },
    }
}

/// Unquotes a profile name, and percent-encodes the characters that `aws-config` rejects in one.
fn identifier(name: &str) -> String {
    let encode = |c: char| match "/@:+".contains(c) {
        true => c.to_string(),
        false => percent::encode(c.to_string()),
    };
    name.trim()
        .trim_matches(['"', '\''])
        .chars()
        .map(encode)
        .collect()
}

fn header_of(line: &str) -> Option<&str> {
    Some(line.trim().strip_prefix('[')?.split_once(']')?.0)
}

/// Rewrites `name: value`, indented sections and unusual profile names. Line numbers are kept.
fn normalize(text: &str, is_config: bool) -> Zeroizing<String> {
    let mut out = Zeroizing::new(String::with_capacity(2 * text.len() + 1));
    // The indentation of the last top-level setting. Deeper lines are nested in it.
    let mut top_indent = None;
    for line in text.lines() {
        let content = line.trim_start();
        let indent = line.len() - content.len();
        let is_nested = top_indent.is_some_and(|top| indent > top);
        if let Some(header) = header_of(content).filter(|_| !is_nested) {
            top_indent = None;
            let header = match header.trim().split_once([' ', '\t']) {
                Some(("profile", name)) if is_config => format!("profile {}", identifier(name)),
                _ if is_config => header.to_owned(),
                _ => identifier(header),
            };
            out.push_str(&format!("[{header}]"));
        } else if !content.is_empty() && !content.starts_with(['#', ';']) {
            match is_nested {
                true => out.push(' '),
                false => top_indent = Some(indent),
            }
            match content.split_once(['=', ':']) {
                Some((name, value)) if name.trim() == "source_profile" => {
                    out.extend([name, "=", &identifier(value)]);
                }
                Some((name, value)) => out.extend([name, "=", value]),
                None => out.push_str(content),
            }
        }
        out.push('\n');
    }
    out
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
            let environment = AwsEnvironment::of([
                ("HOME", home.path().to_str().unwrap()),
                ("AWS_PROFILE", profile.unwrap_or_default()),
            ]);
            Profiles::read(&environment).unwrap()
        };
        let work = read(Some("work"));
        assert_eq!(work.setting("region"), Some("eu-west-1"));
        assert_eq!(work.setting("aws_access_key_id"), Some("new"));
        assert_eq!(work.endpoints("kms"), ["http://kms", "http://all"]);
        assert_eq!(read(None).endpoints("kms"), ["http://default"]);
    }
}
