//! A series of backups in a folder, and what is had back from it when files are damaged or gone.

use super::{
    chain::{Chain, Link},
    content::NewBackup,
    *,
};
use crate::{
    entropy::OsEntropy,
    restore::{Recovered, RestoreError},
};
use kms_crypto::{Commitment, RecoveryKey, VerifyingKey, WrappedMaterial};
use kms_raft::Peer;
use kms_state::{
    Command, CreateKey, Directory, NewMaterial, Origin, Outcome, Proposal, RegionClock, RegionRole,
    Voter,
};
use kms_types::{DeploymentId, Incarnation, KeyId, KeyIdKind, MaterialId, ProposalId, Timestamp};
use tempfile::TempDir;
use zeroize::Zeroizing;

/// A Region, and the folder that it is backed up to.
struct Site {
    dir: TempDir,
    archive: Archive,
    key: Arc<RecoveryKey>,
    state: State,
    index: u64,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let clock = Arc::new(Timestamp::default);
        let location = Location::Folder(dir.path().into());
        let archive = Archive::open(location, "test", &BucketOptions::default(), clock);
        let mut site = Self {
            archive: archive.unwrap(),
            dir,
            key: Arc::new(RecoveryKey::from_seed(&Zeroizing::new([1; 32])).unwrap()),
            state: State::new(),
            index: 0,
        };
        let incarnation = Incarnation::from_random([2; 16]);
        let voter = Voter {
            incarnation,
            verifying_key: VerifyingKey([3; 32]),
            role: RegionRole::Data,
        };
        site.run(Command::Bootstrap {
            deployment: DeploymentId::from_random([1; 16]),
            region: "us-east-1".parse().unwrap(),
            incarnation,
            directory: Directory::first([("us-east-1".parse().unwrap(), voter)].into()),
            domain_keys: Vec::new(),
            level: kms_state::Level::NEWEST,
            clock: RegionClock::Real,
            identity_key: None,
        });
        site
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

    fn create_key(&mut self) {
        let n = u8::try_from(self.index).unwrap();
        let material = NewMaterial {
            id: MaterialId::from_bytes([n; 32]),
            commitment: Commitment([n; 32]),
            public_key: None,
            wrapped: WrappedMaterial {
                domain_version: 1,
                nonce: [n; 12],
                sealed: vec![n; 48],
            },
        };
        let key = KeyId::from_random(KeyIdKind::SingleRegion, [n; 16]);
        let account = "111122223333".parse().unwrap();
        let create = CreateKey::symmetric(account, key, material);
        self.run(Command::CreateKey(Box::new(create)));
    }

    async fn keep(&self, whole: Option<&BackupName>, base: Option<&Link>) -> Link {
        let peer = Peer::default();
        let applied = Arc::new(Applied::alone(1, peer, self.index, self.state.clone()));
        let about = about(&applied).unwrap();
        let at = about.region_time;
        let index = about.log_index;
        let name = match whole {
            Some(whole) => whole.changes(at, index),
            None => BackupName::whole(about.region.clone(), at, index),
        };
        let source = Source {
            applied: applied.clone(),
            about,
            since: base.map(|base| (base.applied.clone(), base.base())),
            domain_keys: vec![Arc::new(DomainKey::generate(1, &mut OsEntropy))],
            recipients: [self.key.public().clone()].into(),
        };
        let text = name.to_string();
        let kept = self.archive.keep(&text, NewBackup::new(source));
        let kept = kept.await.unwrap();
        Link {
            name,
            id: kept.content.id.unwrap(),
            applied,
            bytes: kept.bytes,
        }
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

    async fn recovered(&self, wanted: Wanted) -> Result<Recovered, RestoreError> {
        Recovered::from_archive(&self.archive, wanted, &self.key).await
    }

    /// The last log entry of what is had back, and how many files were left out for it.
    async fn newest(&self) -> (u64, usize) {
        let region = "us-east-1".parse().unwrap();
        let recovered = self.recovered(Wanted::Newest(region)).await.unwrap();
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
    let recovered = site.recovered(Wanted::Named(name)).await.unwrap();
    assert_eq!(recovered.applied.state.hash(), site.state.hash());
    assert_eq!(recovered.about().keys, 8);
    assert!(recovered.left_out().is_empty());
    assert_eq!(site.newest().await, (site.index, 0));
    // An earlier moment, by the name of its changes.
    let named = site.recovered(Wanted::Named(sixth.name.to_string())).await;
    let earlier = sixth.applied.state.hash();
    assert_eq!(named.unwrap().applied.state.hash(), earlier);
}

#[tokio::test]
async fn what_does_not_open_is_left_out_and_named() {
    let mut site = Site::new();
    let first = site.series(1).await;
    let last_of_first = site.index;
    let second = site.series(3).await;
    site.damage(&second.newest().name);
    assert_eq!(site.newest().await, (site.index - 1, 1));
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
        (site.index - 3, 2),
        "the first were removed"
    );
    // The whole one, too: the state before it is worth more than none.
    site.damage(&base);
    assert_eq!(site.newest().await, (last_of_first, 1));
    site.damage(&first.whole().name);
    let region = "us-east-1".parse().unwrap();
    assert!(site.recovered(Wanted::Newest(region)).await.is_err());
    let other = "eu-west-1".parse().unwrap();
    let none = site.recovered(Wanted::Newest(other)).await.unwrap_err();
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
