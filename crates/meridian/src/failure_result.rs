//! The one map from errors to results. It has no `_` arm, so that a new error must be classified.

use kms_admin::{AdminError, OperatorError, key_stop::KeyStopError};
use kms_client::CallError;
use kms_node::backup::BackupError;
use kms_os::{
    error::FileError,
    verdict::{CheckError, CommandResult},
};
use kms_procedures::{KeyError, KitError, ProcedureError};
use kms_recovery::{RecoveryError, recovered::RestoreError};
use meridian_drill::error as drill;
use meridian_local::error as local;
use std::io::ErrorKind;

use self::ErrorClass::{Bad, Misuse, Unavailable, Unchecked};
use crate::{
    failure::Failure,
    hsm::HsmError,
    operate::query_error::{EventError, ListError},
};

/// The commands that change nothing, and answer a question.
const QUERIES: &str = "audit check, audit denied, audit keys, audit prove, audit tail, \
    audit verify, audit watch, audit who, authz explain, authz simulate, backup show, \
    backup verify, cert status, drill trend, hsm check, key diff, key list, key safe-to-delete, \
    key status, kit check, local calls, local clock show, local faults, local logs, local status, \
    node compare, region clock, region registers, region status, rotation status, secrets, \
    status, twin lose";

#[derive(Debug, Clone, Copy)]
enum ErrorClass {
    Bad,
    Misuse,
    Unchecked,
    /// A node, a service or a file gave no answer. A query has then checked nothing, and any other
    /// command has not done its work.
    Unavailable,
}

impl Failure {
    /// Returns the result of the command, such as `key list`, that has ended with this error.
    pub(crate) fn result(&self, command: &str) -> CommandResult {
        match failure(self) {
            Unavailable if QUERIES.split(", ").any(|it| it == command) => CommandResult::Unchecked,
            Bad | Unavailable => CommandResult::Bad,
            Misuse => CommandResult::Misuse,
            Unchecked => CommandResult::Unchecked,
        }
    }
}

fn failure(error: &Failure) -> ErrorClass {
    use Failure as E;
    match error {
        E::Check(error) => check(error),
        E::Local(error) => local(error),
        E::Operator(error) => operator(error),
        E::Procedure(error) => procedure(error),
        E::KeyStop(error) => key_stop(error),
        E::Recovery(error) => recovery(error),
        E::File(error) => file(error),
        E::Drill(error) => drill(error),
        E::Twin(error) => twin(error),
        E::Bench(error) => bench(error),
        E::Files(error) => files(error),
        E::Drift(error) => drift(error),
        E::KeyList(error) => key_list(error),
        E::Event(error) => event(error),
        E::Agent(error) => agent(error),
        E::Watch(error) => watch(error),
        E::Kubernetes(error) => kubernetes(error),
        E::Hsm(error) => hsm(error),
        E::Backup(error) => backup(error),
        E::Restore(error) => restore(error),
        E::RestoreAdvised { error, .. } => restore(error),
        E::AuditFiles(error) => io(error),
        E::Misuse(_)
        | E::TokensOfNodes
        | E::LogFilter { .. }
        | E::RemoteLogs(_)
        | E::NoRootKeyFile
        | E::NoKeyFiles
        | E::NothingToPromote
        | E::WhichRegion { .. } => Misuse,
        E::KeyUnseen { .. }
        | E::NotRemembered(_)
        | E::NotCompared
        | E::MemberNotCompared { .. } => Unchecked,
        E::AuditDirectory { .. }
        | E::NoLog(_)
        | E::NoKeys(_)
        | E::Pki(_)
        | E::RootKey(_)
        | E::Archive(_)
        | E::Secret(_)
        | E::NoThreads(_)
        | E::Server(_) => Unavailable,
        E::Confirm(_)
        | E::Migrate(_)
        | E::Console(_)
        | E::NotGenuine
        | E::Unsigned(_)
        | E::NoRecord(_)
        | E::Silent(_)
        | E::Mistyped
        | E::Description(_)
        | E::NotRaised
        | E::StatesDiffer(_)
        | E::NoRecipient
        | E::Recipient(_)
        | E::LeftOut(_)
        | E::NoNamedBackup(_)
        | E::RestoreUnconfirmed { .. } => Bad,
    }
}

fn check(error: &CheckError) -> ErrorClass {
    match error {
        CheckError::Failed(_) => Bad,
        CheckError::Skipped(_) => Unchecked,
    }
}

/// A file that was read, and whose content is wrong, has been checked.
fn io(error: &std::io::Error) -> ErrorClass {
    match [ErrorKind::InvalidData, ErrorKind::FileTooLarge].contains(&error.kind()) {
        true => Bad,
        false => Unavailable,
    }
}

