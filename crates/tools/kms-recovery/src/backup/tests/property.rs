//! Under any sequence of backups, leader changes, empty disks, copied disks, restores, foreign
//! deployments and S3 errors, every state that was backed up can still be restored, or one that
//! continues it. The model knows the ancestry of each state, and does not read headers.

use kms_node::backup::continued_positions;
use kms_state::{History, HistoryOrigin, Level, Restoration, RestoredKeys, RestoredPlace};
use kms_types::HistoryId;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::collections::BTreeMap;

use super::{s3::FaultyS3, *};
use crate::backup::{
    histories,
    manual::{EarlierBackups, ManualBackup},
};

const SEEDS: u64 = 24;
const STEPS: usize = 50;
/// Maximum number of Regions that write to the location at the same time.
const MAX_REGIONS: usize = 3;

/// A unique number for each event that led to a state. An ancestor's is a prefix.
type Ancestry = Vec<u64>;

struct RunningRegion {
    log: Log,
    ancestry: Ancestry,
    writer: ChainWriter,
}

/// How often the cases occurred that make the test meaningful.
#[derive(Debug, Default)]
struct Coverage {
    deleting_whole_backups: u32,
    pruned_manual_backups: usize,
    failed_backups: u32,
    refused_restores: u32,
    restores: u32,
    renamed_backups: u32,
}

struct World<'a> {
    random: StdRng,
    folder: Archive,
    /// The same files, directly or through S3.
    archive: Archive,
    s3: Arc<FaultyS3>,
    retention: Retention,
    now_ms: u64,
    regions: Vec<RunningRegion>,
    disk_copies: Vec<(Log, Ancestry)>,
    /// By state hash and log index.
    ancestries: BTreeMap<([u8; 32], u64), Ancestry>,
    backed_up: Vec<Ancestry>,
    /// Files that only `--keep` may delete, and files that nothing may delete.
    manual_files: BTreeSet<String>,
    earlier_release_files: BTreeSet<String>,
    coverage: &'a mut Coverage,
}

