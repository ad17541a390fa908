//! Operators' commands about Regions: who votes, who is reached where, who is not spoken to, and
//! what keys wait for.

use kms_admin::{AdminError, OrderedRequest, admin_messages as pb};
use kms_engine::region_driver::{LinkStatus, PeerStatus};
use kms_region::{DirectoryResult, KeyResult, OrderedAction, is_last_holder_without_copy};
use kms_state::{
    Command, ControlRecord, Directory, DirectoryChange, Level, Membership, Phase, RegionRole,
    Register, State, Voter,
};
use kms_types::{KeyId, Region};
use std::collections::BTreeMap;

use super::{
    Admin, Reply, done, driver, other_action, parse,
    promotion::{is_promoted, takeover_view},
};
use crate::{
    config::invitation::{Hex, Invitation},
    region::directory_watch::addresses,
};

/// Registers in one answer.
const MOST_REGISTERS: usize = 500;
/// Keys in one answer about what they wait for.
const MOST_WAITING: usize = 1_000;

/// Regions hear each other every second. One that was lost when a question began has been silent
/// for longer by the time it is given up.
const STILL_HEARD_MS: u64 = 2_000;

impl Admin {
    pub(super) async fn invite(
        &self,
        request: &pb::RegionInviteRequest,
    ) -> Reply<pb::RegionInviteReply> {
        self.check_renewal(request)?;
        let (change, result) = self.change_directory(request).await?;
        let (DirectoryChange::Add { region, voter, .. }
        | DirectoryChange::Renew { region, voter, .. }) = change
        else {
            return Err(other_action());
        };
        let state = self.group.applied().state.clone();
        let proposed = state.next_directory().map(|next| next.directory.clone());
        let directory = match &result {
            DirectoryResult::Changed { .. } => state.directory().cloned(),
            // It waits for the Region that it lets in: that one needs the invitation to be able to
            // answer.
            DirectoryResult::Unconfirmed { .. } if !request.renews => proposed,
            _ => None,
        };
        // What is proposed or in force may be somebody else's change.
        let invited = |directory: &Directory| directory.voters.get(&region) == Some(&voter);
        let Some(directory) = directory.filter(invited) else {
            return Err(self.refused(&result, &state));
        };
        let in_force = matches!(result, DirectoryResult::Changed { .. });
        let summary = match in_force {
            true if request.renews => format!(
                "`{region}` has its new incarnation: install the invitation and run \
                 `meridian restore` before you start its nodes"
            ),
            true => format!("`{region}` is admitted: start its nodes with the invitation"),
            false => {
                format!(
                    "{result}; `{region}` will be admitted once it responds: start its nodes with \
                     the invitation"
                )
            }
        };
        Ok(pb::RegionInviteReply {
            summary,
            in_force,
            invitation: self.invitation(&state, directory)?,
        })
    }

    /// Whoever renews a Region that lives ends it.
    fn check_renewal(&self, request: &pb::RegionInviteRequest) -> Reply<()> {
        let name = &request.region;
        if !request.renews || request.confirmation == *name {
            return Ok(());
        }
        let region: Region = parse(name)?;
        let peers = self.region.peers();
        let heard = peers.get(&region).and_then(|peer| peer.last_heard_ms);
        let heard = match heard {
            Some(ms) => format!("was last seen {} s ago", ms / 1000),
            None => "has not been seen since this node's Region elected its current leader".into(),
        };
        Err(AdminError::Invalid(format!(
            "`{name}` {heard}. If it is still running, its nodes will be excluded permanently, and \
             data that only it holds can be recovered only from a backup or its disks. Confirm by \
             typing its name: --confirm {name}"
        )))
    }

