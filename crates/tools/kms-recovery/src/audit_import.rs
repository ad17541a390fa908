//! Gives a recovered Region the audit records that its lost nodes wrote to the backup location.
//!
//! Each node takes every log, beside its copies of other nodes' logs. A repeated import skips the
//! files that the nodes have.

use kms_admin::{
    AdminClient, OperatorError,
    admin_messages::{ImportAuditRequest, ImportedAudit},
    deployment::DeploymentView,
    operator::Operator,
};
use kms_audit::{compress_slice, decompress_slice};
use kms_backup::{BackupError, SealedBackup};
use kms_crypto::RecoveryKey;
use kms_node::backup::{
    Archive, BoxError, BucketOptions, Location,
    audit_segment::{AUDIT_DIRECTORY, SegmentName},
    signature,
};
use kms_os::error::{cannot_create, explain};
use kms_procedures::kit::Kit;
use kms_region::OrderedAction;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    io::{Cursor, Read},
    ops::Range,
    sync::Arc,
};

use crate::{aws, error::RecoveryError};

const PIECE_BYTES: usize = 1 << 20;
/// A segment is at most a compressed audit file.
const MAX_SEGMENT_BYTES: u64 = kms_audit::MOST_FILE_BYTES;

/// A backup location, as a journal stores it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuditSource {
    location: String,
    s3_endpoint: Option<String>,
    s3_region: Option<String>,
}

/// The result of an import into one Region.
#[derive(Debug, Default, Serialize)]
pub struct AuditImport {
    /// The ids of the logs that the nodes have now.
    pub logs: BTreeSet<String>,
    /// Records that are lost for good.
    pub missing: Vec<String>,
    /// Locations and nodes that failed. Repeating the import may help.
    pub unchecked: Vec<String>,
}

/// A segment, with each location that has it.
struct FoundSegment {
    name: SegmentName,
    archives: Vec<Archive>,
}

struct Importer<'a> {
    kit: &'a Kit,
    keys: Vec<Arc<RecoveryKey>>,
    view: DeploymentView,
    nodes: Vec<AdminClient>,
}

impl AuditSource {
    /// `location` may also name one backup in it.
    pub fn new(location: &Location, options: &BucketOptions) -> Self {
        let location = match location.clone().of_backup().0 {
            Location::Folder(path) => Location::Folder(std::path::absolute(&path).unwrap_or(path)),
            bucket => bucket,
        };
        Self {
            location: location.to_string(),
            s3_endpoint: options.endpoint.clone(),
            s3_region: options.region.clone(),
        }
    }

    async fn list(&self) -> Result<(Archive, Vec<SegmentName>), BoxError> {
        let options = BucketOptions {
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone(),
            ..BucketOptions::default()
        };
        let location = self.location.parse::<Location>()?.join(AUDIT_DIRECTORY);
        let archive = aws::open_with(location, options)?.subordinate();
        let listed = archive.list().await?;
        let names = listed.iter().filter_map(|it| SegmentName::parse(&it.name));
        Ok((archive, names.collect()))
    }
}

/// Imports the logs of a Region's former nodes into the nodes at `addresses`.
pub async fn run(
    kit: &Kit,
    operator: &Operator,
    sources: &BTreeSet<AuditSource>,
    addresses: &[String],
) -> AuditImport {
    let mut result = AuditImport::default();
    let mut found = BTreeMap::new();
    for source in sources {
        match source.list().await {
            Err(error) => {
                result
                    .unchecked
                    .push(format!("`{}`: {}", source.location, explain(&*error)))
            }
            Ok((archive, names)) => {
                for name in names {
                    let order = (
                        name.log_id.clone(),
                        name.file_order(),
                        name.range.start,
                        name.to_string(),
                    );
                    let new = FoundSegment {
                        name,
                        archives: Vec::new(),
                    };
                    found
                        .entry(order)
                        .or_insert(new)
                        .archives
                        .push(archive.clone());
                }
            }
        }
    }
    let found = Vec::from_iter(found.into_values());
    let imported = async {
        let mut importer = Importer::connect(kit, operator, addresses, &mut result).await?;
        for log in found.chunk_by(|one, next| one.name.log_id == next.name.log_id) {
            importer.import_log(log, &mut result).await?;
        }
        Ok::<_, RecoveryError>(())
    };
    if let Err(error) = imported.await {
        result.unchecked.push(explain(&error));
    }
    result
}

