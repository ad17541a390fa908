//! Operators' signatures under commands that other Regions have to believe: made by the client with
//! the key of the operator's certificate, which lies on no node, and told from others by the
//! deployment's authority.

use kms_crypto::KeyPin;
use kms_pki::{TlsError, TlsIdentity, TlsPeer, tls_peer::key_pin};
use kms_region::{Order, OrderAuthority};
use kms_state::{OperatorKey, SignedOrder};
use rustls::{
    SignatureScheme,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, TrustAnchor, UnixTime, pem::PemObject},
    sign::SigningKey,
};
use std::{fmt, sync::Arc, time::Duration};

/// In front of what is signed, so that the signature means nothing in a TLS handshake.
const CONTEXT: &[u8] = b"meridian/v1/operator-order\0";
/// What the keys of certificates sign with, preferred first.
const SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
];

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
        let signer = self.key.choose_scheme(&SCHEMES)?;
        let signature = signer.sign(&[CONTEXT, &order].concat()).ok()?;
        Some(SignedOrder {
            order,
            certificate: self.certificate.clone(),
            signature,
        })
    }
}

/// Trusts the operators whom a deployment's authority has certified.
pub struct OperatorOrders(TrustAnchor<'static>);

impl fmt::Debug for OperatorOrders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OperatorOrders(..)")
    }
}

impl OperatorOrders {
    /// By the authority's certificate, PEM.
    pub fn from_pem(authority: &[u8]) -> Result<Self, TlsError> {
        let wrong = || TlsError::Pem("authority certificate");
        let certificate = CertificateDer::from_pem_slice(authority).map_err(|_| wrong())?;
        let anchor = webpki::anchor_from_trusted_cert(&certificate).map_err(|_| wrong())?;
        Ok(Self(anchor.to_owned()))
    }
}

impl OrderAuthority for OperatorOrders {
    fn signer(&self, signed: &SignedOrder) -> Option<OperatorKey> {
        let certificate = CertificateDer::from(signed.certificate.as_slice());
        key_pin(&certificate).ok().map(operator_key)
    }

    fn read(&self, signed: &SignedOrder) -> Option<Order> {
        let order = Order::decode(&signed.order)?;
        let certificate = CertificateDer::from(signed.certificate.as_slice());
        let parsed = webpki::EndEntityCert::try_from(&certificate).ok()?;
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        // It was valid when it signed. How old an order may be is judged by whoever goes by it.
        let at = Duration::from_millis(order.issued_at.as_millis());
        let at = UnixTime::since_unix_epoch(at);
        let usage = webpki::KeyUsage::client_auth();
        let anchors = std::slice::from_ref(&self.0);
        parsed
            .verify_for_usage(algorithms.all, anchors, &[], at, usage, None, None)
            .ok()?;
        // Nodes have certificates of the same authority.
        let is_operator = TlsPeer::from_certificate(&certificate) == Ok(TlsPeer::Operator);
        let message = [CONTEXT, &signed.order].concat();
        let verifies = |algorithm: &&dyn rustls::pki_types::SignatureVerificationAlgorithm| {
            let verified = parsed.verify_signature(*algorithm, &message, &signed.signature);
            verified.is_ok()
        };
        (is_operator && algorithms.all.iter().any(verifies)).then_some(order)
    }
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
        assert!(trusted.read(&signed).is_some());

        let node = authority.issue_node(&"us-east-1".parse().unwrap(), 1, NOW);
        assert_eq!(trusted.read(&sign(&authority, &node.unwrap())), None);
        let other = Authority::generate(NOW).unwrap();
        let stranger = other.issue_operator(NOW).unwrap();
        assert_eq!(trusted.read(&sign(&other, &stranger)), None);
        let mut altered = signed.clone();
        let last = altered.order.len() - 1;
        altered.order[last] ^= 1;
        assert_eq!(trusted.read(&altered), None);
        let mut swapped = signed;
        swapped.certificate = sign(&authority, &authority.issue_operator(NOW).unwrap()).certificate;
        assert_eq!(trusted.read(&swapped), None);
    }
}
