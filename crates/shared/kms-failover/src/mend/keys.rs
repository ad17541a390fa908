//! Mends that make a key.

use kms_types::{KeyId, Region};
use serde_json::{Value, json};

use super::{
    Change, Plan, Step,
    changes::IMPORT,
    guard::{require_policy, set_policy, unless},
    stand_in,
    syntax::{Cli, Resource, literal},
};
use crate::account::Key;

const REPLICA: &str = "aws_kms_replica_key";
const EXTERNAL_REPLICA: &str = "aws_kms_replica_external_key";
const KEEP: &str = "lifecycle { prevent_destroy = true }";

impl Plan<'_> {
    /// Never `multi_region` on the old key: tools would replace it, and schedule its deletion.
    pub(super) fn new_key(&self, id: KeyId) -> Option<Step> {
        let old = self.lost_key(id)?;
        let lost = &self.loss.region;
        let to = &self.loss.to;
        let new = stand_in(&Change::NewKey { key: id })?;
        let policy = self.new_policy(to, new)?;
        let alias = Change::NewKey { key: id }.new_alias()?;
        let (create, primary) = creation(id, old, lost, self.new_policy(lost, new)?);
        let primary = primary.line("multi_region = true");
        let (replicate, replica) = self.replication(Resource::new(REPLICA, id), old, lost, policy);
        let replica = replica.line(format!("primary_key_arn = {}", primary.arn()));
        let mut step = Step {
            summary: format!("Create a multi-Region key, {alias}, to use instead of {id}."),
            commands: vec![create_once(
                lost,
                &alias,
                format!("{create} --multi-region"),
            )],
            terraform: format!("{primary}{replica}"),
            by_hand: Some(
                "Switch callers to the new key, and re-encrypt their data or distribute the new \
                 public key. Keep the old key until nothing needs it. KMS generates and stores \
                 the new key material."
                    .into(),
            ),
            only_before: Some("only the lost Region can decrypt the existing data"),
            ..Step::default()
        };
        step.add_alias(lost, &alias, "\"$key\"", &primary.arn());
        step.commands
            .extend(replicate_once(replicate, to, "\"$key\"", policy));
        step.add_alias(to, &alias, "\"$key\"", &replica.arn());
        Some(step)
    }

    /// The same alias on both keys is how a later reading knows that they belong together.
    pub(super) fn key_for_copies(&self, id: KeyId) -> Option<Step> {
        let old = self.lost_key(id)?;
        let to = &self.loss.to;
        let alias = Change::KeyForCopies { key: id }.new_alias()?;
        let policy = self.new_policy(to, stand_in(&Change::KeyForCopies { key: id })?)?;
        let (create, key) = creation(id, old, to, policy);
        let mut step = Step {
            summary: format!(
                "Create a key in {to}, {alias}, for copies of the service data that {id} \
                 encrypts."
            ),
            commands: vec![create_once(to, &alias, create.to_string())],
            terraform: key.to_string(),
            by_hand: Some(
                "Copy the data to the failover Region under the new key, for example by \
                 replicating buckets and secrets and copying snapshots."
                    .into(),
            ),
            only_before: Some("nothing can be copied out of the lost Region"),
            ..Step::default()
        };
        step.add_alias(to, &alias, "\"$key\"", &key.arn());
        step.add_alias(
            &self.loss.region,
            &alias,
            &id.to_string(),
            &literal(&json!(id)),
        );
        Some(step)
    }

    pub(super) fn replica(&self, id: KeyId) -> Option<Step> {
        let key = self.lost_key(id)?;
        let primary = key.primary.as_ref().unwrap_or(&self.loss.region);
        let to = &self.loss.to;
        let step = Step {
            summary: format!("Replicate {id} to {to}."),
            only_before: (*primary == self.loss.region)
                .then_some("replication needs the primary key, which is in the lost Region"),
            ..Step::default()
        };
        if self.is_evicted(id) {
            // It returns with its own policy and tags.
            let is_back = self
                .on_key("kms describe-key", id)
                .flag("query", "KeyMetadata.KeyState != `\"Unavailable\"`");
            let command = Cli::new("kms replicate-key")
                .flag("region", primary)
                .flag("replica-region", to)
                .flag("key-id", id);
            let state = state_of(to, &id.to_string());
            let is_enabled = format!(
                "{{ {state} | grep -q Enabled || {{ echo 'the replica is not enabled: check again' >&2; false; }}; }}"
            );
            let mut commands = vec![unless(is_back, command), wait_for(to, &id.to_string())];
            commands.extend((!key.is_imported()).then_some(is_enabled));
            return Some(Step {
                commands,
                by_hand: key.is_imported().then(|| IMPORT.into()),
                ..step
            });
        }
        let policy = self.new_policy(to, id)?;
        let (command, replica) = self.replication(self.new_replica(id)?, key, primary, policy);
        Some(Step {
            commands: replicate_once(command, to, &id.to_string(), policy).into(),
            terraform: replica
                .text("primary_key_arn", self.account.key_arn(primary, id))
                .to_string(),
            ..step
        })
    }

    /// Returns `true` if the survivor still has a key that has to be replicated to it.
    pub(super) fn is_evicted(&self, id: KeyId) -> bool {
        self.exists(&self.account.key_arn(&self.loss.to, id))
    }

    fn new_policy(&self, region: &Region, key: KeyId) -> Option<&Value> {
        self.drafts.policy(&self.account.key_arn(region, key))
    }

    /// The resource of a replica that this plan makes.
    pub(super) fn new_replica(&self, key: KeyId) -> Option<Resource> {
        self.changes.get(&Change::Replica { key })?;
        match self.lost_key(key)?.is_imported() {
            true => Some(Resource::new(EXTERNAL_REPLICA, key)),
            false => Some(Resource::new(REPLICA, key)),
        }
    }

    /// A key in Terraform: by its resource if it is new, so that it is made first.
    pub(super) fn reference(&self, key: KeyId) -> String {
        self.new_replica(key)
            .map_or_else(|| literal(&json!(key)), |replica| replica.arn())
    }

    pub(super) fn lost_key(&self, id: KeyId) -> Option<&Key> {
        self.account.regions.get(&self.loss.region)?.keys.get(&id)
    }

    fn replication(
        &self,
        resource: Resource,
        like: &Key,
        primary: &Region,
        policy: &Value,
    ) -> (Cli, Resource) {
        let to = &self.loss.to;
        let command = Cli::new("kms replicate-key")
            .flag("region", primary)
            .flag("replica-region", to);
        with_properties(command, resource.text("region", to), like, policy)
    }
}

