//! Creates a seed's keys, and records each entry so that a later start can tell what was edited.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_client::{CallFailure, KeyMetadata, KmsClient};
use kms_config::yaml::items;
use kms_os::{
    error::damaged,
    file::{private_dir, replace_private},
};
use kms_types::{EncryptionAlgorithm, KeySpec, Region};
use meridian_services::fixing_tags::{ID_TAG, MATERIAL_TAG};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use super::{Seed, SeedKey};
use crate::{
    client::client_as,
    credentials::ACCESS_KEY_ID,
    error::{Error, SeedError, io_error},
    layout::{Cluster, DataDir},
};

/// Longer than a gateway waits for an emulator, which may load its KMS only at the first key.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a replica may take to be enabled.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);
/// The fields that only a new key gets.
const FIXED_FIELDS: [&str; 7] = [
    "material",
    "spec",
    "usage",
    "policy",
    "tags",
    "Origin",
    "NextKeyRotation",
];
const REMEDY: &str = "to start over, run `meridian local down --wipe`, or if it is `meridian local \
    emulate`, stop it and delete the folder `meridian` in the directory that keeps its keys";

impl Seed {
    /// Creates what is missing, and obeys what has been edited in the file since the last start.
    /// An edit that cannot be obeyed is an error.
    pub async fn apply(&self, dir: &DataDir, cluster: &Cluster) -> Result<(), Error> {
        self.apply_as(ACCESS_KEY_ID, dir, cluster).await
    }

    /// The same in the account of another development access key.
    pub async fn apply_as(
        &self,
        key_id: &str,
        dir: &DataDir,
        cluster: &Cluster,
    ) -> Result<(), Error> {
        let mut seeder = Seeder {
            path: &self.path,
            key_id,
            dir,
            cluster,
            records: BTreeMap::new(),
            listed: BTreeSet::new(),
        };
        for name in record_names(dir) {
            let path = dir.aws().join(&name);
            let bytes = kms_os::file::read(&path).map_err(io_error("read", &path))?;
            let record = serde_json::from_slice(&bytes).map_err(damaged(&path))?;
            seeder.records.insert(name, record);
        }
        // A snapshot of an earlier release lacks its records, and these are about to change.
        let snapshot = DataDir::new(&dir.snapshot())?;
        if snapshot.cluster_file().exists() && !snapshot.aws().exists() {
            copy_records(dir, &snapshot)?;
        }
        let mut entries = seeder.entries(&self.keys)?;
        seeder.find_earlier_keys(&mut entries).await?;
        seeder.listed = entries.iter().map(SeedRecord::file).collect();
        seeder.apply_removals(&entries).await?;
        for (key, entry) in self.keys.iter().zip(entries) {
            let is_applied = seeder.records.iter().any(|it| it.1.covers(it.0, &entry));
            match seeder.apply(key, entry).await {
                // Since then, the user may have deleted the key, locked it or changed the account.
                Err(Error::Seed(SeedError::Call { name, error }))
                    if error.status == 400 && is_applied =>
                {
                    kms_os::say_err!(
                        "meridian: warning: an earlier start has seeded the key {name}, and this one cannot \
                         complete it; it may be deleted or in another account ({error}); {REMEDY}"
                    );
                }
                made => made?,
            }
        }
        Ok(())
    }
}

/// An entry of the file as it was applied. Edits are found by comparing with this, and not with
/// the key: its material cannot be read, and clients may have changed the rest on purpose.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
struct SeedRecord {
    /// Empty in the record of an earlier release, which has only `entry` and `digests`.
    account: String,
    /// The id in the file, or else the first alias.
    entry: String,
    id: String,
    /// The primary's comes first.
    regions: Vec<Region>,
    aliases: Vec<String>,
    /// Empty until the key is complete.
    #[serde(flatten)]
    digests: BTreeMap<String, String>,
}

impl SeedRecord {
    fn file(&self) -> String {
        let region = self.regions.first().map_or("", Region::as_str);
        format!("seed-{region}-{}.json", self.id)
    }

    fn regional_aliases(&self) -> impl Iterator<Item = (&Region, &String)> {
        let pairs = |region| self.aliases.iter().map(move |alias| (region, alias));
        self.regions.iter().flat_map(pairs)
    }

