//! What a configuration is refused for, before anything is opened.

use kms_types::{AccountId, AliasName, NodeId, Region, limits::MAX_POLICY_BYTES};
use std::{collections::BTreeSet, net::SocketAddr};

use super::{
    NodeConfig, OidcIssuerEntry, Role, VoterEntry,
    key_stores::{distinct, unshared},
};

/// A configuration that contradicts itself.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The node is not in the member list.
    #[error("node {0} is not among the [[member]] entries")]
    NotAMember(NodeId),
    /// Two members have one id.
    #[error("two [[member]] entries have id {0}")]
    DuplicateMember(NodeId),
    /// The Region is not in the voter list, or with another role or incarnation.
    #[error("Region `{0}` needs a [[voter]] entry with the same role and incarnation as this node")]
    NotAVoter(Region),
    /// Two voters have one name.
    #[error("two [[voter]] entries are named `{0}`")]
    DuplicateVoter(Region),
    /// A voter's key does not parse.
    #[error("verifying_key of voter `{0}` is not 64 hex digits of an Ed25519 public key")]
    VerifyingKey(Region),
    /// A data Region without a root key.
    #[error("a node of role `data` needs [root_key] file = \"...\"")]
    RootKeyMissing,
    /// A witness with a root key.
    #[error("a witness holds no material: remove [root_key]")]
    RootKeyOnWitness,
    /// A data Region without any credential.
    #[error("a node of role `data` needs at least one [[credential]]")]
    CredentialMissing,
    /// Two credentials have one access key id.
    #[error("two [[credential]] or [[service]] entries have access_key_id `{0}`")]
    DuplicateCredential(String),
    /// A policy quota above what the service reads.
    #[error("quota policy_bytes is {0}, but the maximum is {MAX_POLICY_BYTES}")]
    PolicyQuota(usize),
    /// A rate of no class.
    #[error(
        "[request_rates] per_second: `{0}` is not a request class with its own rate, or its rate \
         is not a non-negative number. Encrypt, Decrypt and the like count in the class of their \
         key. The classes are {names}",
        names = crate::rates::Class::names()
    )]
    RequestRate(String),
    /// A service name that cannot be part of an alias.
    #[error("aws_managed_services: `{0}` is not a valid service name")]
    ManagedService(String),
    /// Uses of keys would never, or hardly ever, be brought into the state.
    #[error("usage_interval_s is {0}, it must be between 1 and 60")]
    UsageInterval(u64),
    /// A share that is none.
    #[error("[traces] share is {0}, it must be between 0 and 1")]
    TracesShare(String),
    /// Files that are never full, or too large to be copied.
    #[error("audit_file_mib is {0}, it must be between 1 and 64")]
    AuditFile(u64),
    /// Backups that nobody could open.
    #[error(
        "[backup] needs recipients: create a key with `meridian backup key backup.key` and list \
         `backup.key.pub`"
    )]
    BackupRecipient,
    /// Whole backups would never, or always, be made.
    #[error("[backup] every_s is {0}, it must be between 1 and 604800, a week")]
    BackupInterval(u64),
    /// The settings of a development cluster on a node that others can reach.
    #[error("[local] requires loopback addresses, and `{0}` is not one")]
    LocalNotLoopback(String),
    /// An identity provider without keys, or with two places for them.
    #[error(
        "[[oidc_issuer]] `{0}` needs an https:// address and either `keys` (a file) or `keys_url`"
    )]
    OidcIssuer(String),
    /// The deployment's own account.
    #[error("account {0} is reserved for the deployment and cannot have credentials")]
    ReservedAccount(AccountId),
    /// Clients without a certificate would get in by plain HTTP.
    #[error(
        "client_ca requires client certificates, but plain_http admits clients without one: remove \
         one of the two settings"
    )]
    PlainBesideCertificates,
    /// The API would be readable on the network.
    #[error(
        "without [api_tls], the API at {0} would send plaintexts and data keys unencrypted. Add \
         that table, with a certificate from `meridian cert api`. If the network itself is \
         encrypted, add `allow_plaintext_api = true` at the top of the configuration"
    )]
    PlaintextApi(SocketAddr),
    /// Names that nobody is asked for.
    #[error("client_names needs client_ca, the certificate authority of these clients")]
    NamesWithoutAuthority,
    /// A token or a proxy that cannot be as it is described.
    #[error("{0}")]
    KeyStores(String),
    /// Election times that are out of range.
    #[error(transparent)]
    Election(#[from] kms_raft::TimingError),
    /// The identity home is no data Region.
    #[error("identity_home `{0}` is not a [[voter]] of role `data`")]
    IdentityHome(Region),
}

