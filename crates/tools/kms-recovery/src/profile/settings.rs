//! Decides for every setting of a node whether a recovery carries it or names it as changed.
//!
//! The patterns here list every field, so a new setting does not compile until it is decided. One
//! that restricts access must be carried, or be a [`crate::restrictions::Restriction`].

use kms_node::{
    NodeConfig,
    config::{BackupConfig, Listen, RootKeyConfig, TlsFiles},
    rates::{RateMode, RequestRates},
};
use kms_pki::api_tls;
use std::collections::BTreeMap;
use toml::Value;

use super::split_address;
use crate::directories::listen_address;

/// Returns the carried settings that a flag or a variable can override. Others come from the file.
pub(super) fn overridable(config: &NodeConfig) -> BTreeMap<&'static str, Value> {
    // A number above `i64::MAX` has no TOML form, which must not keep a node from starting.
    fn value(of: Option<impl serde::Serialize>) -> Option<Value> {
        of.and_then(|it| Value::try_from(it).ok())
    }
    let RequestRates { mode, per_second } = &config.request_rates;
    let mode = match mode {
        RateMode::Off => "off",
        RateMode::Aws => "aws",
    };
    let backup = config.backup.as_ref();
    let all = [
        ("private_key_cache", value(Some(config.private_key_cache))),
        ("serving_leases", value(Some(config.serving_leases))),
        ("quotas", value(Some(config.quotas))),
        (
            "aws_managed_services",
            value(Some(&config.aws_managed_services)),
        ),
        ("audit_file_mib", value(Some(config.audit_file_mib))),
        ("audit_compress", value(Some(config.audit_compress))),
        ("audit_keep_mib", value(config.audit_keep_mib)),
        ("audit_keep_days", value(config.audit_keep_days)),
        ("log", value(config.log.as_ref())),
        ("request_rates.mode", value(Some(mode))),
        ("request_rates.per_second", value(Some(per_second))),
        ("backup.every_s", value(backup.map(|it| it.every_s))),
        ("backup.keep", value(backup.map(|it| it.keep))),
    ];
    all.into_iter()
        .filter_map(|(name, it)| Some((name, it?)))
        .collect()
}

/// Returns the settings of this configuration that a recovered node will not have.
pub(super) fn omitted(config: &NodeConfig) -> Vec<String> {
    let NodeConfig {
        // Carried: see `PORTABLE`.
        credentials: _,
        services: _,
        no_backups: _,
        audit_archive: _,
        audit_keep_mib: _,
        audit_keep_days: _,
        audit_file_mib: _,
        audit_compress: _,
        private_key_cache: _,
        quotas: _,
        request_rates: _,
        aws_managed_services: _,
        trusted_proxies: _,
        proxy_protocol_from: _,
        usage_interval_s: _,
        serving_leases: _,
        election: _,
        log: _,
        // Written from the plan.
        deployment: _,
        region: _,
        role: _,
        incarnation: _,
        data_dir: _,
        signing_key: _,
        voters: _,
        kit_registration: _,
        delivered: _,
        profile: _,
        // Used only to found a Region, or to start an empty node.
        allow_volatile_data_dir: _,
        bootstrap: _,
        identity_home: _,
        invitation: _,
        // A recovered node lacks it, and is stricter for that.
        allow_plaintext_api: _,
        // Checked below. `listen`, `api_tls` and `root_key` have restrictions; the others only
        // allow more.
        node,
        members,
        listen: Listen {
            api,
            health,
            cluster,
        },
        tls:
            TlsFiles {
                ca: _,
                cert: _,
                key: _,
                issuer,
            },
        api_tls,
        root_key,
        backup,
        backup_recipients,
        attestation_root,
        hsm_clusters,
        oidc_issuers,
        traces,
        xks_endpoints,
        xks_proxy,
        local,
        raise_level_after,
    } = config;
    let (has_client_ca, is_plain) = match api_tls {
        Some(api_tls::TlsFiles {
            cert: _,
            key: _,
            client_ca,
            client_names: _,
            plain_http,
        }) => (client_ca.is_some(), *plain_http),
        None => (false, true),
    };
    let has_tokens = |RootKeyConfig {
                          file: _,
                          passphrase_file: _,
                          allow_weak_seal: _,
                          passphrase: _,
                          tokens,
                      }: &_| !tokens.is_empty();
    let has_more_recipients = |BackupConfig {
                                   to: _,
                                   recipients,
                                   every_s: _,
                                   keep: _,
                                   allow_same_disk: _,
                                   allow_unshared: _,
                                   s3_endpoint: _,
                                   s3_region: _,
                                   aws: _,
                               }: &_| recipients.len() > 1;
    let listens_as_written = members.iter().filter(|it| it.id == *node).all(|own| {
        [(&own.api, api), (&own.cluster, cluster)]
            .iter()
            .all(|(member, listen)| {
                let (host, port) = split_address(member);
                listen_address(host, port.unwrap_or_default()) == listen.to_string()
            })
            && health.is_none_or(|it| it.ip() == api.ip())
    });
    let all = [
        ("api_tls.client_ca", has_client_ca),
        ("api_tls.plain_http", is_plain),
        ("attestation_root", attestation_root.is_some()),
        ("backup.recipients", backup.iter().any(has_more_recipients)),
        ("backup_recipients", backup_recipients.len() > 1),
        ("hsm_cluster", !hsm_clusters.is_empty()),
        ("listen", !listens_as_written),
        ("raise_level_after", raise_level_after.is_some()),
        ("local", local.is_some()),
        ("oidc_issuer", !oidc_issuers.is_empty()),
        ("root_key.token", root_key.iter().any(has_tokens)),
        ("tls without issuer", issuer.is_none()),
        ("traces", traces.is_some()),
        ("xks_endpoint", !xks_endpoints.is_empty()),
        ("xks_proxy", xks_proxy.is_some()),
    ];
    all.iter().filter(|it| it.1).map(|it| it.0.into()).collect()
}
