//! The root keys and signing keys in this node's files (docs/adr/0038-the-root-of-trust.md). An
//! operator or the kit puts a new one in front of the earlier ones; the node takes it up without a
//! restart, and wraps the Region's domain keys for a root key.

use kms_admin::delivery::KeyBytes;
use kms_crypto::{RecipientId, RootKey};
use kms_engine::{entropy::OsEntropy, group::Group, keyring::RegionKeyRing, rounds::next_round};
use kms_ops::KeyRing;
use kms_os::error::explain;
use kms_rootkey::{FileProvider, Opener, RootKeys, Seal};
use kms_state::{Command, Outcome, State};
use kms_types::NodeId;
use parking_lot::RwLock;
use std::{sync::Arc, time::Duration};
use tokio::sync::Mutex;

use super::{root_key_files::RootKeyFiles, seal_status::SealStatus, seed_files::SigningKeyFiles};
use crate::{
    config::NodeConfig,
    host::file_changes::{FileChanges, UnusableFiles, before_restart},
};

/// How soon a new key is noticed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const NEEDS_KEYS: &str = "repeat the command that has replaced it, or replace it with a copy from \
    another node";
const SEALED_ALARM: &str =
    "the root key of this node is sealed, so requests to it fail: run `meridian root-key unlock`";

/// The files, and who has to know what is in them.
pub(crate) struct KeyFiles {
    pub(crate) group: Group,
    pub(crate) keyring: Arc<RegionKeyRing>,
    /// None on a witness.
    pub(crate) root_key: Option<RwLock<RootKeyFiles>>,
    pub(crate) signing_key: SigningKeyFiles,
    pub(crate) seal: SealStatus,
    pub(crate) unusable: UnusableFiles,
    /// Held from a reading of the files until its result is in use, so that none is outdated.
    pub(crate) turn: Mutex<()>,
}

impl KeyFiles {
    fn files(&self) -> Option<RootKeyFiles> {
        Some(self.root_key.as_ref()?.read().clone())
    }

    pub(crate) fn file_for_token(&self, label: &str) -> Option<FileProvider> {
        Some(self.files()?.for_token(label).clone())
    }

    /// Somebody opens the root key file of this node.
    pub(crate) async fn unlock(&self, opener: Opener) -> Result<(), String> {
        let _turn = self.turn.lock().await;
        let files = self.files().ok_or("a witness has no root key")?;
        // A guess of a passphrase is meant to take long.
        let opened = aside(move || files.opened_by(&opener).map_err(|it| it.to_string())).await?;
        let was_locked = self.keyring.root_keys().is_none();
        self.replace_files(opened);
        self.read_root_keys().await?;
        if let Some(ignored) = self.files().and_then(|it| it.alarm()) {
            return Err(ignored);
        }
        let state = &self.group.applied().state;
        let keys = self.keyring.root_keys().filter(|_| !self.seal.is_locked());
        let keys = keys.ok_or("this opens only the earlier root key file, not the newest one")?;
        if was_locked {
            tracing::info!("the root key is unlocked");
        }
        // A node that is behind may not know its keys yet, but then knows none of them as retired.
        let retired = state
            .retired_root_keys()
            .iter()
            .copied()
            .find(|name| keys.find(*name).is_some());
        if let Some(retired) = retired.filter(|_| !self.keyring.opens(state)) {
            return Err(format!(
                "root key {retired} was retired, and the file has no key that opens the Region: \
                 {NEEDS_KEYS}"
            ));
        }
        Ok(())
    }

