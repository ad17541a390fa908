//! The heartbeat: what every Region encrypts, Regions are asked to decrypt, once a second,
//! while somebody looks. Real calls under a key of its own, `alias/meridian-console`.

use base64::{Engine, engine::general_purpose::STANDARD};
use futures::future::join_all;
use kms_client::KeyMetadata;
use kms_types::Region;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use crate::{
    caller::{Caller, Refusal, key_metadata},
    key_creation,
};

/// How many beats are shown.
pub(crate) const SHOWN: u64 = 60;
pub(crate) const ALIAS: &str = "alias/meridian-console";
const DESCRIPTION: &str = "Used by the console to test cross-Region decryption.";
/// A client that waits longer has lost a second.
const LIMIT: Duration = Duration::from_millis(950);

/// Up to so many Regions, every pair is tested. All pairs of 17 would be 289 requests a second.
pub(crate) const MAX_MATRIX_REGIONS: usize = 6;

/// Returns the Regions that decrypt the ciphertexts of `from`: all of few, or the next in a ring.
pub(crate) fn decryptors<'a>(from: &Region, regions: &'a [Region]) -> &'a [Region] {
    if regions.len() <= MAX_MATRIX_REGIONS {
        return regions;
    }
    let next = regions.iter().skip_while(|it| *it != from).nth(1);
    next.or(regions.first()).map_or(&[], std::slice::from_ref)
}

/// What came of one beat in one cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The plaintext came back.
    Opened { us: u64 },
    /// No answer, or a refusal.
    Failed,
}

/// What one Region makes of what another encrypted.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cell {
    /// By the number of the beat, the oldest first.
    pub(crate) outcomes: VecDeque<(u64, Outcome)>,
    /// Why the last one failed; none when it did not.
    pub(crate) trouble: Option<Refusal>,
    /// Since which beat every one has failed.
    pub(crate) failing_since: Option<u64>,
}

/// The last ciphertext of a Region.
#[derive(Debug, Clone)]
struct Sealed {
    beat: u64,
    blob: String,
    text: String,
}

/// All that the heartbeat has found out.
#[derive(Debug, Clone, Default)]
pub(crate) struct Heart {
    /// The number of the newest beat.
    pub(crate) beat: u64,
    /// Encrypted there, opened here.
    pub(crate) cells: BTreeMap<(Region, Region), Cell>,
    sealed: BTreeMap<Region, Sealed>,
    key: Option<String>,
    /// Why there is no heartbeat.
    pub(crate) trouble: Option<Refusal>,
}

/// One ciphertext, and what each Region made of it.
pub(crate) struct Row {
    from: Region,
    sealed: Option<Sealed>,
    opened: Vec<(Region, Result<u64, Refusal>)>,
}

impl Heart {
    /// The key, once it is found or made.
    pub(crate) fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    /// Whether this Region's last ciphertext is from before the newest beats: it encrypts nothing
    /// any more.
    pub(crate) fn is_old(&self, region: &Region) -> bool {
        let sealed = self.sealed.get(region);
        sealed.is_some_and(|sealed| sealed.beat + 2 < self.beat)
    }

    /// The next beat's number; what lies further back than is shown is forgotten.
    pub(crate) fn next(&mut self, regions: &[Region]) -> u64 {
        self.beat += 1;
        let beat = self.beat;
        let is_there = |region: &Region| regions.contains(region);
        self.cells
            .retain(|(from, to), _| is_there(from) && decryptors(from, regions).contains(to));
        self.sealed.retain(|region, _| is_there(region));
        for cell in self.cells.values_mut() {
            cell.outcomes.retain(|(number, _)| number + SHOWN > beat);
        }
        beat
    }

    /// After a pause nobody knows what was in between.
    pub(crate) fn forget(&mut self) {
        self.cells.clear();
        self.sealed.clear();
    }

