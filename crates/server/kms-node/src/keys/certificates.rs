//! The certificates of a running node: renewed files are taken up without a restart, and an end is
//! announced long before it comes.
//!
//! A node whose certificate has ended runs on, and nobody takes its calls: that it says so is all
//! that an operator sees of the reason.

use kms_admin::{OperatorOrders, delivery::NodeCertificates};
use kms_engine::{clock::Clock, rounds::next_round};
use kms_os::file::replace_private;
use kms_pki::{
    CertificateTrust, TlsError, TlsIdentity,
    api_tls::{ApiTls, Reloaded},
    authority::{Issued, PkiError, issuer::RegionIssuer},
    end_of_certificate, key_from_pem,
};
use kms_raft::blocking;
use kms_state::{State, TrustRoot};
use kms_transport::{CurrentTls, Renewed};
use kms_types::{Region, Timestamp};
use parking_lot::Mutex;
use std::{
    error::Error,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};

use crate::config::delivered::{API_CERTIFICATE, AUTHORITIES, CERTIFICATE, Delivered, ISSUER};
use crate::{
    config::{NodeConfig, TlsFiles},
    host::file_changes::{FileChanges, UnusableFiles, before_restart},
    telemetry::metrics::{Kind, Page, whole},
};

/// How often the files are looked at. A renewal comes days before a certificate ends.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How long before its end a certificate is an alarm.
const ANNOUNCED_DAYS: u64 = 60;
/// How often the log repeats it.
const TELL_EVERY: Duration = Duration::from_secs(24 * 3_600);
const DAY_MS: u64 = 86_400_000;
/// The renewed certificate in the data directory, used if the configured file is read-only.
const RENEWED_FILE: &str = "node-renewed.pem";

/// What a certificate is for, as a word for operators and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Names this node to others.
    Node,
    /// Certifies all nodes and operators.
    Authority,
    /// Is shown to clients.
    Api,
}

impl Purpose {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Authority => "authority",
            Self::Api => "api",
        }
    }
}

/// When a certificate ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CertificateEnd {
    pub(crate) purpose: Purpose,
    pub(crate) at: Timestamp,
    file: PathBuf,
}

/// Why a node keeps the certificate that it has.
#[derive(Debug, thiserror::Error)]
enum RenewalError {
    /// The files cannot be used.
    #[error(transparent)]
    Files(#[from] TlsError),
    /// It cannot make another by itself.
    #[error("this node cannot renew it: {0}")]
    Own(#[from] PkiError),
    #[error(
        "its authority is retired or missing from `[tls] ca`; run `meridian cert renew` with the \
         current authority"
    )]
    Untrusted,
}

/// The certificates of this node.
pub(crate) struct Certificates {
    region: Region,
    pub(crate) tls: CurrentTls,
    operators: Arc<OperatorOrders>,
    /// Locked while `tls` is replaced.
    trust_root: Mutex<Option<TrustRoot>>,
    configured: TlsFiles,
    delivered: Delivered,
    /// Wakes the API port when its certificate was delivered.
    api_delivery: Notify,
    data_dir: PathBuf,
    api: Option<PathBuf>,
    clock: Arc<dyn Clock>,
    ends: Mutex<Vec<CertificateEnd>>,
    unusable: UnusableFiles,
    /// Those of each port that clients call.
    unusable_of_ports: Mutex<Vec<Arc<UnusableFiles>>>,
}

impl Certificates {
    pub(crate) fn new(
        config: &NodeConfig,
        tls: CurrentTls,
        operators: Arc<OperatorOrders>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let certificates = Self {
            region: config.region.clone(),
            tls,
            operators,
            trust_root: Mutex::default(),
            configured: config.tls.clone(),
            delivered: config.delivered.clone(),
            api_delivery: Notify::new(),
            data_dir: config.data_dir.clone(),
            api: config.api_tls.as_ref().map(|files| files.cert.clone()),
            clock,
            ends: Mutex::default(),
            unusable: UnusableFiles::default(),
            unusable_of_ports: Mutex::default(),
        };
        certificates.read_ends();
        certificates
    }