impl<'a> Importer<'a> {
    async fn connect(
        kit: &'a Kit,
        operator: &Operator,
        addresses: &[String],
        result: &mut AuditImport,
    ) -> Result<Self, RecoveryError> {
        let mut nodes = Vec::new();
        for address in addresses {
            match operator.connect(address).await {
                Ok(node) => nodes.push(node),
                Err(error) => result.unchecked.push(explain(&error)),
            }
        }
        let view = DeploymentView::of(nodes.first_mut().ok_or(OperatorError::NoRegion)?).await?;
        kit.check_deployment(view.deployment, &view.region)?;
        Ok(Self {
            kit,
            keys: kit.backup_keys()?,
            view,
            nodes,
        })
    }

    async fn import_log(
        &mut self,
        log: &[FoundSegment],
        result: &mut AuditImport,
    ) -> Result<(), RecoveryError> {
        let mut end = None;
        // Newest first: those are asked for soonest, and the first one read has the log's end.
        for segments in log
            .chunk_by(|one, next| one.name.file == next.name.file)
            .rev()
        {
            let Some(file) = segments.first().and_then(|it| describe(&it.name)) else {
                continue;
            };
            let Some(stored_bytes) = self.send(file.clone()).await? else {
                continue;
            };
            let listed_bytes = segments.iter().map(|it| it.name.range.end).max();
            if end.is_some() && Some(stored_bytes) >= listed_bytes {
                continue;
            }
            let read = self.read_file(segments, result).await;
            let last = read.text.split(|byte| *byte == b'\n').nth_back(1);
            // Records in a segment that cannot be read did reach the backups, and are no lost tail.
            let last = last.filter(|_| Some(read.end) >= listed_bytes);
            end.get_or_insert_with(|| ImportedAudit {
                last_record: Some(last.unwrap_or_default().to_vec()),
                ..file.clone()
            });
            if stored_bytes < read.text.len() as u64 {
                self.send_file(file, &read.text).await?;
            }
        }
        if let Some(end) = end {
            let id = format!("{:016x}", end.log_id);
            self.send(end).await?;
            result.logs.insert(id);
        }
        Ok(())
    }

    /// Returns the lines of all readable segments of one file.
    async fn read_file(&self, segments: &[FoundSegment], result: &mut AuditImport) -> FileLines {
        let mut file = FileLines::default();
        let mut failures = Vec::new();
        for FoundSegment { name, archives } in segments {
            for archive in archives {
                match download(archive, name)
                    .await
                    .map(|bytes| self.open(name, &bytes))
                {
                    Ok(Ok(lines)) => {
                        file.add(name.range.start, &lines);
                        break;
                    }
                    Ok(Err(damage)) => failures.push((name, true, damage)),
                    Err(error) => failures.push((name, false, error)),
                }
            }
        }
        // Another location, or a segment that the node wrote again, may have had the same records.
        failures.retain(|(name, ..)| !file.covers(&name.range));
        let gap = segments
            .first()
            .filter(|_| failures.is_empty() && !file.gaps.is_empty());
        result
            .missing
            .extend(gap.map(|it| format!("a part of `{}` is not in the backups", it.name.file)));
        for (name, is_damaged, error) in failures {
            let list = if is_damaged {
                &mut result.missing
            } else {
                &mut result.unchecked
            };
            list.push(format!("`{name}`: {}", explain(&*error)));
        }
        file
    }

    /// Anyone can encrypt for the kit, so only a segment that a node of the Region signed counts.
    fn open(&self, name: &SegmentName, bytes: &[u8]) -> Result<Vec<u8>, BoxError> {
        let sealed = SealedBackup::read(bytes)?;
        let id = sealed.id();
        let header = sealed.header().clone();
        let is_recipient = |key: &&Arc<RecoveryKey>| {
            header
                .keys
                .iter()
                .any(|it| it.recipient == key.public().id())
        };
        let key = self
            .keys
            .iter()
            .find(is_recipient)
            .ok_or("it is encrypted for another kit")?;
        let read = |input: &mut dyn Read| {
            let mut content = Vec::new();
            input.read_to_end(&mut content)?;
            Ok::<_, BackupError>(content)
        };
        let authorities = self.kit.audit_authorities(self.view.registration());
        let (content, authenticity) = signature::read(
            &mut sealed.open(key)?,
            (id, &header.about),
            &authorities,
            read,
        )?;
        if let Some(weakness) = authenticity.weakness() {
            return Err(format!("it {weakness}").into());
        }
        let compressed = content.strip_prefix(name.signed_line().as_bytes());
        let compressed = compressed.filter(|_| header.about.region == self.view.region);
        Ok(decompress_slice(
            compressed.ok_or("it was written under another name")?,
            &name.range,
        )?)
    }

