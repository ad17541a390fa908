//! Takes keys, certificates and secrets from the holder of the recovery kit.

use futures::future::join_all;
use kms_admin::{
    AdminError, admin_messages as pb,
    delivery::{self, Delivery},
};
use kms_crypto::RootKey;
use kms_engine::entropy::OsEntropy;
use kms_failover::risk::exposure::{ExposedUntil, keys_to_rotate, lockout_time};
use kms_ops::iam::{ConfiguredSecret, SecretStanding};
use kms_os::error::explain;
use kms_rootkey::{RootKeys, Seal};
use kms_state::{Level, Outcome, Refusal, State, decode};
use kms_types::{Entropy, KeyId};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::{Admin, Reply, aside, audited::Answer};
use crate::keys::configured_secrets::marker_name;

const KEYS_PER_DELIVERY: usize = 200;
/// Regions hear each other every second, and an active one ticks as often.
const LOCKOUT_WAIT: Duration = Duration::from_secs(5);
/// With the other waits, this fits into the timeout of the operator's call.
const CLOCK_WAIT: Duration = Duration::from_secs(40);
/// A multi-Region key rotates once each of its Regions has the new material.
const ROTATION_WAIT: Duration = Duration::from_secs(10);
const REPLACEMENT_WAIT: Duration = Duration::from_secs(5);
const ROTATION_PAUSE: Duration = Duration::from_millis(50);

/// Makes a signed delivery good for one node and one use.
pub(crate) struct Challenge(Mutex<[u8; 32]>);

impl Default for Challenge {
    fn default() -> Self {
        Self(Mutex::new(draw()))
    }
}

impl Challenge {
    pub(super) fn get(&self) -> [u8; 32] {
        *self.0.lock()
    }

    /// Replaces it if `check` accepts it, so that a refused request cannot spoil another's.
    fn spend(&self, check: impl FnOnce(&[u8]) -> Reply<()>) -> Reply<()> {
        let mut challenge = self.0.lock();
        check(&*challenge)?;
        *challenge = draw();
        Ok(())
    }
}

impl Answer for pb::DeliverReply {}

impl Admin {
    pub(super) fn check_takes_deliveries(&self, state: &State) -> Result<(), String> {
        if state.level() < Level::DELIVERIES {
            return Err("its Region needs feature level 9: run `meridian region upgrade`".into());
        }
        // The files need to last only as long as the data.
        let is_volatile = self.config.local.is_some()
            || kms_os::platform::is_ephemeral(&self.config.data_dir).unwrap_or(true);
        self.config.delivered.check(is_volatile)
    }

    pub(super) async fn take_delivery(
        &self,
        request: pb::DeliverRequest,
    ) -> Reply<pb::DeliverReply> {
        let content = Zeroizing::new(request.content);
        let unknown = |_| AdminError::Invalid("the node cannot read the delivery".into());
        let delivery: Delivery = decode(&content).map_err(unknown)?;
        let (name, parameters) = describe(&delivery);
        self.audited(name, parameters, async {
            let state = self.linearizable_state().await?;
            self.challenge.spend(|challenge| {
                let action = delivery::action(challenge, &content);
                self.check_offline_order(&state, request.order, &action)
            })?;
            if !matches!(delivery, Delivery::RotateExposedKeys { .. }) {
                self.check_takes_deliveries(&state)
                    .map_err(AdminError::Refused)?;
            }
            self.access_keys.keyring.follow(&state);
            let mut reply = pb::DeliverReply::default();
            match delivery {
                Delivery::Keys {
                    root,
                    seal,
                    signing,
                } => {
                    seal.iter().try_for_each(|seal| self.check_seal(seal))?;
                    let root = RootKeys::from_newest_on(root.into_iter().map(RootKey::from_bytes));
                    let sealed = self.key_files.store(&state, root, seal, signing).await;
                    reply.sealed_root_key =
                        sealed.map_err(AdminError::Refused)?.unwrap_or_default();
                }
                Delivery::Authorities(pem) => {
                    let certificates = self.certificates.clone();
                    let stored = aside(move || certificates.store_authorities(&pem)).await?;
                    stored.map_err(|error| AdminError::Refused(explain(&*error)))?;
                }
                Delivery::Certificates(new) => {
                    let certificates = self.certificates.clone();
                    let stored = aside(move || certificates.store(&new)).await?;
                    stored.map_err(|error| AdminError::Refused(explain(&*error)))?;
                }
                Delivery::Credential { id, secret } => {
                    self.replace_secret(&id, secret.as_ref()).await?;
                }
                Delivery::RotateExposedKeys { after, until } => {
                    reply = self.rotate_exposed(after, until).await?;
                }
            }
            Ok(reply)
        })
        .await
    }

