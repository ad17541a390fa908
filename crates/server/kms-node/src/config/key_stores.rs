//! Tokens and proxies. A node loads no library and calls no host that is not named here.

use kms_os::file::{normalize_line, read_secret_verbatim};
use kms_pkcs11::TokenAddress;
use kms_types::{AccountId, KeyId, ServiceName};
use kms_xks::proxy::KeyUsage;
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    num::{NonZeroU32, NonZeroU64},
    path::PathBuf,
};
use zeroize::Zeroizing;

/// A PKCS#11 token that opens the root key file.
#[derive(Debug, Clone, Deserialize, serde::Serialize)]
#[serde(deny_unknown_fields)]
pub struct RootTokenConfig {
    /// The vendor's PKCS#11 library.
    pub module: PathBuf,
    /// The token's label.
    pub label: String,
    /// The token's slot, if several tokens have the same label.
    pub slot: Option<u64>,
    /// A file with the user's PIN on one line; read again when it changes.
    pub pin_file: Option<PathBuf>,
    /// The environment variable that holds the PIN, as an alternative to `pin_file`.
    pub pin_variable: Option<String>,
    /// Increase this to retry a rejected PIN, after setting that PIN on the token.
    #[serde(default)]
    pub pin_generation: u32,
}

impl RootTokenConfig {
    /// The files that it names.
    pub fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.pin_file.iter_mut().chain([&mut self.module])
    }

    pub(crate) fn address(&self) -> TokenAddress {
        TokenAddress {
            module: self.module.clone(),
            label: self.label.clone(),
            slot: self.slot,
        }
    }

    /// The PINs to try in order: the normalized one and, only if it differs, the one with its byte
    /// order mark, which a token may have been initialized with.
    #[expect(
        clippy::disallowed_methods,
        reason = "the configuration names the variable"
    )]
    pub(crate) fn pins(&self) -> Result<Vec<Zeroizing<String>>, String> {
        let text = match (&self.pin_file, &self.pin_variable) {
            (Some(path), None) => read_secret_verbatim(path).map_err(|error| error.to_string())?,
            (None, Some(name)) => {
                Zeroizing::new(std::env::var(name).map_err(|_| format!("`{name}` is not set"))?)
            }
            _ => return Err("it needs either `pin_file` or `pin_variable`".into()),
        };
        let pin = normalize_line(&text).map_err(|error| format!("cannot read the PIN: {error}"))?;
        // A file that is being written must not use up a try.
        if pin.is_empty() {
            return Err("the PIN is empty".into());
        }
        let mut pins = vec![pin, text.trim_end_matches(['\r', '\n']).to_owned().into()];
        pins.dedup();
        Ok(pins)
    }
}

/// What a custom key store of type AWS_CLOUDHSM may lie in: a PKCS#11 token.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HsmClusterConfig {
    /// `CloudHsmClusterId`: `cluster-` followed by 11 to 16 characters from `a-z`, `A-Z` and `2-7`.
    pub id: String,
    /// The account that owns the cluster. Other accounts cannot see it, so they cannot lock its
    /// user with wrong PINs.
    pub account: AccountId,
    /// The vendor's PKCS#11 library.
    pub module: PathBuf,
    /// The token's label.
    pub label: String,
    /// The token's slot, if several tokens have the same label.
    pub slot: Option<u64>,
    /// PEM file with the certificate that a CreateCustomKeyStore request must supply.
    pub trust_anchor: PathBuf,
}

impl HsmClusterConfig {
    pub(crate) fn address(&self) -> TokenAddress {
        TokenAddress {
            module: self.module.clone(),
            label: self.label.clone(),
            slot: self.slot,
        }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let name = self.id.strip_prefix("cluster-").unwrap_or_default();
        let is_allowed = |c: char| c.is_ascii_alphabetic() || ('2'..='7').contains(&c);
        match (11..=16).contains(&name.len()) && name.chars().all(is_allowed) {
            true => Ok(()),
            false => Err(format!(
                "[[hsm_cluster]] `{}` must be `cluster-` followed by 11 to 16 characters from a-z, \
                 A-Z and 2-7",
                self.id
            )),
        }
    }
}

