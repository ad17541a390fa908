//! Accessors for HTTP headers.

use http::{HeaderMap, HeaderName};

use crate::error::{Error, Result};

/// These describe one connection and are not forwarded [RFC9110 §7.6.1].
pub(crate) const HOP_BY_HOP: [&str; 6] = [
    "connection",
    "expect",
    "keep-alive",
    "proxy-connection",
    "transfer-encoding",
    "upgrade",
];

pub(crate) trait HeadersExt {
    fn text(&self, name: &str) -> Option<&str>;

    fn set(&mut self, name: &str, value: &str) -> Result<()>;

    /// Removes the headers whose names match, and returns them.
    fn extract(&mut self, matches: impl Fn(&str) -> bool) -> HeaderMap;
}

impl HeadersExt for HeaderMap {
    fn text(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.get(name)?.as_bytes()).ok()
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let invalid = || {
            Error::client(
                "InvalidArgument",
                format!("`{name}` is not a valid header."),
            )
        };
        let name: HeaderName = name.parse().map_err(|_| invalid())?;
        let value = value.as_bytes().try_into().map_err(|_| invalid())?;
        self.try_insert(name, value).map_err(|_| invalid())?;
        Ok(())
    }

    fn extract(&mut self, matches: impl Fn(&str) -> bool) -> HeaderMap {
        let matching = self.iter().filter(|(name, _)| matches(name.as_str()));
        let extracted: HeaderMap = matching
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        for name in extracted.keys() {
            self.remove(name);
        }
        extracted
    }
}
