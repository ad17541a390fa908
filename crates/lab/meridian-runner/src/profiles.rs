//! The AWS profiles of users' commands. They have the names of the user's own profiles, and lead to
//! the cluster. Only Regions and roles are taken over, because any other setting may lead to AWS.

use kms_os::{
    error::{FileError, io_error},
    file::read_text_file,
};
use std::{
    collections::BTreeMap,
    env, fs, io,
    path::{Path, PathBuf},
};

use crate::{Environment, environment::KEY_VARIABLES};

const FILES: [(&str, &str); 2] = [
    ("AWS_CONFIG_FILE", "config"),
    ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
];
/// Has the credentials with which roles are assumed.
const SOURCE_PROFILE: &str = "meridian-cluster";

/// One setting of each profile, by the profile's name.
type Profiles = BTreeMap<String, Option<String>>;

/// Returns the profile that the user's environment selects.
pub fn selected() -> String {
    let named = env::var_os("AWS_PROFILE").or_else(|| env::var_os("AWS_DEFAULT_PROFILE"));
    named.map_or("default".to_owned(), |it| it.to_string_lossy().into_owned())
}

/// Writes both files into `directory`, and names them in `environment`.
pub(crate) fn write(
    directory: &Path,
    environment: &mut Environment,
    more_profiles: &[String],
) -> Result<(), FileError> {
    let mut regions = read(users_files(), "region");
    let names = [selected(), "default".to_owned()];
    for name in names.iter().chain(more_profiles) {
        regions.entry(name.clone()).or_default();
    }
    fs::create_dir_all(directory).map_err(io_error("create", directory))?;
    for ((variable, name), text) in FILES.into_iter().zip(render(&regions, environment)) {
        let path = directory.join(name);
        fs::write(&path, text).map_err(io_error("write", &path))?;
        environment.set(variable, &path.to_string_lossy());
    }
    Ok(())
}

/// Returns the `role_arn` of each profile that has one, in the user's files or in those of
/// `environment`, which a command may have changed.
pub fn roles(environment: &Environment) -> BTreeMap<String, String> {
    let roles = read(all_files(environment), "role_arn");
    let roles = roles.into_iter().filter(|(name, _)| is_valid(name));
    roles
        .filter_map(|(name, role)| Some((name, role?)))
        .collect()
}

/// Whether the user's settings may send STS requests to the global endpoint in us-east-1. A program
/// can choose any profile with a role by itself.
pub fn selects_global_sts(selected: &str, environment: &Environment) -> bool {
    let is_legacy = |value: &str| value.eq_ignore_ascii_case("legacy");
    if let Some(value) = env::var_os("AWS_STS_REGIONAL_ENDPOINTS") {
        return is_legacy(&value.to_string_lossy());
    }
    let roles = roles(environment);
    let mut settings = read(all_files(environment), "sts_regional_endpoints").into_iter();
    settings.any(|(name, value)| {
        (name == selected || roles.contains_key(&name)) && value.is_some_and(|it| is_legacy(&it))
    })
}

/// Removes the sessions that the AWS CLI keeps between its runs, which a new machine would lack.
pub fn forget_sessions(environment: &Environment) -> io::Result<()> {
    let config = Path::new(environment.get("AWS_CONFIG_FILE").unwrap_or_default());
    match fs::remove_dir_all(config.with_file_name("cli").join("cache")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Lets `profile` assume `role` with an access key. The rest of the files of `environment` stays,
/// because a command may have written it.
pub fn assume(
    environment: &Environment,
    profile: &str,
    role: &str,
    (id, secret): (&str, &str),
) -> Result<(), FileError> {
    let source = format!("aws_access_key_id = {id}\naws_secret_access_key = {secret}\n");
    let changes = [
        [
            (
                header(profile),
                format!("role_arn = {role}\nsource_profile = {SOURCE_PROFILE}\n"),
            ),
            (header(SOURCE_PROFILE), String::new()),
        ],
        [
            (format!("[{profile}]"), String::new()),
            (format!("[{SOURCE_PROFILE}]"), source),
        ],
    ];
    for ((variable, _), sections) in FILES.into_iter().zip(changes) {
        let path = Path::new(environment.get(variable).unwrap_or_default());
        let mut text = read_text_file(path).map_err(io_error("read", path))?;
        for (header, identity) in sections {
            *text = with_identity(&text, &header, &identity);
        }
        fs::write(path, &*text).map_err(io_error("write", path))?;
    }
    Ok(())
}

/// Replaces the settings by which a section gets its credentials.
fn with_identity(text: &str, header: &str, identity: &str) -> String {
    let gives_identity = |line: &str| {
        let key = line
            .split('=')
            .next()
            .unwrap_or_default()
            .trim()
            .to_uppercase();
        KEY_VARIABLES.contains(&key.as_str())
            || matches!(
                key.as_str(),
                "ROLE_ARN" | "SOURCE_PROFILE" | "CREDENTIAL_SOURCE"
            )
    };
    let is_known = text.lines().any(|line| line.trim() == header);
    let mut result = String::new();
    let mut is_inside = false;
    for line in text.lines().chain((!is_known).then_some(header)) {
        let is_header = line.trim_start().starts_with('[');
        if is_header {
            is_inside = line.trim() == header;
        }
        if !is_inside || !gives_identity(line) {
            result += &format!("{line}\n");
        }
        if is_header && is_inside {
            result += identity;
        }
    }
    result
}

fn all_files(environment: &Environment) -> impl Iterator<Item = PathBuf> {
    let own = FILES
        .iter()
        .filter_map(|(variable, _)| environment.get(variable));
    users_files().chain(own.map(PathBuf::from))
}

fn users_files() -> impl Iterator<Item = PathBuf> {
    let directory = env::home_dir().unwrap_or_default().join(".aws");
    FILES.into_iter().flat_map(move |(variable, name)| {
        let named = env::var_os(variable).map(PathBuf::from);
        [directory.join(name)].into_iter().chain(named)
    })
}

fn read(paths: impl Iterator<Item = PathBuf>, setting: &str) -> Profiles {
    let mut profiles = Profiles::new();
    // A client could not use a profile from an unreadable file either.
    for text in paths.flat_map(read_text_file) {
        parse(&text, setting, &mut profiles);
    }
    profiles
}

fn parse(text: &str, setting: &str, profiles: &mut Profiles) {
    let mut current = None;
    for line in text.lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let name = match section.trim().split_once([' ', '\t']) {
                Some(("profile", name)) => Some(name.trim().trim_matches(['"', '\''])),
                Some(("services" | "sso-session", _)) => None,
                _ => Some(section.trim()),
            };
            current = name.map(|name| profiles.entry(name.to_owned()).or_default());
        } else if let Some(((key, value), found)) = line.split_once('=').zip(current.as_mut())
            && key.trim().eq_ignore_ascii_case(setting)
        {
            **found = value.split_whitespace().next().map(str::to_owned);
        }
    }
}