fn file(error: &FileError) -> ErrorClass {
    match error {
        FileError::Io { source, .. } => io(source),
        FileError::Damaged { .. } | FileError::UnknownVersion { .. } => Unavailable,
        FileError::Create { .. } => Bad,
    }
}

fn admin(error: &AdminError) -> ErrorClass {
    use AdminError as E;
    match error {
        E::Invalid(_) | E::NoSuchAlias(_) => Bad,
        E::Refused(_)
        | E::NotLeader { .. }
        | E::Unavailable(_)
        | E::NotOperator(_)
        | E::Internal(_) => Unavailable,
    }
}

fn operator(error: &OperatorError) -> ErrorClass {
    use OperatorError as E;
    match error {
        E::Node { error, .. } | E::Region { error, .. } | E::Refused(error) => admin(error),
        E::File(error) => file(error),
        E::Identity(_)
        | E::Silent { .. }
        | E::NoLeader(_)
        | E::NoNode(_)
        | E::BackupBrokenOff
        | E::OtherAnswer(_)
        | E::NoAddress => Unavailable,
        E::RegionNeeded(_) => Misuse,
        E::SeparateCopies
        | E::NoIdentities { .. }
        | E::NotSettled { .. }
        | E::NoRegion
        | E::OtherRegion { .. }
        | E::NotPinned { .. }
        | E::Confirm(_) => Bad,
    }
}

fn key_stop(error: &KeyStopError) -> ErrorClass {
    use KeyStopError as E;
    match error {
        E::InvalidName(_) | E::InvalidBound => Misuse,
        E::Unresolved(_) | E::AmbiguousIn(_) | E::Unconfirmed { .. } => Unavailable,
        E::NotFound(_)
        | E::UnknownAlias(_)
        | E::Ambiguous(_)
        | E::CannotSign
        | E::NeedsAllRegions(_)
        | E::DirectoryChanging => Bad,
    }
}

fn key_list(error: &ListError) -> ErrorClass {
    use ListError as E;
    match error {
        E::NoEndpointFor(_) => Misuse,
        E::Client(_)
        | E::NoEndpoint
        | E::NoRegion
        | E::UnconfirmedEndpoint { .. }
        | E::Incomplete => Unchecked,
    }
}

fn event(error: &EventError) -> ErrorClass {
    match error {
        EventError::IncompleteSearch(_) | EventError::UnknownKey => Unchecked,
        EventError::NotFound(_) | EventError::NotADenial(_) => Bad,
    }
}

fn hsm(error: &HsmError) -> ErrorClass {
    match error {
        HsmError::Login(_) | HsmError::Unchecked => Unchecked,
        HsmError::NoToken(_) | HsmError::Unsupported => Bad,
    }
}

fn backup(error: &BackupError) -> ErrorClass {
    use BackupError as E;
    match error {
        // Without a code of the system, it reports damaged content.
        E::Io(error) if error.raw_os_error().is_some() => Unavailable,
        E::Io(_)
        | E::NotABackup
        | E::Header(_)
        | E::BadSignature
        | E::CannotSign
        | E::NoRecipient
        | E::OtherRecipients { .. }
        | E::Keys(_) => Bad,
    }
}

fn restore(error: &RestoreError) -> ErrorClass {
    use RestoreError as E;
    match error {
        E::Backup(error) => backup(error),
        E::Archive(_)
        | E::Unavailable { .. }
        | E::Storage(_)
        | E::DataDir(_)
        | E::RootKey(_)
        | E::SigningKey { .. }
        | E::Io { .. } => Unavailable,
        E::NoBackup { .. }
        | E::NoSuchFile { .. }
        | E::Unusable { .. }
        | E::SeveralHistories(_)
        | E::UnknownHistory { .. }
        | E::PlanChanged { .. }
        | E::LossUnconfirmed { .. }
        | E::Configuration { .. }
        | E::InProgress(_)
        | E::ReadBackDiffers(_)
        | E::NoRegion(_)
        | E::OtherRootKey { .. }
        | E::Material { .. }
        | E::OtherRegion { .. }
        | E::Witness
        | E::NotAMember
        | E::SameIncarnation(_)
        | E::Directory(_)
        | E::Invitation(_)
        | E::NotEmpty(_)
        | E::Clock
        | E::Mode(_)
        | E::Content(_) => Bad,
    }
}