impl World<'_> {
    fn pick(&mut self, count: usize) -> usize {
        self.random.random_range(0..count)
    }

    fn new_writer(&self) -> ChainWriter {
        let recipients = [recovery_key().public().clone()].into();
        ChainWriter::new(
            self.archive.clone(),
            recipients,
            self.retention,
            kms_types::RegionMode::Production,
        )
    }

    /// Starts a Region beside the others, or in the place of one.
    fn start(&mut self, log: Log, ancestry: Ancestry) {
        if self.regions.len() == MAX_REGIONS {
            let lost = self.pick(MAX_REGIONS);
            self.regions.remove(lost);
        }
        let writer = self.new_writer();
        self.regions.push(RunningRegion {
            log,
            ancestry,
            writer,
        });
        self.elect(self.regions.len() - 1);
    }

    /// With the same `deployment` as before, this is an empty disk under the old configuration.
    fn found(&mut self, deployment: u8) {
        let level = [Level::COMPRESSED_AUDIT, Level::HISTORY_ID][self.pick(2)];
        let incarnation = Incarnation::from_random([deployment; 16]);
        let deployment = DeploymentId::from_random([deployment; 16]);
        self.start(Log::found(deployment, incarnation, level), Vec::new());
    }

    fn elect(&mut self, at: usize) {
        self.regions[at].writer = self.new_writer();
        self.regions[at].log.begin_leadership(self.random.random());
        self.advance(at);
    }

    fn advance(&mut self, at: usize) {
        self.now_ms += [0, 0, 0, 3_000][self.pick(4)];
        let RunningRegion { log, ancestry, .. } = &mut self.regions[at];
        let now = Timestamp::from_millis(self.now_ms);
        log.run(Command::Tick { now });
        log.create_key(self.random.random());
        if log.state.level() >= Level::HISTORY_ID && self.random.random_bool(0.5) {
            log.run(Command::RecordHistory {
                region: region(),
                incarnation: log.state.incarnation().unwrap(),
                history: History {
                    id: HistoryId::from_random(self.random.random()),
                    origin: HistoryOrigin::Upgrade,
                },
            });
        }
        ancestry.push(self.random.random());
        let state = (log.state.hash(), log.index);
        self.ancestries.insert(state, ancestry.clone());
    }

    fn note_backup(&mut self, at: usize, succeeded: bool) {
        match succeeded {
            true => self.backed_up.push(self.regions[at].ancestry.clone()),
            false => self.coverage.failed_backups += 1,
        }
    }

    async fn scheduled_backup(&mut self, at: usize, whole: bool) {
        let before = self.names().await;
        let RunningRegion { log, writer, .. } = &mut self.regions[at];
        let whole = whole || writer.chain().is_none();
        let written = match whole {
            true => writer.write_whole(log.applied(), new_domain_keys()).await,
            false => writer.write_changes(log.applied(), new_domain_keys()).await,
        };
        self.note_backup(at, written.is_ok());
        let has_deleted = !before.is_subset(&self.names().await);
        self.coverage.deleting_whole_backups += u32::from(whole && has_deleted);
    }

    async fn manual_backup(&mut self, at: usize, keep: Option<u32>) {
        let Ok(earlier) = EarlierBackups::read(self.archive.clone()).await else {
            return;
        };
        let log = &self.regions[at].log;
        let content = log.backup(Some(Trigger::Manual), None);
        let backup = ManualBackup {
            about: content.source.about.clone(),
            continued_positions: continued_positions(&log.state, earlier.positions()),
        };
        let stored = backup.store(&self.archive, content).await;
        self.note_backup(at, stored.is_ok());
        let Ok(stored) = stored else { return };
        let (name, _) = stored.expect("there is no other writer");
        let is_renamed = name.region_time() != backup.about.region_time;
        self.coverage.renamed_backups += u32::from(is_renamed);
        if let Some(keep) = keep {
            let pruned = backup
                .prune(&name, &earlier, keep.try_into().unwrap())
                .await;
            self.coverage.pruned_manual_backups += pruned.map_or(0, |pruned| pruned.removed);
            let names = self.names().await;
            self.manual_files.retain(|name| names.contains(name));
        }
        self.manual_files.insert(name.to_string());
    }

    async fn backup_of_earlier_release(&mut self, at: usize) {
        let log = &self.regions[at].log;
        let name = BackupName::whole(region(), log.state.region_time(), log.index);
        let stored = self.folder.keep_whole(name, log.backup(None, None)).await;
        let name = stored.unwrap().unwrap().0.to_string();
        self.note_backup(at, true);
        self.earlier_release_files.insert(name);
    }

    /// Restores the newest state of one history, or nothing.
    async fn restore(&mut self) {
        let mut found = self.histories().await;
        if found.is_empty() {
            return;
        }
        if found.len() > 1 {
            assert!(read_newest(&self.archive, None, None).await.is_err());
        }
        let chosen = found.swap_remove(self.pick(found.len()));
        let recovered = match read_newest(&self.archive, None, Some(chosen.summary.name)).await {
            Err(RestoreError::Unavailable { .. } | RestoreError::Archive(_)) => {
                self.coverage.refused_restores += 1;
                return;
            }
            recovered => recovered.unwrap(),
        };
        let expected = chosen.newest.unwrap();
        assert_eq!(self.ancestry(&recovered), self.ancestry(&expected));
        let restored = recovered.applied.state.restored(&Restoration {
            voter: voter(Incarnation::from_random(self.random.random())),
            history: HistoryId::from_random(self.random.random()),
            place: RestoredPlace::Alone,
            domain_keys: Vec::new(),
            clocks: Timestamp::from_millis(self.now_ms),
            keys: RestoredKeys::AsTheyWere,
        });
        let log = Log {
            state: restored.unwrap().unwrap(),
            index: recovered.applied.index,
        };
        self.coverage.restores += 1;
        self.start(log, Vec::new());
    }

    async fn step(&mut self) {
        let faults = self.random.random_bool(0.4).then(|| self.random.random());
        self.s3.set_faults(faults);
        let at = self.pick(self.regions.len());
        match self.pick(24) {
            0..=7 => {
                self.advance(at);
                self.scheduled_backup(at, false).await;
            }
            8..=10 => {
                self.advance(at);
                self.scheduled_backup(at, true).await;
            }
            11..=13 => {
                let keep = [None, Some(1), Some(2)][self.pick(3)];
                self.manual_backup(at, keep).await;
            }
            14 | 15 => self.elect(at),
            16 => self.backup_of_earlier_release(at).await,
            17 => self.found(1),
            18 => self.found(2),
            19 | 20 => self.restore().await,
            _ => {
                let RunningRegion { log, ancestry, .. } = &self.regions[at];
                self.disk_copies.push((log.clone(), ancestry.clone()));
                if self.random.random_bool(0.5) {
                    let copy = self.pick(self.disk_copies.len());
                    let (log, ancestry) = self.disk_copies[copy].clone();
                    self.start(log, ancestry);
                }
            }
        }
    }

    async fn names(&self) -> BTreeSet<String> {
        let stored = self.folder.list().await.unwrap();
        stored.into_iter().map(|file| file.name).collect()
    }

    async fn histories(&self) -> Vec<histories::History> {
        let mut catalog = Catalog::new(self.folder.clone());
        catalog.refresh_region(&region()).await.unwrap();
        let files: Vec<_> = catalog.files().cloned().collect();
        let found = histories::group(&files, &[recovery_key()], "", &|_| {}).await;
        found.unwrap()
    }

    fn ancestry(&self, recovered: &Recovered) -> &Ancestry {
        &self.ancestries[&(recovered.applied.state.hash(), recovered.applied.index)]
    }

    async fn check(&self, context: &str) {
        let found = self.histories().await;
        let states = found.iter().map(|history| history.newest.as_ref().unwrap());
        assert!(
            states.clone().all(|state| state.left_out.is_empty()),
            "{context}"
        );
        let newest: Vec<&Ancestry> = states.map(|state| self.ancestry(state)).collect();
        let continuing =
            |state: &Ancestry| newest.iter().filter(|it| it.starts_with(state)).count();
        for state in &self.backed_up {
            assert!(
                continuing(state) > 0,
                "{context}: a backed-up state is lost"
            );
        }
        for state in &newest {
            assert_eq!(continuing(state), 1, "{context}: one history counts as two");
        }
        let names = self.names().await;
        assert!(self.manual_files.is_subset(&names), "{context}");
        assert!(self.earlier_release_files.is_subset(&names), "{context}");
    }
}

