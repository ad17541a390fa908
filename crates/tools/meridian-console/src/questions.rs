//! From "Decrypt was denied" in a log to the statement that did it; and what a policy would change
//! before it is put.

use kms_failover::{
    account::IamName,
    judge::ACTIONS,
    replicas::{access::AccessEffect, settings::ReplicaName},
};
use kms_policy::{Policy, PolicyKind};
use kms_types::Region;
use serde_json::{Value, json};
use std::fmt::Display;

use crate::{
    caller::Caller,
    deployment::{Explanation, Refused},
    details,
    policy_text::statement,
};

/// What a refusal says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Denial {
    pub(crate) who: String,
    pub(crate) action: String,
    /// Refusals that would tell strangers which keys there are name none.
    pub(crate) key: Option<String>,
}

impl Denial {
    /// Finds the sentence of AWS in whatever a log has around it.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let word = |after: &str| {
            let rest = text.split_once(after)?.1;
            let word = rest
                .split(|c: char| c.is_whitespace() || "\"',;".contains(c))
                .next()?;
            let word = word.trim_end_matches('.');
            (!word.is_empty()).then(|| word.to_owned())
        };
        Some(Self {
            who: word("User: ")?,
            action: word("is not authorized to perform: ")?,
            key: word("on resource: ").filter(|arn| arn.starts_with("arn:")),
        })
    }
}

/// The Region of an ARN.
pub(crate) fn region_of(arn: &str) -> Option<Region> {
    arn.split(':').nth(3)?.parse().ok()
}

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

/// The statements of an explanation as they are written: source, policy, index, text. Only policies
/// that this caller may read.
pub(crate) async fn texts(
    caller: &Caller,
    region: &Region,
    explanation: &Explanation,
) -> Vec<(String, String, usize, String)> {
    let mut texts = Vec::new();
    for policy in &explanation.policies {
        let document = match policy.source.as_str() {
            "resource" => details::policy(caller, region, &explanation.resource).await,
            "identity" => caller.identity_policy(region, &policy.name).await,
            _ => continue,
        };
        let Ok(document) = document else { continue };
        let statements = (0..policy.statements.len()).filter_map(|index| {
            let text = statement(&document, index)?;
            Some((policy.source.clone(), policy.name.clone(), index, text))
        });
        texts.extend(statements);
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_is_found_in_a_log() {
        let log = "2026-02-03 ERROR app: An error occurred (AccessDeniedException) when calling \
                   the Decrypt operation: User: arn:aws:iam::000000000000:user/ann is not \
                   authorized to perform: kms:Decrypt on resource: \
                   arn:aws:kms:eu-west-1:000000000000:key/mrk-1 because no identity-based policy \
                   allows the kms:Decrypt action";
        let denial = Denial::read(log).unwrap();
        assert_eq!(denial.who, "arn:aws:iam::000000000000:user/ann");
        assert_eq!(denial.action, "kms:Decrypt");
        let key = denial.key.unwrap();
        assert_eq!(region_of(&key).unwrap().as_str(), "eu-west-1");
        assert!(Denial::read("connection refused").is_none());
    }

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