    /// Stores delivered keys and uses them. Returns the newest root key as a file, if it is sealed.
    pub(crate) async fn store(
        &self,
        state: &State,
        root: Option<RootKeys>,
        seal: Option<Seal>,
        signing: Vec<KeyBytes>,
    ) -> Result<Option<String>, String> {
        let _turn = self.turn.lock().await;
        let mut sealed = None;
        if let Some(new) = root {
            let mut files = self.files().ok_or("a witness has no root key")?;
            if state.is_root_key_retired(new.newest().recipient()) {
                return Err("the delivered root key is retired".into());
            }
            let enrolled = state.root_keys();
            let stored;
            (stored, sealed) = aside(move || {
                let stored = files.store(&new, seal.as_ref(), &enrolled);
                stored.map_err(|error| explain(&*error))?;
                let file = files.leading();
                let text = file.text_with(&new.newest_alone(), &mut OsEntropy);
                let text = text.ok().filter(|_| file.is_sealed().unwrap_or(false));
                let text = text.and_then(|text| String::from_utf8(text.to_vec()).ok());
                Ok((files, text))
            })
            .await?;
            self.replace_files(stored);
            self.read_root_keys().await?;
            // Saves the wait for the next round, which also reports a failure.
            _ = self.enroll().await;
        }
        if !signing.is_empty() {
            let files = self.signing_key.clone();
            let in_use = state.own_verifying_key();
            aside(move || {
                files
                    .store(signing, in_use)
                    .map_err(|error| explain(&error))
            })
            .await?;
            self.read_signing_keys().await?;
        }
        Ok(sealed)
    }

    /// What an operator has to know of the root key, if anything.
    pub(crate) fn alarm(&self, state: &State, config: &NodeConfig) -> Option<String> {
        if let Some(ignored) = self.files().and_then(|it| it.alarm()) {
            return Some(ignored);
        }
        if !self.keyring.opens(state) && self.seal.is_locked() {
            return Some(SEALED_ALARM.into());
        }
        let has_backup_recipient = !config.backup_recipients.is_empty()
            || config.backup.is_some()
            || state.trust_root().is_some();
        let of_file = alarm(state, &self.keyring).or_else(|| lacking_alarm(state, &self.keyring));
        of_file.or_else(|| self.seal.alarm(state)).or_else(|| {
            (self.root_key.is_some() && config.local.is_none() && !has_backup_recipient).then(|| {
                format!(
                    "NO DISASTER RECOVERY FOR `{}`: if its nodes' disks are lost, so are its keys. \
                     Configure `[backup]`, or set `backup_recipients` and take backups",
                    config.region
                )
            })
        })
    }

    /// Runs until it is dropped.
    pub(crate) async fn follow(self: Arc<Self>) {
        // Only this node changes the delivered files.
        let root_key = self.files().map(|it| it.configured.path().to_owned());
        let signing_key = self.signing_key.configured.clone();
        let mut files = FileChanges::of(root_key.into_iter().chain([signing_key]));
        let mut refused = None;
        let mut enrolled = None;
        loop {
            next_round(LOOK_EVERY).await;
            let turn = self.turn.lock().await;
            // The keys in use decide which file leads.
            let now = Some(self.group.applied().state.root_keys());
            let are_others = std::mem::replace(&mut enrolled, now) != enrolled;
            if files.look() || are_others || self.unusable.are_unusable() {
                // Both files, also if one is refused.
                let root_key = self.read_root_keys().await;
                let signing_key = self.read_signing_keys().await;
                let why = root_key.clone().and(signing_key).err();
                self.unusable.note(why.map(before_restart));
                // The Region is not told that this node has a key which its file has lost.
                if root_key.is_err() {
                    continue;
                }
            }
            // An enrollment may wait for a quorum, and an unlock must not.
            drop(turn);
            // A locked node has its own alarm, and its key may be fine.
            let why = self.enroll().await.err().filter(|_| !self.seal.is_locked());
            // Once for each reason.
            if why != refused
                && let Some(why) = &why
            {
                tracing::warn!("{why}");
            }
            refused = why;
        }
    }

    fn replace_files(&self, files: RootKeyFiles) {
        if let Some(slot) = &self.root_key {
            *slot.write() = files;
        }
    }

    async fn read_signing_keys(&self) -> Result<(), String> {
        let files = self.signing_key.clone();
        let keys = aside(move || files.read().map_err(|error| error.to_string())).await;
        let keys = keys.map_err(|error| {
            format!("cannot reload the signing key, so the previous one stays in use: {error}")
        })?;
        if self.keyring.signing().names() != keys.names() {
            tracing::info!("loaded new signing keys");
            self.keyring.signing().replace(&keys);
        }
        Ok(())
    }

