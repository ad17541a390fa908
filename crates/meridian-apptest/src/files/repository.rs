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
        let wider = coverage.with_repository(repository);
        match obstacle(&wider, isolation) {
            None => return wider,
            Some(why) => coverage
                .uncovered
                .get_or_insert((repository.to_owned(), why)),
        };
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

fn obstacle(coverage: &Coverage, isolation: Isolation) -> Option<String> {
    if isolation == Isolation::Overlay {
        return overlay::mount_points(coverage, false).err();
    }
    let mut added = coverage
        .roots
        .iter()
        .filter(|root| !coverage.direct.contains(root));
    let large = added.find(|root| Listing::of(root, coverage).is_err())?;
    Some(format!("`{}` is too large to copy", large.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, File};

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
            assert_eq!(coverage.uncovered.as_ref().map(|it| &it.0), uncovered);
            File::create(root.join("large"))
                .unwrap()
                .set_len(2 << 30)
                .unwrap();
        }
    }
}