fn procedure(error: &ProcedureError) -> ErrorClass {
    use ProcedureError as E;
    match error {
        E::Operator(error) => operator(error),
        E::File(error) => file(error),
        E::Kit(error) => kit(error),
        E::Key(error) => key(error),
        E::Secret(_) | E::Pki(_) | E::RootKey(_) | E::UnlistedRegion(_) => Unavailable,
        E::HomeSecrets(_)
        | E::OutputExists(_)
        | E::NotOperatorCertificate(_)
        | E::OwnCertificate
        | E::UnknownSecret(_)
        | E::TheftNotRecorded { .. }
        | E::HomeSilent
        | E::TheftUnreported(_)
        | E::OnlyNodeStolen(_)
        | E::StolenNodeStays(_)
        | E::UnplannedMember(..)
        | E::TwoHomes(..)
        | E::RenewsHome { .. }
        | E::PromotionUnderAwsRules
        | E::DefaultCandidate { .. }
        | E::UnknownRegion { .. }
        | E::NotDataRegion(_)
        | E::NotServing(_)
        | E::StalePrimary { .. }
        | E::NeedsKit(_)
        | E::NotMember(_)
        | E::OtherApiAddress { .. }
        | E::OtherKeys { .. }
        | E::OtherSigningKey(_)
        | E::OtherRootKey(_)
        | E::NoPinFile
        | E::LastIdentityHolder(_)
        | E::SilentReplacement(_)
        | E::SilentLearner(_)
        | E::UnreachableLearner { .. }
        | E::WouldLoseQuorum { .. }
        | E::NotReplaced { .. } => Bad,
    }
}

fn kit(error: &KitError) -> ErrorClass {
    use KitError as E;
    match error {
        E::Damaged(_) | E::Sealed | E::NotOpened(_) | E::NoBackupKey(_) | E::NoPublicPart => {
            Unavailable
        }
        E::Replaced
        | E::AuthorityReplaced(_)
        | E::AuthorityUnlisted(_)
        | E::SuccessorUnsealed
        | E::OtherDeployment(_)
        | E::NotEverywhere(_)
        | E::CertificatesNotInstalled(_) => Bad,
    }
}

fn key(error: &KeyError) -> ErrorClass {
    use KeyError as E;
    match error {
        E::NoPassphrase
        | E::NoShare(_)
        | E::NoRecoveryKey(_)
        | E::OwnerUnknown { .. }
        | E::TheftsUnknown(_) => Unavailable,
        E::UnrelatedFile { .. }
        | E::OtherRegionsFile { .. }
        | E::RetiredElsewhere { .. }
        | E::OtherRotation { .. }
        | E::NothingToRetire { .. }
        | E::NewestKeyRetired { .. }
        | E::Unverified(_)
        | E::AlreadySealed { .. }
        | E::ReadBack(_)
        | E::NoSigningKey(_)
        | E::NotDelivered(_)
        | E::Obstacle(_)
        | E::SealedForShares(_)
        | E::Locked
        | E::NotSaved
        | E::PartlySealed
        | E::Witness(_)
        | E::ThiefMayBeMember(_)
        | E::BesideSealed(_)
        | E::NeedsRekey(_)
        | E::NoCredential(_)
        | E::NoOperatorDirectory
        | E::OtherJob(_)
        | E::NotRotated(..)
        | E::NotOnNodes(_) => Bad,
    }
}

fn recovery(error: &RecoveryError) -> ErrorClass {
    use RecoveryError as E;
    match error {
        E::Operator(error) => operator(error),
        E::Refused(error) => admin(error),
        E::File(error) => file(error),
        E::Procedure(error) => procedure(error),
        E::Restore(error) => restore(error),
        E::Pki(_)
        | E::RootKey(_)
        | E::Archive(_)
        | E::LevelTooHigh(_)
        | E::NoPeer(_)
        | E::DiskUnreadable(..)
        | E::PeerUnreadable(..) => Unavailable,
        E::Description(_)
        | E::LessStrict(_)
        | E::TokenNotConfigured(_)
        | E::AlreadySealed(_)
        | E::KeyInClear(_)
        | E::NamesWithoutAuthority
        | E::PublicAuthority
        | E::InUse(_)
        | E::NoSource(_)
        | E::SeveralHistories { .. }
        | E::UnknownHistory(_)
        | E::UnknownAuthority(_)
        | E::UnknownDonor(_)
        | E::DoubtfulDonor(..)
        | E::SeveralRunning(_)
        | E::AgainstMajority(_)
        | E::DoubtfulSource { .. }
        | E::PlanUnconfirmed(_)
        | E::CannotCarry(..)
        | E::HomeMoved
        | E::Split(..)
        | E::UnknownRegion(_)
        | E::RegionOfOtherHistory(..)
        | E::NothingLost
        | E::SilenceIsNotLoss(_)
        | E::StillRunning { .. }
        | E::WouldSplit { .. }
        | E::OnlyWitness(_)
        | E::StillHeard(_)
        | E::OtherOptions(_)
        | E::NoOwnSource(..)
        | E::NoAddresses(_)
        | E::Duplicate(_)
        | E::UnknownAccounts
        | E::NeedsUnsafe(_)
        | E::NeedsOutput(_)
        | E::PlanChanged { .. }
        | E::NotVerified(_)
        | E::RehearsalFailed(_)
        | E::OutdatedFile(_)
        | E::MayBeOutdated(_)
        | E::AuthorityRefused(_)
        | E::MemberExists(..) => Bad,
    }
}

