//! What a record of CloudTrail says about the use of a key [CT:userIdentity].

use kms_types::{GrantOperation, KeyArn};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

use super::EVENT_SOURCE;
use crate::{json::Lenient, traffic::Call};

/// Condition keys, and the request parameters that give them (section 9.7).
const PARAMETERS: [(&str, &str); 8] = [
    ("kms:signingalgorithm", "signingAlgorithm"),
    ("kms:messagetype", "messageType"),
    ("kms:macalgorithm", "macAlgorithm"),
    ("kms:keyagreementalgorithm", "keyAgreementAlgorithm"),
    ("kms:datakeypairspec", "keyPairSpec"),
    ("kms:grantoperations", "operations"),
    ("kms:granteeprincipal", "granteePrincipal"),
    ("kms:retiringprincipal", "retiringPrincipal"),
];

/// The members that matter. A trail has records of every service, so that none is demanded.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Record {
    pub(super) event_source: String,
    pub(super) event_name: String,
    pub(super) event_time: String,
    pub(super) user_identity: Value,
    pub(super) request_parameters: Value,
    pub(super) resources: Value,
    pub(super) error_code: Option<String>,
    pub(super) error_message: Option<String>,
    #[serde(rename = "sourceIPAddress")]
    pub(super) source_ip: Option<String>,
    pub(super) vpc_endpoint_id: Option<String>,
    /// LookupEvents has the record in here, as text.
    #[serde(rename = "CloudTrailEvent")]
    pub(super) wrapped: Option<String>,
}

impl Record {
    /// Its uses of keys, or why it has none.
    pub(super) fn calls(&self) -> Result<Vec<Call>, &'static str> {
        use GrantOperation as O;
        if self.event_source != EVENT_SOURCE {
            return Err("records of other services");
        }
        let operations = match self.event_name.parse() {
            Err(_) if self.event_name == "ReEncrypt" => vec![O::ReEncryptFrom, O::ReEncryptTo],
            Err(_) | Ok(O::RetireGrant) => return Err("calls that manage keys or need none"),
            Ok(operation) => vec![operation],
        };
        let calls = operations.into_iter().map(|operation| self.call(operation));
        calls
            .collect::<Option<_>>()
            .ok_or("records that name no key or no caller")
    }

    fn call(&self, operation: GrantOperation) -> Option<Call> {
        let [key_id, context, algorithm] = match operation {
            GrantOperation::ReEncryptFrom => [
                "sourceKeyId",
                "sourceEncryptionContext",
                "sourceEncryptionAlgorithm",
            ],
            GrantOperation::ReEncryptTo => [
                "destinationKeyId",
                "destinationEncryptionContext",
                "destinationEncryptionAlgorithm",
            ],
            _ => ["keyId", "encryptionContext", "encryptionAlgorithm"],
        };
        let parameters = &self.request_parameters;
        let identity = &self.user_identity;
        let principal = self.principal()?;
        let constraint = self.constraint().map(|(_, pairs)| pairs);
        let context = constraint.unwrap_or(parameters.at(context)).pairs();
        let session = identity
            .text("arn")
            .rsplit('/')
            .next()
            .filter(|_| identity.text("type") == "AssumedRole");
        Some(Call {
            operation,
            key: self.key(operation)?,
            key_id: parameters.optional(key_id),
            session: session.map(str::to_owned),
            via: self
                .service(&context)
                .filter(|_| principal.starts_with("arn:")),
            principal,
            context,
            conditions: self.conditions(algorithm),
            source_ip: self.source_ip.as_ref().and_then(|text| text.parse().ok()),
            vpc_endpoint: self.vpc_endpoint_id.clone(),
            recorded_error: self.error(),
        })
    }

    fn principal(&self) -> Option<String> {
        let identity = &self.user_identity;
        match identity.text("type") {
            "AssumedRole" => identity
                .at("sessionContext")
                .at("sessionIssuer")
                .optional("arn"),
            // The owner of a key learns no more of a caller from another account.
            "AWSAccount" => Some(format!("arn:aws:iam::{}:root", identity.text("accountId"))),
            _ => identity.optional("arn").or(identity.optional("invokedBy")),
        }
    }

    /// Where a record says only `AWS Internal`, a name in the context such as `aws:s3:arn` tells
    /// it.
    fn service(&self, context: &BTreeMap<String, String>) -> Option<String> {
        let said = self.user_identity.optional("invokedBy")?;
        let mut names = context.keys().filter(|_| said == "AWS Internal");
        match names.find_map(|name| name.strip_prefix("aws:")?.split_once(':')) {
            Some(("ebs", _)) => Some("ec2.amazonaws.com".to_owned()),
            Some((service, _)) => Some(format!("{service}.amazonaws.com")),
            None => Some(said),
        }
    }

    fn key(&self, operation: GrantOperation) -> Option<KeyArn> {
        let resources = self
            .resources
            .items()
            .iter()
            .map(|resource| resource.text("ARN"));
        // A call that was denied has neither parameters nor resources, only its message.
        let words = self
            .error_message
            .iter()
            .flat_map(|message| message.split(' '));
        let mut keys = resources.chain(words).filter_map(|text| text.parse().ok());
        match operation {
            GrantOperation::ReEncryptTo => keys.next_back(),
            _ => keys.next(),
        }
    }

    /// To policies the constraint of a new grant is its encryption context (section 9.7).
    fn constraint(&self) -> Option<(&'static str, &Value)> {
        let constraints = self.request_parameters.get("constraints")?;
        let equals = constraints.get("encryptionContextEquals");
        let subset = constraints.get("encryptionContextSubset");
        Some("EncryptionContextEquals")
            .zip(equals)
            .or(Some("EncryptionContextSubset").zip(subset))
    }

    fn conditions(&self, algorithm: &str) -> BTreeMap<String, Vec<String>> {
        let mut conditions: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut add = |key: &str, value: &Value| {
            for text in value.texts() {
                conditions
                    .entry(key.to_owned())
                    .or_default()
                    .push(text.to_owned());
            }
        };
        for (key, parameter) in PARAMETERS {
            add(key, self.request_parameters.at(parameter));
        }
        match self.event_name.starts_with("GenerateDataKey") {
            true => add("kms:encryptionalgorithm", &"SYMMETRIC_DEFAULT".into()),
            false => add(
                "kms:encryptionalgorithm",
                self.request_parameters.at(algorithm),
            ),
        }
        add(
            "kms:grantconstrainttype",
            &self.constraint().map(|(kind, _)| kind).into(),
        );
        let session = self.user_identity.at("sessionContext");
        add("aws:sourceidentity", session.at("sourceIdentity"));
        add(
            "aws:multifactorauthpresent",
            session.at("attributes").at("mfaAuthenticated"),
        );
        conditions
    }

    /// In the words that the caller saw.
    fn error(&self) -> Option<String> {
        match self.error_code.as_deref()? {
            "DryRunOperationException" => None,
            "AccessDenied" => Some("AccessDeniedException".to_owned()),
            code => Some(code.to_owned()),
        }
    }
}
