//! Groups backup files into histories, and reads the newest state of each.
//!
//! Files are visited from the highest log position down. A file belongs to a history if that
//! history's newest state provably continues it; otherwise it is the newest state of a new one. For
//! most files the header decides this. Files of earlier releases have to be decrypted, and so does
//! the newest of each signer: a forged file could claim to continue it.

use kms_backup::{About, BackupError, BackupId, Lineage, SealedBackup};
use kms_crypto::{DomainKey, KeyPin, RecoveryKey};
use kms_node::backup::{Authenticity, BackupFile, FileError, FileHeader, signature};
use kms_os::error::explain;
use kms_raft::{Applied, AppliedChanges, SnapshotError};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
    io::Read,
    sync::Arc,
};

use crate::recovered::{Recovered, RestoreError};

/// An unusable file that may hold changes which the restored state lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    /// Its name.
    pub name: String,
    /// Why.
    pub why: String,
}

/// A history as it is shown to an operator who has to choose one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistorySummary {
    /// The history id, or the incarnation if there is none. A suffix tells equal ones apart.
    pub name: String,
    /// The newest state.
    pub about: About,
    /// Why none of its files can be used.
    pub unusable: Option<String>,
    /// Why another history shows that this one may be forged.
    pub doubt: Option<&'static str>,
}

impl fmt::Display for HistorySummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let about = &self.about;
        write!(
            f,
            "{}  {} keys, `{}` at {}, log entry {}, deployment {}, incarnation {}",
            self.name,
            about.keys,
            about.region,
            about.region_time.to_rfc3339(),
            about.log_index,
            about.deployment,
            about.incarnation,
        )?;
        if let Some(doubt) = self.doubt {
            write!(f, " (it {doubt})")?;
        }
        match &self.unusable {
            Some(why) => write!(f, " (cannot be used: {why})"),
            None => Ok(()),
        }
    }
}

/// One history among the files.
#[derive(Debug)]
pub struct History {
    /// Its name and newest position.
    pub summary: HistorySummary,
    /// Its newest state, or why none can be read.
    pub newest: Result<Recovered, RestoreError>,
}

/// Groups `files` into histories. Fails if a file is not delivered, or if no file is usable.
pub(super) async fn group(
    files: &[BackupFile],
    keys: &[Arc<RecoveryKey>],
    authorities: &str,
    progress: &dyn Fn(&str),
) -> Result<Vec<History>, RestoreError> {
    let mut newest_first: Vec<&BackupFile> = files.iter().collect();
    newest_first.sort_by_key(|file| Reverse(claimed_index(file)));
    let mut reader = ChainReader::new(files, keys, authorities, progress);
    let mut heads: Vec<(BackupId, Recovered)> = Vec::new();
    let mut failures = Vec::new();
    for file in newest_first {
        let signer = file
            .header
            .as_ref()
            .ok()
            .and_then(|it| it.about.provenance().signer);
        let vouches = |head: &Recovered| signer.is_none() || signer == head.authenticity.signer();
        if heads
            .iter()
            .any(|(_, head)| vouches(head) && continues(head, file))
        {
            continue;
        }
        match reader.read(file).await {
            Ok(None) => {}
            Ok(Some((id, state))) => {
                let is_continued = |head| vouches(head) && head.continues(&state);
                if !heads.iter().any(|(_, head)| is_continued(head)) {
                    heads.push((id, state));
                }
            }
            Err((culprit, FileError::Unusable(why))) => {
                failures.push(Failure { file, culprit, why })
            }
            Err((culprit, why)) => {
                let path = culprit.path();
                return Err(RestoreError::Unavailable { path, why });
            }
        }
    }
    if let Some(first) = failures.first().filter(|_| heads.is_empty()) {
        return Err(first.error());
    }
    failures.retain(|failure| !heads.iter().any(|(_, head)| continues(head, failure.file)));
    Ok(summarize(without_continued(heads), &failures))
}

/// Joins the states of different signers into histories. `heads` starts with the highest position.
fn without_continued(mut heads: Vec<(BackupId, Recovered)>) -> Vec<(BackupId, Recovered)> {
    let mut kept: Vec<(BackupId, Recovered)> = Vec::new();
    while let Some((id, state)) = heads.pop() {
        let mut others = heads.iter().chain(&kept);
        if !others.any(|(_, it)| it.continues(&state) && state.distrust(it).is_none()) {
            kept.insert(0, (id, state));
        }
    }
    kept
}

/// A state that could not be read.
struct Failure<'a> {
    file: &'a BackupFile,
    /// The unusable file: `file` itself, or one that it continues.
    culprit: &'a BackupFile,
    why: String,
}

