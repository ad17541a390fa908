//! Alarms about the host: settings and storage that defeat TLS, the backups or the seal, and audit
//! records that no query reads.

use http::{Uri, uri::Scheme};
use kms_archive::Location;
use kms_os::platform::{is_ephemeral, is_in_memory, may_swap};
use kms_rootkey::FileProvider;
use std::{
    fs, io,
    net::IpAddr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{NodeConfig, telemetry::task_alarms};

/// A mount can come and go while the node runs.
const INTERVAL: Duration = Duration::from_secs(10);

/// The advice about a hazard, if there is one.
type Finding = io::Result<Option<String>>;
type Check = fn(&NodeConfig) -> Finding;

const CHECKS: [(&str, Check); 4] = [
    ("keep backups apart from the data", backups_with_data),
    ("keep the sealed root key off the disk", weak_seal),
    ("encrypt every API request", plain_http),
    ("authenticate the keys of a token issuer", plain_keys_url),
];

pub(crate) async fn watch(config: Arc<NodeConfig>) {
    // A deployment on one machine's loopback has no other disk, and no network.
    let ports = [config.listen.cluster, config.listen.api];
    let is_reachable = ports.iter().any(|it| !it.ip().to_canonical().is_loopback());
    let checks = CHECKS.iter().filter(|_| is_reachable);
    loop {
        for (task, check) in checks.clone() {
            let own = config.clone();
            report(task, move || check(&own)).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Stops looking once all is well, because only a start writes such files.
pub(crate) async fn watch_missing_records(directory: PathBuf) {
    loop {
        let own = directory.clone();
        if !report("serve all audit records", move || missing_records(&own)).await {
            return std::future::pending().await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns `true` if it has raised the alarm, as it also does for a check that fails.
async fn report(task: &str, check: impl FnOnce() -> Finding + Send + 'static) -> bool {
    let finding = kms_raft::blocking(check).await.map_err(io::Error::other);
    let alarm = finding
        .flatten()
        .unwrap_or_else(|error| Some(format!("the check has failed: {error}")));
    match &alarm {
        Some(alarm) => task_alarms::raise(task, alarm),
        None => task_alarms::clear(task),
    }
    alarm.is_some()
}

fn missing_records(directory: &Path) -> Finding {
    for entry in fs::read_dir(directory)? {
        let file = entry?.path();
        let advice = match file.extension().and_then(|it| it.to_str()) {
            Some("unplaced") => {
                "has records that do not fit the log, and that no query reads. Find out who has \
                 changed the log, and move that file to your archive"
            }
            Some("lost") => {
                "lists records that the log has lost. Put another node's `.part` copy from \
                 `audit-copies` beside it, or accept the loss; then delete that list"
            }
            _ => continue,
        };
        return Ok(Some(format!("`{}` {advice}", file.display())));
    }
    Ok(None)
}

fn plain_http(config: &NodeConfig) -> Finding {
    let of_proxy = config.xks_proxy.iter().map(|proxy| &proxy.tls);
    let is_offered = of_proxy.chain(&config.api_tls).any(|it| it.plain_http);
    Ok((is_offered && config.must_encrypt_api()).then(|| {
        "`plain_http` lets data keys cross the network in clear. Remove it once no new audit record \
         lacks `tlsDetails`. If the network is encrypted, set `allow_plaintext_api = true`"
            .into()
    }))
}

fn plain_keys_url(config: &NodeConfig) -> Finding {
    let mut urls = config.oidc_issuers.iter().flat_map(|it| &it.keys_url);
    let plain = urls.find(|url| !config.allow_plaintext_api && is_plain_beyond_loopback(url));
    Ok(plain.map(|url| {
        format!(
            "whoever is on the way to `{url}` can assume its roles. Use https. If the network is \
             encrypted, set `allow_plaintext_api = true`"
        )
    }))
}

/// An address that does not parse has an alarm of its own, because no keys are read.
fn is_plain_beyond_loopback(url: &str) -> bool {
    url.parse::<Uri>().is_ok_and(|url| {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
        url.scheme() == Some(&Scheme::HTTP) && !is_loopback
    })
}

fn backups_with_data(config: &NodeConfig) -> Finding {
    let backup = config.backup.as_ref().filter(|it| !it.allow_same_disk);
    let Some(Location::Folder(dir)) = backup.map(|it| &it.to) else {
        return Ok(None);
    };
    let is_with_data = are_on_one_device(dir, &config.data_dir)? || if_known(is_ephemeral(dir))?;
    Ok(is_with_data.then(|| {
        "the backup directory is in memory, in a container's layer or on the data directory's file \
         system. Mount storage there that the Region's nodes share. If you copy it away, set \
         `allow_same_disk = true` in [backup]"
            .into()
    }))
}

fn weak_seal(config: &NodeConfig) -> Finding {
    let root_key = config.root_key.as_ref().filter(|it| !it.allow_weak_seal);
    let Some((root_key, file)) = root_key.zip(config.current_root_key()) else {
        return Ok(None);
    };
    let is_sealed = FileProvider::new(&file).is_sealed();
    if !is_sealed.map_err(io::Error::other)? {
        return Ok(None);
    }
    let backups = config.backup.as_ref().and_then(|it| match &it.to {
        Location::Folder(dir) => Some(dir.as_path()),
        _ => None,
    });
    if let Some(passphrase) = &root_key.passphrase_file
        && let Some(place) = unsafe_place(passphrase, &file, backups)?
    {
        return Ok(Some(format!(
            "its passphrase is {place}. Remove it, and use `meridian root-key unlock`, or \
             systemd's `LoadCredentialEncrypted=` with a TPM. Or set `allow_weak_seal = true` in \
             [root_key]"
        )));
    }
    Ok(may_swap()?.then(|| {
        "the host may swap this node's memory. Turn swap off, or set the `memory.swap.max` of its \
         cgroup to 0. If swap is encrypted, set `allow_weak_seal = true` in [root_key]"
            .into()
    }))
}

fn unsafe_place(
    passphrase: &Path,
    root_key: &Path,
    backups: Option<&Path>,
) -> io::Result<Option<&'static str>> {
    // The operator may have removed it since the start.
    if !passphrase.try_exists()? {
        return Ok(None);
    }
    if let Some(backups) = backups
        && fs::canonicalize(passphrase)?.starts_with(fs::canonicalize(backups)?)
    {
        return Ok(Some("in the backup directory, and in each copy of that"));
    }
    // A container's layer is on its host's disk.
    let is_local = are_on_one_device(passphrase, root_key)? || if_known(is_ephemeral(passphrase))?;
    let is_on_disk = is_local && !if_known(is_in_memory(passphrase))?;
    Ok(is_on_disk.then_some("on the same file system"))
}

/// macOS has neither tmpfs nor container layers, so those questions do not apply there.
fn if_known(answer: io::Result<bool>) -> io::Result<bool> {
    match answer {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(false),
        answer => answer,
    }
}

fn are_on_one_device(a: &Path, b: &Path) -> io::Result<bool> {
    Ok(fs::metadata(a)?.dev() == fs::metadata(b)?.dev())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_check_that_fails_is_an_alarm() {
        let dir = tempfile::tempdir().unwrap();
        let audit = dir.path().join("audit");
        let alarm = async || {
            let own = audit.clone();
            let is_raised = report("list", move || missing_records(&own)).await;
            let mut alarms = task_alarms::current().into_iter();
            let alarm = alarms.find(|it| it.starts_with("cannot list"));
            assert_eq!(is_raised, alarm.is_some());
            alarm
        };
        assert!(alarm().await.unwrap().contains("the check has failed"));
        fs::create_dir(&audit).unwrap();
        fs::write(audit.join("audit-1.jsonl"), "").unwrap();
        assert_eq!(alarm().await, None);
        for name in ["audit-1.lost", "audit-1.jsonl.0.unplaced"] {
            fs::write(audit.join(name), "").unwrap();
            assert!(alarm().await.unwrap().contains(name));
            fs::remove_file(audit.join(name)).unwrap();
        }
    }

    #[test]
    fn keys_may_be_fetched_in_clear_only_from_this_machine() {
        for (url, expected) in [
            ("http://issuer.example/jwks", true),
            ("HTTP://10.0.0.1:8080/jwks", true),
            ("http://localhost.example/jwks", true),
            ("https://issuer.example/jwks", false),
            ("http://localhost:8080/jwks", false),
            ("http://[::1]/jwks", false),
        ] {
            assert_eq!(is_plain_beyond_loopback(url), expected, "{url}");
        }
    }

    #[test]
    fn a_passphrase_among_the_backups_is_found_through_links() {
        let dir = tempfile::tempdir().unwrap();
        let [backups, link, root_key] = ["b", "link", "root.key"].map(|it| dir.path().join(it));
        fs::create_dir(&backups).unwrap();
        fs::write(&root_key, "").unwrap();
        std::os::unix::fs::symlink(backups.join("passphrase"), &link).unwrap();
        let place = || unsafe_place(&link, &root_key, Some(&backups));
        assert_eq!(place().unwrap(), None);
        fs::write(&link, "").unwrap();
        assert!(place().unwrap().unwrap().contains("backup directory"));
        assert!(unsafe_place(&link, &dir.path().join("absent"), None).is_err());
    }
}
