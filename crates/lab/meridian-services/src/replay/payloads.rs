//! Finds the user's own data in the emulator's traffic. It has checksums, and is never translated.

use http::{HeaderMap, request::Parts};
use serde::de::IgnoredAny;
use std::collections::HashSet;

use super::{Ids, pieces, translated};
use crate::{headers::HeadersExt, protocol};

/// The members that hold payloads or their checksums, by signing name.
const MEMBERS: [(&str, &str); 9] = [
    (
        "dynamodb",
        "Attributes ExclusiveStartKey ExpressionAttributeNames ExpressionAttributeValues Item \
         Items Key Keys LastEvaluatedKey NewImage OldImage Responses S SS Statement",
    ),
    ("events", "Detail Resources"),
    ("lambda", "S3Key"),
    ("logs", "filterPattern message"),
    (
        "s3",
        "ContinuationToken Key KeyMarker Marker NextContinuationToken NextKeyMarker NextMarker \
         Prefix StartAfter continuation-token key-marker marker prefix start-after",
    ),
    ("secretsmanager", "SecretString"),
    ("sns", "Message StringValue Subject"),
    (
        "sqs",
        "Body MD5OfBody MD5OfMessageAttributes MD5OfMessageBody MessageAttributes MessageBody \
         StringValue",
    ),
    ("states", "input output"),
];

/// Marks a request without a signature that is known to be S3's.
#[derive(Clone)]
pub(crate) struct AnonymousS3;

/// Where the bodies of one request and its response have payloads.
pub(super) struct Payloads {
    pub(super) fills_request: bool,
    is_invocation: bool,
    /// Whether the path has an object's key after the bucket.
    names_object: bool,
    is_parameter_store: bool,
    members: Vec<&'static str>,
}

impl Payloads {
    pub(super) fn of(head: &Parts) -> Self {
        let service = protocol::signing_name(head);
        let is_invocation = match service.as_deref() {
            Some("lambda") => head
                .uri
                .path()
                .trim_end_matches('/')
                .ends_with("invocations"),
            service => service == Some("execute-api"),
        };
        // An unsigned request is an application's or S3's, unless it names an API, as Cognito's do.
        let is_s3 = service
            .as_deref()
            .map_or(protocol::target(head).is_empty(), |it| it == "s3");
        let is_deletion = head.uri.query().is_some_and(|it| it.starts_with("delete"));
        let members = MEMBERS
            .iter()
            .filter(|it| service.as_deref().is_none_or(|name| name == it.0));
        Self {
            fills_request: is_invocation || is_s3 && !is_deletion,
            is_invocation,
            names_object: service.as_deref() == Some("s3")
                && !head.uri.path().starts_with("/v20180820/")
                || head.extensions.get::<AnonymousS3>().is_some(),
            is_parameter_store: service.as_deref() == Some("ssm"),
            members: members.flat_map(|it| it.1.split(' ')).collect(),
        }
    }

    pub(super) fn fills_response(&self, headers: &HeaderMap) -> bool {
        let kind = headers.text("content-type").unwrap_or_default();
        self.is_invocation || headers.contains_key("etag") || kind.contains("eventstream")
    }