    /// The node could not use a token after its next start.
    fn check_seal(&self, seal: &Seal) -> Reply<()> {
        let configured = self.config.root_key.iter().flat_map(|it| &it.tokens);
        let is_missing = |label: &String| configured.clone().all(|it| it.label != *label);
        match seal.tokens().into_iter().find(is_missing) {
            Some(label) => Err(AdminError::Refused(format!(
                "it has no [[root_key.token]] with the label `{label}`: add that, and restart it"
            ))),
            None => Ok(()),
        }
    }

    async fn replace_secret(&self, id: &str, new: Option<&Zeroizing<String>>) -> Reply<()> {
        let keys = &self.access_keys;
        if let Some(secret) = new {
            if !keys.configured.contains(id) {
                let why = format!(
                    "no root or service has the access key `{}`",
                    id.escape_debug()
                );
                return Err(AdminError::Invalid(why));
            }
            self.commit_secret(&ConfiguredSecret { id, secret }).await?;
        }
        let own = keys
            .configured
            .secrets()
            .into_iter()
            .filter(|it| it.id == id);
        for own in own {
            let marked = self
                .config
                .delivered
                .mark_replaced(&marker_name(id), own.secret.as_bytes());
            marked.map_err(|error| AdminError::Refused(explain(&error)))?;
        }
        Ok(())
    }

    /// Decides again if the home has changed the record first: it encrypts every secret anew after
    /// a rekey of any Region, and when days pass.
    async fn commit_secret(&self, secret: &ConfiguredSecret<'_>) -> Reply<()> {
        let keys = &self.access_keys;
        let deadline = Instant::now() + REPLACEMENT_WAIT;
        loop {
            let state = self.linearizable_state().await?;
            keys.keyring.follow(&state);
            match keys.standing(&state, secret) {
                SecretStanding::Current => return Ok(()),
                SecretStanding::Retired | SecretStanding::Revived => {
                    return Err(AdminError::Refused(delivery::RETIRED_SECRET.into()));
                }
                _ => {}
            }
            let command = keys.with_env(|env| secret.replacement(&state, env));
            let command = command.filter(|_| state.is_identity_home());
            let why = "it is locked, or its Region is not the identity home";
            let command = command.ok_or(AdminError::Refused(why.into()))?;
            match self.propose(command).await? {
                Outcome::Refused(Refusal::IdentityMoved) if Instant::now() < deadline => {}
                Outcome::Refused(refusal) => return Err(AdminError::Refused(refusal.to_string())),
                _ => return Ok(()),
            }
        }
    }

