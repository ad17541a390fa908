use kms_state::{
    Command, InStore, KeyStore, KeyStoreChange, KeyStoreConflict, Outcome, Refusal, Restoration,
    RestoredKeys, RestoredPlace,
};
use kms_types::{
    ConnectionState, CustomKeyStoreType, Incarnation, KeyArn, KeyOrigin, XksProxyConnectivity,
};
use zeroize::Zeroizing;

use super::{
    fixture::{Fixture, OWN},
    requests::{create_key, decrypt, encrypt, schedule},
};
use crate::{
    Decision, Error, Request, Response, connect_custom_key_store, create_custom_key_store,
    create_key, delete_custom_key_store, describe_custom_key_stores, disconnect_custom_key_store,
    generate_random,
    key_stores::{KeyStoreError, KeyStores, StoreFault, StoreMembers, XksCredential},
    update_custom_key_store,
};

const ID: &str = "cks-1234567890abcdef0";

fn describe(
    id: Option<&str>,
    name: Option<&str>,
    marker: Option<&str>,
) -> describe_custom_key_stores::Request {
    let text = |text: Option<&str>| text.map(str::to_owned);
    describe_custom_key_stores::Request {
        custom_key_store_id: text(id),
        custom_key_store_name: text(name),
        limit: None,
        marker: text(marker),
    }
}

#[test]
fn a_new_region_has_no_store() {
    let mut f = Fixture::new();
    let Ok(Response::DescribeCustomKeyStores(list)) = f.call(describe(None, None, None)) else {
        panic!()
    };
    assert!(!list.truncated && list.next_marker.is_none());
    assert!(matches!(
        f.call(describe(Some(ID), Some("n"), None)),
        Err(Error::Validation(_))
    ));
    assert_eq!(
        f.call(describe(None, None, Some("m"))).unwrap_err(),
        Error::InvalidMarker
    );
}

#[test]
fn whatever_names_a_store_names_none() {
    let mut f = Fixture::new();
    let custom_key_store_id = || ID.to_owned();
    let id = || Some(ID.to_owned());
    let requests: Vec<Request> = vec![
        connect_custom_key_store::Request {
            custom_key_store_id: custom_key_store_id(),
        }
        .into(),
        disconnect_custom_key_store::Request {
            custom_key_store_id: custom_key_store_id(),
        }
        .into(),
        delete_custom_key_store::Request {
            custom_key_store_id: custom_key_store_id(),
        }
        .into(),
        update_custom_key_store::Request {
            custom_key_store_id: custom_key_store_id(),
            ..Default::default()
        }
        .into(),
        describe(Some(ID), None, None).into(),
        describe(None, Some(ID), None).into(),
        create_key::Request {
            custom_key_store_id: id(),
            ..create_key()
        }
        .into(),
        generate_random::Request {
            number_of_bytes: Some(8),
            custom_key_store_id: id(),
            recipient: None,
        }
        .into(),
    ];
    for request in requests {
        let operation = request.operation();
        assert_eq!(
            f.call(request).unwrap_err(),
            Error::CustomKeyStoreNotFound { name: ID.into() },
            "{operation}"
        );
    }
}

/// Stores that are in order whatever they are asked. Real ones are in tests/e2e/test_key_stores.py.
pub(super) struct Agreeable;

impl KeyStores for Agreeable {
    fn check(&self, _: &KeyStore) -> Result<(), StoreFault> {
        Ok(())
    }

    fn create_key(&self, _: InStore<'_>) -> Result<(), StoreFault> {
        Ok(())
    }

    fn seal(
        &self,
        _: InStore<'_>,
        _: &KeyArn,
        _: &[u8],
        text: &[u8],
    ) -> Result<Vec<u8>, StoreFault> {
        Ok(text.into())
    }