    async fn read_root_keys(&self) -> Result<(), String> {
        let Some(mut files) = self.files() else {
            return Ok(());
        };
        let enrolled = self.group.applied().state.root_keys();
        let seal = self.seal.clone();
        let (keys, files) = aside(move || {
            files.follow(&enrolled);
            seal.note(&files);
            Ok((files.keys(), files))
        })
        .await?;
        self.replace_files(files);
        let keys = keys.map_err(|error| {
            format!("cannot reload the root key, so the previous one stays in use: {error}")
        })?;
        let Some(keys) = keys else {
            return Ok(());
        };
        if self.keyring.root_keys().as_ref() != Some(&keys) {
            let newest = keys.newest().recipient();
            tracing::info!(%newest, "loaded new root keys");
            self.keyring.set_root_keys(keys);
        }
        Ok(())
    }

    /// The command that enrolls the newest key of this node's file, related or not, if an operator
    /// has named that key.
    pub(crate) fn enrollment_of(&self, state: &State, named: RecipientId) -> Option<Command> {
        let keys = self.keyring.root_keys()?;
        let newest = Some(keys.newest()).filter(|newest| newest.recipient() == named)?;
        enrollment(state, &self.keyring, self.group.node(), newest)
    }

    /// Has the Region open with the newest key of the file, and know that this node has it.
    async fn enroll(&self) -> Result<(), String> {
        let Some(keys) = self.keyring.root_keys() else {
            return Ok(());
        };
        let newest = keys.newest();
        if is_known(&self.group.applied().state, self.group.node(), newest) {
            return Ok(());
        }
        // In a state from before its retirement, a retired key could vouch for a new one.
        let Ok(state) = self.group.read_view().await.map(|view| view.state) else {
            return Ok(());
        };
        if !is_related(&state, &keys) {
            return Err(alarm(&state, &self.keyring).unwrap_or_default());
        }
        self.keyring.follow(&state);
        let Some(command) = enrollment(&state, &self.keyring, self.group.node(), newest) else {
            return Err(closed_alarm(&state, &self.keyring).unwrap_or_default());
        };
        let proposal = self.group.own_proposal(command);
        match self.group.propose(proposal).await {
            Ok(Outcome::Refused(refusal)) => Err(format!(
                "cannot enroll root key {} of this node: {refusal}",
                newest.recipient()
            )),
            Ok(_) => {
                let root_key = newest.recipient();
                tracing::info!(%root_key, "enrolled the root key in the Region");
                Ok(())
            }
            // The next round tries again.
            Err(_) => Ok(()),
        }
    }
}

async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| error.to_string())?
}

/// Nothing is written as long as a Region has one root key, and all nodes have that.
fn is_known(state: &State, node: NodeId, newest: &RootKey) -> bool {
    let newest = newest.recipient();
    let enrolled = state.root_keys();
    match state.root_key_of(node) {
        Some(known) => known == newest && enrolled.contains(&newest),
        None => enrolled.len() < 2 && (enrolled.is_empty() || enrolled.contains(&newest)),
    }
}

/// Returns `true` if the file has a key that opens the Region. A rotation leaves the earlier key in
/// the file, and the file of another deployment has none.
fn is_related(state: &State, keys: &RootKeys) -> bool {
    let enrolled = state.root_keys();
    enrolled.is_empty() || enrolled.iter().any(|name| keys.find(*name).is_some())
}

/// None while a domain key is closed here: the new root key would open a part of the Region.
fn enrollment(
    state: &State,
    keyring: &RegionKeyRing,
    node: NodeId,
    newest: &RootKey,
) -> Option<Command> {
    let versions = state.domain_versions().into_iter();
    let wrapped = versions.map(|version| {
        let domain = keyring.domain_key(version)?;
        Some(newest.wrap_domain_key(&domain, &mut OsEntropy))
    });
    Some(Command::EnrollRootKey {
        node,
        domain_keys: wrapped.collect::<Option<_>>()?,
    })
}

