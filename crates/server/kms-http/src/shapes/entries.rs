//! Members that several shapes share.

use kms_ops::{
    ContextConstraint, GrantConstraints, GrantEntry, KeyMetadata, MultiRegionConfiguration,
    MultiRegionKey, Recipient, Tag,
};
use kms_types::{EncryptionAlgorithm, MacAlgorithm, MaterialId, MessageType, Timestamp};
use zeroize::Zeroizing;

use super::answer::{Answer, Json};
use crate::validate::{Length, Members, SerializationError, Text};

type Read<T> = Result<T, SerializationError>;

/// In the order in which AWS names them to who sends another one.
pub(super) const MAC_ALGORITHMS: [MacAlgorithm; 4] = [
    MacAlgorithm::HmacSha384,
    MacAlgorithm::HmacSha256,
    MacAlgorithm::HmacSha224,
    MacAlgorithm::HmacSha512,
];

/// Most bytes of a ciphertext blob: `CiphertextType`.
pub(super) const CIPHERTEXT: Length = Length::new(1, kms_types::limits::MAX_CIPHERTEXT_BYTES);

/// Most bytes of a public key: `PublicKeyType`.
pub(super) const PUBLIC_KEY: Length = Length::new(1, 8192);

pub(super) fn key_id(members: &mut Members<'_>) -> Read<String> {
    members.required_text("KeyId", &Text::KEY_ID)
}

pub(super) fn custom_key_store_id(members: &mut Members<'_>) -> Read<String> {
    members.required_text("CustomKeyStoreId", &Text::CUSTOM_KEY_STORE_ID)
}

/// `KeyMaterialId`; the model's pattern and length leave exactly what parses.
pub(super) fn key_material_id(members: &mut Members<'_>) -> Read<Option<MaterialId>> {
    Ok(members
        .text("KeyMaterialId", &Text::KEY_MATERIAL_ID)?
        .and_then(|text| text.parse().ok()))
}

pub(super) fn grant_tokens(members: &mut Members<'_>) -> Read<Vec<String>> {
    members.texts("GrantTokens", Length::new(0, 10), &Text::GRANT_TOKEN)
}

pub(super) fn algorithm(
    members: &mut Members<'_>,
    name: &str,
) -> Read<Option<EncryptionAlgorithm>> {
    let algorithm = members.choice(name, EncryptionAlgorithm::ALL)?;
    // Audit records always name the algorithm.
    members.default(name, EncryptionAlgorithm::SymmetricDefault.as_str());
    Ok(algorithm)
}

/// `Message`: 1 to 4,096 bytes, never shown.
pub(super) fn message(members: &mut Members<'_>) -> Read<Zeroizing<Vec<u8>>> {
    members.required_blob(
        "Message",
        Length::new(1, kms_types::limits::MAX_MESSAGE_BYTES),
    )
}

pub(super) fn message_type(members: &mut Members<'_>) -> Read<Option<MessageType>> {
    let message_type = members.choice("MessageType", MessageType::ALL)?;
    members.default("MessageType", MessageType::Raw.as_str());
    Ok(message_type)
}

pub(super) fn ciphertext(members: &mut Members<'_>) -> Read<Option<Vec<u8>>> {
    let blob = members.blob("CiphertextBlob", CIPHERTEXT)?;
    // Ciphertext is no secret and leaves the buffer that is wiped.
    Ok(blob.map(|mut bytes| std::mem::take(&mut *bytes)))
}

/// `Limit` and `Marker`; the narrower limits of single operations are checked in `kms-ops`.
pub(super) fn page(members: &mut Members<'_>) -> Read<(Option<u32>, Option<String>)> {
    Ok((
        members.integer("Limit", 1, 1000)?,
        members.text("Marker", &Text::MARKER)?,
    ))
}

pub(super) fn tags(members: &mut Members<'_>) -> Read<Vec<Tag>> {
    members.objects("Tags", Length::ANY, |tag| {
        let tag_key = tag.required_text("TagKey", &Text::TAG_KEY)?;
        // Material that a test fixes, see `kms-ops/src/keys/fixed.rs`.
        let value = match tag_key.as_str() {
            kms_ops::create_key::MATERIAL_TAG => &Text::SECRET_TAG_VALUE,
            _ => &Text::TAG_VALUE,
        };
        Ok(Tag {
            tag_key,
            tag_value: tag.required_text("TagValue", value)?,
        })
    })
}

pub(super) fn recipient(members: &mut Members<'_>) -> Read<Option<Recipient>> {
    members.object("Recipient", |inner| {
        let algorithm = inner.choice("KeyEncryptionAlgorithm", &["RSAES_OAEP_SHA_256"])?;
        let document = inner.blob("AttestationDocument", Length::new(1, 262_144))?;
        Ok(Recipient {
            key_encryption_algorithm: algorithm.map(str::to_owned),
            attestation_document: document.map(|mut bytes| std::mem::take(&mut *bytes)),
        })
    })
}

