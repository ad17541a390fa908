//! Keeps the pins in `pins.json`, or only in memory for an operator without a directory.

use kms_os::{
    error::{FileError, damaged, explain, io_error},
    file::{read_text_file, replace_private},
};
use parking_lot::Mutex;
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::Pins;

const FILE: &str = "pins.json";

/// An operator's pins. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct PinStore(Arc<Mutex<Stored>>);

#[derive(Debug, Default)]
struct Stored {
    pins: Pins,
    folder: Option<PathBuf>,
}

impl PinStore {
    /// Loads the pins of an operator directory, which may have none yet.
    pub fn of_directory(folder: &Path) -> Result<Self, FileError> {
        Ok(Self(Arc::new(Mutex::new(Stored {
            pins: Pins::read(folder)?.unwrap_or_default(),
            folder: Some(folder.to_owned()),
        }))))
    }

    /// Loads the pins beside an operator's certificate, but creates no file there.
    pub fn beside(certificate: &Path) -> Result<Self, FileError> {
        match certificate.with_file_name(FILE).exists() {
            true => Self::of_directory(&certificate.with_file_name("")),
            false => Ok(Self::default()),
        }
    }

    /// Returns `true` if changes outlive this process.
    pub fn is_stored(&self) -> bool {
        self.0.lock().folder.is_some()
    }

    /// Returns a copy of the pins.
    pub fn get(&self) -> Pins {
        self.0.lock().pins.clone()
    }

    /// Applies a change, which holds for this process even if it cannot be stored.
    pub fn update(&self, change: impl FnOnce(&mut Pins)) {
        let mut stored = self.0.lock();
        // Another command may have changed the file.
        let read = stored.folder.as_deref().map_or(Ok(None), Pins::read);
        if let Ok(Some(newer)) = &read {
            stored.pins = newer.clone();
        }
        change(&mut stored.pins);
        let written = read.and_then(|before| match &stored.folder {
            Some(folder) if before.unwrap_or_default() != stored.pins => stored.pins.write(folder),
            _ => Ok(()),
        });
        if let Err(error) = written {
            kms_os::say_err!(
                "warning: the members' keys are not stored: {}",
                explain(&error)
            );
            stored.folder = None;
        }
    }
}

impl Pins {
    fn read(folder: &Path) -> Result<Option<Self>, FileError> {
        let path = folder.join(FILE);
        match read_text_file(&path) {
            Ok(text) => serde_json::from_str(&text).map(Some).map_err(|error| {
                let advice = "restore it from a copy, or delete it and run `meridian node pin`";
                let source = format!("{error}; {advice}").into();
                FileError::Damaged { path, source }
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    /// Writes the pins into an operator directory.
    pub fn write(&self, folder: &Path) -> Result<(), FileError> {
        let path = folder.join(FILE);
        let text = serde_json::to_vec_pretty(self).map_err(damaged(&path))?;
        replace_private(&path, &text)
    }
}
