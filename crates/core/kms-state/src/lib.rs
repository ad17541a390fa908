//! One Region's replicated state machine: `apply(&mut State, &Proposal) -> Outcome`.
//!
//! Pure and total: a committed proposal never fails to apply, its outcome may be a refusal. No
//! clock, no randomness, no file: the proposer decided everything, and time is Region time, moved
//! by [`Command::Tick`].

mod apply;
mod codec;
mod command;
mod compiled;
mod deployment;
mod directory;
mod evidence;
mod grant;
pub mod iam;
mod import;
pub mod invariants;
mod key;
mod key_maker;
mod key_state;
mod key_store;
mod level;
mod operator_key;
mod outcome;
mod position;
mod record;
mod record_import;
mod region_clock;
mod register;
mod resource_policy;
mod rules;
mod seeded;
mod service_event;
mod small_map;
mod state;
mod stop;
mod theft;
mod usage;

pub use codec::{Change, DecodeError, decode, encode};
pub use command::{
    Command, CreateGrant, CreateKey, Expectation, ImportMaterial, InstallMaterial, NewMaterial,
    Origin, Proposal, RewrappedKey,
};
pub use deployment::{DeploymentFact, DeploymentOrder, NodeAddresses, TrustRoot};
pub use directory::{Directory, DirectoryChange, DirectoryError, RegionRole, RemovedVoter, Voter};
pub use evidence::{
    Endorsement, Endorsements, Evidence, Proof, ProvenDirectory, SignedOrder, SignedPosition,
};
pub use grant::{
    ComparedContext, ContextConstraint, Grant, GrantConstraints, GrantTerms, GrantUse,
};
pub use iam::{
    CallerError, CredentialRef, Identity, IdentityChange, IdentityCopy, IdentityEntry, IdentityKey,
    IdentityRecord, Position, Session,
};
pub use import::ImportDetails;
pub use key::{
    Alias, Automatic, Enablement, Key, Lifecycle, MaterialInfo, MaterialStatus, MultiRegion,
    Rotation,
};
pub use key_maker::{is_made_by, multi_region_key_id};
pub use key_state::{InvalidTransition, LifecycleEvent};
pub use key_store::{
    Backend, BackingKey, KeyStore, KeyStoreChange, KeyStoreConflict, PinId, VpcService, XksProxy,
};
pub use level::Level;
pub use operator_key::OperatorKey;
pub use outcome::{
    AcceptAnswer, DirectoryAnswer, DirectoryHold, Outcome, PromiseAnswer, ProposedDirectory,
    Refusal,
};
pub use position::{LeadershipId, MAX_LEADERSHIPS, PeerPosition, PeerPositions, RegionPosition};
pub use record::{ControlRecord, Deletion, Membership, Phase, RecordError, ReplicaSeed};
pub use region_clock::RegionClock;
pub use register::Register;
pub use resource_policy::{KeyPolicy, OnKey, OnRole, PolicyHolder, ResourcePolicy, TrustPolicy};
pub use rules::{Applying, LeaderRules, Rules, Sound, StopRules, VoterRules};
pub use service_event::{Requested, ServiceAct, ServiceEvent, ServiceEventId};
pub use small_map::SmallMap;
pub use state::{
    AlarmKind, AuditDraft, AuditEventId, BackupMark, ClockStamp, Deadline, History, HistoryOrigin,
    IdentityConfirmations, IdentityProof, IdentitySafety, InStore, NodeReadmission, Notice,
    OutboxEntry, PeerClockOffset, Restoration, RestorationEffect, RestoredKeys, RestoredPlace,
    SeenRole, SeenState, State, StateTable, StoredAlarm, Takeover, named_grant_id,
};
pub use stop::{KeyAccess, Restriction, RestrictionKind, RestrictionStage, StopOrder};
pub use theft::{
    Lockout, RegionKeyNames, RobbedRegion, StolenItem, TheftAcknowledgement, TheftId, TheftReport,
};
pub use usage::{AccessKeyUsage, LastUsage, UsedAccessKey, UsedKey, UsedService};