    /// What is not rotated in time stays in the list of exposed secrets.
    async fn rotate_exposed(
        &self,
        after: Option<KeyId>,
        until: ExposedUntil,
    ) -> Reply<pb::DeliverReply> {
        let region = &self.config.region;
        let lockout = |state: &State| {
            let newest = state.thefts().max_by_key(|(_, report)| report.at);
            newest.and_then(|(id, report)| lockout_time(state, id, report))
        };
        let is_known = |state: &State| lockout(state).is_some();
        if self.group.wait_until(is_known, LOCKOUT_WAIT).await.is_err() {
            let why = format!("`{region}` has not learned yet that the thief is locked out");
            return Err(AdminError::Unavailable(why));
        }
        // This Region's clock dates new material, and a robbed replica judges that date by its own.
        let latest = until.values().max().copied();
        let is_past = |state: &State| {
            lockout(state).max(latest) < Some(state.calendar_time().min(state.region_time()))
        };
        if self.group.wait_until(is_past, CLOCK_WAIT).await.is_err() {
            let why = format!("the clocks of `{region}` have not reached the time of the rekey");
            return Err(AdminError::Unavailable(why));
        }
        let state = self.group.applied().state.clone();
        let keys = aside(move || {
            let keys = keys_to_rotate(&state, after, &until).take(KEYS_PER_DELIVERY);
            Vec::from_iter(keys.map(|key| key.id))
        })
        .await?;
        let deadline = Instant::now() + ROTATION_WAIT;
        let rotated = join_all(keys.iter().map(|key| self.rotate(key, deadline))).await;
        let next = keys.last().filter(|_| keys.len() == KEYS_PER_DELIVERY);
        Ok(pb::DeliverReply {
            rotated: rotated.iter().filter(|it| **it).count() as u64,
            not_rotated: rotated.iter().filter(|it| !**it).count() as u64,
            next: next.map(ToString::to_string).unwrap_or_default(),
            ..Default::default()
        })
    }

    /// Returns `true` once the key encrypts with other material.
    async fn rotate(&self, id: &KeyId, deadline: Instant) -> bool {
        while Instant::now() < deadline {
            let state = self.group.applied().state.clone();
            let Some(key) = state.key(id) else { break };
            // There is none while another change of the key is being agreed on.
            let command = self
                .access_keys
                .with_env(|env| kms_ops::forced_rotation(&state, key, env));
            if let Some(command) = command {
                let is_rotated =
                    |it: &State| it.key(id).is_some_and(|it| it.current != key.current);
                let wait = deadline.saturating_duration_since(Instant::now());
                match self.change(command).await {
                    Ok(()) => return self.group.wait_until(is_rotated, wait).await.is_ok(),
                    // A client's change of the key came first.
                    Err(AdminError::Refused(_)) => {}
                    Err(_) => break,
                }
            }
            sleep(ROTATION_PAUSE).await;
        }
        false
    }
}

fn draw() -> [u8; 32] {
    (&mut OsEntropy as &mut dyn Entropy).array()
}

/// Returns the name and the parameters of the audit record.
fn describe(delivery: &Delivery) -> (&'static str, Value) {
    match delivery {
        Delivery::Keys {
            root,
            seal,
            signing,
        } => {
            let root = root
                .first()
                .map(|it| RootKey::from_bytes(it.clone()).recipient().to_string());
            let parameters = json!({ "rootKey": root, "newSeal": seal.is_some(),
                "signingKey": !signing.is_empty() });
            ("DeliverKeys", parameters)
        }
        Delivery::Authorities(_) => ("DeliverAuthorities", json!({})),
        Delivery::Certificates(_) => ("DeliverCertificates", json!({})),
        Delivery::Credential { id, .. } => ("ReplaceSecret", json!({ "accessKeyId": id })),
        Delivery::RotateExposedKeys { .. } => ("RotateExposedKeys", json!({})),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_challenge_is_spent_only_by_a_delivery_that_was_signed_for_it() {
        let [own, other] = [(); 2].map(|()| Challenge::default());
        let signed = delivery::action(&own.get(), b"keys");
        let offer = |node: &Challenge, content: &[u8]| {
            let check = |challenge: &[u8]| match delivery::action(challenge, content) == signed {
                true => Ok(()),
                false => Err(AdminError::Refused(String::new())),
            };
            node.spend(check).is_ok()
        };
        assert!(!offer(&other, b"keys") && !offer(&own, b"other keys"));
        assert!(offer(&own, b"keys"));
        assert!(!offer(&own, b"keys"));
    }
}
