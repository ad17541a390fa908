use serde::Deserialize;

/// A collector of traces, by OpenTelemetry's protocol.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TracesConfig {
    /// Its address, for example `http://collector:4318`.
    pub to: String,
    /// The share of calls that are told of, from 0 to 1. Where a caller has a trace of its own, the
    /// caller decides.
    #[serde(default = "all")]
    pub share: f64,
}

fn all() -> f64 {
    1.0
}

impl TracesConfig {
    /// For every call.
    pub fn new(to: String) -> Self {
        Self { to, share: all() }
    }
}
