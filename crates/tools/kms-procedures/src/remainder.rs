//! What a procedure has left undone or unchecked.

use kms_os::verdict::{CheckError, Checks};
use kms_types::{NodeId, Region};

/// What a procedure of a few steps has done.
#[derive(Debug, Default)]
pub struct ChangeReport {
    /// A node's summary of each step.
    pub steps: Vec<String>,
    /// What is left to do.
    pub remainders: Vec<Remainder>,
}

impl ChangeReport {
    pub(crate) fn append(&mut self, later: Self) {
        self.steps.extend(later.steps);
        self.remainders.extend(later.remainders);
    }
}

/// One way in which the goal of a procedure is not known to hold. Its text says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Remainder {
    #[error("{refused} of {keys} keys were not promoted")]
    KeysRefused { refused: usize, keys: usize },
    #[error(
        "{count} keys with a replica in {region} still have the lost primary: repeat the command \
         with `--to {region}`"
    )]
    KeysElsewhere { region: String, count: u64 },
    #[error(
        "{} has not learned of {count} keys that have the lost primary. Restore its links to the \
         other Regions, and repeat the command",
        region.escape_debug()
    )]
    KeysUnknown { region: String, count: usize },
    #[error(
        "{0} may have the keys: start it, and repeat the command. If it is lost, run `meridian \
         region promote --lost {0}`"
    )]
    HolderSilent(Region),
    #[error("the failback is incomplete: {0} keys were skipped")]
    KeysSkipped(usize),
    #[error(
        "cannot tell which keys were taken from {to}: {why}. To fail back by hand:
  1. If a root secret was replaced below level 8, remove the old one from the files of {to}.
  2. If {to} was evicted, readmit it and replicate its keys again.
  3. Wait until `meridian region status --in {to}` shows the new identity home and `lag 0`.
  4. Run `meridian region promote --lost HOLDER --to {to}`, with --kit, where HOLDER is the Region
     that you promoted. This also moves the keys that always belonged to HOLDER"
    )]
    NoRecord { to: Region, why: &'static str },
    #[error(
        "no Region that responds has the identity key, so IAM cannot change. Start {0}, or run \
         `meridian recover --lost {0}`; then run `meridian region readmit`"
    )]
    HomeStranded(Region),
    #[error(
        "{home} is the identity home, but lacks the secrets of {count} access keys. Their IAM \
         requests may fail, and they end within 90 days: repeat the command with the registered \
         --kit or the present --recovery-key, or replace them"
    )]
    SecretsMissing { home: String, count: u64 },
    #[error(
        "{count} IAM changes of {region} are still undone, as its alarm says. Repeat them, or run \
         `meridian region accept-iam-loss --in {region}`"
    )]
    IamChangesLost { region: Region, count: usize },
    #[error(
        "cannot store the readmission of node {node}: {why}. Its backups may be taken for a \
         removed node's until `meridian node promote {node}` succeeds"
    )]
    NotReadmitted { node: NodeId, why: String },
    #[error(
        "the members have changed, but the other Regions were not told: {0}. Run `meridian region \
         link`"
    )]
    NotAnnounced(String),
    #[error(
        "{count} keys have their primary in {}, which does not respond: start it, or promote \
         another Region for it too",
        region.escape_debug()
    )]
    PrimarySilent { region: String, count: usize },
    #[error(
        "IAM cannot change, because {} does not take itself for the identity home. Restore the \
         links between the running Regions, and repeat the command",
        .0.escape_debug()
    )]
    NotHome(String),
    #[error(
        "{} has not learned of the change, so it cannot vote. Check its links to the other Regions, \
         and repeat the command",
        .0.escape_debug()
    )]
    VotersOutdated(String),
    #[error(
        "{count} keys still have their primary in {region}: run `meridian region promote --lost \
         {region}`"
    )]
    PrimaryRemoved { region: String, count: usize },
    #[error(
        "{0} hears no other Region. Check that they reach these addresses, and have not isolated it"
    )]
    NotReached(Region),
    #[error("{count} keys of this primary still have {region} as a member: repeat the command")]
    NotEvicted { region: Region, count: usize },
    #[error("another change has overtaken this one: node {0} does not have the requested role")]
    RoleOvertaken(NodeId),
    #[error("the members have changed, but none of them serves now: see `meridian region status`")]
    NoNodeServes,
    #[error("repeat this command later, so that {region} records it: {why}")]
    NotRecorded { region: String, why: String },
    #[error("node {node}: {why}")]
    StillSealed { node: NodeId, why: String },
    #[error(
        "this rekey began before the theft was reported, so the thief may have its keys too: \
         repeat the command. If no stolen node had them, acknowledge them instead"
    )]
    KeysPredateTheft,
    #[error(
        "a stolen node was not known to be removed, and node {0} had the keys of the last rekey, so \
         they count as exposed again: see `meridian secrets`"
    )]
    RemovedAfterRekey(NodeId),
    #[error(
        "repeat the command when these nodes can take their new secrets:{}",
        kms_os::table::indented_lines(.0)
    )]
    NotServed(Vec<String>),
    #[error(
        "another report of a stolen node is open. If it was about this node, run \
         `meridian secrets --acknowledge node-key`, and repeat the command"
    )]
    OtherReport,
    #[error("these stolen secrets still work, perhaps from another theft: {0}")]
    StillExposed(String),
    #[error("a later step has failed, so repeat the command: {0}")]
    StepFailed(String),
    #[error("could not check whether {what}: {why}")]
    Unchecked { what: String, why: String },
}

impl Remainder {
    /// Succeeds only if nothing remains.
    pub fn conclude(all: &[Self]) -> Result<(), CheckError> {
        let add = |checks: Checks, remainder: &Self| match remainder {
            Self::Unchecked { .. } => checks.skip_if(true, remainder.to_string()),
            _ => checks.fail_if(true, remainder.to_string()),
        };
        all.iter().fold(Checks::default(), add).conclude()
    }

    pub(crate) fn unchecked(what: &str, error: &dyn std::error::Error) -> Self {
        Self::Unchecked {
            what: what.to_owned(),
            why: kms_os::error::explain(error),
        }
    }

    pub(crate) fn step_failed(error: &dyn std::error::Error) -> Self {
        Self::StepFailed(kms_os::error::explain(error))
    }
}
