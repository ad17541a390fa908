//! One verified call from a linearizable view to its answer: prepare, propose, wait, respond.
//!
//! Deliberately absent: HTTP, signatures and the audit record; `kms-node` adds those.

use kms_ops::{
    AuditFacts, Call, Decision, Elsewhere, Env, Error, KeyRing, Pending, RespondError, Response,
    Settings, Wait, Weight,
    iam::{self, IamCall, IamDecision, IamError},
    key_stores::KeyStoreError,
};
use kms_state::{Outcome, Proposal, Refusal, State};
use kms_transport::{KeyQuery, async_trait};
use kms_types::{Epoch, KeyArn, KeyId};
use std::{error::Error as StdError, sync::Arc, time::Duration};
use tokio::time::Instant;

use crate::{
    change_queue::{ChangeKind, ChangeQueues, Ticket, WaitError},
    entropy::OsEntropy,
    group::{
        Committed, Group, ProposeError,
        key_turns::{Contended, RegionalChange},
    },
    heavy::{GivenUp, HeavyPool},
    keyring::RegionKeyRing,
    request_trace::RequestTrace,
};

/// How often a call is authorized again because the key changed between its view and its entry
/// (invariant B2). In a queue, a deadline limits that instead.
const ATTEMPTS: usize = 16;
/// How long a shared change waits for a majority of Regions before the caller is told that the
/// outcome is unknown.
const REGIONS_DEADLINE: Duration = Duration::from_secs(8);

/// What a caller hears from a node that takes no part in its Region; why is in the node's log and
/// status.
pub const NOT_ADMITTED: &str =
    "This node is not admitted to its Region. Send the request to another node.";

/// Attaches a request's audit record to the change that the request proposes. `T` is what the
/// decision adds to the record.
pub trait ChangeRecorder<T>: Send {
    /// Returns the proposal to make, with the record in it if the feature level allows that.
    fn before_proposal(
        &mut self,
        proposal: Proposal,
        details: &T,
    ) -> Result<Proposal, Box<dyn StdError>>;

    /// Notes the result of the proposal.
    fn after_proposal(&mut self, result: Result<&Outcome, &ProposeError>);

    /// Notes that the request is decided again, so that the earlier attempt no longer counts.
    fn before_retry(&mut self);
}

/// Limits the number of threads that wait for each custom key store.
#[async_trait]
pub trait KeyStoreGate: Send + Sync {
    /// Waits for the right to block a thread on `store`, which is served by `backend`.
    async fn permit(
        self: Arc<Self>,
        store: &str,
        backend: &str,
    ) -> Result<Box<dyn KeyStorePermit>, Error>;
}

/// The right to block one thread on a custom key store.
pub trait KeyStorePermit: Send {
    /// Returns a key ring for `call` whose methods may block.
    fn key_ring<'a>(self: Box<Self>, call: &'a Call) -> Box<dyn KeyRing + 'a>;
}

/// Decides requests.
pub struct Decider {
    /// The Region's Raft group.
    pub group: Group,
    /// Opens wrapped key material.
    pub keyring: Arc<RegionKeyRing>,
    /// What the configuration allows.
    pub settings: Arc<Settings>,
    /// Apart from the heavy ones, so that a signature does not wait for a new RSA key.
    medium: HeavyPool,
    heavy: HeavyPool,
    queues: ChangeQueues,
    /// None in a simulation.
    key_stores: Option<Arc<dyn KeyStoreGate>>,
}

impl Decider {
    /// Creates a decider without custom key stores.
    pub fn new(group: Group, keyring: Arc<RegionKeyRing>, settings: Arc<Settings>) -> Self {
        Self {
            queues: ChangeQueues::new(group.watch_applied()),
            group,
            keyring,
            settings,
            medium: HeavyPool::for_short_work(),
            heavy: HeavyPool::new(),
            key_stores: None,
        }
    }

    /// The same with a way to custom key stores.
    pub fn with_key_stores(self, stores: Arc<dyn KeyStoreGate>) -> Self {
        Self {
            key_stores: Some(stores),
            ..self
        }
    }

