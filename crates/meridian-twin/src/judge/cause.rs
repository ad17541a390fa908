//! The twelve reasons for which a call stops.

use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Cause {
    SingleRegionKey,
    NoReplica,
    Alias,
    KeyPolicy,
    IdentityPolicy,
    Grant,
    KeyState,
    PinnedArn,
    ServiceCopy,
    RegionOrNetwork,
    Quota,
    Unavailable,
}

impl Cause {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::SingleRegionKey => "The key lives in one Region only",
            Self::NoReplica => "The multi-Region key has no replica there",
            Self::Alias => "The alias is missing there, or leads to another key",
            Self::KeyPolicy => "The replica's policy or tags do not allow the call",
            Self::IdentityPolicy => "The caller's own policy holds for the lost Region only",
            Self::Grant => "The grant does not exist there",
            Self::KeyState => "The replica cannot be used",
            Self::PinnedArn => "The caller names the lost Region's ARN",
            Self::ServiceCopy => "A service's copy has no key there that the caller may use",
            Self::RegionOrNetwork => "A policy shuts out the Region or its network",
            Self::Quota => "The request quota there is too low for both Regions",
            Self::Unavailable => "The Region, or this kind of key in it, is not available",
        }
    }
}