/// Epoch seconds with a fraction.
pub(super) fn time(stamp: Timestamp) -> f64 {
    stamp.as_secs_f64()
}

pub(super) fn tag_list(tags: &[Tag]) -> Json {
    let entry = |tag: &Tag| {
        Answer::default()
            .with("TagKey", &tag.tag_key)
            .with("TagValue", &tag.tag_value)
            .done()
    };
    tags.iter().map(entry).collect()
}

/// `KeyMetadata`, with the presence rules of its optional members.
pub(super) fn key_metadata(key: &KeyMetadata) -> Json {
    let store = key.key_store.as_ref();
    let external_key = store.and_then(|store| store.xks_key_id.as_ref());
    Answer::default()
        .with_text("AWSAccountId", &key.aws_account_id)
        .with_text("KeyId", &key.key_id)
        .with_text("Arn", &key.arn)
        .with("CreationDate", time(key.creation_date))
        .with("Enabled", key.enabled)
        .with("Description", key.description.as_str())
        .with_text("KeyUsage", &key.key_usage)
        .with_text("KeyState", &key.key_state)
        .with_some("DeletionDate", key.deletion_date.map(time))
        .with_text("Origin", &key.origin)
        .with_some("CustomKeyStoreId", store.map(|store| store.id.as_str()))
        .with_some(
            "CloudHsmClusterId",
            store.and_then(|store| store.cluster_id.as_deref()),
        )
        .with_some(
            "XksKeyConfiguration",
            external_key.map(|id| Answer::default().with("Id", id).done()),
        )
        .with_text("KeyManager", &key.key_manager)
        // The deprecated name repeats the spec (section 2.5).
        .with_text("CustomerMasterKeySpec", &key.key_spec)
        .with_text("KeySpec", &key.key_spec)
        .with(key.algorithms.member(), key.algorithms.names())
        .with("MultiRegion", key.multi_region)
        .with_some(
            "MultiRegionConfiguration",
            key.multi_region_configuration.as_ref().map(multi_region),
        )
        .with_some(
            "PendingDeletionWindowInDays",
            key.pending_deletion_window_in_days,
        )
        .with_some(
            "CurrentKeyMaterialId",
            key.current_key_material_id.map(|id| id.to_string()),
        )
        .with_some(
            "ExpirationModel",
            key.expiration_model.map(|model| model.as_str()),
        )
        .with_some("ValidTo", key.valid_to.map(time))
        .done()
}

fn multi_region(configuration: &MultiRegionConfiguration) -> Json {
    let member = |key: &MultiRegionKey| {
        Answer::default()
            .with_text("Arn", &key.arn)
            .with_text("Region", &key.region)
            .done()
    };
    let replicas: Json = configuration.replica_keys.iter().map(member).collect();
    Answer::default()
        .with_text("MultiRegionKeyType", &configuration.multi_region_key_type)
        .with("PrimaryKey", member(&configuration.primary_key))
        .with("ReplicaKeys", replicas)
        .done()
}

/// A page of `GrantListEntry`.
pub(super) fn grant_list(
    grants: &[GrantEntry],
    truncated: bool,
    next_marker: Option<&str>,
) -> Json {
    Answer::default()
        .with("Grants", grants.iter().map(grant).collect::<Json>())
        .with_page(truncated, next_marker)
        .done()
}

fn grant(entry: &GrantEntry) -> Json {
    let operations: Vec<&str> = entry.operations.iter().map(|o| o.as_str()).collect();
    let answer = Answer::default()
        .with_text("KeyId", &entry.key_id)
        .with_text("GrantId", &entry.grant_id)
        .with("Name", entry.name.as_str())
        .with("CreationDate", time(entry.creation_date))
        .with_principal(
            ["GranteePrincipal", "GranteeServicePrincipal"],
            &entry.grantee,
        );
    let answer = match &entry.retiring {
        Some(retiring) => {
            answer.with_principal(["RetiringPrincipal", "RetiringServicePrincipal"], retiring)
        }
        None => answer,
    };
    answer
        .with("IssuingAccount", entry.issuing_account.as_str())
        .with("Operations", operations)
        .with_some("Constraints", constraints(&entry.constraints))
        .done()
}

/// `None` without any: an answer has no empty structure.
fn constraints(constraints: &GrantConstraints) -> Option<Json> {
    let GrantConstraints {
        encryption_context,
        source_arn,
    } = constraints;
    let answer = match encryption_context {
        Some(ContextConstraint::Equals(c)) => {
            Answer::default().with("EncryptionContextEquals", c.pairs())
        }
        Some(ContextConstraint::Subset(c)) => {
            Answer::default().with("EncryptionContextSubset", c.pairs())
        }
        None => Answer::default(),
    };
    let answer = answer.with_some("SourceArn", source_arn.as_deref());
    (*constraints != GrantConstraints::default()).then(|| answer.done())
}