    /// Changes which Regions vote, as the operator has signed it.
    async fn change_directory(
        &self,
        request: &impl OrderedRequest,
    ) -> Reply<(DirectoryChange, DirectoryResult)> {
        let OrderedAction::ChangeDirectory {
            change,
            force,
            losses,
        } = request.action()?
        else {
            return Err(other_action());
        };
        let order = request.signed_order()?;
        self.require_floor().await?;
        let changing = self
            .region
            .change_directory(change.clone(), force, losses, order);
        Ok((change, changing.await.map_err(driver)?))
    }

    fn invitation(&self, state: &State, directory: Directory) -> Reply<String> {
        let deployment = state
            .deployment()
            .ok_or_else(|| AdminError::Unavailable("not bootstrapped".into()))?;
        let mut nodes = addresses(state, &self.addresses);
        nodes.retain(|region, _| directory.voters.contains_key(region));
        // `addresses` is about the other Regions only.
        nodes.insert(self.config.region.clone(), self.own_addresses());
        let revoked = state.revoked_operators().into_iter();
        let orders = state.deployment_orders().map(|(_, it)| it.signed.clone());
        let invitation = Invitation {
            deployment_orders: orders.map(Hex).collect(),
            revoked_operators: revoked.map(Hex).collect(),
            deployment,
            directory,
            nodes,
            stop_orders: state.stop_orders_in_force().cloned().map(Hex).collect(),
        };
        serde_json::to_string_pretty(&invitation)
            .map_err(|error| AdminError::Internal(error.to_string()))
    }

    pub(super) fn own_addresses(&self) -> Vec<String> {
        self.group
            .status()
            .members
            .into_iter()
            .map(|member| member.cluster)
            .collect()
    }

    pub(super) async fn remove_region(
        &self,
        request: &pb::RegionRemoveRequest,
    ) -> Reply<pb::ChangeReply> {
        self.cost_of_region(request)
            .await?
            .accept(&request.confirmation)?;
        let region = &request.region;
        let result = self.change_directory(request).await?.1;
        let state = self.group.applied().state.clone();
        match result {
            DirectoryResult::Changed { generation } => done(format!(
                "`{region}` is removed and directory {generation} is in effect; primaries will \
                 remove it from their keys. {}",
                majority_left(&state)
            )),
            DirectoryResult::Unconfirmed { .. } => Err(AdminError::Unavailable(format!(
                "{result}. `{region}` will be removed as soon as enough of them respond: run \
                 `meridian region withdraw` to cancel"
            ))),
            result => Err(self.refused(&result, &state)),
        }
    }

    /// Has the others agree that everything stays as it is.
    pub(super) async fn withdraw(
        &self,
        request: &pb::RegionWithdrawRequest,
    ) -> Reply<pb::ChangeReply> {
        match self.change_directory(request).await?.1 {
            DirectoryResult::Changed { generation } => done(format!(
                "no change of the voting Regions is pending now: directory {generation} has the \
                 same voters as the previous one"
            )),
            DirectoryResult::OtherFirst { generation } => Err(AdminError::Refused(format!(
                "too late: the change is already committed, and directory {generation} is in effect"
            ))),
            result => Err(self.refused(&result, &self.group.applied().state)),
        }
    }

    pub(super) async fn rekey_region(
        &self,
        request: &pb::RegionRekeyRequest,
    ) -> Reply<pb::ChangeReply> {
        self.cost_of_rekey(request).accept(&request.confirmation)?;
        let region = &request.region;
        match self.change_directory(request).await?.1 {
            DirectoryResult::Changed { generation } => done(format!(
                "`{region}` has a new signing key as of directory {generation}: the previous key \
                 is no longer trusted"
            )),
            result => Err(self.refused(&result, &self.group.applied().state)),
        }
    }

    pub(super) async fn link_region(
        &self,
        request: &pb::RegionLinkRequest,
    ) -> Reply<pb::ChangeReply> {
        let region = &request.region;
        match self.change_directory(request).await?.1 {
            DirectoryResult::Changed { generation } => done(format!(
                "the addresses of `{region}` are {} as of directory {generation}",
                request.nodes.join(", ")
            )),
            result => Err(self.refused(&result, &self.group.applied().state)),
        }
    }

