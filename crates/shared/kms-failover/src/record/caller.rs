//! Who made a recorded call, and through which service [CT:userIdentity].

use kms_types::{AccountId, GrantOperation};
use serde_json::Value;

use super::Record;
use crate::{
    account::{Account, IamName},
    json::Lenient,
    service_name,
    traffic::{Call, UNIDENTIFIED},
};

/// Records name the console as if it were a service, but it keeps no data of its own.
const CONSOLE: [&str; 2] = ["signin.amazonaws.com", "console.amazonaws.com"];

/// Returns the value of [`Call::principal`].
pub(super) fn principal(identity: &Value, account: &Account) -> String {
    let kind = identity.field_text("type");
    let owner = identity.field_text("accountId").unwrap_or_default();
    let arn = identity
        .field_text("arn")
        .filter(|arn| arn.starts_with("arn:"));
    let found = match kind.map(str::to_lowercase).as_deref() {
        Some("assumedrole") => role(identity, account),
        // The owner of a key learns no more of a caller from another account.
        Some("awsaccount") => owner
            .parse::<AccountId>()
            .ok()
            .filter(|id| *id != account.id)
            .map(|id| id.root_arn()),
        Some("awsservice") | None if arn.is_none() => {
            identity.field_text("invokedBy").map(str::to_owned)
        }
        _ if session(identity).is_some() => role(identity, account),
        _ => arn.map(str::to_owned),
    };
    found
        .or_else(|| by_unique_id(identity, account))
        .unwrap_or_else(|| format!("{UNIDENTIFIED}{owner}:{}", kind.unwrap_or("Unknown")))
}

/// Returns the names of the role and of its session.
pub(super) fn session(identity: &Value) -> Option<(&str, &str)> {
    let (_, names) = identity.field_text("arn")?.split_once(":assumed-role/")?;
    names.rsplit_once('/')
}

/// Returns the service that made the call. If it cannot be identified, its name is returned as it
/// was recorded, which is usually `AWS Internal`.
pub(super) fn service(record: &Record, call: &Call, account: &Account) -> Option<String> {
    let invoked_by = record.field("userIdentity").field_text("invokedBy");
    let address = record.text("sourceIPAddress");
    let agent = record.text("userAgent");
    // A direct caller chooses its own user agent.
    let hosts = [invoked_by, address, invoked_by.and(agent)];
    if let Some(name) = hosts
        .into_iter()
        .flatten()
        .find_map(service_name::from_host)
    {
        return (!CONSOLE.contains(&name.as_str())).then_some(name);
    }
    let is_internal = invoked_by.is_some()
        || address == Some("AWS Internal")
        || agent.is_some_and(|agent| agent.starts_with("awslambda-worker"))
        || IamName::of(&call.principal).is_internal_role();
    let by_context = || service_name::from_context(&call.context).into_iter().next();
    key_manager(call, account)
        .or_else(|| is_internal.then(by_context).flatten())
        .or(invoked_by.map(str::to_owned))
}

/// Only its own service can use an AWS managed key.
fn key_manager(call: &Call, account: &Account) -> Option<String> {
    let regional = account.regions.get(&call.key.region)?;
    let is_use = call.recorded_error.is_none() && call.operation != GrantOperation::DescribeKey;
    regional
        .keys
        .get(&call.key.key)
        .filter(|key| key.is_aws_managed && is_use)?;
    let mut aliases = regional
        .aliases
        .iter()
        .filter(|(_, key)| **key == call.key.key);
    aliases.find_map(|(alias, _)| service_name::from_alias(alias))
}

fn role(identity: &Value, account: &Account) -> Option<String> {
    let issuer = identity
        .field("sessionContext")
        .field("sessionIssuer")
        .field_text("arn");
    let arn = match issuer.filter(|arn| arn.starts_with("arn:")) {
        Some(arn) if account.identities.contains_key(arn) => return Some(arn.to_owned()),
        Some(arn) => arn.to_owned(),
        None => {
            let owner = IamName::of(identity.field_text("arn")?).account;
            format!("arn:aws:iam::{owner}:role/{}", session(identity)?.0)
        }
    };
    Some(account.with_path(arn))
}

fn by_unique_id(identity: &Value, account: &Account) -> Option<String> {
    let id = identity.field_text("principalId")?.split(':').next()?;
    let (arn, _) = account
        .identities
        .iter()
        .find(|(_, known)| known.unique_id == id)?;
    Some(arn.clone())
}
