use kms_state::CredentialRef;
use kms_types::{Principal, ServicePrincipal};
use std::sync::Arc;

use super::Api;

/// Proof that the bytes behind `T` carried a valid signature; only the verifier makes one
/// (invariant B5).
///
/// ```compile_fail
/// use kms_sigv4_verify::{Api, Authenticated, Caller};
/// fn forge(caller: Caller, api: Api) -> Authenticated<()> {
///     Authenticated { caller, api, value: () }
/// }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Authenticated<T> {
    caller: Caller,
    api: Api,
    value: T,
}

/// Who calls. Proves nothing by itself.
#[derive(Debug, Clone, PartialEq)]
pub struct Caller {
    /// Whose permissions count.
    pub principal: Principal,
    /// The credential that stands for it.
    pub credential: CredentialRef,
    /// The service that calls with this identity; none when the caller calls itself.
    pub via: Option<Arc<ServicePrincipal>>,
    /// The access key that signed.
    pub access_key_id: String,
}

impl Authenticated<()> {
    pub(super) fn new(caller: Caller, api: Api) -> Self {
        Self {
            caller,
            api,
            value: (),
        }
    }
}

impl<T> Authenticated<T> {
    /// The verified caller.
    pub fn principal(&self) -> &Principal {
        &self.caller.principal
    }

    /// The access key that signed.
    pub fn access_key_id(&self) -> &str {
        &self.caller.access_key_id
    }

    /// The service that the request is signed for.
    pub fn api(&self) -> Api {
        self.api
    }

    /// What the signature covers, in its present form.
    pub fn get(&self) -> &T {
        &self.value
    }

    /// Who has signed and what, without the proof.
    pub fn into_parts(self) -> (Caller, T) {
        (self.caller, self.value)
    }

    /// The next form of the same request, for example parsed from the bytes that were signed.
    pub fn map<U>(self, next: impl FnOnce(T) -> U) -> Authenticated<U> {
        Authenticated {
            caller: self.caller,
            api: self.api,
            value: next(self.value),
        }
    }
}
