//! RDS: instances and clusters hold a grant, and snapshots keep the data key of their source.

use http::Response;
use serde_json::{Value, json};

use crate::{
    Call,
    cache::MINUTE_MS,
    call::{Reply, reply},
    context::{Context, arn_region},
    error::{Error, Result, ResultExt},
    key_access::{self, Availability, GrantedResource, KeyAccess},
    kms::{CopyFailure, DataKey},
    protocol::new_uuid,
    xml::Element,
};

const ACCESS: KeyAccess = KeyAccess::new(120 * MINUTE_MS, None);
const TERMINAL: &str = "inaccessible-encryption-credentials";
const RECOVERABLE: &str = "inaccessible-encryption-credentials-recoverable";
const GRANTED: [&str; 3] = ["Decrypt", "DescribeKey", "GenerateDataKeyWithoutPlaintext"];
/// Parameters that name a key for something other than storage.
const UNCHECKED_KEYS: [&str; 2] = ["MasterUserSecretKmsKeyId", "PerformanceInsightsKMSKeyId"];

/// The names in which the APIs of instances and of clusters differ.
struct Kind {
    name: &'static str,
    arn_prefix: &'static str,
    resource_id: &'static str,
    status: &'static str,
    invalid_state: &'static str,
    snapshot: &'static str,
    snapshot_arn_prefix: &'static str,
    snapshot_encrypted: &'static str,
}

const INSTANCE: Kind = Kind {
    name: "DBInstance",
    arn_prefix: "db:",
    resource_id: "DbiResourceId",
    status: "DBInstanceStatus",
    invalid_state: "InvalidDBInstanceState",
    snapshot: "DBSnapshot",
    snapshot_arn_prefix: "snapshot:",
    snapshot_encrypted: "Encrypted",
};
const CLUSTER: Kind = Kind {
    name: "DBCluster",
    arn_prefix: "cluster:",
    resource_id: "DbClusterResourceId",
    status: "Status",
    invalid_state: "InvalidDBClusterStateFault",
    snapshot: "DBClusterSnapshot",
    snapshot_arn_prefix: "cluster-snapshot:",
    snapshot_encrypted: "StorageEncrypted",
};

/// A request about an instance or a cluster, or about one of their snapshots.
struct RdsCall<'a> {
    call: &'a Call,
    context: &'a Context,
    kind: &'a Kind,
}

type Outcome = Result<Response<Element>>;

pub(super) async fn handle(call: &Call) -> Reply {
    let kind = if call.operation.contains(CLUSTER.name) {
        &CLUSTER
    } else {
        &INSTANCE
    };
    let rds = RdsCall {
        call,
        context: &call.context,
        kind,
    };
    if UNCHECKED_KEYS.iter().any(|name| call.form.has(name)) {
        call.count_unchecked();
    }
    let generic = call
        .operation
        .replace(kind.snapshot, "Snapshot")
        .replace(kind.name, "Database");
    let mut response = match generic.as_str() {
        "CreateDatabase"
        | "CreateDatabaseReadReplica"
        | "RestoreDatabaseFromSnapshot"
        | "RestoreDatabaseToPointInTime" => rds.create().await,
        "DeleteDatabase" => rds.delete().await,
        "StartDatabase" => rds.start().await,
        "ModifyDatabase" | "PromoteReadReplica" | "RebootDatabase" | "StopDatabase"
        | "CreateSnapshot" => rds.operate().await,
        "CopySnapshot" => rds.copy_snapshot().await,
        "ModifySnapshotAttribute" => rds.share_snapshot().await,
        "DeleteSnapshot" => rds.delete_snapshot().await,
        "DescribeDatabases" | "DescribeSnapshots" => rds.forward().await,
        _ => return call.forward_other(&[]).await,
    }?;
    rds.show(response.body_mut()).await?;
    reply(response)
}

