//! Restores one node from its configuration, without a recovery kit. Its plan comes from the same
//! comparisons as that of a recovery.

pub mod config_file;
pub mod surroundings;

use kms_node::{
    NodeConfig,
    backup::restore::{Recovered, RestoreError, Restored, RestoredKeys, UnfinishedRestore},
};
use kms_os::{system::OsEntropy, table::escape_text};
use kms_region::OrderAuthority;
use kms_rootkey::RootKeys;
use kms_types::{Entropy, Incarnation, KeyId, Timestamp};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    ancestry,
    error::RecoveryError,
    findings::{FindingKind, Findings, Remedy, describe_disabled, disabled_keys},
    merge::{Sources, absorb},
};

/// The states that a restore has found besides its source.
#[derive(Default)]
pub struct OtherSources {
    /// Other histories and later states of the Region, with their names.
    pub(crate) histories: Vec<(String, Recovered)>,
    /// The other Regions' backups, if the Region is restored alone.
    pub(crate) regions: Vec<Recovered>,
    pub(crate) verifier: Option<Box<dyn OrderAuthority>>,
}

/// The options of a restore.
pub struct RestoreRequest {
    /// Whether keys return disabled.
    pub keys: RestoredKeys,
    /// Whether the operator has chosen among several histories.
    pub has_chosen: bool,
    /// The node's root keys, if they exist and have been opened.
    pub root_keys: Option<RootKeys>,
}

/// Everything that a restore will write. Its JSON form has what differs from the sources.
#[derive(Serialize)]
pub struct RestorePlan {
    /// The state to restore.
    #[serde(skip)]
    pub source: Recovered,
    #[serde(skip)]
    request: RestoreRequest,
    /// Identifies the state, the node, and the files that are left out.
    #[serde(rename = "plan")]
    pub id: String,
    notes: Vec<String>,
    authenticity: &'static str,
    findings: Findings,
    disabled_before: BTreeSet<KeyId>,
}

impl RestorePlan {
    /// Plans without I/O. `notes` says what the search for `others` has noticed.
    pub fn new(
        mut source: Recovered,
        others: &OtherSources,
        config: &NodeConfig,
        request: RestoreRequest,
        mut notes: Vec<String>,
    ) -> Result<Self, RecoveryError> {
        let left_out = Vec::from_iter(source.left_out.iter().map(|it| it.name.clone()));
        let mut identity = kms_state::encode(&(
            source.state().hash(),
            source.applied.index,
            left_out,
            config.node,
            config.invitation.is_some(),
        ));
        let mut findings = Findings::default();
        let mut merged = source.applied.clone();
        if let Some(verifier) = &others.verifier {
            let (trusted, doubtful): (Vec<_>, Vec<_>) = others
                .regions
                .iter()
                .partition(|it| source.distrust(it).is_none());
            let keys;
            (merged, keys) = absorb(&source, &Sources(trusted), &**verifier);
            // A forged backup's orders can only deny, but its material would encrypt new data.
            let doubtful = Sources(doubtful);
            merged.state = doubtful.with_orders(merged.state, &**verifier);
            for key in absorb(&source, &doubtful, &**verifier).1 {
                let detail = "another Region's backup has newer material, but no trusted \
                    signature; `meridian recover` lets you accept it";
                findings.add(FindingKind::Missing, key, detail);
            }
            notes.push(format!(
                "Stops and operator revocations in the other Regions' backups are kept. Keys \
                 with newer material there: {}.",
                keys.len()
            ));
            let records = Vec::from_iter(keys.iter().map(|it| merged.state.committed(it)));
            identity.extend(kms_state::encode(&(records, merged.state.stop_sequence())));
        }

        let root_key = request.root_keys.as_ref().map(|it| &**it.newest());
        findings.add_restoration(&source, root_key)?;
        others
            .regions
            .iter()
            .for_each(|it| findings.add_other_region(&source, it, false));
        let regions = others
            .regions
            .iter()
            .map(|it| (it.about.region.as_str(), it));
        for (name, other) in regions.chain(others.histories.iter().map(|it| (it.0.as_str(), &it.1)))
        {
            for file in other.left_out() {
                findings.add_unread(&file.name, name, &file.why);
            }
        }
        for (name, other) in &others.histories {
            for difference in ancestry::since_fork(&source, &merged.state, &BTreeMap::new(), other)
            {
                findings.add_difference(
                    &difference,
                    name,
                    &merged.state,
                    Remedy::Manual("`restore` leaves that behind"),
                );
            }
            if root_key.is_some_and(|it| other.state().is_root_key_retired(it.recipient())) {
                findings.add_revived_root_key();
            }
        }
        // Only a history that the operator has turned down is not asked about again.
        let is_rejected = |it: &&Recovered| {
            request.has_chosen
                && source.other_incarnations.contains(&it.about.incarnation)
                && !it.continues(&source)
        };
        let rejected = others.histories.iter().map(|it| &it.1).filter(is_rejected);
        ancestry::record(&mut merged.state, Some(&source), rejected, request.keys);
        source.applied = merged;
        Ok(Self {
            id: hex::encode(kms_crypto::sha256(&[&identity]).split_at(6).0),
            authenticity: source.authenticity.as_str(),
            disabled_before: disabled_keys(source.state()),
            source,
            request,
            notes,
            findings,
        })
    }

