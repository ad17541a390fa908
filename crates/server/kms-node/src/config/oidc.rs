use serde::Deserialize;
use std::path::PathBuf;

/// An OpenID Connect provider whose tokens this node can check. Which accounts trust it, IAM says.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OidcIssuerEntry {
    /// `iss` of its tokens, for example `https://token.actions.githubusercontent.com`.
    pub issuer: String,
    /// File with its public keys as a JSON Web Key Set [RFC7517]; read again when it changes.
    #[serde(default)]
    pub keys: Option<PathBuf>,
    /// The URL of its public keys, as an alternative to `keys`, for example
    /// `https://token.actions.githubusercontent.com/.well-known/jwks`.
    #[serde(default)]
    pub keys_url: Option<String>,
    /// PEM file with the certificate authorities for `keys_url`. Defaults to the system's.
    #[serde(default)]
    pub ca: Option<PathBuf>,
}
