//! Looks at the program's keys and changes them, as the root user of each key's account.

use kms_client::{
    AwsEnvironment, CallError, Client, Credentials, Endpoint, KeyDescription, KeyMetadata,
    service::KMS,
};
use kms_types::{KeyArn, Region};
use meridian_local::credentials::SECRET_ACCESS_KEY;
use meridian_services::fixing_tags::FIXING_TAGS;
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

use crate::{
    error::Error,
    scenario::Scenario,
    trace::{Call, keys_used, text},
};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reaches the cluster's gateway without passing the proxy.
pub(crate) struct Keys(pub(crate) Endpoint);

/// The metadata of a key.
pub(crate) struct Key {
    pub(crate) arn: KeyArn,
    pub(crate) metadata: KeyMetadata,
}

impl Key {
    pub(crate) fn is_multi_region(&self) -> bool {
        self.metadata.multi_region_configuration.is_some()
    }

    /// Returns the key's ARNs in all its Regions, the primary first.
    pub(crate) fn copies(&self) -> Vec<KeyArn> {
        if !self.is_multi_region() {
            return vec![self.arn.clone()];
        }
        let copies = self.metadata.members();
        copies.filter_map(|copy| copy.arn.parse().ok()).collect()
    }

    fn is_customer_managed(&self) -> bool {
        self.metadata.key_manager.as_deref() == Some("CUSTOMER")
    }

    /// Returns `true` for a key that can be rotated, or be replaced by a new one of its kind.
    fn is_plain_symmetric(&self) -> bool {
        self.is_customer_managed()
            && self.metadata.key_spec.as_deref() == Some("SYMMETRIC_DEFAULT")
            && self.metadata.origin.as_deref() == Some("AWS_KMS")
    }
}

impl Keys {
    pub(crate) fn client(&self, region: &Region, [id, secret, token]: [&str; 3]) -> Client {
        let environment = AwsEnvironment::of([
            ("AWS_ACCESS_KEY_ID", id),
            ("AWS_SECRET_ACCESS_KEY", secret),
            ("AWS_SESSION_TOKEN", token),
        ]);
        Client::new(
            &KMS,
            region.as_str(),
            self.0.clone(),
            Credentials::new(environment),
        )
    }

    fn root_of(&self, key: &KeyArn) -> Client {
        let account = key.account.to_string();
        self.client(&key.region, [&account, SECRET_ACCESS_KEY, ""])
    }

    /// Calls an operation in the Region and the account of `key`.
    pub(crate) async fn call(
        &self,
        key: &KeyArn,
        operation: &str,
        input: Value,
    ) -> Result<Value, CallError> {
        self.root_of(key).attempt(operation, &input).await
    }

    /// Calls an operation whose only parameter is the key.
    pub(crate) async fn call_on(&self, key: &KeyArn, operation: &str) -> Result<Value, CallError> {
        self.call(key, operation, json!({ "KeyId": key.to_string() }))
            .await
    }

