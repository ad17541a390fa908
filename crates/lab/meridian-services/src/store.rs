//! Durable records about the emulator's resources: one JSON file each, all held in memory.

use kms_os::{
    error::{FileError, damaged, io_error},
    file,
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use crate::error::{Error, Result};

pub(crate) struct Store {
    directory: PathBuf,
    records: Mutex<BTreeMap<String, Value>>,
    /// Serializes changes, so that the files and the map agree.
    writer: tokio::sync::Mutex<()>,
}

impl Store {
    /// Fails on a damaged record, because its resource would otherwise be served without a check.
    pub(crate) fn open(directory: &Path) -> Result<Self, FileError> {
        file::private_dir(directory)?;
        let mut records = BTreeMap::new();
        for entry in fs::read_dir(directory).map_err(io_error("read", directory))? {
            let entry = entry.map_err(io_error("read", directory))?;
            // An interrupted write leaves a hidden file.
            if entry.file_name().to_string_lossy().starts_with('.') {
                continue;
            }
            let path = entry.path();
            let bytes = file::read(&path).map_err(io_error("read", &path))?;
            let (name, record) = serde_json::from_slice(&bytes).map_err(damaged(&path))?;
            records.insert(name, record);
        }
        Ok(Self {
            directory: directory.to_owned(),
            records: Mutex::new(records),
            writer: Default::default(),
        })
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        self.records
            .lock()
            .get(name)
            .map(T::deserialize)
            .transpose()
            .map_err(Error::internal)
    }

    /// Returns the records whose names start with `prefix`, sorted by name.
    pub(crate) fn list<T: DeserializeOwned>(&self, prefix: &str) -> Result<Vec<(String, T)>> {
        self.records
            .lock()
            .range(prefix.to_owned()..)
            .take_while(|(name, _)| name.starts_with(prefix))
            .map(|(name, record)| {
                Ok((
                    name.clone(),
                    T::deserialize(record).map_err(Error::internal)?,
                ))
            })
            .collect()
    }

    /// Returns the first record that [`Self::list`] would.
    pub(crate) fn first<T: DeserializeOwned>(&self, prefix: &str) -> Result<Option<T>> {
        let records = self.records.lock();
        let first = records.range(prefix.to_owned()..).next();
        let first = first.filter(|(name, _)| name.starts_with(prefix));
        first
            .map(|(_, record)| T::deserialize(record).map_err(Error::internal))
            .transpose()
    }

    /// Stores a record. `None` removes it.
    pub(crate) async fn put(&self, name: &str, record: &impl Serialize) -> Result<()> {
        let _writer = self.writer.lock().await;
        self.write(name, json!(record)).await
    }

    /// Changes a record atomically, if it exists.
    pub(crate) async fn update<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        change: impl FnOnce(&mut T),
    ) -> Result<()> {
        let _writer = self.writer.lock().await;
        let Some(mut record) = self.get(name)? else {
            return Ok(());
        };
        change(&mut record);
        self.write(name, json!(record)).await
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<()> {
        self.put(name, &Value::Null).await
    }

    pub(crate) async fn remove_all(&self, prefix: &str) -> Result<()> {
        for (name, _) in self.list::<Value>(prefix)? {
            self.remove(&name).await?;
        }
        Ok(())
    }

    async fn write(&self, name: &str, record: Value) -> Result<()> {
        if *self.records.lock().get(name).unwrap_or(&Value::Null) == record {
            return Ok(());
        }
        let path = self
            .directory
            .join(kms_sigv4::sha256_hex(name.as_bytes()) + ".json");
        let is_removal = record.is_null();
        let text = json!([name, record]).to_string();
        if text.len() > file::MAX_FILE_BYTES {
            return Err(Error::Internal(format!(
                "the record of {name} exceeds {} bytes",
                file::MAX_FILE_BYTES
            )));
        }
        let written = tokio::task::spawn_blocking(move || match is_removal {
            true => file::remove(&path).map_err(io_error("remove", &path)),
            false => file::replace_private(&path, text.as_bytes()),
        });
        written
            .await
            .map_err(Error::internal)?
            .map_err(Error::internal)?;
        match is_removal {
            true => self.records.lock().remove(name),
            false => self.records.lock().insert(name.to_owned(), record),
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn records_survive_a_restart_and_damage_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        for name in ["a/../1", "a/2", "b"] {
            store.put(name, &1).await.unwrap();
        }
        store.remove("a/2").await.unwrap();
        for name in ["a/../1", "a/2"] {
            store
                .update(name, |count: &mut u8| *count += 1)
                .await
                .unwrap();
        }
        let reopened = Store::open(directory.path()).unwrap();
        assert_eq!(
            reopened.list::<u8>("a/").unwrap(),
            [("a/../1".to_owned(), 2)]
        );
        fs::write(directory.path().join("damaged.json"), "[").unwrap();
        assert!(Store::open(directory.path()).is_err());
    }
}