impl Failure<'_> {
    fn error(&self) -> RestoreError {
        RestoreError::Unusable {
            path: self.culprit.path(),
            why: self.why.clone(),
        }
    }

    /// Returns `true` if the file may belong to the history of `head` and hold what `head` lacks.
    fn is_loss_for(&self, head: &Recovered) -> bool {
        let is_later = self.file.parsed_name().map(|name| {
            name.log_index() > head.about.log_index
                || name.region_time().as_secs() > head.about.region_time.as_secs()
        });
        match &self.file.header {
            Ok(FileHeader { about, .. }) => {
                head.about.may_share_history(about)
                    && (is_later == Some(true) || lineage(head, about) == Lineage::Diverges)
            }
            Err(_) => is_later.unwrap_or(true),
        }
    }
}

fn summarize(heads: Vec<(BackupId, Recovered)>, failures: &[Failure<'_>]) -> Vec<History> {
    let mut found = Vec::new();
    for (id, mut head) in heads {
        for failure in failures {
            let name = failure.culprit.name.clone();
            if failure.is_loss_for(&head) && !head.left_out.iter().any(|file| file.name == name) {
                let why = failure.why.clone();
                head.left_out.push(LeftOut { name, why });
            }
        }
        found.push((id, head.about.clone(), Ok(head)));
    }
    for failure in failures {
        if let Ok(FileHeader { id, about, .. }) = &failure.file.header
            && !found.iter().any(|(_, it, _)| it.may_share_history(about))
        {
            found.push((*id, about.clone(), Err(failure.error())));
        }
    }
    let names: Vec<String> = found
        .iter()
        .map(|(_, about, _)| short_name(about))
        .collect();
    let leaderships: Vec<_> = found
        .iter()
        .filter_map(|(_, about, _)| about.provenance().leadership)
        .collect();
    let states = found.iter().map(|(.., newest)| newest.as_ref().ok());
    let doubt = |own: Option<&Recovered>| {
        states
            .clone()
            .flatten()
            .find_map(|it| own?.doubt_beside(it))
    };
    let doubts: Vec<_> = states.clone().map(doubt).collect();
    let histories = found
        .into_iter()
        .zip(doubts)
        .map(|((id, about, newest), doubt)| {
            let mut name = short_name(&about);
            if names.iter().filter(|other| **other == name).count() > 1 {
                // A leadership keeps the name the same while the history writes further backups.
                let is_unique = |own: &_| leaderships.iter().filter(|it| *it == own).count() == 1;
                name = match about.provenance().leadership.filter(is_unique) {
                    Some(leadership) => {
                        format!("{name}-{}", hex::encode(leadership.0.split_at(4).0))
                    }
                    None => format!("{name}-{id}"),
                };
            }
            History {
                summary: HistorySummary {
                    name,
                    about,
                    doubt,
                    unusable: newest.as_ref().err().map(|error| explain(error)),
                },
                newest: newest.map(|newest| Recovered { doubt, ..newest }),
            }
        });
    histories.collect()
}

/// One decrypted file.
pub(super) struct DecryptedFile<T> {
    id: BackupId,
    pub(super) about: About,
    pub(super) content: T,
    pub(super) domain_keys: Vec<DomainKey>,
    authenticity: Authenticity,
}

/// Decrypts a backup with whichever of `keys` is one of its recipients, and checks any signature.
pub(super) fn decrypt<T>(
    input: &mut dyn Read,
    keys: &[Arc<RecoveryKey>],
    authorities: &str,
    read: fn(&mut dyn Read) -> Result<T, SnapshotError>,
) -> Result<DecryptedFile<T>, RestoreError> {
    let sealed = SealedBackup::read(input)?;
    let id = sealed.id();
    let about = sealed.header().about.clone();
    let recipients: Vec<_> = sealed.header().keys.iter().map(|it| it.recipient).collect();
    let key = keys
        .iter()
        .find(|key| recipients.contains(&key.public().id()));
    let mut reader = sealed.open(key.or(keys.first()).ok_or(BackupError::NoRecipient)?)?;
    let read = |input: &mut dyn Read| read(input).map_err(RestoreError::from);
    let (content, authenticity) = signature::read(&mut reader, (id, &about), authorities, read)?;
    Ok(DecryptedFile {
        id,
        about,
        content,
        domain_keys: reader.domain_keys()?,
        authenticity,
    })
}

fn short_name(about: &About) -> String {
    let history = about.provenance().history;
    history.map_or_else(|| about.incarnation.to_string(), |id| id.to_string())
}

/// Returns the higher of the log indexes in the name and in the header, either of which may be
/// damaged.
fn claimed_index(file: &BackupFile) -> Option<u64> {
    let by_name = file.parsed_name().map(|name| name.log_index());
    by_name.max(file.header.as_ref().ok().map(|it| it.about.log_index))
}

fn lineage(head: &Recovered, other: &About) -> Lineage {
    let has_been_at = |position: &_| head.applied.state.has_been_at(position);
    head.about.lineage(other, has_been_at)
}

/// Returns `true` if the header of `file` proves that `head` continues it.
fn continues(head: &Recovered, file: &BackupFile) -> bool {
    file.header.as_ref().is_ok_and(|header| {
        claimed_index(file) == Some(header.about.log_index)
            && lineage(head, &header.about) == Lineage::Continues
    })
}

/// The file that could not be read, and why.
type ReadError<'a> = (&'a BackupFile, FileError);

