//! Keeps access keys usable in every Region (docs/adr/0033): the leader of the identity home seals
//! them anew before their days run out, for Regions that come in, and once for what was written
//! before. What has to be sealed is found by `kms-ops/src/iam/access_secrets.rs`.

use kms_crypto::{
    RecoveryKey, RecoveryPublic,
    sigv4::{SigningSecret, beginning, day},
};
use kms_engine::{entropy::OsEntropy, group::Group, keyring::RegionKeyRing};
use kms_ops::{Env, KeyRing, Settings, iam};
use kms_state::{Outcome, Position, Proposal, State, iam::Role};
use std::{sync::Arc, time::Duration};

use zeroize::Zeroizing;

use crate::keys::credentials::ConfiguredCredentials;

/// An access key id and its secret.
type RestoredSecret = (String, Zeroizing<String>);

const INTERVAL: Duration = Duration::from_secs(1);
/// So many are sealed before other work has its turn; one takes about a millisecond.
const BATCH: usize = 8;
/// How long a promoted Region waits until it knows that it is the home.
const ATTEMPTS: u32 = 50;
const PAUSE: Duration = Duration::from_millis(100);
/// With fewer days an operator has to look why the identity home does not renew access keys.
const ALARM_DAYS: u32 = 60;
const MAX_NAMED_ROLES: usize = 8;

/// What the identity home seals access keys with.
pub(crate) struct AccessKeys {
    pub(crate) group: Group,
    pub(crate) keyring: Arc<RegionKeyRing>,
    pub(crate) settings: Arc<Settings>,
    /// Roots and services whose secrets the configuration has.
    pub(crate) configured: Arc<ConfiguredCredentials>,
    pub(crate) delivered: crate::config::delivered::Delivered,
    /// Only nodes of a local cluster have it: elsewhere it lies with an operator.
    pub(crate) recovery: Option<Arc<RecoveryKey>>,
}

/// How a round ended.
#[derive(PartialEq)]
enum Renewal {
    /// Nothing is due that can be done here.
    Complete,
    /// Something is; the next round goes on.
    Broken,
}

/// What may make a new sealing necessary. While it stays, a round that found nothing is not
/// repeated: there may be many access keys.
#[derive(PartialEq)]
struct Situation {
    position: Position,
    generation: Option<u64>,
    today: u32,
    is_home: bool,
    domain_key: Option<u32>,
    trust_root: Option<u64>,
}

impl Situation {
    fn of(state: &State) -> Self {
        Self {
            position: state.identity().position().clone(),
            generation: state.directory().map(|directory| directory.generation),
            today: iam::access_key_day(state),
            is_home: state.is_identity_home(),
            trust_root: state.trust_root().map(|root| root.version),
            domain_key: state.domain_versions().last().copied(),
        }
    }
}

