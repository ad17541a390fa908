//! Operators' commands about the keys that everything in a Region lies under
//! (docs/adr/0038-the-root-of-trust.md).

use kms_admin::{AdminError, admin_messages as pb};
use kms_crypto::{DomainKey, RecipientId};
use kms_engine::{entropy::OsEntropy, keyring::RegionKeyRing};
use kms_failover::risk::exposure::has_old_material;
use kms_rootkey::{Opener, WrittenShare};
use kms_state::{Command, Key, State};
use kms_types::{Entropy, KeyArn, KeyOrigin, KeySpec, KeyState, Region, Timestamp};
use zeroize::Zeroizing;

use super::{Admin, Reply, done, parse};
use crate::keys::domain_keys::earlier_materials;

/// Keys in one answer.
const MOST_EXPOSED: usize = 1_000;

impl Admin {
    /// New material comes under another domain key at once; the rest follows.
    pub(super) async fn add_domain_key(&self) -> Reply<pb::ChangeReply> {
        let state = self.confirmed().await?;
        let keyring = &self.access_keys.keyring;
        let present = state.domain_versions().last().copied();
        let version = present.ok_or_else(witness)? + 1;
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let next = DomainKey::generate(version, entropy);
        // Whoever opens the Region now goes on doing so.
        let wrapped = state.root_keys().into_iter().map(|recipient| {
            let root = keyring.root_key(recipient).ok_or_else(|| {
                AdminError::Refused(format!(
                    "the Region also uses root key {recipient}, which this node does not have: run \
                     `meridian root-key retire` first"
                ))
            })?;
            Ok(root.wrap_domain_key(&next, &mut OsEntropy))
        });
        let wrapped = wrapped.collect::<Reply<_>>()?;
        self.change(Command::AddDomainKey { wrapped }).await?;
        let waiting = earlier_materials(&self.group.applied().state);
        done(format!(
            "domain key {version} is in use; {waiting} key materials are being rewrapped with it: \
             `meridian region status` shows the progress"
        ))
    }

    /// The root key that stays is named by whoever has it outside of the nodes: none is given up
    /// for one that is on their disks only.
    pub(super) async fn retire_root_keys(
        &self,
        request: &pb::RetireRootKeysRequest,
    ) -> Reply<pb::ChangeReply> {
        let keep: RecipientId = parse(&request.keep)?;
        let mut state = self.confirmed().await?;
        if request.enroll
            && !state.root_keys().contains(&keep)
            && let Some(enrollment) = self.key_files.enrollment_of(&state, keep)
        {
            self.change(enrollment).await?;
            state = self.confirmed().await?;
        }
        let enrolled = state.root_keys();
        if enrolled.is_empty() {
            return Err(witness());
        }
        if !enrolled.contains(&keep) {
            return Err(AdminError::Unavailable(format!(
                "`{}` does not use root key {keep} yet: copy the file that contains it to the \
                 Region's nodes",
                self.config.region
            )));
        }
        if enrolled.len() == 1 {
            return done(format!("`{}` uses root key {keep}", self.config.region));
        }
        let members = self.group.status().members;
        let has_key = |node| state.root_key_of(node) == Some(keep);
        let without = members.iter().filter(|member| !has_key(member.node));
        let without: Vec<String> = without.map(|member| member.node.to_string()).collect();
        if !kms_admin::delivery::are_enough(&members, request.accepts_majority, has_key) {
            return Err(AdminError::Unavailable(format!(
                "root key {keep} is not yet reported as the newest key in the files of these \
                 nodes: {}",
                without.join(", ")
            )));
        }
        self.change(Command::RetireRootKeys { keep }).await?;
        done(format!(
            "`{}` now uses root key {keep} alone",
            self.config.region
        ))
    }

