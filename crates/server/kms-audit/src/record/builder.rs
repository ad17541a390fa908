//! Builds a record from what a call knows, filling in what follows from the event.

use kms_types::{AccountId, AliasArn, GrantId, KeyArn, MaterialId, Region, RequestId, Timestamp};
use serde_json::{Map, Value};
use smallvec::SmallVec;

use super::{Additional, Arn, Record, Resource, Source, TlsDetails, bounded, clip};
use crate::{
    Event, UserIdentity,
    record::{members::shown, shared_event::shared_event_id, user_identity::INTERNAL},
};

/// A record in the making.
#[derive(Debug, Clone)]
#[must_use]
pub struct RecordBuilder<'a>(Record<'a>);

const EVENT_VERSION: &str = "1.11";
const CATEGORY: &str = "Management";
const RESOURCE_TYPE: &str = "AWS::KMS::Key";

impl<'a> Record<'a> {
    /// Starts a record. `event_id_bytes` are 16 fresh random bytes: no two records share an id.
    ///
    /// Address and user agent are the service's own until [`RecordBuilder::client`] names a client.
    pub fn builder(
        event: Event,
        identity: UserIdentity<'a>,
        time: Timestamp,
        region: &Region,
        event_id_bytes: [u8; 16],
    ) -> RecordBuilder<'a> {
        RecordBuilder(Record {
            event_version: EVENT_VERSION,
            recipient_account_id: identity.account(),
            user_identity: identity,
            event_time: time,
            event_source: event.source(),
            event_name: event.name(),
            aws_region: region.clone(),
            source_ip_address: Source::Service(INTERNAL),
            user_agent: INTERNAL,
            error_code: None,
            error_message: None,
            request_parameters: Value::Null,
            response_elements: Value::Null,
            additional_event_data: Additional::default(),
            request_id: None,
            // A request id is a UUID version 4, and so is an event id.
            event_id: RequestId::from_random(event_id_bytes),
            read_only: event.read_only(),
            resources: SmallVec::new(),
            event_type: event.event_type(),
            management_event: true,
            shared_event_id: None,
            event_category: CATEGORY,
            service_event_details: None,
            tls_details: None,
        })
    }
}

impl<'a> RecordBuilder<'a> {
    /// Where the request came from and what sent it.
    pub fn client(mut self, source: Source<'a>, user_agent: &'a str) -> Self {
        self.0.source_ip_address = source;
        self.0.user_agent = clip(user_agent);
        self
    }

    /// The id in the answer's `x-amzn-RequestId`.
    pub fn request_id(mut self, id: RequestId) -> Self {
        self.0.request_id = Some(id);
        self
    }

    /// The request's members under their API names, defaults filled in. Secret ones are dropped
    /// here.
    pub fn request_parameters(mut self, members: Value) -> Self {
        self.0.request_parameters = bounded(shown(members));
        self
    }

    /// The members of the answer that AWS shows; nothing for cryptography and reads.
    pub fn response_elements(mut self, members: Value) -> Self {
        self.0.response_elements = bounded(shown(members));
        self
    }

    /// The refusal that the caller got.
    pub fn error(mut self, code: &str, message: &str) -> Self {
        self.0.error_code = Some(clip(code).to_owned());
        self.0.error_message = (!message.is_empty()).then(|| clip(message).to_owned());
        self
    }

    /// A key that the event touches; for ReEncrypt the source first.
    pub fn key(self, arn: &KeyArn) -> Self {
        self.resource(arn.account, Arn::Key(arn.clone()))
    }

    /// An alias that the event touches.
    pub fn alias(self, arn: &AliasArn) -> Self {
        self.resource(arn.account, Arn::Alias(arn.clone()))
    }

    fn resource(mut self, account: AccountId, arn: Arn) -> Self {
        if self.0.recipient_account_id != Some(account) {
            let event_id = self.0.event_id;
            let shared = &mut self.0.shared_event_id;
            shared.get_or_insert_with(|| shared_event_id(event_id));
        }
        self.0.resources.push(Resource {
            account_id: account,
            kind: RESOURCE_TYPE,
            arn,
        });
        self
    }

    /// The material that a cryptographic call used.
    pub fn key_material_id(mut self, id: &MaterialId) -> Self {
        self.0.additional_event_data.key_material_id = Some(*id);
        self
    }

    /// The grant that RetireGrant is about.
    pub fn grant_id(self, id: &GrantId) -> Self {
        self.additional("grantId", id.to_string().into())
    }

    /// The enclave that alone reads the answer, by its attestation document.
    pub fn attested_recipient(self, module_id: &str, image_digest: Option<&str>) -> Self {
        let mut shown = Map::new();
        shown.insert("attestationDocumentModuleId".into(), module_id.into());
        if let Some(digest) = image_digest {
            shown.insert(
                "attestationDocumentEnclaveImageDigest".into(),
                digest.into(),
            );
        }
        self.additional("recipient", shown.into())
    }

    /// How many refusals of the same kind have no record since the last one that has.
    pub fn refusals_left_out(self, count: u64) -> Self {
        self.additional("refusalsLeftOut", count.into())
    }

    /// Marks an error after which the change may have taken effect all the same.
    pub fn outcome_unknown(self) -> Self {
        self.additional("outcomeUnknown", true.into())
    }

    fn additional(self, name: &str, value: Value) -> Self {
        self.additional_event_data(Map::from_iter([(name.to_owned(), value)]))
    }

    /// More members of `additionalEventData`.
    pub fn additional_event_data(mut self, members: Map<String, Value>) -> Self {
        self.0.additional_event_data.other.extend(members);
        self
    }

    /// What a service event did; also for an operator's command, such as the typed confirmation of
    /// an unsafe one.
    pub fn service_event_details(mut self, members: Value) -> Self {
        self.0.service_event_details = Some(shown(members));
        self
    }

    /// The account that gets this record, where it is not the caller's.
    pub fn recipient(mut self, account: AccountId) -> Self {
        self.0.recipient_account_id = Some(account);
        self
    }

    /// The id that the caller's and the owner's record of one call have in common, from 16 random
    /// bytes.
    pub fn shared_event_id(mut self, bytes: [u8; 16]) -> Self {
        self.0.shared_event_id = Some(RequestId::from_random(bytes));
        self
    }

    /// What the transport negotiated.
    pub fn tls(mut self, details: TlsDetails<'a>) -> Self {
        self.0.tls_details = Some(details);
        self
    }

    /// The record.
    pub fn build(self) -> Record<'a> {
        self.0
    }
}
