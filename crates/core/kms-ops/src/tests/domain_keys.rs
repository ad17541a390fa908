use kms_state::{Command, CreateKey, Outcome};
use kms_types::{
    GrantOperation, KeyId, KeyIdKind, KeySpec, KeyUsage, MacAlgorithm, limits::IMPORT_PARAMETERS_MS,
};

use super::{
    fixture::{FOREIGN, Fixture, OWN},
    requests::{create_grant, create_key_of, decrypt, encrypt, generate_mac, rotate, verify_mac},
};
use crate::{Response, cryptography::material, rewrap_batch};

/// Goes through all keys; how many batches there were, and how many materials did not open.
fn rewrap_all(f: &mut Fixture) -> (usize, u64) {
    let mut batches = 0;
    let mut unopened = 0;
    let mut after = None;
    loop {
        let (mut env, view) = f.env();
        let batch = rewrap_batch(view, &mut env, 1, after);
        unopened += batch.unopened;
        if let Some(proposal) = batch.proposal {
            batches += 1;
            assert_eq!(f.apply(&proposal), Outcome::Applied);
        }
        after = batch.next;
        if after.is_none() {
            return (batches, unopened);
        }
    }
}

/// Domain key 1 goes, and with it what this node has of it.
fn retire_the_first(f: &mut Fixture) {
    let now = f.state.region_time().plus_millis(IMPORT_PARAMETERS_MS + 1);
    f.run(Command::Tick { now });
    let retired = f.run(Command::RetireDomainKey { version: 1 });
    assert_eq!(retired, Outcome::Applied);
    f.close_domain_key(1);
}

#[test]
fn every_material_comes_under_the_next_domain_key_and_opens_what_it_sealed() {
    let mut f = Fixture::new();
    let keys = [f.single(), f.multi()];
    let sealed = keys.clone().map(|key| {
        let Ok(Response::Encrypt(sealed)) = f.call(encrypt(&key.key_id, b"secret")) else {
            panic!("nothing is sealed");
        };
        f.call(rotate(&key.key_id)).unwrap();
        sealed.ciphertext_blob
    });
    let hmac = f.create(create_key_of(KeySpec::Hmac256, KeyUsage::GenerateVerifyMac));
    let algorithm = MacAlgorithm::HmacSha256;
    let Ok(Response::GenerateMac(mac)) = f.call(generate_mac(&hmac.key_id, algorithm)) else {
        panic!("no tag");
    };
    f.add_domain_key(2);
    let before = f.state.materials_under(1);
    assert!(before >= 4, "{before}: a rotated key has two");
    assert_eq!(rewrap_all(&mut f), (1, 0));
    let under = [1, 2].map(|version| f.state.materials_under(version));
    assert_eq!(under, [0, before]);
    retire_the_first(&mut f);
    for blob in sealed {
        assert!(f.call(decrypt(&blob)).is_ok());
    }
    let verified = f.call(verify_mac(&hmac.key_id, algorithm, &mac.mac));
    assert!(verified.is_ok());
    assert_eq!(rewrap_all(&mut f), (0, 0), "nothing is left to do");
}

#[test]
fn batches_are_bounded_and_what_does_not_open_stays_as_it_is() {
    let mut f = Fixture::new();
    for n in 1..=300_u128 {
        let key = KeyId::from_random(KeyIdKind::SingleRegion, n.to_be_bytes());
        let (mut env, _) = f.env();
        let material = material::draw(&mut env, &key, KeySpec::SymmetricDefault).unwrap();
        let create = CreateKey::symmetric(OWN.parse().unwrap(), key, material);
        f.run(Command::CreateKey(Box::new(create)));
    }
    let all = f.state.materials_under(1);
    f.add_domain_key(2);
    assert_eq!(rewrap_all(&mut f), (2, 0));
    f.add_domain_key(3);
    f.close_domain_key(2);
    assert_eq!(rewrap_all(&mut f), (0, all));
    assert_eq!(f.state.materials_under(2), all);
}

/// Clients may keep a grant token and send it with every call.
#[test]
fn a_grant_token_outlives_the_domain_key_that_made_it() {
    let mut f = Fixture::new();
    let key = f.single();
    let grant = create_grant(&key.arn, FOREIGN, &[GrantOperation::Encrypt]);
    let Ok(Response::CreateGrant(granted)) = f.call(grant) else {
        panic!("no grant");
    };
    f.add_domain_key(2);
    rewrap_all(&mut f);
    retire_the_first(&mut f);
    let with_token = crate::encrypt::Request {
        grant_tokens: vec![granted.grant_token.clone()],
        ..encrypt(&key.arn, b"x")
    };
    assert!(f.call_as(FOREIGN, with_token).is_ok());
}
