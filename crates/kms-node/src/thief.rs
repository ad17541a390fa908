//! What somebody can do who has a node's files, against a deployment that runs (invariants K1 to
//! K4): for the example `thief` of kms-sim and tests/e2e/test_thief.py.
//!
//! Compiled with the feature `simulation` only, which nothing that ships may ask for.

use kms_crypto::ReceiverKey;
use kms_ops::{Env, Session, iam};
use kms_raft::{Applied, NodeHistory, read_stopped};
use kms_region::{Message, Offer, Want};
use kms_state::{Command, ControlRecord, Origin, Proposal, State};
use kms_transport::{
    CallError, Dialer, ForwardAnswer, LinkError, NodeCalls, NodeClient, PeerLinks, TlsIdentity,
    TonicRegionLink,
};
use kms_types::{Entropy, NodeId, Principal, ProposalId, Region};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use zeroize::Zeroizing;

use crate::{
    clock::{Clock, SystemClock},
    config::NodeConfig,
    entropy::OsEntropy,
    keyring::RegionKeyRing,
    node::{NodeError, read_signing_keys},
    region_driver, root_keys,
    signing_keys::SigningKeys,
};

const TIMEOUT: Duration = Duration::from_secs(5);
const APART: Duration = Duration::from_millis(2);

/// The files of one stopped node, opened.
pub struct Stolen {
    config: NodeConfig,
    applied: Arc<Applied>,
    signing: Arc<SigningKeys>,
    keyring: RegionKeyRing,
    dialer: Dialer,
    link: TonicRegionLink,
}

/// What a client signs with.
pub struct Credentials {
    /// The access key id.
    pub id: String,
    /// Its secret.
    pub secret: String,
    /// The session token.
    pub token: String,
}

impl Stolen {
    /// Reads everything that the configuration names.
    pub fn open(config: NodeConfig) -> Result<Self, NodeError> {
        let applied = Arc::new(read_stopped(&config.data_dir, config.node)?);
        let signing = Arc::new(read_signing_keys(&config.signing_key)?);
        let roots = root_keys::keys_of(root_keys::open_file(&config)?.as_ref())?;
        let keyring = RegionKeyRing::new(roots, signing.clone());
        keyring.follow(&applied.state);
        let tls = TlsIdentity::load(&config.tls.ca, &config.tls.cert, &config.tls.key)?;
        let dialer = Dialer::direct(tls);
        Ok(Self {
            link: TonicRegionLink::new(config.peer_regions(), &dialer),
            config,
            applied,
            signing,
            keyring,
            dialer,
        })
    }

    /// What the node knew.
    pub fn state(&self) -> &State {
        &self.applied.state
    }

    /// Says something to another Region in the name of this one, which vouches for all of it. What
    /// is said counts as heard, not as believed.
    pub async fn say(&self, to: &Region, message: &Message) -> Result<(), LinkError> {
        let signing = self.signing.of(self.state());
        // Messages are numbered from the time on: one of the same moment would count as a repeat.
        tokio::time::sleep(APART).await;
        let now = SystemClock.now();
        let unknown = || LinkError::UnknownRegion(to.clone());
        let bytes =
            region_driver::forge(&self.applied, self.config.node, &signing, now, to, message)
                .ok_or_else(unknown)?;
        self.link.send(to, bytes).await
    }

    /// Asks for every material of a key, as a member of it does.
    pub fn ask_for_materials(&self, record: &ControlRecord) -> Message {
        let wants = record.transferable_materials().map(|info| Want {
            key: record.key,
            material: info.id,
            commitment: info.commitment,
            version: record.version.clone(),
        });
        Message::Offer(Offer {
            receiver: ReceiverKey::generate(&mut OsEntropy).public().clone(),
            expires_at: SystemClock.now().plus_days(1),
            wants: wants.collect(),
        })
    }

    /// A session of anybody for as many days as one likes, signed as this Region signs.
    pub fn session(&self, principal: Principal, days: u64) -> Result<Credentials, iam::IamError> {
        let state = self.state();
        let now = SystemClock.now();
        let vouchers = state.region().cloned().into_iter();
        let key = self.signing.of(state).verifying();
        let session = Session {
            principal: principal.clone(),
            issuer: principal,
            issued_at: now,
            expires_at: now.plus_days(days),
            policy: None,
            policy_arns: Vec::new(),
            tags: BTreeMap::new(),
            transitive_tags: Vec::new(),
            source_identity: None,
            vouchers: vouchers.map(|region| (region, key)).collect(),
        };
        let id = "ASIASTOLENSTOLENSTOL".to_owned();
        let secret = Zeroizing::new("stolen".to_owned());
        let mut env = Env {
            entropy: &mut OsEntropy,
            keyring: &self.keyring,
            settings: &self.config.settings(),
        };
        let token = iam::seal_session_token(state, &mut env, &id, &secret, &session)?;
        Ok(Credentials {
            id,
            secret: secret.to_string(),
            token,
        })
    }

    /// Hands a change to a node of the own Region, as its members do.
    pub async fn forward(
        &self,
        to: NodeId,
        command: Command,
    ) -> Option<Result<ForwardAnswer, CallError>> {
        let peer = self.config.initial_members().remove(&to)?;
        let incarnation = self.config.incarnation;
        let history = self.state().own_history();
        let history = move || history.map_or(NodeHistory::Unidentified, NodeHistory::Known);
        let links = PeerLinks::new(
            self.config.region.clone(),
            incarnation,
            history,
            self.dialer.clone(),
        );
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let proposal = Proposal {
            id: ProposalId::from_random(entropy.array()),
            origin: Origin::Service {
                node: self.config.node,
            },
            expect: None,
            command,
        };
        let client = NodeClient::new(links);
        Some(client.forward(to, &peer, &proposal, TIMEOUT).await)
    }
}
