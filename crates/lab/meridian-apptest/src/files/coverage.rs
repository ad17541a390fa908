//! Finds the paths that a test protects: the working directory, `--state`, the paths in commands,
//! and the targets of the links in all of them.

use meridian_runner::WORKSPACE_PREFIX;
use rustix::fs::{Access, access};
use std::{
    collections::BTreeSet,
    env,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use super::{is_within, outermost, walk};

/// A command that names a path in these reads it, or it is no file.
const SYSTEM_DIRECTORIES: [&str; 17] = [
    "/System",
    "/Library/Frameworks",
    "/opt/homebrew/Cellar",
    "/proc",
    "/sys",
    "/bin",
    "/sbin",
    "/lib",
    "/nix",
    "/snap",
    "/usr/bin",
    "/usr/sbin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/share",
    "/usr/local/bin",
    "/usr/local/lib",
];
const CACHE_NAMES: [&str; 8] = [
    "node_modules",
    "__pycache__",
    ".venv",
    ".tox",
    ".nox",
    ".gradle",
    ".terraform/providers",
    ".git/objects",
];
const CACHES_IN_HOME: [&str; 7] = [
    ".cache", ".cargo", ".rustup", ".npm", ".m2", ".nuget", "go/pkg",
];
const CACHE_MARKS: [&str; 2] = ["pyvenv.cfg", "CACHEDIR.TAG"];
/// These programs hand paths to a daemon or need privileges, so they would not see an overlay.
const OUTSIDE_PROGRAMS: [&str; 5] = ["docker", "docker-compose", "podman", "nerdctl", "sudo"];
const SEPARATORS: &str = " \t\n'\"`=,:;|&<>()[]{}@?";

#[derive(Clone)]
pub(crate) struct Coverage {
    pub(crate) working_directory: PathBuf,
    pub(super) home: Option<PathBuf>,
    /// Files, links and directories, of which none lies in another. They need not exist.
    pub(crate) roots: Vec<PathBuf>,
    /// The roots without the repository.
    pub(super) direct: Vec<PathBuf>,
    /// The repository around the working directory, if it is covered.
    pub(crate) repository: Option<PathBuf>,
    /// The repositories and targets of their links that cannot be covered, with the reasons.
    pub(crate) uncovered: Vec<(PathBuf, String)>,
    /// The part of the roots that belongs to `--state`.
    pub(crate) state: Vec<PathBuf>,
    /// The paths in the commands.
    pub(super) named: Vec<PathBuf>,
    /// The directory with the records of all tests.
    store: PathBuf,
}

impl Coverage {
    pub(crate) fn find<'a>(
        here: &Path,
        state: &[PathBuf],
        words: impl Iterator<Item = &'a String>,
        store: &Path,
    ) -> Self {
        let mut coverage = Self {
            working_directory: here.to_owned(),
            home: env::home_dir().and_then(|home| home.canonicalize().ok()),
            roots: Vec::new(),
            direct: Vec::new(),
            repository: None,
            uncovered: Vec::new(),
            state: Vec::new(),
            named: Vec::new(),
            store: store.to_owned(),
        };
        let state = || state.iter().map(|path| cut_at_missing(&locate(path)));
        // A link must not draw a directory that other programs use into the resets.
        let shared =
            env::home_dir()
                .into_iter()
                .chain([env::temp_dir(), here.to_owned(), store.into()]);
        let shared: Vec<PathBuf> = shared.flat_map(fs::canonicalize).collect();
        let is_private =
            |target: &Path| !is_binary(target) && shared.iter().all(|it| !it.starts_with(target));
        coverage.state = coverage.with_link_targets(state().collect(), is_private);
        let named = words
            .flat_map(|word| {
                [
                    path_candidates(word),
                    path_candidates(&expand_variables(word)),
                ]
            })
            .flatten();
        let named = named.map(|text| cut_at_missing(&locate(&here.join(expand_home(&text)))));
        coverage.named = named
            .filter(|path| is_user_data(path) && !is_command(path))
            .collect();
        let seeds = coverage
            .named
            .iter()
            .cloned()
            .chain(state())
            .chain([here.to_owned()]);
        coverage.roots =
            coverage.with_link_targets(seeds.collect(), |target| !is_interpreter(target));
        coverage.direct = coverage.roots.clone();
        coverage
    }

    /// Leaves out only those targets of the repository's links that have an `obstacle`.
    pub(super) fn with_repository(
        &self,
        repository: &Path,
        obstacle: impl Fn(&Path) -> Option<String>,
    ) -> Self {
        let seeds = self.roots.iter().cloned().chain([repository.to_owned()]);
        let mut uncovered = self.uncovered.clone();
        let roots = self.with_link_targets(seeds.collect(), |target| {
            let is_known = uncovered.iter().any(|(path, _)| path == target);
            if is_known || is_interpreter(target) {
                return false;
            }
            let Some(why) = obstacle(target) else {
                return true;
            };
            uncovered.push((target.to_owned(), why));
            false
        });
        Self {
            roots,
            uncovered,
            repository: Some(repository.to_owned()),
            ..self.clone()
        }
    }

    /// Returns `true` for the directories of tests, which may lie within a covered one.
    pub(super) fn is_own(&self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().as_encoded_bytes();
        path == self.store || name.starts_with(WORKSPACE_PREFIX.as_bytes())
    }

    /// Returns `true` for a directory of installed packages or build products. `entry` is `real`,
    /// or its counterpart in a sandbox.
    pub(super) fn is_cache(&self, entry: &walkdir::DirEntry, real: &Path) -> bool {
        let in_home = self
            .home
            .as_ref()
            .and_then(|home| real.strip_prefix(home).ok());
        let is_marked = |path: &Path| CACHE_MARKS.iter().any(|mark| path.join(mark).exists());
        let mut wanted = self.state.iter().chain([&self.working_directory]);
        entry.file_type().is_dir()
            && (CACHE_NAMES.iter().any(|name| real.ends_with(name))
                || in_home.is_some_and(|it| CACHES_IN_HOME.iter().any(|name| it == *name))
                || is_marked(real)
                || is_marked(entry.path()))
            && !wanted.any(|it| it.starts_with(real))
    }

    /// Returns what a tree that stands for `real` has outside caches, with relative paths.
    pub(super) fn entries(
        &self,
        tree: &Path,
        real: &Path,
    ) -> impl Iterator<Item = (walkdir::DirEntry, PathBuf)> {
        let name = move |entry: &walkdir::DirEntry| {
            entry
                .path()
                .strip_prefix(tree)
                .map(Path::to_owned)
                .unwrap_or_default()
        };
        let is_wanted = move |entry: &walkdir::DirEntry| {
            !self.is_cache(entry, &real.join(name(entry))) && !self.is_own(entry.path())
        };
        walk(tree)
            .filter_entry(is_wanted)
            .flatten()
            .map(move |entry| (entry.clone(), name(&entry)))
    }

    /// The same for regular files.
    pub(super) fn files(&self, tree: &Path, real: &Path) -> impl Iterator<Item = PathBuf> {
        self.entries(tree, real)
            .filter(|(entry, _)| entry.file_type().is_file())
            .map(|(_, name)| name)
    }

    fn with_link_targets(
        &self,
        seeds: Vec<PathBuf>,
        mut is_wanted: impl FnMut(&Path) -> bool,
    ) -> Vec<PathBuf> {
        let mut pending = outermost(seeds);
        let mut roots = pending.clone();
        // The whole file system cannot be protected, which the later steps report.
        while let Some(root) = pending.pop().filter(|root| root.parent().is_some()) {
            let entries = walk(&root)
                .filter_entry(|entry| !self.is_own(entry.path()))
                .flatten();
            let links = entries.filter(|entry| entry.file_type().is_symlink());
            for target in links.filter_map(|link| link_target(link.path())) {
                let target = cut_at_missing(&target);
                if !is_within(&target, &roots) && is_user_data(&target) && is_wanted(&target) {
                    roots.push(target.clone());
                    pending.push(target);
                }
            }
        }
        outermost(roots)
    }
}