    pub(super) async fn isolate_region(
        &self,
        request: &pb::RegionIsolateRequest,
    ) -> Reply<pb::ChangeReply> {
        let region: Region = parse(&request.region)?;
        self.change(Command::SetIsolation {
            region: region.clone(),
            isolated: request.isolated,
        })
        .await?;
        // A Region's own name stands for all others.
        let own = region == self.config.region;
        let with = if own {
            "any other Region".to_owned()
        } else {
            format!("`{region}`")
        };
        match request.isolated {
            true => done(format!(
                "no messages are exchanged with {with} until `meridian region return`; \
                 cryptographic operations continue{}",
                if own {
                    ""
                } else {
                    ", and sessions that it issued are rejected here"
                }
            )),
            false => done(format!(
                "messages are exchanged with {with} again; missed changes will be fetched"
            )),
        }
    }

    pub(super) fn waiting(
        &self,
        request: &pb::RotationStatusRequest,
    ) -> Reply<pb::RotationStatusReply> {
        let only: Option<KeyId> = if request.key.is_empty() {
            None
        } else {
            Some(parse(&request.key)?)
        };
        let state = self.group.applied().state.clone();
        let link = self.region.link().ok_or_else(|| {
            AdminError::Unavailable(
                "only the Region's leader knows which key material the members have installed"
                    .into(),
            )
        })?;
        let own = |record: &&ControlRecord| {
            record.primary == self.config.region
                && record.awaits_installation()
                && !record.is_destroyed()
        };
        let records = committed_of(&state, only).filter(own);
        let mut waiting = records.flat_map(|record| waits_of(record, &link));
        Ok(pb::RotationStatusReply {
            waiting: waiting.by_ref().take(MOST_WAITING).collect(),
            more: waiting.next().is_some(),
        })
    }

    pub(super) async fn registers(
        &self,
        request: pb::RegionRegistersRequest,
    ) -> Reply<pb::RegionRegistersReply> {
        let view = self
            .group
            .read_view()
            .await
            .map_err(|error| AdminError::Unavailable(error.to_string()))?;
        let optional = |text: &str| {
            if text.is_empty() {
                Ok(None)
            } else {
                parse::<KeyId>(text).map(Some)
            }
        };
        let after = optional(&request.after)?;
        let only = optional(&request.key)?;
        let most = usize::try_from(request.most)
            .unwrap_or(MOST_REGISTERS)
            .clamp(1, MOST_REGISTERS);
        let mut found = match only {
            Some(key) => view
                .state
                .register(&key)
                .map(|register| register_view(&view.state, &key, register))
                .into_iter()
                .collect(),
            None => {
                let following = view.state.registers_after(after);
                following
                    // One more than fits says whether there is a next page.
                    .take(most + 1)
                    .map(|(key, register)| register_view(&view.state, key, register))
                    .collect::<Vec<_>>()
            }
        };
        let more = found.len() > most;
        found.truncate(most);
        Ok(pb::RegionRegistersReply {
            index: view.index,
            registers: found,
            more,
        })
    }
}

/// The committed record of one key, or those of all.
pub(super) fn committed_of(
    state: &State,
    only: Option<KeyId>,
) -> impl Iterator<Item = &ControlRecord> {
    let one = only.and_then(|key| state.register(&key));
    let all = state.registers().take_while(move |_| only.is_none());
    let registers = one.into_iter().chain(all.map(|(_, register)| register));
    registers.filter_map(|register| register.committed.as_deref())
}

