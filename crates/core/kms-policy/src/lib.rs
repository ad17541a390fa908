//! Policies: parse a document, evaluate a request against all that have a say in it.
//!
//! A pure function of its arguments: deny wins, absence denies, nothing unknown ever allows
//! (invariant B3). Deliberately absent: which principals exist and what is attached to them, how
//! grants match, and where policies are kept.
//!
//! ```
//! use kms_policy::{Caller, Context, Guarded, NoGrants, Policy, PolicyKind, Request, Target, evaluate};
//! let policy = Policy::parse(
//!     PolicyKind::Key,
//!     r#"{"Statement":{"Effect":"Allow","Principal":{"AWS":"111122223333"},"Action":"kms:Enc*","Resource":"*"}}"#,
//! )?;
//! let account = "111122223333".parse()?;
//! let caller = Caller::bare(kms_types::Principal::Root { account });
//! let context = Context::default();
//! let allows = |action| {
//!     let target = Target::Guarded(Guarded {
//!         arn: "arn:aws:kms:eu-west-1:111122223333:key/mrk-0f1e2d3c4b5a69788796a5b4c3d2e1f0",
//!         owner: account,
//!         policy_name: "default",
//!         policy: Some(&policy),
//!         grants: &NoGrants,
//!     });
//!     evaluate(&Request { caller: &caller, action, target, context: &context }).is_allowed()
//! };
//! assert!(allows("kms:Encrypt"));
//! assert!(!allows("kms:Decrypt"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod alike;
mod arn_pattern;
mod bindings;
mod caller;
mod condition;
mod context;
mod decision;
mod error;
mod evaluate;
mod explain;
mod glob;
mod json;
mod keys;
mod kind;
mod narrowing;
mod operator;
mod overlap;
mod parse;
mod partial;
mod policy;
mod principal;
mod shared_oidc;
mod steps;
mod template;
mod tested;
#[cfg(test)]
mod tests;

pub use bindings::{Bindings, PrincipalDirectory};
pub use caller::{Caller, NamedPolicy, Permissions, SessionFacts};
pub use context::{Context, ContextSource, Value};
pub use decision::{
    Consent, Decision, Findings, GrantRef, Ground, PolicySource, StatementRef, Verdict,
};
pub use error::MalformedPolicy;
pub use evaluate::{Grants, Guarded, NoGrants, Request, Target, could_be_allowed, evaluate};
pub use explain::{Miss, PolicyTrace, StatementTrace, trace};
pub use kind::PolicyKind;
pub use narrowing::only_takes_away;
pub use overlap::{is_negated_operator, may_name_service};
pub use partial::{PartialRequest, PossibleMatch};
pub use policy::{Effect, Policy};
pub use principal::{NamedPrincipal, PrincipalPattern};
pub use shared_oidc::TenantCheck;
pub use steps::{MOST_STEPS, Steps};
pub use tested::{ConditionTest, TestedOperand};
