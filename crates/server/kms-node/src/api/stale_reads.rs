//! Simulates AWS's eventual consistency in a local cluster (docs/adr/0016-faults.md).
//!
//! A marked request is evaluated in an earlier version of the state. That can only produce a read's
//! response or an error: whatever changes something is decided in the current state.

mod versions;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use kms_crypto::GrantToken;
use kms_engine::{decide::Decider, disturbance::Disturbances, entropy::OsEntropy};
use kms_http::{Answer, ApiError, IamAnswer, StaleMark};
use kms_ops::{
    AuditFacts, Call, Decision, Env, Error, KeyRing, Request, Response,
    iam::{self, IamCall, IamDecision},
    key_stores::KeyStoreError,
};
use kms_os::system::now;
use kms_state::State;
use kms_types::{AuditClass, GrantId, KeyId};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use tokio::task::spawn_blocking;

use versions::Versions;

/// Exists only on the nodes of a local cluster.
pub(crate) struct StaleReads {
    decider: Arc<Decider>,
    versions: Mutex<Versions<State>>,
}

/// The result of a request in one version. `Ok(None)` means that it would proceed.
struct Evaluation {
    result: Result<Option<Response>, Error>,
    facts: AuditFacts,
}

impl StaleReads {
    pub(crate) fn new(decider: Arc<Decider>) -> Arc<Self> {
        Arc::new(Self {
            decider,
            versions: Mutex::new(Versions::new()),
        })
    }

    /// Records every version of the state while the fault is active.
    pub(crate) async fn record(self: Arc<Self>, mut disturbances: Disturbances) {
        let group = &self.decider.group;
        while disturbances.wait_for(|it| it.keeps_versions).await.is_ok() {
            let recording = async {
                loop {
                    let index = group.applied().index;
                    drop(self.current_versions());
                    group.until_entry_after(index).await;
                }
            };
            tokio::select! {
                () = recording => {}
                _ = disturbances.wait_for(|it| !it.keeps_versions) => {}
            }
            *self.current_versions() = Versions::new();
            if disturbances.has_changed().is_err() {
                break;
            }
        }
        // The end of a task would stop the node.
        std::future::pending().await
    }

    /// Returns the stale result of a KMS request, or `None` if it is to be decided as usual.
    pub(crate) async fn decide(
        self: Arc<Self>,
        mark: Arc<StaleMark>,
        call: Call,
        view: State,
    ) -> Option<(Answer, AuditFacts)> {
        // An evaluation may generate a key pair.
        let decided = spawn_blocking(move || {
            let stale = self.decide_blocking(&mark, &call, &view)?;
            mark.hit.get_or_init(|| ());
            Some(stale)
        });
        let aborted = Error::Internal("the computation was aborted; retry");
        decided
            .await
            .unwrap_or(Some((Err(aborted), AuditFacts::default())))
    }

    /// The same for IAM and STS. As on AWS, IAM's own changes see each other at once.
    pub(crate) fn decide_iam(
        &self,
        mark: &StaleMark,
        call: &IamCall,
        view: &State,
    ) -> Option<IamAnswer> {
        let is_read = call.action.is_read();
        if call.action.service() != "sts" && !(call.action.service() == "iam" && is_read) {
            return None;
        }
        let evaluate = |version: &State| {
            let view = view.with_resources_of(version, &[]);
            match iam::prepare(call, &view, &mut self.env(&mut OsEntropy)) {
                Ok(IamDecision::Answer(answer)) => Some(Ok(answer)),
                Ok(IamDecision::Propose(_)) => None,
                Err(error) => Some(Err(error)),
            }
        };
        let hidden = self.current_versions().hidden(&mark.staleness);
        let stale = hidden.stale_result(evaluate, |a, b| match (a, b) {
            // Two sessions never have the same credentials.
            (Some(Ok(_)), Some(Ok(_))) if !is_read => true,
            _ => a == b,
        })??;
        mark.hit.get_or_init(|| ());
        Some(stale)
    }

