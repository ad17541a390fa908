//! Locks a thief out with one command (docs/operate/theft.md).
//!
//! Each step can be repeated. A journal beside the output directory says which node was stolen, so
//! that a repetition neither reports the theft again nor removes that node's successor.

mod plan;

use kms_admin::{
    access::{Access, Contact},
    confirm::{ConfirmArgs, Cost},
    delivery::Delivery,
    deployment::DeploymentView,
    node_file::Role,
    pins::{PinStore, Pins},
};
use kms_failover::risk::{exposure::ExposedUntil, secrets::SecretKind};
use kms_os::{error::io_error, file::read_to_string};
use kms_state::TheftId;
use kms_types::{NodeId, Region};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, path::PathBuf};

use self::plan::{CutOff, MemberList};
use crate::{
    ChangeReport, KeyError, KitError, ProcedureError, Remainder, certificates,
    delivery::{
        Addressee,
        keys::{KeyChange, KeyDelivery},
        saved::SavedSecrets,
    },
    files::{self, JournalFile},
    kit::{
        Kit, file, public,
        replace::{KitReplacement, carry_over},
    },
    membership::Membership,
    regions::RegionChange,
    serving::{self, leader_status},
    thefts::{self, Exposures, Theft},
};

/// What was stolen.
pub enum Stolen {
    /// All files of a node.
    Node(Region, NodeId),
    /// The operator directory with this certificate.
    Operator(PathBuf),
}

/// What the operator asks for.
pub struct TheftResponse<'a> {
    /// The deployment, as the operator has reached it so far.
    pub access: &'a Access,
    /// What was stolen.
    pub stolen: Stolen,
    /// The kit, the output directory and the confirmation of the plan.
    pub replacement: KitReplacement<'a>,
}

/// What a run has done.
pub struct TheftResponseReport {
    /// The steps, and what a repetition still has to do.
    pub change: ChangeReport,
    /// The new kit, if there is one.
    pub kit: Option<PathBuf>,
    /// The new operator directory, if there is one.
    pub operator: Option<PathBuf>,
    /// What only the operator can replace.
    pub secrets: Exposures,
}

#[derive(Serialize, Deserialize)]
struct Journal {
    /// The name that confirms the plan.
    stolen: String,
    /// The members that the plan has shown.
    pins: Pins,
    is_witness: bool,
    /// The reports that this job may have made.
    reports: BTreeSet<TheftId>,
    /// The reports from before the plan, with which the operator vouches for the other members.
    earlier_reports: BTreeSet<TheftId>,
    is_reported: bool,
    is_cut_off: bool,
}