    /// Returns the files that lead.
    pub(crate) fn files(&self) -> TlsFiles {
        self.delivered.tls_files(&self.configured)
    }

    pub(crate) fn api_file(&self) -> Option<PathBuf> {
        Some(self.delivered.current(API_CERTIFICATE, self.api.as_ref()?))
    }

    /// Stores delivered authorities, unless they would cut this node off.
    pub(crate) fn store_authorities(&self, pem: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
        if !is_trusted(&self.presented(), pem) {
            return Err(RenewalError::Untrusted.into());
        }
        self.delivered
            .store(AUTHORITIES, &self.configured.ca, pem.as_bytes())?;
        self.renew()?;
        Ok(())
    }

    /// Stores delivered certificates, unless they do not fit the node's keys, and uses them.
    pub(crate) fn store(&self, new: &NodeCertificates) -> Result<(), Box<dyn Error + Send + Sync>> {
        let own = self.tls.now();
        let (trusted, _, key) = own.to_pem();
        TlsIdentity::from_pem(trusted, &new.node, key)?.check_renews(&own)?;
        if !is_trusted(&new.node, trusted) {
            return Err(RenewalError::Untrusted.into());
        }
        let TlsFiles { cert, issuer, .. } = &self.configured;
        if let Some(configured) = issuer {
            let (certificate, key) = &new.issuer;
            self.delivered.create()?;
            replace_private(
                &self.delivered.path(ISSUER).with_extension("key"),
                key.as_bytes(),
            )?;
            self.delivered
                .store(ISSUER, configured, certificate.as_bytes())?;
        }
        if let (Some(configured), Some(certificate)) = (&self.api, &new.api) {
            let present = kms_os::file::read(&self.api_file().unwrap_or_default())?;
            if key_from_pem(certificate.as_bytes()) != key_from_pem(&present) {
                return Err("the API certificate is for another key".into());
            }
            self.delivered
                .store(API_CERTIFICATE, configured, certificate.as_bytes())?;
            self.api_delivery.notify_one();
        }
        // Last, because the operator takes it as the sign that the others have arrived.
        self.delivered
            .store(CERTIFICATE, cert, new.node.as_bytes())?;
        self.renew()?;
        Ok(())
    }

    /// Runs until it is dropped.
    pub(crate) async fn follow(self: Arc<Self>) {
        let mut told: Option<Instant> = None;
        let TlsFiles { ca, cert, key, .. } = &self.configured;
        let mut files = FileChanges::of([ca, cert, key].into_iter().chain(&self.api).cloned());
        loop {
            if told.is_none_or(|at| at.elapsed() >= TELL_EVERY) {
                told = Some(Instant::now());
                for alarm in self.ending_soon() {
                    tracing::warn!("{alarm}");
                }
            }
            next_round(LOOK_EVERY).await;
            if !(files.look() || self.unusable.are_unusable() || self.needs_reading()) {
                continue;
            }
            let looking = self.clone();
            let error = match blocking(move || looking.renew()).await {
                Ok(Ok(Renewed::Changed)) => {
                    tracing::info!(
                        cert = %self.files().cert.display(),
                        "loaded a new node certificate"
                    );
                    told = None;
                    None
                }
                Ok(Ok(Renewed::Unchanged)) | Err(_) => None,
                Ok(Err(error)) => {
                    let why = format!(
                        "cannot update the node certificate `{}`, so the previous one stays in \
                         use: {error}",
                        cert.display()
                    );
                    Some(match error {
                        RenewalError::Files(_) | RenewalError::Untrusted => before_restart(why),
                        RenewalError::Own(_) => why,
                    })
                }
            };
            self.unusable.note(error);
        }
    }

