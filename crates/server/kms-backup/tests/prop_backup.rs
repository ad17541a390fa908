//! Properties of the file of a backup: what is written is read, and whatever is changed, dropped,
//! swapped, added or cut off is refused.
#![expect(clippy::unwrap_used, reason = "generated inputs are well-formed")]

use kms_backup::{
    About, BackupError, BackupReader, BackupWriter, Base, Header, SealedBackup, SealedKey,
};
use kms_crypto::{DomainKey, RecoveryKey, backup::BackupKey};
use kms_types::{DeploymentId, Entropy, Incarnation, Timestamp};
use proptest::prelude::*;
use rand_chacha::{
    ChaCha20Rng,
    rand_core::{Rng, SeedableRng},
};
use std::io::{self, Read, Write};
use zeroize::Zeroizing;

const CHUNK_BYTES: usize = 64 << 10;
const SEALED_CHUNK_BYTES: usize = CHUNK_BYTES + 16;

struct Seeded(ChaCha20Rng);

impl Entropy for Seeded {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill_bytes(bytes);
    }
}

fn recipient(n: u8) -> RecoveryKey {
    RecoveryKey::from_seed(&Zeroizing::new([n; 32])).unwrap()
}

fn about() -> About {
    About {
        version: "0.1.0".into(),
        deployment: DeploymentId::from_random([1; 16]),
        region: "us-east-1".parse().unwrap(),
        incarnation: Incarnation::from_random([2; 16]),
        log_index: 42,
        region_time: Timestamp::from_millis(7),
        generation: 1,
        voters: vec!["us-east-1".parse().unwrap()],
        keys: 3,
        multi_region_keys: 1,
        identity_records: 2,
    }
}

/// A backup for recipients 1 and 2, and where its chunks begin.
fn backup_of(content: &[u8]) -> (Vec<u8>, usize) {
    let entropy: &mut dyn Entropy = &mut Seeded(ChaCha20Rng::seed_from_u64(1));
    let key = BackupKey::generate(entropy);
    let domain = DomainKey::generate(3, entropy);
    let keys = [1, 2].map(|n| {
        let public = recipient(n).public().clone();
        SealedKey {
            recipient: public.id(),
            key: key.seal_for(&public, entropy).unwrap(),
        }
    });
    let header = Header {
        about: about(),
        keys: keys.into(),
        domain_keys: vec![key.wrap_domain_key(&domain, entropy)],
    };
    let mut writer = BackupWriter::begin(Vec::new(), &key, &header).unwrap();
    writer.write_all(content).unwrap();
    let file = writer.finish().unwrap();
    let chunks = content.len().div_ceil(CHUNK_BYTES).max(1);
    let begin = file.len() - content.len() - chunks * 16;
    (file, begin)
}

#[test]
fn changes_name_the_backup_that_they_continue_and_are_no_whole_state() {
    let entropy: &mut dyn Entropy = &mut Seeded(ChaCha20Rng::seed_from_u64(2));
    let (whole, _) = backup_of(b"state");
    let whole = SealedBackup::read(&*whole).unwrap();
    assert_eq!(whole.base(), None);
    let base = Base {
        id: whole.id(),
        log_index: 42,
    };
    let key = BackupKey::generate(entropy);
    let mut writer = BackupWriter::begin_changes(Vec::new(), &key, whole.header(), &base).unwrap();
    writer.write_all(b"changes").unwrap();
    let id = writer.id();
    let mut file = writer.finish().unwrap();
    let read = |file: &[u8], key: BackupKey| {
        let mut content = Vec::new();
        let mut reader = SealedBackup::read(file)?.open_with(key)?;
        reader.read_to_end(&mut content)?;
        Ok::<_, BackupError>(content)
    };
    let sealed = SealedBackup::read(&*file).unwrap();
    assert_eq!((sealed.base(), sealed.id()), (Some(&base), id));
    assert_ne!(id, base.id);
    assert_eq!(read(&file, key).unwrap(), b"changes");
    // Under the name of a whole state its header has something too many.
    file[..8].copy_from_slice(b"MERIDBAK");
    assert!(matches!(
        SealedBackup::read(&*file),
        Err(BackupError::Header(_))
    ));
}

fn open(file: &[u8], n: u8) -> Result<BackupReader<&[u8]>, BackupError> {
    SealedBackup::read(file)?.open(&recipient(n))
}

