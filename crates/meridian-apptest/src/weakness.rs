//! The catalogue of weaknesses. Users waive them by these names, so the names never change.

use clap::ValueEnum;
use serde::Serialize;
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Weakness {
    NoFailover,
    SingleRegionKey,
    NoReplica,
    AliasMissing,
    GrantMissing,
    PolicyMissing,
    PinnedArn,
    Hang,
    FailsWhenSlow,
    NoRetry,
    RetryStorm,
    FalseSuccess,
    DuplicateWrite,
    UsesRefusedKey,
    BreaksOnRotation,
    BreaksOnAliasMove,
}

impl Weakness {
    /// Returns `true` if this matters only to a program that must survive the loss of a Region.
    pub(crate) fn is_about_failover(self) -> bool {
        matches!(
            self,
            Self::NoFailover
                | Self::SingleRegionKey
                | Self::NoReplica
                | Self::AliasMissing
                | Self::GrantMissing
                | Self::PolicyMissing
                | Self::PinnedArn
        )
    }

    /// Returns the usual fix.
    pub(crate) fn fix(self) -> &'static str {
        match self {
            Self::NoFailover => {
                "Send the request to a replica's Region when the first Region fails, or \
                 run the program behind `meridian agent`."
            }
            Self::SingleRegionKey => {
                "Use a multi-Region key with a replica, or encrypt each data key under \
                 a key in a second Region too."
            }
            Self::NoReplica => "Create an enabled replica in another Region with ReplicateKey.",
            Self::AliasMissing => {
                "Create the alias in the replica's Region too. Aliases are not replicated."
            }
            Self::GrantMissing => "Create the grant on the replica too. Grants are not replicated.",
            Self::PolicyMissing => {
                "Allow the caller to use the replica, in its key policy and in IAM. Key \
                 policies are not replicated."
            }
            Self::PinnedArn => {
                "Name the key by its id or alias, or change the Region in the ARN on \
                 failover."
            }
            Self::Hang => {
                "Set connect and read timeouts of a few seconds on the KMS client, and \
                 limit its attempts."
            }
            Self::FailsWhenSlow => "Raise the client's timeout, or retry after a timeout.",
            Self::NoRetry => {
                "Leave the SDK's retries on, or retry ThrottlingException with backoff."
            }
            Self::RetryStorm => {
                "Limit the number of attempts, and wait between them with exponential \
                 backoff and jitter."
            }
            Self::FalseSuccess => {
                "When a KMS request fails, fail the operation or queue the work. Never \
                 drop the data or store it unencrypted."
            }
            Self::DuplicateWrite => {
                "Give CreateGrant a Name. Do not retry CreateKey blindly: first look \
                 for the key, by a tag or its description."
            }
            Self::UsesRefusedKey => {
                "Fail over only on timeouts and server errors. A disabled key or a \
                 denial is a decision, not an outage."
            }
            Self::BreaksOnRotation => {
                "Do not depend on the key material id or on the bytes of a ciphertext. \
                 KMS selects the material itself."
            }
            Self::BreaksOnAliasMove => {
                "Decrypt with the key ARN that encryption returned, or without a KeyId. \
                 An alias names only the current key."
            }
        }
    }
}

impl fmt::Display for Weakness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value();
        f.write_str(value.as_ref().map_or("", |value| value.get_name()))
    }
}

/// One weakness that a run has shown.
#[derive(Debug, Clone)]
pub(crate) struct Observation {
    pub(crate) weakness: Weakness,
    /// The request concerned, such as `Decrypt in us-east-1 with alias/orders`.
    pub(crate) call: String,
    pub(crate) happened: String,
}