    fn decide_blocking(
        &self,
        mark: &StaleMark,
        call: &Call,
        view: &State,
    ) -> Option<(Answer, AuditFacts)> {
        let grants = match self.grants_of_tokens(&call.request) {
            Ok(grants) => grants,
            Err(error) => return Some((Err(error), AuditFacts::default())),
        };
        let evaluate =
            |version: &State| self.evaluate(call, &view.with_resources_of(version, &grants));
        let hidden = self.current_versions().hidden(&mark.staleness);
        let stale = hidden.stale_result(evaluate, Evaluation::is_equivalent)?;
        let error = stale.result.as_ref().err().map(ApiError::from);
        // Key material is never late on AWS.
        if error.is_some_and(|it| it.status >= 500 || it.code == "InvalidCiphertextException") {
            return None;
        }
        Some((stale.result.transpose()?, stale.facts))
    }

    fn evaluate(&self, call: &Call, view: &State) -> Evaluation {
        let mut facts = AuditFacts::default();
        let is_read = call.request.operation().audit_class() == AuditClass::Read;
        let result = match kms_ops::prepare(call, view, &mut self.env(&mut OsEntropy), &mut facts) {
            Ok(Decision::Answer(response)) if is_read => Ok(Some(response)),
            // This includes a change that seems unnecessary in an earlier version.
            Ok(_) | Err(Error::KeyStore(KeyStoreError::WouldBlock { .. })) => Ok(None),
            Err(error) => Err(error),
        };
        Evaluation { result, facts }
    }

    fn grants_of_tokens(&self, request: &Request) -> Result<Vec<(KeyId, GrantId)>, Error> {
        let mut grants = Vec::new();
        for text in grant_tokens(request) {
            let bytes = URL_SAFE_NO_PAD
                .decode(text)
                .map_err(|_| Error::InvalidGrantToken)?;
            let token = GrantToken::parse(&bytes).map_err(|_| Error::InvalidGrantToken)?;
            // Clients send their tokens to every Region, so another Region's is no error.
            let domain = self.decider.keyring.domain_key(token.domain_version());
            grants.extend(domain.and_then(|domain| token.verify(&domain).ok()));
        }
        Ok(grants)
    }

    fn env<'a>(&'a self, entropy: &'a mut OsEntropy) -> Env<'a> {
        Env {
            entropy,
            keyring: &*self.decider.keyring,
            settings: &self.decider.settings,
        }
    }

    /// Requests record too, so that they do not depend on when [`Self::record`] is scheduled.
    fn current_versions(&self) -> MutexGuard<'_, Versions<State>> {
        let mut versions = self.versions.lock();
        let state = &self.decider.group.applied().state;
        if versions
            .newest()
            .is_none_or(|newest| state.has_lasting_changes_since(newest))
        {
            versions.push(state.clone(), now().as_millis());
        }
        versions
    }
}

impl Evaluation {
    fn is_equivalent(&self, other: &Self) -> bool {
        match (&self.result, &other.result) {
            (Ok(Some(response)), Ok(Some(_))) if !is_repeatable(response) => {
                self.facts.resources == other.facts.resources
            }
            (a, b) => a == b,
        }
    }
}

fn is_repeatable(response: &Response) -> bool {
    let name = response.operation().name();
    ["Describe", "List", "GetKey"]
        .iter()
        .any(|start| name.starts_with(start))
}

fn grant_tokens(request: &Request) -> &[String] {
    match request {
        Request::CreateGrant(it) => &it.grant_tokens,
        Request::Decapsulate(it) => &it.grant_tokens,
        Request::Decrypt(it) => &it.grant_tokens,
        Request::DeriveSharedSecret(it) => &it.grant_tokens,
        Request::DescribeKey(it) => &it.grant_tokens,
        Request::Encapsulate(it) => &it.grant_tokens,
        Request::Encrypt(it) => &it.grant_tokens,
        Request::GenerateDataKey(it) => &it.grant_tokens,
        Request::GenerateDataKeyPair(it) => &it.grant_tokens,
        Request::GenerateDataKeyPairWithoutPlaintext(it) => &it.grant_tokens,
        Request::GenerateDataKeyWithoutPlaintext(it) => &it.grant_tokens,
        Request::GenerateMac(it) => &it.grant_tokens,
        Request::GetPublicKey(it) => &it.grant_tokens,
        Request::ReEncrypt(it) => &it.grant_tokens,
        Request::Sign(it) => &it.grant_tokens,
        Request::Verify(it) => &it.grant_tokens,
        Request::VerifyMac(it) => &it.grant_tokens,
        Request::RetireGrant(it) => it.grant_token.as_slice(),
        _ => &[],
    }
}