/// Returns the configuration file and the credentials file.
fn render(regions: &Profiles, environment: &Environment) -> [String; 2] {
    let mut config = "[services meridian]\n".to_owned();
    let endpoint = setting(environment, "endpoint_url", "AWS_ENDPOINT_URL_KMS");
    for service in ["kms", "iam", "sts", "cloudtrail"] {
        config += &format!("{service} =\n  {endpoint}");
    }
    let mut keys = String::new();
    for (name, region) in regions.iter().filter(|(name, _)| is_valid(name)) {
        // The setup and the program must agree on the default Region, with or without variables.
        let region = match region.as_ref().filter(|_| name != "default") {
            Some(region) => format!("region = {region}\n"),
            None => setting(environment, "region", "AWS_REGION"),
        };
        let endpoint = setting(environment, "endpoint_url", "AWS_ENDPOINT_URL");
        config += &format!("{}\n{region}services = meridian\n{endpoint}", header(name));
        keys += &format!("[{name}]\n{}", credentials(environment));
    }
    [config, keys]
}

fn is_valid(name: &str) -> bool {
    !name.is_empty() && !name.contains(['\n', '\r', ']'])
}

fn header(name: &str) -> String {
    match name {
        "default" => "[default]".to_owned(),
        _ if name.contains(' ') => format!("[profile \"{name}\"]"),
        _ => format!("[profile {name}]"),
    }
}

fn credentials(environment: &Environment) -> String {
    KEY_VARIABLES
        .map(|it| setting(environment, &it.to_lowercase(), it))
        .concat()
}

fn setting(environment: &Environment, name: &str, variable: &str) -> String {
    let value = environment.get(variable);
    value
        .map(|value| format!("{name} = {value}\n"))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_and_regions_of_profiles_are_taken_over() {
        let mut profiles = Profiles::new();
        let text = "[profile prod] # live\nRegion=eu-west-1\ncredential_process = real\n\
            [sso-session real]\nregion = real\n[ ci ]\naws_secret_access_key = real";
        parse(text, "region", &mut profiles);
        let [config, credentials] =
            render(&profiles, &Environment::new("url", "home", ("id", "s")));
        assert!(config.contains("[profile prod]\nregion = eu-west-1\nservices = meridian\n"));
        assert!(credentials.contains("[ci]\naws_access_key_id = id\n"));
        assert!(!(config + &credentials).contains("real"));
    }

    #[test]
    fn a_role_replaces_only_the_identity_of_its_profile() {
        let text = "[profile a]\nregion = here\nRole_Arn=old\n[profile b]\nrole_arn = other\n";
        assert_eq!(
            with_identity(text, "[profile a]", "role_arn = new\n"),
            "[profile a]\nrole_arn = new\nregion = here\n[profile b]\nrole_arn = other\n"
        );
        assert_eq!(
            with_identity("[a]\naws_access_key_id = 1", "[b]", "role_arn = new\n"),
            "[a]\naws_access_key_id = 1\n[b]\nrole_arn = new\n"
        );
    }
}
