//! What a decision leads to: an answer at once, or a proposal and what to answer when it has taken
//! effect.

mod context;
pub(crate) mod prepare;
pub(crate) mod propose;
pub(crate) mod weight;

pub(crate) use context::DecisionContext;

use kms_state::{CredentialRef, Key, Outcome, Proposal, Refusal, State};
use kms_types::{
    GrantId, KeyArn, KeyState, MaterialId, NodeId, Operation, Principal, RecordVersion, RequestId,
    ServicePrincipal,
};
use std::{net::IpAddr, sync::Arc};

use crate::{
    Error, Request, Response,
    authorization::{key_states, successor},
    key_stores::facts::KeyStoreFacts,
};

/// A verified call.
#[derive(Debug, Clone)]
pub struct Call {
    /// What is asked.
    pub request: Request,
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

/// What conditions see of the way that a request came (section 9.8). Only the transport and the
/// peer are more than what the client says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Circumstances {
    /// `aws:SourceIp`.
    pub source_ip: Option<IpAddr>,
    /// `aws:UserAgent`.
    pub user_agent: Option<String>,
    /// `aws:Referer`.
    pub referer: Option<String>,
    /// `aws:SecureTransport`.
    pub transport: Transport,
    /// The service that calls with the caller's identity, and what it says of itself:
    /// `kms:ViaService`, `aws:CalledVia`.
    pub via: Option<Arc<ServicePrincipal>>,
    /// Empty, except in a twin.
    pub supplied: crate::SuppliedConditions,
}

/// Whether a request came encrypted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Transport {
    /// In the clear.
    #[default]
    Plain,
    /// Over TLS.
    Tls,
}

/// What to do next.
#[expect(
    clippy::large_enum_variant,
    reason = "one per call, matched at once and never stored"
)]
pub enum Decision {
    /// Answer.
    Answer(Response),
    /// Propose, wait, then [`Pending::respond`].
    Propose(Box<Pending>),
}

impl Decision {
    /// Has another Region's copy of the key asked first.
    pub(crate) fn asking(mut self, arn: KeyArn, call: &Call) -> Self {
        if let Self::Propose(pending) = &mut self {
            pending.elsewhere = Some(Elsewhere {
                arn,
                caller: successor::encode_caller(call),
                caller_arn: call.caller.arn(),
                operation: call.request.operation(),
            });
        }
        self
    }
}

/// A proposal, and how to answer once it has taken effect.
pub struct Pending {
    /// What to propose.
    pub proposal: Proposal,
    /// What to wait for after the proposal was applied.
    pub wait: Wait,
    /// The copy of the key in another Region that has a say.
    pub elsewhere: Option<Elsewhere>,
    respond: Respond,
}

/// A copy of the key whose policy or state may refuse the call. Only its Region knows them: it is
/// asked before the proposal, and passed over when it does not answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Elsewhere {
    /// The copy.
    pub arn: KeyArn,
    /// The caller, encoded for [`successor::denial_code`].
    pub caller: Vec<u8>,
    caller_arn: String,
    operation: Operation,
}

impl Elsewhere {
    /// Refuses the call if the copy's Region has responded with the code of a denial.
    pub fn check_permission(&self, denial: Option<u32>) -> Result<(), Error> {
        denial.map_or(Ok(()), |code| {
            Err(successor::error(code, &self.caller_arn, &self.arn))
        })
    }

    /// Refuses the call when the copy is in a state that its Region would not end by itself.
    pub fn check(&self, state: KeyState) -> Result<(), Error> {
        match state {
            KeyState::Disabled | KeyState::PendingDeletion | KeyState::PendingReplicaDeletion => {
                key_states::check(self.operation, state, &self.arn)
            }
            _ => Ok(()),
        }
    }
}

type Respond = Box<dyn FnOnce(&State, &Outcome) -> Result<Response, RespondError> + Send>;

/// When a proposal has taken effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// Once applied.
    Applied,
    /// Once the key's committed record is at this version or a higher one.
    Committed {
        /// The key.
        arn: KeyArn,
        /// The version.
        version: RecordVersion,
    },
}

impl Wait {
    /// True when there is nothing left to wait for in `view`.
    pub fn is_over(&self, view: &State) -> bool {
        match self {
            Self::Applied => true,
            Self::Committed { arn, version } => {
                let committed = view.committed(&arn.key);
                // A record of a higher epoch ends the wait as well: whether it has the change,
                // `respond` finds out.
                committed.is_some_and(|record| record.version >= *version)
            }
        }
    }
}

/// A proposal that did not lead to an answer.
#[derive(Debug, PartialEq, Eq)]
pub enum RespondError {
    /// The state moved while the call was decided: authorize and prepare again.
    Retry(Refusal),
    /// The call fails.
    Failed(Error),
}

impl From<Error> for RespondError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Pending {
    /// The answer, once the proposal was applied with `outcome` and [`Self::wait`] is over in
    /// `view_after`. Call it also when the wait was given up or the outcome is a refusal: it then
    /// says what the caller is told.
    pub fn respond(self, view_after: &State, outcome: Outcome) -> Result<Response, RespondError> {
        (self.respond)(view_after, &outcome)
    }
}

/// What the audit record needs to know about a call, known for failures after resolution too.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditFacts {
    /// The keys concerned; ReEncrypt names the source first.
    pub resources: Vec<KeyArn>,
    /// Aliases concerned, as ARNs; the record lists them after the keys.
    pub aliases: Vec<String>,
    /// The material that sealed or opened.
    pub key_material_id: Option<MaterialId>,
    /// The grant that RetireGrant is about; its record shows it nowhere else.
    pub grant_id: Option<GrantId>,
    /// The enclave that the answer was made for.
    pub recipient: Option<RecipientFacts>,
    /// The custom key store concerned.
    pub key_store: Option<KeyStoreFacts>,
}

/// What the audit record tells of an attestation document that was verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecipientFacts {
    /// The enclave's module.
    pub module_id: String,
    /// The digest of its image, in hex; a NitroTPM has none.
    pub image_digest: Option<String>,
}

impl AuditFacts {
    pub(crate) fn note_key(&mut self, view: &State, key: &Key, arn: &KeyArn) {
        self.resources.push(arn.clone());
        if let Some(at) = view.store_of(key) {
            self.key_store = Some(KeyStoreFacts::of_key(at));
        }
    }

    /// `responseElements` of the record of a successful write; none for reads and cryptography
    /// (section 12.1).
    pub fn response_elements(&self, response: &Response) -> Option<serde_json::Value> {
        crate::answers::response_elements::of(response, self.resources.first())
    }
}
