//! An open recovery kit, and what its keys can do.

pub mod coverage;
pub mod create;
pub mod file;
pub mod public;
pub mod register;
pub mod replace;
pub mod trust;

use kms_admin::{
    OperatorOrders,
    access::{BACKUP_RECIPIENT, Contact},
    admin_messages as messages,
    deployment::DeploymentView,
    operator::Operator,
    pins::PinnedClient,
};
use kms_crypto::{RecoveryKey, RecoveryPublic, SigningKey, VerifyingKey};
use kms_os::{
    error::cannot_create,
    file::{secret_dir, write_private},
    system::{OsEntropy, now},
};
use kms_pki::{
    TlsIdentity,
    authority::{Authority, hosts::HostAuthority},
};
use kms_region::{Order, OrderAuthority, OrderedAction, deployment_orders::sign_with_kit};
use kms_state::{SignedOrder, TrustRoot};
use kms_types::{DeploymentId, Entropy, Region};
use std::{collections::BTreeMap, path::Path, sync::Arc};
use zeroize::Zeroizing;

use crate::{KitError, ProcedureError};

/// A request with this many secrets is handled well within its time limit.
const SECRETS_PER_REQUEST: usize = 100;

/// In an unpacked kit: the authority under which earlier backups and audit records are signed.
const PREDECESSOR: &str = "previous-ca.pem";

/// The seed of a private key.
pub type Seed = Zeroizing<[u8; 32]>;
/// An access key id and its secret.
pub type AccessSecret = (String, Zeroizing<String>);

/// Everything that an operator must keep offline.
pub struct Kit {
    /// Unknown if the kit was made without a node's configuration.
    pub deployment: Option<DeploymentId>,
    /// Signs the kit's orders.
    pub signing_seed: Seed,
    /// Encrypts new backups and access key secrets.
    pub backup_seed: Seed,
    /// Earlier backup keys, and recovery keys.
    pub other_seeds: Vec<Seed>,
    /// Certifies nodes and operators.
    pub authority: Authority,
    /// The certificate of the authority that this kit replaces.
    pub predecessor: Option<String>,
    /// Certifies API ports.
    pub api_authority: HostAuthority,
    /// The addresses and profiles when the kit was made. Backups have newer ones.
    pub contacts: Vec<Contact>,
    /// Each Region's settings when the kit was made. Only a recovery interprets them.
    pub profiles: BTreeMap<Region, serde_json::Value>,
}

/// Returns a random seed.
pub fn draw_seed() -> Seed {
    Zeroizing::new((&mut OsEntropy as &mut dyn Entropy).array())
}

impl Kit {
    /// Makes a kit with new keys.
    pub fn generate(api_hosts: &[String]) -> Result<Self, ProcedureError> {
        Ok(Self {
            deployment: None,
            signing_seed: draw_seed(),
            backup_seed: draw_seed(),
            other_seeds: Vec::new(),
            authority: Authority::generate(now())?,
            api_authority: HostAuthority::generate(&[], now())?.widened(api_hosts, now())?,
            predecessor: None,
            contacts: Vec::new(),
            profiles: BTreeMap::new(),
        })
    }

    /// Returns the key that verifies the kit's orders.
    pub fn verifying_key(&self) -> VerifyingKey {
        SigningKey::from_seed(self.signing_seed.clone()).verifying()
    }

    /// Returns the key for which new backups are encrypted.
    pub fn recipient(&self) -> Result<RecoveryPublic, ProcedureError> {
        Ok(backup_key(&self.backup_seed)?.public().clone())
    }

    /// Returns the keys that decrypt backups, the current one first.
    pub fn backup_keys(&self) -> Result<Vec<Arc<RecoveryKey>>, ProcedureError> {
        let seeds = [&self.backup_seed].into_iter().chain(&self.other_seeds);
        seeds.map(backup_key).collect()
    }

    /// Returns the authorities whose nodes may have signed the backups, in PEM.
    pub fn backup_authorities(&self) -> String {
        [
            self.authority.certificate_pem(),
            self.predecessor.as_deref().unwrap_or_default(),
        ]
        .join("\n")
    }

