//! Every change of a Region's state, as the log holds it: a complete decision, so that applying it
//! needs nothing else (invariant A3).

use kms_crypto::{Commitment, RecipientId, WrappedDomainKey, WrappedMaterial};
use kms_types::{
    AccountId, AliasName, Author, DeploymentId, Epoch, GrantId, ImportType, Incarnation, KeyId,
    KeyOrigin, KeySpec, KeyUsage, MaterialId, NodeId, ProposalId, RecordVersion, Region, RequestId,
    RotationType, Timestamp, limits,
};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use std::{cell::Cell, collections::BTreeMap, sync::Arc};

use crate::{
    AuditDraft, AuditEventId, Automatic, ControlRecord, Directory, Enablement, GrantTerms, History,
    IdentityChange, IdentityCopy, IdentityEntry, IdentityRecord, ImportDetails, KeyPolicy,
    KeyStoreChange, LeadershipId, Level, MaterialInfo, MaterialStatus, OperatorKey, PeerPositions,
    Proof, ProposedDirectory, RegionClock, RegionPosition, Register, Restriction, ServiceEventId,
    StopOrder, UsedAccessKey, UsedKey,
};

/// One entry of the Region's log: a complete decision, with no plaintext key in it (invariant F1).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Repeats of the same id have one effect (invariant B4).
    pub id: ProposalId,
    /// Who asked.
    pub origin: Origin,
    /// What the proposer's authorization relied on; the entry is refused if it changed meanwhile
    /// (invariant B2).
    pub expect: Option<Expectation>,
    /// The change.
    pub command: Command,
}

/// Who asked for a change; recorded so that folding the log names every author.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// An API call by a verified caller, on some node of the Region.
    Caller {
        /// The verified identity, in its short form.
        author: Author,
        /// The API request.
        request: RequestId,
        /// The node that verified it.
        node: NodeId,
    },
    /// The service itself: timers and the Region protocol.
    Service {
        /// The node that proposed.
        node: NodeId,
    },
    /// An operator's command.
    Operator {
        /// The node that took the command.
        node: NodeId,
    },
}

/// What a decision was based on.
///
/// Grants are not part of a key's revision. They only ever allow, so one that is added after a
/// decision takes nothing away from it, and one that is removed matters to the decisions that it
/// allowed, which name it. So a grant is one record of its own, and making the 50,000th neither
/// rewrites the key nor refuses the calls under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    /// The key.
    pub key: KeyId,
    /// Its `revision` when the call was authorized.
    pub revision: u64,
    /// The grant that let the call through, when the policies did not. It must still be there; it
    /// cannot have changed.
    pub grant: Option<GrantId>,
}

/// A material drawn and wrapped by the proposer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMaterial {
    /// Its id.
    pub id: MaterialId,
    /// What its bytes hash to.
    pub commitment: Commitment,
    /// The public half in DER; present exactly for asymmetric keys.
    pub public_key: Option<Vec<u8>>,
    /// The material under the Region's domain key.
    pub wrapped: WrappedMaterial,
}

impl NewMaterial {
    /// What all holders will agree on about the material, when it comes by no rotation.
    pub(crate) fn info(&self, status: MaterialStatus, created_at: Timestamp) -> MaterialInfo {
        MaterialInfo {
            id: self.id,
            commitment: self.commitment,
            public_key: self.public_key.clone(),
            status,
            created_at,
            rotated_at: None,
            rotation_type: None,
        }
    }
}

/// CreateKey, complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateKey {
    /// The owner.
    pub account: AccountId,
    /// The id drawn by the proposer; its kind says whether the key is multi-Region.
    pub key: KeyId,
    /// Key spec.
    pub spec: KeySpec,
    /// Key usage.
    pub usage: KeyUsage,
    /// Origin.
    pub origin: KeyOrigin,
    /// The key policy, checked by the proposer.
    pub policy: KeyPolicy,
    /// Description.
    pub description: String,
    /// Tags.
    pub tags: BTreeMap<String, String>,
    /// The first material; none for an imported key, which waits for its import.
    pub material: Option<NewMaterial>,
    /// The alias of an AWS managed key, made with it; absent for a customer managed key.
    pub managed_as: Option<AliasName>,
    /// Customer managed keys that the account may have.
    pub most_keys: usize,
}

