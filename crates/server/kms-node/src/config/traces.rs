use serde::Deserialize;
use std::{fmt, path::PathBuf};
use zeroize::Zeroizing;

/// A collector of traces, by OpenTelemetry's protocol.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TracesConfig {
    /// The collector's URL, for example `http://collector:4318`.
    pub to: String,
    /// The fraction of requests to sample, from 0 to 1. If a request is already part of a trace,
    /// the caller's sampling decision applies.
    #[serde(default = "all")]
    pub share: f64,
    /// A file with headers for the collector, such as a credential: one `NAME=VALUE` per line.
    pub headers_file: Option<PathBuf>,
    /// Headers from the environment, which override those of the file.
    #[serde(skip)]
    pub headers: HeaderList,
}

/// The value of `OTEL_EXPORTER_OTLP_HEADERS`; never printed.
#[derive(Clone, Default, PartialEq)]
pub struct HeaderList(pub Zeroizing<String>);

impl fmt::Debug for HeaderList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HeaderList(..)")
    }
}

fn all() -> f64 {
    1.0
}

impl TracesConfig {
    /// For every call.
    pub fn new(to: String) -> Self {
        Self {
            to,
            share: all(),
            headers_file: None,
            headers: HeaderList::default(),
        }
    }
}
