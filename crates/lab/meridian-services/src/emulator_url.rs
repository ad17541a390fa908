//! The address of the user's emulator.

use http::Uri;
use serde::{Deserialize, Serialize};
use std::{fmt, net::Ipv4Addr, str::FromStr};

/// Domains of AWS's endpoints, in all partitions.
const AWS_DOMAINS: [&str; 11] = [
    "aws",
    "amazon.com",
    "amazonaws.com",
    "amazonaws.com.cn",
    "amazonaws.eu",
    "amazonwebservices.com.cn",
    "amazonwebservices.eu",
    "c2s.ic.gov",
    "cloud.adc-e.uk",
    "csp.hci.ic.gov",
    "sc2s.sgov.gov",
];

/// `http://HOST[:PORT]`, where the host does not belong to AWS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct EmulatorUrl(String);

impl EmulatorUrl {
    /// Returns the address of a port on this machine.
    pub fn loopback(port: u16) -> Self {
        Self(format!("http://127.0.0.1:{port}"))
    }

    /// Returns the port, if the emulator runs on this machine.
    pub fn local_port(&self) -> Option<u16> {
        let (host, port) = self.0.strip_prefix("http://")?.rsplit_once(':')?;
        port.parse()
            .ok()
            .filter(|_| ["127.0.0.1", "localhost", "0.0.0.0", "[::1]"].contains(&host))
    }
}

impl FromStr for EmulatorUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let malformed = "write the emulator's address as http://HOST:PORT";
        let uri: Uri = text
            .trim()
            .to_ascii_lowercase()
            .parse()
            .map_err(|_| malformed)?;
        let authority = uri.authority().ok_or(malformed)?;
        if belongs_to_aws(authority.host().trim_end_matches('.')) {
            return Err(
                "Meridian does not forward to AWS; name an emulator such as moto or MiniStack",
            );
        }
        let port = authority.port_u16().map(|port| format!(":{port}"));
        let url = format!("http://{}{}", authority.host(), port.unwrap_or_default());
        // Any difference is another scheme, a user name, an invalid port, a path or a query.
        match !authority.host().is_empty() && uri.to_string() == format!("{url}/") {
            true => Ok(Self(url)),
            false => Err(malformed),
        }
    }
}

impl TryFrom<String> for EmulatorUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl fmt::Display for EmulatorUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn belongs_to_aws(host: &str) -> bool {
    let is_metadata_service =
        host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_link_local()) || host.starts_with("[fd00:ec2:");
    is_metadata_service
        || AWS_DOMAINS
            .iter()
            .any(|domain| host.ends_with(&format!(".{domain}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_aws_are_refused() {
        for url in [
            "https://s3.amazonaws.com",
            "http://S3.eu-west-1.AmazonAWS.com.:80",
            "http://ec2.us-east-1.api.aws",
            "http://s3.cn-north-1.amazonaws.com.cn",
            "http://localhost@s3.amazonaws.com",
            "http://169.254.169.254",
        ] {
            assert!(
                url.parse::<EmulatorUrl>().unwrap_err().contains("AWS"),
                "{url}"
            );
        }
    }

    #[test]
    fn only_a_host_and_a_port_are_accepted() {
        let parse = |text: &str| text.parse::<EmulatorUrl>().map(|url| url.to_string());
        assert_eq!(parse("HTTP://Moto:5000/").unwrap(), "http://moto:5000");
        for url in ["http://[::1]:4566", "http://aws:4566", "http://moto"] {
            assert_eq!(parse(url).unwrap(), url);
        }
        for url in [
            "",
            "moto:5000",
            "https://moto",
            "http://moto/s3",
            "http://a:b@moto",
            "http://moto:70000",
        ] {
            assert!(parse(url).is_err(), "{url}");
        }
    }
}
