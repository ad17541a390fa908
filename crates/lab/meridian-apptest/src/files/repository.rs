//! Extends the coverage to the whole repository, because a Makefile or a script may reach any file
//! in it by a path that no command names.

use std::path::Path;

use super::{Isolation, copy::Listing, coverage::Coverage, is_within, overlay};

const MARKS: [&str; 4] = [".git", ".hg", ".jj", ".svn"];

/// Adds the largest repository around the working directory that the isolation can protect.
pub(crate) fn cover(mut coverage: Coverage, isolation: Isolation) -> Coverage {
    let here = coverage.working_directory.clone();
    for repository in enclosing(&here, coverage.home.as_deref()).into_iter().rev() {
        if is_within(repository, &coverage.roots) {
            coverage.repository = Some(repository.to_owned());
            break;
        }
        let obstacle = |path: &Path| obstacle(&coverage, path, isolation);
        match obstacle(repository) {
            None => return coverage.with_repository(repository, obstacle),
            Some(why) if coverage.uncovered.is_empty() => {
                coverage.uncovered.push((repository.to_owned(), why))
            }
            // The warning about the outer repository includes this one.
            Some(_) => {}
        }
    }
    coverage
}

/// Returns `true` for the files of version control, which editors rewrite in the background.
pub(super) fn is_metadata(path: &Path) -> bool {
    path.iter()
        .any(|name| MARKS.iter().any(|mark| name == *mark))
}

/// Returns the innermost first. A submodule has several.
fn enclosing<'a>(here: &'a Path, home: Option<&Path>) -> Vec<&'a Path> {
    let mut found = Vec::new();
    for directory in here.ancestors().filter(|it| it.parent().is_some()) {
        // A repository of dotfiles is not the parent project of the checkouts in the home.
        let is_unrelated = Some(directory) == home && !found.is_empty();
        if !is_unrelated && MARKS.iter().any(|mark| directory.join(mark).exists()) {
            found.push(directory);
        }
    }
    found
}

fn obstacle(coverage: &Coverage, path: &Path, isolation: Isolation) -> Option<String> {
    if isolation == Isolation::Overlay {
        let mut alone = coverage.clone();
        alone.roots = vec![path.to_owned()];
        return overlay::mount_points(&alone, false).err();
    }
    Listing::of(path, coverage)
        .err()
        .map(|_| "it is too large to copy".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, File};

    #[test]
    fn a_link_to_a_large_directory_does_not_expose_the_repository() {
        let directory = tempfile::tempdir().unwrap();
        let base = directory.path().canonicalize().unwrap();
        let [data, repository, here] = ["data", "repo", "repo/api"].map(|it| base.join(it));
        for path in [&data, &here, &repository.join(".git")] {
            fs::create_dir_all(path).unwrap();
        }
        File::create(data.join("large"))
            .unwrap()
            .set_len(2 << 30)
            .unwrap();
        std::os::unix::fs::symlink(&data, repository.join("data")).unwrap();
        let coverage = cover(
            Coverage::find(&here, &[], [].iter(), &base.join("store")),
            Isolation::Copy,
        );
        assert_eq!(coverage.roots, [repository]);
        assert_eq!(coverage.uncovered[0].0, data);
    }

    #[test]
    fn the_largest_repository_that_fits_is_covered() {
        let directory = tempfile::tempdir().unwrap();
        let outer = directory.path().canonicalize().unwrap();
        let [inner, here] = ["module", "module/api"].map(|name| outer.join(name));
        fs::create_dir_all(&here).unwrap();
        fs::create_dir(outer.join(".hg")).unwrap();
        fs::write(inner.join(".git"), "gitdir: elsewhere").unwrap();
        assert_eq!(enclosing(&here, Some(&outer)), [&inner]);
        for (root, uncovered) in [
            (&outer, None),
            (&inner, Some(&outer)),
            (&here, Some(&outer)),
        ] {
            let direct = Coverage::find(&here, &[], [].iter(), &outer.join("store"));
            let coverage = cover(direct, Isolation::Copy);
            assert_eq!(coverage.roots, [root.as_path()]);
            assert_eq!(coverage.uncovered.first().map(|it| &it.0), uncovered);
            File::create(root.join("large"))
                .unwrap()
                .set_len(2 << 30)
                .unwrap();
        }
    }
}
