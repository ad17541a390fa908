//! The keys, certificates and configuration in the directory of a recovered node.

use kms_admin::{
    access::{BACKUP_RECIPIENT, Contact},
    deployment::voter_entries,
    first_keys::write_region_keys,
    node_file::{ApiTls, Listen, Member, NodeFile, Role, RootKey, Tls},
};
use kms_crypto::VerifyingKey;
use kms_node::{NodeConfig, config::RootTokenConfig};
use kms_os::{
    error::{cannot_create, io_error},
    file::{private_dir, replace_private, write_private},
    system::{OsEntropy, now},
};
use kms_procedures::{
    files::{self, copy},
    kit::{Kit, public},
};
use kms_state::{Directory, RegionClock, RegionRole, SignedOrder, Voter, decode, encode};
use kms_types::{Entropy, Incarnation, RegionMode};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use toml::{Table, Value};

use crate::{
    directories::{self, CONFIG, listen_address, permitted_names},
    error::RecoveryError,
    journal::{VOTER, identity_dir},
    plan::RegionPlan,
    profile::split_address,
    recovered::Recovered,
    restrictions::Restrictions,
    toml_file,
};

const CLIENT_CA: &str = "client-ca.pem";

/// The signing key and the incarnation of a recovered Region.
pub(crate) struct NewIdentity {
    pub(crate) dir: PathBuf,
    pub(crate) voter: Voter,
}

/// Everything that the directories of all nodes have in common.
pub(crate) struct NodeWriter<'a> {
    pub(crate) kit: &'a Kit,
    /// Any source, for the deployment's id and mode.
    pub(crate) model: &'a Recovered,
    pub(crate) directory: &'a Directory,
    pub(crate) contacts: &'a [Contact],
    pub(crate) registration: Option<SignedOrder>,
    /// The content of `ca.pem`.
    pub(crate) trusted: String,
    /// The tokens that unlock the root keys.
    pub(crate) tokens: &'a [RootTokenConfig],
}

impl NewIdentity {
    /// An interrupted run may already have announced an identity, so that one is used again.
    pub(crate) fn ensure(work: &Path, lost: &RegionPlan) -> Result<Self, RecoveryError> {
        let dir = identity_dir(work, &lost.region, &lost.nodes);
        let unusable = || cannot_create(format!("the identity of {}", lost.region));
        if !dir.exists() {
            files::create::<RecoveryError>(&dir, |dir| {
                let entropy: &mut dyn Entropy = &mut OsEntropy;
                let public = write_region_keys(&dir.join("signing.key"), None, entropy)?;
                let voter = Voter {
                    incarnation: Incarnation::from_random(entropy.array()),
                    verifying_key: VerifyingKey(
                        hex::FromHex::from_hex(public).map_err(unusable())?,
                    ),
                    role: match lost.is_witness {
                        true => RegionRole::Witness,
                        false => RegionRole::Data,
                    },
                };
                Ok(write_private(&dir.join(VOTER), &encode(&voter))?)
            })?;
        }
        let bytes = std::fs::read(dir.join(VOTER)).map_err(io_error("read", &dir))?;
        Ok(Self {
            voter: decode(&bytes).map_err(cannot_create("a Region's identity"))?,
            dir,
        })
    }
}

