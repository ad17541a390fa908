//! What a record of CloudTrail says about the use of a key [CT:userIdentity].

mod caller;
pub mod sql_value;

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_types::{AccountId, GrantOperation, KeyArn, KeyRef, Operation, Region, Timestamp};
use serde_json::Value;
use std::collections::BTreeMap;

use crate::{account::Account, json::Lenient, service_name, traffic::Call};

/// `eventSource` of the records of KMS.
pub const EVENT_SOURCE: &str = "kms.amazonaws.com";
pub const OTHER_ACCOUNTS: NoCall = NoCall::Irrelevant("records of other accounts");
const FAILED: NoCall = NoCall::Irrelevant("failed calls that reached no key");
/// Fields that tables hold as text.
const NESTED_FIELDS: [&str; 4] = [
    "userIdentity",
    "requestParameters",
    "resources",
    "additionalEventData",
];
/// Events of KMS that are not operations of its API.
const SERVICE_EVENTS: [&str; 4] = [
    "DeleteExpiredKeyMaterial",
    "DeleteKey",
    "RotateKey",
    "SynchronizeMultiRegionKey",
];
/// A request that failed with one of these may have succeeded when it was repeated.
const TRANSIENT_ERRORS: [&str; 4] = ["Throttling", "Internal", "Timeout", "Unavailable"];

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

/// A record of any service. No field is required, and names of fields may be in any case.
pub struct Record(Value);

