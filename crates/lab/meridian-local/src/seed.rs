//! Keys that a cluster is to begin with, from a file: with the ids, aliases and materials that
//! recorded fixtures name.

mod ignored;
mod local_kms;

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_client::KmsClient;
use kms_config::policy_document;
use kms_os::{
    error::damaged,
    file::{private_dir, read_text_file, replace_private},
    table::escape_text,
};
use kms_types::{EncryptionAlgorithm, KeySpec, Region};
pub use meridian_services::fixing_tags::ID_TAG;
use meridian_services::fixing_tags::MATERIAL_TAG;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    client::client_as,
    conventions::key_ids::fixed_id,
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
const REMEDY: &str = "to start over from the seed file, run `meridian local down --wipe`";

/// What the file says.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seed {
    /// The keys, made in their order.
    #[serde(default, rename = "key")]
    pub keys: Vec<SeedKey>,
    #[serde(skip)]
    is_local_kms: bool,
    #[serde(skip)]
    warnings: Vec<String>,
}

/// One key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeedKey {
    /// Its id, a UUID; drawn without it.
    pub id: Option<String>,
    /// Where it is made; in the cluster's first Region unless named.
    pub region: Option<Region>,
    /// The aliases that lead to it.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Its material in base64: 32 bytes for a symmetric key.
    pub material: Option<String>,
    /// `KeySpec`.
    pub spec: Option<String>,
    /// `KeyUsage`.
    pub usage: Option<String>,
    /// `Description`.
    pub description: Option<String>,
    /// The key policy as JSON text.
    pub policy: Option<String>,
    /// Its tags.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Other Regions that get a replica; makes it a multi-Region key.
    #[serde(default)]
    pub replicas: Vec<Region>,
    /// Whether its origin is EXTERNAL.
    #[serde(skip)]
    is_external: bool,
    /// Whether automatic rotation is enabled.
    #[serde(skip)]
    rotates: bool,
    #[serde(skip)]
    is_disabled: bool,
}

impl Seed {
    /// Reads a file in TOML, or in the YAML of local-kms.
    pub fn read(path: &Path) -> Result<Self, Error> {
        Self::read_as(path, false)
    }

    /// Like [`Self::read`], but accepts what local-kms does, such as a word as a key's id.
    pub(crate) fn read_for_emulator(path: &Path) -> Result<Self, Error> {
        let mut seed = Self::read_as(path, true)?;
        for id in seed.keys.iter_mut().filter_map(|it| it.id.as_mut()) {
            *id = fixed_id(id).to_string();
        }
        Ok(seed)
    }

    fn read_as(path: &Path, is_lenient: bool) -> Result<Self, Error> {
        let text = read_text_file(path).map_err(io_error("read", path))?;
        // TOML comes first, because such a file may have any name.
        let seed = match kms_config::parse_toml(&text) {
            Err(_) if local_kms::is_yaml(path, &text) => {
                local_kms::parse(&text, is_lenient).map_err(|it| it.to_string())
            }
            toml => toml.map_err(|it| it.to_string()),
        };
        let odd_space = ignored::odd_space(&text);
        let mut seed: Self = seed.map_err(|reason| SeedError::File {
            path: path.to_owned(),
            text: Vec::from_iter([reason].into_iter().chain(odd_space.clone())).join("; "),
        })?;
        for policy in seed.keys.iter_mut().filter_map(|it| it.policy.as_mut()) {
            *policy = policy_document(policy);
        }
        if seed.keys.is_empty() {
            seed.warnings.push("the file has no keys".to_owned());
        }
        if !seed.warnings.is_empty() {
            seed.warnings.extend(odd_space);
        }
        for warning in &mut seed.warnings {
            *warning = format!("`{}`: {warning}", escape_text(&path.to_string_lossy()));
        }
        Ok(seed)
    }

    /// Prints what the file has that will not take effect.
    pub fn warn(&self) {
        for warning in &self.warnings {
            kms_os::say_err!("meridian: warning: {warning}");
        }
    }

    /// Puts the keys of a local-kms seed, which cannot name a Region, into the program's own.
    #[must_use]
    pub fn for_program_in(self, region: Option<&Region>) -> Self {
        match region.filter(|_| self.is_local_kms) {
            Some(region) => self.with_default_region(region),
            None => self,
        }
    }

    /// Puts the keys that name no Region into this one.
    pub(crate) fn with_default_region(mut self, region: &Region) -> Self {
        for key in &mut self.keys {
            key.region.get_or_insert_with(|| region.clone());
        }
        self
    }

