//! The settings that restrict access to a Region. A recovered Region has each one that the lost
//! Region had, unless the operator waives it by name.

use kms_node::NodeConfig;
use kms_rootkey::FileProvider;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, net::SocketAddr, path::Path, str::FromStr};

use crate::{
    directories::listen_address,
    profile::{Profile, split_address},
    request::RecoveryRequest,
};

/// A larger `client_ca` does not go into every backup, and must be supplied.
const MAX_CARRIED_PEM_BYTES: usize = 64 << 10;

/// One setting that restricts access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Restriction {
    /// The root key is sealed.
    Seal,
    /// Clients need a certificate.
    ClientCa,
    /// That certificate must have one of certain names.
    ClientNames,
    /// A port listens on another single address than that of its `[[member]]`.
    Listen,
}

/// The values of these settings on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Restrictions {
    pub(crate) is_sealed: bool,
    /// The certificates, in PEM.
    pub(crate) client_ca: Option<String>,
    pub(crate) client_names: Vec<String>,
    pub(crate) has_narrow_listen: bool,
}

impl Restriction {
    pub(crate) const ALL: [Self; 4] = [Self::Seal, Self::ClientCa, Self::ClientNames, Self::Listen];

    /// Says how to supply or waive it.
    pub(crate) fn advice(self) -> &'static str {
        match self {
            Self::Seal => {
                "its root key was sealed, or no backup records whether it was: pass \
                 --new-passphrase-file, --new-shares or --new-tokens, or accept a root key in clear \
                 with --unsealed"
            }
            Self::ClientCa => {
                "clients needed a certificate: give `recover` the authority with --client-ca FILE, \
                 and `restore` in its configuration, or pass --waive api_tls.client_ca"
            }
            Self::ClientNames => {
                "only certificates with certain names may have been accepted: give `recover` each \
                 with --client-name, and `restore` in its configuration, or pass --waive \
                 api_tls.client_names"
            }
            Self::Listen => {
                "a port may have listened only on another address than its node's: pass --waive listen, and \
                 set [listen] in each new configuration before you start it"
            }
        }
    }
}

impl fmt::Display for Restriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Seal => "seal",
            Self::ClientCa => "api_tls.client_ca",
            Self::ClientNames => "api_tls.client_names",
            Self::Listen => "listen",
        })
    }
}

impl FromStr for Restriction {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|it| it.to_string() == name);
        found.ok_or_else(|| {
            format!(
                "write one of {}",
                Self::ALL.map(|it| it.to_string()).join(", ")
            )
        })
    }
}

impl Restrictions {
    /// Reads the node's files. One that cannot be read leaves a restriction to be supplied.
    pub(crate) fn of(config: &NodeConfig) -> Self {
        let root_key = config.current_root_key().map(FileProvider::new);
        let tls = config.api_tls.as_ref();
        let client_ca = tls.and_then(|tls| read_certificates(tls.client_ca.as_ref()?).ok());
        let own = config.members.iter().find(|it| it.id == config.node);
        let is_narrow = |listen: SocketAddr, member: &str| {
            let written = listen_address(split_address(member).0, listen.port());
            !listen.ip().is_unspecified() && written != listen.to_string()
        };
        Self {
            is_sealed: root_key.is_some_and(|file| file.is_sealed().unwrap_or(true)),
            client_ca: client_ca.filter(|pem| pem.len() <= MAX_CARRIED_PEM_BYTES),
            client_names: tls.map(|tls| tls.client_names.clone()).unwrap_or_default(),
            has_narrow_listen: own.is_some_and(|own| {
                is_narrow(config.listen.api, &own.api)
                    || is_narrow(config.listen.cluster, &own.cluster)
                    || config
                        .listen
                        .health
                        .is_some_and(|it| is_narrow(it, &own.api))
            }),
        }
    }

    /// Returns what the nodes of a recovery get.
    pub(crate) fn recovered(lost: &Profile, request: &RecoveryRequest) -> Self {
        let lost = lost.restrictions.clone().unwrap_or_default();
        let keeps = |restriction| !request.waived.contains(&restriction);
        let client_ca = request.client_ca.clone().or(lost.client_ca);
        let client_ca = client_ca.filter(|_| keeps(Restriction::ClientCa) && !request.rehearse);
        let client_names = match request.client_names.as_slice() {
            _ if client_ca.is_none() || !keeps(Restriction::ClientNames) => Vec::new(),
            [] => lost.client_names,
            names => names.to_vec(),
        };
        Self {
            is_sealed: request.seals || request.rehearse,
            client_ca,
            client_names,
            has_narrow_listen: false,
        }
    }

