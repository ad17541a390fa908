//! Reports and acknowledges thefts, and lists the secrets that a thief can still use.

mod orders;

use kms_admin::{
    access::Access,
    admin_messages::{ExposuresReply, ExposuresRequest, NodeStatus},
};
use kms_failover::risk::{
    exposure::ExposedUntil,
    secrets::{INVENTORY, SecretEntry, SecretKind, StolenFile, is_named},
};
use kms_os::table::escape_text;
use kms_state::{Level, RegionRole, TheftId};
use kms_types::{Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use self::orders::Responders;
use crate::{KeyError, Notify, ProcedureError, Remainder, serving};

/// Exposed secrets that are not known to be replaced.
#[derive(Default)]
pub struct Exposures {
    /// The Regions that report each, by its name.
    found: BTreeMap<String, BTreeSet<Region>>,
    /// The Regions that list their own signing key. A peer may not know of its replacement yet.
    stolen_signers: BTreeSet<Region>,
    /// The Regions that have responded.
    responders: BTreeSet<Region>,
    /// Whether one has a report that is an order, as all are from feature level 8.
    pub(crate) has_ordered_report: bool,
    /// What could not be asked, with the reason.
    pub unchecked: BTreeSet<String>,
    /// For each data Region that responded, the names that it has recorded below feature level 8.
    notices: BTreeMap<Region, BTreeSet<String>>,
    /// What the robbed Regions say about the dates of stolen material.
    pub(crate) until: ExposedUntil,
    /// Whether nobody has reported a theft.
    pub is_assumed: bool,
}

/// What was stolen.
#[derive(Clone, Copy)]
pub(crate) enum Theft<'a> {
    Kit,
    Node(&'a Region),
    Witness(&'a Region),
    /// No order covers it, so each Region keeps notices.
    OperatorDirectory,
}

/// Reports the theft of the recovery kit.
pub async fn report_kit(access: &Access, notify: Notify) -> Exposures {
    let responders = Responders::find(access).await;
    Theft::Kit.record(access, responders, &[], notify).await.0
}

/// Reports the theft of a node, also of a Region that is down or removed.
pub async fn report_node(
    access: &Access,
    region: &Region,
    notify: Notify,
) -> Result<Exposures, ProcedureError> {
    let responders = Responders::find(access).await;
    let theft = match responders.voter(region).map(|voter| voter.role) {
        Some(RegionRole::Data) => Theft::Node(region),
        Some(RegionRole::Witness) => Theft::Witness(region),
        None => {
            let status = serving::leader_status(access, Some(region)).await;
            let status = status.map_err(|source| ProcedureError::TheftNotRecorded {
                region: region.clone(),
                source,
            })?;
            Theft::of_node(region, &status)
        }
    };
    Ok(theft.record(access, responders, &[], notify).await.0)
}

/// Ends the alarm about kinds of secret, or single ids. Returns those that remain.
pub async fn acknowledge(access: &Access, names: &[String]) -> Result<Exposures, ProcedureError> {
    let before = Exposures::recorded(access).await;
    let is_known = |pattern: &&String| {
        SecretEntry::parse(pattern).is_some_and(|it| it.1.is_empty())
            || before.found.keys().any(|it| is_named(pattern, it))
    };
    if let Some(unknown) = names.iter().find(|it| !is_known(it)) {
        return Err(ProcedureError::UnknownSecret(unknown.clone()));
    }
    let mut responders = Responders::find(access).await;
    let delivery = responders.acknowledge(responders.thefts(), names).await;
    // A Region of any level may also have notices.
    let request = ExposuresRequest {
        acknowledge: names.to_vec(),
        ..ExposuresRequest::default()
    };
    let mut after = Exposures::query(access, |_| request.clone()).await;
    after.unchecked.extend(delivery.failures);
    Ok(after)
}

/// Reports a theft, and fails unless a Region has recorded it. `note` gets its id first.
pub(crate) async fn report_noted(
    access: &Access,
    theft: Theft<'_>,
    note: impl FnOnce(TheftId) -> Result<(), ProcedureError>,
) -> Result<(), ProcedureError> {
    let mut responders = Responders::find(access).await;
    let silence = || ProcedureError::TheftUnreported("no Region responds to this kit".into());
    let (id, signed) = responders.signed_report(theft).ok_or_else(silence)?;
    note(id)?;
    let delivery = responders.send(signed).await;
    match delivery.accepted.is_empty() {
        true => Err(ProcedureError::TheftUnreported(
            delivery.failures.join("; "),
        )),
        false => Ok(()),
    }
}

/// Returns `true` once a Region has recorded that the nodes of these thefts are removed. Other
/// thefts stay open.
pub(crate) async fn acknowledge_removal(access: &Access, thefts: BTreeSet<TheftId>) -> bool {
    let mut responders = Responders::find(access).await;
    let delivery = responders.acknowledge(thefts, &["node-key".into()]).await;
    !delivery.accepted.is_empty()
}

/// Returns the reports that any Region has.
pub(crate) async fn reports(access: &Access) -> BTreeSet<TheftId> {
    Responders::find(access).await.thefts()
}

/// Returns the reports that are about a node of this Region.
pub(crate) async fn reports_about(
    access: &Access,
    region: &Region,
) -> Result<BTreeSet<TheftId>, ProcedureError> {
    let mut leader = access.leader(Some(region)).await?;
    let ids = leader.exposures(Default::default()).await?.own_node_thefts;
    Ok(ids
        .iter()
        .flat_map(|id| id[..].try_into())
        .map(TheftId)
        .collect())
}

/// Returns `true` if the Region has new keys although a stolen node may still be a member.
pub(crate) fn was_rekeyed_with_thief(exposed: &ExposuresReply, region: &Region) -> bool {
    let own = exposed
        .secrets
        .iter()
        .filter(|it| it.region == region.as_str());
    let lists = |kind| {
        own.clone()
            .any(|it| SecretEntry::is_among(&it.name, &[kind]))
    };
    !exposed.thefts.is_empty() && lists(SecretKind::NodeKey) && !lists(SecretKind::SigningKey)
}

impl<'a> Theft<'a> {
    pub(crate) fn of_node(region: &'a Region, status: &NodeStatus) -> Self {
        match status.root_keys.is_empty() {
            true => Self::Witness(region),
            false => Self::Node(region),
        }
    }

    /// Raises the alarm, except for the `replaced` kinds, whose present secrets are already the new
    /// ones. A failure must not hold up the replacement of the stolen keys, so it is a remainder.
    pub(crate) async fn report(
        self,
        access: &Access,
        replaced: &[SecretKind],
        notify: Notify,
    ) -> Option<Remainder> {
        let responders = Responders::find(access).await;
        self.record(access, responders, replaced, notify).await.1
    }

    async fn record(
        self,
        access: &Access,
        mut responders: Responders,
        replaced: &[SecretKind],
        notify: Notify,
    ) -> (Exposures, Option<Remainder>) {
        let delivery = responders.report(self, replaced).await;
        // The other Regions keep notices, which they do not pass on.
        let mut reported = Exposures::query(access, |region| {
            let mut request = self.request(region, true);
            request
                .stolen
                .retain(|name| !SecretEntry::is_among(name, replaced));
            match delivery.accepted.contains(region) {
                true => ExposuresRequest::default(),
                false => request,
            }
        })
        .await;
        reported.unchecked.extend(delivery.failures);
        let accepted = Vec::from_iter(delivery.accepted.iter().map(Region::as_str)).join(", ");
        let unchecked = Vec::from_iter(reported.unchecked.iter().map(|it| escape_text(it)));
        let mut remainder = None;
        if accepted.is_empty() && !unchecked.is_empty() {
            let why = unchecked.join("; ");
            notify(&format!(
                "WARNING: the theft may raise no alarm in {why}. `meridian secrets --help` says \
                how to report it later."
            ));
            let what = "every Region has recorded the theft".into();
            remainder = Some(Remainder::Unchecked { what, why });
        } else if !unchecked.is_empty() {
            notify(&format!(
                "The theft is recorded in {accepted}. Other Regions learn of it once they respond \
                and have feature level 8."
            ));
        }
        (reported, remainder)
    }

    /// Returns what still works after `kit replace` or `region rekey`.
    pub(crate) async fn remaining(self, access: &Access, is_stolen: bool) -> Exposures {
        let recorded = Exposures::recorded(access).await;
        if !is_stolen && !recorded.is_empty() {
            return recorded;
        }
        let request = |region: &Region| match recorded.found.values().any(|it| it.contains(region))
        {
            true => ExposuresRequest::default(),
            false => self.request(region, false),
        };
        Exposures {
            is_assumed: recorded.is_empty(),
            ..Exposures::query(access, request).await
        }
    }

    fn request(self, region: &Region, record: bool) -> ExposuresRequest {
        use SecretKind::{AccessKey, Credential, DomainKey, RootKey, SigningKey};
        let file = match self {
            Self::Kit => StolenFile::Kit,
            Self::Node(_) | Self::Witness(_) => StolenFile::Node,
            Self::OperatorDirectory => StolenFile::OperatorDirectory,
        };
        let exposed = file.exposes().filter(|it| match self {
            // Without a record, this follows a replacement, which has retired the authority.
            Self::Kit => record || it.kind != SecretKind::Authority,
            Self::OperatorDirectory => true,
            // Credentials are shared, and the Region may once have been the identity home.
            Self::Node(own) if own != region => {
                matches!(it.kind, Credential | AccessKey | SecretKind::Sessions)
            }
            Self::Witness(own) if own != region => false,
            Self::Node(_) | Self::Witness(_) => {
                record
                    || !matches!(
                        it.kind,
                        SigningKey | RootKey | DomainKey | SecretKind::KeyMaterial
                    )
            }
        });
        ExposuresRequest {
            stolen: exposed.map(|it| it.name.to_owned()).collect(),
            record,
            acknowledge: Vec::new(),
        }
    }
}

impl Exposures {
    /// Returns those of the thefts that were reported.
    pub async fn recorded(access: &Access) -> Self {
        Self::query(access, |_| ExposuresRequest::default()).await
    }

    /// Returns `true` if no Region that responded lists any.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    pub(crate) fn lists_signing_key_of(&self, region: &Region) -> bool {
        self.stolen_signers.contains(region)
    }

    /// Returns `true` if a stolen node may still be a member of the Region. Any Region's word
    /// counts, because that node may answer for its own.
    pub(crate) fn lists_node_of(&self, region: &Region) -> bool {
        self.regions_with(&[SecretKind::NodeKey]).contains(region)
    }

    /// Succeeds only if the Region has said that none of its members is stolen.
    pub(crate) fn check_may_get_secrets(&self, region: &Region) -> Result<(), KeyError> {
        if self.lists_node_of(region) {
            Err(KeyError::ThiefMayBeMember(region.clone()))
        } else if !self.responders.contains(region) {
            Err(KeyError::TheftsUnknown(region.clone()))
        } else {
            Ok(())
        }
    }

    /// Returns `true` if a thief could read what the Region stores now.
    pub(crate) fn lists_keys_of(&self, region: &Region) -> bool {
        self.regions_with(&[SecretKind::RootKey, SecretKind::DomainKey])
            .contains(region)
    }

    /// A robbed replica may list material that its primary does not, so each data Region is asked.
    pub(crate) fn regions_to_rotate(&self) -> impl Iterator<Item = &Region> {
        let is_listed = !self.regions_with(&[SecretKind::KeyMaterial]).is_empty();
        self.notices.keys().filter(move |_| is_listed)
    }

    pub(crate) fn regions_with(&self, kinds: &[SecretKind]) -> BTreeSet<&Region> {
        let found = self
            .found
            .iter()
            .filter(|it| SecretEntry::is_among(it.0, kinds));
        found.flat_map(|it| it.1).collect()
    }

    /// Keeps a theft open whose record would end with the Region that is about to be removed.
    pub(crate) async fn keep_theft_of(access: &Access, leaving: &Region, notify: Notify) {
        let mut others = Self::recorded(access).await.notices;
        let own = others.remove(leaving);
        let lists_material = |names: &BTreeSet<String>| {
            let is_material =
                |name: &String| SecretEntry::is_among(name, &[SecretKind::KeyMaterial]);
            names.iter().any(is_material)
        };
        let advice = format!(
            "`meridian secrets` will not list its key material: rotate the keys that it had, or run \
             `meridian secrets --stolen-node {leaving}` at feature level 8"
        );
        match own {
            // As after the theft of a kit.
            _ if !others.is_empty() && others.values().all(lists_material) => {}
            Some(names) if lists_material(&names) => {
                let mut responders = Responders::find(access).await;
                let delivery = responders.report(Theft::Node(leaving), &[]).await;
                match delivery.accepted.iter().any(|region| region != leaving) {
                    true => notify(&format!(
                        "warning: {leaving} had a theft from below feature level 8, which was \
                         reported again. Run `meridian secrets`, and acknowledge what you have \
                         replaced."
                    )),
                    false => notify(&format!(
                        "WARNING: {leaving} has an open theft, and {advice}."
                    )),
                }
            }
            None if others.values().any(|names| !names.is_empty()) => notify(&format!(
                "warning: not checked whether the open theft is that of {leaving}. If so, {advice}."
            )),
            _ => {}
        }
    }

    /// Returns `true` if no node can give a thief a session, which would work in every Region.
    pub(crate) fn are_credentials_replaced(&self) -> bool {
        let kinds = [SecretKind::Credential, SecretKind::AccessKey];
        self.unchecked.is_empty()
            && !self
                .found
                .keys()
                .any(|it| SecretEntry::is_among(it, &kinds))
    }

    /// Asks every node, because each has its own configured credentials.
    async fn query(access: &Access, request: impl Fn(&Region) -> ExposuresRequest) -> Self {
        let mut all = Self::default();
        let regions = serving::regions(access).await;
        let regions = regions.map_err(|error| all.unchecked.insert(format!("any Region: {error}")));
        let mut at_witnesses = BTreeSet::new();
        let mut at_data_regions = BTreeSet::new();
        for (region, serving) in regions.unwrap_or_default() {
            let mut request = request(&region);
            // Thefts are replicated, so any node can tell that there is none.
            let mut needs_every_node = serving.nodes.is_empty() || !request.stolen.is_empty();
            for (at, mut node) in serving.nodes.into_iter().enumerate() {
                // Only recorded exposures differ between nodes.
                if at > 0 && serving.level < Level::NOTICES {
                    break;
                }
                match node.exposures(request.clone()).await {
                    Ok(reply) => {
                        needs_every_node |= !reply.thefts.is_empty() || !reply.notices.is_empty();
                        all.responders.insert(region.clone());
                        let until = reply.exposed_until_ms.map(Timestamp::from_millis);
                        all.until.extend(until.map(|it| (region.clone(), it)));
                        all.has_ordered_report |= !reply.thefts.is_empty();
                        match serving.is_witness {
                            true => at_witnesses.extend(reply.thefts),
                            false => at_data_regions.extend(reply.thefts),
                        }
                        if !serving.is_witness {
                            all.notices
                                .entry(region.clone())
                                .or_default()
                                .extend(reply.notices);
                        }
                        for secret in reply.secrets {
                            let at = secret.region.parse().unwrap_or_else(|_| region.clone());
                            let kinds = [SecretKind::SigningKey];
                            if at == region && SecretEntry::is_among(&secret.name, &kinds) {
                                all.stolen_signers.insert(region.clone());
                            }
                            all.found.entry(secret.name).or_default().insert(at);
                        }
                        request = ExposuresRequest::default();
                    }
                    Err(error) => all.unchecked.extend([format!("{region}: {error}")]),
                }
            }
            if needs_every_node && !serving.is_complete {
                all.unchecked
                    .insert(format!("{region}: not every node serves"));
            }
            // Without a response, every kind counts as exposed.
            for name in request.stolen {
                all.found.entry(name).or_default().insert(region.clone());
            }
        }
        if !at_witnesses.is_subset(&at_data_regions) {
            let why = "credentials and key material: only a witness has a reported theft, which \
                data Regions get once they respond and have feature level 8";
            all.unchecked.insert(why.into());
        }
        all
    }

    /// Returns each kind with its ids and Regions, in the order of the inventory.
    pub fn by_kind(&self) -> impl Iterator<Item = (&SecretEntry, Vec<&str>, Vec<&str>)> {
        INVENTORY.iter().filter_map(|entry| {
            let own = self
                .found
                .iter()
                .filter(|it| it.0.split(':').next() == Some(entry.name));
            let ids = own.clone().filter_map(|it| Some(it.0.split_once(':')?.1));
            let regions = BTreeSet::from_iter(own.flat_map(|it| it.1).map(Region::as_str));
            (!regions.is_empty()).then(|| (entry, ids.collect(), Vec::from_iter(regions)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_gets_secrets_only_if_it_responds_and_no_region_lists_a_stolen_member() {
        let [own, peer] = ["us-east-1", "eu-west-1"].map(|it| it.parse::<Region>().unwrap());
        for (responder, robbed, expected) in [
            (&own, &peer, true),
            (&own, &own, false),
            (&peer, &peer, false),
        ] {
            let exposures = Exposures {
                responders: [responder.clone()].into(),
                found: [("node-key".into(), [robbed.clone()].into())].into(),
                ..Exposures::default()
            };
            assert_eq!(exposures.check_may_get_secrets(&own).is_ok(), expected);
        }
    }

    #[test]
    fn credentials_are_replaced_only_if_every_node_says_so() {
        for (name, unchecked, expected) in [
            ("sessions", None, true),
            ("sessions", Some("eu-west-1"), false),
            ("credential:AKIA1", None, false),
            ("access-key:AKIA2", None, false),
        ] {
            let exposures = Exposures {
                found: [(name.to_owned(), BTreeSet::new())].into(),
                unchecked: unchecked.into_iter().map(str::to_owned).collect(),
                ..Exposures::default()
            };
            assert_eq!(exposures.are_credentials_replaced(), expected, "{name}");
        }
    }
}