    /// Writes down what one Region's ciphertext met.
    pub(crate) fn record(&mut self, beat: u64, row: Row) {
        if let Some(sealed) = row.sealed {
            self.sealed.insert(row.from.clone(), sealed);
        }
        for (to, opened) in row.opened {
            let cell = self.cells.entry((row.from.clone(), to)).or_default();
            let (outcome, trouble) = match opened {
                Ok(us) => (Outcome::Opened { us }, None),
                Err(refusal) => (Outcome::Failed, Some(refusal)),
            };
            cell.failing_since = trouble.as_ref().map(|_| cell.failing_since.unwrap_or(beat));
            cell.trouble = trouble;
            cell.outcomes.push_back((beat, outcome));
        }
    }

    /// The key and the last ciphertext for one Region's part of a beat.
    pub(crate) fn part(&self, region: &Region) -> Option<Part> {
        Some(Part {
            key: self.key.clone()?,
            last: self.sealed.get(region).cloned(),
        })
    }

    /// From now on this is the key.
    pub(crate) fn found(&mut self, key: Result<String, Refusal>) {
        match key {
            Ok(key) => {
                self.key = Some(key);
                self.trouble = None;
            }
            Err(refusal) => self.trouble = Some(refusal),
        }
    }

    /// True when a Region says that it has no such key: it was deleted, or the Region is new.
    pub(crate) fn misses_key(&self) -> bool {
        let mut cells = self.cells.values();
        self.key.is_none()
            || cells.any(|cell| {
                let trouble = cell.trouble.as_ref();
                trouble.is_some_and(|refusal| refusal.code == "NotFoundException")
            })
    }
}

/// What one Region's part of a beat begins with.
pub(crate) struct Part {
    key: String,
    last: Option<Sealed>,
}

/// Encrypts in `from` and has its [`decryptors`] decrypt it. If it does not encrypt, they decrypt
/// its last ciphertext.
pub(crate) async fn row(
    caller: &Caller,
    part: Part,
    beat: u64,
    from: Region,
    regions: &[Region],
) -> Row {
    let regions = decryptors(&from, regions);
    let text = STANDARD.encode(format!("{from}, beat {beat}"));
    let body = json!({ "KeyId": part.key, "Plaintext": text });
    let answer = caller.kms_within(LIMIT, &from, "Encrypt", body).await;
    let blob = answer.map(|answer| text_of(&answer, "CiphertextBlob"));
    let (sealed, refusal) = match blob {
        Ok(blob) => (Some(Sealed { beat, blob, text }), None),
        Err(refusal) => (None, Some(refusal)),
    };
    let Some(used) = sealed.clone().or(part.last) else {
        // Nothing was ever encrypted there, so that there is nothing to open.
        let none = |region: &Region| Some((region.clone(), Err(refusal.clone()?)));
        let opened = regions.iter().filter_map(none).collect();
        return Row {
            from,
            sealed,
            opened,
        };
    };
    let open = regions.iter().map(async |region| {
        let begin = Instant::now();
        let body = json!({ "CiphertextBlob": used.blob });
        let answer = caller.kms_within(LIMIT, region, "Decrypt", body).await;
        let us = u64::try_from(begin.elapsed().as_micros()).unwrap_or(u64::MAX);
        let is_right = |answer: Value| match text_of(&answer, "Plaintext") == used.text {
            true => Ok(us),
            false => Err(Refusal {
                code: "WrongPlaintext".into(),
                message: "it decrypts to the wrong plaintext".into(),
            }),
        };
        (region.clone(), answer.and_then(is_right))
    });
    let opened = join_all(open).await;
    Row {
        from,
        sealed,
        opened,
    }
}

/// Finds the key, or makes it, and sees to it that every Region has it and its name.
pub(crate) async fn key(caller: &Caller, regions: &[Region]) -> Result<String, Refusal> {
    let asked = regions.iter().map(async |region| {
        let body = json!({ "KeyId": ALIAS });
        let answer = caller.kms_within(LIMIT, region, "DescribeKey", body).await;
        (region, answer.and_then(key_metadata))
    });
    let answers = join_all(asked).await;
    let mut known = None;
    let mut without = Vec::new();
    let mut refused = None;
    for (region, answer) in answers {
        match answer {
            Ok(metadata) => known = known.or(Some(metadata)),
            Err(refusal) if refusal.code == "NotFoundException" => without.push(region),
            Err(refusal) => refused = Some(refusal),
        }
    }
    let metadata = match (known, without.first(), refused) {
        (Some(metadata), _, _) => metadata,
        // Somebody who is not heard now may have one: another would stay behind.
        (None, _, Some(refusal)) => return Err(refusal),
        (None, Some(region), None) => create(caller, region).await?,
        (None, None, None) => return Err(nowhere()),
    };
    // One after the other: a key takes one change at a time. Where it fails, the next beat finds no
    // key, and it is tried again.
    for region in without {
        let _ = replicate(caller, &metadata, region).await;
    }
    Ok(metadata.key_id)
}

