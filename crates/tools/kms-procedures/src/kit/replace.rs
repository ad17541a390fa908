//! Replaces the kit and the certificate authority, without an outage.
//!
//! First every Region trusts both authorities. Then the nodes get new certificates, by a delivery
//! or from the operator. Only when every node has its new files is the old authority retired.

mod node_files;
mod plan;

use kms_admin::{
    access::{Access, Contact},
    confirm::{ConfirmArgs, Cost},
    is_retired,
    pins::{PinStore, PinnedClient},
};
use kms_failover::risk::secrets::SecretKind;
use kms_os::{
    error::{explain, io_error},
    file::{read_text_file, read_to_string, replace_private},
    system::now,
};
use kms_pki::authority::hosts::HostAuthority;
use kms_types::DeploymentId;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};

use self::{node_files::NodeFiles, plan::ReplacementPlan};
use super::{
    Kit,
    file::{FILE, KitSeal},
    public,
    register::{AllLeaders, RegionLeader},
};
use crate::{
    KitError, Notify, ProcedureError, Remainder,
    delivery::saved::SavedSecrets,
    files,
    thefts::{Exposures, Theft},
};

/// Nodes look for new certificates every five seconds.
const RELOAD_WAIT: Duration = Duration::from_secs(12);
/// A follower refuses the new operator until it has learned of the new authority.
const TRUST_WAIT: Duration = Duration::from_secs(3);
const RELOAD_PAUSE: Duration = Duration::from_millis(500);

/// What the operator asks for.
pub struct KitReplacement<'a> {
    /// The present kit.
    pub old: &'a Kit,
    /// Whether its file is sealed.
    pub is_old_sealed: bool,
    /// The directory for the new kit, a new operator directory and each node's certificates.
    pub output: &'a Path,
    /// The seal of the new kit.
    pub seal: &'a KitSeal,
    /// Whether to report a theft of the old kit.
    pub is_stolen: bool,
    /// Confirms the end of the old authority, and that of another replacement.
    pub confirm: &'a ConfirmArgs,
    /// Receives what a later failure must not hide.
    pub notify: Notify,
}

/// A finished replacement.
pub struct KitReplacementReport {
    /// The new kit.
    pub kit: PathBuf,
    /// The new operator directory.
    pub operator: PathBuf,
    /// Whether an earlier run had finished it.
    pub was_retired: bool,
    /// What a thief of the old kit could still use.
    pub secrets: Exposures,
    /// What is left to do.
    pub remainders: Vec<Remainder>,
}

