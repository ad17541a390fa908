//! The address and the bearer token of the control API, and the check of each request.

use http::{HeaderMap, StatusCode, header};
use kms_os::{error::damaged, file::replace_private, system::OsEntropy};
use kms_types::Entropy;
use serde::{Deserialize, Serialize};
use std::{
    env, io,
    net::{Ipv4Addr, SocketAddr},
};
use subtle::ConstantTimeEq;

use super::Rejection;
use crate::{
    error::{Error, SpecError, io_error},
    layout::DataDir,
};

/// Holds the token for clients. If it is set when a cluster starts, the cluster uses that token.
pub const TOKEN_VARIABLE: &str = "MERIDIAN_CONTROL_TOKEN";

/// What a client needs, as the cluster's `control.json` records it.
#[derive(Serialize, Deserialize)]
pub struct Access {
    address: SocketAddr,
    /// The bearer token.
    pub token: String,
}

impl Access {
    /// Returns `None` for a cluster that has never served the API.
    pub fn load(dir: &DataDir) -> Result<Option<Self>, Error> {
        let path = dir.control_file();
        match kms_os::file::read(&path) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text).map_err(damaged(&path))?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    /// Returns the token that the environment asks for.
    pub fn chosen_token() -> Result<Option<String>, SpecError> {
        // Compose passes a variable that is not set as an empty one.
        let Some(token) = env::var_os(TOKEN_VARIABLE).filter(|it| !it.is_empty()) else {
            return Ok(None);
        };
        let token = token.to_string_lossy().trim().to_owned();
        match (16..=256).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic())
        {
            true => Ok(Some(token)),
            false => Err(SpecError::ControlToken),
        }
    }

    /// Returns the base URL, with `host` if the API is reachable from other machines.
    pub fn url(&self, host: Option<&str>) -> String {
        let port = self.address.port();
        match host.filter(|_| !self.address.ip().is_loopback()) {
            Some(host) => format!("http://{}", kms_os::net::with_port(host, port)),
            None if self.address.ip().is_unspecified() => {
                format!("http://{}:{port}", Ipv4Addr::LOCALHOST)
            }
            None => format!("http://{}", self.address),
        }
    }

    pub(super) fn issue(dir: &DataDir, address: SocketAddr) -> Result<Self, Error> {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let token = Self::chosen_token()?.unwrap_or_else(|| hex::encode(entropy.array::<16>()));
        let access = Self { address, token };
        let path = dir.control_file();
        replace_private(&path, &serde_json::to_vec(&access).map_err(damaged(&path))?)?;
        Ok(access)
    }

    pub(super) fn check(&self, headers: &HeaderMap) -> Result<(), Rejection> {
        if meridian_services::is_from_web_page(headers) {
            let message = "the control API accepts no requests from web pages";
            return Err(Rejection(StatusCode::FORBIDDEN, message.to_owned()));
        }
        let value = headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.to_str().ok());
        let (scheme, token) = value
            .and_then(|value| value.split_once(' '))
            .unwrap_or_default();
        let is_valid: bool = token.trim().as_bytes().ct_eq(self.token.as_bytes()).into();
        if is_valid && scheme.eq_ignore_ascii_case("bearer") {
            return Ok(());
        }
        let message = format!(
            "send `Authorization: Bearer TOKEN`; `meridian local env` prints it as {TOKEN_VARIABLE}"
        );
        Err(Rejection(StatusCode::UNAUTHORIZED, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_host_is_bracketed() {
        let access = Access {
            address: "[::]:7000".parse().unwrap(),
            token: String::new(),
        };
        assert_eq!(access.url(Some("fd00::1")), "http://[fd00::1]:7000");
        assert_eq!(access.url(Some("host")), "http://host:7000");
    }
}