/// Why a record is not counted as a call.
pub enum NoCall {
    /// It cannot affect the verdict.
    Irrelevant(&'static str),
    /// It may be a use of a key.
    NotUnderstood(&'static str),
}

impl Record {
    pub fn new(mut fields: Value) -> Self {
        for (name, value) in fields.as_object_mut().into_iter().flatten() {
            if NESTED_FIELDS
                .iter()
                .any(|nested| nested.eq_ignore_ascii_case(name))
                && let Some(parsed) = value.as_str().and_then(sql_value::parse)
            {
                *value = parsed;
            }
        }
        Self(fields)
    }

    pub fn field(&self, name: &str) -> &Value {
        self.0.field(name)
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.field_text(name)
    }

    pub fn region(&self) -> Option<Region> {
        self.text("awsRegion")?.parse().ok()
    }

    /// Its uses of keys, or why it has none.
    pub fn calls(&self, account: &Account) -> Result<Vec<Call>, NoCall> {
        let operations = self.operations()?;
        let parameters = self.field("requestParameters");
        if !parameters.is_object() && !parameters.is_null() {
            return Err(NoCall::NotUnderstood(
                "the request parameters cannot be read",
            ));
        }
        let calls = operations
            .into_iter()
            .map(|operation| self.call(operation, account));
        calls
            .collect::<Option<_>>()
            .ok_or_else(|| self.without_key(account))
    }

    /// As [`Self::calls`], for a record that a node has written. It names its caller and its keys
    /// in full, and has `tlsDetails` exactly if the request used TLS.
    pub(crate) fn calls_at_node(&self) -> Result<Vec<Call>, NoCall> {
        let mut calls = self.calls(&Account::empty(AccountId::SYSTEM))?;
        let service = self.field("userIdentity").field_text("invokedBy");
        for call in &mut calls {
            // A node records the service's configured name, and nothing else indicates one.
            match service {
                Some(name) if call.is_service_principal() => call.principal = name.to_owned(),
                _ => call.via = service.map(str::to_owned),
            }
            if self.field("tlsDetails").is_null() {
                call.conditions
                    .insert("aws:securetransport".into(), vec!["false".into()]);
            }
        }
        Ok(calls)
    }

    fn operations(&self) -> Result<Vec<GrantOperation>, NoCall> {
        const MANAGEMENT: NoCall = NoCall::Irrelevant("calls that manage keys or need none");
        // A query that selects the records of KMS may leave the source out.
        let source = self.text("eventSource").unwrap_or(EVENT_SOURCE);
        let service = source.trim().split(['.', '-']).next().unwrap_or_default();
        if !service.eq_ignore_ascii_case("kms") {
            return Err(NoCall::Irrelevant("records of other services"));
        }
        let name = self.text("eventName").unwrap_or_default();
        let is_named = |known: &str| known.eq_ignore_ascii_case(name);
        match GrantOperation::ALL
            .iter()
            .find(|operation| is_named(operation.as_str()))
        {
            Some(GrantOperation::RetireGrant) => Err(MANAGEMENT),
            Some(operation) => Ok(vec![*operation]),
            None if is_named("ReEncrypt") => Ok(vec![
                GrantOperation::ReEncryptFrom,
                GrantOperation::ReEncryptTo,
            ]),
            None if Operation::ALL
                .iter()
                .any(|operation| is_named(operation.name()))
                || SERVICE_EVENTS.into_iter().any(is_named)
                || self.text("eventType") == Some("AwsServiceEvent") =>
            {
                Err(MANAGEMENT)
            }
            None if self.has_failed() => Err(FAILED),
            None => Err(NoCall::NotUnderstood("the operation is unknown")),
        }
    }

    fn has_failed(&self) -> bool {
        self.error()
            .is_some_and(|code| !TRANSIENT_ERRORS.iter().any(|part| code.contains(part)))
    }

    fn caller_account(&self) -> Option<AccountId> {
        self.field("userIdentity")
            .field_text("accountId")?
            .parse()
            .ok()
    }

    fn recipient_account(&self) -> Option<AccountId> {
        self.text("recipientAccountId")?.parse().ok()
    }

    fn without_key(&self, account: &Account) -> NoCall {
        if account.id != AccountId::SYSTEM
            && self.recipient_account().is_some_and(|id| id != account.id)
            && self.caller_account() != Some(account.id)
        {
            OTHER_ACCOUNTS
        } else if self.has_failed() {
            FAILED
        } else {
            NoCall::NotUnderstood("the record does not identify its key")
        }
    }

    fn call(&self, operation: GrantOperation, account: &Account) -> Option<Call> {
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
        let parameters = self.field("requestParameters");
        let identity = self.field("userIdentity");
        let constraint = self.constraint().map(|(_, pairs)| pairs);
        let key_id = parameters.field_text(key_id);
        let mut call = Call {
            operation,
            key: self
                .key(operation)
                .or_else(|| self.resolve(key_id?, account))?,
            key_id: key_id.map(str::to_owned),
            session: caller::session(identity).map(|(_, name)| name.to_owned()),
            via: None,
            principal: caller::principal(identity, account),
            context: constraint.unwrap_or(parameters.field(context)).pairs(),
            conditions: self.conditions(operation, algorithm),
            source_ip: self
                .text("sourceIPAddress")
                .and_then(|text| text.parse().ok()),
            vpc_endpoint: self
                .text("vpcEndpointId")
                .filter(|id| *id != "AWS Internal")
                .map(str::to_owned),
            recorded_error: self.error(),
        };
        match caller::service(self, &call, account) {
            service if !call.is_service_principal() => call.via = service,
            Some(service) if !service_name::is_service(&call.principal) => call.principal = service,
            _ => {}
        }
        Some(call)
    }

    fn key(&self, operation: GrantOperation) -> Option<KeyArn> {
        let resources = self
            .field("resources")
            .items()
            .iter()
            .filter_map(|resource| resource.field_text("ARN"));
        // A call that was denied has neither parameters nor resources, only its message.
        let words = self
            .text("errorMessage")
            .unwrap_or_default()
            .split([' ', '"', '\'', ',', '.']);
        let mut keys = resources.chain(words).filter_map(|text| text.parse().ok());
        match operation {
            GrantOperation::ReEncryptTo => keys.next_back(),
            _ => keys.next(),
        }
    }

    /// Finds the key of a successful call whose record lists no resources.
    fn resolve(&self, key_id: &str, account: &Account) -> Option<KeyArn> {
        let location = || {
            self.region()
                .zip(self.caller_account().or(self.recipient_account()))
        };
        let (region, owner) = match key_id.parse().ok().filter(|_| !self.has_failed())? {
            KeyRef::Arn(arn) => return Some(arn),
            KeyRef::Id(key) => {
                return location().map(|(region, account)| KeyArn {
                    region,
                    account,
                    key,
                });
            }
            KeyRef::Alias(_) => location()?,
            KeyRef::AliasArn(arn) => (arn.region, arn.account),
        };
        let alias = key_id.get(key_id.find("alias/")?..)?;
        let key = account.regions.get(&region)?.aliases.get(alias)?;
        (owner == account.id).then(|| account.key_arn(&region, *key))
    }

    /// To policies the constraint of a new grant is its encryption context (section 9.7).
    fn constraint(&self) -> Option<(&'static str, &Value)> {
        let constraints = self.field("requestParameters").field("constraints");
        let pairs = |name| Some(constraints.field(name)).filter(|pairs| !pairs.is_null());
        let equals = pairs("encryptionContextEquals");
        let subset = pairs("encryptionContextSubset");
        Some("EncryptionContextEquals")
            .zip(equals)
            .or(Some("EncryptionContextSubset").zip(subset))
    }

    fn conditions(
        &self,
        operation: GrantOperation,
        algorithm: &str,
    ) -> BTreeMap<String, Vec<String>> {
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
            add(key, self.field("requestParameters").field(parameter));
        }
        match operation.as_str().starts_with("GenerateDataKey") {
            true => add("kms:encryptionalgorithm", &"SYMMETRIC_DEFAULT".into()),
            false => add(
                "kms:encryptionalgorithm",
                self.field("requestParameters").field(algorithm),
            ),
        }
        add(
            "kms:grantconstrainttype",
            &self.constraint().map(|(kind, _)| kind).into(),
        );
        let session = self.field("userIdentity").field("sessionContext");
        add("aws:sourceidentity", session.field("sourceIdentity"));
        add(
            "aws:multifactorauthpresent",
            session.field("attributes").field("mfaAuthenticated"),
        );
        for (register, value) in self.measurements() {
            add(
                &format!("kms:recipientattestation:{register}"),
                &value.into(),
            );
        }
        conditions
    }

    /// The measurements of an enclave, in hexadecimal as policies have them.
    fn measurements(&self) -> Vec<(String, String)> {
        let mut measurements = Vec::new();
        for (name, text) in self.field("additionalEventData").field("recipient").pairs() {
            let Some(bytes) = hex::decode(&text).ok().or(STANDARD.decode(&text).ok()) else {
                continue;
            };
            let name = name.to_lowercase();
            let registers = match name.strip_prefix("attestationdocumentenclave") {
                Some("imagedigest") => vec!["imagesha384", "pcr0"],
                register => Vec::from_iter(register),
            };
            measurements.extend(
                registers
                    .into_iter()
                    .map(|register| (register.to_owned(), hex::encode(&bytes))),
            );
        }
        measurements
    }

    /// In the words that the caller saw.
    fn error(&self) -> Option<String> {
        match self.text("errorCode")? {
            "DryRunOperationException" => None,
            "AccessDenied" => Some("AccessDeniedException".to_owned()),
            code => Some(code.to_owned()),
        }
    }
}

/// Parses RFC 3339, an SQL timestamp in UTC, or seconds or milliseconds since 1970.
pub fn parse_time(value: &Value) -> Option<Timestamp> {
    let text = value.as_str().unwrap_or_default().trim();
    match value.as_f64().or(text.parse().ok()) {
        Some(seconds @ 1e9..1e10) => Some(Timestamp::from_millis((seconds * 1e3) as u64)),
        Some(millis @ 1e12..1e13) => Some(Timestamp::from_millis(millis as u64)),
        _ => Timestamp::parse_iso(text).or_else(|| {
            let text = text
                .trim_end_matches("UTC")
                .replace('/', "-")
                .replacen(' ', "T", 1)
                .replace(' ', "");
            Timestamp::parse_iso(&text).or_else(|| Timestamp::parse_iso(&format!("{text}Z")))
        }),
    }
}
