//! Where a Region's root key lives. Does not wrap or unwrap anything with it: that is
//! `kms-crypto`'s part.

pub mod envelope;
mod error;
mod file;
mod file_format;
mod keys;
mod passphrase;
mod seal;
mod sealed_format;
#[cfg(test)]
mod seeded;

pub use error::RootKeyError;
pub use file::FileProvider;
pub use keys::RootKeys;
pub use seal::Seal;
pub use sealed_format::{NotAShare, Opener, Recipients, TokenSecret, WrittenShare};

/// A place that yields the Region's root keys to its nodes.
pub trait RootKeyProvider: Send + Sync {
    /// The root keys. Called at start and to see whether they have changed, never per request
    /// (failure case 23).
    fn root_keys(&self) -> Result<RootKeys, RootKeyError>;

    /// One line for the log that says where the key is; never a secret.
    fn describe(&self) -> String;
}
