//! The file of a backup, which lies where others can write: what opens is what was written, and
//! nothing else does. Beside it the changes in one, which are decoded once they are open.

use kms_backup::{About, BackupWriter, Base, Header, SealedBackup, SealedKey};
use kms_crypto::{RecoveryKey, backup::BackupKey};
use kms_raft::{Applied, AppliedChanges};
use kms_types::{DeploymentId, Entropy, Incarnation, Timestamp};
use std::{
    io::{Read, Write},
    sync::LazyLock,
};
use zeroize::Zeroizing;

use super::{Failure, Target, site};

pub(crate) const TARGET: Target = Target {
    name: "backup",
    run,
    seeds,
};

const CONTENT: &[u8] = b"what a Region cannot lose";

/// So that a seed is the same each time. Nothing else is sealed by it.
struct Repeating;

impl Entropy for Repeating {
    fn fill(&mut self, bytes: &mut [u8]) {
        bytes.fill(7);
    }
}

fn recipient() -> &'static RecoveryKey {
    static KEY: LazyLock<RecoveryKey> = LazyLock::new(|| {
        RecoveryKey::from_seed(&Zeroizing::new([1; 32])).expect("any seed gives a key")
    });
    &KEY
}

fn run(input: &[u8]) {
    // Neither may take more room than its input gives it reason to.
    drop(AppliedChanges::read_from(input));
    let Ok(sealed) = SealedBackup::read(input) else {
        return;
    };
    let about = sealed.header().about.clone();
    let id = sealed.id();
    let Ok(mut opened) = sealed.open(recipient()) else {
        return;
    };
    let mut content = Vec::new();
    if opened.read_to_end(&mut content).is_err() {
        return;
    }
    assert_eq!(content, CONTENT, "another content opens");
    let known = seeds().into_iter().any(|(_, seed)| {
        SealedBackup::read(&*seed).is_ok_and(|seed| seed.id() == id && seed.header().about == about)
    });
    assert!(known, "the content opens behind another header");
}

fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let whole = backup(None).expect("memory takes every write");
    let base = SealedBackup::read(&*whole).map(|sealed| Base {
        id: sealed.id(),
        log_index: sealed.header().about.log_index,
    });
    let base = base.expect("what was written is read");
    let changes = backup(Some(&base)).expect("memory takes every write");
    let now = Applied {
        state: site().state,
        ..Applied::default()
    };
    let mut content = Vec::new();
    now.write_changes_since(&Applied::default(), &mut content)
        .expect("memory takes every write");
    vec![("whole", whole), ("changes", changes), ("content", content)]
}

fn backup(base: Option<&Base>) -> Result<Vec<u8>, Failure> {
    let entropy: &mut dyn Entropy = &mut Repeating;
    let key = BackupKey::generate(entropy);
    let region = "us-east-1".parse()?;
    let header = Header {
        about: About {
            version: "0.1.0".into(),
            deployment: DeploymentId::from_random([1; 16]),
            region,
            incarnation: Incarnation::from_random([2; 16]),
            log_index: 42,
            region_time: Timestamp::from_millis(7),
            generation: 1,
            voters: Vec::new(),
            keys: 3,
            multi_region_keys: 1,
            identity_records: 2,
        },
        keys: vec![SealedKey {
            recipient: recipient().public().id(),
            key: key.seal_for(recipient().public(), entropy)?,
        }],
        domain_keys: Vec::new(),
    };
    let mut writer = match base {
        None => BackupWriter::begin(Vec::new(), &key, &header)?,
        Some(base) => BackupWriter::begin_changes(Vec::new(), &key, &header, base)?,
    };
    writer.write_all(CONTENT)?;
    Ok(writer.finish()?)
}
