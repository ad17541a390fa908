//! Finds a policy in what the AWS CLI prints.

use serde_json::{Deserializer, Value};

/// Where the responses of KMS and IAM have a policy, and where `--query` leaves it.
const PLACES: [&str; 5] = [
    "/PolicyVersion/Document",
    "/PolicyDocument",
    "/Document",
    "/Policy",
    "",
];

/// Returns the policy in the saved output of a command such as `aws kms get-key-policy`.
///
/// Any other text is returned as it is, so that the policy's parser can say what is wrong with it.
pub fn policy_document(text: &str) -> String {
    let mut values = Deserializer::from_str(text).into_iter::<Value>();
    let Some(Ok(output)) = values.next() else {
        return text.to_owned();
    };
    let (first, rest) = text.split_at(values.byte_offset());
    // With `--output text`, the name of a key policy follows it.
    if rest.trim() == "default" {
        return first.to_owned();
    }
    let is_wrapped = rest.trim().is_empty() && output.get("Statement").is_none();
    let found = PLACES.iter().find_map(|it| output.pointer(it));
    match found.filter(|_| is_wrapped) {
        Some(Value::String(document)) => document.clone(),
        Some(document) if *document != output => document.to_string(),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_saved_output_gives_the_policy_and_other_text_stays() {
        let policy = json!({ "Statement": [{ "Effect": "Allow" }] });
        let text = policy.to_string();
        for saved in [
            json!({ "Policy": text, "PolicyName": "default" }).to_string(),
            json!({ "RoleName": "a", "PolicyDocument": policy }).to_string(),
            json!({ "PolicyVersion": { "Document": policy } }).to_string(),
            json!(text).to_string(),
            format!("{text}\tdefault\n"),
        ] {
            assert_eq!(policy_document(&saved), text, "{saved}");
        }
        for other in ["", "{ }", r#"{"Statement": [], "Policy": "a"}"#, "{} {}"] {
            assert_eq!(policy_document(other), other);
        }
    }
}
