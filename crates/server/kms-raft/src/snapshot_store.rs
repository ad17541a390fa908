//! The snapshot files of a node: `snapshot-<last index>.snap`, written aside, synced, renamed; the
//! last two stay, and the log reaches back to the older one. A damaged file is renamed to
//! `.damaged` and read no more.
//!
//! Does not decide when to take one, nor what becomes of the state.

use crate::SnapshotFile;
use crate::applied::{Applied, AppliedMark};
use crate::disk::{Appender, Disk, Reader};
use crate::level_mark::LevelMark;
use crate::rules;
use crate::segment_log::Coverage;
use crate::snapshot_file::{Doubt, Origin};
use crate::snapshot_format::{self, Header, SnapshotError};
use parking_lot::Mutex;
use std::io::{self, BufReader, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// How many files are kept: the newest, and one in case it turns out damaged.
const KEPT: usize = 2;
/// How long a file that was read whole, or written, is taken for sound in spite of a doubt.
const TRUSTED_FOR: Duration = Duration::from_secs(60);
/// Room that a snapshot leaves to the log, beside twice the size of the last one.
const SPARE_BYTES: u64 = 1 << 20;
/// What the log and the audit files may grow by while a snapshot is postponed.
const PAUSE_GROWTH_BYTES: u64 = 1 << 30;

/// The files; clones share them.
#[derive(Clone)]
pub(crate) struct SnapshotStore {
    disk: Arc<dyn Disk>,
    dir: Arc<PathBuf>,
    next_part: Arc<AtomicU64>,
    coverage: Coverage,
    level: LevelMark,
    sound: Arc<Mutex<Option<Sound>>>,
}

/// The file that was sound last.
struct Sound {
    path: PathBuf,
    at: Instant,
    doubt: Doubt,
}

/// Where received snapshots are written until they are installed.
#[derive(Clone)]
pub struct SnapshotInbox(SnapshotStore);

impl SnapshotInbox {
    /// A new, empty file to receive into.
    pub fn receive(&self) -> io::Result<SnapshotFile> {
        SnapshotFile::create(&self.0.disk, &self.0.part_path())
    }
}

impl SnapshotStore {
    /// Opens the directory and sweeps files that were being written.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        coverage: Coverage,
        level: LevelMark,
    ) -> io::Result<Self> {
        disk.create_dir(dir)?;
        for name in disk
            .list(dir)?
            .iter()
            .filter(|name| name.ends_with(".part"))
        {
            disk.remove(&dir.join(name))?;
        }
        Ok(Self {
            disk,
            dir: Arc::new(dir.to_owned()),
            next_part: Arc::default(),
            coverage,
            level,
            sound: Arc::default(),
        })
    }

    pub(crate) fn inbox(&self) -> SnapshotInbox {
        SnapshotInbox(self.clone())
    }

    /// The last entry that the newest one has; none without one.
    pub(crate) fn newest_index(&self) -> io::Result<u64> {
        let newest = self.list()?.into_iter().next();
        Ok(newest.map_or(0, |(index, _)| index))
    }

    /// True when another snapshot fits on the disk, as far as the last one tells.
    pub(crate) fn has_room(&self) -> io::Result<bool> {
        self.has_room_for(2)
    }

    /// Returns `true` if another snapshot will still fit after the log has grown during a pause.
    pub(crate) fn has_room_to_postpone(&self) -> io::Result<bool> {
        self.fits(4, PAUSE_GROWTH_BYTES)
    }

    /// True when so many times the last snapshot fit.
    pub(crate) fn has_room_for(&self, times: u64) -> io::Result<bool> {
        self.fits(times, SPARE_BYTES)
    }

    fn fits(&self, times: u64, spare_bytes: u64) -> io::Result<bool> {
        let last_bytes = match self.list()?.first() {
            Some((_, path)) => Reader::open(&*self.disk, path)?.len_bytes()?,
            None => 0,
        };
        let free_bytes = self.disk.free_bytes(&self.dir)?;
        Ok(free_bytes >= last_bytes.saturating_mul(times).saturating_add(spare_bytes))
    }

    /// Writes a snapshot and makes it durable.
    pub(crate) fn save(&self, applied: &Applied) -> io::Result<()> {
        let part = self.part_path();
        self.write(&part, applied).inspect_err(|_| {
            // On a full disk it would take the room that the log needs. Open() sweeps it as well.
            let _ = self.disk.remove(&part);
        })?;
        self.adopt(&part, applied)
    }

    fn write(&self, part: &Path, applied: &Applied) -> io::Result<()> {
        let mut file = self.disk.create(part)?;
        snapshot_format::write(applied, BufWriter::new(Appender(&mut *file)))?;
        rules::sync_snapshot(&mut *file)
    }

    /// Takes over a received file, verified whole: hash, records, state hash (A6).
    pub(crate) fn receive(
        &self,
        mut file: SnapshotFile,
        announced: &crate::SnapshotMeta,
    ) -> Result<Applied, SnapshotError> {
        let applied = load(&*self.disk, file.path())?;
        check_announced(&applied.mark(), announced)?;
        if file.origin() == Origin::Received {
            // Before it gets its name: a snapshot that has one is whole, whenever the power goes.
            self.disk.open(file.path())?.sync()?;
            self.adopt(file.path(), &applied)?;
            file.keep();
        } else {
            // A file that was opened and not received belongs to another store: it is copied.
            self.save(&applied)?;
        }
        Ok(applied)
    }

    /// The newest sound snapshot, with its state; damaged ones are set aside.
    pub(crate) fn newest(&self) -> io::Result<Option<Applied>> {
        self.first_sound(|path| load(&*self.disk, path))
    }

    /// Where the newest snapshot ends whose bytes are sound; damaged ones are set aside.
    pub(crate) fn newest_end(&self) -> io::Result<Option<crate::LogId>> {
        let header = self.first_sound(|path| {
            verify(&*self.disk, path)?;
            read_header(&*self.disk, path)
        })?;
        Ok(header.and_then(|header| header.mark.log_id))
    }

    fn first_sound<T>(
        &self,
        read: impl Fn(&Path) -> Result<T, SnapshotError>,
    ) -> io::Result<Option<T>> {
        for (_, path) in self.list()? {
            match read(&path) {
                Ok(content) => {
                    self.trust(&path);
                    self.coverage.store(self.covered()?, Ordering::Release);
                    return Ok(Some(content));
                }
                Err(error) => self.set_aside(&path, &error)?,
            }
        }
        Ok(None)
    }

    /// The newest snapshot as a file to send, with its header. One that is in doubt is read whole
    /// before: what is damaged here would be refused there, again and again. No other is, because
    /// no entry is applied meanwhile, and this is asked all the time for a member that is down.
    pub(crate) fn current(&self) -> Result<Option<(Header, SnapshotFile)>, SnapshotError> {
        let Some((_, path)) = self.list()?.into_iter().next() else {
            return Ok(None);
        };
        let doubt = match self.trusted(&path) {
            Some(doubt) => doubt,
            None => verify(&*self.disk, &path).map(|_| self.trust(&path))?,
        };
        let header = read_header(&*self.disk, &path)?;
        Ok(Some((
            header,
            SnapshotFile::open(&self.disk, &path, doubt)?,
        )))
    }

    /// Puts a snapshot of this state in the place of a damaged newest one.
    pub(crate) fn replace_newest(&self, applied: &Applied, why: &SnapshotError) -> io::Result<()> {
        if let Some((_, path)) = self.list()?.into_iter().next() {
            self.set_aside(&path, why)?;
        }
        self.save(applied)
    }

    fn set_aside(&self, path: &Path, why: &SnapshotError) -> io::Result<()> {
        let aside = path.with_extension("damaged");
        tracing::warn!(path = %path.display(), aside = %aside.display(), %why,
            "moved a damaged snapshot aside; the state will be recovered from the log or another \
             node");
        self.disk.rename(path, &aside)?;
        self.disk.sync_dir(&self.dir)
    }

    fn trust(&self, path: &Path) -> Doubt {
        let doubt = Doubt::default();
        *self.sound.lock() = Some(Sound {
            path: path.to_owned(),
            at: Instant::now(),
            doubt: doubt.clone(),
        });
        doubt
    }

    fn trusted(&self, path: &Path) -> Option<Doubt> {
        let sound = self.sound.lock();
        let sound = sound.as_ref().filter(|sound| sound.path == path)?;
        let is_trusted = !sound.doubt.is_raised() || sound.at.elapsed() < TRUSTED_FOR;
        is_trusted.then(|| sound.doubt.clone())
    }

    /// How many entries, from index zero, the log may forget: those that the older snapshot covers.
    /// Were it the newest one, nothing could be rebuilt when that is damaged.
    fn covered(&self) -> io::Result<u64> {
        let older = self.list()?.into_iter().nth(KEPT - 1);
        Ok(older.map_or(0, |(index, _)| index + 1))
    }

    /// Gives a synced file its name, then drops old ones.
    fn adopt(&self, part: &Path, applied: &Applied) -> io::Result<()> {
        self.level.cover(applied.state.level())?;
        let path = self.dir.join(format!("snapshot-{}.snap", applied.index));
        self.disk.rename(part, &path)?;
        self.disk.sync_dir(&self.dir)?;
        self.trust(&path);
        // One that is being sent stays readable until it is closed.
        for (_, path) in self.list()?.into_iter().skip(KEPT) {
            match self.disk.remove(&path) {
                // A snapshot that is built and one that is received can both get here.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        // From here on the log files that both snapshots cover may go: the new name is durable.
        self.coverage.fetch_max(self.covered()?, Ordering::AcqRel);
        Ok(())
    }

    /// All snapshots, newest first.
    fn list(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let mut found = Vec::new();
        for name in self.disk.list(&self.dir)? {
            found.extend(index_of(&name).map(|index| (index, self.dir.join(name))));
        }
        found.sort_unstable_by(|a, b| b.cmp(a));
        Ok(found)
    }

    fn part_path(&self) -> PathBuf {
        // One may be built here while another one arrives.
        let number = self.next_part.fetch_add(1, Ordering::Relaxed);
        self.dir.join(format!("incoming-{number}.part"))
    }
}

fn index_of(name: &str) -> Option<u64> {
    name.strip_prefix("snapshot-")?
        .strip_suffix(".snap")?
        .parse()
        .ok()
}

/// Verifies a file, then reads it.
fn load(disk: &dyn Disk, path: &Path) -> Result<Applied, SnapshotError> {
    verify(disk, path)?;
    snapshot_format::read(BufReader::new(Reader::open(disk, path)?))
}

fn verify(disk: &dyn Disk, path: &Path) -> Result<(), SnapshotError> {
    let file = Reader::open(disk, path)?;
    let len_bytes = file.len_bytes()?;
    snapshot_format::verify(BufReader::new(file), len_bytes)
}

fn read_header(disk: &dyn Disk, path: &Path) -> Result<Header, SnapshotError> {
    snapshot_format::read_header(BufReader::new(Reader::open(disk, path)?))
}

/// Whether a received file is whole and what was announced, before consensus is asked to install
/// it: a refusal after that would end consensus on this node.
pub(crate) fn check_received(
    disk: &dyn Disk,
    path: &Path,
    announced: &crate::SnapshotMeta,
) -> Result<(), SnapshotError> {
    verify(disk, path)?;
    check_announced(&read_header(disk, path)?.mark, announced)
}

fn check_announced(
    mark: &AppliedMark,
    announced: &crate::SnapshotMeta,
) -> Result<(), SnapshotError> {
    // openraft goes by what was announced. With another end, log and state would not meet.
    if mark.log_id == announced.last_log_id && mark.membership == announced.last_membership {
        return Ok(());
    }
    let found = crate::SnapshotMeta {
        last_log_id: mark.log_id,
        last_membership: mark.membership.clone(),
    };
    Err(SnapshotError::NotAsAnnounced {
        found: found.to_string(),
        announced: announced.to_string(),
    })
}