/// What a custom key store of type EXTERNAL_KEY_STORE may lie behind.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct XksEndpointConfig {
    /// `XksProxyUriEndpoint`: `https://` and the name in the proxy's certificate.
    pub uri: String,
    /// The accounts that may use this proxy. If empty, all accounts may.
    #[serde(default)]
    pub accounts: Vec<AccountId>,
    /// The proxy's addresses as `host:port`. If one fails, the next is tried. Defaults to port 443
    /// of the host in `uri`.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// PEM file with the certificate authorities that verify the proxy.
    pub ca: PathBuf,
    /// PEM file with this node's client certificate, for mutual TLS.
    pub cert: Option<PathBuf>,
    /// The certificate's private key.
    pub key: Option<PathBuf>,
    /// The endpoint service name for key stores with VPC_ENDPOINT_SERVICE connectivity.
    pub vpc_endpoint_service: Option<String>,
    /// The timeout of one request, including connecting. Defaults to 250, as in AWS.
    pub timeout_ms: Option<NonZeroU64>,
}

impl XksEndpointConfig {
    pub(crate) fn host(&self) -> &str {
        self.uri.strip_prefix("https://").unwrap_or_default()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-".contains(c);
        let has_port = |address: &String| {
            address
                .rsplit_once(':')
                .is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        let rule = if self.host().is_empty() || !self.host().chars().all(is_allowed) {
            "must be https:// followed by a host name; put ports in `addresses`"
        } else if !self.addresses.iter().all(has_port) {
            "needs a port in each of `addresses`"
        } else if self.cert.is_some() != self.key.is_some() {
            "needs both `cert` and `key`, or neither"
        } else {
            return Ok(());
        };
        Err(format!("[[xks_endpoint]] `{}` {rule}", self.uri))
    }
}

/// The port on which another KMS uses keys of this one.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct XksProxyConfig {
    /// The address to listen on. AWS connects to port 443.
    pub listen: SocketAddr,
    /// TLS settings of the proxy's port.
    pub tls: kms_pki::api_tls::TlsFiles,
    /// The clients that may use the proxy.
    #[serde(rename = "tenant")]
    pub tenants: Vec<XksTenantConfig>,
}

/// One external key store of another KMS.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct XksTenantConfig {
    /// The path prefix before `/kms/xks/v1`, for example `/production`.
    #[serde(default)]
    pub prefix: String,
    /// The account whose keys the tenant uses.
    pub account: AccountId,
    /// The tenant's service principal in key policies and grants.
    pub service: ServiceName,
    /// A file with an access key id and its secret on each line; read again when it changes.
    pub credentials: PathBuf,
    /// The tenant's rate limit on each node. Defaults to 1,800, as in AWS.
    pub requests_per_second: Option<NonZeroU32>,
    /// Keys that the tenant may use in only one direction.
    #[serde(default)]
    pub key_usage: BTreeMap<KeyId, KeyUsage>,
}

impl XksProxyConfig {
    pub(super) fn check(&self) -> Result<(), String> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "/_-".contains(c);
        for XksTenantConfig {
            prefix, account, ..
        } in &self.tenants
        {
            let is_path =
                prefix.starts_with('/') && !prefix.ends_with('/') && prefix.chars().all(is_allowed);
            if !(is_path || prefix.is_empty()) {
                return Err(format!(
                    "[[xks_proxy.tenant]] prefix `{prefix}` must have the form `/name`"
                ));
            }
            if *account == AccountId::SYSTEM {
                return Err(format!("account {account} is reserved for the deployment"));
            }
        }
        distinct(
            "[[xks_proxy.tenant]]",
            self.tenants.iter().map(|tenant| &tenant.prefix),
        )
    }
}

/// Whoever may connect a store can lock its token by wrong PINs, and with it all that it has.
pub(super) fn unshared(mut tokens: Vec<TokenAddress>) -> Result<(), String> {
    while let Some(one) = tokens.pop() {
        let is_same = |other: &TokenAddress| {
            (&one.module, &one.label) == (&other.module, &other.label)
                && one.slot.zip(other.slot).is_none_or(|(a, b)| a == b)
        };
        if tokens.iter().any(is_same) {
            return Err(format!(
                "token `{}` is named twice: each [[hsm_cluster]] needs its own",
                one.label
            ));
        }
    }
    Ok(())
}

pub(super) fn distinct<'a>(
    table: &str,
    mut names: impl Iterator<Item = &'a String>,
) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    match names.find(|name| !seen.insert(*name)) {
        Some(twice) => Err(format!("two {table} entries are for `{twice}`")),
        None => Ok(()),
    }
}