/// What a key waits for. For which members a rotation waits only the leader knows, by its link.
fn waits_of(record: &ControlRecord, link: &LinkStatus) -> Vec<pb::Waiting> {
    let wait = |what: &str| pb::Waiting {
        key: record.key.to_string(),
        what: what.to_owned(),
        ..pb::Waiting::default()
    };
    let rotation = record.staged().map(|material| {
        let place = link
            .rotations
            .binary_search_by_key(&record.key, |it| it.key);
        let followed = place.ok().and_then(|place| link.rotations.get(place));
        pb::Waiting {
            material: material.id.to_string(),
            regions: followed.map(|it| names(&it.regions)).unwrap_or_default(),
            waiting_ms: followed.map(|it| it.waiting_ms),
            ..wait("rotation")
        }
    });
    let import = record.pending_import().map(|material| pb::Waiting {
        material: material.id.to_string(),
        ..wait("import")
    });
    let regions = joining(record);
    let replication = (!regions.is_empty()).then(|| pb::Waiting {
        regions,
        ..wait("replication")
    });
    [rotation, import, replication]
        .into_iter()
        .flatten()
        .collect()
}

/// What this Region goes by, and why it may have no say.
pub(super) fn directory_status(state: &State) -> Option<pb::DirectoryStatus> {
    let directory = state.directory()?;
    let proposed = state.next_directory();
    let next = proposed.map(|next| &next.directory);
    let change = next.and_then(|next| next.step_from(directory).ok());
    Some(pb::DirectoryStatus {
        next_change: change.as_ref().map(change_name).unwrap_or_default(),
        next_proposer: proposed
            .map(|next| next.ballot.region.to_string())
            .unwrap_or_default(),
        generation: directory.generation,
        voters: directory.voters.keys().map(Region::to_string).collect(),
        next_generation: next.map(|next| next.generation),
        next_voters: next
            .map(|next| next.voters.keys().map(Region::to_string).collect())
            .unwrap_or_default(),
        reading: state.is_survey_open(),
        votes: state.has_vote(),
        removed: !state.is_in_directory(),
        rolled_back_by: state
            .rolled_back()
            .map(Region::to_string)
            .unwrap_or_default(),
        isolated: state.isolated().map(Region::to_string).collect(),
        forced: directory.forced,
    })
}

fn change_name(change: &DirectoryChange) -> String {
    match change {
        DirectoryChange::Add { region, .. } => format!("{region} joins"),
        DirectoryChange::Renew { region, .. } => {
            format!("{region} is renewed as a new incarnation")
        }
        DirectoryChange::Remove { region } => format!("{region} is removed"),
        DirectoryChange::Link { region, .. } => format!("{region} changes its addresses"),
        DirectoryChange::Withdraw => "an earlier change is withdrawn".to_owned(),
        DirectoryChange::Rekey { region, .. } => format!("{region} changes its signing key"),
    }
}

/// How many Regions may be lost from now on.
fn majority_left(state: &State) -> String {
    let voters = state.directory().map_or(0, |now| now.voters.len());
    match voters {
        1 => "One Region votes now".to_owned(),
        _ => format!(
            "{voters} Regions vote now, and shared changes need {} of them",
            voters / 2 + 1
        ),
    }
}

pub(super) fn peers(state: &State, known: &BTreeMap<Region, PeerStatus>) -> Vec<pb::PeerRegion> {
    let voters = state
        .directory()
        .map(|directory| directory.voters.clone())
        .unwrap_or_default();
    let others = voters
        .iter()
        .filter(|(region, _)| state.region() != Some(*region));
    others
        .map(|(region, voter)| peer(state, region, voter, known.get(region)))
        .collect()
}

/// Lag is computed from a peer's last message, so it is unknown once the next one is overdue.
pub(super) fn is_current(peer: &PeerStatus) -> bool {
    const OVERDUE_MS: u64 = 3_000;
    peer.last_heard_ms.is_some_and(|ms| ms < OVERDUE_MS)
}

