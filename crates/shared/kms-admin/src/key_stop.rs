//! Stops, resumes and bounds a key in every Region (rules 15 and 16).
//!
//! Orders are signed here and sent to all Regions at once. One Region is enough to pass them on.

mod alias;
mod region;
mod report;

pub use kms_state::{KeyAccess, RestrictionStage};
pub use region::RegionContact;
pub use report::{Confirmation, StopReport};

use futures::{StreamExt, stream::FuturesUnordered};
use kms_os::system::{OsEntropy, now};
use kms_region::{
    Order, OrderedAction,
    stop::{StopStatus, stop_deadline_ms},
};
use kms_state::{Restriction, RestrictionKind, Sound};
use kms_types::{Entropy, KeyId, KeyRef, Region, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

use crate::{AdminError, admin_messages as pb, operator::Operator, order::OrderSigner};
use region::{Condition, NodeResponse};

/// The shortest bound. The lease must outlast a few round trips between Regions.
pub const MIN_BOUND: Duration = Duration::from_secs(2);

/// The longest bound.
pub const MAX_BOUND: Duration = Duration::from_secs(24 * 3_600);

/// How long to wait for the other Regions once one has resolved an alias.
const ALIAS_GRACE: Duration = Duration::from_secs(2);

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum KeyStopError {
    /// The argument does not name a key.
    #[error("{0:?} is not a key id, key ARN, `alias/...` or alias ARN")]
    InvalidName(String),
    /// No Region could resolve the name.
    #[error("cannot find the key, so nothing was changed: {}", list(.0))]
    Unresolved(Vec<String>),
    /// Every Region responded, and none has the alias.
    #[error("cannot find the key, so nothing was changed: no Region has `{}`", .0.escape_debug())]
    UnknownAlias(String),
    /// Every Region responded, and none has the key.
    #[error("no Region has key `{0}`, so nothing was changed")]
    NotFound(KeyId),
    /// Aliases are regional.
    #[error("the alias points to different keys in different Regions ({}): name one by its id", list(.0))]
    Ambiguous(Vec<KeyId>),
    /// Some Regions have the alias for another key, or in several accounts.
    #[error("the alias is ambiguous or unchecked, so nothing was changed ({}): use the key's id", list(.0))]
    AmbiguousIn(Vec<String>),
    /// The operator's key supports none of the signature schemes.
    #[error("the key of the operator's certificate cannot sign")]
    CannotSign,
    /// The bound is out of range.
    #[error("a bound must be between 2s and 24h")]
    InvalidBound,
    /// A bound cannot be set, because some Regions are unavailable.
    #[error("setting a bound needs every Region, so nothing was changed: {}", list(.0))]
    NeedsAllRegions(Vec<String>),
    /// The Regions reported different directories.
    #[error(
        "the set of Regions is changing, so the bound is not guaranteed yet: repeat the command"
    )]
    DirectoryChanging,
    /// The command is not known to have taken effect everywhere.
    #[error("not confirmed in {}. {advice}", list(regions))]
    Unconfirmed {
        /// The Regions without a confirmation.
        regions: Vec<Region>,
        /// What happens next, or what to do.
        advice: &'static str,
    },
}

/// An operator's commands for one key.
#[derive(Debug)]
pub struct KeyControl {
    operator: Operator,
    /// The status from the Region that resolved the key.
    resolved: StopStatus,
    /// The name of the key, if it is an alias.
    alias: Option<String>,
    regions: BTreeMap<Region, Vec<String>>,
    timeout: Duration,
}

impl KeyControl {
    /// Resolves a key id, ARN or alias. `timeout` applies to each round of requests.
    pub async fn find(
        operator: &Operator,
        contacts: &[RegionContact],
        name: &str,
        timeout: Duration,
    ) -> Result<Self, KeyStopError> {
        let response = resolve(operator, contacts, name, timeout).await?;
        let mut regions = voters_of(&response);
        for RegionContact { region, nodes } in contacts {
            let region = region.as_ref().unwrap_or(&response.status.region);
            // Both are tried: links between Regions may be private, and the operator's list old.
            let known = regions.entry(region.clone()).or_default();
            // An empty list says that the operator does not reach the Region.
            known.retain(|node| !nodes.is_empty() && !nodes.contains(node));
            known.extend(nodes.iter().cloned());
        }
        let control = Self {
            operator: operator.clone(),
            resolved: response.status,
            alias: name.contains("alias/").then(|| name.to_owned()),
            regions,
            timeout,
        };
        if !control.resolved.has_key && control.status().await.is_key_unknown() {
            return Err(KeyStopError::NotFound(control.resolved.key));
        }
        Ok(control)
    }

    /// Reads the key's restrictions in every Region.
    pub async fn status(&self) -> StopReport {
        self.deliver(&[], &|_| Ok(())).await
    }

    /// Only a stop is too urgent to wait until every Region has resolved the alias.
    async fn unambiguous_status(&self) -> Result<StopReport, KeyStopError> {
        let report = self.status().await;
        match report.is_ambiguous || report.is_alias_unchecked {
            true => Err(KeyStopError::AmbiguousIn(report.failures())),
            false => Ok(report),
        }
    }

