//! AWS JSON 1.1 over HTTP: SigV4, the shapes of each operation, and the map from errors to AWS
//! codes.
//!
//! Deliberately absent: deciding anything about keys. A verified, typed request goes to the
//! service.

pub mod error;
#[doc(hidden)]
pub mod fuzzing;
mod lookup;
mod query;
pub mod server;
pub mod service;
pub mod shapes;
pub mod target;
mod trace_context;
pub mod validate;

pub use error::{ApiError, Message, TransportError};
pub use kms_sigv4_verify as sigv4;
pub use server::{ApiPort, ServerOptions, TrustedProxies, serve, serve_health};
pub use service::{
    Admission, Answer, ApiCall, AuditFailure, IamAnswer, KmsService, Origin, QueryCall, QueryReply,
    Refused, RefusedCall, Reply, StaleMark, Throttled,
};
pub use shapes::response_json;
pub use sigv4::{
    Api, Authenticated, Authenticator, Caller, Credential, Credentials, IamScopes, SignatureError,
    Validity,
};
pub use target::TargetError;
pub use trace_context::TraceContext;
pub use validate::InputError;