fn peer(
    state: &State,
    region: &Region,
    voter: &Voter,
    known: Option<&PeerStatus>,
) -> pb::PeerRegion {
    let mut shown = pb::PeerRegion {
        region: region.to_string(),
        role: role_name(voter.role).into(),
        incarnation: voter.incarnation.to_string(),
        isolated: state.is_isolated_from(region),
        ..pb::PeerRegion::default()
    };
    if let Some(status) = known {
        shown.last_heard_ms = status.last_heard_ms;
        shown.lag = status.lag.filter(|_| is_current(status));
        shown.canary_age_ms = Some(status.canary_age_ms);
        shown.alarms = status.alarms.clone();
        shown.rotations_waiting = status.rotations_waiting;
        shown.rotations_held_up = status
            .rotations_held_up
            .iter()
            .map(KeyId::to_string)
            .collect();
        let refused = status
            .refused
            .iter()
            .map(|(reason, count)| ((*reason).to_owned(), *count));
        shown.refused = refused.collect();
        shown.last_refusal = status.last_refusal.clone().unwrap_or_default();
        shown.level = status.level.map(Level::number);
    }
    shown
}

impl Admin {
    /// Describes a result, with its consequence or what would make it succeed (failure case 16).
    pub(super) fn promotion_detail(
        &self,
        key: &KeyId,
        result: &KeyResult,
        state: &State,
    ) -> String {
        let own = &self.config.region;
        let advice = match (result, state.committed(key)) {
            (KeyResult::NoMajority { missing }, _) => {
                Some(self.majority_advice(state, missing, "region promote"))
            }
            (KeyResult::NotActiveMember, Some(record)) if !record.is_member(own) => {
                let holders: Vec<Region> = record.active_members().cloned().collect();
                let holders = names(&holders).join(", ");
                Some(format!("Name a Region that holds it with --in: {holders}"))
            }
            (KeyResult::NotActiveMember, Some(record)) => stranded_advice(state, record),
            (KeyResult::IdentitiesBehind { silent, .. }, _) => {
                let silent = match silent.is_empty() {
                    true => String::new(),
                    false => format!("No response from {}. ", names(silent).join(", ")),
                };
                Some(format!(
                    "{silent}End any isolation or partition of the identity home, or promote a \
                     Region that you trust and that has the changes, or pass --accept-iam-loss"
                ))
            }
            (KeyResult::Destroyed, Some(record)) if record.is_given_up() => {
                Some("It was abandoned because no Region has its key material".to_owned())
            }
            _ if is_promoted(result) && state.identity_key().is_some_and(|it| it.id == *key) => {
                Some(format!(
                    "This is the identity key: `{own}` is now the identity home"
                ))
            }
            _ => None,
        };
        advice.map_or_else(
            || result.to_string(),
            |advice| format!("{result}. {advice}"),
        )
    }

    fn refused(&self, result: &DirectoryResult, state: &State) -> AdminError {
        match result {
            DirectoryResult::NoMajority { missing, .. } => AdminError::Refused(format!(
                "{result}. {}",
                self.majority_advice(state, missing, "region remove REGION")
            )),
            DirectoryResult::Unconfirmed { .. } => AdminError::Unavailable(result.to_string()),
            _ => AdminError::Refused(result.to_string()),
        }
    }

    fn majority_advice(&self, state: &State, missing: &[Region], command: &str) -> String {
        let peers = self.region.peers();
        let is_alive = |region: &&Region| {
            let heard = peers.get(*region).and_then(|peer| peer.last_heard_ms);
            heard.is_some_and(|ms| ms < STILL_HEARD_MS)
        };
        let alive: Vec<Region> = missing.iter().filter(is_alive).cloned().collect();
        advice(state, missing, &alive, command)
    }
}

/// What to do about a key that lists this Region as a holder, and that it cannot lead.
fn stranded_advice(state: &State, record: &ControlRecord) -> Option<String> {
    let own = state.region().filter(|own| record.is_active_member(own))?;
    let primary = &record.primary;
    if state.key(&record.key).is_some() {
        return Some(format!(
            "`{primary}` had begun to remove it. If no other Region holds the key and `{primary}` \
             is permanently lost, --unsafe undoes that removal and keeps the key"
        ));
    }
    is_last_holder_without_copy(state, record).then(|| {
        format!(
            "It has no copy, and no other Region holds the key. Restore `{primary}` from a backup \
             to keep the key. To abandon it, run `meridian region remove {primary} --in {own}`, \
             then this command with --unsafe"
        )
    })
}