    /// Gives a port that clients call what its files hold, until it is dropped. Only the API port
    /// gets delivered certificates.
    pub(crate) async fn follow_port(self: Arc<Self>, tls: Arc<ApiTls>, is_api: bool) {
        let named = tls.files();
        let configured = self.api.as_ref().filter(|_| is_api).unwrap_or(&named.cert);
        let paths = [configured, &named.key].into_iter().chain(&named.client_ca);
        let mut files = FileChanges::of(paths.cloned());
        let unusable = Arc::new(UnusableFiles::default());
        self.unusable_of_ports.lock().push(unusable.clone());
        loop {
            let is_delivered = tokio::select! {
                () = self.api_delivery.notified(), if is_api => true,
                _ = next_round(LOOK_EVERY) => false,
            };
            if !(is_delivered || files.look() || unusable.are_unusable()) {
                continue;
            }
            let path = self
                .api_file()
                .filter(|_| is_api)
                .unwrap_or_else(|| configured.clone());
            let cert = path.display();
            let reloaded = tls.reload_with(path.clone()).await;
            if let Ok(Reloaded::Changed) = reloaded {
                tracing::info!(%cert, "loaded a new API certificate");
            }
            let why = |error| {
                format!(
                    "cannot reload the certificate `{cert}`, so the previous one stays in use: \
                     {error}"
                )
            };
            unusable.note(reloaded.err().map(why).map(before_restart));
        }
    }

    /// True, whether or not the files have changed, while an end could not be read or this node has
    /// to make itself another certificate.
    fn needs_reading(&self) -> bool {
        let ends = self.ends();
        let soon = self.clock.now().plus_days(ANNOUNCED_DAYS);
        let is_due = |end: &CertificateEnd| end.purpose == Purpose::Node && end.at <= soon;
        ends.len() < 2 + self.api.iter().len()
            || self.configured.issuer.is_some() && ends.iter().any(is_due)
    }

    fn renew(&self) -> Result<Renewed, RenewalError> {
        let reloaded = self.reload();
        if reloaded.is_err() {
            self.renew_presented();
        }
        self.read_ends();
        reloaded
    }

    /// Renews the certificate that stays in use while the files are refused. If that fails, its end
    /// is announced.
    fn renew_presented(&self) -> Option<Renewed> {
        let now = self.clock.now();
        end_of_certificate(self.presented().as_bytes())
            .filter(|end| *end <= now.plus_days(ANNOUNCED_DAYS))?;
        let issuer = RegionIssuer::load(&self.region, self.files().issuer.as_ref()?).ok()?;
        let root = self.trust_root.lock();
        let own = self.tls.now();
        let (authorities, certificate, key) = own.to_pem();
        let working = Issued {
            certificate_pem: certificate.to_owned(),
            key_pem: key.to_owned(),
        };
        let renewed = issuer.renew(&working, now).ok()??.certificate_pem;
        let [old, new] = [certificate, &renewed].map(|it| CertificateTrust::of(it, authorities));
        if new != old && new != CertificateTrust::Trusted {
            return None;
        }
        let renewed = TlsIdentity::from_pem(authorities, &renewed, key).ok()?;
        self.install(&renewed, root.as_ref()).ok()
    }

    fn reload(&self) -> Result<Renewed, RenewalError> {
        let renewed = renew_own(
            &self.region,
            &self.files(),
            &self.data_dir,
            self.clock.now(),
        );
        let loaded = load_identity(&self.files(), &self.data_dir)?;
        let root = self.trust_root.lock();
        let (configured, certificate, _) = loaded.to_pem();
        let authorities =
            OperatorOrders::from_pem(configured.as_bytes())?.current_authorities(root.as_ref());
        // A `ca.pem` that accepts neither certificate would cut this node off.
        if !is_trusted(certificate, &authorities) && !is_trusted(&self.presented(), &authorities) {
            return Err(RenewalError::Untrusted);
        }
        self.operators.reload(configured);
        let taken = self.install(&loaded, root.as_ref())?;
        // Last: an operator may have renewed it where the node cannot.
        renewed?;
        Ok(taken)
    }

