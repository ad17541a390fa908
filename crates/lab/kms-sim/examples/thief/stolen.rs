//! What somebody who has a node's files can do against a running deployment (invariants K1 to K4).

use kms_crypto::ReceiverKey;
use kms_ops::{Env, Session, Settings, iam};
use kms_pki::TlsIdentity;
use kms_raft::{Applied, NodeHistory, read_stopped};
use kms_region::{Message, Offer, Want};
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_state::{Command, ControlRecord, Origin, Proposal, State};
use kms_transport::{
    CallError, Dialer, ForwardAnswer, LinkError, NodeCalls, NodeClient, PeerLinks, TonicRegionLink,
};
use kms_types::{Entropy, NodeId, Principal, ProposalId, Region};
use std::{collections::BTreeMap, error::Error, sync::Arc, time::Duration};
use zeroize::Zeroizing;

use kms_engine::{
    clock::{Clock, SystemClock},
    entropy::OsEntropy,
    keyring::RegionKeyRing,
    region_driver,
    signing_keys::SigningKeys,
};

use crate::config::NodeConfig;

const TIMEOUT: Duration = Duration::from_secs(5);
const APART: Duration = Duration::from_millis(2);

/// The files of one stopped node, opened.
pub(crate) struct Stolen {
    config: NodeConfig,
    applied: Arc<Applied>,
    signing: Arc<SigningKeys>,
    keyring: RegionKeyRing,
    dialer: Dialer,
    link: TonicRegionLink,
}

/// What a client signs with.
pub(crate) struct Credentials {
    /// The access key id.
    pub(crate) id: String,
    /// Its secret.
    pub(crate) secret: String,
    /// The session token.
    pub(crate) token: String,
}

impl Stolen {
    /// Reads everything that the configuration names.
    pub(crate) fn open(config: NodeConfig) -> Result<Self, Box<dyn Error>> {
        let applied = Arc::new(read_stopped(&config.data_dir, config.node)?);
        let signing = Arc::new(config.signing_keys()?);
        let root_key = config.root_key.as_ref();
        let roots = root_key.map(|key| FileProvider::new(&key.file).root_keys());
        let keyring = RegionKeyRing::new(roots.transpose()?, signing.clone());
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
    pub(crate) fn state(&self) -> &State {
        &self.applied.state
    }

    /// Says something to another Region in the name of this one, which vouches for all of it. What
    /// is said counts as heard, not as believed.
    pub(crate) async fn say(&self, to: &Region, message: &Message) -> Result<(), LinkError> {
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
    pub(crate) fn ask_for_materials(&self, record: &ControlRecord) -> Message {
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
    pub(crate) fn session(
        &self,
        principal: Principal,
        days: u64,
    ) -> Result<Credentials, iam::IamError> {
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
            stamp: None,
            vouchers: vouchers.map(|region| (region, key)).collect(),
        };
        let id = "ASIASTOLENSTOLENSTOL".to_owned();
        let secret = Zeroizing::new("stolen".to_owned());
        let mut env = Env {
            entropy: &mut OsEntropy,
            keyring: &self.keyring,
            settings: &Settings::default(),
        };
        let token = iam::seal_session_token(state, &mut env, &id, &secret, &session)?;
        Ok(Credentials {
            id,
            secret: secret.to_string(),
            token,
        })
    }

    /// Hands a change to a node of the own Region, as its members do.
    pub(crate) async fn forward(
        &self,
        to: NodeId,
        command: Command,
    ) -> Option<Result<ForwardAnswer, CallError>> {
        let peer = self.config.member(to)?;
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