impl NodeWriter<'_> {
    pub(crate) fn write_trust(&self, dir: &Path) -> Result<(), RecoveryError> {
        replace_private(&dir.join("ca.pem"), self.trusted.as_bytes())?;
        Ok(self
            .registration
            .iter()
            .try_for_each(|it| public::write(dir, it))?)
    }

    /// Writes everything but the node's data, and returns its configuration.
    pub(crate) fn write(
        &self,
        dir: &Path,
        lost: &RegionPlan,
        identity: &NewIdentity,
        node: &Member,
    ) -> Result<NodeConfig, RecoveryError> {
        let Kit {
            authority,
            api_authority,
            ..
        } = self.kit;
        let host = split_address(&node.api).0;
        let api = match lost.is_witness {
            // No client calls it, so its host need not be one that clients accept.
            true => api_authority
                .widened(&[host.into()], now())?
                .issue(&[host.into()], now())?,
            false => api_authority.issue(
                &permitted_names(api_authority, host, &lost.profile.api_names),
                now(),
            )?,
        };
        directories::write_certificates(dir, authority, &lost.region, node.id, Some(&api))?;
        authority
            .issue_issuer(&lost.region, now())?
            .write(dir, "issuer")?;
        self.write_trust(dir)?;
        copy(&identity.dir.join("signing.key"), &dir.join("signing.key"))?;
        let failed = || cannot_create("a node's configuration");
        let mut table = Table::try_from(self.config(lost, identity, node)?).map_err(failed())?;
        if !lost.is_witness {
            let Restrictions {
                client_ca,
                client_names,
                is_sealed: _,
                has_narrow_listen: _,
            } = &lost.restrictions;
            if let Some((pem, Value::Table(tls))) = client_ca.as_ref().zip(table.get_mut("api_tls"))
            {
                write_private(&dir.join(CLIENT_CA), pem.as_bytes())?;
                tls.insert("client_ca".into(), CLIENT_CA.into());
                tls.insert("client_names".into(), client_names.clone().into());
            }
            if let Some(Value::Table(root_key)) = table
                .get_mut("root_key")
                .filter(|_| !self.tokens.is_empty())
            {
                root_key.insert(
                    "token".into(),
                    Value::try_from(self.tokens).map_err(failed())?,
                );
            }
            self.kit.write_recipient(dir)?;
            let mut profile = lost.profile.clone();
            if profile.backup("to").is_some() {
                profile.set("backup", "recipients", vec![BACKUP_RECIPIENT]);
            }
            table.extend(profile.settings());
        }
        // Data of a local cluster stays confined to loopback.
        let is_virtual = self.model.state().clock() != RegionClock::Real;
        if is_virtual || self.model.about().provenance().mode == Some(RegionMode::Test) {
            table.insert(
                "local".into(),
                BTreeMap::from([("virtual_clock", is_virtual)]).into(),
            );
        }
        private_dir(&dir.join("data"))?;
        write_private(
            &dir.join(CONFIG),
            toml::to_string(&table).map_err(failed())?.as_bytes(),
        )?;
        let mut config =
            toml_file::read_node(&dir.join(CONFIG)).map_err(RecoveryError::Description)?;
        config
            .check()
            .map_err(cannot_create("a node's configuration"))?;
        config.data_dir = dir.join("data");
        Ok(config)
    }

    fn config(
        &self,
        lost: &RegionPlan,
        identity: &NewIdentity,
        node: &Member,
    ) -> Result<NodeFile, RecoveryError> {
        let listen = |address| {
            let (host, port) = split_address(address);
            listen_address(host, port.unwrap_or_default())
        };
        let host = split_address(&node.api).0;
        // Nodes that share a host cannot share a port.
        let addresses = self.contacts.iter().flat_map(|contact| &contact.nodes);
        let has_own_host = addresses.filter(|it| split_address(it).0 == host).count() <= 1;
        let health_port = lost.profile.health_port.filter(|_| has_own_host);
        Ok(NodeFile {
            deployment: self.model.about().deployment.to_string(),
            region: lost.region.to_string(),
            node: node.id,
            role: if lost.is_witness {
                Role::Witness
            } else {
                Role::Data
            },
            incarnation: identity.voter.incarnation.to_string(),
            backup_recipients: vec![self.kit.recipient()?.id().to_string()],
            data_dir: "data".into(),
            bootstrap: false,
            serving_leases: false,
            usage_interval_s: None,
            signing_key: "signing.key".into(),
            invitation: None,
            trusted_proxies: Vec::new(),
            listen: Listen {
                api: listen(&node.api),
                health: health_port.map(|port| listen_address(host, port)),
                cluster: listen(&node.cluster),
            },
            tls: Tls {
                ca: "ca.pem".into(),
                cert: "node.pem".into(),
                key: "node.key".into(),
                issuer: Some("issuer.pem".into()),
            },
            api_tls: ApiTls {
                cert: "api.pem".into(),
                key: "api.key".into(),
                plain_http: false,
            },
            root_key: (!lost.is_witness).then(|| RootKey {
                file: "root.key".into(),
            }),
            member: lost.nodes.clone(),
            voter: voter_entries(self.directory, self.contacts),
            credential: Vec::new(),
            oidc_issuer: Vec::new(),
            local: None,
        })
    }
}
