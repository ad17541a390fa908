//! The operations of the KMS API, one file each, named as AWS names them.
//!
//! Each file has the operation's `Request` and `Response`, and `decide`: who may do it, to which
//! key, in which state, and what comes of it. The table of operations in `kms-types` ties them
//! together.

pub mod cancel_key_deletion;
pub mod connect_custom_key_store;
pub mod create_alias;
pub mod create_custom_key_store;
pub mod create_grant;
pub mod create_key;
pub mod decapsulate;
pub mod decrypt;
pub mod delete_alias;
pub mod delete_custom_key_store;
pub mod delete_imported_key_material;
pub mod derive_shared_secret;
pub mod describe_custom_key_stores;
pub mod describe_key;
pub mod disable_key;
pub mod disable_key_rotation;
pub mod disconnect_custom_key_store;
pub mod enable_key;
pub mod enable_key_rotation;
pub mod encapsulate;
pub mod encrypt;
pub mod generate_data_key;
pub mod generate_data_key_pair;
pub mod generate_data_key_pair_without_plaintext;
pub mod generate_data_key_without_plaintext;
pub mod generate_mac;
pub mod generate_random;
pub mod get_key_last_usage;
pub mod get_key_policy;
pub mod get_key_rotation_status;
pub mod get_parameters_for_import;
pub mod get_public_key;
pub mod import_key_material;
pub mod list_aliases;
pub mod list_grants;
pub mod list_key_policies;
pub mod list_key_rotations;
pub mod list_keys;
pub mod list_resource_tags;
pub mod list_retirable_grants;
pub mod put_key_policy;
pub mod re_encrypt;
pub mod replicate_key;
pub mod retire_grant;
pub mod revoke_grant;
pub mod rotate_key_on_demand;
pub mod schedule_key_deletion;
pub mod sign;
pub mod tag_resource;
pub mod untag_resource;
pub mod update_alias;
pub mod update_custom_key_store;
pub mod update_key_description;
pub mod update_primary_region;
pub mod verify;
pub mod verify_mac;

use kms_types::{Operation, for_each_operation};
use std::fmt;

use crate::{AuditFacts, Decision, Env, Error, decision::DecisionContext};

macro_rules! operations {
    ($($operation:ident $file:ident $row:tt;)+) => {
        /// A parsed request.
        #[derive(Clone, PartialEq, Eq)]
        pub enum Request {
            $(#[doc = concat!("[KMS:", stringify!($operation), "]")] $operation($file::Request)),+
        }

        /// An answer.
        #[derive(Clone, PartialEq, Eq)]
        pub enum Response {
            $(#[doc = concat!("[KMS:", stringify!($operation), "]")] $operation($file::Response)),+
        }

        /// Hands the call to its operation.
        pub(crate) fn decide(
            context: &DecisionContext<'_>,
            env: &mut Env<'_>,
            facts: &mut AuditFacts,
        ) -> Result<Decision, Error> {
            match &context.call.request {
                $(Request::$operation(request) => $file::decide(context, request, env, facts)),+
            }
        }

        impl Request {
            /// The operations that this crate implements: all.
            pub const IMPLEMENTED: &'static [Operation] = &[$(Operation::$operation),+];

            /// Which operation this is.
            pub fn operation(&self) -> Operation {
                match self { $(Self::$operation(_) => Operation::$operation),+ }
            }
        }

        impl Response {
            /// Which operation this answers.
            pub fn operation(&self) -> Operation {
                match self { $(Self::$operation(_) => Operation::$operation),+ }
            }
        }

        $(
            impl From<$file::Request> for Request {
                fn from(request: $file::Request) -> Self { Self::$operation(request) }
            }
            impl From<$file::Response> for Response {
                fn from(response: $file::Response) -> Self { Self::$operation(response) }
            }
        )+
    };
}

for_each_operation!(operations);

/// Only the name: requests and answers can hold plaintext.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Request({}, ..)", self.operation())
    }
}

/// Only the name: requests and answers can hold plaintext.
impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Response({}, ..)", self.operation())
    }
}