impl TheftResponse<'_> {
    /// Shows the plan, and runs it once it is confirmed.
    pub async fn run(&self) -> Result<TheftResponseReport, ProcedureError> {
        let replacement = &self.replacement;
        let access = &self.current_access()?;
        let mut journal = self.confirmed_journal(access).await?;
        let mut report = ChangeReport::default();
        let new = match &self.stolen {
            Stolen::Node(region, node) => {
                self.cut_off(access, region, *node, &mut journal, &mut report)
                    .await?;
                Some(self.replace_keys(access, region, &mut report).await?)
            }
            Stolen::Operator(_) => {
                self.revoke(access, &mut journal, &mut report).await?;
                None
            }
        };
        let access = &self.current_access()?;
        if report.remainders.is_empty() {
            let kit = new.as_ref().unwrap_or(replacement.old);
            let ended = end_sessions(access, kit, &mut report).await.err();
            report
                .remainders
                .extend(ended.map(|it| Remainder::step_failed(&it)));
        }
        let secrets = Exposures::recorded(access).await;
        report
            .remainders
            .extend(plan::judge(&secrets, report.remainders.is_empty()));
        Ok(TheftResponseReport {
            change: report,
            kit: new.map(|_| replacement.output.join(file::FILE)),
            operator: replacement.is_begun().then(|| replacement.operator_dir()),
            secrets,
        })
    }

    /// A thief may have revoked the operator, so the kit makes its own until there is a new one.
    fn current_access(&self) -> Result<Access, ProcedureError> {
        let replacement = &self.replacement;
        if replacement.is_begun() {
            return Ok(Access::of_directory(&replacement.operator_dir())?);
        }
        let dir = self.access.folder().or(self.access.local());
        let path = dir.ok_or(KeyError::NoOperatorDirectory)?.join("ca.pem");
        // While a kit is replaced, the nodes have certificates from two authorities.
        let trusted = path
            .exists()
            .then(|| read_to_string(&path).map_err(io_error("read", &path)));
        let pins: PinStore = self.access.operator().pins().clone();
        let operator = replacement
            .old
            .operator(&trusted.transpose()?.unwrap_or_default())?;
        Ok(self.access.as_operator(operator.with_pins(pins)))
    }

    fn journal_file(&self) -> Result<JournalFile, ProcedureError> {
        let output = self.replacement.output;
        let output = std::path::absolute(output).map_err(io_error("find", output))?;
        Ok(JournalFile(output.with_added_extension("theft")))
    }

    /// Asks once. A repetition has nothing new to confirm.
    async fn confirmed_journal(&self, access: &Access) -> Result<Journal, ProcedureError> {
        let KitReplacement {
            output,
            confirm,
            notify,
            ..
        } = self.replacement;
        let stolen = match &self.stolen {
            Stolen::Node(region, node) => format!("{region}/{node}"),
            Stolen::Operator(path) => format!(
                "operator/{}",
                &certificates::operator_in(path)?.to_string()[..8]
            ),
        };
        match self.journal_file()?.read::<Journal>()? {
            Some(journal) if journal.stolen == stolen => {
                notify(&format!(
                    "Continuing after the theft of {stolen}. Another theft needs another --output."
                ));
                return Ok(journal);
            }
            Some(_) => return Err(ProcedureError::OutputExists(output.to_owned())),
            None => files::require_empty(output)?,
        }
        let mut journal = Journal {
            stolen,
            pins: Pins::default(),
            is_witness: false,
            reports: BTreeSet::new(),
            earlier_reports: BTreeSet::new(),
            is_reported: false,
            is_cut_off: false,
        };
        let losses = match &self.stolen {
            Stolen::Node(region, node) => {
                self.replacement.check_seal()?;
                let role = access.regions().find(|it| it.0 == region).map(|it| it.1);
                let role =
                    role.ok_or_else(|| ProcedureError::UnlistedRegion(region.to_string()))?;
                journal.is_witness = role == Role::Witness;
                // If nothing responds, the journal still notes which node it was.
                _ = access.observe().await;
                journal.pins = access.operator().pins().get();
                if journal.pins.of(region).keys().any(|other| other != node) {
                    journal.earlier_reports = thefts::reports(access).await;
                }
                self.next_step(access, region, *node, &journal)
                    .await
                    .losses(region, *node, &journal.pins.of(region))
            }
            Stolen::Operator(_) => plan::operator_losses(),
        };
        confirm.of(&Cost {
            losses,
            name: journal.stolen.clone(),
        })?;
        self.journal_file()?.write(&journal)?;
        Ok(journal)
    }

    async fn next_step(
        &self,
        access: &Access,
        region: &Region,
        node: NodeId,
        journal: &Journal,
    ) -> CutOff {
        // Without a response, the pins say who may be a member.
        let seen = access.observe().await.unwrap_or_default();
        let pinned = access.operator().pins().get().of(region);
        let views = seen.views_of(region.as_str()).map(|view| MemberList {
            of: view.node,
            rank: view.rank(),
            members: view.members.iter().map(|it| it.node).collect(),
        });
        let members = plan::members(node, views, pinned.keys().copied());
        let is_listed = access.regions().any(|it| it.0 == region);
        let is_successor = plan::has_other_key(node, &journal.pins.of(region), &pinned);
        CutOff::new(
            node,
            &members,
            journal.is_witness,
            is_successor || !is_listed,
        )
    }

    /// Reports the theft and removes the node. Until then it could read every new secret.
    async fn cut_off(
        &self,
        access: &Access,
        region: &Region,
        node: NodeId,
        journal: &mut Journal,
        report: &mut ChangeReport,
    ) -> Result<(), ProcedureError> {
        let notify = self.replacement.notify;
        let step = self.next_step(access, region, node, journal).await;
        // Without its key, the node cannot be told from a successor with its number.
        let has_key = journal.pins.of(region).contains_key(&node);
        if journal.is_cut_off && (step == CutOff::Gone || !has_key) {
            // A member that was down may only now have reported one.
            if !self.replacement.is_begun() {
                check_newcomers(access, region, node, &journal.pins).await?;
            }
            return Ok(());
        }
        if !journal.is_reported || step != CutOff::Gone {
            let theft = match journal.is_witness {
                true => Theft::Witness(region),
                false => Theft::Node(region),
            };
            let note = |id| {
                journal.reports.insert(id);
                Ok(self.journal_file()?.write(journal)?)
            };
            thefts::report_noted(access, theft, note).await?;
            journal.is_reported = true;
            self.journal_file()?.write(journal)?;
        }
        let removal = match step {
            CutOff::OnlyNode => return Err(ProcedureError::OnlyNodeStolen(region.clone())),
            CutOff::Gone => ChangeReport::default(),
            CutOff::RemoveNode => {
                // A removal that costs the quorum is not in the plan.
                let mut unconfirmed = ConfirmArgs::default();
                unconfirmed.set_unattended();
                Membership::new(access, Some(region))
                    .remove(node, &unconfirmed)
                    .await?
            }
            CutOff::RemoveWitness => {
                let change = RegionChange {
                    access,
                    proposer: None,
                };
                change
                    .remove(region, false, &ConfirmArgs::typed(region), notify)
                    .await?
            }
        };
        // It may have posed as the leader, and only claimed to be removed.
        let access = &self.reopened(access)?;
        if self.next_step(access, region, node, journal).await != CutOff::Gone
            || removal.remainders.contains(&Remainder::RoleOvertaken(node))
        {
            return Err(ProcedureError::StolenNodeStays(node));
        }
        check_newcomers(access, region, node, &journal.pins).await?;
        report.steps.extend(removal.steps);
        // A stolen node rarely hands over its audit log, and no repetition could change that.
        for remainder in removal.remainders {
            notify(&format!("warning: {remainder}"));
        }
        let mut settled = journal.reports.clone();
        if !journal.earlier_reports.is_empty() {
            let own = thefts::reports_about(access, region).await?;
            settled.extend(&own & &journal.earlier_reports);
        }
        journal.is_cut_off = thefts::acknowledge_removal(access, settled).await;
        Ok(self.journal_file()?.write(journal)?)
    }

    /// A removal changes the addresses in the operator directory.
    fn reopened(&self, access: &Access) -> Result<Access, ProcedureError> {
        match access.folder() {
            Some(dir) => Ok(Access::of_directory(dir)?.as_operator(access.operator().clone())),
            None => Ok(access.clone()),
        }
    }

    /// Rekeys the Region, rotates the exposed keys and replaces the kit, which it returns.
    async fn replace_keys(
        &self,
        access: &Access,
        region: &Region,
        report: &mut ChangeReport,
    ) -> Result<Kit, ProcedureError> {
        let replacement = &self.replacement;
        let access = &self.reopened(access)?;
        let mut regions = serving::regions(access).await?;
        let node = regions.values_mut().find_map(|it| it.nodes.first_mut());
        let view =
            DeploymentView::of(node.ok_or_else(|| ProcedureError::NotServing(region.clone()))?)
                .await?;
        let contacts: Vec<Contact> = view.contacts();
        let new = replacement.successor(access, Some(view.deployment), &contacts)?;
        let kit = if replacement.is_begun() {
            &new
        } else {
            replacement.old
        };
        if regions.contains_key(region) {
            let job = KeyDelivery {
                access,
                region: Some(region),
                kit,
                saved: &SavedSecrets::of(access, &new)?,
                change: KeyChange::AfterTheft(&hex::encode(new.verifying_key().0)),
            };
            match job.run().await {
                Ok(done) => report.append(done),
                Err(error) => {
                    // Where nodes cannot store keys, the operator may have copied new ones.
                    let exposed = Exposures::recorded(access).await;
                    let is_rekeyed = exposed.unchecked.is_empty()
                        && !exposed.lists_signing_key_of(region)
                        && !exposed.lists_keys_of(region);
                    if !(is_rekeyed
                        && matches!(error, ProcedureError::Key(KeyError::NotDelivered(_))))
                    {
                        return Err(error);
                    }
                }
            }
        }
        // The thief is locked out, so one step's failure need not hold up the other.
        let exposed = Exposures::recorded(access).await;
        report
            .remainders
            .extend(plan::unchecked(&exposed, "every exposed key is rotated"));
        for region in exposed.regions_to_rotate() {
            match rotate_exposed(access, kit, region, &exposed.until).await {
                Ok(0) => {}
                Ok(count) => report
                    .steps
                    .push(format!("{count} exposed keys are rotated in {region}")),
                Err(error) => report.remainders.push(Remainder::step_failed(&error)),
            }
        }
        let retire = ConfirmArgs::typed("retire");
        let replacement = KitReplacement {
            confirm: &retire,
            ..*replacement
        };
        let replaced = async {
            let is_first_run = !replacement.is_begun();
            if is_first_run {
                replacement.begin(access).await?;
            }
            replacement.finish(is_first_run).await
        };
        match replaced.await {
            Ok(_) => report
                .steps
                .push("the old kit and its authority are retired".into()),
            Err(error) => report.remainders.push(Remainder::step_failed(&error)),
        }
        Ok(new)
    }

    /// Revokes the certificate, reports the theft, and writes a new operator directory.
    async fn revoke(
        &self,
        access: &Access,
        journal: &mut Journal,
        report: &mut ChangeReport,
    ) -> Result<(), ProcedureError> {
        let KitReplacement {
            old: kit, notify, ..
        } = self.replacement;
        let Stolen::Operator(certificate) = &self.stolen else {
            return Ok(());
        };
        let mut failures = Vec::new();
        for (region, result) in certificates::revoke(access, certificate).await?.regions {
            match result {
                Ok(summary) => report.steps.push(summary),
                Err(why) => failures.push(format!("{region}: {why}")),
            }
        }
        if !self.replacement.is_begun() {
            let view = DeploymentView::of(&mut access.leader(None).await?).await?;
            files::create(self.replacement.output, |output| {
                let dir = output.join("operator");
                // Their order decides which Region is the default.
                let listed = access.folder().map(Contact::read_all).transpose()?;
                kit.write_operator_dir(&dir, &listed.unwrap_or_else(|| view.contacts()))?;
                view.registration()
                    .iter()
                    .try_for_each(|it| public::write(&dir, it))?;
                carry_over(access, &dir, kit, kit)
            })?;
        }
        if !failures.is_empty() {
            return Err(KitError::NotEverywhere(failures).into());
        }
        if !journal.is_cut_off {
            let failure = Theft::OperatorDirectory
                .report(access, &[SecretKind::Operator], notify)
                .await;
            journal.is_cut_off = failure.is_none();
            report.remainders.extend(failure);
        }
        Ok(self.journal_file()?.write(journal)?)
    }
}

