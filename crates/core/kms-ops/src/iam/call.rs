//! A call, and the way from it to an answer or a change.

use kms_policy::Caller;
use kms_state::{CredentialRef, Origin, Outcome, Proposal, Refusal, State};
use kms_types::{AccountId, NodeId, Principal, ProposalId, Region, RequestId, Timestamp};

use super::{Action, IamError, Params, Tree, session_rules, write::Change};
use crate::{Circumstances, Env, KeyRing, authorization::principals};

/// A verified IAM or STS call.
#[derive(Debug, Clone)]
pub struct IamCall {
    /// What is asked.
    pub action: Action,
    /// With which parameters.
    pub params: Params,
    /// Who asks; verified.
    pub caller: Principal,
    /// With which credential; looked up again in the view of the decision.
    pub credential: CredentialRef,
    /// The call's id.
    pub request_id: RequestId,
    /// The node that verified it.
    pub node: NodeId,
    /// How it came, for conditions.
    pub circumstances: Circumstances,
}

/// The result of a call; none for actions that answer with nothing but the request id.
pub type Answer = Option<Tree>;

/// What to do next.
pub enum IamDecision {
    /// Answer.
    Answer(Answer),
    /// Propose, then ask [`IamPending::respond`].
    Propose(Box<IamPending>),
}

/// A change to propose, and the answer once it is applied.
pub struct IamPending {
    /// What to propose.
    pub proposal: Proposal,
    answer: Answer,
}

impl IamPending {
    /// The response that the caller gets if the change is applied.
    pub fn answer(&self) -> &Answer {
        &self.answer
    }

    /// The answer; `Ok(None)` asks to decide the call again on a newer view.
    pub fn respond(self, outcome: &Outcome) -> Result<Option<Answer>, IamError> {
        match outcome {
            Outcome::Refused(Refusal::IdentityMoved | Refusal::DomainKeyRetired(_)) => Ok(None),
            Outcome::Refused(Refusal::NotIdentityHome(home)) => {
                Err(IamError::NotHome { home: home.clone() })
            }
            Outcome::Refused(_) => Err(IamError::Internal(
                "the state machine rejected a validated proposal",
            )),
            _ => Ok(Some(self.answer)),
        }
    }
}

/// One call beside the view it is decided on.
pub(super) struct IamContext<'a> {
    pub(super) call: &'a IamCall,
    pub(super) view: &'a State,
    pub(super) region: &'a Region,
    pub(super) identity: &'a Caller,
    /// Markers of lists are made and checked with it.
    pub(super) keyring: &'a dyn KeyRing,
    /// See [`crate::Settings::twin`].
    pub(super) is_twin: bool,
}

impl<'a> IamContext<'a> {
    pub(super) fn params(&self) -> &'a Params {
        &self.call.params
    }

    pub(super) fn account(&self) -> AccountId {
        self.call.caller.account()
    }

    pub(super) fn now(&self) -> Timestamp {
        self.view.calendar_time()
    }

    /// Returns `true` if the emulator behind a local cluster has an instance profile or a login
    /// profile for the entity to delete. The cluster stores neither then.
    pub(super) fn has_profile_in_emulator(&self) -> bool {
        self.call.circumstances.via.is_some() && self.params().get("MeridianInUse").is_some()
    }
}

/// What an action decided.
pub(super) enum Decided {
    Answer(Answer),
    Change(Change, Answer),
}

/// Decides a call on a linearizable view.
pub fn prepare(call: &IamCall, view: &State, env: &mut Env<'_>) -> Result<IamDecision, IamError> {
    let region = view
        .region()
        .ok_or(IamError::Internal("the Region is not bootstrapped yet"))?;
    // The credential was verified in an earlier view, perhaps this one (B1).
    if view.caller(&call.credential).as_ref() != Ok(&call.caller) {
        return Err(IamError::CredentialGone);
    }
    session_rules::check(call)?;
    if call.action.is_of_iam() {
        require_own_session(&call.credential, region)?;
    }
    let identity = &principals::attached(&call.caller, &call.credential, view);
    let context = &IamContext {
        call,
        view,
        region,
        identity,
        keyring: env.keyring,
        is_twin: env.settings.twin.is_some(),
    };
    match call.action.decide(context, env)? {
        Decided::Answer(answer) => Ok(IamDecision::Answer(answer)),
        Decided::Change(change, answer) => {
            // Asked of changes alone: every Region answers reads and makes sessions (ADR 0013).
            require_home(view, region)?;
            let origin = Origin::Caller {
                author: call.caller.author(),
                request: call.request_id,
                node: call.node,
            };
            let id = ProposalId::from_random(env.entropy.array());
            let proposal = Proposal {
                id,
                origin,
                // The change has guards of its own, on the records that it writes.
                expect: None,
                command: change.into_command(),
            };
            Ok(IamDecision::Propose(Box::new(IamPending {
                proposal,
                answer,
            })))
        }
    }
}

/// IAM believes no other Region: one that was taken over could give itself an access key, which is
/// good in every Region and for ever (K3).
fn require_own_session(credential: &CredentialRef, region: &Region) -> Result<(), IamError> {
    let CredentialRef::Session(session) = credential else {
        return Ok(());
    };
    match session.vouchers.keys().find(|voucher| *voucher != region) {
        None => Ok(()),
        Some(other) => Err(IamError::Forbidden(format!(
            "IAM accepts only sessions issued in Region {region}, but this one derives from \
             credentials verified in {other}. Call STS in {region}."
        ))),
    }
}

/// Elsewhere the records are a read-only copy.
fn require_home(view: &State, region: &Region) -> Result<(), IamError> {
    match view.identity_home() {
        Some((home, _)) if home == region => Ok(()),
        other => Err(IamError::NotHome {
            home: other.map(|(home, _)| home.clone()),
        }),
    }
}