impl CreateKey {
    /// What CreateKey makes when its caller names nothing else: a symmetric key with drawn
    /// material. Its policy is empty, and lets nobody in.
    pub fn symmetric(account: AccountId, key: KeyId, material: NewMaterial) -> Self {
        Self {
            account,
            key,
            spec: KeySpec::SymmetricDefault,
            usage: KeyUsage::EncryptDecrypt,
            origin: KeyOrigin::AwsKms,
            policy: "{}".into(),
            description: String::new(),
            tags: BTreeMap::new(),
            material: Some(material),
            managed_as: None,
            most_keys: limits::MAX_KEYS_PER_ACCOUNT,
        }
    }
}

/// ImportKeyMaterial, complete: the material is unwrapped, checked, and wrapped for this Region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportMaterial {
    /// The key.
    pub key: KeyId,
    /// The material.
    pub material: NewMaterial,
    /// Whether the key knows the material already.
    pub import_type: ImportType,
    /// What this Region keeps about it. Without a description the one of an earlier import stays.
    pub details: ImportDetails,
}

/// CreateGrant, complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateGrant {
    /// The key.
    pub key: KeyId,
    /// The id drawn by the proposer; not used when the named grant exists.
    pub grant: GrantId,
    /// What is granted, checked by the proposer.
    pub terms: GrantTerms,
    /// The quota of grants on one key.
    pub most_grants: usize,
}

/// Materials of one key under a newer domain key; their bytes are the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrappedKey {
    /// The key.
    pub key: KeyId,
    /// The materials.
    pub materials: BTreeMap<MaterialId, WrappedMaterial>,
}

/// One material that arrived from another member, wrapped for this Region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallMaterial {
    /// The key.
    pub key: KeyId,
    /// The material with the commitment its bytes were checked against.
    pub material: NewMaterial,
    /// The version of the control record that asked for it.
    pub version: RecordVersion,
}

