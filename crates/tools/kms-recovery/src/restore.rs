//! Restores one node with its own configuration, without a recovery kit. The planner and the
//! builder of states are those of a recovery.

mod config_file;
mod surroundings;

use kms_crypto::RecoveryKey;
use kms_node::{NodeConfig, config::RootTokenConfig};
use kms_os::{system::OsEntropy, table::escape_text};
use kms_region::OrderAuthority;
use kms_rootkey::RootKeys;
use kms_types::{Entropy, Incarnation, Timestamp};
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    candidate::Candidate,
    error::RecoveryError,
    findings::FindingKind,
    plan::Plan,
    profile::Profile,
    recovered::{Recovered, RestoreError, RestoredNode, UnfinishedRestore},
    request::RecoveryRequest,
    restrictions::{Restriction, Restrictions},
    seal::NewSeal,
    survey::Survey,
};
use config_file::ConfigFile;

pub use surroundings::read_backups;

/// The node that a restore writes.
pub struct Destination {
    config: NodeConfig,
    /// The configuration files that get the new incarnation, starting with this node's.
    files: Vec<ConfigFile>,
    /// Its root keys, if they exist and have been opened.
    pub root_keys: Option<RootKeys>,
    notes: Vec<String>,
}

/// A planned restore.
pub struct Restore {
    plan: Plan,
    verifier: Box<dyn OrderAuthority>,
    destination: Destination,
    /// Identifies the state, the node, the files that are left out, and what is carried over.
    pub id: String,
    /// Whether the operator must have read the plan, because it carries keys, may lack denials, or
    /// restores a backup that may be forged.
    needs_review: bool,
}

/// What a restore has written.
pub struct Restored {
    /// Key files that did not exist. The Region's other nodes need them too.
    pub made: Vec<PathBuf>,
    /// The number of keys whose waiting period for deletion starts again.
    pub scheduled: usize,
    /// The directory with the shares of a new seal.
    pub shares: Option<PathBuf>,
}

impl Destination {
    /// `config` was read from `path`. `others` are the configurations of the Region's other nodes.
    /// Fails if `source` cannot be restored there.
    pub async fn new(
        source: &Recovered,
        mut config: NodeConfig,
        path: &Path,
        others: &[PathBuf],
    ) -> Result<Self, RecoveryError> {
        let own = others.first().map(|_| Ok(ConfigFile::new(path)));
        let others = others.iter().map(|it| ConfigFile::open(it, &config));
        let files: Vec<_> = own.into_iter().chain(others).collect::<Result<_, _>>()?;
        let mut notes = Vec::new();
        check_identity(source, &mut config, !files.is_empty(), &mut notes).await?;
        Ok(Self {
            config,
            files,
            root_keys: None,
            notes,
        })
    }
}

impl Restore {
    /// Reads the backups beside `source`, and plans. Changes nothing.
    pub async fn plan(
        request: &RecoveryRequest,
        source: Recovered,
        keys: &[Arc<RecoveryKey>],
        mut destination: Destination,
    ) -> Result<Self, RecoveryError> {
        let Destination {
            config,
            root_keys,
            notes,
            ..
        } = &mut destination;
        let (candidates, is_partial) =
            surroundings::other_sources(request, &source, keys, config, notes).await;
        let has_regions = candidates.iter().any(|it| *it.region() != config.region);
        let verifier = surroundings::verifier(config, has_regions)?;
        if root_keys.is_none() && config.root_key.as_ref().is_some_and(|it| it.file.exists()) {
            notes.push(
                "Whether the root key was retired is checked only when --confirm opens it.".into(),
            );
        }

        let mut survey = Survey {
            candidates,
            root_keys: root_keys.take(),
            ..Survey::default()
        };
        let source = Candidate::of_backup(String::new(), source);
        let unmet = unmet_restrictions(request, source.data.state(), config);
        let mut plan = Plan::for_restore(
            request,
            source,
            config.invitation.is_none(),
            &*verifier,
            &mut survey,
        )?;
        *root_keys = survey.root_keys;
        notes.extend(
            unmet
                .iter()
                .map(|it| format!("The Region would be less strict: {}.", it.advice())),
        );
        plan.lost
            .iter_mut()
            .for_each(|lost| lost.unmet.clone_from(&unmet));

        let source = plan.source(&config.region).map(|it| &it.data);
        let source = source.ok_or_else(|| RecoveryError::UnknownRegion(config.region.clone()))?;
        let may_be_forged = source.forgery_risk().is_some();
        let [trusted, _] = plan.sources().beside(source);
        let rotations = trusted.rotations(source);
        // Findings may change while another history runs, and scripts add `--keys-disabled` only
        // when they confirm, so the id covers neither.
        let mut identity = kms_state::encode(&(
            source.state().hash(),
            source.applied.index,
            Vec::from_iter(source.left_out.iter().map(|it| &it.name)),
            config.node,
            config.invitation.is_some(),
        ));
        if has_regions {
            let merged = plan
                .rebuild(&plan.directory, &*verifier)
                .merged(source, true);
            identity.extend(kms_state::encode(&(
                Vec::from_iter(rotations.iter().map(Some)),
                merged.state.stop_sequence(),
            )));
            notes.push(format!(
                "Stops and operator revocations in the other Regions' backups are kept. Keys \
                with newer material there: {}.",
                rotations.len()
            ));
        }
        for finding in plan.lost.iter().flat_map(|it| &it.findings.0) {
            if finding.kind == FindingKind::Carried {
                identity.extend(finding.to_string().bytes());
            }
        }
        notes.extend(plan.warnings.iter().map(|it| format!("WARNING: {it}.")));
        let id = hex::encode(kms_crypto::sha256(&[&identity]).split_at(6).0);
        Ok(Self {
            plan,
            verifier,
            destination,
            id,
            needs_review: request.carries() || is_partial || may_be_forged,
        })
    }