    /// Looks up `name` in the Region and the account of `near`. Returns `None` if it is not there.
    pub(crate) async fn find(&self, near: &KeyArn, name: &str) -> Result<Option<Key>, CallError> {
        let input = json!({ "KeyId": name });
        match self.root_of(near).attempt("DescribeKey", &input).await {
            Ok(KeyDescription { metadata, .. }) => {
                let arn = metadata.arn.parse::<KeyArn>().ok();
                Ok(arn.map(|arn| Key { arn, metadata }))
            }
            Err(CallError::Refused { code, .. }) if code == "NotFoundException" => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn describe(&self, arn: &KeyArn) -> Result<Option<Key>, CallError> {
        self.find(arn, &arn.to_string()).await
    }

    /// Waits until the replicas of the keys in `calls` are usable.
    pub(crate) async fn settle(&self, calls: &[Call]) -> Result<(), Error> {
        let keys: BTreeSet<&KeyArn> = calls.iter().filter_map(|call| call.key.as_ref()).collect();
        for arn in keys {
            match self.describe(arn).await {
                Ok(Some(key)) => self.wait_for_copies(&key).await?,
                // The root user need not have access to a key.
                Ok(None) | Err(CallError::Refused { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Makes the change that a scenario needs. Returns `false` if it applies to none of the keys
    /// that exist before the program starts.
    pub(crate) async fn prepare(
        &self,
        scenario: &Scenario,
        baseline: &[Call],
    ) -> Result<bool, Error> {
        let mut changed = BTreeSet::new();
        for arn in keys_used(baseline) {
            let key = self.describe(arn).await?;
            let Some(key) = key.filter(|_| !changed.contains(&arn.key)) else {
                continue;
            };
            let aliases: BTreeSet<&str> = baseline
                .iter()
                .filter(|call| call.key.as_ref().is_some_and(|used| used.key == arn.key))
                .filter_map(Call::alias)
                .collect();
            match scenario {
                Scenario::KeyDisabled(region)
                    if arn.region == *region && key.is_customer_managed() =>
                {
                    self.call_on(arn, "DisableKey").await?;
                }
                Scenario::KeyRotated if key.is_plain_symmetric() => self.rotate(&key).await?,
                Scenario::AliasMoved if key.is_plain_symmetric() && !aliases.is_empty() => {
                    self.move_aliases(&key, &aliases).await?;
                }
                _ => continue,
            }
            changed.insert(arn.key);
        }
        Ok(!changed.is_empty())
    }

    /// Enables the keys again that [`Self::prepare`] has disabled.
    pub(crate) async fn enable(&self, baseline: &[Call]) -> Result<(), CallError> {
        for arn in keys_used(baseline) {
            if self
                .describe(arn)
                .await?
                .is_some_and(|key| key.metadata.key_state == "Disabled")
            {
                self.call_on(arn, "EnableKey").await?;
            }
        }
        Ok(())
    }

    async fn rotate(&self, key: &Key) -> Result<(), Error> {
        let copies = key.copies();
        self.call_on(copies.first().unwrap_or(&key.arn), "RotateKeyOnDemand")
            .await?;
        let material = &key.metadata.current_key_material_id;
        let is_rotated = |now: &Key| now.metadata.current_key_material_id != *material;
        self.wait_until(&copies, "a key is rotated", is_rotated)
            .await
    }

    /// Points the aliases to a new key that has the same Regions, policies, tags and grants.
    async fn move_aliases(&self, old: &Key, aliases: &BTreeSet<&str>) -> Result<(), Error> {
        let mut primary: Option<KeyArn> = None;
        for copy in old.copies() {
            let policy = self.call_on(&copy, "GetKeyPolicy").await?;
            let tags = self.call_on(&copy, "ListResourceTags").await?;
            // In CreateKey, these tags would ask for the old key's id or material.
            let is_ordinary = |tag: &&Value| {
                text(tag, "/TagKey").is_none_or(|name| !FIXING_TAGS.contains(&&*name))
            };
            let tags = Vec::from_iter(items(&tags, "Tags").iter().filter(is_ordinary));
            let mut input = json!({ "Policy": policy.get("Policy"), "Tags": tags });
            let mut set = |name: &str, value: Value| {
                input
                    .as_object_mut()
                    .map(|it| it.insert(name.into(), value))
            };
            let created = match &primary {
                None => {
                    set("MultiRegion", old.is_multi_region().into());
                    self.call(&copy, "CreateKey", input).await?
                }
                Some(primary) => {
                    set("KeyId", primary.to_string().into());
                    set("ReplicaRegion", copy.region.as_str().into());
                    self.call(primary, "ReplicateKey", input).await?
                }
            };
            let created = KeyMetadata::parse(&created).ok();
            let new = created.and_then(|key| key.arn.parse::<KeyArn>().ok());
            let new = new.ok_or(Error::NoArn("CreateKey or ReplicateKey"))?;
            let is_enabled = |key: &Key| key.metadata.key_state == "Enabled";
            self.wait_until(
                std::slice::from_ref(&new),
                "a new key is enabled",
                is_enabled,
            )
            .await?;
            self.copy_grants(&copy, &new).await?;
            for alias in aliases {
                if self
                    .find(&copy, alias)
                    .await?
                    .is_some_and(|target| target.arn == copy)
                {
                    let input = json!({ "AliasName": alias, "TargetKeyId": new.to_string() });
                    self.call(&copy, "UpdateAlias", input).await?;
                }
            }
            primary.get_or_insert(new);
        }
        Ok(())
    }

    async fn copy_grants(&self, from: &KeyArn, to: &KeyArn) -> Result<(), CallError> {
        let input = json!({ "KeyId": from.to_string(), "Limit": 100 });
        for grant in items(&self.call(from, "ListGrants", input).await?, "Grants") {
            let members = ["GranteePrincipal", "Operations", "Constraints"].into_iter();
            let members = members.filter_map(|name| Some((name, grant.get(name)?.clone())));
            let input = members.chain([("KeyId", to.to_string().into())]).collect();
            self.call(to, "CreateGrant", input).await?;
        }
        Ok(())
    }

    async fn wait_for_copies(&self, key: &Key) -> Result<(), Error> {
        let is_settled =
            |key: &Key| !matches!(key.metadata.key_state.as_str(), "Creating" | "Updating");
        match self
            .wait_until(&key.copies(), "a replica is created", is_settled)
            .await
        {
            Err(Error::Call(error)) if matches!(*error, CallError::Refused { .. }) => Ok(()),
            result => result,
        }
    }

    async fn wait_until(
        &self,
        arns: &[KeyArn],
        what: &'static str,
        holds: impl Fn(&Key) -> bool,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        for arn in arns {
            while !self.describe(arn).await?.as_ref().is_some_and(&holds) {
                if Instant::now() > deadline {
                    return Err(Error::TimedOut(what));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

pub(crate) fn items<'a>(value: &'a Value, name: &str) -> &'a [Value] {
    value
        .get(name)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}
