//! The root keys and signing keys in this node's files (docs/adr/0038-the-root-of-trust.md). An
//! operator puts a new one in front of the earlier ones; the node takes it up without a restart,
//! and wraps the Region's domain keys for a root key. Files are written by operators alone.

use kms_crypto::{RecipientId, RootKey};
use kms_engine::{entropy::OsEntropy, group::Group, keyring::RegionKeyRing, rounds::next_round};
use kms_ops::KeyRing;
use kms_os::file::read_secret_verbatim;
use kms_rootkey::{FileProvider, Opener, RootKeyError, RootKeyProvider, RootKeys};
use kms_state::{Command, Outcome, State};
use kms_types::NodeId;
use parking_lot::RwLock;
use std::{path::PathBuf, sync::Arc, time::Duration};
use zeroize::Zeroizing;

use crate::{
    config::{NodeConfig, Passphrase},
    host::file_changes::{FileChanges, UnusableFiles, before_restart},
    keys::seed_files::read_signing_keys,
};

/// How soon a new key is noticed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The files, and who has to know what is in them.
pub(crate) struct KeyFiles {
    pub(crate) group: Group,
    pub(crate) keyring: Arc<RegionKeyRing>,
    /// None on a witness.
    pub(crate) root_key: Option<RwLock<FileProvider>>,
    pub(crate) signing_key: PathBuf,
    pub(crate) unusable: UnusableFiles,
}

/// The root key file as it is at the start: open, or waiting for somebody to open it.
pub fn open_file(config: &NodeConfig) -> Result<Option<FileProvider>, RootKeyError> {
    let Some(root_key) = &config.root_key else {
        return Ok(None);
    };
    let file = FileProvider::new(&root_key.file);
    tracing::info!(provider = %file.describe(), "reading the root key");
    if !file.is_sealed()? {
        return Ok(Some(file));
    }
    let passphrase = match (&root_key.passphrase, &root_key.passphrase_file) {
        (Some(Passphrase(typed)), _) => typed.clone(),
        (None, Some(path)) => match read_secret_verbatim(path) {
            Ok(text) => Zeroizing::new(text.trim_end_matches('\n').to_owned()),
            Err(error) => {
                tracing::error!(%error, "cannot read the passphrase of the root key");
                return Ok(Some(file));
            }
        },
        (None, None) if !root_key.tokens.is_empty() => return Ok(Some(file)),
        (None, None) => {
            tracing::warn!("the root key is sealed: run `meridian root-key unlock`");
            return Ok(Some(file));
        }
    };
    file.opened_by(&Opener::Passphrase(passphrase)).map(Some)
}

/// The keys of a file; none while it is sealed.
pub(crate) fn keys_of(file: Option<&FileProvider>) -> Result<Option<RootKeys>, RootKeyError> {
    match file.map(RootKeyProvider::root_keys) {
        Some(Err(RootKeyError::Sealed { .. })) | None => Ok(None),
        Some(keys) => keys.map(Some),
    }
}

impl KeyFiles {
    pub(crate) fn file(&self) -> Option<FileProvider> {
        let file = self.root_key.as_ref()?.read();
        Some(file.clone())
    }

    /// Somebody opens the root key file of this node.
    pub(crate) async fn unlock(&self, opener: Opener) -> Result<(), String> {
        let file = self.file().ok_or("a witness has no root key")?;
        // A guess of a passphrase is meant to take long.
        let opening = tokio::task::spawn_blocking(move || {
            let opened = file.opened_by(&opener)?;
            let keys = opened.root_keys()?;
            Ok::<_, RootKeyError>((opened, keys))
        });
        let opened = opening.await.map_err(|error| error.to_string())?;
        let (opened, keys) = opened.map_err(|error| error.to_string())?;
        if let Some(file) = &self.root_key {
            *file.write() = opened;
        }
        if self.keyring.root_keys().is_none() {
            tracing::info!("the root key is unlocked");
        }
        self.keyring.set_root_keys(keys.clone());
        let state = &self.group.applied().state;
        // A node that is behind may not know its keys yet, but then knows none of them as retired.
        let retired = state
            .retired_root_keys()
            .iter()
            .copied()
            .find(|name| keys.find(*name).is_some());
        if let Some(retired) = retired.filter(|_| !self.keyring.opens(state)) {
            return Err(format!(
                "root key {retired} was retired, and the file has no key that opens the Region: \
                 replace it with a copy from another node"
            ));
        }
        Ok(())
    }

    /// What an operator has to know of the root key, if anything.
    pub(crate) fn alarm(&self, state: &State, config: &NodeConfig) -> Option<String> {
        let has_backup_recipient = !config.backup_recipients.is_empty()
            || config.backup.is_some()
            || state.trust_root().is_some();
        let of_file = alarm(state, &self.keyring).or_else(|| lacking_alarm(state, &self.keyring));
        of_file.or_else(|| {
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
        let root_key = self.file().map(|file| file.path().to_owned());
        let mut files = FileChanges::of(root_key.into_iter().chain([self.signing_key.clone()]));
        let mut refused = None;
        loop {
            next_round(LOOK_EVERY).await;
            if files.look() || self.unusable.are_unusable() {
                // Both files, also if one is refused.
                let root_key = self.read().await;
                let signing_key = self.read_signing_keys().await;
                let why = root_key.clone().and(signing_key).err();
                self.unusable.note(why.map(before_restart));
                // The Region is not told that this node has a key which its file has lost.
                if root_key.is_err() {
                    continue;
                }
            }
            let why = self.enroll().await.err();
            // Once for each reason.
            if why != refused
                && let Some(why) = &why
            {
                tracing::warn!("{why}");
            }
            refused = why;
        }
    }

    async fn read_signing_keys(&self) -> Result<(), String> {
        let path = self.signing_key.clone();
        let reading = tokio::task::spawn_blocking(move || read_signing_keys(&path));
        let keys = reading.await.map_err(|error| error.to_string())?;
        let keys = keys.map_err(|error| {
            format!("cannot reload the signing key, so the previous one stays in use: {error}")
        })?;
        if self.keyring.signing().names() != keys.names() {
            tracing::info!("loaded new signing keys");
            self.keyring.signing().replace(&keys);
        }
        Ok(())
    }

    async fn read(&self) -> Result<(), String> {
        let file = self.file();
        let reading = tokio::task::spawn_blocking(move || keys_of(file.as_ref()));
        let keys = reading.await.map_err(|error| error.to_string())?;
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
        return Some(
            "the root key of this node is sealed, so requests to it fail: run `meridian root-key \
             unlock`"
                .to_owned(),
        );
    }
    keyring.follow(state);
    let mut versions = state.domain_versions().into_iter();
    let closed = versions.find(|version| keyring.domain_key(*version).is_none())?;
    Some(format!(
        "the root keys of this node cannot unwrap domain key {closed}, so requests to it fail: \
         replace the root key file with a copy from another node"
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