    /// Returns whether `new` asks for nothing beyond this record, whose name is `file`.
    fn covers(&self, file: &str, new: &Self) -> bool {
        let is_legacy = self.account.is_empty();
        let is_larger =
            new.aliases.len() > self.aliases.len() || new.regions.len() > self.regions.len();
        file == new.file() && self.digests == new.digests && (is_legacy || !is_larger)
    }
}

struct Seeder<'a> {
    path: &'a Path,
    key_id: &'a str,
    dir: &'a DataDir,
    cluster: &'a Cluster,
    /// By the names of their files.
    records: BTreeMap<String, SeedRecord>,
    /// The names of the records that belong to an entry of the file.
    listed: BTreeSet<String>,
}

impl Seeder<'_> {
    /// Returns the records that the keys are to have. An id is empty while it is unknown.
    fn entries(&self, keys: &[SeedKey]) -> Result<Vec<SeedRecord>, Error> {
        let mut entries = Vec::new();
        let mut listed = BTreeSet::new();
        let first = self.cluster.data_regions().next().map(|it| &it.name);
        for key in keys {
            let id = key.id.as_deref().map(str::to_lowercase);
            let regions = key.region.iter().chain(first).take(1).chain(&key.replicas);
            for name in BTreeSet::from_iter(key.aliases.iter().chain(&id)) {
                if regions.clone().any(|it| !listed.insert((it, name.clone()))) {
                    return Err(self.refusal(format!("two keys have {name:?}; remove it from one")));
                }
            }
            let entry = id.as_ref().or(key.aliases.first());
            entries.push(SeedRecord {
                account: self.key_id.to_owned(),
                entry: entry.ok_or(SeedError::Nameless)?.clone(),
                id: id.unwrap_or_default(),
                regions: regions.cloned().collect(),
                aliases: key.aliases.clone(),
                digests: key.digests(),
            });
        }
        // An entry without an id keeps the key of its first alias, or else of any other.
        let mut taken = BTreeSet::from_iter(entries.iter().map(|it| it.entry.clone()));
        for new in entries.iter_mut().filter(|it| it.id.is_empty()) {
            let free = self.records.values().filter(|old| {
                old.account == new.account
                    && old.regions.first() == new.regions.first()
                    && !taken.contains(&old.id)
            });
            let is_renamed = |old: &&SeedRecord| {
                !taken.contains(&old.entry) && old.aliases.iter().any(|it| new.aliases.contains(it))
            };
            let same = free.clone().filter(|old| old.entry == new.entry);
            if let Some(old) = same.chain(free.filter(is_renamed)).next() {
                new.id.clone_from(&old.id);
                taken.insert(old.id.clone());
            }
        }
        Ok(entries)
    }

    /// Earlier releases did not record which entry a key is of. Each entry without an id gets the
    /// key that its aliases name, or else one with its settings if a client has moved them.
    async fn find_earlier_keys(&self, entries: &mut [SeedRecord]) -> Result<(), Error> {
        let earlier = Vec::from_iter(self.records.iter().filter(|it| it.1.account.is_empty()));
        let mut pairs = Vec::new();
        for (index, new) in entries.iter().enumerate() {
            let is_open = new.id.is_empty() && !earlier.is_empty();
            let Some(region) = new.regions.first().filter(|_| is_open) else {
                continue;
            };
            let mut targets = Vec::new();
            for alias in &new.aliases {
                match self.client(region).describe_key(alias).await {
                    Ok(key) => targets.push(Some(key.key_id)),
                    Err(error) if error.code == "NotFoundException" => {}
                    // A client has locked the key.
                    Err(error) if error.status == 400 => targets.push(None),
                    Err(error) => return Err(failed(alias)(error)),
                }
            }
            for (file, old) in &earlier {
                let id = file.strip_prefix(&format!("seed-{region}-"));
                let Some(id) = id.and_then(|it| it.strip_suffix(".json")) else {
                    continue;
                };
                let named = Vec::from_iter(targets.iter().map(|it| it.as_deref() == Some(id)));
                let is_named = named.contains(&true);
                let is_equal = old.digests == new.digests;
                if is_named || is_equal && !targets.is_empty() {
                    pairs.push(((is_named, is_equal, named), index, id));
                }
            }
        }
        pairs.sort();
        for (_, index, id) in pairs.into_iter().rev() {
            let is_free = entries.iter().all(|it| it.id != id);
            if let Some(new) = entries
                .get_mut(index)
                .filter(|it| is_free && it.id.is_empty())
            {
                id.clone_into(&mut new.id);
            }
        }
        Ok(())
    }

    /// Deletes the aliases that each key has lost. Only a client deletes a key or a replica.
    async fn apply_removals(&mut self, entries: &[SeedRecord]) -> Result<(), Error> {
        let mut records = self.records.clone();
        records.retain(|_, it| it.account == self.key_id);
        for (file, mut old) in records {
            let Some(new) = entries.iter().find(|it| it.file() == file) else {
                // It may be of another file, so it loses only the aliases that move to another key.
                let near = entries
                    .iter()
                    .filter(|it| it.regions.iter().any(|it| old.regions.contains(it)));
                let moved = Vec::from_iter(near.flat_map(|it| &it.aliases));
                old.aliases.retain(|alias| !moved.contains(&alias));
                self.save(file, old)?;
                continue;
            };
            let exists = |region: &Region| self.cluster.region(region).is_some();
            let mut regions = old.regions.iter().filter(|it| exists(it));
            if regions.any(|it| !new.regions.contains(it)) {
                return Err(self.edit_refusal("replicas", &old.id));
            }
            let is_kept = |alias: &String| new.aliases.contains(alias);
            for (region, alias) in old
                .regional_aliases()
                .filter(|it| exists(it.0) && !is_kept(it.1))
            {
                let kms = self.client(region);
                let target = find(&kms, alias).await?;
                if target.is_some_and(|it| it.key_id == old.id) {
                    call(&kms, "DeleteAlias", json!({ "AliasName": alias }), alias).await?;
                }
            }
            old.aliases.retain(is_kept);
            self.save(file, old)?;
        }
        Ok(())
    }

    async fn apply(&mut self, key: &SeedKey, mut new: SeedRecord) -> Result<(), Error> {
        let Some(region) = &new.regions.first().cloned() else {
            return Ok(());
        };
        let kms = self.client(region);
        let found = self.find_key(&kms, &new).await?;
        let plain = SeedRecord {
            regions: vec![region.clone()],
            aliases: Vec::new(),
            digests: BTreeMap::new(),
            ..new.clone()
        };
        // This tells a start that was cut short from a client that has taken the id.
        if found.is_none() && key.id.is_some() && !self.records.contains_key(&new.file()) {
            self.save(new.file(), plain.clone())?;
        }
        let is_new = found.is_none();
        let metadata = match found {
            Some(found) => found,
            None => kms
                .create_key(key.request())
                .await
                .map_err(failed(&new.entry))?,
        };
        let id = &metadata.key_id;
        let earlier = new.file();
        new.id.clone_from(id);
        self.listed.insert(new.file());
        let known = self.records.get(&new.file()).or(self.records.get(&earlier));
        // The entry may have followed its key to a promoted replica.
        let mut copies = self
            .records
            .iter()
            .filter(|it| !is_new && it.0.contains(id));
        let known = known.or(copies.next().map(|it| it.1));
        let mut old = known.cloned().unwrap_or(SeedRecord {
            // A client's key counts as that of an entry without any settings.
            digests: SeedKey::default().digests(),
            ..plain
        });
        old.id.clone_from(id);
        // The new key replaces one that a client has deleted.
        if earlier != new.file() && self.records.remove(&earlier).is_some() {
            let path = self.dir.aws().join(earlier);
            std::fs::remove_file(&path).map_err(io_error("remove", &path))?;
        }
        if is_new || old.digests.is_empty() {
            key.complete(&kms, &metadata).await?;
        } else {
            self.apply_edits(key, &kms, &old, &metadata).await?;
        }
        if metadata.key_state.ends_with("Deletion") {
            kms_os::say_err!("meridian: key {id} of the seed file is pending deletion; {REMEDY}");
        }
        old.digests.clone_from(&new.digests);
        self.save(new.file(), old.clone())?;
        // After a promotion, this Region could not repeat the request.
        let members = Vec::from_iter(
            (metadata.multi_region_configuration.iter())
                .flat_map(|it| it.replica_keys.iter().chain([&it.primary_key]))
                .map(|it| it.region.as_str()),
        );
        for replica in &key.replicas {
            if members.contains(&replica.as_str()) {
                continue;
            }
            let request = key.replica_request(id, replica);
            create(&kms, "ReplicateKey", request, id).await?;
        }
        for region in &key.replicas {
            enabled(&self.client(region), id).await?;
        }
        for (region, alias) in new.regional_aliases() {
            let kms = self.client(region);
            let request = json!({ "AliasName": alias, "TargetKeyId": id });
            if !create(&kms, "CreateAlias", request.clone(), id).await?
                && let Some(target) = find(&kms, alias).await?
                && target.key_id != *id
            {
                let is_clients = match old.account.is_empty() {
                    true => {
                        // An earlier release made a second key if the first alias was deleted.
                        let is_listed = self.listed.iter().any(|it| it.contains(&target.key_id));
                        *alias == new.entry
                            || key.id.is_none() && !is_listed
                            || self.is_moved(&kms, alias, &target.key_id).await?
                    }
                    false => old.regions.contains(region) && old.aliases.contains(alias),
                };
                if is_clients {
                    kms_os::say_err!(
                        "meridian: a client has moved `{alias}` in {region} from key {id}"
                    );
                    continue;
                }
                // UpdateAlias would refuse a key of another type.
                call(&kms, "DeleteAlias", json!({ "AliasName": alias }), id).await?;
                call(&kms, "CreateAlias", request, id).await?;
            }
        }
        self.save(new.file(), new)
    }

    async fn find_key(&self, kms: &KmsClient, new: &SeedRecord) -> Found {
        if !new.id.is_empty() {
            return find(kms, &new.id).await;
        }
        // A client may have created the key, but another entry's is not this one's.
        let target = find(kms, &new.entry).await?;
        Ok(target.filter(|key| self.listed.iter().all(|it| !it.contains(&key.key_id))))
    }

    /// Earlier releases recorded no aliases. But they gave one only to a seeded key, and never
    /// updated it.
    async fn is_moved(&self, kms: &KmsClient, alias: &str, target: &str) -> Result<bool, Error> {
        let listed = call(kms, "ListAliases", json!({ "KeyId": target }), alias).await?;
        let aliases = listed.get("Aliases").map(items).unwrap_or_default();
        let own = aliases
            .iter()
            .find(|it| it.get("AliasName") == Some(&json!(alias)));
        let is_updated = own.is_some_and(|it| it.get("LastUpdatedDate") != it.get("CreationDate"));
        Ok(is_updated || !self.records.keys().any(|it| it.contains(target)))
    }

    async fn apply_edits(
        &self,
        key: &SeedKey,
        kms: &KmsClient,
        old: &SeedRecord,
        metadata: &KeyMetadata,
    ) -> Result<(), Error> {
        let id = &metadata.key_id;
        let digests = key.digests();
        let is_edited = |field: &&str| old.digests.get(*field) != digests.get(*field);
        // A replica has a description of its own.
        let shared = (!key.replicas.is_empty()).then_some("description");
        let is_regional = shared.is_some() && metadata.multi_region != Some(true);
        let fixed = FIXED_FIELDS.into_iter().chain(shared).find(is_edited);
        if let Some(field) = fixed.or(is_regional.then_some("replicas")) {
            return Err(self.edit_refusal(field, id));
        }
        let (switch, state) = match key.is_disabled {
            true => ("DisableKey", "Disabled"),
            false => ("EnableKey", "Enabled"),
        };
        if is_edited(&"Enabled") && metadata.key_state != state {
            call(kms, switch, json!({ "KeyId": id }), id).await?;
        }
        if is_edited(&"description") {
            let text = key.description.as_deref().unwrap_or_default();
            let input = json!({ "KeyId": id, "Description": text });
            call(kms, "UpdateKeyDescription", input, id).await?;
        }
        Ok(())
    }

    fn client(&self, region: &Region) -> KmsClient {
        client_as(self.key_id, &self.cluster.endpoint(), region, CALL_TIMEOUT)
    }

    fn save(&mut self, file: String, record: SeedRecord) -> Result<(), Error> {
        write_record(self.dir, &file, json!(record).to_string().as_bytes())?;
        self.records.insert(file, record);
        Ok(())
    }

    fn edit_refusal(&self, field: &str, id: &str) -> Error {
        self.refusal(format!(
            "`{field}` has changed for key {id}, which exists and cannot take it; undo the edit, or \
             give the key another id; {REMEDY}"
        ))
    }

    fn refusal(&self, text: String) -> Error {
        let path = self.path.to_owned();
        SeedError::File { path, text }.into()
    }
}

