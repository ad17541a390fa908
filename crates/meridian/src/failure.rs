//! What a command can fail with: the errors of the crates that do the work, and the few of this
//! one. Each says itself in words for the person who typed the command.

use kms_admin::{AdminError, ConfirmError, OperatorError};
use kms_os::error::{FileError, explain};
use kms_types::Region;
use meridian_local::error::Error as LocalError;

/// Why a command ended without doing what was asked.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A check has failed or was skipped.
    #[error(transparent)]
    Check(#[from] kms_os::verdict::CheckError),
    /// The command line is invalid in a way that its parser cannot see.
    #[error("{0}")]
    Misuse(String),
    /// A local cluster.
    #[error(transparent)]
    Local(LocalError),
    /// A node refused an operator's command, or did not respond.
    #[error(transparent)]
    Operator(#[from] OperatorError),
    /// An operator's procedure.
    #[error(transparent)]
    Procedure(#[from] kms_procedures::ProcedureError),
    /// A key was not stopped, resumed or bounded in every Region.
    #[error(transparent)]
    KeyStop(#[from] kms_admin::key_stop::KeyStopError),
    /// A command that uses the recovery kit.
    #[error(transparent)]
    Recovery(#[from] kms_recovery::RecoveryError),
    /// A certificate cannot be issued, read or written.
    #[error(transparent)]
    Pki(#[from] kms_pki::authority::PkiError),
    /// A loss was not confirmed.
    #[error(transparent)]
    Confirm(#[from] ConfirmError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A drill.
    #[error(transparent)]
    Drill(#[from] meridian_drill::error::Error),
    /// The twin of an account.
    #[error(transparent)]
    Twin(#[from] meridian_twin::Error),
    /// A benchmark.
    #[error(transparent)]
    Bench(#[from] meridian_bench::error::Error),
    /// A file that is not encrypted or decrypted.
    #[error(transparent)]
    Files(#[from] meridian_files::Error),
    /// `key diff` and `key sync`.
    #[error(transparent)]
    Drift(#[from] meridian_drift::Error),
    /// Data of release 843016f.
    #[error(transparent)]
    Migrate(#[from] meridian_migrate::Error),
    /// Keys could not be listed.
    #[error(transparent)]
    KeyList(#[from] crate::operate::query_error::ListError),
    /// An audit event cannot be explained.
    #[error(transparent)]
    Event(#[from] crate::operate::query_error::EventError),
    /// The agent.
    #[error(transparent)]
    Agent(#[from] meridian_agent::Error),
    /// `audit watch`.
    #[error(transparent)]
    Watch(#[from] meridian_watch::Error),
    /// The plugin of a Kubernetes API server.
    #[error(transparent)]
    Kubernetes(#[from] meridian_kubernetes::Error),
    /// The check of a PKCS#11 token.
    #[error(transparent)]
    Hsm(#[from] crate::hsm::HsmError),
    /// The console finds no access key file or no address.
    #[error("the console cannot call KMS: {0}")]
    Console(String),
    /// `root-key unlock` with tokens.
    #[error(
        "nodes log in to PKCS#11 tokens themselves: add [[root_key.token]] to their configuration"
    )]
    TokensOfNodes,
    /// The filter of `--log` does not parse.
    #[error("`{filter}` is not a valid log filter: {error}")]
    LogFilter {
        /// As it was typed.
        filter: String,
        /// Why.
        error: tracing_subscriber::filter::ParseError,
    },
    /// Files that were named cannot be read.
    #[error("cannot access an audit file")]
    AuditFiles(#[from] std::io::Error),
    /// A directory of records, or of what is remembered of them.
    #[error("cannot read `{}`", directory.display())]
    AuditDirectory {
        /// Which.
        directory: std::path::PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// A command that reads audit files has a deployment as its target.
    #[error(
        "the audit files of {0} are on its nodes: pass --log and --remembered, or --data-dir for \
         a local cluster"
    )]
    RemoteLogs(String),
    /// A directory that was named as a log.
    #[error("`{}` has no audit files: name `audit` below a node's data directory", .0.display())]
    NoLog(std::path::PathBuf),
    /// A name of no key, as far as Regions answer.
    #[error("{regions} did not respond, and may have the key; the other Regions report")]
    KeyUnseen {
        /// Those that are silent.
        regions: String,
        /// What the first other one says.
        source: Box<Failure>,
    },
    /// Records are not as other Regions remember them, or none does.
    #[error("the integrity of the audit records could not be verified")]
    NotGenuine,
    /// A file of public keys that has none.
    #[error("`{}` contains no Region public keys; `meridian audit keys` prints them", .0.display())]
    NoKeys(std::path::PathBuf),
    /// How far a log had come is not signed by those who should have.
    #[error("the checkpoint is not signed correctly: {0}")]
    Unsigned(String),
    /// An event id of no record.
    #[error("no record `{0}` is in the nodes' logs or their copies; archives are not read")]
    NoRecord(String),
    /// A record that is too new, or that somebody has changed.
    #[error(
        "no other Region stores a matching hash of record `{0}`: it was altered, or it is new and \
         you can try again in a few seconds. With only one Region, no record can be proved: add a \
         Region or a witness"
    )]
    NotRemembered(String),
    /// None of a Region's nodes could be asked.
    #[error("no node of `{0}` responds, or the deployment has no such Region")]
    Silent(Region),
    /// A root key file that cannot be read or changed.
    #[error(transparent)]
    RootKey(#[from] kms_rootkey::RootKeyError),
    /// Only the files of a local cluster are known here.
    #[error(
        "pass the recovery kit with --kit, or your copy of the Region's root key file with --file"
    )]
    NoRootKeyFile,
    /// The same for all keys of a Region.
    #[error(
        "pass the recovery kit with --kit, or the directory that has your copies of the Region's \
         root.key and signing.key with --files"
    )]
    NoKeyFiles,
    /// What was typed twice differs.
    #[error("the two passphrases differ, so nothing was sealed")]
    Mistyped,
    /// Neither a lost Region nor a key was named.
    #[error("pass --lost REGION or --key KEY_ID")]
    NothingToPromote,
    /// A deployment that cannot be as it was described.
    #[error("{0}")]
    Description(String),
    /// The Region goes by the level that it had.
    #[error("the feature level was not raised")]
    NotRaised,
    /// Nodes were never seen at one log entry.
    #[error("the nodes were at different log entries and could not be compared: try again")]
    NotCompared,
    /// A comparison without one member would say too little.
    #[error("cannot compare the states without node {node} (start it, or remove it first)")]
    MemberNotCompared {
        /// The member.
        node: kms_types::NodeId,
        /// Why it cannot be reached.
        source: OperatorError,
    },
    /// The worst that a state machine can do.
    #[error(
        "the nodes of `{0}` have different states: keep their data directories, and report this \
         as a bug"
    )]
    StatesDiffer(String),
    /// Nobody could open the backup.
    #[error(
        "a backup needs a --recipient: create a key pair with `meridian backup key backup.key`, \
         and keep the private key off the nodes"
    )]
    NoRecipient,
    /// A file that `backup key` has not written.
    #[error(transparent)]
    Recipient(#[from] kms_node::backup::RecipientError),
    /// A place for backups that cannot be used.
    #[error(transparent)]
    Archive(#[from] kms_node::backup::ArchiveError),
    /// Later backups than the one that opens.
    #[error("later backup files cannot be read:\n{0}")]
    LeftOut(String),
    /// No file's name says which Region it belongs to.
    #[error(
        "`{0}` has no backup that is named by Region and time: check the location, or name a file"
    )]
    NoNamedBackup(String),
    /// There are backups of several Regions.
    #[error("`{place}` has backups of {found}: select a Region with --in")]
    WhichRegion {
        /// Where they are.
        place: String,
        /// Whose they are.
        found: String,
    },
    /// A file with a secret that is not read.
    #[error(transparent)]
    Secret(#[from] kms_os::file::PrivateFileError),
    /// A backup that cannot be read.
    #[error(transparent)]
    Backup(#[from] kms_node::backup::BackupError),
    /// A Region that cannot begin anew.
    #[error(transparent)]
    Restore(#[from] kms_recovery::recovered::RestoreError),
    /// The same, where a command helps.
    #[error("{error}\nWhat to do: {command}")]
    RestoreAdvised {
        /// Why.
        error: Box<kms_recovery::recovered::RestoreError>,
        /// To be typed as it is.
        command: String,
    },
    /// Nothing is written before somebody has typed the name.
    #[error("nothing is written yet: --confirm {region} writes `{}`", data_dir.display())]
    RestoreUnconfirmed {
        /// What is to be typed.
        region: Region,
        /// What would be written.
        data_dir: std::path::PathBuf,
    },
    /// This process cannot have threads.
    #[error("cannot start worker threads")]
    NoThreads(#[source] std::io::Error),
    /// The node could not run.
    #[error(transparent)]
    Server(Box<dyn std::error::Error + Send + Sync>),
}

impl Failure {
    /// The message with every cause behind it, on one line per cause.
    pub fn explain(&self) -> String {
        explain(self)
    }
}

impl From<AdminError> for Failure {
    /// A node refused a command.
    fn from(error: AdminError) -> Self {
        Self::Operator(OperatorError::Refused(error))
    }
}

impl From<kms_procedures::KitError> for Failure {
    fn from(error: kms_procedures::KitError) -> Self {
        Self::Procedure(error.into())
    }
}

impl From<kms_procedures::KeyError> for Failure {
    fn from(error: kms_procedures::KeyError) -> Self {
        Self::Procedure(error.into())
    }
}

impl From<LocalError> for Failure {
    fn from(error: LocalError) -> Self {
        match error {
            // Callers match on a node's refusal, whichever way the command was sent.
            LocalError::Operator(error) => Self::Operator(error),
            error => Self::Local(error),
        }
    }
}