/// What is wrong with the root keys of this node, if anything.
pub(crate) fn alarm(state: &State, keyring: &RegionKeyRing) -> Option<String> {
    closed_alarm(state, keyring).or_else(|| {
        let keys = keyring.root_keys()?;
        let newest = keys.newest().recipient();
        // Domain keys are open in memory. After a restart they would not be.
        if state.is_root_key_retired(newest) {
            return Some(format!(
                "root key {newest} of this node was retired: replace the file with a copy from \
                 another node before this node restarts"
            ));
        }
        (!is_related(state, &keys)).then(|| {
            format!(
                "root key {newest} of this node is not enrolled: its file contains no key of this \
                 Region, and may belong to another deployment. Put the right file back before \
                 this node restarts. To move the Region to this key instead, put the file on \
                 every node and run `meridian root-key retire --file FILE`"
            )
        })
    })
}

/// Whoever has a key that another node has enrolled opens the Region.
fn lacking_alarm(state: &State, keyring: &RegionKeyRing) -> Option<String> {
    let keys = keyring.root_keys()?;
    let mut enrolled = state.root_keys().into_iter();
    let lacking = enrolled.find(|name| keys.find(*name).is_none())?;
    Some(format!(
        "root key {lacking} is enrolled in the Region but missing from this node's file. Unless a \
         newer file is being distributed, some node has used a file that is not this Region's: put \
         the correct file on every node, then run `meridian root-key retire` and `meridian \
         domain-key rotate`"
    ))
}