impl RdsCall<'_> {
    async fn forward(&self) -> Outcome {
        self.call.exchange_xml(&self.call.form).await
    }

    /// Returns a parameter such as `SourceDBSnapshotIdentifier`.
    fn identifier(&self, role: &str, resource: &str) -> &str {
        self.call.form.text(&format!("{role}{resource}Identifier"))
    }

    fn arn(&self, name: &str) -> String {
        self.context
            .arn(self.kind.arn_prefix, name)
            .to_ascii_lowercase()
    }

    fn own_arn(&self) -> String {
        self.arn(self.identifier("", self.kind.name))
    }

    /// All automated snapshots of a database share one record, which outlives the database.
    fn snapshot_record(&self, name: &str) -> String {
        let arn = self.context.arn(self.kind.snapshot_arn_prefix, name);
        let arn = match arn.split_once("snapshot:") {
            Some((prefix, name)) if name.starts_with("rds:") => format!(
                "{prefix}snapshot:automated:{}",
                automated_snapshot_source(name).unwrap_or_default()
            ),
            _ => arn,
        };
        format!("rds-snapshot/{arn}").to_ascii_lowercase()
    }

    fn snapshot_key(&self, name: &str) -> Result<Option<DataKey>> {
        self.context.store().get(&self.snapshot_record(name))
    }

    /// Stores the records of a new or renamed database and of its automated snapshots.
    async fn record_database(&self, name: &str, database: Option<GrantedResource>) -> Result<()> {
        let automated = self.snapshot_record(&format!("automated:{name}"));
        self.context
            .store()
            .put(&automated, &database.as_ref().map(|it| &it.data_key))
            .await?;
        key_access::replace(self.context, &self.arn(name), database).await
    }

    fn database_key(&self, arn: &str) -> Result<Option<DataKey>> {
        Ok(self
            .context
            .store()
            .get::<GrantedResource>(arn)?
            .map(|it| it.data_key))
    }

    /// Returns the requested key, or else that of the source.
    fn target_key<'k>(&'k self, source: Option<&'k DataKey>) -> Result<Option<&'k str>> {
        match (self.call.form.non_empty("KmsKeyId"), source) {
            (None, Some(source)) if arn_region(&source.key_arn) != self.context.region.as_str() => {
                Err(Error::client(
                    "InvalidParameterValue",
                    "Must specify new KMS key for cross region encrypted copy.",
                ))
            }
            (key, source) => Ok(key.or(source.map(|it| it.key_arn.as_str()))),
        }
    }

    async fn create(&self) -> Outcome {
        let Self {
            call,
            context,
            kind,
        } = *self;
        let mut form = call.form.clone();
        let source = self
            .snapshot_key(self.identifier("", kind.snapshot))?
            .or(self.snapshot_key(self.identifier("", "Snapshot"))?)
            .or(self.database_key(&self.arn(self.identifier("Source", kind.name)))?);
        // An instance in a cluster uses the cluster's storage.
        let has_storage = kind.name == CLUSTER.name || !form.has("DBClusterIdentifier");
        let default = form.is_true("StorageEncrypted").then_some("alias/aws/rds");
        let key = self
            .target_key(source.as_ref())?
            .or(default)
            .filter(|_| has_storage);
        let name = call
            .form
            .non_empty("TargetDBInstanceIdentifier")
            .unwrap_or(self.identifier("", kind.name));
        let Some(key) = key else {
            let response = self.forward().await?;
            self.record_database(name, None).await?;
            return Ok(response);
        };
        if call.operation.ends_with(kind.name) && default.is_none() {
            return Err(Error::client(
                "InvalidParameterCombination",
                "KmsKeyId requires StorageEncrypted.",
            ));
        }
        if call.operation.ends_with("ReadReplica") && source.is_none() {
            self.check_unrecorded_source().await?;
        }
        if let Some(source) = &source {
            self.open_source(source)
                .await
                .map_kms(|_| inaccessible("specified", &source.key_arn))?;
        }
        let key_arn = context
            .kms()
            .resolve(key)
            .await
            .map_kms(|_| inaccessible("specified", key))?;
        if default.is_some() {
            form.set("KmsKeyId", &key_arn);
        }
        // The grant is bound to the resource id, which the emulator chooses.
        let response = call.exchange_xml(&form).await?;
        match self
            .create_storage_key(&key_arn, response.body().find_text(kind.resource_id))
            .await
        {
            Ok(database) => self.record_database(name, Some(database)).await?,
            Err(error) => {
                self.roll_back(name, response.body()).await?;
                return Err(error).map_kms(|_| inaccessible("specified", key));
            }
        }
        Ok(response)
    }

    /// Refuses an encrypted read replica of an unencrypted instance.
    async fn check_unrecorded_source(&self) -> Result<()> {
        let arn = self.arn(self.identifier("Source", self.kind.name));
        let origin = self.context.in_region(arn_region(&arn)).await?;
        let name = arn.rsplit(':').next().unwrap_or_default();
        let source = origin
            .fetch_xml("DescribeDBInstances", &[("DBInstanceIdentifier", name)])
            .await?;
        if !name.is_empty() && source.find_text("StorageEncrypted") != "true" {
            return Err(Error::client(
                "InvalidParameterCombination",
                "An unencrypted DB instance cannot have an encrypted read replica.",
            ));
        }
        self.call.count_unchecked();
        Ok(())
    }

    async fn open_source(&self, source: &DataKey) -> Result<()> {
        let origin = self.context.in_region(arn_region(&source.key_arn)).await?;
        let grant = origin.kms().grant_decrypt(source).await?;
        let decrypted = origin.kms_as_grantee().decrypt(source).await;
        origin.retire(&grant).await;
        decrypted.map(drop)
    }

    async fn create_storage_key(
        &self,
        key_arn: &str,
        resource_id: &str,
    ) -> Result<GrantedResource> {
        let context = self.context;
        let grant = context
            .kms()
            .create_grant(key_arn, &json!({ "aws:rds:db-id": resource_id }), &GRANTED)
            .await?;
        let volume: String = new_uuid()
            .chars()
            .filter(char::is_ascii_hexdigit)
            .take(17)
            .collect();
        let pairs = json!({ "aws:rds:db-id": resource_id, "aws:ebs:id": format!("vol-{volume}") });
        let data_key = context
            .kms_as_grantee()
            .generate_volume_key(key_arn, pairs)
            .await;
        let data_key = context.retire_on_error(Some(&grant), data_key).await?;
        Ok(GrantedResource {
            data_key,
            grant,
            access: ACCESS,
        })
    }

    async fn roll_back(&self, name: &str, created: &Element) -> Result<()> {
        let resource = self.kind.name;
        let identifier = (&*format!("{resource}Identifier"), name);
        // A replica or a restored database may have inherited the protection.
        if created.find_text("DeletionProtection") == "true" {
            let parameters = [
                identifier,
                ("DeletionProtection", "false"),
                ("ApplyImmediately", "true"),
            ];
            self.context
                .fetch_xml(&format!("Modify{resource}"), &parameters)
                .await?;
        }
        self.context
            .fetch_xml(
                &format!("Delete{resource}"),
                &[identifier, ("SkipFinalSnapshot", "true")],
            )
            .await?;
        // moto keeps a cluster's automated snapshot, whose name would block the next attempt.
        let snapshot = self.kind.snapshot;
        let member = format!("{snapshot}Identifier");
        let found = self
            .context
            .fetch_xml(&format!("Describe{snapshot}s"), &[identifier])
            .await
            .optional()?
            .unwrap_or_default();
        for id in found.find_all(&member) {
            if automated_snapshot_source(&id.content) == Some(name) {
                self.context
                    .fetch_xml(&format!("Delete{snapshot}"), &[(&member, &id.content)])
                    .await?;
            }
        }
        Ok(())
    }

    async fn delete(&self) -> Outcome {
        let response = self.forward().await?;
        self.record_snapshot(self.identifier("Final", "DBSnapshot"))
            .await?;
        key_access::replace(self.context, &self.own_arn(), None).await?;
        Ok(response)
    }

    /// Serves an operation that needs a running database.
    async fn operate(&self) -> Outcome {
        let store = self.context.store();
        let arn = self.own_arn();
        let database = key_access::load(self.context, &arn).await?;
        // Deletion protection can always be lifted, so that a lost database can be deleted.
        if database
            .as_ref()
            .is_some_and(|it| it.access.availability(self.context.now) != Availability::Available)
            && !self.call.form.has("DeletionProtection")
        {
            return Err(self.invalid_state());
        }
        let response = self.forward().await?;
        self.record_snapshot(self.identifier("", self.kind.snapshot))
            .await?;
        let renamed = self.arn(
            response
                .body()
                .find_text(&format!("{}Identifier", self.kind.name)),
        );
        if renamed != arn && !self.identifier("New", self.kind.name).is_empty() {
            self.record_database(self.identifier("New", self.kind.name), database)
                .await?;
            store.remove(&arn).await?;
        }
        Ok(response)
    }

    async fn record_snapshot(&self, name: &str) -> Result<()> {
        match name {
            "" => Ok(()),
            _ => {
                self.context
                    .store()
                    .put(
                        &self.snapshot_record(name),
                        &self.database_key(&self.own_arn())?,
                    )
                    .await
            }
        }
    }

    async fn start(&self) -> Outcome {
        let Self {
            call,
            context,
            kind,
        } = *self;
        let arn = self.own_arn();
        let Some(database) = key_access::load(context, &arn).await? else {
            return self.forward().await;
        };
        let mut describe = call.form.clone();
        describe.set("Action", &format!("Describe{}s", kind.name));
        let mut response = call.exchange_xml(&describe).await?;
        let description = response
            .body()
            .find_all(kind.name)
            .pop()
            .cloned()
            .unwrap_or_default();
        let status = self.status(&database, &description);
        if status == Some(TERMINAL) {
            return Err(self.invalid_state());
        }
        let data_key = &database.data_key;
        context
            .kms_as_grantee()
            .decrypt(data_key)
            .await
            .map_kms(|_| inaccessible("specified", &data_key.key_arn))?;
        context
            .store()
            .update(&arn, |it: &mut GrantedResource| it.access = ACCESS)
            .await?;
        if status.is_none() || description.text(kind.status) == "stopped" {
            return self.forward().await;
        }
        // In the emulator the database has never stopped.
        let mut result = Element::new(&format!("{}Result", call.operation), &[]);
        result.put(description);
        response.body_mut().name = format!("{}Response", call.operation);
        response.body_mut().children = vec![result];
        Ok(response)
    }

    async fn copy_snapshot(&self) -> Outcome {
        let Self {
            call,
            context,
            kind,
        } = *self;
        let source_name = self.identifier("Source", kind.snapshot);
        let target_name = self.identifier("Target", kind.snapshot);
        // Fails if the Region of the source is down.
        context
            .in_region(arn_region(&self.arn(source_name)))
            .await?;
        let source = self.snapshot_key(source_name)?;
        let mut data_key = None;
        if let Some(key) = self.target_key(source.as_ref())? {
            let pairs: Value = source
                .as_ref()
                .map_or(json!({ "aws:rds:db-id": target_name }), |it| {
                    it.encryption_context.clone()
                });
            let copied = context
                .kms()
                .copy_volume_key(source.as_ref(), key, pairs)
                .await?;
            data_key = Some(copied.map_err(|failure| match (failure, &source) {
                (CopyFailure::SourceKey, Some(source)) => {
                    inaccessible("source snapshot", &source.key_arn)
                }
                _ => inaccessible("target", key),
            })?);
        }
        if let Some(DataKey {
            key_arn,
            encryption_context,
            ..
        }) = &data_key
        {
            // AWS documents these two permissions for a copy too.
            let kms = context.kms();
            let permitted = async {
                let (_, plaintext) = kms
                    .generate_with_plaintext(key_arn, encryption_context.clone())
                    .await?;
                kms.encrypt(key_arn, &plaintext, encryption_context.clone())
                    .await
            };
            permitted
                .await
                .map_kms(|_| inaccessible("target", key_arn))?;
        }
        // moto would look for the key in its own KMS.
        let mut form = call.form.clone();
        form.remove("KmsKeyId");
        let response = call.exchange_xml(&form).await?;
        context
            .store()
            .put(&self.snapshot_record(target_name), &data_key)
            .await?;
        Ok(response)
    }

    async fn share_snapshot(&self) -> Outcome {
        let added = self.call.form.values("ValuesToAdd.");
        if !added.is_empty()
            && let Some(data_key) = self.snapshot_key(self.identifier("", self.kind.snapshot))?
            && (added.contains(&"all")
                || self.context.kms().is_aws_managed(&data_key.key_arn).await?)
        {
            let message = "An encrypted snapshot can be shared only with specific accounts, and \
                           only under a customer managed key.";
            return Err(Error::client("InvalidParameterValue", message));
        }
        self.forward().await
    }

    async fn delete_snapshot(&self) -> Outcome {
        let response = self.forward().await?;
        let name = self.identifier("", self.kind.snapshot);
        if automated_snapshot_source(name).is_none() {
            self.context
                .store()
                .remove(&self.snapshot_record(name))
                .await?;
        }
        Ok(response)
    }

    /// Sets the key and the status of each database and snapshot in a response.
    async fn show(&self, document: &mut Element) -> Result<()> {
        let kind = self.kind;
        for description in document.find_all_mut(kind.name) {
            let arn = match description.text("DBClusterIdentifier") {
                "" => self.arn(description.text("DBInstanceIdentifier")),
                cluster => RdsCall {
                    kind: &CLUSTER,
                    ..*self
                }
                .arn(cluster),
            };
            if let Some(database) = key_access::load(self.context, &arn).await? {
                description.set("StorageEncrypted", "true");
                description.set("KmsKeyId", &database.data_key.key_arn);
                if let Some(status) = self.status(&database, description) {
                    description.set(kind.status, status);
                }
            } else if description.text("StorageEncrypted") == "true"
                && self.call.operation.starts_with("Describe")
            {
                self.call.count_unchecked();
            }
        }
        for description in document.find_all_mut(kind.snapshot) {
            // Only the ARN names the owner of a shared snapshot.
            let name = match description.text(&format!("{}Arn", kind.snapshot)) {
                "" => description.text(&format!("{}Identifier", kind.snapshot)),
                arn => arn,
            };
            if let Some(data_key) = self.snapshot_key(name)? {
                description.set(kind.snapshot_encrypted, "true");
                description.set("KmsKeyId", &data_key.key_arn);
            }
        }
        Ok(())
    }

    /// Returns the status of a database that has lost its key.
    fn status(&self, database: &GrantedResource, description: &Element) -> Option<&'static str> {
        let is_replicated = !description
            .text("ReadReplicaSourceDBInstanceIdentifier")
            .is_empty()
            || !description
                .items("ReadReplicaDBInstanceIdentifiers")
                .is_empty();
        match database.access.availability(self.context.now) {
            Availability::Available => None,
            Availability::Inaccessible { .. } if !is_replicated => Some(RECOVERABLE),
            Availability::Inaccessible { .. } | Availability::Lost { .. } => Some(TERMINAL),
        }
    }

    fn invalid_state(&self) -> Error {
        Error::client(
            self.kind.invalid_state,
            format!(
                "{} has inaccessible encryption credentials.",
                self.own_arn()
            ),
        )
    }
}

/// Returns the database in the name of an automated snapshot, `rds:NAME-YYYY-MM-DD-HH-MM`.
fn automated_snapshot_source(name: &str) -> Option<&str> {
    name.strip_prefix("rds:")?.rsplitn(6, '-').last()
}

fn inaccessible(role: &str, key: &str) -> Error {
    Error::client(
        "KMSKeyNotAccessibleFault",
        format!(
            "The {role} KMS key [{key}] does not exist, is not enabled or you do not have \
             permissions to access it."
        ),
    )
}
