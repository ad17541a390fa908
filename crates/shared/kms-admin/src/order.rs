//! Operators' signatures under commands that other Regions have to believe: made by the client with
//! the key of the operator's certificate, which lies on no node, and told from others by the
//! deployment's authority.

use kms_crypto::KeyPin;
use kms_pki::{
    TlsError, TlsIdentity, TlsPeer,
    authority::Issued,
    signature::{self, certificates},
    tls_peer::key_pin,
};
use kms_region::{Order, OrderAuthority};
use kms_state::{OperatorKey, SignedOrder, TrustRoot};
use parking_lot::RwLock;
use rustls::{
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    sign::SigningKey,
};
use std::{sync::Arc, time::Duration};

/// In front of what is signed, so that the signature means nothing in a TLS handshake.
const CONTEXT: &[u8] = b"meridian/v1/operator-order\0";

/// Signs as the holder of a certificate.
#[derive(Clone)]
pub(crate) struct OrderSigner {
    certificate: Vec<u8>,
    key: Arc<dyn SigningKey>,
}

impl OrderSigner {
    pub(crate) fn new(identity: &TlsIdentity) -> Self {
        Self {
            certificate: identity.certificate().to_vec(),
            key: identity.signing_key().clone(),
        }
    }

    /// None when the key knows no scheme of ours.
    pub(crate) fn sign(&self, order: &Order) -> Option<SignedOrder> {
        let order = order.encode();
        let signature = signature::sign(&*self.key, &[CONTEXT, &order].concat())?;
        Some(SignedOrder {
            order,
            certificate: self.certificate.clone(),
            signature,
        })
    }
}

/// Signs an order with an authority's own key. Returns `None` if the key is not usable.
pub fn sign_as_authority(authority: &Issued, order: &Order) -> Option<SignedOrder> {
    let key = PrivateKeyDer::from_pem_slice(authority.key_pem.as_bytes()).ok()?;
    let signer = OrderSigner {
        certificate: kms_pki::certificate_from_pem(authority.certificate_pem.as_bytes())?,
        key: aws_lc_rs::sign::any_supported_type(&key).ok()?,
    };
    signer.sign(order)
}

/// Trusts the operators whom a deployment's authorities have certified.
#[derive(Debug)]
pub struct OperatorOrders {
    /// The content of `ca.pem`.
    configured: RwLock<String>,
}

impl OperatorOrders {
    /// Trusts every certificate in a PEM text.
    pub fn from_pem(authorities: &[u8]) -> Result<Self, TlsError> {
        let wrong = || TlsError::Pem("authority certificate");
        let certificate = CertificateDer::from_pem_slice(authorities).map_err(|_| wrong())?;
        webpki::anchor_from_trusted_cert(&certificate).map_err(|_| wrong())?;
        let configured = RwLock::new(String::from_utf8_lossy(authorities).into_owned());
        Ok(Self { configured })
    }

    /// Replaces the configured authorities.
    pub fn reload(&self, authorities: &str) {
        *self.configured.write() = authorities.to_owned();
    }

    /// Returns the configured and the ordered authorities that are not retired, in PEM.
    pub fn current_authorities(&self, root: Option<&TrustRoot>) -> String {
        let configured = self.configured.read();
        let Some(root) = root else {
            return configured.clone();
        };
        let all = configured.split_inclusive("-----END CERTIFICATE-----");
        let all = all.chain(root.authorities.iter().map(String::as_str));
        let current = all.filter(|pem| !is_retired(root, pem));
        current.map(|pem| format!("{}\n", pem.trim())).collect()
    }
}

/// Returns `true` if the key of an authority's certificate is retired.
pub fn is_retired(root: &TrustRoot, authority_pem: &str) -> bool {
    let key_of = |pem: &str| key_pin(certificates(pem).first()?).ok();
    let mut retired = root.retired.iter();
    retired.any(|(retired, _)| key_of(retired) == key_of(authority_pem))
}

/// Returns the key of an order's certificate, without verifying anything.
pub fn signer_of(signed: &SignedOrder) -> Option<OperatorKey> {
    let certificate = CertificateDer::from(signed.certificate.as_slice());
    key_pin(&certificate).ok().map(operator_key)
}

impl OrderAuthority for OperatorOrders {
    fn signer(&self, signed: &SignedOrder) -> Option<OperatorKey> {
        signer_of(signed)
    }

