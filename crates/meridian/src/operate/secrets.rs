//! `meridian secrets`, and the same list at the end of `kit replace` and `region rekey`.

mod orders;

use clap::Args;
use kms_admin::{
    access::Access,
    admin_messages::{ExposuresRequest, NodeStatus},
};
use kms_failover::risk::secrets::{INVENTORY, SecretEntry, SecretKind, StolenFile, is_named};
use kms_os::{say, say_err, table::escape_text, verdict::Checks};
use kms_procedures::serving;
use kms_state::{Level, RegionRole};
use kms_types::Region;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use self::orders::Responders;
use super::{root_key::leader_status, target::Target};
use crate::failure::Failure;

pub(crate) const EXAMPLES: &str = "Examples:
  meridian secrets
  meridian secrets --acknowledge old-data --acknowledge thief-changes

`kit replace --stolen` and `region rekey --stolen` report a theft. This command then fails until
each secret is replaced or acknowledged.";

#[derive(Debug, Args)]
pub(crate) struct SecretsArgs {
    /// End the alarm about a kind of secret, or one id, that you have dealt with or accept. May be
    /// repeated.
    #[arg(long, value_name = "NAME")]
    acknowledge: Vec<String>,
    /// Report the theft of the recovery kit. All present secrets that it exposes count as stolen.
    #[arg(long, conflicts_with_all = ["acknowledge", "stolen_node"])]
    stolen_kit: bool,
    /// Like --stolen-kit, for a node of this Region.
    #[arg(long, value_name = "REGION", conflicts_with = "acknowledge")]
    stolen_node: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Exposed secrets that are not known to be replaced.
#[derive(Default)]
pub(crate) struct Exposures {
    /// The Regions that report each, by its name.
    found: BTreeMap<String, BTreeSet<Region>>,
    unchecked: BTreeSet<String>,
    /// For each data Region that responded, the names that it has recorded below feature level 8.
    notices: BTreeMap<Region, BTreeSet<String>>,
    /// Whether nobody has reported a theft.
    is_assumed: bool,
}

/// A stolen kit, or a stolen node of a Region.
#[derive(Clone, Copy)]
pub(crate) enum Theft<'a> {
    Kit,
    Node(&'a Region),
    Witness(&'a Region),
}

pub(crate) async fn run(args: SecretsArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let mut exposures = match (&args.stolen_node, args.stolen_kit) {
        (Some(region), _) => {
            let responders = Responders::find(&access).await;
            let theft = Theft::find(&access, &responders, region).await?;
            theft.record(&access, responders, &[]).await
        }
        (None, true) => {
            let responders = Responders::find(&access).await;
            Theft::Kit.record(&access, responders, &[]).await
        }
        (None, false) => Exposures::recorded(&access).await,
    };
    let is_known = |pattern: &&String| {
        SecretEntry::parse(pattern).is_some_and(|it| it.1.is_empty())
            || exposures.found.keys().any(|it| is_named(pattern, it))
    };
    if let Some(unknown) = args.acknowledge.iter().find(|it| !is_known(it)) {
        return Err(Failure::Description(format!(
            "no exposed secret is named `{}`; `meridian secrets` lists them",
            escape_text(unknown)
        )));
    }
    if !args.acknowledge.is_empty() {
        let mut responders = Responders::find(&access).await;
        let delivery = responders.acknowledge(&args.acknowledge).await;
        // A Region of any level may also have notices.
        let request = ExposuresRequest {
            acknowledge: args.acknowledge.clone(),
            ..ExposuresRequest::default()
        };
        exposures = Exposures::query(&access, |_| request.clone()).await;
        exposures.unchecked.extend(delivery.failures);
    }
    say::answer(args.json, &exposures.as_json(), || exposures.print());
    let checks = Checks::default()
        .fail_if(
            args.acknowledge.is_empty() && !exposures.is_empty(),
            "stolen secrets still work",
        )
        .skip_if(
            !exposures.unchecked.is_empty(),
            "not everything could be checked",
        );
    Ok(checks.conclude()?)
}

impl<'a> Theft<'a> {
    pub(crate) fn of_node(region: &'a Region, status: &NodeStatus) -> Self {
        match status.root_keys.is_empty() {
            true => Self::Witness(region),
            false => Self::Node(region),
        }
    }

    /// Like [`Self::of_node`], for a Region that may be down or removed.
    async fn find(
        access: &Access,
        responders: &Responders,
        region: &'a Region,
    ) -> Result<Self, Failure> {
        Ok(match responders.voter(region).map(|voter| voter.role) {
            Some(RegionRole::Data) => Self::Node(region),
            Some(RegionRole::Witness) => Self::Witness(region),
            None => {
                let status = leader_status(access, Some(region)).await;
                let status = status.inspect_err(|_| {
                    say_err!(
                        "WARNING: the theft is not recorded, because no Region that responds knows \
                        `{region}`. If all are lost, report it after the recovery."
                    );
                })?;
                Self::of_node(region, &status)
            }
        })
    }

    /// Reports a stolen node of a Region that has no leader.
    pub(crate) async fn report_node(access: &Access, region: &'a Region) -> Result<(), Failure> {
        let responders = Responders::find(access).await;
        let theft = Self::find(access, &responders, region).await?;
        theft.record(access, responders, &[]).await;
        Ok(())
    }

    /// Raises the alarm, except for the `replaced` kinds, whose present secrets are already the new
    /// ones. A failure must not hold up the replacement of the stolen keys.
    pub(crate) async fn report(self, access: &Access, replaced: &[SecretKind]) {
        let responders = Responders::find(access).await;
        self.record(access, responders, replaced).await;
    }

    async fn record(
        self,
        access: &Access,
        mut responders: Responders,
        replaced: &[SecretKind],
    ) -> Exposures {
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
        if accepted.is_empty() {
            for why in &reported.unchecked {
                say_err!(
                    "WARNING: the theft may raise no alarm in {}. `meridian secrets --help` says \
                    how to report it later.",
                    escape_text(why)
                );
            }
        } else if !reported.unchecked.is_empty() {
            say_err!(
                "The theft is recorded in {accepted}. Other Regions learn of it once they respond \
                and have feature level 8."
            );
        }
        reported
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
        };
        let exposed = file.exposes().filter(|it| match self {
            // Without a record, this follows a replacement, which has retired the authority.
            Self::Kit => record || it.kind != SecretKind::Authority,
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
    pub(crate) async fn recorded(access: &Access) -> Self {
        Self::query(access, |_| ExposuresRequest::default()).await
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    pub(crate) fn lists(&self, kind: SecretKind, region: &Region) -> bool {
        let mut found = self.found.iter();
        found
            .any(|(name, regions)| SecretEntry::is_among(name, &[kind]) && regions.contains(region))
    }

    /// Keeps a theft open whose record would end with the Region that is about to be removed.
    pub(crate) async fn keep_theft_of(access: &Access, leaving: &Region) {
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
                    true => say_err!(
                        "warning: {leaving} had a theft from below feature level 8, which was \
                         reported again. Run `meridian secrets`, and acknowledge what you have \
                         replaced."
                    ),
                    false => say_err!("WARNING: {leaving} has an open theft, and {advice}."),
                }
            }
            None if others.values().any(|names| !names.is_empty()) => say_err!(
                "warning: not checked whether the open theft is that of {leaving}. If so, {advice}."
            ),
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
    fn by_kind(&self) -> impl Iterator<Item = (&SecretEntry, Vec<&str>, Vec<&str>)> {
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

    pub(crate) fn as_json(&self) -> Value {
        let exposed = self.by_kind().map(|(entry, ids, regions)| {
            json!({
                    "kind": entry.name,
                    "ids": ids,
                    "regions": regions,
                    "replacement": entry.replacement,
                    "needs_acknowledgement": entry.needs_acknowledgement(),
            })
        });
        json!({ "exposed": Vec::from_iter(exposed), "unchecked": self.unchecked })
    }

    pub(crate) fn print(&self) {
        match (self.is_empty(), self.is_assumed) {
            (false, true) => say!("If it was stolen, these still work, and raise no alarm:"),
            (false, false) => say!("These stolen secrets still work. Replace them in this order:"),
            (true, _) if self.unchecked.is_empty() => say!("No reported theft is open."),
            (true, _) => {}
        }
        for (entry, ids, regions) in self.by_kind() {
            say!(
                "\n{} ({})\n  Risk: {}.",
                entry.name,
                regions.join(", "),
                entry.allows
            );
            ids.iter().for_each(|it| say!("    {}", escape_text(it)));
            say!("  {}", entry.replacement);
            if entry.needs_acknowledgement() && !self.is_assumed {
                say!(
                    "  Then run `meridian secrets --acknowledge {}`.",
                    entry.name
                );
            }
        }
        for why in &self.unchecked {
            say!("Could not check {}.", escape_text(why));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
