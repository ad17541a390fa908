//! The API over TLS.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kms_pki::api_tls::{ApiTls, ApiTlsError, Reloaded, TlsFiles, client_config};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use std::{fs, path::Path, sync::Arc, time::Duration};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{fake::*, wire};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes `<name>.pem` and `<name>.key`.
fn issue(authority: &Authority, dir: &Path, name: &str) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let certificate = params.signed_by(&key, authority).unwrap();
    fs::write(dir.join(format!("{name}.pem")), certificate.pem()).unwrap();
    fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
}

fn files(dir: &Path) -> TlsFiles {
    TlsFiles {
        cert: dir.join("api.pem"),
        key: dir.join("api.key"),
        client_ca: None,
        client_names: Vec::new(),
        plain_http: false,
    }
}

async fn connect(
    server: &Running,
    config: Arc<ClientConfig>,
) -> std::io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(server.address).await.unwrap();
    TlsConnector::from(config)
        .connect("localhost".try_into().unwrap(), stream)
        .await
}

#[tokio::test]
async fn calls_over_tls_are_known_as_such() {
    let dir = tempfile::tempdir().unwrap();
    let authority = authority();
    issue(&authority, dir.path(), "api");
    let tls = Arc::new(ApiTls::load(files(dir.path())).await.unwrap());
    let server = start_port(quick(), Some(tls)).await;
    let config = client_config(authority.pem().as_bytes()).unwrap();
    let mut stream = connect(&server, config).await.unwrap();
    let call = wire::signed(server.address, "GenerateRandom", br#"{"NumberOfBytes":3}"#);
    stream.write_all(&wire::whole(&call)).await.unwrap();
    while server.calls().is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let session = server.calls()[0].get().origin.tls.unwrap();
    assert_eq!(session.version, "TLSv1.3");
    assert_eq!(session.key_exchange, Some("X25519MLKEM768"));
    assert!(session.cipher_suite.starts_with("TLS_"), "{session:?}");
    // Plain HTTP is answered with what is wrong, and never served.
    let plain = wire::exchange(server.address, &wire::whole(&call)).await;
    assert!(
        plain.starts_with("HTTP/1.1 400") && plain.contains("speaks https"),
        "{plain}"
    );
    assert_eq!(server.calls().len(), 1);
}

#[tokio::test]
async fn http2_is_chosen_by_alpn() {
    let dir = tempfile::tempdir().unwrap();
    let authority = authority();
    issue(&authority, dir.path(), "api");
    let tls = Arc::new(ApiTls::load(files(dir.path())).await.unwrap());
    let server = start_port(quick(), Some(tls)).await;
    let mut config = (*client_config(authority.pem().as_bytes()).unwrap()).clone();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let stream = connect(&server, Arc::new(config)).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(b"h2".as_slice()));
    let io = TokioIo::new(stream);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake::<_, _, Full<Bytes>>(TokioExecutor::new(), io)
            .await
            .unwrap();
    let driver = tokio::spawn(connection);
    let mut call = wire::signed(server.address, "ListKeys", b"{}").map(Full::new);
    *call.uri_mut() = format!("https://{}/", server.address).parse().unwrap();
    call.headers_mut().remove("host");
    let answer = sender.send_request(call).await.unwrap();
    assert_eq!(answer.status(), 200);
    answer.into_body().collect().await.unwrap();
    driver.abort();
}

#[tokio::test]
async fn plain_http_beside_tls_is_known_as_plain() {
    let dir = tempfile::tempdir().unwrap();
    issue(&authority(), dir.path(), "api");
    let both = TlsFiles {
        plain_http: true,
        ..files(dir.path())
    };
    let tls = Arc::new(ApiTls::load(both).await.unwrap());
    let server = start_port(quick(), Some(tls)).await;
    let client = server.client();
    client
        .call("ListKeys", serde_json::json!({}))
        .await
        .unwrap();
    assert_eq!(server.calls()[0].get().origin.tls, None);
}

#[tokio::test]
async fn a_new_certificate_is_served_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let old = authority();
    issue(&old, dir.path(), "api");
    let tls = Arc::new(ApiTls::load(files(dir.path())).await.unwrap());
    let server = start_port(quick(), Some(tls.clone())).await;
    assert_eq!(tls.reload().await.unwrap(), Reloaded::Unchanged);
    // The certificate is written before its key: until then the old pair is served.
    let new = authority();
    let key = fs::read(dir.path().join("api.key")).unwrap();
    issue(&new, dir.path(), "api");
    let new_key = fs::read(dir.path().join("api.key")).unwrap();
    fs::write(dir.path().join("api.key"), key).unwrap();
    assert!(matches!(tls.reload().await, Err(ApiTlsError::Unusable(_))));
    let trusts = |authority: &Authority| client_config(authority.pem().as_bytes()).unwrap();
    connect(&server, trusts(&old)).await.unwrap();
    fs::write(dir.path().join("api.key"), new_key).unwrap();
    assert_eq!(tls.reload().await.unwrap(), Reloaded::Changed);
    connect(&server, trusts(&new)).await.unwrap();
    assert!(connect(&server, trusts(&old)).await.is_err());
}

#[tokio::test]
async fn clients_need_a_certificate_where_one_is_asked_for() {
    let dir = tempfile::tempdir().unwrap();
    let authority = authority();
    issue(&authority, dir.path(), "api");
    issue(&authority, dir.path(), "client");
    fs::write(dir.path().join("ca.pem"), authority.pem()).unwrap();
    let asking = TlsFiles {
        client_ca: Some(dir.path().join("ca.pem")),
        ..files(dir.path())
    };
    let tls = Arc::new(ApiTls::load(asking).await.unwrap());
    let server = start_port(quick(), Some(tls)).await;
    let call = wire::signed(server.address, "ListKeys", b"{}");
    let call = wire::head(&call, "connection: close\r\ncontent-length: 2\r\n\r\n{}");
    // TLS 1.3 tells a client of its refusal only after the handshake.
    if let Ok(mut stream) =
        connect(&server, client_config(authority.pem().as_bytes()).unwrap()).await
    {
        let _ = stream.write_all(&call).await;
        let mut answer = Vec::new();
        let read = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut answer);
        assert!(
            timeout(Duration::from_secs(5), read)
                .await
                .unwrap()
                .is_err()
        );
    }
    assert!(server.calls().is_empty());

    let mut roots = RootCertStore::empty();
    roots.add(authority.der().clone()).unwrap();
    let read = |name: &str| fs::read(dir.path().join(name)).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(&read("client.pem")).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(&read("client.key")).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .unwrap();
    let mut stream = connect(&server, Arc::new(config)).await.unwrap();
    stream.write_all(&call).await.unwrap();
    let mut answer = Vec::new();
    let read = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut answer);
    timeout(Duration::from_secs(5), read)
        .await
        .unwrap()
        .unwrap();
    assert!(answer.starts_with(b"HTTP/1.1 200"));
}

#[tokio::test]
async fn a_handshake_that_never_ends_is_a_stranger_s() {
    let dir = tempfile::tempdir().unwrap();
    issue(&authority(), dir.path(), "api");
    let tls = Arc::new(ApiTls::load(files(dir.path())).await.unwrap());
    let server = start_port(quick(), Some(tls)).await;
    for begun in [b"".as_slice(), &[22, 3, 1, 2, 0, 1]] {
        // `exchange` fails unless the server closes.
        let answer = wire::exchange(server.address, begun).await;
        assert!(!answer.contains("200 OK"), "{answer}");
    }
}