    fn source(&self) -> Option<&Recovered> {
        Some(&self.plan.source(&self.destination.config.region)?.data)
    }

    /// Returns what differs from the sources.
    pub fn as_json(&self) -> Value {
        let lost = self.plan.lost.first();
        json!({
            "plan": self.id,
            "level": self.plan.level.number(),
            "notes": self.destination.notes,
            "authenticity": self.source().map(|it| it.authenticity.as_str()),
            "doubt": self.source().and_then(|it| it.doubt),
            "findings": lost.map(|it| &it.findings),
            "disabled_before": lost.map(|it| &it.disabled_before),
        })
    }

    /// Returns the same as text.
    pub fn lines(&self) -> Vec<String> {
        let weakness = self.source().and_then(|it| it.forgery_risk());
        let weakness = weakness.map(|it| format!("The backup {it}."));
        let findings = self
            .plan
            .lost
            .iter()
            .flat_map(|it| self.plan.finding_lines(it));
        weakness
            .into_iter()
            .chain([format!(
                "The Region returns at feature level {}.",
                self.plan.level
            )])
            .chain(self.destination.notes.clone())
            .chain(findings.map(|it| escape_text(&it)))
            .collect()
    }

    /// Writes the node's data directory, if `confirmed` is this plan's id. Without an id, only a
    /// restore that leaves no file out counts as confirmed.
    pub async fn execute(
        self,
        confirmed: Option<&str>,
        seal: Option<&NewSeal>,
        mut target: UnfinishedRestore,
        now: Timestamp,
    ) -> Result<Restored, RecoveryError> {
        self.check_confirmed(confirmed)?;
        if self.needs_review && confirmed.is_none() {
            return Err(RecoveryError::PlanUnconfirmed(self.id));
        }
        let Destination {
            config,
            files,
            mut root_keys,
            ..
        } = self.destination;
        self.plan.check_restrictions()?;
        let mut shares = None;
        if let Some((seal, configured)) = seal.zip(config.root_key.as_ref()) {
            let is_configured = |token: &&RootTokenConfig| {
                configured.tokens.iter().any(|it| it.label == token.label)
            };
            if let Some(token) = seal.tokens.iter().find(|token| !is_configured(token)) {
                return Err(RecoveryError::TokenNotConfigured(token.label.clone()));
            }
            // Named by the time, so that the shares of an earlier seal are not in the way.
            let dir = configured
                .file
                .with_added_extension(format!("shares-{}", now.as_millis()));
            // This only notes that the other nodes need the file.
            target.create_key_if_missing(&configured.file, || Ok(()))?;
            root_keys = Some(seal.apply(&configured.file, &dir).await?);
            shares = seal.shares.map(|_| dir);
        }
        // This node's comes first: a repeated command copies the identity from it to the others.
        for file in files {
            file.set_incarnation(config.incarnation)?;
        }
        let node = RestoredNode::open(target, &config, root_keys)?;
        let rebuild = self.plan.rebuild(&self.plan.directory, &*self.verifier);
        let built = rebuild.incarnation(
            &config.region,
            &node.voter,
            Some(&node.root_keys),
            |state| node.place(state),
            now,
        )?;
        let scheduled = built
            .state
            .keys()
            .filter(|it| it.lifecycle.is_scheduled())
            .count();
        Ok(Restored {
            made: node.write(built.state, built.index)?,
            scheduled,
            shares,
        })
    }

    fn check_confirmed(&self, id: Option<&str>) -> Result<(), RestoreError> {
        match (id, self.source().and_then(|it| it.left_out.first())) {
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
}

/// Returns the restrictions of the lost Region that the node's own files lack.
fn unmet_restrictions(
    request: &RecoveryRequest,
    state: &kms_state::State,
    config: &NodeConfig,
) -> Vec<Restriction> {
    let lost = Profile::recorded(state).unwrap_or_default();
    let has_root_key = config.root_key.as_ref().is_some_and(|it| it.file.exists());
    let own = Restrictions::of(config);
    let own = Restrictions {
        is_sealed: request.seals || has_root_key && own.is_sealed,
        // The node refuses to start unless it can read the file.
        client_ca: config
            .api_tls
            .as_ref()
            .and_then(|tls| tls.client_ca.as_ref().map(|_| String::new())),
        // The operator has chosen the addresses of this machine.
        has_narrow_listen: true,
        ..own
    };
    let mut unmet = own.unmet(&lost, &request.waived);
    // The same holds for the names and the root key file, if the backup says nothing of them.
    let is_sealed_by_tokens = lost.omitted.iter().any(|it| it == "root_key.token");
    let is_chosen = |restriction: &Restriction| match restriction {
        Restriction::ClientNames => true,
        Restriction::Seal => has_root_key && !is_sealed_by_tokens,
        Restriction::ClientCa | Restriction::Listen => false,
    };
    unmet.retain(|it| lost.restrictions.is_some() || !is_chosen(it));
    unmet
}

/// Checks that the node can be restored without splitting its deployment. If the restore edits the
/// configurations of all nodes, it gives `config` a new incarnation where one is needed.
async fn check_identity(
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
