//! A key's effective state: its `KeyState` together with Meridian's stops and bounds.

use serde::Deserialize;

/// The `MeridianRestriction` in a response of DescribeKey. AWS sends none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct KeyRestriction(Option<String>);

impl KeyRestriction {
    /// Returns whether the key is stopped, whatever its `KeyState`.
    pub fn is_stopped(&self) -> bool {
        self.0.as_deref() == Some("Stopped")
    }

    /// Returns `Stopped` or `LeaseExpired` for a restricted key that would otherwise be usable. Any
    /// other state stays, so that a stop does not hide a pending deletion.
    pub fn effective_state<'a>(&'a self, key_state: &'a str) -> &'a str {
        match (&self.0, key_state) {
            (Some(restriction), "Enabled" | "Updating") => restriction,
            _ => key_state,
        }
    }
}