#[tokio::test]
async fn the_newest_backed_up_state_of_each_history_can_always_be_restored() {
    let mut coverage = Coverage::default();
    for seed in 0..SEEDS {
        let dir = tempfile::tempdir().unwrap();
        let folder = open_folder(dir.path());
        let (s3, bucket) = FaultyS3::start(dir.path()).await;
        let mut world = World {
            random: StdRng::seed_from_u64(seed),
            archive: if seed % 4 == 0 {
                folder.clone()
            } else {
                bucket
            },
            folder,
            s3,
            retention: Retention {
                keep: [1_u32, 2, 48][seed as usize % 3].try_into().unwrap(),
                every_s: 10,
            },
            now_ms: 1_800_000_000_000,
            regions: Vec::new(),
            disk_copies: Vec::new(),
            ancestries: BTreeMap::new(),
            backed_up: Vec::new(),
            manual_files: BTreeSet::new(),
            earlier_release_files: BTreeSet::new(),
            coverage: &mut coverage,
        };
        world.found(1);
        for step in 0..STEPS {
            world.step().await;
            world.check(&format!("seed {seed}, step {step}")).await;
        }
    }
    let counts = [
        coverage.deleting_whole_backups,
        coverage.pruned_manual_backups as u32,
        coverage.failed_backups,
        coverage.refused_restores,
        coverage.restores,
        coverage.renamed_backups,
    ];
    assert!(!counts.contains(&0), "{coverage:?}");
}