fn creation(id: KeyId, like: &Key, region: &Region, policy: &Value) -> (Cli, Resource) {
    let command = Cli::new("kms create-key --query KeyMetadata.KeyId --output text")
        .flag("region", region)
        .flag("key-spec", &like.spec)
        .flag("key-usage", &like.usage);
    let resource = Resource::new("aws_kms_key", format!("{id} {region}"))
        .text("region", region)
        .text("customer_master_key_spec", &like.spec)
        .text("key_usage", &like.usage);
    let (command, resource) = with_properties(command, resource, like, policy);
    (command.flag("policy", policy), resource)
}

fn with_properties(
    mut command: Cli,
    mut resource: Resource,
    like: &Key,
    policy: &Value,
) -> (Cli, Resource) {
    if like.own_tags().next().is_some() {
        command = command.flag("tags", like.tag_list());
        resource = resource.value("tags", &like.own_tags().collect());
    }
    (command, resource.document("policy", policy).line(KEEP))
}

/// Sets `$key` to the key of `alias`, or else to a new one.
fn create_once(region: &Region, alias: &str, create: String) -> String {
    format!(
        "{{ key=$({} 2>/dev/null) || key=$({create}); }}",
        target_of(region, alias)
    )
}

/// A replica that exists must have the policy that was checked. `key` is a word of the shell.
fn replicate_once(replicate: Cli, region: &Region, key: &str, policy: &Value) -> [String; 4] {
    let exists = format!("{} >/dev/null 2>&1", state_of(region, key));
    [
        set_policy(policy),
        format!("{{ {exists} || {replicate} --key-id {key} --policy \"$policy\"; }}"),
        wait_for(region, key),
        require_policy(policy_of(region, key)),
    ]
}

fn target_of(region: &Region, alias: &str) -> Cli {
    let command = Cli::new("kms describe-key --query KeyMetadata.KeyId --output text");
    command.flag("region", region).flag("key-id", alias)
}

/// Returns the command that prints a key's policy. `key` is a word of the shell.
pub(super) fn policy_of(region: &Region, key: &str) -> String {
    let command = Cli::new("kms get-key-policy --policy-name default --query Policy --output text");
    format!("{} --key-id {key}", command.flag("region", region))
}

/// A replica takes no grant while it is being created, and the CLI has no waiter for it.
fn wait_for(region: &Region, key: &str) -> String {
    let state = state_of(region, key);
    format!(
        "for _ in $(seq 30); do {state} 2>/dev/null | grep -qv Creating && break; sleep 2; done"
    )
}

/// Returns the command that prints a key's state. `key` is a word of the shell.
pub(super) fn state_of(region: &Region, key: &str) -> String {
    let command = Cli::new("kms describe-key --query KeyMetadata.KeyState --output text");
    format!("{} --key-id {key}", command.flag("region", region))
}

impl Step {
    /// The key is given as a word of the shell and as an expression of Terraform.
    pub(super) fn add_alias(&mut self, region: &Region, name: &str, word: &str, expression: &str) {
        let command = Cli::new("kms create-alias")
            .flag("region", region)
            .flag("alias-name", name);
        let target = target_of(region, name);
        self.commands.push(format!(
            "{{ [ \"$({target} 2>/dev/null)\" = {word} ] || {command} --target-key-id {word}; }}"
        ));
        self.terraform += &alias_resource(region, name, expression).to_string();
    }
}

fn alias_resource(region: &Region, name: &str, key: &str) -> Resource {
    Resource::new("aws_kms_alias", format!("{name} {region}"))
        .text("region", region)
        .text("name", name)
        .line(format!("target_key_id = {key}"))
}