    async fn send_file(&mut self, file: ImportedAudit, lines: &[u8]) -> Result<(), RecoveryError> {
        let compressed = compress_slice(&mut Cursor::new(lines), &(0..lines.len() as u64));
        let (compressed, _) = compressed.map_err(cannot_create("a compressed audit file"))?;
        for (index, data) in compressed.chunks(PIECE_BYTES).enumerate() {
            self.send(ImportedAudit {
                length_bytes: compressed.len() as u64,
                offset_bytes: (index * PIECE_BYTES) as u64,
                data: data.to_vec(),
                ..file.clone()
            })
            .await?;
        }
        Ok(())
    }

    /// Returns the length of the shortest copy, or `None` if the log is a member's or foreign.
    async fn send(&mut self, content: ImportedAudit) -> Result<Option<u64>, RecoveryError> {
        let order = self.view.order(OrderedAction::ImportAudit {
            digest: content.digest(),
        });
        let request = ImportAuditRequest {
            content: Some(content),
            order: Some(self.kit.sign_as_authority(&order)?.into()),
        };
        let mut lengths = Vec::new();
        for node in &mut self.nodes {
            lengths.push(node.import_audit(request.clone()).await?.stored_bytes);
        }
        Ok(lengths.into_iter().min().flatten())
    }
}

async fn download(archive: &Archive, name: &SegmentName) -> Result<Vec<u8>, BoxError> {
    let mut input = archive
        .read(&name.to_string())
        .await?
        .take(MAX_SEGMENT_BYTES);
    let mut bytes = Vec::new();
    tokio::task::block_in_place(|| input.read_to_end(&mut bytes))?;
    Ok(bytes)
}

fn describe(name: &SegmentName) -> Option<ImportedAudit> {
    Some(ImportedAudit {
        incarnation: name.incarnation.to_string(),
        node: name.node()?,
        log_id: u64::from_str_radix(&name.log_id, 16).ok()?,
        file: format!("{}.jsonl.zst", name.file),
        ..ImportedAudit::default()
    })
}

/// Joins segments. They overlap after a merge, and differ after a rollback of the node's disk,
/// whose records from before and after it are all kept.
#[derive(Default)]
struct FileLines {
    text: Vec<u8>,
    /// The offset and the hash of each line. Equal lines at two offsets are two records.
    seen: HashSet<(u64, kms_tlog::Hash)>,
    end: u64,
    gaps: Vec<Range<u64>>,
}

impl FileLines {
    /// Takes segments in the order of their offsets.
    fn add(&mut self, mut offset: u64, lines: &[u8]) {
        self.gaps
            .extend((offset > self.end).then_some(self.end..offset));
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            // A damaged part of the node's file reads as zeros.
            if !line.starts_with(&[0]) && self.seen.insert((offset, kms_tlog::leaf(line))) {
                self.text.extend_from_slice(line);
            }
            offset += line.len() as u64;
        }
        self.end = self.end.max(offset);
    }

    fn covers(&self, range: &Range<u64>) -> bool {
        let overlaps = |gap: &Range<u64>| gap.start < range.end && range.start < gap.end;
        range.end <= self.end && !self.gaps.iter().any(overlaps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn join(segments: &[(u64, &str)]) -> (String, bool) {
        let mut file = FileLines::default();
        for (offset, lines) in segments {
            file.add(*offset, lines.as_bytes());
        }
        (String::from_utf8(file.text).unwrap(), !file.gaps.is_empty())
    }

    #[test]
    fn each_record_is_imported_once_whatever_segments_are_left() {
        let merged = [(0, "a\n"), (0, "a\nb\nb\n"), (2, "b\n"), (6, "c\n")];
        assert_eq!(join(&merged), ("a\nb\nb\nc\n".into(), false));
        let rolled_back = [(0, "a\n"), (2, "b\nc\n"), (2, "X\n")];
        assert_eq!(join(&rolled_back), ("a\nb\nc\nX\n".into(), false));
        assert_eq!(join(&[(0, "a\n"), (4, "c\n")]), ("a\nc\n".into(), true));
    }
}