/// Every change of a Region's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// First entry of a Region's life.
    Bootstrap {
        /// The deployment.
        deployment: DeploymentId,
        /// This Region.
        region: Region,
        /// The identity of this history.
        incarnation: Incarnation,
        /// All voting Regions.
        directory: Directory,
        /// The first domain key under each enrolled root key; none on a witness.
        domain_keys: Vec<WrappedDomainKey>,
        /// Which clock Region time follows.
        clock: RegionClock,
        /// The newest level that the first node knows: there is nothing to go back to.
        level: Level,
        /// The identity key, in the one Region where the deployment begins.
        identity_key: Option<Box<CreateKey>>,
    },
    /// Moves Region time forward to the median of the voters' clocks, with the offset of a virtual
    /// clock; never back. Proposed when the step is small, or others have confirmed it.
    Tick {
        /// The median.
        now: Timestamp,
    },
    /// Moves a virtual clock, and Region time with it, forward to this offset; never back. Refused
    /// where the clock is real.
    AdvanceClock {
        /// The new offset, in milliseconds.
        offset_ms: u64,
    },
    /// CreateKey.
    CreateKey(Box<CreateKey>),
    /// EnableKey or DisableKey.
    SetEnablement {
        /// The key.
        key: KeyId,
        /// The new value.
        enablement: Enablement,
    },
    /// UpdateKeyDescription.
    SetDescription {
        /// The key.
        key: KeyId,
        /// The new text.
        description: String,
    },
    /// ScheduleKeyDeletion.
    ScheduleDeletion {
        /// The key.
        key: KeyId,
        /// Waiting period, in days.
        window_days: u32,
    },
    /// CancelKeyDeletion.
    CancelDeletion {
        /// The key.
        key: KeyId,
    },
    /// The deadline passed: destroy a single-Region key, or this Region's copy of a multi-Region
    /// key whose committed record no longer lists this Region (rule 11).
    DestroyKey {
        /// The key.
        key: KeyId,
    },
    /// PutKeyPolicy.
    PutPolicy {
        /// The key.
        key: KeyId,
        /// The key policy, checked by the proposer.
        policy: KeyPolicy,
    },
    /// TagResource.
    Tag {
        /// The key.
        key: KeyId,
        /// Tags to add or overwrite.
        tags: BTreeMap<String, String>,
        /// Tags that the key may have.
        most: usize,
    },
    /// UntagResource.
    Untag {
        /// The key.
        key: KeyId,
        /// Tag keys to remove; unknown ones are ignored.
        tag_keys: Vec<String>,
    },
    /// CreateAlias.
    CreateAlias {
        /// The owner.
        account: AccountId,
        /// The name.
        alias: AliasName,
        /// The key.
        target: KeyId,
        /// Aliases that the key may have.
        most: usize,
    },
    /// UpdateAlias.
    UpdateAlias {
        /// The owner.
        account: AccountId,
        /// The name.
        alias: AliasName,
        /// The new key.
        target: KeyId,
        /// Aliases that the new key may have.
        most: usize,
    },
    /// DeleteAlias.
    DeleteAlias {
        /// The owner.
        account: AccountId,
        /// The name.
        alias: AliasName,
    },
    /// CreateGrant.
    CreateGrant(Box<CreateGrant>),
    /// RetireGrant.
    RetireGrant {
        /// The key.
        key: KeyId,
        /// The grant.
        grant: GrantId,
    },
    /// RevokeGrant.
    RevokeGrant {
        /// The key.
        key: KeyId,
        /// The grant.
        grant: GrantId,
    },
    /// EnableKeyRotation and DisableKeyRotation of a single-Region key.
    SetAutomaticRotation {
        /// The key.
        key: KeyId,
        /// The new schedule, or none.
        automatic: Option<Automatic>,
    },
    /// Rotation of a single-Region key: the material becomes current in the same entry.
    Rotate {
        /// The key.
        key: KeyId,
        /// The new material.
        material: NewMaterial,
        /// On demand, or automatic (refused unless due in Region time).
        trigger: RotationType,
        /// On-demand rotations that the key may have in its life.
        most_on_demand: u32,
    },
    /// Rule 2: the primary accepts its next record in its own register before it asks the others.
    /// Refused unless this Region is the primary in the committed record, `base` is its version,
    /// nothing is outstanding, and the epoch still holds.
    ProposeRecord {
        /// The next record.
        record: Box<ControlRecord>,
        /// The version it replaces.
        base: RecordVersion,
        /// The staged material's wrapped bytes, when the record stages one.
        material: Option<NewMaterial>,
    },
    /// ImportKeyMaterial into a key that is here: a new material of a single-Region key, or a known
    /// one of any.
    ImportMaterial(Box<ImportMaterial>),
    /// Rule 2 for a new material of a multi-Region key: the record lists it, the primary holds it
    /// from now on.
    ProposeImport {
        /// The next record.
        record: Box<ControlRecord>,
        /// The version it replaces.
        base: RecordVersion,
        /// The material that the record lists anew.
        import: Box<ImportMaterial>,
    },
    /// DeleteImportedKeyMaterial in this Region. The primary of a multi-Region key drops a pending
    /// material by its next record instead.
    DeleteImportedMaterial {
        /// The key.
        key: KeyId,
        /// The material.
        material: MaterialId,
    },
    /// Deletes the imported materials whose ValidTo has come in Region time; refused when there is
    /// none.
    ExpireMaterials {
        /// The key.
        key: KeyId,
    },
    /// RotateKeyOnDemand of a single-Region key with a pending imported material.
    RotateImported {
        /// The key.
        key: KeyId,
        /// The pending material.
        material: MaterialId,
        /// On-demand rotations that the key may have in its life.
        most_on_demand: u32,
    },
    /// A candidate writes its adopted record in its own register (rule 7); `record.version.epoch`
    /// was promised here.
    ProposePromotion {
        /// The adopted record in the new epoch.
        record: Box<ControlRecord>,
    },
    /// Rule 3: another Region asks to accept.
    AcceptRecords {
        /// The records.
        records: Vec<ControlRecord>,
    },
    /// Rule 3: another Region (or this one) asks to promise.
    PromiseEpochs {
        /// Key and epoch pairs.
        epochs: Vec<(KeyId, Epoch)>,
    },
    /// Records known to be committed by a majority: the proposer's own, or learned from a peer.
    CommitRecords {
        /// The records.
        records: Vec<ControlRecord>,
    },
    /// Materials that arrived in envelopes, were checked against their commitments, and are wrapped
    /// for this Region.
    InstallMaterials {
        /// The materials.
        materials: Vec<InstallMaterial>,
    },
    /// Keys and access keys were used on the proposing node. An older use than the recorded one
    /// changes nothing.
    RecordUsage {
        /// The keys, each with its last use there.
        keys: Vec<UsedKey>,
        /// The access keys, each with its last use there.
        access_keys: Vec<UsedAccessKey>,
    },
    /// The audit records of these events are durable.
    ForgetServiceEvents {
        /// The events.
        events: Vec<ServiceEventId>,
    },
    /// A change of users, roles, policies or access keys. Refused unless this Region is the
    /// identity home.
    ChangeIdentity(Box<IdentityChange>),
    /// Changes that the home made, in their order. Refused in the home, after a gap, and from
    /// another history.
    FollowIdentity {
        /// The changes.
        entries: Vec<IdentityEntry>,
    },
    /// A part of a whole copy of the home's identity records.
    ReplaceIdentity(Box<IdentityCopy>),
    /// A Region asks for a promise about the next directory (rule 12).
    PromiseDirectory {
        /// The generation that the ballot is for.
        generation: u64,
        /// The ballot.
        ballot: Epoch,
    },
    /// A Region, perhaps this one, asks to accept the next directory.
    AcceptDirectory(Box<ProposedDirectory>),
    /// A directory that others have agreed on is in force. A forced one was agreed on by nobody.
    CommitDirectory(Box<Directory>),
    /// Registers of a voter of the generation before.
    MergeRegisters {
        /// Keys and their registers there.
        registers: Vec<(KeyId, Register)>,
    },
    /// Enough voters of the generation before have been read.
    FinishSurvey {
        /// The generation in force.
        generation: u64,
    },
    /// An operator stops the exchange of messages with a Region, or with all when it is this one,
    /// or resumes it.
    SetIsolation {
        /// The Region.
        region: Region,
        /// Isolated from now on.
        isolated: bool,
    },
    /// A peer remembers a position of this Region. If the Region's history does not go through it,
    /// the Region was rolled back. The log decides, because a leader that was deposed does not know
    /// its end.
    NoteRollback {
        /// The peer.
        peer: Region,
        /// The position.
        memory: RegionPosition,
    },
    /// A leader begins to speak to other Regions.
    BeginLeadership {
        /// The random name of its leadership.
        leadership: LeadershipId,
    },
    /// As [`Command::FromPeers`], in logs from before there were proofs.
    WithPeerPositions {
        /// The positions.
        positions: PeerPositions,
        /// The command; never one of this kind.
        #[serde(deserialize_with = "read_inner")]
        command: Box<Command>,
    },
    /// A command that follows from messages of peers, with what came with them.
    FromPeers {
        /// How far the peers' histories had come (invariant A5).
        positions: PeerPositions,
        /// Who stands for the records of the command (invariant K1).
        proofs: Vec<Proof>,
        /// The command; never one of this kind.
        #[serde(deserialize_with = "read_inner")]
        command: Box<Command>,
    },
    /// The voters' clocks have jumped, and nobody has confirmed it: calls are dated by them, and
    /// Region time goes on at its pace (docs/adr/0037).
    ShowClocks {
        /// Their median.
        now: Timestamp,
    },
    /// The next directory is in force, by the votes that this Region has counted for its own
    /// proposal.
    ConcludeDirectory(Box<ProposedDirectory>),
    /// A node has got another root key, and opens the Region with it from now on. Earlier ones go
    /// on opening it.
    EnrollRootKey {
        /// The node.
        node: NodeId,
        /// Every domain key under that root key.
        domain_keys: Vec<WrappedDomainKey>,
    },
    /// All other root keys open the Region no more.
    RetireRootKeys {
        /// The one that stays.
        keep: RecipientId,
    },
    /// The next domain key: new material comes under it from now on.
    AddDomainKey {
        /// It, under every root key that opens the Region.
        wrapped: Vec<WrappedDomainKey>,
    },
    /// Materials come from earlier domain keys under the present one.
    RewrapMaterials {
        /// Keys with their materials.
        keys: Vec<RewrappedKey>,
    },
    /// A domain key goes. Refused while anything needs it.
    RetireDomainKey {
        /// The domain key.
        version: u32,
    },
    /// Rules and formats of this level may be used from the next entry on. Proposed only when every
    /// node knows it; a lower level than the present one changes nothing.
    RaiseLevel {
        /// The level.
        to: Level,
    },
    /// Whoever has this key is no operator any more.
    RevokeOperator {
        /// The key.
        key: OperatorKey,
    },
    /// A change of custom key stores, or a login to a token.
    KeyStore(Box<KeyStoreChange>),
    /// [`Self::ProposePromotion`] for several keys, each with an outcome of its own. Needs
    /// [`Level::SERVING_LEASES`].
    ProposePromotions {
        /// The adopted records, each in its new epoch.
        records: Vec<ControlRecord>,
    },
    /// Records the history of this Region or of a peer. Needs [`Level::HISTORY_ID`].
    RecordHistory {
        /// The Region.
        region: Region,
        /// Its current incarnation.
        incarnation: Incarnation,
        /// The history of that incarnation.
        history: History,
    },
    /// A caller's change with its audit record, which stays in the audit outbox until it is
    /// acknowledged. Needs [`Level::AUDIT_OUTBOX`].
    Audited {
        /// The record. Shared, because the log clones an entry for each follower and for applying.
        draft: Arc<AuditDraft>,
        /// The change; never a command that holds another.
        #[serde(deserialize_with = "read_inner")]
        command: Box<Command>,
    },
    /// These records of the audit outbox are in an audit log. Needs [`Level::AUDIT_OUTBOX`].
    AcknowledgeAuditRecords {
        /// The records.
        events: Vec<AuditEventId>,
    },
    /// Applies operators' orders about stops and bounds (rule 15). Needs [`Level::KEY_STOPS`].
    ApplyStopOrders {
        /// The orders, verified by the proposer.
        orders: Vec<StopOrder>,
    },
    /// Ends bounds that a majority of Regions knows to be lifted (rule 16). Needs
    /// [`Level::KEY_STOPS`].
    ReleaseBounds {
        /// The bounds.
        bounds: Vec<Restriction>,
    },
    /// Applies orders about the deployment (rule 17). Needs [`Level::DEPLOYMENT_ORDERS`].
    ApplyDeploymentOrders {
        /// The verified orders.
        orders: Vec<crate::DeploymentOrder>,
        /// The revocations in the Region's invitation, which may predate signed ones.
        revoked: BTreeMap<OperatorKey, Timestamp>,
    },
    /// Records the leader's settings and accounts. Needs [`Level::PROFILE`].
    RecordProfile {
        /// The profile, which contains no secret.
        text: String,
    },
    /// Changes operators' notices. Needs [`Level::NOTICES`].
    ChangeNotices {
        /// The notices to store, with their names.
        add: Vec<(String, crate::Notice)>,
        /// The notices to delete, if they are unchanged.
        remove: Vec<(String, crate::Notice)>,
    },
    /// Stores a verified order that readmits a node. Needs [`Level::READMISSIONS`].
    ReadmitNode {
        /// The key of the node's certificate.
        key: kms_crypto::KeyPin,
        /// The operator's order.
        order: crate::SignedOrder,
    },
    /// Records which secrets a node was started with. Needs [`Level::RETIRED_SECRETS`].
    RecordNodeSecrets {
        /// The node.
        node: NodeId,
        /// A digest of each access key id with its secret.
        digests: std::collections::BTreeSet<[u8; 32]>,
    },
    /// [`Self::FollowIdentity`] with the home's proof. Needs [`Level::SIGNED_IDENTITIES`].
    FollowSignedIdentity {
        /// The changes, or none if only the proof is new.
        entries: Vec<IdentityEntry>,
        /// Stored if it describes the result.
        proof: Box<crate::IdentityProof>,
    },
    /// [`Self::ReplaceIdentity`] for a copy that any Region may have sent. Needs
    /// [`Level::SIGNED_IDENTITIES`].
    ReplaceSignedIdentity {
        /// One part.
        copy: Box<IdentityCopy>,
        /// The home's proof of the whole copy.
        proof: Box<crate::IdentityProof>,
    },
    /// Stores what the identity home knows of its peers. Needs [`Level::SIGNED_IDENTITIES`].
    RecordIdentityConfirmations(Box<crate::IdentityConfirmations>),
    /// [`Self::ProposePromotions`] that a failback can undo. Needs [`Level::TAKEOVERS`].
    ProposeTakeovers {
        /// The adopted records, each in its new epoch.
        records: Vec<ControlRecord>,
    },
    /// Ends the alarm about lost IAM changes. Needs [`Level::LOST_PARTS`].
    AcceptIdentityLoss {
        /// The records whose lost changes an operator has seen.
        records: std::collections::BTreeSet<crate::IdentityKey>,
    },
    /// In the identity home, repeats those of a former home's lost changes that can only take
    /// access away (rule 22). Needs [`Level::REPEATED_REVOCATIONS`].
    RepeatRevocations {
        /// The former home, which may be this Region.
        from: Region,
        /// The changes.
        changes: Vec<crate::iam::LostChange>,
    },
    /// Notes that the home has considered all lost changes of a former home. Needs
    /// [`Level::REPEATED_REVOCATIONS`].
    FinishRevocations {
        /// The former home. If that is this Region, it forgets them.
        from: Region,
    },
    /// Stores an alarm. Needs [`Level::STORED_ALARMS`].
    RaiseAlarm {
        /// What has happened.
        kind: crate::AlarmKind,
        /// The key or Region concerned.
        subject: String,
    },
    /// Ends stored alarms. Needs [`Level::STORED_ALARMS`].
    AcknowledgeAlarms {
        /// The alarms as the operator has seen them. One that has changed since stays.
        seen: Vec<crate::StoredAlarm>,
    },
    /// Records how far a peer's clocks are ahead. Needs [`Level::CLOCK_SETBACKS`].
    RecordPeerClock {
        /// The peer.
        region: Region,
        /// Negative if they are behind.
        ahead_ms: i64,
    },
}