    /// This node alone: each has its file, and its memory.
    pub(super) async fn unlock(&self, request: pb::UnlockRootKeyRequest) -> Reply<pb::ChangeReply> {
        let opener = match request.passphrase {
            Some(passphrase) => Opener::Passphrase(Zeroizing::new(passphrase)),
            None => {
                let shares = request.shares.into_iter().map(Zeroizing::new);
                let shares = shares.map(|share| parse::<WrittenShare>(&share));
                Opener::Shares(shares.collect::<Reply<_>>()?)
            }
        };
        let unlocked = self.key_files.unlock(opener).await;
        unlocked.map_err(AdminError::Refused)?;
        done(format!(
            "the root key is unlocked on node {}",
            self.config.node
        ))
    }

    /// After a theft: what the thief may have opened, as far as it seals still.
    pub(super) async fn exposed_keys(
        &self,
        request: &pb::KeysToRotateRequest,
    ) -> Reply<pb::KeysToRotateReply> {
        let state = self.confirmed().await?;
        let after = match request.after.as_str() {
            "" => None,
            key => Some(parse(key)?),
        };
        let mut reply = pb::KeysToRotateReply::default();
        let Some(since) = state.domain_key_since() else {
            return Ok(reply);
        };
        for key in state.keys_after(after) {
            if reply.keys.len() >= MOST_EXPOSED {
                return Ok(reply);
            }
            reply.next = key.id.to_string();
            if let Some(what) = advice(key, since, &self.config.region) {
                let arn = KeyArn {
                    region: self.config.region.clone(),
                    account: key.account,
                    key: key.id,
                };
                reply.keys.push(pb::KeyToRotate {
                    arn: arn.to_string(),
                    what,
                });
            }
        }
        reply.next.clear();
        Ok(reply)
    }

    async fn confirmed(&self) -> Reply<State> {
        let view = self.group.read_view().await;
        let state = view.map_err(|error| AdminError::Unavailable(error.to_string()))?;
        self.access_keys.keyring.follow(&state.state);
        Ok(state.state)
    }
}

/// What has to become of a key whose present material is older than the domain key; nothing if it
/// is newer.
fn advice(key: &Key, since: Timestamp, region: &Region) -> Option<String> {
    if !has_old_material(key, since) {
        return None;
    }
    if key.lifecycle.is_scheduled() {
        return Some("wait for its deletion; if you cancel that, rotate or replace it".to_owned());
    }
    let primary = key.multi_region.as_ref().map(|shared| &shared.primary);
    let elsewhere = match primary.filter(|primary| *primary != region) {
        Some(primary) => format!(" in {primary}"),
        None => String::new(),
    };
    Some(match (key.spec, key.origin) {
        (KeySpec::SymmetricDefault, KeyOrigin::AwsKms) => {
            let enable = if key.state(region) == KeyState::Disabled {
                "enable and "
            } else {
                ""
            };
            format!("{enable}rotate it{elsewhere}: aws kms rotate-key-on-demand")
        }
        (KeySpec::SymmetricDefault, KeyOrigin::External) => {
            format!("import new material{elsewhere}, and rotate it")
        }
        _ => "replace it with a new key: its material cannot be rotated".to_owned(),
    })
}

fn witness() -> AdminError {
    AdminError::Refused(
        "a witness holds no key material, so it has no root key or domain key".to_owned(),
    )
}

/// The newest root key in this node's file.
pub(super) fn own_root_key(keyring: &RegionKeyRing) -> String {
    let keys = keyring.root_keys();
    keys.map(|keys| keys.newest().recipient().to_string())
        .unwrap_or_default()
}

/// The public halves of this node's signing keys.
pub(super) fn signing_keys(keyring: &RegionKeyRing) -> Vec<String> {
    let names = keyring.signing().names().into_iter();
    names.map(|key| hex::encode(key.0)).collect()
}

/// Which keys the Region lies under, and how far it has come in going over to newer ones.
pub(super) fn status(state: &State) -> Vec<pb::DomainKeyStatus> {
    let versions = state.domain_versions().into_iter();
    let status = versions.map(|version| pb::DomainKeyStatus {
        version,
        materials: state.materials_under(version),
    });
    status.collect()
}
