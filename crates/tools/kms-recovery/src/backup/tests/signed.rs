//! Signed backups in a location to which others can add files.

mod readmission;

use kms_pki::{
    TlsIdentity,
    authority::{Authority, Issued, issuer::RegionIssuer},
};

use super::*;

/// Every certificate of these tests has long expired.
const ISSUED_AT: Timestamp = Timestamp::from_millis(1_000_000_000_000);

fn identity(authority: &Authority, issued: &Issued) -> Arc<TlsIdentity> {
    let own = TlsIdentity::from_pem(
        authority.certificate_pem(),
        &issued.certificate_pem,
        &issued.key_pem,
    );
    Arc::new(own.unwrap())
}

fn node(authority: &Authority) -> Arc<TlsIdentity> {
    identity(
        authority,
        &authority.issue_node(&region(), 1, ISSUED_AT).unwrap(),
    )
}

/// Writes a full backup and an increment, and deletes nothing.
async fn write_chain(site: &mut Site, signer: Option<Arc<TlsIdentity>>) -> ChainWriter {
    let retention = Retention {
        keep: std::num::NonZeroU32::MAX,
        every_s: 0,
    };
    let recipients = [recovery_key().public().clone()].into();
    let mut writer = ChainWriter::new(
        site.archive.clone(),
        recipients,
        retention,
        RegionMode::Production,
    );
    writer.signer = signer;
    site.create_key();
    writer
        .write_whole(site.log.applied(), new_domain_keys())
        .await
        .unwrap();
    extend(site, &mut writer).await;
    writer
}

async fn extend(site: &mut Site, writer: &mut ChainWriter) {
    site.create_key();
    writer
        .write_changes(site.log.applied(), new_domain_keys())
        .await
        .unwrap();
}

/// Returns the key count and the authenticity of each history, newest first.
async fn histories(site: &Site, authority: &Authority) -> Vec<(u64, &'static str)> {
    let selection = Selection {
        sources: vec![BackupSource {
            archive: site.archive.clone(),
            name: None,
        }],
        authorities: authority.certificate_pem().into(),
        ..Selection::default()
    };
    let found = selection
        .histories(&[recovery_key()], &|_| {})
        .await
        .unwrap();
    let names: BTreeSet<_> = found.iter().map(|it| it.summary.name.clone()).collect();
    assert_eq!(names.len(), found.len());
    // The doubt stays with the state, which an operator may choose.
    assert!(
        found
            .iter()
            .all(|it| it.newest.as_ref().unwrap().doubt == it.summary.doubt)
    );
    let states = found.into_iter().map(|it| it.newest.unwrap());
    states
        .map(|it| (it.about.keys, it.authenticity.as_str()))
        .collect()
}

#[tokio::test]
async fn an_upgrade_other_leaders_and_renewed_certificates_stay_one_history() {
    let mut site = Site::new();
    let authority = Authority::generate(ISSUED_AT).unwrap();
    write_chain(&mut site, None).await;
    assert_eq!(histories(&site, &authority).await, [(2, "unsigned")]);
    write_chain(&mut site, Some(node(&authority))).await;

    let first = authority.issue_node(&region(), 2, ISSUED_AT).unwrap();
    let expiry = kms_pki::end_of_certificate(first.certificate_pem.as_bytes()).unwrap();
    let issuer = authority.issue_issuer(&region(), expiry).unwrap();
    issuer.write(site.dir.path(), "issuer").unwrap();
    let issuer = RegionIssuer::load(&region(), &site.dir.path().join("issuer.pem")).unwrap();
    let mut writer = write_chain(&mut site, Some(identity(&authority, &first))).await;
    writer.signer = Some(identity(
        &authority,
        &issuer.renew(&first, expiry).unwrap().unwrap(),
    ));
    extend(&mut site, &mut writer).await;
    assert_eq!(histories(&site, &authority).await, [(7, "signed")]);
}

#[tokio::test]
async fn a_forged_backup_or_increment_does_not_hide_the_signed_state() {
    let authority = Authority::generate(ISSUED_AT).unwrap();
    let stranger = node(&Authority::generate(ISSUED_AT).unwrap());
    let removed = node(&authority);
    for (forger, shown) in [
        (None, "unsigned"),
        (Some(stranger), "unknown authority"),
        (Some(removed.clone()), "signed"),
    ] {
        let mut site = Site::new();
        site.log
            .state
            .replace_nodes(&[removed.key()].into(), &[].into());
        let mut writer = write_chain(&mut site, Some(node(&authority))).await;
        site.log
            .state
            .replace_nodes(&[].into(), &[removed.key()].into());
        writer.signer = forger.clone();
        extend(&mut site, &mut writer).await;
        assert_eq!(
            histories(&site, &authority).await,
            [(3, "unsigned"), (2, "signed")]
        );
        write_chain(&mut site, forger).await;
        assert_eq!(
            histories(&site, &authority).await,
            [(5, shown), (2, "signed")]
        );
    }
}

#[test]
fn a_signature_holds_only_for_its_header_its_content_and_a_node_of_its_region() {
    let authority = Authority::generate(ISSUED_AT).unwrap();
    let id = |n: u8| kms_state::decode(&kms_state::encode(&[n; 32])).unwrap();
    let verifies = |signer: &TlsIdentity, named: &TlsIdentity, header, content: &[u8]| {
        let mut file = Vec::new();
        signature::write(signer, id(1), |out| out.write_all(b"state"), &mut file).unwrap();
        file.extend(content);
        let provenance = Provenance {
            signer: Some(named.key()),
            ..Provenance::default()
        };
        let about = about(&Site::new().log.applied(), None, None)
            .unwrap()
            .with_provenance(provenance);
        let read = |input: &mut dyn io::Read| io::read_to_string(input).map_err(BackupError::from);
        signature::read(&mut file.as_slice(), (id(header), &about), "", read).is_ok()
    };
    let own = node(&authority);
    assert!(verifies(&own, &own, 1, b"state"));
    assert!(!verifies(&own, &own, 2, b"state"));
    assert!(!verifies(&own, &own, 1, b"other"));
    assert!(!verifies(&node(&authority), &own, 1, b"state"));
    let elsewhere = authority.issue_node(&"eu-west-1".parse().unwrap(), 1, ISSUED_AT);
    for issued in [elsewhere, authority.issue_operator(ISSUED_AT)] {
        let other = identity(&authority, &issued.unwrap());
        assert!(!verifies(&other, &other, 1, b"state"));
    }
}
