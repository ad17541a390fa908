//! From a decision to a proposal, and from the outcome back to an answer.

use kms_state::{
    Command, ControlRecord, Expectation, ImportMaterial, Key, NewMaterial, Origin, Outcome,
    Proposal, Refusal, State,
};
use kms_types::{AccountId, KeyArn, KeyId, Operation, ProposalId, RecordVersion};

use crate::{
    Decision, Env, Error, Pending, Quota, RespondError, Response, Wait,
    authorization::usable::Usable,
    decision::{DecisionContext, Respond},
};

/// Proposes a change of `key` whose answer is known already.
pub(crate) fn propose<P>(
    context: &DecisionContext<'_>,
    env: &mut Env<'_>,
    key: &Usable<'_, P>,
    command: Command,
    response: impl Into<Response>,
) -> Decision {
    let response = response.into();
    propose_and_look(context, env, key, command, move |_, _| Ok(response))
}

/// As [`propose`], for an answer that shows what the change did.
pub(crate) fn propose_and_look<P>(
    context: &DecisionContext<'_>,
    env: &mut Env<'_>,
    key: &Usable<'_, P>,
    command: Command,
    respond: impl FnOnce(&State, &Outcome) -> Result<Response, Error> + Send + 'static,
) -> Decision {
    let proposal = proposal(context, env, Some(key.expectation()), command);
    once_applied(proposal, |view, outcome| Ok(respond(view, outcome)?))
}

/// Proposes a change that needs no key to begin with: a new key, or one of a custom key store.
pub(crate) fn propose_without_key(
    context: &DecisionContext<'_>,
    env: &mut Env<'_>,
    command: Command,
    respond: impl FnOnce(&State) -> Result<Response, RespondError> + Send + 'static,
) -> Decision {
    // There is no key whose revision could be expected: `apply` checks ids, names and quotas
    // instead.
    let proposal = proposal(context, env, None, command);
    once_applied(proposal, |view, _| respond(view))
}

fn once_applied(
    proposal: Proposal,
    respond: impl FnOnce(&State, &Outcome) -> Result<Response, RespondError> + Send + 'static,
) -> Decision {
    let respond: Respond = Box::new(move |view, outcome| match outcome {
        Outcome::Refused(refusal) => Err(refused(refusal)),
        outcome => respond(view, outcome),
    });
    Decision::Propose(Box::new(Pending {
        proposal,
        wait: Wait::Applied,
        elsewhere: None,
        respond,
    }))
}

/// The next control record of a multi-Region key, with what it leads to.
pub(crate) struct RecordChange {
    pub(crate) record: ControlRecord,
    pub(crate) base: RecordVersion,
    pub(crate) material: Option<NewMaterial>,
    /// True for a later record that contains the change, when another Region became primary
    /// meanwhile.
    pub(crate) contained_in: Box<dyn Fn(&ControlRecord) -> bool + Send>,
}

/// Whether the operation always changes what the Regions of a multi-Region key share.
pub fn is_shared_change(operation: Operation) -> bool {
    matches!(
        operation,
        Operation::DisableKeyRotation
            | Operation::EnableKeyRotation
            | Operation::ReplicateKey
            | Operation::RotateKeyOnDemand
            | Operation::UpdatePrimaryRegion
    )
}

/// Proposes a shared change, which takes effect when a majority of Regions accepted it (rule 2).
pub(crate) fn propose_record<P>(
    context: &DecisionContext<'_>,
    env: &mut Env<'_>,
    key: &Usable<'_, P>,
    change: RecordChange,
    respond: impl FnOnce(&State) -> Result<Response, Error> + Send + 'static,
) -> Decision {
    let RecordChange {
        record,
        base,
        material,
        contained_in,
    } = change;
    let agreed = Agreed::new(&record, contained_in, key.arn());
    let command = Command::ProposeRecord {
        record: Box::new(record),
        base,
        material,
    };
    agreed.propose(context, env, key.expectation(), command, respond)
}

/// Proposes a record that lists a material which was imported here.
pub(crate) fn propose_import<P>(
    context: &DecisionContext<'_>,
    env: &mut Env<'_>,
    key: &Usable<'_, P>,
    change: RecordChange,
    import: ImportMaterial,
    response: impl Into<Response>,
) -> Decision {
    let RecordChange {
        record,
        base,
        contained_in,
        ..
    } = change;
    let agreed = Agreed::new(&record, contained_in, key.arn());
    let command = Command::ProposeImport {
        record: Box::new(record),
        base,
        import: Box::new(import),
    };
    let response = response.into();
    agreed.propose(context, env, key.expectation(), command, move |_| {
        Ok(response)
    })
}

/// A record that a majority of Regions has to accept.
struct Agreed {
    key: KeyId,
    version: RecordVersion,
    contained_in: Box<dyn Fn(&ControlRecord) -> bool + Send>,
    arn: KeyArn,
}