thread_local! {
    /// Whether this thread is reading a command inside another one.
    static INSIDE: Cell<bool> = const { Cell::new(false) };
}

/// A command inside [`Command::FromPeers`]. Nested in a peer's bytes without end, they would
/// take the whole stack, and with it the process (H1).
fn read_inner<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<Command>, D::Error> {
    if INSIDE.replace(true) {
        return Err(D::Error::custom("commands are nested too deeply"));
    }
    let command = Box::deserialize(deserializer);
    INSIDE.set(false);
    command
}

impl Command {
    /// Returns a command without effect that every release knows, to carry peers' positions.
    pub fn nothing() -> Self {
        Self::CommitRecords {
            records: Vec::new(),
        }
    }

    /// Returns `true` unless applying the command depends on an up-to-date Region time.
    pub fn is_undated(&self) -> bool {
        match self {
            Self::Tick { .. } | Self::ShowClocks { .. } => true,
            Self::FromPeers { command, .. } => **command == Self::nothing(),
            _ => false,
        }
    }

    /// The oldest domain key that something is under which the change brings.
    pub(crate) fn oldest_domain_version(&self) -> Option<u32> {
        let version = |material: &NewMaterial| material.wrapped.domain_version;
        match self {
            Self::CreateKey(create) => create.material.as_ref().map(version),
            Self::KeyStore(change) => change.domain_version(),
            Self::Rotate { material, .. } => Some(version(material)),
            Self::ProposeRecord { material, .. } => material.as_ref().map(version),
            Self::ImportMaterial(import) | Self::ProposeImport { import, .. } => {
                Some(version(&import.material))
            }
            Self::InstallMaterials { materials } => {
                materials.iter().map(|new| version(&new.material)).min()
            }
            Self::RewrapMaterials { keys } => {
                let materials = keys.iter().flat_map(|key| key.materials.values());
                materials.map(|wrapped| wrapped.domain_version).min()
            }
            Self::ChangeIdentity(change) => {
                let kept = change.puts.iter().filter_map(|record| match record {
                    IdentityRecord::AccessKeySecret(secret) => Some(secret.kept.domain_version),
                    _ => None,
                });
                kept.min()
            }
            _ => None,
        }
    }