fn read(file: &[u8]) -> Result<Vec<u8>, BackupError> {
    let mut content = Vec::new();
    open(file, 1)?.read_to_end(&mut content)?;
    Ok(content)
}

/// Lengths around the ends of chunks.
fn content() -> impl Strategy<Value = Vec<u8>> {
    (0..4_usize, -2..3_isize, any::<u8>()).prop_map(|(chunks, more, first)| {
        let length = (chunks * CHUNK_BYTES).saturating_add_signed(more);
        (0..length)
            .map(|n| first.wrapping_add((n % 251) as u8))
            .collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn what_is_written_is_read_by_every_recipient(content in content()) {
        let (file, _) = backup_of(&content);
        for n in [1, 2] {
            let mut reader = open(&file, n).unwrap();
            let mut read = Vec::new();
            reader.read_to_end(&mut read).unwrap();
            prop_assert_eq!(&read, &content);
            prop_assert_eq!(&reader.header().about, &about());
            prop_assert_eq!(reader.domain_keys().unwrap()[0].version(), 3);
        }
    }

    #[test]
    fn a_flipped_bit_is_refused_wherever_it_is(
        content in content(),
        at: prop::sample::Index,
        bit in 0..8_u8,
    ) {
        let (mut file, _) = backup_of(&content);
        let at = at.index(file.len());
        file[at] ^= 1 << bit;
        prop_assert!(read(&file).is_err(), "byte {at}");
    }

    #[test]
    fn a_file_that_is_cut_short_or_longer_is_refused(
        content in content(),
        at: prop::sample::Index,
    ) {
        let (mut file, _) = backup_of(&content);
        let cut = &file[..at.index(file.len())];
        prop_assert!(read(cut).is_err(), "cut to {} of {}", cut.len(), file.len());
        file.push(0);
        prop_assert!(read(&file).is_err());
    }
}

#[test]
fn chunks_that_are_dropped_swapped_repeated_or_left_out_at_the_end_are_refused() {
    let content = vec![7; 3 * CHUNK_BYTES + 5];
    let (file, begin) = backup_of(&content);
    assert_eq!(read(&file).unwrap(), content);
    let (header, sealed) = file.split_at(begin);
    let chunks: Vec<&[u8]> = sealed.chunks(SEALED_CHUNK_BYTES).collect();
    for order in [
        &[1, 2, 3][..],
        &[0, 2, 3],
        &[0, 1, 2],
        &[1, 0, 2, 3],
        &[0, 1, 1, 2, 3],
        &[0, 1, 2, 3, 3],
        &[],
    ] {
        let changed = order.iter().flat_map(|n| chunks[*n]);
        let changed: Vec<u8> = header.iter().chain(changed).copied().collect();
        let Err(BackupError::Io(error)) = read(&changed) else {
            panic!("{order:?} was read");
        };
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{order:?}");
    }
}

#[test]
fn who_reads_on_behind_a_changed_chunk_gets_nothing() {
    let (mut file, begin) = backup_of(&vec![7; 4 * CHUNK_BYTES]);
    file[begin + SEALED_CHUNK_BYTES] ^= 1;
    let mut reader = open(&file, 1).unwrap();
    let mut read = vec![0; CHUNK_BYTES];
    reader.read_exact(&mut read).unwrap();
    for _ in 0..6 {
        assert!(reader.read(&mut read).is_err());
    }
}

#[test]
fn a_backup_names_its_recipients_to_who_is_none() {
    let (file, _) = backup_of(b"content");
    let message = open(&file, 3).unwrap_err().to_string();
    for n in [1, 2, 3] {
        let name = recipient(n).public().id().to_string();
        assert!(message.contains(&name), "{message}");
    }
    assert!(matches!(
        read(b"MERIDSNP...."),
        Err(BackupError::NotABackup)
    ));
    assert!(matches!(read(b""), Err(BackupError::NotABackup)));
}

#[test]
fn nobody_writes_a_backup_that_nobody_can_open() {
    let key = BackupKey::generate(&mut Seeded(ChaCha20Rng::seed_from_u64(1)));
    let header = Header {
        about: about(),
        keys: Vec::new(),
        domain_keys: Vec::new(),
    };
    let refused = BackupWriter::begin(Vec::new(), &key, &header);
    assert!(matches!(refused, Err(BackupError::NoRecipient)));
}
