//! LookupEvents of CloudTrail in JSON 1.1 [CT:LookupEvents]; its parameters are those of a Query
//! call from here on.

use http::HeaderMap;
use kms_ops::iam::{Action, Answer, Params, Tree};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

use crate::ApiError;

/// Two spellings are in use: SDKs for Python and the aws CLI send the longer one.
const TARGETS: [&str; 2] = [
    "com.amazonaws.cloudtrail.v20131101.CloudTrail_20131101.LookupEvents",
    "CloudTrail_20131101.LookupEvents",
];

/// The action that the headers name.
pub(crate) fn action(headers: &HeaderMap) -> Result<Action, ApiError> {
    let mut targets = headers.get_all("x-amz-target").iter();
    match (targets.next(), targets.next()) {
        (Some(target), None) if TARGETS.iter().any(|known| target == known) => {
            Ok(Action::LookupEvents)
        }
        _ => Err(ApiError::silent("UnknownOperationException")),
    }
}

/// The members of a request by their flat names; a list has `Name.member.N`.
pub(crate) fn params(object: Map<String, Value>) -> Result<Params, ApiError> {
    let mut flat = BTreeMap::new();
    for (name, value) in object {
        flatten(name, value, &mut flat)?;
    }
    Ok(Params::new(flat))
}

fn flatten(
    name: String,
    value: Value,
    flat: &mut BTreeMap<String, String>,
) -> Result<(), ApiError> {
    match value {
        Value::Null => {}
        Value::String(text) => {
            flat.insert(name, text);
        }
        Value::Number(number) => {
            flat.insert(name, number.to_string());
        }
        Value::Array(items) => {
            for (item, number) in items.into_iter().zip(1..) {
                flatten(format!("{name}.member.{number}"), item, flat)?;
            }
        }
        Value::Object(members) => {
            for (member, value) in members {
                flatten(format!("{name}.{member}"), value, flat)?;
            }
        }
        Value::Bool(_) => return Err(ApiError::silent("SerializationException")),
    }
    Ok(())
}

/// The body of an answer.
pub(crate) fn answer(answer: &Answer) -> Value {
    answer.as_ref().map_or_else(|| json!({}), as_json)
}

fn as_json(tree: &Tree) -> Value {
    match tree {
        Tree::Text(text) => text.as_str().into(),
        Tree::Number(number) => (*number).into(),
        Tree::List(items) | Tree::Map(items) => items.iter().map(as_json).collect(),
        Tree::Struct(members) => {
            let member = |(name, value): &(&str, Tree)| ((*name).to_owned(), as_json(value));
            Value::Object(members.iter().map(member).collect())
        }
    }
}

/// CloudTrail's name for a refusal that IAM names otherwise.
pub(crate) fn renamed(error: ApiError) -> ApiError {
    let (code, status) = match error.code {
        "AccessDenied" => ("AccessDeniedException", 400),
        "Throttling" => ("ThrottlingException", 400),
        "InvalidClientTokenId" => ("UnrecognizedClientException", 400),
        "ServiceUnavailable" => ("ServiceUnavailableException", 503),
        "ServiceFailure" => ("InternalFailure", 500),
        code => (code, error.status),
    };
    ApiError {
        status,
        code,
        ..error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_have_flat_names() {
        let object = json!({
            "LookupAttributes": [{ "AttributeKey": "EventName", "AttributeValue": "Decrypt" }],
            "StartTime": 1_766_000_000.5, "MaxResults": 7, "NextToken": null,
        });
        let Value::Object(object) = object else {
            panic!("an object")
        };
        let params = params(object).unwrap();
        let read: Vec<(&str, &str)> = params.iter().collect();
        assert_eq!(
            read,
            [
                ("LookupAttributes.member.1.AttributeKey", "EventName"),
                ("LookupAttributes.member.1.AttributeValue", "Decrypt"),
                ("MaxResults", "7"),
                ("StartTime", "1766000000.5"),
            ]
        );
    }

    #[test]
    fn answers_keep_numbers_and_lists() {
        let event = Tree::Struct(vec![
            ("EventTime", Tree::Number(7)),
            ("EventId", "a".into()),
        ]);
        let tree = Tree::Struct(vec![("Events", Tree::List(vec![event]))]);
        let wanted = json!({ "Events": [{ "EventTime": 7, "EventId": "a" }] });
        assert_eq!(answer(&Some(tree)), wanted);
    }
}