fn nowhere() -> Refusal {
    Refusal {
        code: "NoRegion".into(),
        message: "there is no Region that holds keys".into(),
    }
}

async fn create(caller: &Caller, region: &Region) -> Result<KeyMetadata, Refusal> {
    let body = json!({ "MultiRegion": true, "Description": DESCRIPTION });
    key_metadata(caller.kms(region, "CreateKey", body).await?)
}

/// The name comes last: a Region that has it has the key.
async fn replicate(
    caller: &Caller,
    metadata: &KeyMetadata,
    region: &Region,
) -> Result<(), Refusal> {
    let key = &metadata.key_id;
    let primary = metadata
        .primary_region()
        .and_then(|name| name.parse::<Region>().ok());
    if let Some(primary) = primary.filter(|primary| primary != region) {
        let body =
            json!({ "KeyId": key, "ReplicaRegion": region.as_str(), "Description": DESCRIPTION });
        let there = ["AlreadyExistsException", "AlreadyExists"];
        match caller.kms(&primary, "ReplicateKey", body).await {
            Err(refusal) if !there.contains(&refusal.code.as_str()) => return Err(refusal),
            _ => {}
        }
    }
    key_creation::name(caller, region, key, ALIAS)
        .await
        .map(drop)
}

fn text_of(answer: &Value, name: &str) -> String {
    let text = answer.get(name).and_then(Value::as_str);
    text.unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(name: &str) -> Region {
        name.parse().unwrap()
    }

    fn silence() -> Refusal {
        Refusal {
            code: "NoAnswer".into(),
            message: String::new(),
        }
    }

    #[test]
    fn each_of_many_regions_decrypts_for_one_other() {
        let regions: Vec<_> = ('a'..='q')
            .map(|it| region(&format!("x{it}-east-1")))
            .collect();
        let mut all = Vec::new();
        for from in &regions {
            assert!(!decryptors(from, &regions).contains(from));
            all.extend_from_slice(decryptors(from, &regions));
        }
        all.sort();
        assert_eq!(all, regions);
        assert_eq!(decryptors(&regions[0], &regions[..3]), &regions[..3]);
    }

    #[test]
    fn a_cell_knows_since_when_it_fails() {
        let a = region("us-east-1");
        let b = region("eu-west-1");
        let mut heart = Heart::default();
        let outcomes = [
            Ok(900),
            Err(silence()),
            Err(silence()),
            Ok(800),
            Err(silence()),
        ];
        for opened in outcomes {
            let beat = heart.next(&[a.clone(), b.clone()]);
            let row = Row {
                from: a.clone(),
                sealed: None,
                opened: vec![(b.clone(), opened)],
            };
            heart.record(beat, row);
        }
        let cell = &heart.cells[&(a, b)];
        assert_eq!((cell.failing_since, cell.outcomes.len()), (Some(5), 5));
    }

    #[test]
    fn only_the_last_minute_is_kept_and_only_of_regions_that_are_there() {
        let a = region("us-east-1");
        let mut heart = Heart::default();
        for _ in 0..100 {
            let beat = heart.next(std::slice::from_ref(&a));
            let opened = vec![(a.clone(), Ok(1))];
            let from = a.clone();
            heart.record(
                beat,
                Row {
                    from,
                    sealed: None,
                    opened,
                },
            );
        }
        let outcomes = &heart.cells[&(a.clone(), a.clone())].outcomes;
        assert_eq!(outcomes.len() as u64, SHOWN);
        heart.next(&[region("eu-west-1")]);
        assert!(heart.cells.is_empty());
    }
}