fn closed_alarm(state: &State, keyring: &RegionKeyRing) -> Option<String> {
    // A witness has no domain keys.
    if keyring.root_keys().is_none() && !state.domain_versions().is_empty() {
        return Some(SEALED_ALARM.to_owned());
    }
    keyring.follow(state);
    let mut versions = state.domain_versions().into_iter();
    let closed = versions.find(|version| keyring.domain_key(*version).is_none())?;
    Some(format!(
        "the root keys of this node cannot unwrap domain key {closed}, so requests to it fail. \
         Its root key file is outdated: {NEEDS_KEYS}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_crypto::{DomainKey, SigningKey};
    use kms_engine::signing_keys::SigningKeys;
    use kms_state::{Directory, RegionClock};
    use kms_state::{Origin, Proposal};
    use kms_types::ProposalId;
    use kms_types::{DeploymentId, Incarnation};

    struct Log {
        state: State,
        index: u64,
    }

    impl Log {
        fn run(&mut self, command: Command) {
            self.index += 1;
            let proposal = Proposal {
                id: ProposalId::from_random(u128::from(self.index).to_be_bytes()),
                origin: Origin::Service { node: 1 },
                expect: None,
                command,
            };
            let outcome = self.state.apply(self.index, &proposal);
            assert_eq!(outcome, Outcome::Applied);
        }
    }

    /// A Region under one root key.
    fn region(root: &RootKey) -> Log {
        let domain = DomainKey::generate(1, &mut OsEntropy);
        let mut log = Log {
            state: State::new(),
            index: 0,
        };
        log.run(Command::Bootstrap {
            deployment: DeploymentId::from_random([1; 16]),
            region: "us-east-1".parse().unwrap(),
            incarnation: Incarnation::from_random([1; 16]),
            directory: Directory::default(),
            domain_keys: vec![root.wrap_domain_key(&domain, &mut OsEntropy)],
            level: kms_state::Level::NEWEST,
            clock: RegionClock::Real,
            identity_key: None,
        });
        log
    }

    fn ring(keys: &RootKeys) -> RegionKeyRing {
        let signing = SigningKeys::one(Arc::new(SigningKey::generate(&mut OsEntropy)));
        RegionKeyRing::new(Some(keys.clone()), Arc::new(signing))
    }

    /// What a node with these keys does in one round.
    fn round(log: &mut Log, node: NodeId, keys: &RootKeys) {
        let ring = ring(keys);
        if !is_known(&log.state, node, keys.newest()) && is_related(&log.state, keys) {
            ring.follow(&log.state);
            log.run(enrollment(&log.state, &ring, node, keys.newest()).unwrap());
        }
    }

    #[test]
    fn nodes_go_over_to_a_new_root_key_in_any_order_and_each_file_opens_all_the_time() {
        let before = RootKeys::one(RootKey::generate(&mut OsEntropy));
        let after = before.followed_by(RootKey::generate(&mut OsEntropy));
        let mut log = region(before.newest());
        let opens = |log: &Log, keys: &RootKeys| alarm(&log.state, &ring(keys)).is_none();
        round(&mut log, 1, &before);
        assert_eq!(log.index, 1, "one root key: there is nothing to say");
        // Node 2 gets the new file first, then restarts; node 3 was away.
        for node in [2, 1] {
            round(&mut log, node, &after);
            assert!(opens(&log, &before) && opens(&log, &after));
            assert!(opens(&log, &after.newest_alone()));
        }
        let newest = after.newest().recipient();
        let known = |log: &Log| [1, 2, 3].map(|node| log.state.root_key_of(node) == Some(newest));
        assert_eq!(known(&log), [true, true, false]);
        round(&mut log, 3, &before);
        assert_eq!(known(&log), [true, true, false], "it says what it has");
        round(&mut log, 3, &after);
        assert_eq!(known(&log), [true, true, true]);
        let entries = log.index;
        (1..=3).for_each(|node| round(&mut log, node, &after));
        assert_eq!(log.index, entries, "all is said");
        log.run(Command::RetireRootKeys { keep: newest });
        assert!(!opens(&log, &before) && opens(&log, &after));
        assert!(opens(&log, &after.newest_alone()));
    }

    #[test]
    fn a_key_from_elsewhere_is_an_alarm_until_it_is_retired() {
        let own = RootKeys::one(RootKey::generate(&mut OsEntropy));
        let foreign = RootKeys::one(RootKey::generate(&mut OsEntropy));
        let mut log = region(own.newest());
        let running = ring(&own);
        running.follow(&log.state);
        log.run(enrollment(&log.state, &running, 1, foreign.newest()).unwrap());
        for (has, lacks) in [(&own, &foreign), (&foreign, &own)] {
            let alarm = lacking_alarm(&log.state, &ring(has)).unwrap();
            assert!(alarm.contains(&lacks.newest().recipient().to_string()));
        }
        let keep = own.newest().recipient();
        log.run(Command::RetireRootKeys { keep });
        assert_eq!(lacking_alarm(&log.state, &running), None);
        let rotated = own.followed_by(RootKey::generate(&mut OsEntropy));
        round(&mut log, 1, &rotated);
        assert_eq!(lacking_alarm(&log.state, &ring(&rotated)), None);
    }

    #[test]
    fn a_retired_key_does_not_unlock_a_node_that_starts_from_before_its_retirement() {
        let before = RootKeys::one(RootKey::generate(&mut OsEntropy));
        let after = before.followed_by(RootKey::generate(&mut OsEntropy));
        let mut log = region(before.newest());
        let stored = log.state.clone();
        round(&mut log, 1, &after);
        let keep = after.newest().recipient();
        log.run(Command::RetireRootKeys { keep });

        let restarted = ring(&before);
        assert!(restarted.opens(&stored));
        assert!(!restarted.opens(&log.state) && !restarted.opens(&stored));
        restarted.set_root_keys(after);
        assert!(restarted.opens(&log.state));
    }

    #[test]
    fn a_node_whose_file_was_put_back_says_so_before_it_restarts() {
        let before = RootKeys::one(RootKey::generate(&mut OsEntropy));
        let after = before.followed_by(RootKey::generate(&mut OsEntropy));
        let mut log = region(before.newest());
        round(&mut log, 1, &after);
        let ring = ring(&after);
        ring.follow(&log.state);
        log.run(Command::RetireRootKeys {
            keep: after.newest().recipient(),
        });
        assert_eq!(alarm(&log.state, &ring), None);
        ring.set_root_keys(before);
        let alarm = alarm(&log.state, &ring).unwrap();
        assert!(alarm.contains("was retired"), "{alarm}");
    }
}