/// A stolen leader can give itself another key or number, but only with its Region's issuer.
async fn check_newcomers(
    access: &Access,
    region: &Region,
    stolen: NodeId,
    planned: &Pins,
) -> Result<(), ProcedureError> {
    let seen = access.observe().await?;
    let pinned = access.operator().pins().get().of(region);
    let before = planned.of(region);
    let has_successor = plan::has_other_key(stolen, &before, &pinned);
    let views = seen.views_of(region.as_str());
    let views = Vec::from_iter(views.filter(|it| it.node != stolen || has_successor));
    let Some(best) = views.iter().max_by_key(|it| it.rank()) else {
        // Only a removed witness has no members left.
        return match access.regions().any(|it| it.0 == region) {
            true => Err(ProcedureError::NotServing(region.clone())),
            false => Ok(()),
        };
    };
    // A node that was removed earlier may still run, and list itself.
    let is_member = |node| best.members.iter().any(|it| it.node == node);
    let members = views.iter().filter(|it| is_member(it.node));
    let listed = members.flat_map(|it| &it.members).map(|it| it.node);
    for node in plan::newcomers(&before, &pinned, listed) {
        let is_proven = match pinned.get(&node) {
            Some(pin) => {
                let client = access.operator().connect(&pin.cluster).await;
                client.is_ok_and(|it| it.server().key == pin.key() && planned.is_new(it.server()))
            }
            None => false,
        };
        if !is_proven {
            return Err(ProcedureError::UnplannedMember(region.clone(), node));
        }
    }
    Ok(())
}