    /// Like [`Self::backup_authorities`], with those that the kit's `registration` has retired:
    /// audit records are kept for longer than backups.
    pub fn audit_authorities(&self, registration: Option<SignedOrder>) -> String {
        let genuine = registration.filter(|it| self.has_signed(it));
        let roots = genuine.as_ref().and_then(public::trust_root).into_iter();
        let retired = roots.flat_map(|root| root.retired).map(|(pem, _)| pem);
        Vec::from_iter(retired.chain([self.backup_authorities()])).join("\n")
    }

    /// Returns a new operator whose key exists only in memory, and who also trusts `other_pem`.
    pub fn operator(&self, other_pem: &str) -> Result<Operator, ProcedureError> {
        let issued = self.authority.issue_operator(now())?;
        let trusted = format!("{}{other_pem}", self.authority.certificate_pem());
        let identity = TlsIdentity::from_pem(&trusted, &issued.certificate_pem, &issued.key_pem);
        Ok(identity
            .map_err(cannot_create("an operator's certificate"))?
            .into())
    }

    /// Returns a verifier that trusts only the kit's authority.
    pub fn order_authority(&self) -> Result<OperatorOrders, ProcedureError> {
        let orders = OperatorOrders::from_pem(self.authority.certificate_pem().as_bytes());
        Ok(orders.map_err(cannot_create("a verifier from the kit's authority"))?)
    }

    /// Signs with the kit's own key.
    pub fn sign(&self, order: &Order) -> SignedOrder {
        sign_with_kit(&SigningKey::from_seed(self.signing_seed.clone()), order)
    }

    /// Signs with the authority's key, which nodes trust before any kit is registered.
    pub fn sign_as_authority(&self, order: &Order) -> Result<SignedOrder, ProcedureError> {
        let signed = kms_admin::sign_as_authority(&self.authority.to_pem(), order);
        Ok(signed
            .ok_or("the authority's key cannot sign")
            .map_err(cannot_create("an order"))?)
    }

    /// Returns `true` if the kit or its authority has signed.
    pub fn has_signed(&self, signed: &SignedOrder) -> bool {
        // Ed25519 signatures are deterministic.
        Order::decode(&signed.order).is_some_and(|order| self.sign(&order) == *signed)
            || self
                .order_authority()
                .is_ok_and(|it| it.is_signed_by_authority(signed, None))
    }

    fn has_predecessor_signed(&self, signed: &SignedOrder) -> bool {
        let old = self.predecessor.iter();
        old.flat_map(|pem| OperatorOrders::from_pem(pem.as_bytes()))
            .any(|it| it.is_signed_by_authority(signed, None))
    }