/// What to do without the answers of `missing`, of which `alive` are heard all the same.
fn advice(state: &State, missing: &[Region], alive: &[Region], command: &str) -> String {
    let Some(directory) = state.directory() else {
        return String::new();
    };
    let voters = directory.voters.len();
    let needed = voters / 2 + 1;
    // Whoever goes on without a majority loses what the others have acknowledged: nobody is told to
    // while enough of them live.
    if voters - missing.len() + alive.len() >= needed {
        let alive = names(alive).join(", ");
        return format!("{alive} is running, but responded too slowly: repeat the command");
    }
    let has_witness = directory
        .voters
        .values()
        .any(|voter| voter.role == RegionRole::Witness);
    let silent = missing.iter().filter(|region| !alive.contains(region));
    let silent: Vec<String> = silent.map(Region::to_string).collect();
    let verb = if silent.len() == 1 { "is" } else { "are" };
    let silent = silent.join(" and ");
    let mut advice = format!(
        "{needed} of the {voters} voting Regions must respond; try again when enough of them are \
         reachable"
    );
    // Failure case 16: each of the two needs the other's vote.
    if voters == 2 && !has_witness {
        advice.push_str(
            ". Two Regions without a witness cannot distinguish a lost Region from a network \
             partition. To make the next failover safe, add a witness while both are running \
             (`meridian region prepare NAME --witness`, then `region invite`)",
        );
    }
    format!(
        "{advice}. Only if you know that {silent} {verb} permanently lost, run `meridian {command} \
         --unsafe` with the same arguments"
    )
}

fn role_name(role: RegionRole) -> &'static str {
    match role {
        RegionRole::Data => "data",
        RegionRole::Witness => "witness",
    }
}

fn names(regions: &[Region]) -> Vec<String> {
    regions.iter().map(Region::to_string).collect()
}

fn joining(record: &ControlRecord) -> Vec<String> {
    let joining = record
        .members
        .iter()
        .filter(|(_, member)| matches!(member, Membership::Joining(_)));
    joining.map(|(region, _)| region.to_string()).collect()
}

fn register_view(state: &State, key: &KeyId, register: &Register) -> pb::RegisterView {
    let version = |record: &Option<std::sync::Arc<ControlRecord>>| {
        record
            .as_ref()
            .map(|record| record.version.to_string())
            .unwrap_or_default()
    };
    let mut view = pb::RegisterView {
        key: key.to_string(),
        promised: register
            .promised
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        accepted: version(&register.accepted),
        committed: version(&register.committed),
        displaced: register
            .displaced
            .iter()
            .map(|material| material.id.to_string())
            .collect(),
        sequence: register.sequence,
        takeover: takeover_view(state, key),
        ..pb::RegisterView::default()
    };
    if let Some(record) = register.committed.as_deref() {
        let joining = joining(record);
        let member = |region: &Region| match joining.contains(&region.to_string()) {
            true => format!("{region} (joining)"),
            false => region.to_string(),
        };
        view.primary = record.primary.to_string();
        view.members = record.members.keys().map(member).collect();
        view.phase = match &record.phase {
            Phase::Stable => "stable".into(),
            Phase::Updating { successor, .. } => format!("updating to {successor}"),
            Phase::Destroyed if record.is_given_up() => "given up".into(),
            Phase::Destroyed => "destroyed".into(),
        };
        view.current = record.current.map(|id| id.to_string()).unwrap_or_default();
        view.materials = record
            .materials
            .iter()
            .map(|m| format!("{} {:?}", m.id, m.status))
            .collect();
        view.unsafe_promotions = record.unsafe_promotions;
    }
    view
}
