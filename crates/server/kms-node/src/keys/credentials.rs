//! Who an access key id stands for: a root or service of the configuration, or what the replicated
//! state says.

use kms_crypto::sigv4::SigningSecret;
use kms_engine::{entropy::OsEntropy, keyring::RegionKeyRing};
use kms_http::{Credential, Credentials, Validity};
use kms_ops::{
    CredentialRef, Env, Settings,
    iam::{self, ConfiguredSecret, OpenedToken, SecretStanding},
};
use kms_state::{Position, State};
use kms_types::{AccountId, NodeId, Principal, RoleSession, ServicePrincipal};
use parking_lot::RwLock;
use sha2::{Digest, Sha256};
use std::{collections::HashMap, sync::Arc};
use zeroize::Zeroizing;

use crate::{
    config::{CredentialEntry, NodeConfig, ServiceEntry},
    keys::opened::{Name, Opened},
};

/// The credentials of the configuration, fixed at start: one root per account, and the services.
pub(crate) struct ConfiguredCredentials {
    node: NodeId,
    named: HashMap<String, Configured>,
    /// In a local cluster.
    well_known_secret: Option<SigningSecret>,
}

struct Configured {
    principal: Principal,
    acts_for_callers: bool,
    /// Absent where only the identity home has it, and this Region what the home derives from it.
    secret: Option<SigningSecret>,
    /// The records had the same secret at this position. Saves each request the comparison.
    current_at: RwLock<Option<Position>>,
}

impl ConfiguredCredentials {
    /// From the configuration's entries.
    pub(crate) fn new(config: &NodeConfig) -> Self {
        let whole = |secret: &Option<Zeroizing<String>>| secret.clone().map(SigningSecret::whole);
        let root = |entry: &CredentialEntry| {
            let account = entry.account;
            let configured = Configured {
                principal: Principal::Root { account },
                acts_for_callers: false,
                secret: whole(&entry.secret_access_key),
                current_at: RwLock::default(),
            };
            (entry.access_key_id.clone(), configured)
        };
        let service = |entry: &ServiceEntry| {
            let principal = Principal::Service(ServicePrincipal {
                name: entry.name.clone(),
                account: entry.account,
                on_behalf_of: None,
            });
            let configured = Configured {
                principal,
                acts_for_callers: entry.acts_for_callers,
                secret: whole(&entry.secret_access_key),
                current_at: RwLock::default(),
            };
            (entry.access_key_id.clone(), configured)
        };
        let roots = config.credentials.iter().map(root);
        let services = config.services.iter().map(service);
        let well_known_secret = config.local.as_ref();
        Self {
            node: config.node,
            named: roots.chain(services).collect(),
            well_known_secret: well_known_secret.and_then(|local| whole(&local.well_known_secret)),
        }
    }

    /// Equal on nodes that know the same callers. It covers no secret.
    pub(crate) fn digest(&self) -> Vec<u8> {
        let entries = self.named.iter();
        let entries = entries.map(|(id, it)| (id, (&it.principal, it.acts_for_callers)));
        let sorted = std::collections::BTreeMap::from_iter(entries);
        kms_crypto::sha256(&[&kms_state::encode(&sorted)]).into()
    }

    /// Who an access key id stands for by itself, in a local cluster.
    fn well_known(&self, id: &str) -> Option<Credential> {
        let secret = self.well_known_secret.clone()?;
        let impersonates = id == "meridian-data-check";
        let (principal, acts_for_callers) = match id.parse() {
            Ok(AccountId::SYSTEM) => return None,
            Ok(account) => (Principal::Root { account }, false),
            Err(_) if impersonates || id.ends_with(".amazonaws.com") => {
                let service = ServicePrincipal {
                    name: id.to_owned(),
                    account: AccountId::LOCAL,
                    on_behalf_of: None,
                };
                (Principal::Service(service), true)
            }
            Err(_) => return None,
        };
        Some(Credential {
            access_key_id: id.to_owned(),
            secret,
            reference: CredentialRef::Configured(principal.clone()),
            principal,
            validity: Validity::Current,
            acts_for_callers,
            impersonates,
        })
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &String> {
        self.named.keys()
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.named.contains_key(id)
    }

    /// The secrets that this node was given, for the Regions that were not.
    pub(crate) fn secrets(&self) -> Vec<ConfiguredSecret<'_>> {
        let mut secrets = Vec::new();
        for (id, configured) in &self.named {
            if let Some(SigningSecret::Whole(secret)) = &configured.secret {
                secrets.push(ConfiguredSecret { id, secret });
            }
        }
        secrets
    }
}

/// What this node has opened lately to check signatures with.
#[derive(Default)]
pub(crate) struct OpenedCredentials {
    tokens: Opened<OpenedToken>,
    access_keys: Opened<SigningSecret>,
}

/// Every credential as one version of the state has it.
pub(crate) struct StateCredentials {
    pub(crate) configured: Arc<ConfiguredCredentials>,
    pub(crate) keyring: Arc<RegionKeyRing>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) opened: Arc<OpenedCredentials>,
    pub(crate) view: State,
}