    /// Stops the key.
    pub async fn stop(&self) -> Result<StopReport, KeyStopError> {
        // Always a new stop: an existing one may already be lifted in an unreachable Region.
        let stop = self.new_restriction(RestrictionKind::Stop);
        let orders = self.sign([stop], RestrictionStage::Imposed)?;
        let is_stopped = |status: &StopStatus| {
            require(
                status.restrictions.contains_key(&stop),
                "another operator has resumed the key",
            )
        };
        let mut report = self.deliver(&orders, &is_stopped).await;
        let received =
            |confirmed: &Confirmation| (confirmed.at.as_millis(), confirmed.status.clone());
        let reports: Vec<_> = report.confirmations().map(received).collect();
        report.deadline = stop_deadline_ms(&Sound, &stop, &reports).map(Timestamp::from_millis);
        let is_earlier = |other: &Restriction| other.is_stop() && *other != stop;
        let is_first = reports
            .iter()
            .any(|(_, status)| !status.restrictions.keys().any(is_earlier));
        Ok(report.with_change(is_first))
    }

    /// Lifts every stop that a reachable Region knows.
    pub async fn resume(&self) -> Result<StopReport, KeyStopError> {
        let stops = self
            .unambiguous_status()
            .await?
            .restrictions(Restriction::is_stop);
        let orders = self.sign(stops, RestrictionStage::Lifted)?;
        let is_resumed = |status: &StopStatus| {
            require(
                status.access != KeyAccess::Stopped,
                "another stop has arrived meanwhile",
            )
        };
        Ok(self
            .deliver(&orders, &is_resumed)
            .await
            .with_change(!orders.is_empty()))
    }

    /// Replaces the key's bound, or removes it.
    pub async fn set_bound(&self, bound: Option<Duration>) -> Result<StopReport, KeyStopError> {
        let bound = bound.map(checked_bound_ms).transpose()?;
        let before = self.unambiguous_status().await?;
        let mut orders = Vec::new();
        if let Some(bound_ms) = bound {
            let failures = before.failures();
            if !failures.is_empty() {
                return Err(KeyStopError::NeedsAllRegions(failures));
            }
            let bound = self.new_restriction(RestrictionKind::Bound { bound_ms });
            let imposed = self.impose_bound(bound).await?;
            if !imposed.unconfirmed().is_empty() {
                return Ok(imposed);
            }
            // A Region that is being added might get the bound neither from here nor in its survey.
            if imposed
                .confirmations()
                .any(|c| c.status.generation != self.resolved.generation)
            {
                return Err(KeyStopError::DirectoryChanging);
            }
            orders = self.sign([bound], RestrictionStage::Confirmed)?;
        }
        let earlier = before.restrictions(|restriction| !restriction.is_stop());
        orders.extend(self.sign(earlier, RestrictionStage::Lifted)?);
        let is_replaced = |status: &StopStatus| {
            let bounds = status.restrictions.keys().filter_map(Restriction::bound_ms);
            require(bounds.eq(bound), "it still enforces a different bound")
        };
        Ok(self.deliver(&orders, &is_replaced).await)
    }

    async fn impose_bound(&self, bound: Restriction) -> Result<StopReport, KeyStopError> {
        let orders = self.sign([bound], RestrictionStage::Imposed)?;
        let has_lease = |status: &StopStatus| {
            let lacks_lease = status.has_key && status.access == KeyAccess::LeaseExpired;
            require(
                !lacks_lease,
                "it cannot get a lease from a majority of Regions, so it rejects requests for the \
                 key",
            )
        };
        Ok(self.deliver(&orders, &has_lease).await)
    }

    fn new_restriction(&self, kind: RestrictionKind) -> Restriction {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        Restriction {
            key: self.resolved.key,
            number: self.resolved.last_number.saturating_add(1),
            nonce: u64::from_le_bytes(entropy.array()),
            kind,
        }
    }

    fn sign(
        &self,
        restrictions: impl IntoIterator<Item = Restriction>,
        stage: RestrictionStage,
    ) -> Result<Vec<pb::Order>, KeyStopError> {
        let signer = OrderSigner::new(self.operator.identity());
        let sign = |restriction| {
            let order = Order {
                deployment: self.resolved.deployment,
                region: self.resolved.region.clone(),
                generation: self.resolved.generation,
                issued_at: now(),
                action: OrderedAction::Restrict { restriction, stage },
            };
            signer
                .sign(&order)
                .map(Into::into)
                .ok_or(KeyStopError::CannotSign)
        };
        restrictions.into_iter().map(sign).collect()
    }