/// Resolves the links in an absolute path, except in its last component. It need not exist.
pub(super) fn locate(path: &Path) -> PathBuf {
    match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) => fs::canonicalize(parent)
            .unwrap_or_else(|_| locate(parent))
            .join(name),
        _ => fs::canonicalize(path).unwrap_or_else(|_| path.to_owned()),
    }
}

pub(super) fn link_target(link: &Path) -> Option<PathBuf> {
    Some(locate(&link.parent()?.join(fs::read_link(link).ok()?)))
}

/// Returns a program in these words whose work would not see an overlay.
pub(crate) fn outside_program<'a>(words: impl Iterator<Item = &'a String>) -> Option<&'static str> {
    let names = Vec::from_iter(words.flat_map(|word| path_candidates(word)));
    OUTSIDE_PROGRAMS.into_iter().find(|program| {
        let mut paths = names.iter().map(Path::new);
        paths.any(|path| path.ends_with(program) && !path.is_dir())
    })
}

/// Returns the parts of an argument that may be paths, as in `--in=a`, `fileb://a` or a script.
pub(crate) fn path_candidates(word: &str) -> BTreeSet<String> {
    let script = shell_words::split(word).unwrap_or_default();
    let quoted = word.split(['\'', '"']);
    let mut found = BTreeSet::new();
    for text in script
        .iter()
        .map(String::as_str)
        .chain(quoted)
        .chain([word])
    {
        let after = |separator| text.split_once(separator).map(|(_, rest)| rest);
        let after_flag = text.strip_prefix('-').and_then(|rest| rest.get(1..));
        let wholes = [Some(text), after("="), after("://"), after(">"), after_flag]
            .into_iter()
            .flatten();
        for mut part in wholes.chain(text.split(|it| SEPARATORS.contains(it))) {
            while let Some(rest) = part.strip_prefix('/').filter(|rest| rest.starts_with('/')) {
                part = rest;
            }
            let before_pattern = part
                .split_once(['*', '?', '[', '{', '$'])
                .map(|(start, _)| start);
            let directory = before_pattern.and_then(|start| start.rsplit_once('/'));
            found.extend(directory.map(|(directory, _)| directory.to_owned()));
            found.insert(part.to_owned());
        }
    }
    found
}

