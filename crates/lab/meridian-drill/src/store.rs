//! Where reports go: `STORE/<drill>/<UTC time>/`, with `latest` beside it. Keeps every run.

use kms_os::system;
use meridian_local::error::{ClusterError, Error, io_error};
use meridian_report::REPORTS;
use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

/// The directory of one run.
#[derive(Debug, Clone)]
pub struct RunDir {
    path: PathBuf,
    /// That of all runs of the drill.
    drill: PathBuf,
    report_dir: Option<PathBuf>,
}

impl RunDir {
    /// Makes a new directory for a run of `drill` that starts now.
    pub fn create(store: &Path, drill: &str) -> Result<Self, Error> {
        let parent = std::path::absolute(store.join(drill)).map_err(io_error("resolve", store))?;
        fs::create_dir_all(&parent).map_err(io_error("create", &parent))?;
        let name = system::now().format("%Y-%m-%dT%H-%M-%SZ");
        // Two runs may start within a second.
        let names = std::iter::once(name.clone()).chain((2..100).map(|n| format!("{name}-{n}")));
        for path in names.map(|name| parent.join(name)) {
            match fs::create_dir(&path) {
                Ok(()) => {
                    let drill = parent.clone();
                    return Ok(Self {
                        path,
                        drill,
                        report_dir: None,
                    });
                }
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(source) => return Err(io_error("create", &path)(source)),
            }
        }
        Err(ClusterError::NotACluster(parent).into())
    }

    /// A directory in this one, for one run of many.
    pub fn inner(&self, name: &str) -> Result<Self, Error> {
        let path = self.path.join(name);
        fs::create_dir(&path).map_err(io_error("create", &path))?;
        Ok(Self {
            path,
            ..self.clone()
        })
    }

    /// Also writes the reports to `report_dir`.
    pub fn copying_to(self, report_dir: Option<PathBuf>) -> Self {
        Self { report_dir, ..self }
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of all runs of the drill.
    pub fn of_drill(&self) -> &Path {
        &self.drill
    }

    /// Writes a file of the report.
    pub fn write(&self, name: &str, text: &str) -> Result<PathBuf, Error> {
        let path = self.path.join(name);
        kms_os::file::write_output(&path, text.as_bytes()).map_err(io_error("write", &path))?;
        if let Some(dir) = self.report_dir.as_ref().filter(|_| REPORTS.contains(&name)) {
            let copy = dir.join(name);
            kms_os::file::write_output(&copy, text.as_bytes()).map_err(io_error("write", &copy))?;
        }
        Ok(path)
    }

    /// Points `latest` here, in one step for whoever reads it.
    pub fn link_latest(&self) -> Result<(), Error> {
        let (Some(parent), Some(name)) = (self.path.parent(), self.path.file_name()) else {
            return Ok(());
        };
        let latest = parent.join("latest");
        let aside = parent.join(".latest.tmp");
        // A run that was killed in between may have left one.
        let _ = fs::remove_file(&aside);
        let linked = symlink(name, &aside).and_then(|()| fs::rename(&aside, &latest));
        linked.map_err(io_error("link", &latest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_follows_the_newest_run() {
        let store = tempfile::tempdir().unwrap();
        for round in ["first", "second"] {
            let run = RunDir::create(store.path(), "region-loss").unwrap();
            run.write("report.json", round).unwrap();
            run.link_latest().unwrap();
            let read =
                fs::read_to_string(store.path().join("region-loss/latest/report.json")).unwrap();
            assert_eq!(read, round);
        }
    }
}
