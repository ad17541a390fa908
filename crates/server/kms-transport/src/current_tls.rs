//! The certificate that a node has now. Connections that begin have the newest one; those that are
//! open keep theirs.

use kms_pki::{TlsError, TlsIdentity};
use parking_lot::RwLock;
use std::{fmt, sync::Arc};

/// A certificate that can be renewed; clones share it.
#[derive(Clone)]
pub struct CurrentTls(Arc<RwLock<Arc<TlsIdentity>>>);

/// Whether there was something new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewed {
    /// It is the same certificate under the same authority.
    Unchanged,
    /// New connections get the new one.
    Changed,
}

impl fmt::Debug for CurrentTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.now())
    }
}

impl From<TlsIdentity> for CurrentTls {
    fn from(identity: TlsIdentity) -> Self {
        Self(Arc::new(RwLock::new(Arc::new(identity))))
    }
}

impl CurrentTls {
    /// The certificate of new connections.
    pub fn now(&self) -> Arc<TlsIdentity> {
        self.0.read().clone()
    }

    /// Takes a renewed certificate: for the same node, and for the same key, by which its Region
    /// knows it (docs/adr/0032).
    pub fn renew(&self, next: TlsIdentity) -> Result<Renewed, TlsError> {
        let own = self.now();
        if next.is_same(&own) {
            return Ok(Renewed::Unchanged);
        }
        next.check_renews(&own)?;
        *self.0.write() = Arc::new(next);
        Ok(Renewed::Changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_pki::authority::{Authority, Issued};
    use kms_types::Timestamp;

    const NOW: Timestamp = Timestamp::from_millis(1_770_000_000_000);

    #[test]
    fn a_certificate_is_renewed_for_the_same_node_and_key_only() {
        let authority = Authority::generate(NOW).unwrap();
        let identity = |issued: &Issued| {
            let ca = authority.certificate_pem();
            TlsIdentity::from_pem(ca, &issued.certificate_pem, &issued.key_pem).unwrap()
        };
        let region = "us-east-1".parse().unwrap();
        let issued = authority.issue_node(&region, 1, NOW).unwrap();
        let current = CurrentTls::from(identity(&issued));
        assert_eq!(
            current.renew(identity(&issued)).unwrap(),
            Renewed::Unchanged
        );

        let other_key = authority.issue_node(&region, 1, NOW).unwrap();
        let refused = current.renew(identity(&other_key));
        assert!(matches!(refused, Err(TlsError::OtherKey)));
        let other_node = authority.issue_node(&region, 2, NOW).unwrap();
        let refused = current.renew(identity(&other_node));
        assert!(matches!(refused, Err(TlsError::OtherPeer { .. })));
        assert!(current.now().is_same(&identity(&issued)));

        let renewed = authority.renew(&issued, NOW.plus_days(700)).unwrap();
        assert_eq!(current.renew(identity(&renewed)).unwrap(), Renewed::Changed);
        let end = |issued: &Issued| kms_pki::end_of_certificate(issued.certificate_pem.as_bytes());
        assert!(end(&renewed) > end(&issued));
    }
}