impl SeedKey {
    /// Sets what CreateKey cannot.
    async fn complete(&self, kms: &KmsClient, key: &KeyMetadata) -> Result<(), Error> {
        let id = &key.key_id;
        if self.rotates {
            call(kms, "EnableKeyRotation", json!({ "KeyId": id }), id).await?;
        }
        let material = self.material.as_ref();
        if let Some(material) = material.filter(|_| key.key_state == "PendingImport") {
            import(kms, id, material).await.map_err(failed(id))?;
        }
        // A key without material has no such switch.
        if self.is_disabled && (key.key_state == "Enabled" || material.is_some()) {
            call(kms, "DisableKey", json!({ "KeyId": id }), id).await?;
        }
        Ok(())
    }

    fn digests(&self) -> BTreeMap<String, String> {
        let fields = [
            ("material", json!(self.material)),
            ("spec", json!(self.spec)),
            ("usage", json!(self.usage)),
            ("description", json!(self.description)),
            ("policy", json!(self.policy)),
            ("tags", json!(self.tags)),
        ];
        let digest =
            |value: Value| hex::encode(kms_crypto::sha256(&[value.to_string().as_bytes()]));
        // Only if set, because the records of earlier releases lack them.
        let flags = [
            ("Enabled", self.is_disabled),
            ("Origin", self.is_external),
            ("NextKeyRotation", self.rotates),
        ];
        let flags = flags
            .into_iter()
            .filter(|it| it.1)
            .map(|it| (it.0, json!(true)));
        fields
            .into_iter()
            .chain(flags)
            .map(|(field, value)| (field.to_owned(), digest(value)))
            .collect()
    }