    /// Returns the notes and findings as text.
    pub fn lines(&self) -> Vec<String> {
        let weakness = self.source.authenticity.weakness();
        let weakness = weakness.map(|it| {
            format!("The backup {it}: anyone who can write to its location could have made it.")
        });
        let findings = self
            .findings
            .0
            .iter()
            .map(|it| escape_text(&it.to_string()));
        let mut lines = Vec::from_iter(
            weakness
                .into_iter()
                .chain(self.notes.clone())
                .chain(findings),
        );
        if self.request.keys == RestoredKeys::Disabled {
            lines.extend(describe_disabled(&self.disabled_before));
        }
        lines
    }

    /// Checks that the operator has confirmed this very plan. Without a plan id, only a restore
    /// that leaves no file out counts as confirmed.
    pub fn check_confirmed(&self, id: Option<&str>) -> Result<(), RestoreError> {
        match (id, self.source.left_out.first()) {
            (None, Some(first)) => Err(RestoreError::LossUnconfirmed {
                first: first.clone(),
                plan: self.id.clone(),
            }),
            (Some(id), _) if !id.eq_ignore_ascii_case(&self.id) => Err(RestoreError::PlanChanged {
                confirmed: id.to_owned(),
                current: self.id.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Writes the node's data directory.
    pub fn execute(
        self,
        target: UnfinishedRestore,
        config: &NodeConfig,
        now: Timestamp,
    ) -> Result<Restored, RestoreError> {
        self.source.restore(
            target,
            config,
            self.request.keys,
            now,
            self.request.root_keys,
        )
    }
}

/// Checks that the node can be restored without splitting its deployment. If the restore edits the
/// configurations of all nodes, it gives `config` a new incarnation where one is needed.
pub async fn check_identity(
    found: &Recovered,
    config: &mut NodeConfig,
    edits_all_nodes: bool,
    notes: &mut Vec<String>,
) -> Result<(), RecoveryError> {
    let mut checked = found.check(config);
    // An invitation names the incarnation, so a random one would not match it.
    let is_alone = config.invitation.is_none();
    let may_renew = edits_all_nodes && is_alone;
    if is_alone && let Some(peer) = surroundings::listening_peers(found, config).await.first() {
        let split = RecoveryError::WouldSplit {
            region: config.region.clone(),
            peer: peer.clone(),
        };
        match checked {
            Err(RestoreError::SameIncarnation(_)) if !may_renew => return Err(split),
            _ => notes.push(format!("{split}.")),
        }
    }
    if may_renew && matches!(checked, Err(RestoreError::SameIncarnation(_))) {
        config.incarnation = new_incarnation();
        checked = found.check(config);
    }
    Ok(checked?)
}

/// Draws a random incarnation.
pub fn new_incarnation() -> Incarnation {
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    Incarnation::from_random(entropy.array())
}
