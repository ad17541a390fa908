//! The credential scope of a signature.

use std::{borrow::Cow, fmt};

/// A credential scope: `<yyyymmdd>/<region>/<service>/aws4_request`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Scope<'a> {
    /// The day, as `yyyymmdd`.
    pub date: Cow<'a, str>,
    /// The Region.
    pub region: Cow<'a, str>,
    /// The signing name of the service.
    pub service: Cow<'a, str>,
}

/// The last word of every scope.
pub const TERMINATOR: &str = "aws4_request";

impl Scope<'_> {
    /// Copies the borrowed parts.
    pub fn into_owned(self) -> Scope<'static> {
        Scope {
            date: self.date.into_owned().into(),
            region: self.region.into_owned().into(),
            service: self.service.into_owned().into(),
        }
    }
}

impl fmt::Display for Scope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{}/{}/{TERMINATOR}",
            self.date, self.region, self.service
        )
    }
}