/// Returns the number of keys that the Region has rotated.
async fn rotate_exposed(
    access: &Access,
    kit: &Kit,
    region: &Region,
    until: &ExposedUntil,
) -> Result<u64, ProcedureError> {
    let status = leader_status(access, Some(region)).await?;
    let leader = status.members.iter().find(|it| it.node == status.node);
    let leader = leader.ok_or_else(|| ProcedureError::NotServing(region.clone()))?;
    let mut leader = Addressee::connect(access, kit, region, leader).await?;
    let mut rotated = 0;
    let mut left = 0;
    let mut after = None;
    loop {
        let until = until.clone();
        let delivery = Delivery::RotateExposedKeys { after, until };
        let reply = leader.send(kit, &delivery).await?;
        rotated += reply.rotated;
        left += reply.not_rotated;
        after = reply.next.parse().ok();
        match (after, left) {
            (Some(_), _) => {}
            (None, 0) => return Ok(rotated),
            (None, count) => return Err(KeyError::NotRotated(region.clone(), count).into()),
        }
    }
}

/// Once no stolen credential can get new sessions, a new signing key ends those that it has got.
async fn end_sessions(
    access: &Access,
    kit: &Kit,
    report: &mut ChangeReport,
) -> Result<(), ProcedureError> {
    let exposed = Exposures::recorded(access).await;
    if !exposed.are_credentials_replaced() {
        return Ok(());
    }
    for region in exposed.regions_with(&[SecretKind::Sessions]) {
        let job = KeyDelivery {
            access,
            region: Some(region),
            kit,
            saved: &SavedSecrets::of(access, kit)?,
            change: KeyChange::SigningKey,
        };
        report.append(job.run().await?);
    }
    Ok(())
}
