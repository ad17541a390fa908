//! Rebuilds a request from its audit record.

use kms_admin::OperatorError;
use kms_audit::{Filter, Page, Question, Term, TermKind};
use kms_types::Region;
use serde_json::Value;

use super::encryption_context_key;
use crate::{
    failure::Failure,
    operate::{
        audit::{Asked, Place},
        query_error::EventError,
        target::Target,
    },
};

/// Fields of a record, and the condition keys that have the same value.
const CONDITIONS: [(&str, &str); 13] = [
    ("/sourceIPAddress", "aws:SourceIp"),
    ("/userAgent", "aws:UserAgent"),
    (
        "/requestParameters/signingAlgorithm",
        "kms:SigningAlgorithm",
    ),
    ("/requestParameters/messageType", "kms:MessageType"),
    ("/requestParameters/macAlgorithm", "kms:MacAlgorithm"),
    ("/requestParameters/keyPairSpec", "kms:DataKeyPairSpec"),
    (
        "/requestParameters/keyAgreementAlgorithm",
        "kms:KeyAgreementAlgorithm",
    ),
    (
        "/requestParameters/granteePrincipal",
        "kms:GranteePrincipal",
    ),
    (
        "/requestParameters/retiringPrincipal",
        "kms:RetiringPrincipal",
    ),
    ("/requestParameters/replicaRegion", "kms:ReplicaRegion"),
    ("/requestParameters/primaryRegion", "kms:PrimaryRegion"),
    (
        "/requestParameters/wrappingAlgorithm",
        "kms:WrappingAlgorithm",
    ),
    ("/requestParameters/wrappingKeySpec", "kms:WrappingKeySpec"),
];

/// The parts of a denied request that policies can test.
#[derive(Debug, Default)]
pub(super) struct RecordedRequest {
    pub(super) principal: String,
    pub(super) action: String,
    pub(super) key: Option<String>,
    pub(super) region: Option<Region>,
    pub(super) context: Vec<(String, String)>,
}

impl RecordedRequest {
    /// Returns `true` if the request used a key that only its ciphertext or grant token named.
    pub(super) fn lacks_key(&self) -> bool {
        let actions = ["kms:Decrypt", "kms:ReEncryptFrom", "kms:RetireGrant"];
        self.key.is_none() && actions.contains(&self.action.as_str())
    }

    /// Searches the audit logs of all Regions.
    pub(super) async fn find(access: &Target, event_id: &str) -> Result<Self, Failure> {
        let id = event_id.trim().to_lowercase();
        let nodes = Asked::of(&Place::everywhere(access.clone(), false)).await?;
        let filter = Filter {
            terms: vec![Term::new(TermKind::EventId, &id)],
            ..Filter::default()
        };
        let page = Page {
            limit: 1,
            before: None,
        };
        let found = nodes.ask(&Question::Events(filter, page), 1).await?;
        let coverage = &found.events.coverage;
        let is_complete = found.unseen.is_empty()
            && coverage.gaps.is_empty()
            && coverage.damaged_lines + coverage.missing_records == 0;
        let event = match found.events.events.first() {
            Some(event) => event,
            None if is_complete => return Err(EventError::NotFound(id).into()),
            None => return Err(EventError::IncompleteSearch(id).into()),
        };
        let record = serde_json::from_str(&event.record)
            .map_err(|error| OperatorError::OtherAnswer(error.to_string()))?;
        Ok(Self::parse(&record).ok_or(EventError::NotADenial(id))?)
    }

    fn parse(record: &Value) -> Option<Self> {
        let text = |pointer: &str| record.pointer(pointer).and_then(Value::as_str);
        if text("/eventSource")? != "kms.amazonaws.com"
            || !text("/errorCode")?.starts_with("AccessDenied")
        {
            return None;
        }
        // One operation may need several permissions. Only the message says which was missing.
        let message = text("/errorMessage")?;
        let word_after = |label: &str| message.split_once(label)?.1.split_whitespace().next();
        let action = word_after("to perform: ")?;
        let [key_id, algorithm, pairs] = match action {
            "kms:ReEncryptFrom" => [
                "sourceKeyId",
                "sourceEncryptionAlgorithm",
                "sourceEncryptionContext",
            ],
            "kms:ReEncryptTo" => [
                "destinationKeyId",
                "destinationEncryptionAlgorithm",
                "destinationEncryptionContext",
            ],
            _ => ["keyId", "encryptionAlgorithm", "encryptionContext"],
        }
        .map(|name| format!("/requestParameters/{name}"));
        let alias = text(&key_id).and_then(|id| id.get(id.find("alias/")?..));
        let is_tls = record.get("tlsDetails").is_some().to_string();
        // A service that calls as itself has no ARN, and needs none of these.
        let service = text("/userIdentity/arn").and(text("/userIdentity/invokedBy"));
        let region = text("/awsRegion")?;
        let host =
            service.map(|name| name.replace(".amazonaws.", &format!(".{region}.amazonaws.")));
        let conditions = CONDITIONS.map(|(field, name)| (name, text(field)));
        let conditions = conditions.into_iter().chain([
            ("kms:EncryptionAlgorithm", text(&algorithm)),
            ("kms:ViaService", host.as_deref()),
            ("aws:ViaAWSService", service.and(Some("true"))),
            ("aws:CalledVia", service),
            ("aws:CalledViaFirst", service),
            ("aws:CalledViaLast", service),
            ("kms:RequestAlias", alias),
            ("aws:SecureTransport", Some(is_tls.as_str())),
        ]);
        let pairs = record.pointer(&pairs).and_then(Value::as_object);
        let pairs = pairs.into_iter().flatten();
        let context = conditions
            .map(|(name, value)| (name.to_owned(), value))
            .chain(pairs.map(|(name, value)| (encryption_context_key(name), value.as_str())))
            .filter_map(|(name, value)| Some((name, value?.to_owned())));
        let key = word_after("on resource: ").filter(|arn| arn.contains(":key/"));
        let key = key.or(text(&key_id)).or(text("/resources/0/ARN"));
        Some(Self {
            principal: text("/userIdentity/arn")
                .or(word_after("User: "))?
                .to_owned(),
            action: action.to_owned(),
            key: key.map(str::to_owned),
            region: region.parse().ok(),
            context: context.collect(),
        })
    }
}