    /// Returns the authorities that nodes may present during a replacement of the kit, in PEM. Only
    /// signed orders count, because a forged source could name its own authority.
    pub fn ordered_authorities<'a>(&self, orders: impl Iterator<Item = &'a SignedOrder>) -> String {
        let roots = orders.filter_map(|signed| Some((public::trust_root(signed)?, signed)));
        let genuine =
            roots.filter(|(_, it)| self.has_signed(it) || self.has_predecessor_signed(it));
        let newest = genuine.map(|it| it.0).max_by_key(|root| root.version);
        let own = newest.filter(|root| root.kit == self.verifying_key());
        own.map(|root| root.authorities.concat())
            .unwrap_or_default()
    }

    /// Returns the trust root that registers this kit after the `known` ones. Only a root that
    /// it, `signer` or its predecessor has signed is continued: a Region could forge others.
    pub fn next_root(
        &self,
        signer: &Self,
        known: &[SignedOrder],
    ) -> Result<TrustRoot, ProcedureError> {
        let newest = |is_genuine: &dyn Fn(&&SignedOrder) -> bool| {
            let roots = known
                .iter()
                .filter(is_genuine)
                .filter_map(public::trust_root);
            roots.max_by_key(|root| root.version)
        };

        let last = newest(&|it| self.has_signed(it))
            .or_else(|| newest(&|it| signer.has_signed(it) || self.has_predecessor_signed(it)));
        let versions = known
            .iter()
            .filter_map(public::trust_root)
            .map(|root| root.version);
        // A false version must not use up the numbers.
        let version = versions.filter(|it| u32::try_from(*it).is_ok()).max();
        let version = version.max(last.as_ref().map(|root| root.version));
        let (replaced_recipients, authorities, retired) = last
            .map(|root| (root.replaced_recipients, root.authorities, root.retired))
            .unwrap_or_default();
        Ok(TrustRoot {
            version: version.unwrap_or(0).saturating_add(1),
            kit: self.verifying_key(),
            recipient: self.recipient()?,
            replaced_recipients,
            authorities,
            retired,
        })
    }

    /// Fails if `what` belongs to another deployment.
    pub fn check_deployment(
        &self,
        found: DeploymentId,
        what: impl ToString,
    ) -> Result<(), KitError> {
        match self.deployment.is_none_or(|own| own == found) {
            true => Ok(()),
            false => Err(KitError::OtherDeployment(what.to_string())),
        }
    }

    /// Gives the identity home the secrets of access keys, and returns its report.
    pub async fn restore_secrets(
        &self,
        home: &mut PinnedClient,
        secrets: &[AccessSecret],
    ) -> Result<Option<String>, ProcedureError> {
        let mut summary = None;
        for secrets in secrets.chunks(SECRETS_PER_REQUEST) {
            let secrets = kms_state::encode(&secrets);
            let digest = kms_crypto::sha256(&[&secrets]);
            let order = DeploymentView::of(home)
                .await?
                .order(OrderedAction::RestoreSecrets { digest });
            let order = Some(self.sign_as_authority(&order)?.into());
            let request = messages::RestoreSecretsRequest { secrets, order };
            summary = Some(home.restore_secrets(request).await?.summary);
        }
        Ok(summary)
    }

    /// Writes the files that `--ca-dir` and `--key` of other commands take.
    pub fn write_authority_dir(&self, dir: &Path) -> Result<(), ProcedureError> {
        secret_dir(dir)?;
        self.authority.write(dir)?;
        self.api_authority.write(dir)?;
        if let Some(pem) = &self.predecessor {
            write_private(&dir.join(PREDECESSOR), pem.as_bytes())?;
        }
        let others = (1..)
            .zip(&self.other_seeds)
            .map(|(n, it): (u32, _)| (format!("earlier-{n}.key"), it));
        for (name, seed) in others.chain([("backup.key".into(), &self.backup_seed)]) {
            write_private(
                &dir.join(name),
                Zeroizing::new(hex::encode(seed)).as_bytes(),
            )?;
        }
        Ok(())
    }

    /// Writes the directory of a new operator, without API credentials.
    pub fn write_operator_dir(
        &self,
        dir: &Path,
        contacts: &[Contact],
    ) -> Result<(), ProcedureError> {
        secret_dir(dir)?;
        self.authority
            .issue_operator(now())?
            .write(dir, "operator")?;
        write_private(
            &dir.join("ca.pem"),
            self.authority.certificate_pem().as_bytes(),
        )?;
        write_private(
            &dir.join("api-ca.pem"),
            self.api_authority.certificate_pem().as_bytes(),
        )?;
        self.write_recipient(dir)?;
        Ok(Contact::write_all(dir, contacts)?)
    }

    /// Writes the public backup key into a directory.
    pub fn write_recipient(&self, dir: &Path) -> Result<(), ProcedureError> {
        let text = hex::encode(self.recipient()?.bytes());
        Ok(write_private(&dir.join(BACKUP_RECIPIENT), text.as_bytes())?)
    }
}

fn backup_key(seed: &Seed) -> Result<Arc<RecoveryKey>, ProcedureError> {
    Ok(Arc::new(
        RecoveryKey::from_seed(seed).map_err(cannot_create("the backup key"))?,
    ))
}
