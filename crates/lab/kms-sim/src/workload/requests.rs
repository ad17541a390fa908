//! Requests as clients make them.

use crate::address::Address;
use crate::draw::Draw;
use kms_ops::{self as ops, Call, Circumstances, Request};
use kms_state::CredentialRef;
use kms_types::{AccountId, Entropy, GrantOperation, Principal, Region, RequestId};
use zeroize::Zeroizing;

/// The account that creates all keys.
pub(crate) const OWNER: &str = "111122223333";
/// The account that may use them while a grant says so.
pub(super) const GRANTEE: &str = "222233334444";
/// The shortest window that the API allows, so that days that pass are often enough.
const PENDING_WINDOW_DAYS: u32 = 7;

/// A request by the root of an account, as the API's port hands it to a node.
pub(crate) fn signed(
    request: Request,
    account: &str,
    at: Address,
    draw: &mut Draw,
) -> Option<Call> {
    let account: AccountId = account.parse().ok()?;
    let caller = Principal::Root { account };
    Some(Call {
        request,
        caller: caller.clone(),
        credential: CredentialRef::Configured(caller),
        request_id: RequestId::from_random((draw as &mut dyn Entropy).array()),
        node: at.node,
        circumstances: Circumstances::default(),
    })
}

pub(crate) fn create_key(multi_region: bool) -> Request {
    ops::create_key::Request {
        multi_region,
        ..Default::default()
    }
    .into()
}

pub(crate) fn encrypt(key_id: String, plaintext: &[u8]) -> Request {
    ops::encrypt::Request {
        key_id,
        plaintext: Zeroizing::new(plaintext.to_vec()),
        ..Default::default()
    }
    .into()
}

pub(super) fn decrypt(bytes: &[u8]) -> Request {
    ops::decrypt::Request {
        ciphertext_blob: Some(bytes.to_vec()),
        ..Default::default()
    }
    .into()
}

pub(super) fn describe_key(key_id: String) -> Request {
    ops::describe_key::Request {
        key_id,
        grant_tokens: Vec::new(),
    }
    .into()
}

pub(super) fn schedule_key_deletion(key_id: String) -> Request {
    ops::schedule_key_deletion::Request {
        key_id,
        pending_window_in_days: Some(PENDING_WINDOW_DAYS),
    }
    .into()
}

/// Always under the same name, so that a repeated call finds the same grant.
pub(super) fn create_grant(key_id: String) -> Request {
    ops::create_grant::Request {
        key_id,
        grantee_principal: Some(format!("arn:aws:iam::{GRANTEE}:root")),
        operations: vec![GrantOperation::Encrypt],
        name: Some("one".to_owned()),
        ..Default::default()
    }
    .into()
}

pub(crate) fn replicate_key(key_id: String, replica_region: Region) -> Request {
    ops::replicate_key::Request {
        key_id,
        replica_region,
        policy: None,
        bypass_policy_lockout_safety_check: None,
        description: None,
        tags: Vec::new(),
    }
    .into()
}