/// Reads the state of a file by following its chain back to the whole backup.
struct ChainReader<'a> {
    by_id: BTreeMap<BackupId, &'a BackupFile>,
    keys: &'a [Arc<RecoveryKey>],
    authorities: &'a str,
    progress: &'a dyn Fn(&str),
    /// The whole backups of the chains from which a state has been read, with its signer.
    chains_read: BTreeSet<(BackupId, Option<KeyPin>)>,
    /// By path, so that a damaged whole backup is not downloaded again for each of its changes.
    unusable: BTreeMap<String, FileError>,
}

impl<'a> ChainReader<'a> {
    fn new(
        files: &'a [BackupFile],
        keys: &'a [Arc<RecoveryKey>],
        authorities: &'a str,
        progress: &'a dyn Fn(&str),
    ) -> Self {
        let by_id = files
            .iter()
            .filter_map(|file| Some((file.header.as_ref().ok()?.id, file)));
        Self {
            by_id: by_id.collect(),
            authorities,
            keys,
            progress,
            chains_read: BTreeSet::new(),
            unusable: BTreeMap::new(),
        }
    }

    /// Returns the id and the state of `file`, or `None` if a later state of its chain has been
    /// read. One leader writes a whole chain, so that state continues this one.
    async fn read(
        &mut self,
        file: &'a BackupFile,
    ) -> Result<Option<(BackupId, Recovered)>, ReadError<'a>> {
        let header = file.header.as_ref().map_err(|why| (file, why.clone()))?;
        let mut whole = file;
        let mut whole_header = header;
        let mut links = Vec::new();
        // An id is the hash of a header that contains the id of its base, so there is no cycle.
        while let Some(base) = whole_header.base {
            links.push(whole);
            let found = self.by_id.get(&base.id);
            let found = found.and_then(|file| Some((*file, file.header.as_ref().ok()?)));
            (whole, whole_header) = found.ok_or_else(|| {
                let why = format!(
                    "it continues a backup of log entry {}, which is missing or damaged",
                    base.log_index
                );
                (whole, FileError::Unusable(why))
            })?;
        }
        let signer_of = |file: &BackupFile| file.header.as_ref().ok()?.about.provenance().signer;
        let signer =
            signer_of(whole).filter(|it| links.iter().all(|link| signer_of(link) == Some(*it)));
        if self.chains_read.contains(&(whole_header.id, signer)) {
            return Ok(None);
        }
        let locations = links
            .iter()
            .chain([&whole])
            .map(|it| it.location())
            .collect();
        // The changes come first: a running Region replaces them within seconds.
        let mut changes = Vec::new();
        let mut newest = None;
        for link in links {
            let read = |input: &mut dyn Read| AppliedChanges::read_from(input);
            let link = self.decrypt(link, read).await?;
            changes.insert(0, link.content);
            newest.get_or_insert((link.domain_keys, link.authenticity));
        }
        (self.progress)(&whole.path());
        let read = |input: &mut dyn Read| Applied::read_from(input);
        let whole = self.decrypt(whole, read).await?;
        let applied = whole.content.followed_by(changes);
        let applied = applied.map_err(|error| (file, FileError::Unusable(explain(&error))))?;
        self.chains_read.insert((whole_header.id, signer));
        // The header of an earlier release has no provenance, but its state does.
        let provenance = header.about.provenance().with_state(&applied.state);
        let (keys, authenticity) = newest.unwrap_or((whole.domain_keys, whole.authenticity));
        let state = Recovered {
            locations,
            authenticity: signer.map_or(Authenticity::Unsigned, |_| authenticity),
            authorities: self.authorities.to_string(),
            ..Recovered::new(
                header.about.clone().with_provenance(provenance),
                applied,
                keys,
            )
        };
        Ok(Some((header.id, state)))
    }

    async fn decrypt<T: Send + 'static>(
        &mut self,
        file: &'a BackupFile,
        read: fn(&mut dyn Read) -> Result<T, SnapshotError>,
    ) -> Result<DecryptedFile<T>, ReadError<'a>> {
        if let Some(why) = self.unusable.get(&file.path()) {
            return Err((file, why.clone()));
        }
        let keys = self.keys.to_vec();
        let authorities = self.authorities.to_owned();
        let decrypted = file.read(move |input| decrypt(input, &keys, &authorities, read));
        match decrypted.await {
            Ok(found) if file.header.as_ref().is_ok_and(|it| it.id == found.id) => Ok(found),
            // Another file has taken its name since the header was read.
            Ok(_) => Err((file, FileError::Removed)),
            Err(why) => {
                self.unusable.insert(file.path(), why.clone());
                Err((file, why))
            }
        }
    }
}