    /// A replica inherits none of these from its primary.
    pub(super) fn replica_request(&self, id: &str, region: &Region) -> Value {
        let tag = |(name, value)| json!({ "TagKey": name, "TagValue": value });
        json!({
            "KeyId": id,
            "ReplicaRegion": region,
            "Description": self.description,
            "Policy": self.policy,
            "Tags": self.tags.iter().map(tag).collect::<Vec<_>>(),
        })
    }

    pub(super) fn request(&self) -> Value {
        let fixed = [(ID_TAG, &self.id), (MATERIAL_TAG, &self.material)];
        let fixed = fixed
            .into_iter()
            .filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let own = self.tags.iter().map(|(name, value)| (name.as_str(), value));
        let tags = fixed.chain(own);
        let tags = tags.map(|(name, value)| json!({ "TagKey": name, "TagValue": value }));
        let has_mrk_id = self
            .id
            .iter()
            .any(|it| it.to_lowercase().starts_with("mrk-"));
        let mut request = json!({
            "Tags": tags.collect::<Vec<_>>(),
            "MultiRegion": has_mrk_id || !self.replicas.is_empty(),
        });
        let optional = [
            ("KeySpec", &self.spec),
            ("KeyUsage", &self.usage),
            ("Description", &self.description),
            ("Policy", &self.policy),
            ("Origin", &self.is_external.then(|| "EXTERNAL".to_owned())),
        ];
        for (name, value) in optional {
            if let (Some(value), Some(members)) = (value, request.as_object_mut()) {
                members.insert(name.to_owned(), value.as_str().into());
            }
        }
        request
    }
}

