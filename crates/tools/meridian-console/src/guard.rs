//! Who may ask: the browser that came by the printed address, from a page of our own.
//!
//! Every web page that a developer visits can send requests to loopback ports. It cannot read the
//! token, it cannot forge `Origin`, and a name of its own that leads here shows in `Host`.

use http::{HeaderMap, Method, header};
use std::fmt;
use subtle::ConstantTimeEq;

/// What the printed address carries; whoever has it has the console.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// Drawn by whoever serves the console: at least 128 bits as text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    fn is(&self, text: &str) -> bool {
        self.0.as_bytes().ct_eq(text.as_bytes()).into()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// Why a request is not answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stranger {
    /// Another name leads to this port.
    #[error("the console accepts only the host names 127.0.0.1 and localhost")]
    Host,
    /// A page of somebody else sent it.
    #[error("cross-origin requests are not allowed")]
    Origin,
    /// Nobody who has seen the address.
    #[error("open the console by the address that `meridian local status` prints")]
    Token,
}

/// Keeps the port.
#[derive(Debug, Clone)]
pub(crate) struct Guard {
    pub(crate) port: u16,
    pub(crate) token: Token,
}

impl Guard {
    /// Whether the request names this port, and comes from no page of somebody else.
    pub(crate) fn place(&self, method: &Method, headers: &HeaderMap) -> Result<(), Stranger> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let names = ["127.0.0.1", "localhost", "[::1]"].map(|name| format!("{name}:{}", self.port));
        let host = text(header::HOST).filter(|host| names.iter().any(|name| name == host));
        let host = host.ok_or(Stranger::Host)?;
        let own = format!("http://{host}");
        match text(header::ORIGIN) {
            Some(origin) if origin == own => Ok(()),
            None if method == Method::GET => Ok(()),
            _ => Err(Stranger::Origin),
        }
    }

    /// Whether the browser has the cookie.
    pub(crate) fn knows(&self, headers: &HeaderMap) -> Result<(), Stranger> {
        let cookies = headers.get_all(header::COOKIE).iter();
        let name = self.cookie_name();
        let mut pairs = cookies
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split("; "))
            .filter_map(|pair| pair.split_once('='));
        match pairs.any(|(found, value)| found == name && self.token.is(value)) {
            true => Ok(()),
            false => Err(Stranger::Token),
        }
    }

    /// The cookie for a browser that came by the printed address.
    pub(crate) fn admit(&self, token: &str) -> Result<String, Stranger> {
        match self.token.is(token) {
            true => Ok(format!(
                "{}={token}; Path=/; HttpOnly; SameSite=Strict; Max-Age=31536000",
                self.cookie_name()
            )),
            false => Err(Stranger::Token),
        }
    }

    /// Cookies know no ports: two clusters of one machine need two names.
    fn cookie_name(&self) -> String {
        format!("meridian-{}", self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard() -> Guard {
        Guard {
            port: 8400,
            token: Token::new("secret"),
        }
    }

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = pairs.iter();
        pairs
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn a_name_that_was_made_to_lead_here_is_refused() {
        let place = |host| guard().place(&Method::GET, &headers(&[("host", host)]));
        assert_eq!(place("127.0.0.1:8400"), Ok(()));
        assert_eq!(place("localhost:8400"), Ok(()));
        for host in [
            "evil.example:8400",
            "127.0.0.1",
            "127.0.0.1:80",
            "127.0.0.1:8400.evil.example",
        ] {
            assert_eq!(place(host), Err(Stranger::Host), "{host}");
        }
        assert_eq!(
            guard().place(&Method::GET, &HeaderMap::new()),
            Err(Stranger::Host)
        );
    }

    #[test]
    fn only_our_own_pages_send_forms() {
        let post = |origin| {
            let headers = headers(&[("host", "localhost:8400"), ("origin", origin)]);
            guard().place(&Method::POST, &headers)
        };
        assert_eq!(post("http://localhost:8400"), Ok(()));
        for origin in [
            "null",
            "http://localhost:9999",
            "https://evil.example",
            "http://127.0.0.1:8400",
        ] {
            assert_eq!(post(origin), Err(Stranger::Origin), "{origin}");
        }
        let without = headers(&[("host", "localhost:8400")]);
        assert_eq!(
            guard().place(&Method::POST, &without),
            Err(Stranger::Origin)
        );
    }

    #[test]
    fn the_token_becomes_a_cookie_that_opens() {
        let guard = guard();
        assert_eq!(guard.admit("guess"), Err(Stranger::Token));
        let cookie = guard.admit("secret").unwrap();
        assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"));
        let opens = |cookie| guard.knows(&headers(&[("cookie", cookie)]));
        assert_eq!(opens("a=b; meridian-8400=secret"), Ok(()));
        assert_eq!(opens("meridian-8401=secret"), Err(Stranger::Token));
        assert_eq!(opens("meridian-8400=secre"), Err(Stranger::Token));
    }
}
