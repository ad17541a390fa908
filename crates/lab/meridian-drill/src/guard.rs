//! The policies of a drill's keys. On a running local cluster, a guard statement keeps other
//! clients from storing data under them, so that the drill may delete them afterwards.

use kms_failover::document::{statements, with_statements};
use meridian_local::client::USER_AGENT;
use serde_json::{Value, json};

/// Returns a policy that leaves everything to the account.
pub(crate) fn policy(sid: &str, account: &str) -> String {
    let statement = json!({
        "Sid": sid,
        "Effect": "Allow",
        "Principal": { "AWS": format!("arn:aws:iam::{account}:root") },
        "Action": "kms:*",
        "Resource": "*",
    });
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

/// Adds the guard to a request that sets the policy of a key of `account`.
pub(crate) fn add(account: &str, operation: &str, body: &mut Value) {
    if !["CreateKey", "ReplicateKey", "PutKeyPolicy"].contains(&operation) {
        return;
    }
    let default = policy("Drill", account);
    let text = body["Policy"].as_str().unwrap_or(&default);
    if let Ok(document) = serde_json::from_str(text) {
        // Last, because the drill recognizes its changes by the first statement.
        let all = [statements(&document), &[statement()]].concat();
        body["Policy"] = with_statements(&document, all).to_string().into();
    }
}

/// Returns `true` for the policy of a key that this process has created.
pub(crate) fn is_in(policy: &str) -> bool {
    let is_ours = |it: &Value| it.get("Sid") == statement().get("Sid");
    serde_json::from_str(policy).is_ok_and(|document| statements(&document).iter().any(is_ours))
}

fn statement() -> Value {
    json!({
        "Sid": format!("OnlyForTheDrill{}", std::process::id()),
        "Effect": "Deny",
        "Principal": "*",
        "Action": [
            "kms:Encrypt", "kms:GenerateDataKey*", "kms:ReEncryptTo",
            "kms:CreateAlias", "kms:UpdateAlias",
            // These would give a copy without this statement.
            "kms:PutKeyPolicy", "kms:ReplicateKey",
        ],
        "Resource": "*",
        // The drill shares its credentials with the user's programs.
        "Condition": { "StringNotEquals": { "aws:UserAgent": USER_AGENT } },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_policy_of_the_drill_ends_with_the_guard() {
        let changed = policy("Drill7", "1");
        assert!(!is_in(&changed));
        for (operation, mut body, first) in [
            ("CreateKey", json!({}), "Drill"),
            ("ReplicateKey", json!({ "KeyId": "k" }), "Drill"),
            ("PutKeyPolicy", json!({ "Policy": changed }), "Drill7"),
        ] {
            add("1", operation, &mut body);
            let text = body["Policy"].as_str().unwrap();
            let document: Value = serde_json::from_str(text).unwrap();
            assert_eq!(document["Statement"][0]["Sid"], first);
            assert!(is_in(text), "{operation}");
        }
        let mut body = json!({ "KeyId": "k" });
        add("1", "Encrypt", &mut body);
        assert_eq!(body, json!({ "KeyId": "k" }));
    }
}