/// Copies the records of the applied entries, which belong to the keys of a snapshot.
pub(crate) fn copy_records(from: &DataDir, to: &DataDir) -> Result<(), Error> {
    // The snapshot of an earlier release lacks the directory, although it may have seeded keys.
    let is_stale = |name: &String| from.aws().exists() && !from.aws().join(name).exists();
    for path in record_names(to)
        .filter(is_stale)
        .map(|it| to.aws().join(it))
    {
        std::fs::remove_file(&path).map_err(io_error("remove", &path))?;
    }
    private_dir(&to.aws())?;
    for name in record_names(from) {
        let path = from.aws().join(&name);
        write_record(
            to,
            &name,
            &kms_os::file::read(&path).map_err(io_error("read", &path))?,
        )?;
    }
    Ok(())
}

fn record_names(dir: &DataDir) -> impl Iterator<Item = String> {
    let files = std::fs::read_dir(dir.aws()).into_iter().flatten().flatten();
    let names = files.filter_map(|it| it.file_name().into_string().ok());
    names.filter(|it| it.starts_with("seed-") && it.ends_with(".json"))
}

fn write_record(dir: &DataDir, name: &str, record: &[u8]) -> Result<(), Error> {
    let path = dir.aws().join(name);
    // A start or a reset seldom has to wait for this write.
    if !kms_os::file::read(&path).is_ok_and(|it| **it == *record) {
        private_dir(&dir.aws())?;
        replace_private(&path, record)?;
    }
    Ok(())
}