impl KitReplacement<'_> {
    /// Returns `true` once every Region trusts both authorities.
    pub fn is_begun(&self) -> bool {
        self.operator_dir().exists()
    }

    /// Writes the new kit, and has every Region trust both authorities.
    pub async fn begin(&self, access: &Access) -> Result<(), ProcedureError> {
        let trusted = self.trust_both(access).await;
        // The replacement needs every Region, and the report only one. A report is permanent, so
        // it must be about this deployment's present kit.
        let is_other_kit = matches!(
            trusted,
            Err(ProcedureError::Kit(
                KitError::Replaced | KitError::OtherDeployment(_)
            ))
        );
        if self.is_stolen && !is_other_kit {
            // The run that finishes the replacement reports it again, and judges the result.
            Theft::Kit.report(access, &[], self.notify).await;
        }
        trusted
    }

    /// Gives the nodes their files and retires the old authority, or fails and names the files that
    /// they still lack. If this run has only just begun the replacement, nobody has copied any.
    pub async fn finish(&self, is_first_run: bool) -> Result<KitReplacementReport, ProcedureError> {
        let old_pem = self.old.authority.certificate_pem();
        let operator = self.operator_dir();
        let new = self.open_successor()?;
        let pins = PinStore::of_directory(&operator)?;
        let contacts = Contact::read_all(&operator)?;
        let access = Access::new(new.operator(old_pem)?.with_pins(pins), contacts);
        let found = AllLeaders::find(&access, &new).await.and_then(|leaders| {
            let root = new.next_root(self.old, &leaders.registrations())?;
            Ok((leaders, root))
        });
        let was_retired = match &found {
            Ok((_, root)) => is_retired(root, old_pem),
            // A finished replacement leaves only the new authority in this file.
            Err(_) => {
                read_to_string(&operator.join("ca.pem")).is_ok_and(|it| !it.contains(old_pem))
            }
        };
        // The thief can read new secrets until the old authority is retired, but not afterwards.
        let mut remainders = Vec::new();
        if self.is_stolen {
            if !was_retired {
                remainders.extend(Theft::Kit.report(&access, &[], self.notify).await);
            } else if Exposures::recorded(&access).await.is_empty() {
                let replaced = [SecretKind::Authority];
                remainders.extend(Theft::Kit.report(&access, &replaced, self.notify).await);
            }
        }
        let (mut leaders, root) = found?;
        if !was_retired {
            let wait = if is_first_run {
                Duration::ZERO
            } else {
                RELOAD_WAIT
            };
            let loss = "every operator certificate of the old authority stops working".to_owned();
            let confirmed = self.confirm.of(&Cost {
                losses: vec![loss],
                name: "retire".into(),
            });
            let files = NodeFiles {
                access: &access,
                new: &new,
                old_pem,
                output: self.output,
                // The old operators do not trust a node that has its new certificate.
                may_deliver: confirmed.is_ok(),
                exposures: &Exposures::recorded(&access).await,
            };
            await_nodes(&files, &mut leaders, wait).await?;
            confirmed?;
        }
        let root = self.plan(&new)?.retiring_others(root, now());
        public::write(&operator, &leaders.deliver(&root, &new).await?)?;
        let new_pem = new.authority.certificate_pem();
        replace_private(&operator.join("ca.pem"), new_pem.as_bytes())?;
        Ok(KitReplacementReport {
            kit: self.output.join(FILE),
            operator,
            was_retired,
            remainders,
            secrets: Theft::Kit.remaining(&access, self.is_stolen).await,
        })
    }

    pub(crate) fn operator_dir(&self) -> PathBuf {
        self.output.join("operator")
    }

    fn plan<'a>(&'a self, new: &'a Kit) -> Result<ReplacementPlan<'a>, ProcedureError> {
        let keys = self.old.backup_keys()?;
        Ok(ReplacementPlan {
            old: self.old.authority.certificate_pem(),
            new: new.authority.certificate_pem(),
            old_recipients: keys.iter().map(|key| key.public().id()).collect(),
        })
    }

    async fn trust_both(&self, access: &Access) -> Result<(), ProcedureError> {
        // It fails if a Region has retired the old authority.
        let mut leaders = AllLeaders::find(access, self.old).await?;
        let registrations = leaders.registrations();
        let roots = registrations.iter().filter_map(public::trust_root);
        let registered = roots.max_by_key(|root| root.version);
        let contacts = leaders.contacts().await?;
        let path = self.output.join(FILE);
        // Once some Regions have new certificates, `theft` could not replace the old kit.
        let exposures = Exposures::recorded(access).await;
        let mut regions = leaders.0.iter().map(|it| &it.view.region);
        let needs_rekey =
            |it: &_| exposures.lists_node_of(it) && exposures.lists_signing_key_of(it);
        if let Some(robbed) = regions.find(|it| needs_rekey(it)) {
            return Err(crate::KeyError::ThiefMayBeMember(robbed.clone()).into());
        }
        if !path.exists() {
            // Each member's key gets a certificate, and its host a new issuer.
            for RegionLeader { client, view } in &mut leaders.0 {
                PinnedClient::new(access, &view.region, client).await?;
            }
            self.check_seal()?;
            if registered.iter().any(|root| root.authorities.len() > 1) {
                let loss = "another replacement has not finished, and its new kit stops working. \
                    To finish that one, pass its --output";
                self.confirm.of(&Cost {
                    losses: vec![loss.into()],
                    name: "abandon".into(),
                })?;
            }
        }
        let deployment = leaders.0.first().map(|leader| leader.view.deployment);
        let new = self.successor(access, deployment, &contacts)?;
        let plan = self.plan(&new)?;
        let next = new.next_root(self.old, &registrations)?;
        let root = plan.trusting_both(next, registered.as_ref());
        let registration = leaders.deliver(&root, self.old).await?;
        (self.notify)(&format!(
            "From now on, only the new kit opens new backups.\n{}",
            self.seal.advice(&path)
        ));
        files::create(&self.operator_dir(), |dir| {
            new.write_operator_dir(dir, &contacts)?;
            let both = [plan.new, plan.old].concat();
            replace_private(&dir.join("ca.pem"), both.as_bytes())?;
            carry_over(access, dir, self.old, &new)?;
            Ok(public::write(dir, &registration)?)
        })
    }

    /// Refuses a seal that is weaker than the old kit's.
    pub(crate) fn check_seal(&self) -> Result<(), KitError> {
        match self.is_old_sealed && !self.seal.seals() && !self.output.join(FILE).exists() {
            true => Err(KitError::SuccessorUnsealed),
            false => Ok(()),
        }
    }

    /// Returns the new kit, after writing it unless an earlier run has.
    pub(crate) fn successor(
        &self,
        access: &Access,
        deployment: Option<DeploymentId>,
        contacts: &[Contact],
    ) -> Result<Kit, ProcedureError> {
        self.check_seal()?;
        if !self.output.join(FILE).exists() {
            let old = self.old;
            let new = Kit {
                deployment,
                // It must still open the backups that exist.
                other_seeds: [std::slice::from_ref(&old.backup_seed), &old.other_seeds].concat(),
                api_authority: current_api_authority(access, old)?,
                predecessor: Some(old.authority.certificate_pem().to_owned()),
                contacts: contacts.to_vec(),
                profiles: old.profiles.clone(),
                ..Kit::generate(&[])?
            };
            files::create(self.output, |dir| self.seal.write(&new, &dir.join(FILE)))?;
        }
        self.open_successor()
    }

    /// The output directory may hold an unrelated kit, or the old one itself.
    fn open_successor(&self) -> Result<Kit, ProcedureError> {
        let path = self.output.join(FILE);
        let new = path.exists().then(|| self.seal.reopen(&path)).transpose()?;
        let new = new.filter(|new| new.other_seeds.first() == Some(&self.old.backup_seed));
        new.ok_or_else(|| ProcedureError::OutputExists(self.output.to_owned()))
    }
}