    /// Makes new connections trust the authorities that are in force in `state` (rule 17).
    pub(crate) fn trust(&self, state: &State) {
        let mut root = self.trust_root.lock();
        if root.as_ref() != state.trust_root() {
            *root = state.trust_root().cloned();
            if let Err(error) = self.install(&self.tls.now(), root.as_ref()) {
                self.unusable.note(Some(format!(
                    "cannot use the node certificate `{}`: {error}",
                    self.files().cert.display()
                )));
            }
        }
    }

    /// Returns the certificate chain that this node presents, in PEM.
    pub(crate) fn presented(&self) -> String {
        self.tls.now().to_pem().1.to_owned()
    }

    /// The authorities take effect even if the certificate is refused, so that a retirement holds.
    fn install(
        &self,
        own: &TlsIdentity,
        root: Option<&TrustRoot>,
    ) -> Result<Renewed, RenewalError> {
        let (_, certificate, key) = own.to_pem();
        let authorities = self.operators.current_authorities(root);
        let present = |pem: &str| {
            self.tls
                .renew(TlsIdentity::from_pem(&authorities, pem, key)?)
        };
        if is_trusted(certificate, &authorities) {
            return Ok(present(certificate)?);
        }
        own.check_renews(&self.tls.now())?;
        let mut working = Issued {
            certificate_pem: self.presented(),
            key_pem: key.to_owned(),
        };
        // After a restart the working certificate is gone, but the Region's issuer can make one.
        if !is_trusted(&working.certificate_pem, &authorities)
            && let Some(path) = &self.files().issuer
            && let Ok(issuer) = RegionIssuer::load(&self.region, path)
            && let Ok(reissued) = issuer.reissue(&working, self.clock.now())
            && is_trusted(&reissued.certificate_pem, &authorities)
        {
            working = reissued;
        }
        present(&working.certificate_pem)?;
        Err(RenewalError::Untrusted)
    }

    fn read_ends(&self) {
        let end = |purpose, file: &Path| {
            Some(CertificateEnd {
                purpose,
                at: end_of_certificate(&kms_os::file::read(file).ok()?)?,
                file: file.to_owned(),
            })
        };
        let api = self.api_file().map(|file| end(Purpose::Api, &file));
        let own = [
            end_of_certificate(self.presented().as_bytes()).map(|at| CertificateEnd {
                purpose: Purpose::Node,
                at,
                file: current_certificate(&self.files(), &self.data_dir),
            }),
            end(Purpose::Authority, &self.files().ca),
        ];
        let ends = own.into_iter().chain(api).flatten().collect();
        *self.ends.lock() = ends;
    }

    /// When each of them ends.
    pub(crate) fn ends(&self) -> Vec<CertificateEnd> {
        self.ends.lock().clone()
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let name = "meridian_certificate_end_seconds";
        page.family(
            name,
            Kind::Gauge,
            "Expiry time of the node's certificates, in seconds since the epoch.",
        );
        for end in self.ends() {
            let labels = [("certificate", end.purpose.name())];
            page.sample(name, &labels, whole(end.at.as_secs()));
        }
    }

    /// What an operator has to see to.
    pub(crate) fn alarms(&self) -> Vec<String> {
        let mut alarms = self.ending_soon();
        alarms.extend(self.unusable.alarm());
        alarms.extend(
            self.unusable_of_ports
                .lock()
                .iter()
                .filter_map(|files| files.alarm()),
        );
        alarms
    }

    /// Those that end soon, or have ended.
    fn ending_soon(&self) -> Vec<String> {
        let now = self.clock.now();
        let ends = self.ends();
        ends.iter().filter_map(|end| end.alarm(now)).collect()
    }
}

fn is_trusted(certificate: &str, authorities: &str) -> bool {
    CertificateTrust::of(certificate, authorities) != CertificateTrust::Untrusted
}

/// Loads the node's key with its current certificate.
pub(crate) fn load_identity(files: &TlsFiles, data_dir: &Path) -> Result<TlsIdentity, TlsError> {
    TlsIdentity::load(&files.ca, &current_certificate(files, data_dir), &files.key)
}