impl AccessKeys {
    /// Runs without end. Every node runs it; only the leader of the home proposes.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(
            self.keep_renewed(),
            self.prune_exposures(),
            self.sync_file()
        );
    }

    async fn keep_renewed(&self) {
        // A new Region would waste its first tick, and renew only after it has begun to serve.
        let mut applied = self.group.watch_applied();
        let is_founded =
            |state: &State| state.identity_home().is_some() && iam::access_key_day(state) > 0;
        drop(applied.wait_for(|it| is_founded(&it.state)).await);
        let mut ticks = kms_engine::timers::DirectoryTicks::new(INTERVAL);
        let mut settled = None;
        loop {
            self.group.until_leader().await;
            ticks.tick(&self.group).await;
            let seen = self.group.applied().index;
            let state = self.group.applied().state.clone();
            let situation = Situation::of(&state);
            let has_work = situation.is_home && settled.as_ref() != Some(&situation);
            // Before its first tick a Region would seal for days of 1970, and the others would
            // refuse every call until they hear of the next sealing.
            let knows_the_day = situation.today > 0;
            if !has_work {
                // The situation is the state's.
                self.group.until_entry_after(seen).await;
                continue;
            }
            if !knows_the_day || !self.group.is_leader() {
                continue;
            }
            self.keyring.follow(&state);
            if self.keyring.current_domain_key().is_none() {
                continue;
            }
            let is_named = self.name_recovery_key(&state).await;
            if self.renew(self.recovery.as_deref(), &[]).await == Renewal::Complete && is_named {
                settled = Some(situation);
            }
        }
    }

    /// Without a recovery key from an operator, that of the local cluster or of the kit is used.
    async fn name_recovery_key(&self, state: &State) -> bool {
        let present = state.identity().recovery_key();
        let wanted = match (present, &self.recovery, state.trust_root()) {
            (None, Some(key), _) => key.public(),
            (None, None, Some(root)) => &root.recipient,
            (Some(present), _, Some(root)) => root.recipient_for(present),
            _ => return true,
        };
        present == Some(wanted) || self.set_recovery_key(wanted.clone()).await.is_ok()
    }

    /// A home stores its configured secrets in its first seconds, and a backup must not lack them.
    pub(crate) async fn wait_for_configured_secrets(&self) {
        for _ in 0..ATTEMPTS {
            let state = self.group.applied().state.clone();
            let is_stored = |it: &iam::ConfiguredSecret<'_>| {
                state.identity().access_key_secret(it.id).is_some()
            };
            let is_replica = state.identity_home().is_some() && !state.is_identity_home();
            if is_replica || self.renewable_secrets(&state).iter().all(is_stored) {
                return;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Takes over access keys that another home kept.
    pub(crate) async fn restore_secrets(
        &self,
        secrets: &[RestoredSecret],
    ) -> Result<String, &'static str> {
        let state = self.group.applied().state.clone();
        if !state.is_identity_home() {
            return Err("this Region is not the identity home yet");
        }
        self.keyring.follow(&state);
        match self.renew(None, secrets).await {
            Renewal::Complete => Ok(self.after_promotion(None).await),
            Renewal::Broken => Err("not all access keys were renewed: repeat the command"),
        }
    }

    /// Returns the access keys that the home has not encrypted for this Region's signing key.
    pub(crate) fn unverifiable(&self, state: &State) -> Vec<String> {
        let signing = self.keyring.signing_keys();
        let mut configured = self.configured.secrets();
        configured.retain(|secret| self.standing(state, secret).is_accepted());
        let unusable = state.identity().access_key_secrets().filter(|secret| {
            let own = state.region().and_then(|region| secret.regions.get(region));
            self.is_in_use(state, &secret.id)
                && !own.is_some_and(|own| signing.iter().any(|key| key.verifying() == own.receiver))
                && configured.iter().all(|known| known.id != secret.id)
                && self
                    .with_env(|env| iam::access_key_signer(state, env, &secret.id))
                    .is_none()
        });
        unusable.map(|secret| secret.id.clone()).collect()
    }

    fn is_in_use(&self, state: &State, id: &str) -> bool {
        self.configured.contains(id) || state.identity().access_key(id).is_some()
    }

    /// Counts the access keys whose secrets this node cannot read or get. As the identity home, it
    /// could neither renew them nor verify their requests to IAM's global Region.
    pub(crate) fn count_without_secret(&self, state: &State) -> usize {
        self.keyring.follow(state);
        // A sealed node opens nothing, and has an alarm of its own.
        if self.recovery.is_some() || self.keyring.current_domain_key().is_none() {
            return 0;
        }
        let configured = self.renewable_secrets(state);
        let secrets = state.identity().access_key_secrets();
        let lacking = secrets.filter(|secret| {
            self.is_in_use(state, &secret.id)
                && configured.iter().all(|known| known.id != secret.id)
                && self.with_env(|env| iam::lacks_secret(state, env, &secret.id))
        });
        lacking.count()
    }

    /// Returns the alarms about identities.
    pub(crate) fn alarms(&self, state: &State) -> Vec<String> {
        let mut alarms = Vec::new();
        let undone = state.describe_undone_identities();
        if !undone.is_empty() {
            alarms.push(format!(
                "the new identity home never received, or has since replaced, the last changes of \
                 {}: repeat them there, or run `meridian region accept-iam-loss`",
                undone.join(", ")
            ));
        }
        if let [example, others @ ..] = &self.unverifiable(state)[..] {
            alarms.push(format!(
                "this Region cannot verify access key {example} and {} others. If this lasts, repeat \
                 `meridian region promote` with --kit, or replace them",
                others.len()
            ));
        }
        if state.is_identity_home()
            && let count @ 1.. = self.count_without_secret(state)
        {
            alarms.push(format!(
                "the identity home lacks the secrets of {count} access keys, so their IAM requests \
                 may fail, and they end on {}. Repeat `meridian region promote` or `region \
                 failback` with --kit, or replace them",
                last_day(state)
            ));
        }
        let mut open_roles = iam::roles_open_to_any_tenant(state);
        let named = Vec::from_iter(open_roles.by_ref().take(MAX_NAMED_ROLES).map(Role::arn));
        if !named.is_empty() {
            alarms.push(format!(
                "any customer of a shared OIDC provider, such as any GitHub repository, can assume \
                 these roles: {}{}. Add a condition that names yours, usually on the token's \
                 `sub`, with `aws iam update-assume-role-policy`",
                named.join(", "),
                open_roles.next().map_or("", |_| " and more")
            ));
        }
        alarms.extend(self.file_alarms(state));
        alarms
    }

    /// From now on secrets are sealed for this key, and for no earlier one.
    pub(crate) async fn set_recovery_key(&self, key: RecoveryPublic) -> Result<(), String> {
        let state = self.group.applied().state.clone();
        let proposal =
            self.with_env(|env| iam::set_recovery_key(&state, env, self.group.node(), key));
        match self.group.propose(proposal).await {
            Ok(Outcome::Refused(refusal)) => Err(refusal.to_string()),
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Seals anew what has to be.
    async fn renew(&self, recovery: Option<&RecoveryKey>, restored: &[RestoredSecret]) -> Renewal {
        let before = self.group.applied().state.clone();
        let old = iam::unmoved_access_keys(&before);
        // Every round seals at least one, or finds it changed by somebody else.
        let most_rounds = before.identity().len() + self.configured.secrets().len();
        let mut renewed = 0;
        for _ in 0..=most_rounds {
            let state = self.group.applied().state.clone();
            let due = self.renewals(&state, recovery, restored);
            if due.is_empty() {
                if renewed > 0 {
                    tracing::info!(renewed, "renewed access keys for every Region");
                }
                if old > 0 && iam::unmoved_access_keys(&state) == 0 {
                    tracing::info!(
                        moved = old,
                        "other Regions can no longer read access key secrets"
                    );
                }
                return Renewal::Complete;
            }
            for proposal in due {
                match self.group.propose(proposal).await {
                    Ok(Outcome::Applied) => renewed += 1,
                    Ok(outcome) => tracing::debug!(?outcome, "an access key was not renewed"),
                    Err(error) => {
                        tracing::warn!(%error, "cannot renew an access key");
                        return Renewal::Broken;
                    }
                }
            }
        }
        Renewal::Broken
    }

    fn renewals(
        &self,
        state: &State,
        recovery: Option<&RecoveryKey>,
        restored: &[RestoredSecret],
    ) -> Vec<Proposal> {
        let mut configured = self.renewable_secrets(state);
        self.with_env(|env| {
            let needed = restored
                .iter()
                .filter(|(id, _)| iam::lacks_secret(state, env, id))
                // A repeated `recover` sends the secrets of its first run.
                .filter(|(id, secret)| {
                    !state
                        .identity()
                        .is_retired_secret(id, &SigningSecret::whole(secret.clone()))
                });
            configured.extend(needed.map(|(id, secret)| iam::ConfiguredSecret { id, secret }));
            let node = self.group.node();
            iam::access_key_renewals(state, env, node, &configured, recovery, BATCH)
        })
    }

    pub(crate) fn with_env<T>(&self, work: impl FnOnce(&mut Env<'_>) -> T) -> T {
        work(&mut Env {
            entropy: &mut OsEntropy,
            keyring: &*self.keyring,
            settings: &self.settings,
        })
    }

    /// What becomes of access keys now that this Region has been promoted to their home, in words.
    pub(crate) async fn after_promotion(&self, recovery: Option<&RecoveryKey>) -> String {
        // What made it the home is agreed on, and applied here in a moment.
        for _ in 0..ATTEMPTS {
            if self.group.applied().state.is_identity_home() {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.keyring.follow(&self.group.applied().state);
        self.renew(recovery.or(self.recovery.as_deref()), &[]).await;
        let state = self.group.applied().state.clone();
        match iam::unrecovered_access_keys(&state) {
            0 => "access keys are renewed here from now on".into(),
            left => format!(
                "{left} access keys work until {}: promote again with --recovery-key FILE or \
                 --kit FILE before then",
                last_day(&state)
            ),
        }
    }
}

fn last_day(state: &State) -> String {
    let left = state.access_key_days_left().unwrap_or_default();
    let last = day(state.outside_time()).saturating_add(left);
    beginning(last).format("%Y-%m-%d")
}

/// What an operator should know of access keys, if anything.
pub(crate) fn alarm(state: &State) -> Option<String> {
    let left = state.access_key_days_left()?;
    (left < ALARM_DAYS).then(|| {
        format!(
            "this Region can verify access keys only until {} ({left} days): the identity home is \
             not renewing them",
            last_day(state)
        )
    })
}
