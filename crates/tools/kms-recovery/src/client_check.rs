//! One signed request to a recovered node's API, as a client would make it.

use kms_client::{AwsEnvironment, CallError, Client, Credentials, Endpoint, service::KMS};
use kms_crypto::RecoveryKey;
use kms_os::{error::explain, net::with_port};
use kms_pki::api_tls::{client_config, demands_certificate};
use kms_types::Region;
use serde_json::{Value, json};
use std::{path::Path, sync::Arc, time::Duration};

use crate::{journal::ClientAccess, profile::split_address};

const TIME_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ClientCheck {
    Served,
    /// The node responds that it cannot serve now.
    Unavailable(String),
    /// The operator may yet install a certificate, open a firewall or have changed the credential.
    NotChecked(String),
}

/// Lists one key, which is no use of a key and changes nothing. Where clients need a certificate,
/// it checks that the node refuses one without.
pub(crate) async fn run(
    access: &ClientAccess,
    keys: &[Arc<RecoveryKey>],
    region: &Region,
    (address, name): &(String, String),
) -> ClientCheck {
    let credential = access
        .credential
        .as_ref()
        .and_then(|(id, sealed)| Some((id, keys.iter().find_map(|key| key.open(id, &sealed.0))?)));
    let Some((id, secret)) = credential else {
        return ClientCheck::NotChecked("no root credential is known".into());
    };
    let variables = [
        ("AWS_ACCESS_KEY_ID", id.as_str()),
        ("AWS_SECRET_ACCESS_KEY", &secret),
    ];
    let credentials = Credentials::new(AwsEnvironment::of(variables));
    let url = format!(
        "https://{}",
        with_port(name, split_address(address).1.unwrap_or_default())
    );
    let bundle = ca_bundle();
    let trusted = [&access.authority, bundle.as_deref().unwrap_or_default()].join("\n");
    let (Ok(uri), Ok(tls)) = (url.parse(), client_config(trusted.as_bytes())) else {
        return ClientCheck::NotChecked(format!("cannot use TLS with `{url}`"));
    };
    if access.needs_certificate {
        return match tokio::time::timeout(TIME_LIMIT, demands_certificate(address, name, tls)).await
        {
            Ok(Ok(true)) => ClientCheck::Served,
            Ok(Err(error)) => ClientCheck::NotChecked(explain(&error)),
            Ok(Ok(false)) | Err(_) => {
                ClientCheck::Unavailable("it does not demand a client certificate".into())
            }
        };
    }
    let endpoint = Endpoint::at(uri, address.clone(), tls);
    let client = Client::new(&KMS, region.as_str(), endpoint, credentials);
    match client
        .call_once::<Value>("ListKeys", &json!({ "Limit": 1 }), TIME_LIMIT)
        .await
    {
        Ok(_) => ClientCheck::Served,
        Err(error @ CallError::Refused { .. }) if error.is_retryable() => {
            ClientCheck::Unavailable(explain(&error))
        }
        Err(error) => ClientCheck::NotChecked(explain(&error) + &bundle.err().unwrap_or_default()),
    }
}

/// Returns `true` if `AWS_CA_BUNDLE` has every certificate of the file `bundle`.
pub fn clients_trust(bundle: &Path) -> bool {
    let (Ok(needed), Ok(trusted)) = (kms_os::file::read_text_file(bundle), ca_bundle()) else {
        return false;
    };
    needed.lines().all(|line| trusted.contains(line))
}

/// An operator who installs other certificates names their authority as clients do.
fn ca_bundle() -> Result<String, String> {
    let environment = AwsEnvironment::of_process();
    let Some(path) = environment.get("AWS_CA_BUNDLE") else {
        return Ok(String::new());
    };
    kms_os::file::read_text_file(path)
        .map(|it| it.to_string())
        .map_err(|error| format!(" (AWS_CA_BUNDLE cannot be read: {error})"))
}