/// Returns the configured certificate, or the node's own renewal if that expires later.
fn current_certificate(files: &TlsFiles, data_dir: &Path) -> PathBuf {
    let end = |path: &Path| end_of_certificate(&kms_os::file::read(path).ok()?);
    let renewed = data_dir.join(RENEWED_FILE);
    match end(&files.cert).zip(end(&renewed)) {
        Some((configured, own)) if own > configured && files.issuer.is_some() => renewed,
        _ => files.cert.clone(),
    }
}

/// Renews a node's certificate for the key that it has, if its Region has an issuer and less is
/// left than is announced. Before the node listens as well: one that was off for long comes back.
pub(crate) fn renew_own(
    region: &Region,
    files: &TlsFiles,
    data_dir: &Path,
    now: Timestamp,
) -> Result<(), PkiError> {
    let Some(issuer) = &files.issuer else {
        return Ok(());
    };
    let read = |path: &PathBuf| {
        kms_os::file::read_to_string(path).map_err(|source| PkiError::File {
            path: path.clone(),
            source,
        })
    };
    let certificate_pem = read(&current_certificate(files, data_dir))?;
    let end = end_of_certificate(certificate_pem.as_bytes());
    if end.is_some_and(|end| end > now.plus_days(ANNOUNCED_DAYS)) {
        return Ok(());
    }
    let earlier = Issued {
        certificate_pem,
        key_pem: read(&files.key)?,
    };
    let Some(renewed) = RegionIssuer::load(region, issuer)?.renew(&earlier, now)? else {
        return Ok(());
    };
    // `ca.pem` may lack the current authority, which the node then knows from its Region's state.
    let listed = read(&files.ca)?;
    let [old, new] =
        [&earlier, &renewed].map(|it| CertificateTrust::of(&it.certificate_pem, &listed));
    if old != new && (old, new) != (CertificateTrust::Superseded, CertificateTrust::Trusted) {
        return Err(PkiError::OutdatedIssuer(issuer.clone()));
    }
    let pem = renewed.certificate_pem.as_bytes();
    // The configuration directory is read-only under systemd and Kubernetes.
    let path = data_dir.join(RENEWED_FILE);
    let written =
        kms_os::file::replace(&files.cert, pem).or_else(|_| kms_os::file::replace(&path, pem));
    written.map_err(|source| PkiError::File { path, source })
}

impl CertificateEnd {
    fn alarm(&self, now: Timestamp) -> Option<String> {
        let days = self.at.millis_since(now) / DAY_MS;
        if self.at <= now {
            let consequence = match self.purpose {
                Purpose::Node => "other nodes and operators cannot connect to this node",
                Purpose::Authority => "nodes and operators cannot connect to any node",
                Purpose::Api => "clients refuse to connect",
            };
            return Some(format!("{self} has expired: {consequence}"));
        }
        (days < ANNOUNCED_DAYS).then(|| format!("{self} expires in {days} days: renew it"))
    }
}