    /// Decides one call, at first in the view that its signature was verified in. `facts` is filled
    /// as far as the decision gets, for the audit record. A simulation has no `audit`.
    pub async fn decide(
        &self,
        call: &Call,
        admitted: State,
        facts: &mut AuditFacts,
        trace: &mut RequestTrace,
        audit: Option<&mut (dyn ChangeRecorder<AuditFacts> + '_)>,
    ) -> Result<Response, Error> {
        match self.evaluate(call, admitted, facts).await {
            Ok(Decision::Answer(response)) => Ok(response),
            Err(error) if !matches!(error, Error::DependencyTimeout { .. }) => Err(error),
            // Boxed: most calls change nothing, and would carry room for it.
            first => Box::pin(self.change(call, first, facts, trace, audit)).await,
        }
    }

    /// Carries out a decision, and decides again after each wait or conflict.
    async fn change(
        &self,
        call: &Call,
        mut decision: Result<Decision, Error>,
        facts: &mut AuditFacts,
        trace: &mut RequestTrace,
        mut audit: Option<&mut (dyn ChangeRecorder<AuditFacts> + '_)>,
    ) -> Result<Response, Error> {
        let shared = shared_key(&decision);
        let gave_up = |error| match (error, &shared) {
            (WaitError::Stalled, Some(arn)) => Error::DependencyTimeout {
                arn: arn.clone(),
                version: None,
            },
            _ => Error::TooManyChanges,
        };
        let join = |key, kind| self.queues.join(Contended::Key(key), kind).map_err(gave_up);
        let ticket = shared.as_ref().map(|arn| join(arn.key, ChangeKind::Shared));
        // A new call must not overtake those that wait, and make each of them stale in its turn.
        let ticket = ticket.or_else(|| Some(join(conflicting_key(&decision)?, ChangeKind::Local)));
        let mut ticket = ticket.transpose()?;
        let mut view = None;
        let mut refusals = 0;
        while refusals < ATTEMPTS {
            match (decision, &mut ticket) {
                (Ok(Decision::Answer(response)), _) => return Ok(response),
                (Ok(Decision::Propose(_)), Some(ticket)) if !ticket.has_turn() => {}
                (Ok(Decision::Propose(pending)), _) => {
                    let change = self.carry_out(*pending, facts, trace, audit.as_deref_mut());
                    let refusal = match change.await {
                        Ok(response) => return Ok(response),
                        Err(RespondError::Failed(error)) => return Err(error),
                        Err(RespondError::Retry(refusal)) => refusal,
                    };
                    tracing::debug!(%refusal, "re-evaluating the request");
                    if let Some(audit) = &mut audit {
                        audit.before_retry();
                    }
                    match refusal {
                        Refusal::Stale(_) | Refusal::Outstanding(_) if ticket.is_some() => {}
                        Refusal::Stale(key) => {
                            ticket = Some(join(key, ChangeKind::Local)?);
                        }
                        _ => refusals += 1,
                    }
                }
                (Err(Error::DependencyTimeout { version: None, .. }), Some(ticket)) => {
                    if let Some(view) = &view {
                        ticket.wait_beyond(view).await.map_err(gave_up)?;
                    }
                }
                (Err(error), _) => return Err(error),
            }
            if let Some(ticket) = &mut ticket {
                ticket.wait_for_turn().await.map_err(gave_up)?;
            }
            let latest = self
                .view()
                .await
                .inspect_err(|_| ticket.iter().for_each(Ticket::dissolve_queue))?;
            let view = view.insert(latest).clone();
            decision = self.evaluate(call, view, facts).await;
        }
        Err(Error::Internal(
            "the key kept changing while the request was evaluated; retry",
        ))
    }

    async fn evaluate(
        &self,
        call: &Call,
        view: State,
        facts: &mut AuditFacts,
    ) -> Result<Decision, Error> {
        // The audit record is of the attempt that counted.
        *facts = AuditFacts::default();
        let decision = match call.request.weight() {
            Weight::Light => prepare(call, &view, &*self.keyring, &self.settings, facts),
            weight => Box::pin(self.prepare_aside(weight, call, facts)).await,
        };
        match decision {
            Err(Error::KeyStore(KeyStoreError::WouldBlock { store, backend })) => {
                Box::pin(self.prepare_waiting(call, (&store, &backend), facts)).await
            }
            decision => decision,
        }
    }

    /// Decides one call of IAM or STS. If it made a change, also returns the home's epoch, for
    /// [`Group::confirm_identity_change`].
    pub async fn decide_iam(
        &self,
        call: &IamCall,
        admitted: State,
        audit: &mut (dyn ChangeRecorder<iam::Answer> + '_),
    ) -> Result<(iam::Answer, Option<Epoch>), IamError> {
        let mut view = admitted;
        let mut ticket = None;
        // The ticket's deadline ends the loop. The leader gives the loser of a race a turn.
        loop {
            let pending = match self.prepare_iam(call, &view)? {
                IamDecision::Answer(answer) => return Ok((answer, None)),
                IamDecision::Propose(pending) => pending,
            };
            let ticket = match &mut ticket {
                Some(ticket) => ticket,
                None => {
                    let target = Contended::Identities(call.caller.account());
                    let joined = self.queues.join(target, ChangeKind::Local);
                    ticket.insert(joined.map_err(|_| IamError::Throttled)?)
                }
            };
            if ticket.has_turn() {
                let proposal = pending.proposal.clone();
                let committed = self.commit(proposal, pending.answer(), Some(audit)).await;
                let outcome = committed.map_err(IamError::Internal)?.outcome;
                if let Some(answer) = pending.respond(&outcome)? {
                    let epoch = view.identity_record().map(|it| it.version.epoch.clone());
                    return Ok((answer, epoch));
                }
                tracing::debug!("re-evaluating the request");
            }
            let turn = ticket.wait_for_turn().await;
            turn.map_err(|_| IamError::Throttled)?;
            view = self.view().await.inspect_err(|_| ticket.dissolve_queue())?;
        }
    }

    fn prepare_iam(&self, call: &IamCall, view: &State) -> Result<IamDecision, IamError> {
        let mut entropy = OsEntropy;
        iam::prepare(
            call,
            view,
            &mut Env {
                entropy: &mut entropy,
                keyring: &*self.keyring,
                settings: &self.settings,
            },
        )
    }

    /// A linearizable view of the Region (invariant B1).
    pub async fn view(&self) -> Result<State, Error> {
        let view = self.group.leased_view().await.map_err(|error| {
            tracing::warn!(%error, "linearizable read failed");
            Error::Internal("the Region has no leader with a quorum; retry")
        })?;
        let state = self.group.with_stop_lease(view.state);
        // What is decided in this view may need a domain key that came with it.
        self.keyring.follow(&state);
        Ok(state)
    }

    /// No older than the view that a running call was admitted in (B1), without asking a quorum.
    fn applied_view(&self) -> State {
        let view = self
            .group
            .with_stop_lease(self.group.applied().state.clone());
        self.keyring.follow(&view);
        view
    }

    /// Decides in a pool, on a view that is taken once it has a place there: waiting does not age
    /// it.
    async fn prepare_aside(
        &self,
        weight: Weight,
        call: &Call,
        facts: &mut AuditFacts,
    ) -> Result<Decision, Error> {
        let given_up = |GivenUp| Error::Internal("the computation was aborted; retry");
        let (place, view) = match weight {
            Weight::Heavy => (
                self.heavy.place().await.map_err(given_up)?,
                self.view().await?,
            ),
            // Without a lease, a linearizable view would hold the place for a round trip.
            _ => (
                self.medium.place().await.map_err(given_up)?,
                self.applied_view(),
            ),
        };
        let call = call.clone();
        let keyring = self.keyring.clone();
        let settings = self.settings.clone();
        let work = move || {
            let mut facts = AuditFacts::default();
            let decision = prepare(&call, &view, &*keyring, &settings, &mut facts);
            (decision, facts)
        };
        let (decision, seen) = place.run(work).await.map_err(given_up)?;
        *facts = seen;
        decision
    }

    /// Decides again, on a thread that may wait for a custom key store.
    async fn prepare_waiting(
        &self,
        call: &Call,
        (store, backend): (&str, &str),
        facts: &mut AuditFacts,
    ) -> Result<Decision, Error> {
        let given_up = Error::Internal("this node cannot reach the custom key store");
        let stores = self.key_stores.clone().ok_or(given_up.clone())?;
        let permit = stores.permit(store, backend).await?;
        let view = self.applied_view();
        let call = call.clone();
        let settings = self.settings.clone();
        let work = move || {
            let keyring = permit.key_ring(&call);
            let mut facts = AuditFacts::default();
            (
                prepare(&call, &view, &*keyring, &settings, &mut facts),
                facts,
            )
        };
        let (decision, seen) = tokio::task::spawn_blocking(work)
            .await
            .map_err(|_| given_up)?;
        *facts = seen;
        decision
    }

    /// Only that Region knows its key policy, so without its response the change is not made.
    async fn ask_elsewhere(&self, copy: Option<&Elsewhere>) -> Result<(), Error> {
        let Some(copy) = copy else { return Ok(()) };
        let query = KeyQuery {
            region: copy.arn.region.clone(),
            key: copy.arn.key,
            caller: Some(copy.caller.clone().into()),
        };
        let Some(report) = self.group.query_key(&query).await else {
            return Err(Error::DependencyTimeout {
                arn: copy.arn.clone(),
                version: None,
            });
        };
        copy.check_permission(report.denial)?;
        copy.check(report.state)
    }

    /// Commits a caller's change together with its audit record. An error is the reason for an
    /// internal failure.
    async fn commit<T: Sync>(
        &self,
        mut proposal: Proposal,
        details: &T,
        mut audit: Option<&mut (dyn ChangeRecorder<T> + '_)>,
    ) -> Result<Committed, &'static str> {
        if let Some(audit) = &mut audit {
            proposal = audit.before_proposal(proposal, details).map_err(|error| {
                tracing::error!(%error, "cannot propose a change");
                "the audit record of the change cannot be encoded"
            })?;
        }
        let committed = self.group.commit(proposal).await;
        if let Some(audit) = audit {
            audit.after_proposal(committed.as_ref().map(|committed| &committed.outcome));
        }
        committed.map_err(|error| {
            // Not decided again: if this one is committed after all, the change would be made twice
            // (B4).
            tracing::warn!(%error, "the outcome of a proposal is unknown");
            "the outcome of the change is unknown; check whether it took effect before you retry"
        })
    }

    async fn carry_out(
        &self,
        pending: Pending,
        facts: &AuditFacts,
        trace: &mut RequestTrace,
        audit: Option<&mut (dyn ChangeRecorder<AuditFacts> + '_)>,
    ) -> Result<Response, RespondError> {
        let elsewhere = self.ask_elsewhere(pending.elsewhere.as_ref()).await;
        elsewhere.map_err(RespondError::Failed)?;
        let proposed = Instant::now();
        let committed = self.commit(pending.proposal.clone(), facts, audit).await;
        let committed = committed.map_err(Error::Internal)?;
        trace.committed(proposed, committed.index);
        if matches!(committed.outcome, Outcome::RecordProposed { .. }) {
            let wait = pending.wait.clone();
            // Given up silently: `respond` then tells the caller that the outcome is unknown.
            let _ = self
                .group
                .wait_until(|state| wait.is_over(state), REGIONS_DEADLINE)
                .await;
        }
        // Another view than the one it was decided in: the answer shows what the change has made.
        let after = self.group.view_from(committed.index).await;
        let after = after.map_err(|error| {
            tracing::warn!(%error, "cannot read back a committed change");
            Error::Internal(
                "the change is committed, but this node has not applied it yet; check its result \
                 before you retry",
            )
        })?;
        pending.respond(&after.state, committed.outcome)
    }
}

/// Returns the key if the call changes its shared properties.
fn shared_key(decision: &Result<Decision, Error>) -> Option<KeyArn> {
    match decision {
        Err(Error::DependencyTimeout { arn, .. }) => Some(arn.clone()),
        Ok(Decision::Propose(pending)) => match &pending.wait {
            Wait::Committed { arn, .. } => Some(arn.clone()),
            Wait::Applied => None,
        },
        _ => None,
    }
}

/// Returns the key if the call changes only this Region's copy, and makes other changes stale.
fn conflicting_key(decision: &Result<Decision, Error>) -> Option<KeyId> {
    let Ok(Decision::Propose(pending)) = decision else {
        return None;
    };
    let change = RegionalChange::of(&pending.proposal)?;
    match change.target {
        Contended::Key(key) if change.is_conflicting => Some(key),
        _ => None,
    }
}

fn prepare(
    call: &Call,
    view: &State,
    keyring: &dyn KeyRing,
    settings: &Settings,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    kms_ops::prepare(
        call,
        view,
        &mut Env {
            entropy: &mut OsEntropy,
            keyring,
            settings,
        },
        facts,
    )
}