    fn read(&self, signed: &SignedOrder, root: Option<&TrustRoot>) -> Option<Order> {
        let order = Order::decode(&signed.order)?;
        let mut authorities = certificates(&self.current_authorities(root));
        for (pem, until) in root.iter().flat_map(|root| &root.retired) {
            if order.issued_at < *until {
                authorities.extend(certificates(pem));
            }
        }
        let anchors = authorities
            .iter()
            .flat_map(webpki::anchor_from_trusted_cert);
        let anchors: Vec<_> = anchors.collect();
        let certificate = CertificateDer::from(signed.certificate.as_slice());
        let parsed = webpki::EndEntityCert::try_from(&certificate).ok()?;
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        // It was valid when it signed. How old an order may be is judged by whoever goes by it.
        let at = Duration::from_millis(order.issued_at.as_millis());
        let at = UnixTime::since_unix_epoch(at);
        let usage = webpki::KeyUsage::client_auth();
        parsed
            .verify_for_usage(algorithms.all, &anchors, &[], at, usage, None, None)
            .ok()?;
        // Nodes have certificates of the same authority.
        let is_operator = TlsPeer::from_certificate(&certificate) == Ok(TlsPeer::Operator);
        (is_operator && has_signed(&certificate, signed)).then_some(order)
    }

    fn is_signed_by_authority(&self, signed: &SignedOrder, root: Option<&TrustRoot>) -> bool {
        let authorities = certificates(&self.current_authorities(root));
        authorities
            .iter()
            .any(|authority| has_signed(authority, signed))
    }
}

fn has_signed(certificate: &CertificateDer<'_>, signed: &SignedOrder) -> bool {
    let message = [CONTEXT, &signed.order].concat();
    signature::verify(certificate, &message, &signed.signature)
}

/// How revocations name the operator whose certificate is the first of a PEM text; none for anybody
/// else's.
pub fn operator_of(pem: &[u8]) -> Option<OperatorKey> {
    let certificate = CertificateDer::from_pem_slice(pem).ok()?;
    let peer = TlsPeer::from_certificate(&certificate).ok()?;
    let key = key_pin(&certificate).ok()?;
    (peer == TlsPeer::Operator).then(|| operator_key(key))
}

/// The same of an operator, as revocations name it.
pub fn operator_key(pin: KeyPin) -> OperatorKey {
    OperatorKey(pin.bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_pki::authority::{Authority, Issued};
    use kms_region::{EvictScope, OrderedAction};
    use kms_types::{DeploymentId, Region, Timestamp};

    const NOW: Timestamp = Timestamp::from_millis(1_770_000_000_000);

    fn sign(authority: &Authority, by: &Issued) -> SignedOrder {
        let region: Region = "us-east-1".parse().unwrap();
        let order = Order {
            deployment: DeploymentId::from_random([1; 16]),
            region: region.clone(),
            generation: 1,
            issued_at: NOW,
            action: OrderedAction::Evict {
                region,
                scope: EvictScope::All,
            },
        };
        let Issued {
            certificate_pem,
            key_pem,
        } = by;
        let tls = TlsIdentity::from_pem(authority.certificate_pem(), certificate_pem, key_pem);
        OrderSigner::new(&tls.unwrap()).sign(&order).unwrap()
    }

    #[test]
    fn only_operators_of_the_deployment_give_orders() {
        let authority = Authority::generate(NOW).unwrap();
        let trusted = OperatorOrders::from_pem(authority.certificate_pem().as_bytes()).unwrap();
        let operator = authority.issue_operator(NOW).unwrap();
        let signed = sign(&authority, &operator);
        assert!(trusted.read(&signed, None).is_some());

        let node = authority.issue_node(&"us-east-1".parse().unwrap(), 1, NOW);
        assert_eq!(trusted.read(&sign(&authority, &node.unwrap()), None), None);
        let other = Authority::generate(NOW).unwrap();
        let stranger = other.issue_operator(NOW).unwrap();
        assert_eq!(trusted.read(&sign(&other, &stranger), None), None);
        let mut altered = signed.clone();
        let last = altered.order.len() - 1;
        altered.order[last] ^= 1;
        assert_eq!(trusted.read(&altered, None), None);
        let mut swapped = signed;
        swapped.certificate = sign(&authority, &authority.issue_operator(NOW).unwrap()).certificate;
        assert_eq!(trusted.read(&swapped, None), None);
    }
}