    /// Makes what is not there yet: a key by its id, or by its first alias. An existing key
    /// gets what has been edited in the file since, or the result is an error.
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
        for key in &self.keys {
            match key.make(key_id, dir, cluster).await {
                // Since then, the user may have deleted the key, locked it or changed the account.
                Err(Error::Seed(SeedError::Call { name, error }))
                    if error.status == 400 && key.has_persisted(dir) =>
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

impl SeedKey {
    fn has_persisted(&self, dir: &DataDir) -> bool {
        // Without an id, the record's name is not known, and any record must do.
        let ending = format!("{}.json", self.id.as_deref().unwrap_or_default());
        let mut records = std::fs::read_dir(dir.aws()).into_iter().flatten().flatten();
        dir.persistence_marker().exists()
            && records.any(|it| {
                it.file_name()
                    .to_str()
                    .is_some_and(|it| it.starts_with("seed-") && it.ends_with(&ending))
            })
    }

    async fn make(&self, key_id: &str, dir: &DataDir, cluster: &Cluster) -> Result<(), Error> {
        let first = || {
            cluster
                .data_regions()
                .next()
                .map(|region| region.name.clone())
        };
        let Some(region) = self.region.clone().or_else(first) else {
            return Ok(());
        };
        let name = self.id.as_deref().map(str::to_lowercase);
        let name = name.or_else(|| self.aliases.first().cloned());
        let name = name.ok_or(SeedError::Nameless)?;
        let failed = |error| SeedError::Call {
            name: name.clone(),
            error,
        };
        let kms = client_as(key_id, &cluster.endpoint(), &region, CALL_TIMEOUT);
        let known = kms.describe_key(&name).await;
        let is_new = known.is_err();
        let metadata = match known {
            Ok(known) => known,
            Err(error) if error.code == "NotFoundException" => {
                kms.create_key(self.request()).await.map_err(failed)?
            }
            Err(error) => return Err(failed(error).into()),
        };
        let id = metadata.key_id.as_str();
        let state = metadata.key_state.as_str();
        // The record comes last, so without it an earlier start was cut short.
        let is_unfinished = state == "PendingImport" || self.is_disabled && state == "Enabled";
        let is_new = is_new || is_unfinished && !record_path(dir, &region, id).exists();
        if is_new {
            self.complete(&kms, id).await.map_err(failed)?;
        }
        // A key without material has no such switch.
        if is_new && self.is_disabled && (state == "Enabled" || self.material.is_some()) {
            kms.call("DisableKey", json!({ "KeyId": id }))
                .await
                .map_err(failed)?;
        }
        if state.ends_with("Deletion") {
            kms_os::say_err!("meridian: key {id} of the seed file is pending deletion; {REMEDY}");
            return Ok(());
        }
        let record = record_path(dir, &region, id);
        if is_new || self.apply_edits(&kms, &record, id, state).await? {
            private_dir(&dir.aws())?;
            replace_private(&record, json!(self.digests()).to_string().as_bytes())?;
        }
        for replica in &self.replicas {
            let request = self.replica_request(id, replica);
            allow_existing(kms.call("ReplicateKey", request).await).map_err(failed)?;
        }
        for region in &self.replicas {
            let kms = client_as(key_id, &cluster.endpoint(), region, CALL_TIMEOUT);
            enabled(&kms, id).await.map_err(failed)?;
        }
        for region in std::iter::once(&region).chain(&self.replicas) {
            let kms = client_as(key_id, &cluster.endpoint(), region, CALL_TIMEOUT);
            for alias in &self.aliases {
                let request = json!({ "AliasName": alias, "TargetKeyId": id });
                let created = kms.call("CreateAlias", request).await;
                let existed = created.is_err();
                allow_existing(created).map_err(failed)?;
                if existed {
                    warn_of_other_target(&kms, region, alias, id).await;
                }
            }
        }
        Ok(())
    }

    /// Sets what CreateKey cannot.
    async fn complete(&self, kms: &KmsClient, id: &str) -> Result<(), kms_client::CallFailure> {
        if self.rotates {
            kms.call("EnableKeyRotation", json!({ "KeyId": id }))
                .await?;
        }
        let Some(material) = self.material.as_ref().filter(|_| self.is_external) else {
            return Ok(());
        };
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

    /// Compares with the entry that created the key, and not with the key: its material cannot be
    /// read, and users may have changed the rest on purpose.
    ///
    /// Returns `false` if the key may belong to another entry.
    async fn apply_edits(
        &self,
        kms: &KmsClient,
        record: &Path,
        id: &str,
        state: &str,
    ) -> Result<bool, Error> {
        let recorded: BTreeMap<String, String> = match kms_os::file::read(record) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(damaged(record))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                kms_os::say_err!(
                    "meridian: key {id} exists already, and may differ from the seed file; {REMEDY}"
                );
                return Ok(true);
            }
            Err(error) => return Err(io_error("read", record)(error)),
        };
        let digests = self.digests();
        let is_edited = |field: &&str| recorded.get(*field) != digests.get(field);
        // An entry without an id finds its key by an alias, which a client may have moved.
        if is_edited(&"entry")
            && digests
                .keys()
                .any(|field| *field != "entry" && is_edited(field))
        {
            kms_os::say_err!(
                "meridian: the seed file's alias names key {id}, which differs from its entry; {REMEDY}"
            );
            return Ok(false);
        }
        let refused = |field| SeedError::Edited {
            id: id.to_owned(),
            field,
        };
        // A replica has a description of its own.
        let shared = (!self.replicas.is_empty()).then_some("description");
        if let Some(field) = FIXED_FIELDS.into_iter().chain(shared).find(is_edited) {
            return Err(refused(field).into());
        }
        let (switch, opposite) = match self.is_disabled {
            true => ("DisableKey", "Enabled"),
            false => ("EnableKey", "Disabled"),
        };
        let description = self.description.as_deref().unwrap_or_default();
        for (field, operation, input) in [
            ("Enabled", switch, json!({ "KeyId": id })),
            (
                "description",
                "UpdateKeyDescription",
                json!({ "KeyId": id, "Description": description }),
            ),
        ] {
            let is_due = field != "Enabled" || state == opposite;
            if is_edited(&field) && is_due {
                kms.call(operation, input)
                    .await
                    .map_err(|error| match error.status {
                        400 => refused(field),
                        _ => SeedError::Call {
                            name: id.to_owned(),
                            error,
                        },
                    })?;
            }
        }
        Ok(true)
    }

    fn digests(&self) -> BTreeMap<&'static str, String> {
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
            .chain(
                self.id
                    .is_none()
                    .then(|| ("entry", json!(self.aliases.first()))),
            )
            .map(|(field, value)| (field, digest(value)))
            .collect()
    }

    /// A replica inherits none of these from its primary.
    fn replica_request(&self, id: &str, region: &Region) -> Value {
        let tag = |(name, value)| json!({ "TagKey": name, "TagValue": value });
        json!({
            "KeyId": id,
            "ReplicaRegion": region,
            "Description": self.description,
            "Policy": self.policy,
            "Tags": self.tags.iter().map(tag).collect::<Vec<_>>(),
        })
    }

    fn request(&self) -> Value {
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
    let records = |dir: &DataDir| {
        let entries = std::fs::read_dir(dir.aws()).into_iter().flatten().flatten();
        entries.filter(|it| it.file_name().to_string_lossy().starts_with("seed-"))
    };
    for entry in records(to).filter(|it| !from.aws().join(it.file_name()).exists()) {
        std::fs::remove_file(entry.path()).map_err(io_error("remove", &entry.path()))?;
    }
    for entry in records(from) {
        let record = kms_os::file::read(&entry.path()).map_err(io_error("read", &entry.path()))?;
        let copy = to.aws().join(entry.file_name());
        // A reset seldom has to wait for this write.
        if kms_os::file::read(&copy).ok().as_ref() != Some(&record) {
            private_dir(&to.aws())?;
            replace_private(&copy, &record)?;
        }
    }
    Ok(())
}

fn record_path(dir: &DataDir, region: &Region, id: &str) -> PathBuf {
    dir.aws().join(format!("seed-{region}-{id}.json"))
}

type Called = Result<Value, kms_client::CallFailure>;

fn allow_existing(called: Called) -> Result<(), kms_client::CallFailure> {
    match called {
        Err(error) if error.code != "AlreadyExistsException" => Err(error),
        _ => Ok(()),
    }
}

async fn warn_of_other_target(kms: &KmsClient, region: &Region, alias: &str, id: &str) {
    match kms.describe_key(alias).await {
        Ok(key) if key.key_id == id => {}
        Ok(_) => kms_os::say_err!(
            "meridian: `{alias}` in {region} names another key than {id}; {REMEDY}"
        ),
        Err(error) => kms_os::say_err!("meridian: cannot check `{alias}` in {region}: {error}"),
    }
}

async fn enabled(kms: &KmsClient, id: &str) -> Result<(), kms_client::CallFailure> {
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
    let late = |_| kms_client::CallFailure {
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_becomes_requests() {
        let text = r#"
            [[key]]
            id = "1234abcd-12ab-34cd-56ef-1234567890ab"
            aliases = ["alias/app"]
            spec = "HMAC_256"
            usage = "GENERATE_VERIFY_MAC"
            tags = { team = "ledger" }
        "#;
        let seed: Seed = kms_config::parse_toml(text).unwrap();
        let expected = json!({
            "KeySpec": "HMAC_256",
            "KeyUsage": "GENERATE_VERIFY_MAC",
            "MultiRegion": false,
            "Tags": [
                { "TagKey": "_custom_id_", "TagValue": "1234abcd-12ab-34cd-56ef-1234567890ab" },
                { "TagKey": "team", "TagValue": "ledger" },
            ],
        });
        assert_eq!(seed.keys[0].request(), expected);
        assert!(kms_config::parse_toml::<Seed>("[[key]]\nregoin = \"x\"").is_err());
    }
}
