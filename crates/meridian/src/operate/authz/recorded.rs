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

/// Members of a request, and the condition keys that have the same values.
const CONDITIONS: [(&str, &str); 22] = [
    ("signingAlgorithm", "kms:SigningAlgorithm"),
    ("messageType", "kms:MessageType"),
    ("macAlgorithm", "kms:MacAlgorithm"),
    ("keyPairSpec", "kms:DataKeyPairSpec"),
    ("keyAgreementAlgorithm", "kms:KeyAgreementAlgorithm"),
    ("granteePrincipal", "kms:GranteePrincipal"),
    ("retiringPrincipal", "kms:RetiringPrincipal"),
    ("operations", "kms:GrantOperations"),
    ("replicaRegion", "kms:ReplicaRegion"),
    ("primaryRegion", "kms:PrimaryRegion"),
    ("wrappingAlgorithm", "kms:WrappingAlgorithm"),
    ("wrappingKeySpec", "kms:WrappingKeySpec"),
    ("expirationModel", "kms:ExpirationModel"),
    ("rotationPeriodInDays", "kms:RotationPeriodInDays"),
    (
        "pendingWindowInDays",
        "kms:ScheduleKeyDeletionPendingWindowInDays",
    ),
    (
        "bypassPolicyLockoutSafetyCheck",
        "kms:BypassPolicyLockoutSafetyCheck",
    ),
    ("tagKeys", "aws:TagKeys"),
    ("roleSessionName", "sts:RoleSessionName"),
    ("externalId", "sts:ExternalId"),
    ("sourceIdentity", "sts:SourceIdentity"),
    ("policyArn", "iam:PolicyARN"),
    ("permissionsBoundary", "iam:PermissionsBoundary"),
];
/// The same for CreateKey, with the defaults.
const NEW_KEY_CONDITIONS: [(&str, &str, &str); 4] = [
    ("keySpec", "kms:KeySpec", "SYMMETRIC_DEFAULT"),
    ("keyUsage", "kms:KeyUsage", "ENCRYPT_DECRYPT"),
    ("origin", "kms:KeyOrigin", "AWS_KMS"),
    ("multiRegion", "kms:MultiRegion", "false"),
];

/// The parts of a denied request that policies can test.
#[derive(Debug, Default)]
pub(super) struct RecordedRequest {
    pub(super) principal: String,
    pub(super) action: String,
    pub(super) key: Option<String>,
    pub(super) alias: Option<String>,
    /// The denial's message.
    pub(super) message: String,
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
        if !text("/errorCode")?.starts_with("AccessDenied") {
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
        let conditions = [
            ("aws:SourceIp", text("/sourceIPAddress")),
            ("aws:UserAgent", text("/userAgent")),
            ("kms:EncryptionAlgorithm", text(&algorithm)),
            ("kms:ViaService", host.as_deref()),
            ("aws:ViaAWSService", service.and(Some("true"))),
            ("aws:CalledVia", service),
            ("aws:CalledViaFirst", service),
            ("aws:CalledViaLast", service),
            ("kms:RequestAlias", alias),
            ("aws:SecureTransport", Some(is_tls.as_str())),
        ];
        let pairs = record.pointer(&pairs).and_then(Value::as_object);
        let pairs = pairs.into_iter().flatten();
        let context = conditions
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .chain(pairs.map(|(name, value)| (encryption_context_key(name), value.as_str())))
            .filter_map(|(name, value)| Some((name, value?.to_owned())));
        let key = word_after("on resource: ").filter(|arn| arn.starts_with("arn:"));
        // An action on an alias needs permission on its target too.
        let target = text("/requestParameters/targetKeyId");
        let key = key
            .filter(|arn| target.is_none() || arn.contains(":key/"))
            .or(target);
        let key = key.or(text(&key_id)).or(text("/resources/0/ARN"));
        Some(Self {
            principal: text("/userIdentity/arn")
                .or(word_after("User: "))?
                .to_owned(),
            action: action.to_owned(),
            key: key.map(str::to_owned),
            alias: text("/requestParameters/aliasName").map(str::to_owned),
            message: message.to_owned(),
            region: region.parse().ok(),
            context: context.chain(member_conditions(record)).collect(),
        })
    }
}

/// Returns `true` if a denial's message blames something else than the replay does. `policies` has
/// the source of each replayed policy, and whether a Deny in it applies.
pub(super) fn blames_other_cause(message: &str, policies: &[(&str, bool)]) -> bool {
    let has_deny = |of: &str| policies.iter().any(|it| it.1 && it.0.starts_with(of));
    let sources = [
        ("resource-based", "resource"),
        ("identity-based", "identity"),
        ("permissions boundary", "boundary"),
        ("session policy", "session"),
    ];
    let blamed = sources.iter().find(|it| message.contains(it.0));
    let blamed = blamed.map_or("", |it| it.1);
    message.contains(" explicit deny") && !has_deny(blamed)
        || message.contains(" because no ") && has_deny("")
        || blamed == "session" && !policies.iter().any(|it| it.0 == blamed)
}

/// Returns the condition keys that a request's members give it.
fn member_conditions(record: &Value) -> Vec<(String, String)> {
    let member = |name: &str| record.get("requestParameters")?.get(name);
    let list = |name: &str| match member(name) {
        Some(Value::Array(items)) => Vec::from_iter(items),
        one => Vec::from_iter(one.filter(|value| !value.is_null())),
    };
    let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
    let mut found = Vec::new();
    for (name, key) in CONDITIONS {
        found.extend(
            list(name)
                .into_iter()
                .map(|value| (key.to_owned(), text(value))),
        );
    }
    if record
        .get("eventName")
        .is_some_and(|name| name == "CreateKey")
    {
        for (name, key, default) in NEW_KEY_CONDITIONS {
            found.push((
                key.to_owned(),
                member(name).map_or(default.to_owned(), text),
            ));
        }
    }
    for tag in list("tags") {
        // KMS and IAM name the members of a tag differently.
        let part = |kms, iam| tag.get(kms).or(tag.get(iam)).map(text).unwrap_or_default();
        let key = part("tagKey", "key");
        found.push((format!("aws:RequestTag/{key}"), part("tagValue", "value")));
        found.push(("aws:TagKeys".to_owned(), key));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_must_have_the_cause_that_the_message_blames() {
        let deny = "on resource: k with an explicit deny in an identity-based policy";
        let lack = "on resource: k because no identity-based policy allows the action";
        let session = "on resource: k because no session policy allows the action";
        for (message, policy, is_other) in [
            (deny, ("identity", true), false),
            (deny, ("identity", false), true),
            (deny, ("resource", true), true),
            (lack, ("identity", false), false),
            (lack, ("resource", true), true),
            (session, ("identity", false), true),
            (session, ("session", false), false),
            ("", ("identity", true), false),
        ] {
            let found = blames_other_cause(message, &[policy]);
            assert_eq!(found, is_other, "{message} {policy:?}");
        }
    }
}
