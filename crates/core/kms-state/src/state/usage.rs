//! GetKeyLastUsage and GetAccessKeyLastUsed: the last use of each key and access key in this
//! Region.

use kms_types::KeyId;

use super::{
    State,
    table::{StoredKey, Table},
};
use crate::{AccessKeyUsage, IdentityKey, LastUsage};

pub(super) type Usage = Table<b'U', KeyId, LastUsage>;

/// By the id of the access key.
pub(super) type AccessKeyUsages = Table<b'W', String, AccessKeyUsage>;

impl StoredKey for String {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.as_bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        std::str::from_utf8(bytes).ok().map(str::to_owned)
    }
}

impl State {
    /// The last recorded use of a key in this Region.
    pub fn last_usage(&self, key: &KeyId) -> Option<&LastUsage> {
        self.tables.usage.get(key)
    }

    /// The last recorded use of an access key in this Region.
    pub fn access_key_usage(&self, id: &str) -> Option<&AccessKeyUsage> {
        self.tables.access_key_usage.get(id)
    }

    pub(crate) fn put_usage(&mut self, key: KeyId, last: LastUsage) {
        self.tables.usage.put(key, last);
    }

    pub(crate) fn put_access_key_usage(&mut self, id: &str, last: AccessKeyUsage) {
        let usage = &mut self.tables.access_key_usage;
        usage.put(id.to_owned(), last);
    }

    /// What is known of the use of access keys that are gone goes with them.
    pub(super) fn forget_access_keys<'a>(
        &mut self,
        deleted: impl IntoIterator<Item = &'a IdentityKey>,
    ) {
        for key in deleted {
            if let IdentityKey::AccessKey(id) = key {
                self.tables.access_key_usage.remove(id);
            }
        }
    }
}