    /// The name of the change, for logs: never its content.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Bootstrap { .. } => "Bootstrap",
            Self::Tick { .. } => "Tick",
            Self::ShowClocks { .. } => "ShowClocks",
            Self::AdvanceClock { .. } => "AdvanceClock",
            Self::CreateKey(_) => "CreateKey",
            Self::SetEnablement { .. } => "SetEnablement",
            Self::SetDescription { .. } => "SetDescription",
            Self::ScheduleDeletion { .. } => "ScheduleDeletion",
            Self::CancelDeletion { .. } => "CancelDeletion",
            Self::DestroyKey { .. } => "DestroyKey",
            Self::PutPolicy { .. } => "PutPolicy",
            Self::Tag { .. } => "Tag",
            Self::Untag { .. } => "Untag",
            Self::CreateAlias { .. } => "CreateAlias",
            Self::UpdateAlias { .. } => "UpdateAlias",
            Self::DeleteAlias { .. } => "DeleteAlias",
            Self::CreateGrant(_) => "CreateGrant",
            Self::RetireGrant { .. } => "RetireGrant",
            Self::RevokeGrant { .. } => "RevokeGrant",
            Self::SetAutomaticRotation { .. } => "SetAutomaticRotation",
            Self::Rotate { .. } => "Rotate",
            Self::ImportMaterial(_) => "ImportMaterial",
            Self::ProposeImport { .. } => "ProposeImport",
            Self::DeleteImportedMaterial { .. } => "DeleteImportedMaterial",
            Self::ExpireMaterials { .. } => "ExpireMaterials",
            Self::RotateImported { .. } => "RotateImported",
            Self::ProposeRecord { .. } => "ProposeRecord",
            Self::ProposePromotion { .. } => "ProposePromotion",
            Self::ProposePromotions { .. } => "ProposePromotions",
            Self::AcceptRecords { .. } => "AcceptRecords",
            Self::PromiseEpochs { .. } => "PromiseEpochs",
            Self::CommitRecords { .. } => "CommitRecords",
            Self::InstallMaterials { .. } => "InstallMaterials",
            Self::RecordUsage { .. } => "RecordUsage",
            Self::ForgetServiceEvents { .. } => "ForgetServiceEvents",
            Self::ChangeIdentity(_) => "ChangeIdentity",
            Self::FollowIdentity { .. } => "FollowIdentity",
            Self::ReplaceIdentity(_) => "ReplaceIdentity",
            Self::PromiseDirectory { .. } => "PromiseDirectory",
            Self::AcceptDirectory(_) => "AcceptDirectory",
            Self::CommitDirectory(_) => "CommitDirectory",
            Self::ConcludeDirectory(_) => "ConcludeDirectory",
            Self::KeyStore(change) => change.name(),
            Self::RaiseLevel { .. } => "RaiseLevel",
            Self::RecordHistory { .. } => "RecordHistory",
            Self::Audited { command, .. } => command.name(),
            Self::AcknowledgeAuditRecords { .. } => "AcknowledgeAuditRecords",
            Self::ApplyStopOrders { .. } => "ApplyStopOrders",
            Self::ReleaseBounds { .. } => "ReleaseBounds",
            Self::ApplyDeploymentOrders { .. } => "ApplyDeploymentOrders",
            Self::RecordProfile { .. } => "RecordProfile",
            Self::ChangeNotices { .. } => "ChangeNotices",
            Self::ReadmitNode { .. } => "ReadmitNode",
            Self::RecordNodeSecrets { .. } => "RecordNodeSecrets",
            Self::FollowSignedIdentity { .. } => "FollowSignedIdentity",
            Self::ReplaceSignedIdentity { .. } => "ReplaceSignedIdentity",
            Self::RecordIdentityConfirmations(_) => "RecordIdentityConfirmations",
            Self::ProposeTakeovers { .. } => "ProposeTakeovers",
            Self::AcceptIdentityLoss { .. } => "AcceptIdentityLoss",
            Self::RepeatRevocations { .. } => "RepeatRevocations",
            Self::FinishRevocations { .. } => "FinishRevocations",
            Self::RaiseAlarm { .. } => "RaiseAlarm",
            Self::AcknowledgeAlarms { .. } => "AcknowledgeAlarms",
            Self::RecordPeerClock { .. } => "RecordPeerClock",
            Self::RevokeOperator { .. } => "RevokeOperator",
            Self::MergeRegisters { .. } => "MergeRegisters",
            Self::FinishSurvey { .. } => "FinishSurvey",
            Self::SetIsolation { .. } => "SetIsolation",
            Self::NoteRollback { .. } => "NoteRollback",
            Self::BeginLeadership { .. } => "BeginLeadership",
            Self::EnrollRootKey { .. } => "EnrollRootKey",
            Self::RetireRootKeys { .. } => "RetireRootKeys",
            Self::AddDomainKey { .. } => "AddDomainKey",
            Self::RewrapMaterials { .. } => "RewrapMaterials",
            Self::RetireDomainKey { .. } => "RetireDomainKey",
            Self::WithPeerPositions { command, .. } | Self::FromPeers { command, .. } => {
                command.name()
            }
        }
    }
}

/// The id and the name of the change; what a log line may say about an entry.
impl std::fmt::Display for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.command.name(), self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_do_not_nest() {
        let positions = |command| Command::WithPeerPositions {
            positions: PeerPositions::new(),
            command: Box::new(command),
        };
        let tick = Command::Tick {
            now: Timestamp::default(),
        };
        let once = positions(tick.clone());
        let bytes = crate::encode(&once);
        assert_eq!(crate::decode::<Command>(&bytes).unwrap(), once);
        assert!(crate::decode::<Command>(&crate::encode(&positions(once.clone()))).is_err());
        // As many as one message holds: their frame, and in front of the last command its parents.
        let (frame, whole) = bytes.split_at(4);
        let parent = &whole[..whole.len() - (crate::encode(&tick).len() - 4)];
        let hostile = [frame, &parent.repeat(1 << 20), whole].concat();
        assert!(crate::decode::<Command>(&hostile).is_err());
        // What was refused leaves nothing behind.
        assert_eq!(crate::decode::<Command>(&bytes).unwrap(), once);
    }
}
