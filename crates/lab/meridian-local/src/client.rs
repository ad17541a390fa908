//! Callers of the KMS API for drills and benchmarks. Retries nothing by itself, so that whoever
//! counts calls counts all.

use kms_client::{CallFailure, KmsClient};
use kms_os::system;
use kms_types::Region;
use std::{sync::Arc, time::Duration};

use crate::credentials::{ACCESS_KEY_ID, SECRET_ACCESS_KEY};

/// Tells these clients from the users' own.
pub const USER_AGENT: &str = concat!("meridian-local/", env!("CARGO_PKG_VERSION"));

/// A caller of `region` at `endpoint` with the development credentials.
pub fn client(endpoint: &str, region: &Region, timeout: Duration) -> KmsClient {
    client_as(ACCESS_KEY_ID, endpoint, region, timeout)
}

/// The same with another development access key, such as the id of an account.
pub fn client_as(key_id: &str, endpoint: &str, region: &Region, timeout: Duration) -> KmsClient {
    let credentials = (key_id, SECRET_ACCESS_KEY);
    KmsClient::new(endpoint, region, credentials, Arc::new(system::now))
        .with_timeout(timeout)
        .with_user_agent(USER_AGENT)
}

/// True for what an SDK retries: no answer, faults of the service, throttling.
pub fn is_transient(error: &CallFailure) -> bool {
    // Status 0 stands for a call without any answer.
    matches!(error.status, 0 | 500..) || error.code.starts_with("Throttling")
}