impl NodeConfig {
    /// Refuses what contradicts itself, before anything is opened.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.check_members()?;
        self.check_voters()?;
        self.check_role()?;
        self.check_credentials()?;
        self.check_identity_home()?;
        self.check_local()?;
        self.election.check()?;
        self.check_key_stores().map_err(ConfigError::KeyStores)?;
        let of_proxy = self.xks_proxy.iter().map(|proxy| &proxy.tls);
        of_proxy.chain(&self.api_tls).try_for_each(check_clients)?;
        self.check_settings()
    }

    /// Only a node that starts is refused, so that `recover` can still read its configuration.
    pub(crate) fn check_api_is_encrypted(&self) -> Result<(), ConfigError> {
        match self.api_tls.is_none() && self.must_encrypt_api() {
            true => Err(ConfigError::PlaintextApi(self.listen.api)),
            false => Ok(()),
        }
    }

    pub(crate) fn must_encrypt_api(&self) -> bool {
        let is_private = self.listen.api.ip().to_canonical().is_loopback();
        self.role == Role::Data && !is_private && !self.allow_plaintext_api
    }

    fn check_key_stores(&self) -> Result<(), String> {
        let tokens = self.root_key.iter().flat_map(|root_key| &root_key.tokens);
        distinct(
            "[[root_key.token]]",
            tokens.clone().map(|token| &token.label),
        )?;
        let clusters = self.hsm_clusters.iter().map(|one| one.address());
        unshared(tokens.map(|one| one.address()).chain(clusters).collect())?;
        distinct(
            "[[hsm_cluster]]",
            self.hsm_clusters.iter().map(|one| &one.id),
        )?;
        distinct(
            "[[xks_endpoint]]",
            self.xks_endpoints.iter().map(|one| &one.uri),
        )?;
        self.hsm_clusters.iter().try_for_each(|one| one.check())?;
        self.xks_endpoints.iter().try_for_each(|one| one.check())?;
        match (&self.xks_proxy, self.role) {
            (Some(_), Role::Witness) => Err("a witness holds no keys: remove [xks_proxy]".into()),
            (Some(proxy), Role::Data) => proxy.check(),
            (None, _) => Ok(()),
        }
    }

    fn check_settings(&self) -> Result<(), ConfigError> {
        if self.quotas.policy_bytes > MAX_POLICY_BYTES {
            return Err(ConfigError::PolicyQuota(self.quotas.policy_bytes));
        }
        if let Some(name) = self.request_rates.wrong_entry() {
            return Err(ConfigError::RequestRate(name.to_owned()));
        }
        let is_name = |name: &&String| {
            !name.contains(['/', '.', ':'])
                && format!("alias/aws/{name}").parse::<AliasName>().is_ok()
        };
        if let Some(wrong) = self.aws_managed_services.iter().find(|name| !is_name(name)) {
            return Err(ConfigError::ManagedService(wrong.clone()));
        }
        let is_complete = |entry: &&OidcIssuerEntry| {
            entry.issuer.starts_with("https://") && entry.keys.is_some() != entry.keys_url.is_some()
        };
        if let Some(wrong) = self.oidc_issuers.iter().find(|entry| !is_complete(entry)) {
            return Err(ConfigError::OidcIssuer(wrong.issuer.clone()));
        }
        if let Some(backup) = &self.backup {
            if backup.recipients.is_empty() {
                return Err(ConfigError::BackupRecipient);
            }
            if !(1..=604_800).contains(&backup.every_s) {
                return Err(ConfigError::BackupInterval(backup.every_s));
            }
        }
        if let Some(traces) = &self.traces
            && !(0.0..=1.0).contains(&traces.share)
        {
            return Err(ConfigError::TracesShare(traces.share.to_string()));
        }
        if !(1..=64).contains(&self.audit_file_mib) {
            return Err(ConfigError::AuditFile(self.audit_file_mib));
        }
        match (1..=60).contains(&self.usage_interval_s) {
            true => Ok(()),
            false => Err(ConfigError::UsageInterval(self.usage_interval_s)),
        }
    }

    /// A cluster whose clock can be moved is reachable from this machine only, in every Region.
    fn check_local(&self) -> Result<(), ConfigError> {
        let Some(local) = &self.local else {
            return Ok(());
        };
        let own = [
            Some(self.listen.api),
            Some(self.listen.cluster),
            self.listen.health,
            local.exit,
            self.xks_proxy.as_ref().map(|proxy| proxy.listen),
        ];
        let own: Vec<String> = own
            .into_iter()
            .flatten()
            .map(|address| address.to_string())
            .collect();
        let members = self.members.iter().flat_map(|m| [&m.cluster, &m.api]);
        let regions = self.voters.iter().flat_map(|v| &v.nodes);
        match own
            .iter()
            .chain(members)
            .chain(regions)
            .find(|address| !is_loopback(address))
        {
            Some(address) => Err(ConfigError::LocalNotLoopback(address.clone())),
            None => Ok(()),
        }
    }

    fn check_members(&self) -> Result<(), ConfigError> {
        let mut seen = BTreeSet::new();
        if let Some(twice) = self.members.iter().find(|m| !seen.insert(m.id)) {
            return Err(ConfigError::DuplicateMember(twice.id));
        }
        if !seen.contains(&self.node) {
            Err(ConfigError::NotAMember(self.node))
        } else {
            Ok(())
        }
    }

    fn check_voters(&self) -> Result<(), ConfigError> {
        let mut seen = BTreeSet::new();
        if let Some(twice) = self.voters.iter().find(|v| !seen.insert(&v.name)) {
            return Err(ConfigError::DuplicateVoter(twice.name.clone()));
        }
        let own = |v: &&VoterEntry| {
            v.name == self.region && v.role == self.role && v.incarnation == self.incarnation
        };
        // A Region that joins is in the directory of its invitation, not among the first voters.
        if self.invitation.is_none() {
            self.voters
                .iter()
                .find(own)
                .ok_or_else(|| ConfigError::NotAVoter(self.region.clone()))?;
        }
        // Reads every verifying key.
        self.directory().map(|_| ())
    }

    fn check_role(&self) -> Result<(), ConfigError> {
        match (self.role, &self.root_key) {
            (Role::Data, None) => return Err(ConfigError::RootKeyMissing),
            (Role::Witness, Some(_)) => return Err(ConfigError::RootKeyOnWitness),
            _ => {}
        }
        if self.role == Role::Data && self.credentials.is_empty() {
            return Err(ConfigError::CredentialMissing);
        }
        Ok(())
    }

    fn check_credentials(&self) -> Result<(), ConfigError> {
        let mut seen = BTreeSet::new();
        let roots = self
            .credentials
            .iter()
            .map(|c| (&c.access_key_id, c.account));
        for (id, account) in
            roots.chain(self.services.iter().map(|s| (&s.access_key_id, s.account)))
        {
            if !seen.insert(id) {
                return Err(ConfigError::DuplicateCredential(id.clone()));
            }
            // It has the identity key: nobody who calls may be of it (docs/adr/0013).
            if account == AccountId::SYSTEM {
                return Err(ConfigError::ReservedAccount(account));
            }
        }
        Ok(())
    }

    fn check_identity_home(&self) -> Result<(), ConfigError> {
        let home = self.identity_home();
        let is_data = |v: &VoterEntry| v.role == Role::Data && Some(&v.name) == home;
        match (home, self.voters.iter().any(is_data)) {
            // The deployment has one already.
            _ if self.invitation.is_some() => Ok(()),
            (Some(home), false) => Err(ConfigError::IdentityHome(home.clone())),
            _ => Ok(()),
        }
    }
}

fn check_clients(tls: &kms_pki::api_tls::TlsFiles) -> Result<(), ConfigError> {
    match &tls.client_ca {
        Some(_) if tls.plain_http => Err(ConfigError::PlainBesideCertificates),
        None if !tls.client_names.is_empty() => Err(ConfigError::NamesWithoutAuthority),
        _ => Ok(()),
    }
}

/// Only numbers count: what a name stands for is decided elsewhere, and may change.
pub(super) fn is_loopback(address: &str) -> bool {
    address
        .parse::<SocketAddr>()
        .is_ok_and(|address| address.ip().is_loopback())
}
