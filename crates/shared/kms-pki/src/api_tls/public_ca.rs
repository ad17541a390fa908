//! Recognizes the certificate authorities that sell or give certificates to anyone.

use rustls::pki_types::{CertificateDer, pem::PemObject};

/// Returns `true` if `pem` has a root in Mozilla's list, or an intermediate that one has issued.
pub fn has_public_ca(pem: &[u8]) -> bool {
    let mut certificates = CertificateDer::pem_slice_iter(pem).flatten();
    certificates.any(|it| is_public(&it))
}

/// Searches for each root's encoded name, because TLS accepts certificates that a parser refuses.
fn is_public(certificate: &[u8]) -> bool {
    webpki_roots::TLS_SERVER_ROOTS.iter().any(|root| {
        let mut parts = certificate.windows(root.subject.len());
        parts.any(|part| part == &*root.subject)
    })
}

#[cfg(test)]
mod tests {
    use crate::api_tls::{ApiTlsError, Contents, TlsFiles};
    use rcgen::{CertificateParams, CertifiedIssuer, DistinguishedName, DnType, DnValue, KeyPair};

    fn named(common_name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, text) in [
            (DnType::CountryName, "US"),
            (DnType::OrganizationName, "Amazon"),
            (DnType::CommonName, common_name),
        ] {
            let text = DnValue::PrintableString(text.try_into().unwrap());
            params.distinguished_name.push(kind, text);
        }
        params
    }

    #[test]
    fn a_public_root_or_its_intermediate_needs_client_names() {
        let key = KeyPair::generate().unwrap();
        let root = |name| CertifiedIssuer::self_signed(named(name), &key).unwrap();
        let public = root("Amazon Root CA 1");
        let private = root("Payments");
        let below = |root| named("Issuing").signed_by(&key, root).unwrap().pem();
        // RFC 5280 allows 20 bytes.
        let mut irregular = named("Issuing");
        irregular.serial_number = Some(vec![1; 30].into());
        for (authorities, is_public) in [
            (irregular.signed_by(&key, &public).unwrap().pem(), true),
            (private.pem(), false),
            (below(&private), false),
            (public.pem(), true),
            (below(&public), true),
            (private.pem() + &public.pem(), true),
        ] {
            let contents = Contents {
                cert: private.pem().into(),
                key: key.serialize_pem().into_bytes().into(),
                client_ca: Some(authorities.into()),
            };
            let mut files = TlsFiles {
                cert: "api.pem".into(),
                key: "api.key".into(),
                client_ca: Some("clients.pem".into()),
                client_names: Vec::new(),
                plain_http: false,
            };
            match contents.configs(&files) {
                Ok(_) => assert!(!is_public),
                Err(ApiTlsError::PublicClientAuthority(_)) => assert!(is_public),
                Err(other) => panic!("{other}"),
            }
            files.client_names.push("app.example.com".into());
            contents.configs(&files).unwrap();
        }
    }
}
