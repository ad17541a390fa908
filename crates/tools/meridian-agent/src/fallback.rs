//! Sends a request to a fallback Region, where its aliases may be missing or name other keys.

use bytes::Bytes;
use kms_client::{KeyMetadata, Response};
use kms_types::{Operation, Region};
use serde_json::{Value, json};
use std::io;

use crate::{
    aliases::AliasTarget,
    call::{Call, KeyUsage},
    memory::RegionMemory,
    names::{account_of, in_region, is_multi_region, key_id},
    upstream::Transport,
};

/// Why a fallback Region does not serve a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FallbackError {
    #[error(
        "the agent does not know which key `{0}` names in the unavailable Region; start it with \
         --alias alias/NAME=KEY_ARN, or with --trust-fallback-aliases"
    )]
    UnknownAlias(String),
    #[error("failover is blocked, because `{0}` was last seen refused or changed in its Region")]
    BlockedAlias(String),
    #[error("failover is blocked, {0}")]
    Blocked(&'static str),
    #[error(
        "cannot resolve `{0}`, because DescribeKey returned {1}; create the alias in this Region \
         and allow kms:DescribeKey, or start the agent with --alias alias/NAME=KEY_ARN"
    )]
    NotDescribed(String, String),
    #[error("the alias does not name a multi-Region key that both Regions have")]
    NotShared,
    #[error("the alias names another key than that of the ciphertext")]
    OtherKey,
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(crate) struct Fallback<'a, T> {
    pub(crate) region: &'a Region,
    pub(crate) intended: &'a RegionMemory,
    pub(crate) trusts_aliases: bool,
    pub(crate) call: &'a Call,
    pub(crate) transport: &'a T,
}

impl<T: Transport> Fallback<'_, T> {
    pub(crate) async fn serve(self, usage: &KeyUsage) -> Result<Response, FallbackError> {
        if usage.keys.iter().all(|key| key.alias().is_none()) {
            return Ok(self.send(usage.body_with_keys(self.region)).await?);
        }
        let mut usage = usage.clone();
        let mut is_resolved = true;
        for key in &mut usage.keys {
            if let Some(alias) = key.alias() {
                key.id = self.resolve(alias).await?;
                is_resolved &= key.id.is_some();
            }
        }
        if !usage.may_fail_over() {
            return Err(FallbackError::NotShared);
        }
        if let Some(reason) = self.intended.failover.blocked(&usage.scope(self.call)) {
            return Err(FallbackError::Blocked(reason));
        }
        // The alias comes first, because a policy may allow or deny by `kms:RequestAlias`.
        let response = self.send(usage.body_with_aliases(self.region)).await?;
        let code = response.error_code();
        match code.as_deref() {
            None if used_expected_keys(&usage, &response) => Ok(response),
            None if !is_resolved => Err(FallbackError::NotShared),
            Some("IncorrectKeyException") if !is_resolved => Err(FallbackError::OtherKey),
            Some("AccessDeniedException") if !names_other_key(&usage, &response) => Ok(response),
            Some(_) if !is_resolved || response.is_retryable() => Ok(response),
            _ => Ok(self.send(usage.body_with_keys(self.region)).await?),
        }
    }

    /// Returns the id of the alias's key, or `None` if the fallback may resolve the alias itself.
    async fn resolve(&self, alias: &str) -> Result<Option<String>, FallbackError> {
        let caller = &self.call.caller;
        let needs_account = || self.intended.aliases().needs_account(caller, alias);
        let mut described = None;
        if needs_account() {
            let response = self.describe(alias).await?;
            if needs_account() {
                return Err(not_described(alias, &response));
            }
            described = Some(response);
        }
        let target = self.intended.aliases().target(caller, alias);
        match target {
            Some(AliasTarget::Key(key)) => Ok(Some(key_id(&key).to_owned())),
            Some(AliasTarget::Blocked) => Err(FallbackError::BlockedAlias(alias.to_owned())),
            // Only one key can decrypt a ciphertext, so the fallback has no choice.
            None if self.call.operation == Some(Operation::Decrypt) => Ok(None),
            None if self.trusts_aliases => {
                let response = match described {
                    Some(response) => response,
                    None => self.describe(alias).await?,
                };
                if !response.status.is_success() {
                    return Err(not_described(alias, &response));
                }
                let id = key_with_member(&response, &self.call.region);
                id.map(Some).ok_or(FallbackError::NotShared)
            }
            None => Err(FallbackError::UnknownAlias(alias.to_owned())),
        }
    }

    /// Also finds the caller's account, without any permission or an endpoint of STS: the response
    /// has the ARN of the key, of the missing alias, or of the denied caller.
    async fn describe(&self, alias: &str) -> io::Result<Response> {
        let request = json!({ "KeyId": in_region(alias, self.region) }).to_string();
        let operation = Some(Operation::DescribeKey);
        let response = self
            .transport
            .send(self.region, operation, request.into())
            .await?;
        let key = KeyMetadata::parse(&parse(&response)).ok();
        let arn = key.map(|key| key.arn).or_else(|| response.error_arn());
        if let (None, Some(arn)) = (account_of(alias), arn) {
            self.intended
                .aliases()
                .learn_account(&self.call.caller, &arn);
        }
        Ok(response)
    }

    async fn send(&self, body: Bytes) -> io::Result<Response> {
        self.transport
            .send(self.region, self.call.operation, body)
            .await
    }
}

fn not_described(alias: &str, response: &Response) -> FallbackError {
    let code = response.error_code().unwrap_or("no ARN".to_owned());
    FallbackError::NotDescribed(alias.to_owned(), code)
}

/// Returns the id of a described key if its primary or one of its replicas is in `region`.
fn key_with_member(described: &Response, region: &Region) -> Option<String> {
    let key = KeyMetadata::parse(&parse(described)).ok()?;
    let member = key.members().find(|key| key.region == region.as_str())?;
    Some(key_id(&member.arn).to_owned())
}

fn used_expected_keys(usage: &KeyUsage, response: &Response) -> bool {
    let body = parse(response);
    usage.keys.iter().all(|key| {
        key.arn_in(&body).is_some_and(|arn| {
            is_multi_region(&arn) && key.id.as_ref().is_none_or(|id| id == key_id(&arn))
        })
    })
}

/// Returns whether a denial concerns a key that the request does not mean.
fn names_other_key(usage: &KeyUsage, denial: &Response) -> bool {
    let text = String::from_utf8_lossy(&denial.body);
    let mut ids = usage.keys.iter().flat_map(|key| &key.id);
    text.contains(":key/") && !ids.any(|id| text.contains(id))
}

fn parse(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_default()
}
