//! A home directory for users' commands: links to everything in the real one, except that every
//! profile in its `.aws` leads to the cluster.

use kms_os::{
    error::{FileError, io_error},
    table::escape_text,
};
use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use super::{Environment, WORKSPACE_PREFIX};
use crate::{mirror::mirror, profiles};

/// The entries of a home directory in which AWS clients look for credentials.
const PRIVATE_ENTRIES: [&str; 2] = [".aws", ".boto"];
/// Toolchains store these paths in caches and scripts, so they must not see a temporary one.
const TOOL_DIRECTORIES: [(&str, &str); 6] = [
    ("CARGO_HOME", ".cargo"),
    ("RUSTUP_HOME", ".rustup"),
    ("PYENV_ROOT", ".pyenv"),
    ("GRADLE_USER_HOME", ".gradle"),
    ("XDG_CACHE_HOME", ".cache"),
    ("XDG_DATA_HOME", ".local/share"),
];

/// Links each entry of the real home that `home` lacks. `target` may redirect the link.
pub fn link_entries(home: &Path, target: impl Fn(&Path) -> PathBuf) -> Result<(), FileError> {
    fs::create_dir_all(home).map_err(io_error("create", home))?;
    for real in env::home_dir().iter().flat_map(|real| shared_entries(real)) {
        let link = home.join(real.file_name());
        // A link to a workspace would be a cycle for programs that walk directories.
        let is_workspace = real
            .file_name()
            .to_string_lossy()
            .starts_with(WORKSPACE_PREFIX);
        if !is_workspace && link.symlink_metadata().is_err() {
            symlink(target(&real.path()), &link).map_err(io_error("create", &link))?;
        }
    }
    Ok(())
}

/// Moves what commands have created in `home` to the real home, for which it was meant.
pub fn move_new_entries(home: &Path) -> Result<(), FileError> {
    let Some(real_home) = env::home_dir().filter(|real| real.is_dir()) else {
        return Ok(());
    };
    for entry in shared_entries(home).filter(|entry| !entry.path().is_symlink()) {
        let from = entry.path();
        let mut to = real_home.join(entry.file_name());
        // The command has only moved or removed the link, so it may mean to keep what is there.
        let mut spare = to.clone();
        let mut number = 0;
        while spare.symlink_metadata().is_ok() {
            number += 1;
            spare = to.with_added_extension(format!("~{number}~"));
        }
        if spare != to {
            let line = format!(
                "Another version of `{}` is `{}`.",
                to.display(),
                spare.display()
            );
            kms_os::say_err!("{}", escape_text(&line));
            match to.is_dir() {
                true => to = spare,
                false => fs::rename(&to, &spare).map_err(io_error("rename", &to))?,
            }
        }
        if fs::rename(&from, &to).is_err() {
            mirror(&from, &to)?;
            crate::mirror::remove_tree(&from)?;
        }
    }
    link_entries(home, Path::to_owned)
}

/// Writes `home/.aws`, and makes `home` the home directory in `environment`. It has the user's
/// profiles and `more_profiles`.
pub fn configure(
    home: &Path,
    environment: &mut Environment,
    more_profiles: &[String],
) -> Result<(), FileError> {
    let directory = home.join(".aws");
    profiles::write(&directory, environment, more_profiles)?;
    let credentials = directory.join("credentials");
    environment.set(
        "AWS_CREDENTIAL_PROFILES_FILE",
        &credentials.to_string_lossy(),
    );
    environment.set("HOME", &home.to_string_lossy());
    for (variable, name) in TOOL_DIRECTORIES {
        if let Some(real) = fs::read_link(home.join(name.split('/').next().unwrap_or(name)))
            .ok()
            .map(|first| first.with_file_name(name))
            .filter(|real| real.is_dir() && env::var_os(variable).is_none())
        {
            environment.set(variable, &real.to_string_lossy());
        }
    }
    Ok(())
}

fn shared_entries(home: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    let entries = fs::read_dir(home).into_iter().flatten().flatten();
    entries.filter(|entry| {
        PRIVATE_ENTRIES
            .iter()
            .all(|name| entry.file_name() != *name)
    })
}