    /// Translates the ids in a URL, except in the keys of objects.
    pub(super) fn translated_url(&self, url: &str, ids: &Ids) -> Vec<u8> {
        if !self.names_object {
            return translated(url.as_bytes(), ids);
        }
        let (path, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        let slash = path.match_indices('/').find(|(at, _)| *at > 0);
        let (bucket, key) = path.split_at(slash.map_or(path.len(), |(at, _)| at));
        let query = self.translated(query.as_bytes(), ids, &HashSet::new());
        [translated(bucket.as_bytes(), ids), key.into(), query].concat()
    }

    /// Translates the ids outside of payloads, which include `parameter_values`. Keeps the length
    /// of the text.
    pub(super) fn translated(
        &self,
        mut text: &[u8],
        ids: &Ids,
        parameter_values: &HashSet<String>,
    ) -> Vec<u8> {
        let mut result = Vec::with_capacity(text.len());
        while let Some(piece) = pieces(text).next() {
            text = text.get(piece.len()..).unwrap_or_default();
            let is_member =
                piece.len() <= 32 && self.members.iter().any(|it| it.as_bytes() == piece);
            let before = result.last().copied().unwrap_or(b'&');
            let is_clients_value = self.is_parameter_store
                && piece == b"Value"
                && json_string(text).is_some_and(|it| parameter_values.contains(&it));
            let length = if is_member || is_clients_value {
                value_length(before, text)
            } else {
                0
            };
            result.extend(ids.get(piece).map_or(piece, Vec::as_slice));
            result.extend(text.split_off(..length).unwrap_or_default());
        }
        result
    }
}

/// Returns the value of the member whose name ends before `rest`.
fn json_string(rest: &[u8]) -> Option<String> {
    let value = rest
        .strip_prefix(b"\"")?
        .trim_ascii_start()
        .strip_prefix(b":")?;
    serde_json::Deserializer::from_slice(value)
        .into_iter()
        .next()?
        .ok()
}

/// Returns how much of `rest` is the value of the name between `before` and it: in JSON, XML or a
/// form.
fn value_length(before: u8, rest: &[u8]) -> usize {
    let until = |end| rest.iter().position(|it| *it == end).unwrap_or(rest.len());
    match (before, rest) {
        (b'"', [b'"', after @ ..]) if let [b':', value @ ..] = after.trim_ascii_start() => {
            let mut values = serde_json::Deserializer::from_slice(value).into_iter::<IgnoredAny>();
            values.next();
            rest.len() - value.len() + values.byte_offset()
        }
        (b'<', [b'>', ..]) => until(b'<'),
        (b'?' | b'&' | b'.', [b'=', ..]) => until(b'&'),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn payloads(path: &str, header: &str, value: &str) -> Payloads {
        let request = http::Request::post(path).header(header, value);
        Payloads::of(&request.body(()).unwrap().into_parts().0)
    }

    fn signed(path: &str, service: &str) -> Payloads {
        let credential = format!("Credential=a/b/c/{service}/aws4_request");
        payloads(path, "authorization", &credential)
    }

    #[test]
    fn an_id_is_translated_beside_a_payload_but_not_in_it() {
        let ids = Ids::from([(b"old".to_vec(), b"new".to_vec())]);
        for (service, text) in [
            ("sqs", r#"{"MessageBody" : "old \" old", "QueueUrl": "ID"}"#),
            (
                "sqs",
                r#"{"A": "Body", "B": "ID", "MessageAttributes": {"old": {}}}"#,
            ),
            (
                "sqs",
                "A=ID&Entry.1.MessageBody=old+old&B=ID&MessageBody=old",
            ),
            ("sqs", "<Body>old</Body><MessageId>ID</MessageId>"),
            (
                "dynamodb",
                r#"{"Item": {"old": {"L": [{"S": "old"}]}}, "A": "ID"}"#,
            ),
            ("sqs", "MessageBody=old&B=ID"),
            ("ec2", r#"{"Body": "ID"}"#),
        ] {
            let found = signed("/", service).translated(
                text.replace("ID", "old").as_bytes(),
                &ids,
                &HashSet::new(),
            );
            assert_eq!(String::from_utf8(found).unwrap(), text.replace("ID", "new"));
        }
    }

    #[test]
    fn an_unsigned_request_that_names_an_api_is_not_an_upload() {
        assert!(!payloads("/", "x-amz-target", "Cognito.InitiateAuth").fills_request);
        let unsigned = payloads("/", "x-amz-target", "AmazonSQS.SendMessage");
        assert!(unsigned.members.contains(&"MessageBody"));
        assert!(payloads("/bucket/key", "host", "localhost").fills_request);
        assert!(signed("/2015-03-31/functions/a/invocations", "lambda").fills_request);
        assert!(!signed("/bucket?delete", "s3").fills_request);
    }
}
