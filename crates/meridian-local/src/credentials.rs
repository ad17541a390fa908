//! What a local cluster is called with. On its own machine everybody knows the secrets, which open
//! nothing but loopback ports; what comes from elsewhere needs one that was drawn.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_types::Entropy;
use serde::{Deserialize, Serialize};
use std::{fmt, fs, io};

use crate::{
    error::{Error, damaged, io_error},
    files::write_private,
    layout::{Cluster, DataDir},
    system::OsEntropy,
};

/// The access key id of the first account.
pub const ACCESS_KEY_ID: &str = "test";
/// Its secret, and that of every access key id that nodes know by itself: the number of an account,
/// the name of a service.
pub const SECRET_ACCESS_KEY: &str = "test";
/// The first account.
pub const ACCOUNT: &str = "000000000000";
/// Access key id and secret of a second account, for calls between accounts.
pub const SECOND_ACCESS_KEY: &str = "second";
/// The second account.
pub const SECOND_ACCOUNT: &str = "111111111111";

/// A credential of the first account's root; in a twin, of its account's.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootCredential {
    /// The public half.
    pub access_key_id: String,
    /// The secret half.
    pub secret_access_key: String,
}

impl fmt::Debug for RootCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RootCredential({}, ..)", self.access_key_id)
    }
}

impl RootCredential {
    /// The one that works wherever the cluster can be reached from.
    pub fn of(dir: &DataDir, cluster: &Cluster) -> Result<Self, Error> {
        match cluster.serving.is_open() {
            true => Self::drawn(dir),
            false => Ok(Self {
                access_key_id: cluster
                    .twin_account()
                    .unwrap_or_else(|| ACCESS_KEY_ID.to_owned()),
                secret_access_key: SECRET_ACCESS_KEY.to_owned(),
            }),
        }
    }

    /// Drawn once, and kept for as long as the cluster.
    fn drawn(dir: &DataDir) -> Result<Self, Error> {
        let path = dir.drawn_credential();
        match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(damaged(&path)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let drawn = Self::draw(&mut OsEntropy);
                let text = serde_json::to_vec(&drawn).map_err(damaged(&path))?;
                write_private(&path, &text)?;
                Ok(drawn)
            }
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    /// In the form of AWS's own: `AKIA` and 16 characters, a secret of 40.
    pub fn draw(entropy: &mut dyn Entropy) -> Self {
        const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
        let symbol = |byte: &u8| {
            let symbol = ALPHABET.get(usize::from(byte % 32));
            symbol.map(|symbol| char::from(*symbol))
        };
        let id: String = entropy.array::<16>().iter().filter_map(symbol).collect();
        Self {
            access_key_id: format!("AKIA{id}"),
            secret_access_key: STANDARD.encode(entropy.array::<30>()),
        }
    }
}
