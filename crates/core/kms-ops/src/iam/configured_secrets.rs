//! Decides between the root and service secrets in a node's file and those in the identity records
//! (ADR 0013). The records win, unless the file of a home node was edited.

use kms_crypto::sigv4::SigningSecret;
use kms_state::{Command, IdentityRecord, State, encode, iam::SecretFingerprint};
use kms_types::NodeId;

use super::{
    ConfiguredSecret, access_key_day, access_key_signer, access_secrets::sealed, write::Change,
};
use crate::Env;

/// How a configured secret relates to the identity records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretStanding {
    /// The records have the same one.
    Current,
    /// The records have none yet.
    Seed,
    /// An operator has put it into the file of a home node, which is about to commit it.
    Edited,
    /// The records have one that this Region cannot read yet.
    NotComparable,
    /// The records have another one.
    Superseded,
    /// It was replaced.
    Retired,
    /// It was replaced, and a home of an earlier release has stored it again.
    Revived,
}

impl SecretStanding {
    /// Returns `true` if the node verifies requests with the configured secret.
    pub fn is_accepted(self) -> bool {
        match self {
            Self::Current | Self::Seed | Self::Edited | Self::NotComparable | Self::Revived => true,
            Self::Superseded | Self::Retired => false,
        }
    }

    /// Returns `true` if the home's leader may renew the records from the configured secret.
    pub fn may_renew(self) -> bool {
        matches!(self, Self::Current | Self::Seed)
    }
}

impl ConfiguredSecret<'_> {
    /// `stored` is the result of [`access_key_signer`], which callers may have cached.
    pub fn standing(
        &self,
        view: &State,
        node: NodeId,
        stored: Option<&SigningSecret>,
    ) -> SecretStanding {
        let own = self.signing_secret();
        let is_same = stored_fingerprint(view, self.id, stored).map(|stored| stored.matches(&own));
        // The first file that a node reports may be of any age.
        let is_edited = view
            .node_secrets(node)
            .is_some_and(|known| !known.contains(&self.digest()));
        let is_home = view.is_identity_home();
        let is_retired = view.identity().is_retired_secret(self.id, &own);
        match is_same {
            Some(true) if is_retired => SecretStanding::Revived,
            _ if is_retired => SecretStanding::Retired,
            Some(true) => SecretStanding::Current,
            _ if is_home && is_edited => SecretStanding::Edited,
            _ if view.identity().access_key_secret(self.id).is_none() => SecretStanding::Seed,
            Some(false) => SecretStanding::Superseded,
            None => SecretStanding::NotComparable,
        }
    }

    /// Returns the change that makes this the secret of its id, and retires the present one. Only
    /// an unlocked node of the identity home can make it.
    pub fn replacement(&self, view: &State, env: &mut Env<'_>) -> Option<Command> {
        let stored = access_key_signer(view, env, self.id);
        let new = sealed(view, env, self.id, self.secret).ok()?;
        let mut change = Change::new();
        change.put(view, IdentityRecord::AccessKeySecret(Box::new(new)));
        let old = stored_fingerprint(view, self.id, stored.as_ref());
        let now = view.calendar_time();
        change.put(view, view.identity().replacing(self.id, old, now));
        Some(change.into_command())
    }

    fn signing_secret(&self) -> SigningSecret {
        SigningSecret::whole(self.secret.to_owned().into())
    }

    /// Regions store these digests, so the input must never change.
    fn digest(&self) -> [u8; 32] {
        kms_crypto::sha256(&[
            b"meridian/v1/configured-secret\0",
            &encode(&(self.id, self.secret)),
        ])
    }
}

/// The next step in bringing a node's file into its Region's state.
#[derive(Debug)]
pub enum FileSync {
    /// Propose this, and ask again.
    Propose(Box<Command>),
    /// An edit waits for a promotion to end, or for the node to be unlocked.
    Wait,
    /// The Region knows the file.
    Done,
}

/// Commits a node's edited secrets, and then records its file, so that each edit counts once. An
/// edit outside the home is only recorded, and so has no effect even after a promotion.
pub fn sync_configured_secrets(
    view: &State,
    env: &mut Env<'_>,
    node: NodeId,
    configured: &[ConfiguredSecret<'_>],
) -> FileSync {
    let digests = configured.iter().map(ConfiguredSecret::digest).collect();
    match view.node_secrets(node) {
        Some(known) if *known == digests => return FileSync::Done,
        Some(_) if view.identity_home().is_none() || access_key_day(view) == 0 => {
            return FileSync::Wait;
        }
        _ => {}
    }
    for secret in configured {
        let stored = access_key_signer(view, env, secret.id);
        if secret.standing(view, node, stored.as_ref()) != SecretStanding::Edited {
            continue;
        }
        let command = secret.replacement(view, env);
        return command.map_or(FileSync::Wait, |it| FileSync::Propose(Box::new(it)));
    }
    FileSync::Propose(Box::new(Command::RecordNodeSecrets { node, digests }))
}

fn stored_fingerprint(
    view: &State,
    id: &str,
    stored: Option<&SigningSecret>,
) -> Option<SecretFingerprint> {
    let region = view.region()?;
    let keys = view.identity().access_key_secret(id)?.regions.get(region)?;
    SecretFingerprint::new(stored?, region.as_str(), keys.last_day)
}
