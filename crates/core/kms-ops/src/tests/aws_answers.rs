//! Answers that were recorded from the service itself, where its documentation says something else
//! or nothing (docs/reference/compatibility.md).

use kms_state::Membership;
use kms_types::{EncryptionAlgorithm, KeySpec, KeyState, KeyUsage, Operation};

use super::{fixture::*, requests::*};
use crate::{AliasRule, Decision, Denial, Error, Response};

fn sealed(f: &mut Fixture, key: &kms_types::KeyId) -> Vec<u8> {
    match f.call(encrypt(key, b"x")) {
        Ok(Response::Encrypt(sealed)) => sealed.ciphertext_blob,
        other => panic!("{other:?}"),
    }
}

fn is_not_visible(error: &Error) -> bool {
    matches!(
        error,
        Error::AccessDenied {
            reason: Denial::NotVisible,
            ..
        }
    )
}

#[test]
fn a_parked_key_shows_its_public_half() {
    let mut f = Fixture::new();
    let spec = create_key_of(KeySpec::EccNistP256, KeyUsage::SignVerify);
    let key = f.create(spec).key_id;
    f.call(disable(&key)).unwrap();
    f.call(get_public_key(&key)).unwrap();
    f.call(schedule(&key, Some(7))).unwrap();
    assert!(f.call(get_public_key(&key)).is_err());
    // It never rotates, and may be told not to.
    let other = f.create(create_key_of(KeySpec::Rsa2048, KeyUsage::SignVerify));
    f.call(disable_rotation(&other.key_id)).unwrap();
    assert!(matches!(
        f.call(enable_rotation(&other.key_id, None)),
        Err(Error::CannotRotate { .. })
    ));
}

#[test]
fn pairs_of_a_context_are_whole() {
    let mut f = Fixture::new();
    let key = f.single().key_id;
    for pair in [("tenant", ""), ("", "x")] {
        let request = crate::encrypt::Request {
            encryption_context: context(&[pair, ("a", "b")]),
            ..encrypt(&key, b"x")
        };
        let text = "Invalid EncryptionContext".to_owned();
        assert_eq!(f.call(request).unwrap_err(), Error::Validation(text));
        let blob = sealed(&mut f, &key);
        let request = crate::decrypt::Request {
            encryption_context: context(&[pair]),
            ..decrypt(&blob)
        };
        assert_eq!(
            f.call(request).unwrap_err(),
            Error::Validation("Invalid EncryptionContext".into())
        );
    }
}

#[test]
fn new_aliases_have_no_colon() {
    let mut f = Fixture::new();
    let key = f.single().key_id;
    assert_eq!(
        f.call(create_alias("alias/my:alias", &key)).unwrap_err(),
        Error::InvalidAliasName {
            name: "alias/my:alias".into(),
            rule: AliasRule::Characters
        }
    );
}

/// The role counts before the state: nobody is told to come back for nothing.
#[test]
fn a_replica_that_is_still_made_is_no_primary() {
    let mut primary = Fixture::new();
    let mut replica = Fixture::in_region("eu-west-1");
    let key = primary.multi().key_id;
    primary.call(replicate(&key, "eu-west-1")).unwrap();
    replica.learn(&primary.committed(&key));
    let arn = match replica.call(describe(&key)) {
        Ok(Response::DescribeKey(shown)) => {
            assert_eq!(shown.key_metadata.key_state, KeyState::Creating);
            shown.key_metadata.arn
        }
        other => panic!("{other:?}"),
    };
    for (request, operation) in [
        (replicate(&key, "us-east-1").into(), Operation::ReplicateKey),
        (
            update_primary(&key, "eu-west-1").into(),
            Operation::UpdatePrimaryRegion,
        ),
    ] {
        let request: crate::Request = request;
        let arn = arn.clone();
        assert_eq!(
            replica.call(request).unwrap_err(),
            Error::NotPrimary { arn, operation }
        );
    }
    let elsewhere = primary.call(update_primary(&key, "us-east-1")).unwrap_err();
    let text = format!("{key} does not have a replica key in the specified Region.");
    assert_eq!(elsewhere, Error::Validation(text));
    let single = primary.single();
    assert_eq!(
        primary
            .call(replicate(&single.key_id, "eu-west-1"))
            .unwrap_err(),
        Error::NotMultiRegion { arn: single.arn }
    );
}

