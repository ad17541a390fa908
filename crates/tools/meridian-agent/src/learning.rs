//! Learns aliases from the responses of their own Region.

use kms_client::Response;
use kms_types::Operation;
use serde_json::Value;

use crate::{
    aliases::{AliasTarget, Aliases},
    call::{Call, KeyUsage, UsedKey},
    names::{account_of, key_id, resource},
};

/// Records the response to a use of keys that was sent at the tick `sent`.
pub(crate) fn learn_from_usage(
    aliases: &mut Aliases,
    caller: &str,
    usage: &KeyUsage,
    sent: u64,
    response: &Response,
) {
    let named = || {
        usage
            .keys
            .iter()
            .filter_map(|key| Some((key, key.alias()?)))
    };
    if named().next().is_none() {
        return;
    }
    let Some(code) = response.error_code() else {
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        for (key, alias) in named() {
            let Some(arn) = key.arn_in(&body) else {
                continue;
            };
            if account_of(alias).is_none() {
                aliases.learn_account(caller, &arn);
            }
            aliases.learn(caller, alias, AliasTarget::Key(arn), sent);
        }
        return;
    };
    let subject = response.error_arn();
    let subject = subject.as_deref();
    // Only an ARN or a ciphertext can lead to another account than the caller's.
    let is_local = |name: &str| account_of(name).is_none();
    if let Some(arn) = subject
        && usage
            .keys
            .iter()
            .all(|key| key.name.as_deref().is_some_and(is_local))
    {
        aliases.learn_account(caller, arn);
    }
    // For a new access key, the alias's key can be looked up only now that its account is known.
    let expected = |key: &UsedKey| {
        key.id
            .clone()
            .or_else(|| aliases.key_id(caller, key.alias()?))
    };
    let expected: Vec<_> = usage.keys.iter().map(expected).collect();
    let is_expected = |arn| expected.iter().flatten().any(|id| id == key_id(arn));
    for (position, (key, id)) in usage.keys.iter().zip(&expected).enumerate() {
        let Some(alias) = key.alias() else { continue };
        let is_in_doubt = match code.as_str() {
            "NotFoundException" => subject.is_none_or(|arn| resource(arn) == resource(alias)),
            "DisabledException" | "KMSInvalidStateException" => !subject.is_some_and(is_expected),
            // Only the first key is that of a ciphertext.
            "IncorrectKeyException" if position == 0 => id.is_none() || *id == key.id_in_ciphertext,
            _ => false,
        };
        if is_in_doubt {
            let now = aliases.tick();
            aliases.learn(caller, alias, AliasTarget::Blocked, now);
        }
    }
}

/// Records a successful change of an alias, and ignores any other call.
pub(crate) fn learn_from_change(aliases: &mut Aliases, call: &Call) {
    use Operation::{CreateAlias, DeleteAlias, UpdateAlias};
    let Some(operation @ (CreateAlias | UpdateAlias | DeleteAlias)) = call.operation else {
        return;
    };
    let request: Value = serde_json::from_slice(&call.body).unwrap_or_default();
    let text = |member: &str| request.get(member).and_then(Value::as_str);
    let Some(alias) = text("AliasName") else {
        return;
    };
    let target = match text("TargetKeyId").filter(|_| operation != DeleteAlias) {
        Some(key) => {
            aliases.learn_account(&call.caller, key);
            AliasTarget::Key(key.to_owned())
        }
        None => AliasTarget::Blocked,
    };
    let now = aliases.tick();
    aliases.learn(&call.caller, alias, target, now);
    if operation != CreateAlias {
        aliases.block_if_account_is_unknown(&call.caller, alias, now);
    }
}