    /// Returns the restrictions of `lost` that these settings lack, and that are not waived.
    pub(crate) fn unmet(&self, lost: &Profile, waived: &BTreeSet<Restriction>) -> Vec<Restriction> {
        let names = |setting: &str| lost.omitted.iter().any(|it| it == setting);
        let known = lost.restrictions.as_ref();
        let needed_certificates =
            names("api_tls.client_ca") && !waived.contains(&Restriction::ClientCa);
        let is_unmet = |restriction: &Restriction| match restriction {
            // Releases up to 0.4.0 did not record a seal by passphrase or shares.
            Restriction::Seal => {
                (known.is_none_or(|it| it.is_sealed) || names("root_key.token")) && !self.is_sealed
            }
            Restriction::ClientCa => needed_certificates && self.client_ca.is_none(),
            // Releases up to 0.4.0 did not record whether there were names.
            Restriction::ClientNames => {
                needed_certificates
                    && known.is_none_or(|it| !it.client_names.is_empty())
                    && self.client_names.is_empty()
            }
            Restriction::Listen => {
                known.map_or(names("listen"), |it| it.has_narrow_listen) && !self.has_narrow_listen
            }
        };
        let all = Restriction::ALL.into_iter();
        all.filter(|it| !waived.contains(it))
            .filter(is_unmet)
            .collect()
    }
}

/// Returns the certificates in a PEM file, without any private key that it also has.
pub fn read_certificates(path: &Path) -> Result<String, String> {
    const END: &str = "-----END CERTIFICATE-----";
    let text =
        kms_os::file::read_text_file(path).map_err(|error| kms_os::error::explain(&error))?;
    let blocks = text.split_inclusive(END).filter(|it| it.ends_with(END));
    let blocks = blocks.filter_map(|it| it.get(it.rfind("-----BEGIN CERTIFICATE-----")?..));
    let pem = String::from_iter(blocks.flat_map(|block| [block, "\n"]));
    match kms_pki::api_tls::client_config(pem.as_bytes()) {
        Ok(_) if !pem.is_empty() => Ok(pem),
        _ => Err(format!(
            "`{}` has no usable certificate in PEM",
            path.display()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every lost Region, as this release and as 0.4.0 record it, with every choice of flags.
    #[test]
    fn a_recovery_that_proceeds_is_at_least_as_strict_unless_that_is_waived_by_name() {
        let mut proceeded = 0;
        for case in 0..1_u32 << 13 {
            let bit = |at: u32| case >> at & 1 == 1;
            let has_ca = bit(0);
            let is_recorded = bit(1);
            let is_carried = bit(2);
            let old = Restrictions {
                is_sealed: bit(3),
                client_ca: (has_ca && is_carried).then(|| "old".into()),
                client_names: Vec::from_iter((has_ca && bit(4)).then(|| "old".into())),
                has_narrow_listen: bit(5),
            };
            let mut lost = Profile::default();
            lost.omitted
                .extend(has_ca.then(|| "api_tls.client_ca".into()));
            lost.omitted.extend(bit(5).then(|| "listen".into()));
            lost.restrictions = is_recorded.then(|| old.clone());
            let request = RecoveryRequest {
                seals: bit(6),
                client_ca: bit(7).then(|| "new".into()),
                client_names: Vec::from_iter(bit(8).then(|| "new".into())),
                waived: (9..)
                    .zip(Restriction::ALL)
                    .filter(|it| bit(it.0))
                    .map(|it| it.1)
                    .collect(),
                ..RecoveryRequest::default()
            };
            let new = Restrictions::recovered(&lost, &request);
            let unmet = new.unmet(&lost, &request.waived);
            assert!(
                unmet.iter().all(|it| !request.waived.contains(it)),
                "a dead end: {case}"
            );
            if !unmet.is_empty() {
                continue;
            }
            proceeded += 1;
            let is_any_client_welcome = bit(10);
            let is_any_name_welcome = bit(10) || bit(11);
            assert!(new.is_sealed || !old.is_sealed || bit(9), "{case}");
            assert!(
                new.client_ca.is_some() || !has_ca || is_any_client_welcome,
                "{case}"
            );
            assert!(
                !new.client_names.is_empty() || old.client_names.is_empty() || is_any_name_welcome,
                "{case}"
            );
            assert!(!old.has_narrow_listen || bit(12), "{case}");
        }
        assert!(proceeded > 1_000, "{proceeded}");
    }
}