async fn await_nodes(
    files: &NodeFiles<'_>,
    leaders: &mut AllLeaders,
    wait: Duration,
) -> Result<(), ProcedureError> {
    let began = Instant::now();
    loop {
        let mut missing = Vec::new();
        let mut has_failed = false;
        for RegionLeader { client, view } in &mut leaders.0 {
            let members = client.status(Default::default()).await?.members;
            let results = files.serve(&view.region, &members).await;
            has_failed |= results.iter().any(Result::is_err);
            for (member, lines) in members.iter().zip(results) {
                let name = files::node_name(&view.region, member.node);
                missing
                    .extend(lines.unwrap_or_else(|it| vec![format!("{name}: {}", explain(&it))]));
            }
        }
        if missing.is_empty() {
            return Ok(());
        } else if began.elapsed() >= wait && (!has_failed || began.elapsed() >= TRUST_WAIT) {
            return Err(KitError::CertificatesNotInstalled(missing).into());
        }
        sleep(RELOAD_PAUSE).await;
    }
}

/// Gives a new operator directory the pins, credentials and saved keys of the present one.
pub(crate) fn carry_over(
    access: &Access,
    dir: &Path,
    old: &Kit,
    new: &Kit,
) -> Result<(), ProcedureError> {
    access.operator().pins().get().write(dir)?;
    let Some(from) = access.folder().or(access.local()) else {
        return Ok(());
    };
    for name in ["credentials", "api-ca.pem"] {
        let path = from.join(name);
        if path.exists() {
            let mut content = read_text_file(&path).map_err(io_error("read", &path))?;
            // The present directory may predate the kit's API authority.
            let own = new.api_authority.certificate_pem();
            if name == "api-ca.pem" && !content.contains(own.trim()) {
                content.insert_str(0, own);
            }
            replace_private(&dir.join(name), content.as_bytes())?;
        }
    }
    let saved = SavedSecrets::open(dir, new)?;
    saved.adopt(&SavedSecrets::open(from, old)?, false)?;
    saved.adopt(&SavedSecrets::open(from, new)?, true)
}

/// A recovery may have given the operator a wider certificate for the kit's key.
fn current_api_authority(access: &Access, old: &Kit) -> Result<HostAuthority, ProcedureError> {
    let mut files = old.api_authority.to_pem();
    let newer = access
        .folder()
        .and_then(|dir| read_to_string(&dir.join("api-ca.pem")).ok());
    if let Some(newer) = newer.filter(|pem| key_of(pem) == key_of(&files.certificate_pem)) {
        files.certificate_pem = newer;
    }
    Ok(HostAuthority::from_pem(&files)?)
}

fn key_of(pem: &str) -> Option<kms_crypto::KeyPin> {
    kms_pki::key_from_pem(pem.as_bytes())
}