    /// Sends orders to every known Region, and to any further Region that a response names.
    async fn deliver(&self, orders: &[pb::Order], is_done: &Condition<'_>) -> StopReport {
        let key = self.resolved.key;
        let deadline = Instant::now() + self.timeout;
        let deliver = |(region, nodes): (Region, Vec<String>)| async move {
            let contact = RegionContact {
                region: Some(region.clone()),
                nodes,
            };
            let name = key.to_string();
            (
                region,
                contact
                    .deliver(&self.operator, &name, orders, is_done, deadline)
                    .await,
            )
        };
        let mut deliveries: FuturesUnordered<_> =
            self.regions.clone().into_iter().map(deliver).collect();
        let mut voters = self.resolved.voters.clone();
        let mut regions = BTreeMap::new();
        while let Some((region, result)) = deliveries.next().await {
            for (voter, nodes) in result.iter().flat_map(voters_of) {
                if voters.insert(voter.clone()) && !self.regions.contains_key(&voter) {
                    deliveries.push(deliver((voter, nodes)));
                }
            }
            // Rounded up, so that the time is never earlier than the confirmation.
            let at = now().plus_millis(1);
            regions.insert(
                region,
                result.map(|NodeResponse { client, status, .. }| Confirmation {
                    at,
                    status,
                    client,
                }),
            );
        }
        // The operator's files may still list a Region that was removed.
        regions.retain(|region, _| voters.contains(region));
        let mut report = StopReport {
            key,
            regions,
            deadline: None,
            has_changed: None,
            is_ambiguous: false,
            is_alias_unchecked: false,
        };
        if let Some(alias) = &self.alias {
            alias::check(&mut report, alias, self.timeout).await;
        }
        report
    }
}

/// Converts a bound to milliseconds, if it is within [`MIN_BOUND`] and [`MAX_BOUND`].
pub fn checked_bound_ms(bound: Duration) -> Result<u64, KeyStopError> {
    let bound_ms = kms_os::span::whole_ms(bound);
    bound_ms
        .filter(|_| (MIN_BOUND..=MAX_BOUND).contains(&bound))
        .ok_or(KeyStopError::InvalidBound)
}

/// Returns the response of one Region that can resolve the name, without waiting for silent ones.
async fn resolve(
    operator: &Operator,
    contacts: &[RegionContact],
    name: &str,
    timeout: Duration,
) -> Result<NodeResponse, KeyStopError> {
    let id = match name.parse() {
        Ok(KeyRef::Id(id)) => Some(id),
        Ok(KeyRef::Arn(arn)) => Some(arn.key),
        Ok(KeyRef::Alias(_) | KeyRef::AliasArn(_)) => None,
        Err(_) => return Err(KeyStopError::InvalidName(name.to_owned())),
    };
    let deadline = Instant::now() + timeout;
    let mut queries = FuturesUnordered::new();
    for contact in contacts {
        queries.push(async move {
            (
                contact,
                contact
                    .deliver(operator, name, &[], &|_| Ok(()), deadline)
                    .await,
            )
        });
    }
    let mut responses: Vec<NodeResponse> = Vec::new();
    let mut failures = Vec::new();
    let mut without_alias = 0;
    let mut wait_until = deadline + ALIAS_GRACE;
    while let Ok(Some((contact, result))) = timeout_at(wait_until, queries.next()).await {
        match result {
            Ok(response) if id.is_some_and(|id| id != response.status.key) => {
                failures.push(describe_failure(
                    contact,
                    &AdminError::Internal("it reported another key".into()),
                ));
            }
            Ok(response) if id.is_some() && response.status.has_key => return Ok(response),
            Ok(response) => {
                if id.is_none() {
                    wait_until = wait_until.min(Instant::now() + ALIAS_GRACE);
                }
                responses.push(response);
            }
            Err(error) if id.is_none() && alias::means_ambiguous(&error) => {
                return Err(KeyStopError::AmbiguousIn(vec![describe_failure(
                    contact, &error,
                )]));
            }
            Err(error) => {
                let is_absent = matches!(error, AdminError::NoSuchAlias(_));
                // One node, named by its address, does not speak for the other Regions.
                without_alias += usize::from(is_absent && contact.region.is_some());
                failures.push(describe_failure(contact, &error));
            }
        }
    }
    if without_alias > 0 && without_alias == contacts.len() {
        return Err(KeyStopError::UnknownAlias(name.to_owned()));
    }
    let keys: BTreeSet<_> = responses
        .iter()
        .map(|response| response.status.key)
        .collect();
    if keys.len() > 1 {
        return Err(KeyStopError::Ambiguous(keys.into_iter().collect()));
    }
    responses.pop().ok_or(KeyStopError::Unresolved(failures))
}

fn voters_of(response: &NodeResponse) -> BTreeMap<Region, Vec<String>> {
    let with_addresses = |region: &Region| {
        let addresses = response.regions.get(region.as_str()).cloned();
        (region.clone(), addresses.unwrap_or_default().nodes)
    };
    response.status.voters.iter().map(with_addresses).collect()
}

fn describe_failure(contact: &RegionContact, error: &AdminError) -> String {
    match &contact.region {
        Some(region) => format!("{region}: {error}"),
        None => format!("{}: {error}", list(&contact.nodes)),
    }
}

fn require(condition: bool, otherwise: &'static str) -> Result<(), &'static str> {
    condition.then_some(()).ok_or(otherwise)
}

fn list(items: &[impl ToString]) -> String {
    let items: Vec<_> = items.iter().map(ToString::to_string).collect();
    kms_os::table::escape_text(&items.join("; "))
}
