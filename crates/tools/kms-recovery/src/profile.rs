//! The part of a node's configuration that backups and the recovery kit carry, so that `recover`
//! can write it again. It contains no secret.

mod settings;

use kms_node::{NodeConfig, backup::Location, config::ProfileSource};
use kms_pki::{authority::hosts::hosts_of, certificate_from_pem};
use kms_state::State;
use kms_types::{AccountId, Region};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};
use toml::{Table, Value};

use crate::{merge::Sources, restrictions::Restrictions, toml_file};

const DEFAULT_HEALTH_PORT: u16 = 8102;
/// Settings that hold on any machine.
const PORTABLE: [&str; 19] = [
    "proxy_protocol_from",
    "no_backups",
    "private_key_cache",
    "credential",
    "service",
    "backup",
    "audit_archive",
    "audit_keep_mib",
    "audit_keep_days",
    "audit_file_mib",
    "audit_compress",
    "quotas",
    "request_rates",
    "aws_managed_services",
    "trusted_proxies",
    "usage_interval_s",
    "serving_leases",
    "election",
    "log",
];

/// A Region's settings and accounts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    settings: Table,
    /// Settings that depend on files or devices of the old machines.
    pub omitted: Vec<String>,
    /// Names in the API certificate that are no node's, such as a load balancer's.
    pub api_names: Vec<String>,
    /// `false` if 0.2.0 recorded it, which left out some settings without naming them.
    pub(crate) is_complete: bool,
    /// Absent if 0.4.0 or an earlier release recorded it.
    pub(crate) restrictions: Option<Restrictions>,
    pub(crate) health_port: Option<u16>,
    pub(crate) peers: BTreeMap<Region, Vec<String>>,
}

impl Profile {
    /// `config` is the result of reading `path`, with any flags applied.
    pub fn of(path: &Path, config: &NodeConfig) -> Result<Self, String> {
        let mut api_names = certified_hosts(config).unwrap_or_default();
        api_names.retain(|name| {
            config
                .members
                .iter()
                .all(|it| split_address(&it.api).0 != name)
        });
        let mut profile = Self {
            settings: toml_file::read(path)?,
            omitted: settings::omitted(config),
            is_complete: true,
            restrictions: Some(Restrictions::of(config)),
            api_names,
            health_port: config.listen.health.map(|address| address.port()),
            peers: config.peer_regions(),
        };
        let in_file = settings::overridable(&toml_file::read(path)?);
        for (name, value) in settings::overridable(config) {
            // Defaults stay implicit, because running Regions may be of an earlier release.
            if in_file.get(name) != Some(&value) {
                match name.split_once('.') {
                    Some((table, name)) => profile.set(table, name, value),
                    None => profile.settings.extend([(name.into(), value)]),
                }
            }
        }
        profile.settings = profile.settings();
        if let Some(backup) = &config.backup {
            profile.set_location("backup", &backup.to);
        }
        if let Some(archive) = &config.audit_archive {
            profile.set_location("audit_archive", &archive.to);
        }
        Ok(profile)
    }

    /// Returns a source that follows the files which a running node reloads.
    pub fn into_source(self, config: NodeConfig) -> ProfileSource {
        ProfileSource(std::sync::Arc::new(move || {
            let restrictions = Some(Restrictions::of(&config));
            serde_json::to_string(&Self {
                restrictions,
                ..self.clone()
            })
            .ok()
        }))
    }

    /// Returns the portable settings, without secrets.
    pub fn settings(&self) -> Table {
        let mut settings = self.settings.clone();
        settings.retain(|name, _| PORTABLE.contains(&name));
        let lists = settings
            .iter_mut()
            .filter_map(|(_, value)| value.as_array_mut());
        for entry in lists.flatten().filter_map(Value::as_table_mut) {
            entry.remove("secret_access_key");
        }
        settings
    }

    /// Returns the access key id and the account of each entry of `credential` or `service`.
    pub fn access_keys(&self, list: &str) -> Vec<(&str, &str)> {
        let entries = self.settings.get(list).and_then(Value::as_array);
        let pairs = entries.into_iter().flatten().filter_map(|entry| {
            entry
                .get("access_key_id")?
                .as_str()
                .zip(entry.get("account")?.as_str())
        });
        pairs.collect()
    }

    pub(crate) fn recorded(state: &State) -> Option<Self> {
        serde_json::from_str(state.profile()?).ok()
    }

    /// Backups from before feature level 6 have no profile. If they have one account and one
    /// configured access key, as `init` makes them, that key is the account's root.
    pub fn inferred(sources: &Sources<'_>) -> Option<Self> {
        let identity = sources.newest_identity()?.identity();
        let ids = identity
            .access_key_secrets()
            .map(|secret| secret.id.clone());
        let ids: Vec<_> = ids.filter(|id| identity.access_key(id).is_none()).collect();
        let mut accounts: BTreeSet<_> = sources
            .states()
            .flat_map(State::keys)
            .map(|key| key.account)
            .collect();
        accounts.remove(&AccountId::SYSTEM);
        let [id] = <[_; 1]>::try_from(ids).ok()?;
        let account = accounts.first().filter(|_| accounts.len() == 1)?;
        let entry = BTreeMap::from([("access_key_id", id), ("account", account.to_string())]);
        Some(Self {
            settings: Table::from_iter([("credential".into(), vec![entry].into())]),
            omitted: vec!["all but the root credential".into()],
            is_complete: true,
            health_port: Some(DEFAULT_HEALTH_PORT),
            ..Self::default()
        })
    }

    pub(crate) fn backup(&self, setting: &str) -> Option<&str> {
        self.settings.get("backup")?.get(setting)?.as_str()
    }

    pub(crate) fn set(&mut self, table: &str, setting: &str, value: impl Into<Value>) {
        if let Value::Table(table) = self.settings.entry(table).or_insert(Table::new().into()) {
            table.insert(setting.into(), value.into());
        }
    }

    pub(crate) fn set_location(&mut self, table: &str, to: &Location) {
        let absolute = match to {
            Location::Folder(path) => std::path::absolute(path).map(Location::Folder).ok(),
            Location::Bucket { .. } => None,
        };
        self.set(table, "to", absolute.as_ref().unwrap_or(to).to_string());
    }

    /// Removes the settings by which a node writes outside its data directory.
    pub fn remove_outputs(&mut self) {
        self.settings.remove("backup");
        self.settings.remove("audit_archive");
    }
}

/// Splits `HOST:PORT`, and removes the brackets of an IPv6 address.
pub fn split_address(address: &str) -> (&str, Option<u16>) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port.parse().ok())
}

fn certified_hosts(config: &NodeConfig) -> Option<Vec<String>> {
    let pem = kms_os::file::read(&config.api_tls.as_ref()?.cert).ok()?;
    hosts_of(&certificate_from_pem(&pem)?)
}
