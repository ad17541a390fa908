use serde::{Deserialize, Serialize};

/// Whether a Region's nodes are configured with `[local]`, which enables test credentials and
/// faults. A Region keeps its mode for life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegionMode {
    /// Without `[local]`.
    Production,
    /// With `[local]`.
    Test,
}

/// A node is configured for another mode than that of the Region's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ModeMismatch {
    /// The data is of a production Region.
    #[error(
        "the Region is in production mode, but the node's configuration has [local], which would \
         open its keys to test credentials. Remove [local], and use `meridian local up` for tests"
    )]
    ProductionData,
    /// The data is of a test Region.
    #[error(
        "the Region is in test mode, so its keys are unfit for production, but the node's \
         configuration has no [local]. Add [local], or create a new deployment with `meridian init`"
    )]
    TestData,
}

impl RegionMode {
    /// Returns the name that files and messages use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Production => "production",
            Self::Test => "test",
        }
    }

    /// Returns the mode with this name.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Production, Self::Test]
            .into_iter()
            .find(|mode| mode.as_str() == name)
    }

    /// Checks that a node in this mode may hold the data. Releases before 0.2.0 record no mode.
    pub fn check_data(self, recorded: Option<Self>) -> Result<(), ModeMismatch> {
        match recorded.filter(|recorded| *recorded != self) {
            None => Ok(()),
            Some(Self::Production) => Err(ModeMismatch::ProductionData),
            Some(Self::Test) => Err(ModeMismatch::TestData),
        }
    }
}