fn drift(error: &meridian_drift::Error) -> ErrorClass {
    use meridian_drift::Error as E;
    match error {
        E::SameRegion => Misuse,
        E::Unchecked => Unchecked,
        E::Call(error) | E::DefaultRegion(error) if is_not_found(error) => Bad,
        E::NoRegion
        | E::NoEndpoint { .. }
        | E::Unreadable { .. }
        | E::DefaultRegion(_)
        | E::TooManyPages(_)
        | E::InvalidResponse(_)
        | E::Call(_)
        | E::Client(_) => Unavailable,
        E::SingleRegion(_)
        | E::NotInRegion(_)
        | E::Evicted
        | E::Different
        | E::GrantLeft
        | E::PolicyLeft
        | E::PlanOutdated
        | E::Unconfirmed(_)
        | E::GrantNotReplaced
        | E::ChangesFailed(_)
        | E::Withheld(_)
        | E::Confirm(_) => Bad,
    }
}

fn is_not_found(error: &CallError) -> bool {
    matches!(error, CallError::Refused { code, .. } if code == "NotFoundException")
}

fn watch(error: &meridian_watch::Error) -> ErrorClass {
    use meridian_watch::Error as E;
    match error {
        E::File(error) => file(error),
        E::InvalidWebhook | E::RoutingKeyFlag => Misuse,
        E::Unreachable(_) => Unavailable,
        E::InvalidRules { .. }
        | E::IneffectiveRules
        | E::CheckpointInUse(_)
        | E::InvalidCheckpoint(_)
        | E::InvalidHeader { .. }
        | E::WebhookTls(_)
        | E::InvalidRoutingKey(_)
        | E::UnknownRegion(_)
        | E::Output(_)
        | E::Task(_)
        | E::Secret(_) => Bad,
    }
}

fn agent(error: &meridian_agent::Error) -> ErrorClass {
    use meridian_agent::Error as E;
    match error {
        E::NotLoopback(_) | E::Twice(_) | E::PinnedTwice(_) | E::PinnedElsewhere(_) => Misuse,
        E::ForwardsToItself(..)
        | E::Listen { .. }
        | E::LoadState(_)
        | E::SaveState(_)
        | E::Client(_) => Bad,
    }
}

fn kubernetes(error: &meridian_kubernetes::Error) -> ErrorClass {
    use meridian_kubernetes::Error as E;
    match error {
        E::Alias(_) | E::NotAKeyArn(_) | E::Key(_) => Misuse,
        E::File { .. }
        | E::Directory(_)
        | E::InUse(_)
        | E::Client(_)
        | E::Serving(_)
        | E::NotOurs(_) => Bad,
    }
}

fn files(error: &meridian_files::Error) -> ErrorClass {
    use meridian_files::Error as E;
    match error {
        E::NoOutput | E::NoKey => Misuse,
        E::File { .. }
        | E::Exists(_)
        | E::OutputIsInput
        | E::NoRegion(_)
        | E::Client(_)
        | E::Call(_)
        | E::Answer(_)
        | E::NotOpened(_)
        | E::OtherKeys(_)
        | E::ContextMismatch(_)
        | E::OtherContext(_)
        | E::Message { .. }
        | E::Process(_) => Bad,
    }
}

fn local(error: &local::Error) -> ErrorClass {
    use local::Error as E;
    match error {
        E::Check(error) => check(error),
        E::File(error) => file(error),
        E::Operator(error) => operator(error),
        E::Spec(error) => local_spec(error),
        E::Cluster(error) => local_cluster(error),
        E::Usage(_) => Misuse,
        E::Request(_)
        | E::Region(_)
        | E::Procedure(_)
        | E::Confirm(_)
        | E::Seed(_)
        | E::Snapshot(_)
        | E::Cleanup(_)
        | E::Interrupted => Bad,
    }
}

