//! A series of backups in a folder, and what is had back from it when files are damaged or gone.

mod property;
mod s3;
mod signed;

use super::*;
use crate::recovered::{Recovered, RestoreError};
use kms_archive::{Archive, BackupName, BucketOptions, Location, Retention};
use kms_backup::{BackupError, Provenance, Trigger};
use kms_crypto::{Commitment, DomainKey, RecoveryKey, VerifyingKey, WrappedMaterial};
use kms_node::backup::{
    Catalog, Source, UnfitState, about,
    chain::{Chain, Link},
    content::NewBackup,
    evidence, signature,
    writer::{ChainWriter, WriteError},
};
use kms_os::system::OsEntropy;
use kms_raft::{Applied, Peer};
use kms_state::{
    Command, CreateKey, Directory, LeadershipId, NewMaterial, Origin, Outcome, Proposal,
    RegionClock, RegionRole, State, Voter,
};
use kms_types::{
    DeploymentId, Incarnation, KeyId, KeyIdKind, MaterialId, ProposalId, RegionMode, Timestamp,
};
use std::{collections::BTreeSet, fs, io, path::Path, sync::Arc};
use tempfile::TempDir;
use zeroize::Zeroizing;

/// The applied state of a Region, without a node around it.
#[derive(Clone, Default)]
struct Log {
    state: State,
    index: u64,
}

fn region() -> kms_types::Region {
    "us-east-1".parse().unwrap()
}

fn voter(incarnation: Incarnation) -> Voter {
    Voter {
        incarnation,
        verifying_key: VerifyingKey([3; 32]),
        role: RegionRole::Data,
    }
}

fn recovery_key() -> Arc<RecoveryKey> {
    Arc::new(RecoveryKey::from_seed(&Zeroizing::new([1; 32])).unwrap())
}

fn new_domain_keys() -> Vec<Arc<DomainKey>> {
    vec![Arc::new(DomainKey::generate(1, &mut OsEntropy))]
}

fn open_folder(dir: &Path) -> Archive {
    let clock = Arc::new(Timestamp::default);
    let location = Location::Folder(dir.into());
    Archive::open(location, "test", &BucketOptions::default(), clock).unwrap()
}

async fn read_newest(
    archive: &Archive,
    name: Option<String>,
    history: Option<String>,
) -> Result<Recovered, RestoreError> {
    let archive = archive.clone();
    let selection = Selection {
        sources: vec![BackupSource { archive, name }],
        region: Some(region()),
        history,
        authorities: String::new(),
    };
    Recovered::from_backups(&selection, &[recovery_key()], &|_| {}).await
}

impl Log {
    fn found(deployment: DeploymentId, incarnation: Incarnation, level: kms_state::Level) -> Self {
        let mut log = Self::default();
        log.run(Command::Bootstrap {
            deployment,
            region: region(),
            incarnation,
            directory: Directory::first([(region(), voter(incarnation))].into()),
            domain_keys: Vec::new(),
            level,
            clock: RegionClock::Real,
            identity_key: None,
        });
        log
    }