    fn open(
        &self,
        _: InStore<'_>,
        _: &KeyArn,
        _: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, StoreFault> {
        Ok(sealed.to_vec().into())
    }

    fn random(&self, _: &KeyStore, count: usize) -> Result<Zeroizing<Vec<u8>>, StoreFault> {
        Ok(vec![0; count].into())
    }
}

fn in_cluster(name: &str) -> create_custom_key_store::Request {
    create_custom_key_store::Request {
        custom_key_store_name: name.into(),
        custom_key_store_type: None,
        trust_anchor_certificate: Some("c".into()),
        members: StoreMembers {
            cluster_id: Some(format!("cluster-{name}")),
            password: Some("password".to_owned().into()),
            ..StoreMembers::default()
        },
    }
}

fn behind_proxy() -> create_custom_key_store::Request {
    create_custom_key_store::Request {
        custom_key_store_type: Some(CustomKeyStoreType::ExternalKeyStore),
        members: StoreMembers {
            endpoint: Some("https://xks.example".into()),
            path: Some("/kms/xks/v1".into()),
            credential: Some(XksCredential {
                access_key_id: "ID".into(),
                secret: "secret".to_owned().into(),
            }),
            connectivity: Some(XksProxyConnectivity::PublicEndpoint),
            ..StoreMembers::default()
        },
        ..Default::default()
    }
}

fn put(f: &mut Fixture, store: KeyStore) -> Outcome {
    f.run(Command::KeyStore(Box::new(KeyStoreChange::Put(store))))
}

/// A Region with one store, behind a proxy.
fn with_store(state: ConnectionState) -> (Fixture, KeyStore) {
    let mut f = Fixture::new();
    f.call(behind_proxy()).unwrap();
    let store = f.state.key_stores().next().unwrap().entering(state);
    assert_eq!(put(&mut f, store.clone()), Outcome::Applied);
    (f, store)
}

fn external_key(store: &KeyStore) -> create_key::Request {
    create_key::Request {
        origin: Some(KeyOrigin::ExternalKeyStore),
        custom_key_store_id: Some(store.id.clone()),
        xks_key_id: Some("k".into()),
        ..create_key()
    }
}

#[test]
fn members_must_fit_the_type() {
    let mut misfits = [
        in_cluster("a"),
        in_cluster("b"),
        behind_proxy(),
        behind_proxy(),
    ];
    misfits[0].members.cluster_id = None;
    misfits[1].members.path = behind_proxy().members.path;
    misfits[2].members.password = in_cluster("c").members.password;
    misfits[3].members.vpc_service = Some("of a public endpoint".into());
    for misfit in misfits {
        assert!(matches!(
            Fixture::new().call(misfit),
            Err(Error::Validation(_))
        ));
    }
}

#[test]
fn an_account_has_ten_stores_and_a_repeated_call_makes_none() {
    let mut f = Fixture::new();
    for name in 0..10 {
        let request = in_cluster(&name.to_string());
        assert_eq!(f.call(request.clone()).unwrap(), f.call(request).unwrap());
    }
    let full = KeyStoreError::Conflict(KeyStoreConflict::Quota);
    assert_eq!(f.call(in_cluster("more")), Err(full.into()));
}

#[test]
fn each_connection_state_allows_what_aws_allows() {
    use ConnectionState::{Connected, Connecting, Disconnected, Disconnecting, Failed};
    // Connect, Disconnect, Update of the name, Delete, CreateKey.
    for (state, allowed) in [
        (Disconnected, [true, false, true, true, false]),
        (Connecting, [true, true, false, false, false]),
        (Connected, [true, true, true, false, true]),
        (Disconnecting, [false; 5]),
        (Failed, [false, true, false, false, false]),
    ] {
        let (f, store) = with_store(state);
        let id = || store.id.clone();
        let requests: [Request; 5] = [
            connect_custom_key_store::Request {
                custom_key_store_id: id(),
            }
            .into(),
            disconnect_custom_key_store::Request {
                custom_key_store_id: id(),
            }
            .into(),
            update_custom_key_store::Request {
                custom_key_store_id: id(),
                new_custom_key_store_name: Some("new".into()),
                ..Default::default()
            }
            .into(),
            delete_custom_key_store::Request {
                custom_key_store_id: id(),
            }
            .into(),
            external_key(&store).into(),
        ];
        let refusal = |is_allowed: bool| {
            (!is_allowed).then(|| Error::from(KeyStoreError::InvalidState(state)))
        };
        assert_eq!(
            requests.map(|request| f.copy().call(request).err()),
            allowed.map(refusal)
        );
    }
}

#[test]
fn what_was_decided_before_a_disconnection_does_not_take_effect_after_it() {
    let (mut f, store) = with_store(ConnectionState::Connected);
    let Ok(Decision::Propose(late)) = f.prepare_as(OWN, external_key(&store).into()) else {
        panic!("CreateKey proposes")
    };
    put(&mut f, store.entering(ConnectionState::Disconnecting));
    let moved = Outcome::Refused(Refusal::KeyStoreMoved);
    assert_eq!(f.apply(&late.proposal), moved);
    assert_eq!(
        put(&mut f, store.entering(ConnectionState::Connected)),
        moved
    );
}

#[test]
fn a_proxy_that_opens_anything_forges_nothing() {
    let (mut f, store) = with_store(ConnectionState::Connected);
    let key = f.create(external_key(&store)).key_id;
    let Ok(Response::Encrypt(sealed)) = f.call(encrypt(&key, b"text")) else {
        panic!("it encrypts")
    };
    assert!(f.call(decrypt(&sealed.ciphertext_blob)).is_ok());
    for at in 0..sealed.ciphertext_blob.len() {
        let mut changed = sealed.ciphertext_blob.clone();
        changed[at] ^= 1;
        assert!(f.call(decrypt(&changed)).is_err(), "{at}");
    }
}

#[test]
fn nodes_log_in_one_at_a_time_and_a_dead_one_loses_its_turn() {
    let mut f = Fixture::new();
    let begin = |node| {
        Command::KeyStore(Box::new(KeyStoreChange::BeginLogin {
            token: "t".into(),
            node,
        }))
    };
    assert_eq!(f.run(begin(1)), Outcome::Applied);
    assert_eq!(f.run(begin(2)), Outcome::Refused(Refusal::KeyStoreMoved));
    f.pass_days(1);
    assert_eq!(f.run(begin(2)), Outcome::Applied);
}

#[test]
fn a_restored_region_destroys_no_key_that_the_first_may_still_use() {
    let mut first = Fixture::new();
    first.call(in_cluster("a")).unwrap();
    let store = first
        .state
        .key_stores()
        .next()
        .unwrap()
        .entering(ConnectionState::Connected);
    put(&mut first, store.clone());
    let request = create_key::Request {
        origin: Some(KeyOrigin::AwsCloudHsm),
        xks_key_id: None,
        ..external_key(&store)
    };
    let key = first.create(request).key_id;
    first.call(schedule(&key, Some(7))).unwrap();
    let mut voter = first.state.directory().unwrap().voters[first.state.region().unwrap()].clone();
    voter.incarnation = Incarnation::from_random([77; 16]);
    let with = Restoration {
        history: kms_types::HistoryId::from_random([9; 16]),
        voter,
        place: RestoredPlace::Alone,
        domain_keys: first.state.domain_keys().cloned().collect(),
        clocks: first.state.region_time(),
        keys: RestoredKeys::AsTheyWere,
    };
    let mut restored = first.copy();
    restored.state = first.state.restored(&with).unwrap().unwrap();
    assert!(!restored.state.key_store(&store.id).unwrap().is_connected());
    for (mut f, to_destroy) in [(first, 1), (restored, 0)] {
        f.pass_days(8);
        assert_eq!(f.run(Command::DestroyKey { key }), Outcome::Applied);
        assert_eq!(f.state.discarded_keys(&store.id).count(), to_destroy);
    }
}