impl StateCredentials {
    fn of_configuration(&self, id: &str, configured: &Configured) -> Option<Credential> {
        let secret = configured
            .secret
            .clone()
            .filter(|_| self.settings.is_local || self.accepts_file(id, configured));
        Some(Credential {
            access_key_id: id.to_owned(),
            secret: secret.or_else(|| self.signer(id))?,
            principal: configured.principal.clone(),
            reference: CredentialRef::Configured(configured.principal.clone()),
            validity: Validity::Current,
            acts_for_callers: configured.acts_for_callers,
            impersonates: false,
        })
    }

    fn accepts_file(&self, id: &str, configured: &Configured) -> bool {
        let Some(SigningSecret::Whole(secret)) = &configured.secret else {
            return false;
        };
        let position = self.view.identity().position();
        let current_at = &configured.current_at;
        if current_at.read().as_ref() == Some(position) {
            return true;
        }
        let stored = self.signer(id);
        let standing = ConfiguredSecret { id, secret }.standing(
            &self.view,
            self.configured.node,
            stored.as_ref(),
        );
        if standing == SecretStanding::Current {
            *current_at.write() = Some(position.clone());
        }
        standing.is_accepted()
    }

    /// In a twin, whose users have no access keys and whose roles trust what is not here, each
    /// calls with its `aws:userid`: `AIDA...`, `AROA...` or `AROA...:SESSION`.
    fn of_twin(&self, id: &str) -> Option<Credential> {
        self.settings.twin.as_ref()?;
        let (unique_id, session) = id.split_once(':').unwrap_or((id, "session"));
        let principal = match self.view.identity().role_by_id(unique_id) {
            Some(role) => Principal::AssumedRole(RoleSession {
                account: role.account,
                path: role.path.clone(),
                role: role.name.clone(),
                role_id: role.id.clone(),
                session: session.to_owned(),
            }),
            None => self.view.identity().user_by_id(id)?.principal(),
        };
        Some(Credential {
            access_key_id: id.to_owned(),
            secret: self.configured.well_known_secret.clone()?,
            reference: CredentialRef::Configured(principal.clone()),
            principal,
            validity: Validity::Current,
            acts_for_callers: false,
            impersonates: false,
        })
    }

    fn long_term(&self, id: &str) -> Option<Credential> {
        let reference = CredentialRef::AccessKey(id.to_owned());
        let principal = self.view.caller(&reference).ok()?;
        Some(Credential {
            access_key_id: id.to_owned(),
            secret: self.signer(id)?,
            principal,
            reference,
            validity: Validity::Current,
            acts_for_callers: false,
            impersonates: false,
        })
    }

    /// What the identity home has sealed to this Region; looked up, but for the first call after it
    /// was sealed.
    fn signer(&self, id: &str) -> Option<SigningSecret> {
        let open = || iam::access_key_signer(&self.view, &self.env(&mut OsEntropy), id);
        let sealed = self.view.identity().access_key_secret(id);
        let own = sealed.and_then(|sealed| sealed.regions.get(self.view.region()?));
        // The encapsulated key is drawn for each sealing, so that it names what was sealed.
        let name = own.and_then(|own| Name::try_from(own.sealed.encapsulated.as_slice()).ok());
        match name {
            Some(name) => {
                let opened = self.opened.access_keys.get_or_open(name, open)?;
                Some(SigningSecret::clone(&opened))
            }
            None => open(),
        }
    }

    /// A session that is over is still told apart from one that never was, once its signature is
    /// checked.
    fn temporary(&self, id: &str, token: &str) -> Option<Credential> {
        let open = || iam::open_session_token(&self.view, &self.env(&mut OsEntropy), token);
        let name: Name = Sha256::digest(token).into();
        let opened = self.opened.tokens.get_or_open(name, open)?;
        let principal = opened.session.principal.clone();
        let reference = CredentialRef::Session(opened.session.clone());
        let (principal, validity) = match self.view.caller(&reference) {
            Ok(current) => (current, Validity::Current),
            Err(kms_state::CallerError::Expired) => (principal, Validity::Over),
            Err(kms_state::CallerError::Unknown) => return None,
        };
        // A token vouches for the access key that is in it, and for no other.
        (opened.access_key_id == id).then(|| Credential {
            access_key_id: opened.access_key_id.clone(),
            secret: opened.secret.clone(),
            principal,
            reference,
            validity,
            acts_for_callers: false,
            impersonates: false,
        })
    }

    fn env<'a>(&'a self, entropy: &'a mut OsEntropy) -> Env<'a> {
        Env {
            entropy,
            keyring: &*self.keyring,
            settings: &self.settings,
        }
    }
}

impl Credentials for StateCredentials {
    fn credential(&self, access_key_id: &str, session_token: Option<&str>) -> Option<Credential> {
        match (self.configured.named.get(access_key_id), session_token) {
            (Some(configured), None) => self.of_configuration(access_key_id, configured),
            // A configured credential has no session: the token is of another access key.
            (Some(_), Some(_)) => None,
            (None, None) => {
                let well_known = self.configured.well_known(access_key_id);
                well_known
                    .or_else(|| self.long_term(access_key_id))
                    .or_else(|| self.of_twin(access_key_id))
            }
            (None, Some(token)) => self.temporary(access_key_id, token),
        }
    }
}