fn failed(name: &str) -> impl Fn(CallFailure) -> Error {
    move |error| {
        let name = name.to_owned();
        SeedError::Call { name, error }.into()
    }
}

type Found = Result<Option<KeyMetadata>, Error>;

async fn find(kms: &KmsClient, name: &str) -> Found {
    match kms.describe_key(name).await {
        Err(error) if error.code == "NotFoundException" => Ok(None),
        found => found.map(Some).map_err(failed(name)),
    }
}

async fn call(kms: &KmsClient, action: &str, input: Value, name: &str) -> Result<Value, Error> {
    kms.call(action, input).await.map_err(failed(name))
}

/// Returns `false` if it exists already.
async fn create(kms: &KmsClient, action: &str, input: Value, name: &str) -> Result<bool, Error> {
    match kms.call(action, input).await {
        Err(error) if error.code == "AlreadyExistsException" => Ok(false),
        created => created.map(|_| true).map_err(failed(name)),
    }
}

async fn import(kms: &KmsClient, id: &str, material: &str) -> Result<(), CallFailure> {
    let spec = KeySpec::Rsa2048;
    let algorithm = EncryptionAlgorithm::RsaesOaepSha256;
    let request = json!({
        "KeyId": id,
        "WrappingAlgorithm": algorithm.as_str(),
        "WrappingKeySpec": spec.as_str(),
    });
    let parameters = kms.call("GetParametersForImport", request).await?;
    let wrapped = parameters.get("PublicKey").and_then(|key| {
        let key = STANDARD.decode(key.as_str()?).ok()?;
        let material = STANDARD.decode(material).ok()?;
        kms_crypto::rsa_oaep::encrypt(spec, &key, algorithm, &material).ok()
    });
    // KMS refuses the request if the material could not be wrapped.
    let request = json!({
        "KeyId": id,
        "ImportToken": parameters.get("ImportToken"),
        "EncryptedKeyMaterial": wrapped.map(|it| STANDARD.encode(it)),
        "ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE",
    });
    kms.call("ImportKeyMaterial", request).await.map(drop)
}

async fn enabled(kms: &KmsClient, id: &str) -> Result<(), Error> {
    let waits = async {
        loop {
            // Not found until the Region has the key's record.
            let known = kms.describe_key(id).await;
            // Since an earlier start, the user may have disabled it.
            if known.is_ok_and(|key| key.key_state != "Creating") {
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    };
    let late = |_| CallFailure {
        status: 0,
        code: "Timeout".into(),
        message: format!(
            "the replica is not enabled after {} s",
            REPLICA_TIMEOUT.as_secs()
        ),
    };
    tokio::time::timeout(REPLICA_TIMEOUT, waits)
        .await
        .map_err(late)
        .map_err(failed(id))
}