fn local_spec(error: &local::SpecError) -> ErrorClass {
    use local::SpecError as E;
    match error {
        E::NoEmulator
        | E::RemoteOnLoopback
        | E::EmulatorOnGateway(_)
        | E::Empty
        | E::TooLarge(..)
        | E::NodeCounts(_)
        | E::NodeCount
        | E::NamedTwice(_)
        | E::WitnessHoldsData(_)
        | E::PortsTooHigh { .. } => Misuse,
        E::Variable { .. }
        | E::HomeStopped(_)
        | E::NotAdded(..)
        | E::ControlToken
        | E::PortTaken { .. }
        | E::PortForbidden { .. }
        | E::NoSuchAddress { .. }
        | E::NoFreePorts(_)
        | E::Differs { .. } => Bad,
    }
}

fn local_cluster(error: &local::ClusterError) -> ErrorClass {
    use local::ClusterError as E;
    match error {
        E::UnexpectedReply(_) | E::SupervisorSilent => Unavailable,
        E::EmulatorFailed(_)
        | E::NotReady(_)
        | E::NotACluster(_)
        | E::NotPersistent(_)
        | E::HoldsCluster(_)
        | E::OnlySelected(_)
        | E::NoCluster(_)
        | E::NotRunning(_)
        | E::AlreadyRunning(_)
        | E::NodeFailed { .. }
        | E::NotServing { .. }
        | E::SupervisorFailed { .. }
        | E::SupervisorRefused(_)
        | E::SupervisorStays => Bad,
    }
}

fn drill(error: &drill::Error) -> ErrorClass {
    use drill::Error as E;
    match error {
        E::Local(error) => local(error),
        E::Setup(error) => drill_setup(error),
        E::Inconclusive(_) | E::Interrupted => Unchecked,
        E::Unknown { .. }
        | E::NotADrill { .. }
        | E::Definition(_)
        | E::Key(_)
        | E::Step(_)
        | E::Report(_)
        | E::ChecksFailed(_)
        | E::NotHealed
        | E::NotRestored
        | E::CommandStillRunning => Bad,
    }
}

fn drill_setup(error: &drill::SetupError) -> ErrorClass {
    use drill::SetupError as E;
    match error {
        E::NoPart(_) | E::NoLostPart | E::NoRotations | E::TwoParts { .. } => Misuse,
        E::Application(_)
        | E::NotServing
        | E::NodeDown(_)
        | E::CannotDemote { .. }
        | E::UnknownNode { .. }
        | E::TooFewNodes { .. }
        | E::NoMajority { .. }
        | E::KeepsMajority { .. }
        | E::NeedsOwnCluster { .. }
        | E::Site { .. }
        | E::NotOnSite { .. }
        | E::NoDataRegion
        | E::NoRegionForPart { .. }
        | E::TooFewRegions { .. }
        | E::NoRegion(_)
        | E::UnknownRegion { .. }
        | E::CommandsNotAllowed(_)
        | E::NoProgram { .. } => Bad,
    }
}

fn twin(error: &meridian_twin::Error) -> ErrorClass {
    use meridian_twin::Error as E;
    match error {
        E::Local(error) => local(error),
        E::File { source, .. } => io(source),
        E::NoSuccessor(_) => Misuse,
        E::NoCalls(_)
        | E::NotRead(_)
        | E::RegionUnread { .. }
        | E::NothingJudged
        | E::Inconclusive(_) => Unchecked,
        E::NoTwin { .. }
        | E::NoRecords { .. }
        | E::NothingRecorded { .. }
        | E::TooMany { .. }
        | E::Exists(_)
        | E::NoRegionRead(_)
        | E::NoEndpoint(_)
        | E::NoCopyKey { .. }
        | E::OtherAccount { .. }
        | E::OtherPartition(_)
        | E::NoCredentials(_)
        | E::Unreachable { .. }
        | E::Refused { .. }
        | E::Interrupted(_)
        | E::Answer(_)
        | E::ClusterExists(_)
        | E::NotStarted(_)
        | E::NotBuilt(_)
        | E::Late(_)
        | E::Findings(_)
        | E::Client(_) => Bad,
    }
}

fn bench(error: &meridian_bench::error::Error) -> ErrorClass {
    use meridian_bench::error::Error as E;
    match error {
        E::Local(error) => local(error),
        E::Range(_) | E::NoOperation(_) => Misuse,
        E::NoLeader(_)
        | E::Call { .. }
        | E::NoMember(_)
        | E::TooManyFailures { .. }
        | E::Connect { .. }
        | E::Library(_)
        | E::LibraryFailed
        | E::Broken(_)
        | E::Interrupted => Bad,
    }
}
