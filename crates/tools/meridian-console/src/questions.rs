//! What a policy would change before it is put.

use kms_failover::{
    account::IamName,
    judge::ACTIONS,
    replicas::{access::AccessEffect, settings::ReplicaName},
};
use kms_policy::{Policy, PolicyKind};
use kms_types::Region;
use serde_json::{Value, json};
use std::fmt::Display;

use crate::{caller::Caller, deployment::Refused};

/// Returns who gains and loses if a key's policy changes from `old` to `new`.
pub(crate) fn effect(key: &ReplicaName, new: &str, old: &str) -> Result<AccessEffect, Refused> {
    let parse = |text: &str, name: &str| {
        let refused = |error: &dyn Display| {
            Refused(format!("The {name} policy cannot be evaluated: {error}"))
        };
        Policy::parse(PolicyKind::Key, text).map_err(|error| refused(&error))?;
        serde_json::from_str(text).map_err(|error| refused(&error))
    };
    Ok(AccessEffect::of_policy(
        key,
        &parse(new, "new")?,
        &parse(old, "current")?,
    ))
}

/// Returns `false` for an action on the account, such as ListKeys, which no key policy can allow.
pub(crate) fn is_about_key(action: &str) -> bool {
    ACTIONS.iter().any(|it| it.eq_ignore_ascii_case(action))
}

/// Returns the principal that a policy should name for a caller: for a session, its role.
pub(crate) async fn principal(caller: &Caller, region: &Region, who: &str) -> Value {
    let IamName {
        account,
        kind,
        path,
        ..
    } = IamName::of(who);
    let name = path.trim_matches('/');
    match kind {
        "assumed-role" => {
            // Only IAM knows the role's path, and only of the console's own account.
            let own = caller.role_arn(region, name).await.ok();
            let own = own.filter(|arn| IamName::of(arn).account == account);
            json!({ "AWS": own.unwrap_or(format!("arn:aws:iam::{account}:role/{name}")) })
        }
        _ if who.starts_with("arn:") => json!({ "AWS": who }),
        _ => json!({ "Service": who }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preview_covers_every_action_and_everybody() {
        let key = ReplicaName {
            arn: "arn:aws:kms:eu-west-1:111122223333:key/k".into(),
            region: "eu-west-1".into(),
        };
        let old = r#"{"Statement":{"Effect":"Allow","Principal":{"AWS":"111122223333"},"Action":"kms:*","Resource":"*"}}"#;
        let new = crate::policy_text::allowing(old, &json!("*"), "kms:CreateGrant");
        let gains = effect(&key, &new, old).unwrap().gains;
        assert!(
            gains
                .iter()
                .any(|it| it.principal == "any other account" && it.actions == ["kms:CreateGrant"])
        );
        assert!(effect(&key, old, old).unwrap().gains.is_empty());
        assert!(effect(&key, "{", old).is_err());
        assert!(
            is_about_key("kms:DisableKey")
                && !is_about_key("kms:ListKeys")
                && !is_about_key("kms:*")
        );
    }
}