/// Replaces `$NAME` and `${NAME}`, as the shell will in a script.
fn expand_variables(word: &str) -> String {
    let mut parts = word.split('$');
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let part = part.trim_start_matches('{');
        let rest = part.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || it == '_');
        let name = part.strip_suffix(rest).unwrap_or_default();
        let rest = rest.trim_start_matches('}');
        let rest = rest
            .strip_prefix('"')
            .filter(|it| it.starts_with('/'))
            .unwrap_or(rest);
        let value = match name {
            "PWD" => Some(".".into()),
            "HOME" if rest.starts_with('/') => env::var_os(name),
            // A script only passes these on, or the test replaces them.
            "HOME" | "PATH" | "TMPDIR" => None,
            _ => env::var_os(name),
        };
        expanded += &format!("{}{rest}", value.unwrap_or("unknown".into()).display());
    }
    expanded
}

fn expand_home(text: &str) -> PathBuf {
    let rest = text.strip_prefix("~/");
    env::home_dir()
        .zip(rest)
        .map_or_else(|| text.into(), |(home, rest)| home.join(rest))
}

/// Returns the path up to its first component that is not an existing directory.
fn cut_at_missing(path: &Path) -> PathBuf {
    let mut ancestors = path.ancestors();
    let found = ancestors.find(|it| it.parent().is_some_and(Path::is_dir));
    found.unwrap_or(path).to_owned()
}

fn is_user_data(path: &Path) -> bool {
    let Some(parent) = path.parent() else {
        return false;
    };
    let is_data = match fs::metadata(path) {
        Ok(found) => found.is_dir() || found.is_file(),
        // Text such as `/api/v1` is no path. Nor is text that is too long for one.
        Err(error) => parent != "/" && error.kind() == std::io::ErrorKind::NotFound,
    };
    let is_device = path.starts_with("/dev") && !path.starts_with("/dev/shm");
    is_data
        && !is_device
        && !SYSTEM_DIRECTORIES
            .iter()
            .any(|system| path.starts_with(system))
        && [path, parent]
            .into_iter()
            .any(|it| access(it, Access::WRITE_OK).is_ok())
}

/// Returns `true` for an installed binary. Any other may be the very file that is to be signed.
fn is_command(path: &Path) -> bool {
    let search_path = env::var_os("PATH").unwrap_or_default();
    let is_installed = env::split_paths(&search_path).any(|it| Some(it.as_path()) == path.parent());
    is_binary(path) && (is_installed || env::current_exe().is_ok_and(|own| own == path))
}

/// Every virtual environment has a link to one.
fn is_interpreter(path: &Path) -> bool {
    path.parent().is_some_and(|it| it.ends_with("bin")) && is_binary(path)
}

fn is_binary(path: &Path) -> bool {
    // ELF, and 64-bit and universal Mach-O.
    const FORMATS: [&[u8; 4]; 3] = [b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe"];
    let mut magic = [0; 4];
    File::open(path)
        .and_then(|mut file| file.read_exact(&mut magic))
        .is_ok()
        && FORMATS.contains(&&magic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_found_inside_arguments() {
        for (word, path) in [
            ("--in=/a b/c", "/a b/c"),
            ("-o/a/c", "/a/c"),
            ("fileb://../c", "../c"),
            ("sqlite:////a/c?mode=rw", "/a/c"),
            ("cat x|tr a b >'/a b/c'; true", "/a b/c"),
            ("open('/a b/c','w')", "/a b/c"),
            ("rm ../a/b*.txt", "../a"),
        ] {
            assert!(path_candidates(word).contains(path), "{word}");
        }
    }
}