/// AWS refuses it as if the call were made on the replica.
#[test]
fn a_replica_that_is_parked_or_leaving_is_no_next_primary() {
    let mut primary = Fixture::new();
    let key = primary.multi().key_id;
    primary.call(replicate(&key, "eu-west-1")).unwrap();
    let mut record = primary.committed(&key);
    let replica = record.members.get_mut(&region("eu-west-1")).unwrap();
    *replica = Membership::Active;
    record.version.n += 1;
    primary.commit(&record);
    let request = update_primary(&key, "eu-west-1").into();
    let Ok(Decision::Propose(pending)) = primary.prepare_as(OWN, request) else {
        panic!("nothing is proposed");
    };
    let copy = pending.elsewhere.unwrap();
    assert_eq!(copy.arn.region, region("eu-west-1"));
    assert_eq!(
        copy.check(KeyState::Disabled),
        Err(Error::Disabled {
            arn: copy.arn.clone()
        })
    );
    assert_eq!(
        copy.check(KeyState::PendingDeletion),
        Err(Error::invalid_state(&copy.arn, KeyState::PendingDeletion))
    );
    // These end by themselves, or do not matter to a primary.
    for state in [
        KeyState::Enabled,
        KeyState::Updating,
        KeyState::PendingImport,
    ] {
        assert_eq!(copy.check(state), Ok(()));
    }
}

/// Whatever key the request names.
#[test]
fn a_blob_of_another_region_is_not_seen() {
    let mut here = Fixture::new();
    let mut there = Fixture::in_region("eu-west-1");
    let own = here.single();
    let foreign = there.single();
    let blob = sealed(&mut there, &foreign.key_id);
    for key in [
        None,
        Some(foreign.arn.to_string()),
        Some(own.arn.to_string()),
    ] {
        let request = crate::decrypt::Request {
            key_id: key,
            ..decrypt(&blob)
        };
        let error = here.call(request).unwrap_err();
        assert!(is_not_visible(&error), "{error}");
    }
    let request = crate::decrypt::Request {
        encryption_algorithm: Some(EncryptionAlgorithm::RsaesOaepSha256),
        ..decrypt(&blob)
    };
    let text = "KeyId must not be null".to_owned();
    assert_eq!(here.call(request).unwrap_err(), Error::Validation(text));
}

#[test]
fn names_that_are_nearly_arns() {
    let mut f = Fixture::new();
    let key = f.single();
    let of_nobody = key.arn.to_string().replace(OWN, "account");
    assert!(is_not_visible(&f.call(describe(&of_nobody)).unwrap_err()));
    let grant = "0".repeat(64).parse().unwrap();
    assert!(is_not_visible(
        &f.call(retire(&key.arn, &grant)).unwrap_err()
    ));
    let input = key.key_id.to_string();
    assert_eq!(
        f.call(retire(&key.key_id, &grant)).unwrap_err(),
        Error::InvalidArn { input }
    );
}

/// Infrastructure as code makes a grant again, and finds it under the id that it knows.
#[test]
fn a_named_grant_has_one_id_for_ever() {
    let mut f = Fixture::new();
    let key = f.single().key_id;
    let request = |name: Option<&str>| crate::create_grant::Request {
        key_id: key.to_string(),
        grantee_principal: Some("arn:aws:iam::111122223333:root".into()),
        operations: vec![kms_types::GrantOperation::Encrypt],
        name: name.map(str::to_owned),
        ..crate::create_grant::Request::default()
    };
    let mut made_again = |name: Option<&str>| {
        [(); 2].map(|()| {
            let Ok(Response::CreateGrant(made)) = f.call(request(name)) else {
                panic!()
            };
            f.call(revoke(&key, &made.grant_id)).unwrap();
            made.grant_id
        })
    };
    let [first, second] = made_again(Some("n"));
    assert_eq!(first, second);
    let [first, second] = made_again(None);
    assert_ne!(first, second);
}