impl Agreed {
    fn new(
        record: &ControlRecord,
        contained_in: Box<dyn Fn(&ControlRecord) -> bool + Send>,
        arn: &KeyArn,
    ) -> Self {
        Self {
            key: record.key,
            version: record.version.clone(),
            contained_in,
            arn: arn.clone(),
        }
    }

    fn propose(
        self,
        context: &DecisionContext<'_>,
        env: &mut Env<'_>,
        expect: Expectation,
        command: Command,
        respond: impl FnOnce(&State) -> Result<Response, Error> + Send + 'static,
    ) -> Decision {
        let Self {
            key,
            version,
            contained_in,
            arn,
        } = self;
        // The entry only writes the record into this Region's register. It has no effect before a
        // majority of the Regions has accepted it (rule 1).
        let wait = Wait::Committed {
            arn: arn.clone(),
            version: version.clone(),
        };
        let respond: Respond = Box::new(move |view, outcome| match outcome {
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ if is_committed(view, key, &version, &*contained_in) => Ok(respond(view)?),
            // The Regions did not agree in time, or a promotion left the change out. The record may
            // still be in registers and be carried on: the outcome is unknown (B4).
            _ => Err(Error::DependencyTimeout {
                arn,
                version: Some(version),
            }
            .into()),
        });
        let proposal = proposal(context, env, Some(expect), command);
        Decision::Propose(Box::new(Pending {
            proposal,
            wait,
            elsewhere: None,
            respond,
        }))
    }
}

/// A record of the same epoch that is as new contains the change. One of a higher epoch does only
/// if it shows.
fn is_committed(
    view: &State,
    key: KeyId,
    version: &RecordVersion,
    contained_in: &dyn Fn(&ControlRecord) -> bool,
) -> bool {
    let committed = view.register(&key).and_then(|r| r.committed.as_deref());
    committed.is_some_and(|record| {
        record.version >= *version
            && (record.version.epoch == version.epoch || contained_in(record))
    })
}

fn proposal(
    context: &DecisionContext<'_>,
    env: &mut Env<'_>,
    expect: Option<Expectation>,
    command: Command,
) -> Proposal {
    let origin = Origin::Caller {
        author: context.caller().author(),
        request: context.call.request_id,
        node: context.call.node,
    };
    Proposal {
        // The node repeats a proposal whose fate it does not know; under one id it has one effect
        // (B4).
        id: ProposalId::dated(context.view.region_time(), env.entropy.array()),
        origin,
        expect,
        command,
    }
}

/// What `prepare` would have refused on the newer state is left to a second `prepare`, which has
/// the right words.
fn refused(refusal: &Refusal) -> RespondError {
    match refusal {
        Refusal::Stale(_)
        | Refusal::KeyNotFound(_)
        | Refusal::KeyIdTaken(_)
        | Refusal::WrongState { .. }
        | Refusal::AliasExists(_)
        | Refusal::AliasNotFound(_)
        | Refusal::AliasLimit(_)
        | Refusal::AliasKindMismatch(_)
        | Refusal::GrantNotFound { .. }
        | Refusal::GrantIdTaken(_)
        | Refusal::GrantLimit(_)
        | Refusal::TagLimit(_)
        | Refusal::NotPrimary(_)
        | Refusal::Outstanding(_)
        | Refusal::Superseded(_)
        | Refusal::MaterialPending { .. }
        | Refusal::RotationInProgress(_)
        | Refusal::OnDemandLimit(_)
        | Refusal::DomainKeyRetired(_)
        | Refusal::KeyStoreMoved
        | Refusal::IdentityMoved => RespondError::Retry(refusal.clone()),
        // Has the numbers of AWS's message already: there is nothing to decide again.
        Refusal::KeyLimit { used, limit } => Error::LimitExceeded(Quota::Keys {
            used: *used,
            limit: *limit,
        })
        .into(),
        Refusal::NotBootstrapped
        | Refusal::AlreadyBootstrapped
        | Refusal::MultiRegion(_)
        | Refusal::WrongOrigin(_)
        | Refusal::NotDue(_)
        | Refusal::RealClock
        | Refusal::InHistory(_)
        | Refusal::MaterialNotWanted { .. }
        | Refusal::UnknownRegion(_)
        | Refusal::NotIdentityHome(_)
        | Refusal::IdentityGap
        | Refusal::DomainKeysMoved
        | Refusal::RootKeyRetired(_)
        | Refusal::DomainKeyNeeded(_)
        | Refusal::Record(_) => {
            Error::Internal("the state machine rejected a validated proposal").into()
        }
    }
}

/// The key as the change left it.
pub(crate) fn key_after(view: &State, account: AccountId, key: &KeyId) -> Result<Key, Error> {
    view.key(key)
        .filter(|found| found.account == account)
        .map(|found| (**found).clone())
        .ok_or(Error::Internal("the key no longer exists after the update"))
}