    fn run(&mut self, command: Command) {
        self.index += 1;
        let proposal = Proposal {
            id: ProposalId::from_random(u128::from(self.index).to_be_bytes()),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        let outcome = self.state.apply(self.index, &proposal);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    fn begin_leadership(&mut self, id: [u8; 16]) {
        let leadership = LeadershipId(id);
        self.run(Command::BeginLeadership { leadership });
    }

    fn create_key(&mut self, id: [u8; 16]) {
        self.create(KeyId::from_random(KeyIdKind::SingleRegion, id));
    }

    fn create(&mut self, key: KeyId) {
        let id = *key.bytes();
        let material = NewMaterial {
            id: MaterialId::from_bytes([id, id].concat().try_into().unwrap()),
            commitment: Commitment([1; 32]),
            public_key: None,
            wrapped: WrappedMaterial {
                domain_version: 1,
                nonce: [1; 12],
                sealed: vec![1; 48],
            },
        };
        let account = "111122223333".parse().unwrap();
        let create = CreateKey::symmetric(account, key, material);
        self.run(Command::CreateKey(Box::new(create)));
    }

    fn applied(&self) -> Arc<Applied> {
        let state = self.state.clone();
        Arc::new(Applied::alone(1, Peer::default(), self.index, state))
    }

    /// Returns a backup of this state. Without a trigger it is one of an earlier release.
    fn backup(&self, trigger: Option<Trigger>, base: Option<&Link>) -> NewBackup {
        let applied = self.applied();
        let about = about(&applied, trigger, None).unwrap();
        NewBackup::new(Source {
            applied,
            about: match trigger {
                Some(_) => about,
                None => about.with_provenance(Provenance::default()),
            },
            since: base.map(|base| (base.applied.clone(), base.base())),
            domain_keys: new_domain_keys(),
            signer: None,
            recipients: [recovery_key().public().clone()].into(),
        })
    }
}

/// A Region, and the folder that it is backed up to in the format of an earlier release.
struct Site {
    dir: TempDir,
    archive: Archive,
    log: Log,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let deployment = DeploymentId::from_random([1; 16]);
        let incarnation = Incarnation::from_random([2; 16]);
        let mut log = Log::found(deployment, incarnation, kms_state::Level::NEWEST);
        log.begin_leadership([1; 16]);
        Self {
            archive: open_folder(dir.path()),
            dir,
            log,
        }
    }

    fn create_key(&mut self) {
        self.log.create_key([self.log.index as u8; 16]);
    }

    async fn keep(&self, whole: Option<&BackupName>, base: Option<&Link>) -> Link {
        let at = self.log.state.region_time();
        let index = self.log.index;
        let name = match whole {
            Some(whole) => whole.changes(at, index),
            None => BackupName::whole(region(), at, index),
        };
        let text = name.to_string();
        let kept = self.archive.keep_new(&text, self.log.backup(None, base));
        let kept = kept.await.unwrap();
        Link {
            name,
            id: kept.content.id.unwrap(),
            applied: self.log.applied(),
            bytes: kept.bytes,
            digest: kept.content.digest,
        }
    }

    fn writer(&self) -> ChainWriter {
        let retention = Retention {
            keep: std::num::NonZeroU32::MIN,
            every_s: 0,
        };
        let recipients = [recovery_key().public().clone()].into();
        ChainWriter::new(
            self.archive.clone(),
            recipients,
            retention,
            kms_types::RegionMode::Production,
        )
    }

    /// A whole backup, and so many times a new key and the changes.
    async fn series(&mut self, changes: u64) -> Chain {
        self.create_key();
        let mut chain = Chain::begin(self.keep(None, None).await);
        for _ in 0..changes {
            self.go_on(&mut chain).await;
        }
        chain
    }

    async fn go_on(&mut self, chain: &mut Chain) {
        self.create_key();
        let whole = chain.whole().name.clone();
        let link = self.keep(Some(&whole), Some(chain.next_base())).await;
        for needless in chain.push(link) {
            self.archive.remove(&needless.to_string()).await.unwrap();
        }
    }

    async fn recovered(&self, name: Option<String>) -> Result<Recovered, RestoreError> {
        read_newest(&self.archive, name, None).await
    }

    /// The last log entry of what is had back, and how many files were left out for it.
    async fn newest(&self) -> (u64, usize) {
        let recovered = self.recovered(None).await.unwrap();
        assert_eq!(recovered.about().log_index, recovered.applied.index);
        (recovered.about().log_index, recovered.left_out().len())
    }

    fn damage(&self, name: &BackupName) {
        let path = self.dir.path().join(name.to_string());
        let mut bytes = fs::read(&path).unwrap();
        bytes.truncate(bytes.len() - 1);
        fs::write(&path, bytes).unwrap();
    }
}

#[tokio::test]
async fn the_newest_state_is_had_back_from_a_whole_backup_and_its_changes() {
    let mut site = Site::new();
    let mut chain = site.series(6).await;
    let sixth = chain.newest().clone();
    site.go_on(&mut chain).await;
    let name = chain.whole().name.to_string();
    let recovered = site.recovered(Some(name)).await.unwrap();
    assert_eq!(recovered.applied.state.hash(), site.log.state.hash());
    assert_eq!(recovered.about().keys, 8);
    assert!(recovered.left_out().is_empty());
    assert_eq!(site.newest().await, (site.log.index, 0));
    // An earlier moment, by the name of its changes.
    let named = site.recovered(Some(sixth.name.to_string())).await;
    let earlier = sixth.applied.state.hash();
    assert_eq!(named.unwrap().applied.state.hash(), earlier);
}

#[tokio::test]
async fn what_does_not_open_is_left_out_and_named() {
    let mut site = Site::new();
    let first = site.series(1).await;
    let last_of_first = site.log.index;
    let second = site.series(3).await;
    site.damage(&second.newest().name);
    assert_eq!(site.newest().await, (site.log.index - 1, 1));
    // What the changes continue is gone as well: nothing leads on from the whole one.
    let base = second.next_base().name.clone();
    assert!(base.is_whole(), "the fourth changes begin anew");
    for name in fs::read_dir(site.dir.path()).unwrap() {
        let name = name.unwrap().file_name().into_string().unwrap();
        let name: BackupName = name.parse().unwrap();
        if !name.is_whole() && name.of_whole() == base {
            site.damage(&name);
        }
    }
    let (index, left_out) = site.newest().await;
    assert_eq!(
        (index, left_out),
        (site.log.index - 3, 2),
        "the first were removed"
    );
    // The whole one, too: the state before it is worth more than none.
    site.damage(&base);
    assert_eq!(site.newest().await, (last_of_first, 3));
    site.damage(&first.whole().name);
    let unusable = site.recovered(None).await.unwrap_err();
    assert!(
        matches!(unusable, RestoreError::Unusable { .. }),
        "{unusable}"
    );
    let none = Site::new().recovered(None).await.unwrap_err();
    assert!(matches!(none, RestoreError::NoBackup { .. }), "{none}");
}

#[tokio::test]
async fn changes_whose_base_is_gone_are_of_no_use() {
    let mut site = Site::new();
    let chain = site.series(3).await;
    // The third continue the second.
    let second = chain.newest().applied.index - 1;
    let name = chain.whole().name.changes(Timestamp::default(), second);
    site.archive.remove(&name.to_string()).await.unwrap();
    assert_eq!(site.newest().await, (second - 2, 1));
}

#[tokio::test]
async fn a_backup_of_the_same_incarnation_is_evidence_of_an_earlier_founding() {
    let mut site = Site::new();
    let region = "us-east-1".parse().unwrap();
    let archive = site.archive.clone();
    let search = |deployment: u8, incarnation: u8| {
        let deployment = DeploymentId::from_random([deployment; 16]);
        let incarnation = Incarnation::from_random([incarnation; 16]);
        evidence::search(archive.clone(), deployment, &region, incarnation)
    };
    assert_eq!(search(1, 2).await, Ok(None));
    let chain = site.series(1).await;
    let found = search(1, 2).await.unwrap().unwrap();
    assert!(found.contains("with 2 keys"), "{found}");
    assert_eq!(search(9, 2).await, Ok(None), "another deployment");
    assert_eq!(search(1, 9).await, Ok(None), "another incarnation");

    let whole = site.dir.path().join(chain.whole().name.to_string());
    fs::write(whole, "damaged").unwrap();
    let found = search(1, 9).await.unwrap().unwrap();
    assert!(found.contains("its header cannot be read"), "{found}");
    fs::remove_dir_all(site.dir.path()).unwrap();
    assert!(search(1, 2).await.is_err(), "the folder is not mounted");
}

#[tokio::test]
async fn a_misspelled_name_selects_no_other_state() {
    let mut site = Site::new();
    let chain = site.series(1).await;
    let name = chain.whole().name.changes(Timestamp::default(), 999);
    let error = site.recovered(Some(name.to_string())).await.unwrap_err();
    assert!(matches!(error, RestoreError::NoSuchFile { .. }), "{error}");
}

#[tokio::test]
async fn no_changed_header_byte_makes_the_newest_backup_go_unnoticed() {
    let mut site = Site::new();
    site.series(0).await;
    site.create_key();
    let mut writer = site.writer();
    let written = writer.write_whole(site.log.applied(), new_domain_keys());
    written.await.unwrap();
    let name = writer.chain().unwrap().whole().name.to_string();
    let path = site.dir.path().join(name);
    let intact = fs::read(&path).unwrap();
    // The description of the state comes first, and is shorter than this.
    for at in 0..320 {
        let mut changed = intact.clone();
        changed[at] ^= 4;
        fs::write(&path, changed).unwrap();
        if let Ok(older) = site.recovered(None).await {
            assert_eq!(older.left_out().len(), 1, "byte {at}");
        }
    }
}

#[tokio::test]
async fn only_files_that_are_provably_foreign_or_unreadable_are_reported() {
    let mut site = Site::new();
    site.series(0).await;
    // A copy of the disk runs on its own, and gets ahead.
    let mut copy = site.log.clone();
    copy.begin_leadership([2; 16]);
    let mut theirs = site.writer();
    let written = theirs.write_whole(copy.applied(), new_domain_keys());
    written.await.unwrap();
    let damaged = BackupName::whole(region(), Timestamp::default(), 1).to_string();
    fs::write(site.dir.path().join(&damaged), "damaged").unwrap();

    site.log.begin_leadership([3; 16]);
    site.create_key();
    let mut own = site.writer();
    let written = own.write_whole(site.log.applied(), new_domain_keys());
    written.await.unwrap();
    let report = own.inspect(&region(), || site.log.applied()).await;
    let report = report.unwrap().unwrap();
    let foreign = theirs.chain().unwrap().whole().name.to_string();
    assert_eq!(report.foreign, [foreign]);
    assert_eq!(report.unreadable.len(), 1);
    assert_eq!(report.unreadable[0].0, damaged);
    assert_eq!(site.archive.list().await.unwrap().len(), 4);
}

#[tokio::test]
async fn writers_that_choose_the_same_name_at_once_both_succeed() {
    let site = Site::new();
    let mut first = site.writer();
    let mut second = site.writer();
    let written = tokio::join!(
        first.write_whole(site.log.applied(), new_domain_keys()),
        second.write_whole(site.log.applied(), new_domain_keys()),
    );
    assert!(matches!(written, (Ok(()), Ok(()))), "{written:?}");
    assert_eq!(site.newest().await, (site.log.index, 0));
}

#[tokio::test]
async fn a_location_is_not_empty_because_its_only_backup_is_replaced_after_the_listing() {
    let site = Site::new();
    let mut writer = site.writer();
    writer
        .write_whole(site.log.applied(), new_domain_keys())
        .await
        .unwrap();
    let listed = site.archive.list().await.unwrap();
    let source = BackupSource {
        archive: site.archive.clone(),
        name: None,
    };
    let mut headers = std::pin::pin!(source.headers());
    // The listing runs on another thread, and the headers are read only at the next poll.
    let early = futures::poll!(&mut headers);
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    let dir = site.dir.path();
    fs::rename(dir.join(&listed[0].name), dir.join("newer.backup")).unwrap();
    let found = match early {
        std::task::Poll::Ready(found) => found,
        std::task::Poll::Pending => headers.await,
    };
    assert_eq!(found.unwrap().len(), 1);
}

#[tokio::test]
async fn an_excluded_region_writes_no_backup() {
    let mut site = Site::new();
    let mut writer = site.writer();
    let written = writer.write_whole(site.log.applied(), new_domain_keys());
    written.await.unwrap();
    let peer = "eu-west-1".parse().unwrap();
    let memory = kms_state::RegionPosition {
        leadership: LeadershipId([9; 16]),
        index: 99,
    };
    site.log.run(Command::NoteRollback { peer, memory });
    let applied = site.log.applied();
    let whole = writer.write_whole(applied.clone(), new_domain_keys()).await;
    let changes = writer.write_changes(applied, new_domain_keys()).await;
    for result in [whole, changes] {
        assert!(matches!(
            result,
            Err(WriteError::Unfit(UnfitState::Excluded))
        ));
    }
    assert_eq!(site.archive.list().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_backup_from_after_a_rollback_has_the_mode_of_its_history() {
    let mut site = Site::new();
    let mut writer = site.writer();
    let written = writer.write_whole(site.log.applied(), new_domain_keys());
    written.await.unwrap();
    site.series(0).await;
    let recovered = site.recovered(None).await.unwrap();
    assert_eq!(recovered.about().log_index, site.log.index);
    let mode = recovered.about().provenance().mode;
    assert_eq!(mode, Some(kms_types::RegionMode::Production));
}

#[tokio::test]
async fn a_chain_is_abandoned_if_any_of_its_files_is_damaged() {
    for position in 0..2 {
        let mut site = Site::new();
        let mut writer = site.writer();
        let written = writer.write_whole(site.log.applied(), new_domain_keys());
        written.await.unwrap();
        site.create_key();
        let written = writer.write_changes(site.log.applied(), new_domain_keys());
        written.await.unwrap();
        writer.verify_chain().await.unwrap();

        let link = writer.chain().unwrap().links().nth(position).unwrap();
        let name = link.name.clone();
        site.damage(&name);
        let error = writer.verify_chain().await.unwrap_err();
        assert!(matches!(error, WriteError::NotVerified(..)), "{error}");
        assert!(writer.chain().is_none());
        site.create_key();
        let replaced = writer.write_whole(site.log.applied(), new_domain_keys());
        replaced.await.unwrap();
        let report = writer.inspect(&region(), || site.log.applied()).await;
        assert_eq!(report.unwrap().unwrap().unreadable[0].0, name.to_string());
    }
}