/// Which certificate, and its date.
impl fmt::Display for CertificateEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { purpose, at, file } = self;
        write!(
            f,
            "the {} certificate `{}` (valid until {})",
            purpose.name(),
            file.display(),
            at.format("%Y-%m-%d")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_engine::clock::SystemClock;
    use kms_pki::authority::Authority;

    #[test]
    fn an_end_is_announced_sixty_days_before() {
        let at = Timestamp::from_millis(1_800_000_000_000);
        let end = CertificateEnd {
            purpose: Purpose::Node,
            at,
            file: "node.pem".into(),
        };
        let before = |days: u64| Timestamp::from_millis(at.as_millis() - days * DAY_MS);
        assert_eq!(end.alarm(before(61)), None);
        let soon = end.alarm(before(59)).unwrap();
        assert!(
            soon.contains("`node.pem` (valid until 2027-01-15) expires in 59 days"),
            "{soon}"
        );
        let ended = end.alarm(at).unwrap();
        assert!(ended.contains("has expired: other nodes"), "{ended}");
    }

    #[test]
    fn a_node_renews_its_certificate_before_that_is_announced_and_after_its_end() {
        let dir = tempfile::tempdir().unwrap();
        let at = |day| Timestamp::from_millis(1_770_000_000_000).plus_days(day);
        let region: Region = "us-east-1".parse().unwrap();
        let authority = Authority::generate(at(0)).unwrap();
        authority
            .issue_node(&region, 1, at(0))
            .unwrap()
            .write(dir.path(), "node")
            .unwrap();
        authority
            .issue_issuer(&region, at(0))
            .unwrap()
            .write(dir.path(), "issuer")
            .unwrap();
        authority.write(dir.path()).unwrap();
        let file = |name: &str| dir.path().join(name);
        let files = TlsFiles {
            ca: file("ca.pem"),
            cert: file("node.pem"),
            key: file("node.key"),
            issuer: Some(file("issuer.pem")),
        };
        let left = |day: u64| {
            renew_own(&region, &files, dir.path(), at(day)).unwrap();
            let end = end_of_certificate(&std::fs::read(file("node.pem")).unwrap()).unwrap();
            end.millis_since(at(day)) / DAY_MS
        };
        assert_eq!((left(0), left(700)), (824, 124));
        assert_eq!((left(770), left(780)), (89, 79));
        assert_eq!(left(1_900), 89, "it was off for three years");
        // A clock that is wrong, and set right, shortens nothing.
        assert!(left(1_000) > 900);

        // The issuer of a replaced authority does not overwrite a working certificate.
        let successor = Authority::generate(at(1)).unwrap();
        let working = successor
            .renew(&Issued::load(dir.path(), "node").unwrap(), at(1))
            .unwrap()
            .certificate_pem;
        std::fs::write(&files.cert, &working).unwrap();
        let [new, old] = [&successor, &authority].map(Authority::certificate_pem);
        for listed in [new, old, &[new, old].concat()] {
            std::fs::write(&files.ca, listed).unwrap();
            let refused = renew_own(&region, &files, dir.path(), at(800));
            assert!(matches!(refused, Err(PkiError::OutdatedIssuer(_))));
            assert_eq!(std::fs::read_to_string(&files.cert).unwrap(), working);
        }
    }

    #[test]
    fn the_presented_certificate_is_watched_and_renewed_while_the_file_is_refused() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let now = SystemClock.now();
        let then = Timestamp::from_millis(now.as_millis() - 800 * DAY_MS);
        let region: Region = "us-east-1".parse().unwrap();
        let [authority, foreign] = [then, now].map(|at| Authority::generate(at).unwrap());
        let node = authority.issue_node(&region, 1, then).unwrap();
        let issuer = authority.issue_issuer(&region, then).unwrap();
        authority.write(dir).unwrap();
        issuer.write(dir, "issuer").unwrap();
        let refused = foreign.renew(&node, now).unwrap();
        refused.write(dir, "node").unwrap();
        let ca = authority.certificate_pem();
        let working = TlsIdentity::from_pem(ca, &node.certificate_pem, &node.key_pem).unwrap();
        let mut certificates = Certificates {
            region,
            tls: working.into(),
            operators: Arc::new(OperatorOrders::from_pem(ca.as_bytes()).unwrap()),
            trust_root: Mutex::default(),
            delivered: Delivered::default(),
            api_delivery: Notify::new(),
            configured: TlsFiles {
                ca: dir.join("ca.pem"),
                cert: dir.join("node.pem"),
                key: dir.join("node.key"),
                issuer: None,
            },
            data_dir: dir.to_owned(),
            api: None,
            clock: Arc::new(SystemClock),
            ends: Mutex::default(),
            unusable: UnusableFiles::default(),
            unusable_of_ports: Mutex::default(),
        };
        for (issuer, alarms) in [(None, 1), (Some(dir.join("issuer.pem")), 0)] {
            certificates.configured.issuer = issuer;
            assert!(matches!(certificates.renew(), Err(RenewalError::Untrusted)));
            assert_eq!(certificates.ending_soon().len(), alarms);
            assert!(is_trusted(&certificates.presented(), ca));
        }
    }
}
