//! Ids and materials that a test fixes.

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{
    fixture::*,
    requests::{decrypt, encrypt, schedule},
};
use crate::{Error, KeyMetadata, Response, Tag, create_key};

const ID: &str = "1234abcd-12ab-34cd-56ef-1234567890ab";

fn create(
    f: &mut Fixture,
    tags: &[(&str, &str)],
    multi_region: bool,
) -> Result<KeyMetadata, Error> {
    let tags = tags.iter().map(|(key, value)| Tag {
        tag_key: (*key).into(),
        tag_value: (*value).into(),
    });
    let request = create_key::Request {
        tags: tags.collect(),
        multi_region,
        ..Default::default()
    };
    match f.call(request)? {
        Response::CreateKey(made) => Ok(made.key_metadata),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_recorded_ciphertext_opens_in_a_new_cluster() {
    let material = STANDARD.encode([7; 32]);
    let tags = [("_custom_id_", ID), ("_custom_key_material_", &*material)];
    let new = || {
        let mut f = Fixture::new();
        f.settings.is_local = true;
        assert_eq!(create(&mut f, &tags, false).unwrap().key_id.to_string(), ID);
        f
    };
    let Ok(Response::Encrypt(sealed)) = new().call(encrypt(&ID, b"fixture")) else {
        panic!()
    };
    let mut later = new();
    assert!(later.call(decrypt(&sealed.ciphertext_blob)).is_ok());
    let key = later.state.key(&ID.parse().unwrap()).unwrap();
    let names: Vec<_> = key.tags.keys().collect();
    assert_eq!(names, ["_custom_id_"], "material is no tag");
}

#[test]
fn what_cannot_be_fixed_is_refused() {
    let mut f = Fixture::new();
    f.settings.is_local = true;
    create(&mut f, &[("_custom_id_", ID)], false).unwrap();
    let mut refused = |tags: &[(&str, &str)], multi_region| match create(&mut f, tags, multi_region)
    {
        Err(Error::Validation(text)) => text,
        other => panic!("{other:?}"),
    };
    assert!(refused(&[("_custom_id_", ID)], false).contains("exists"));
    assert!(refused(&[("_custom_id_", "x")], false).contains("not a valid key id"));
    assert!(refused(&[("_custom_id_", ID)], true).contains("mrk-"));
    let foreign =
        kms_state::multi_region_key_id(&"eu-west-1".parse().unwrap(), [7; 16]).to_string();
    assert!(refused(&[("_custom_id_", &foreign)], true).contains("Region that created"));
    assert!(refused(&[("_custom_key_material_", "c2VjcmV0")], false).contains("base64"));
    for (bytes, reason) in [(16, "exactly 32 bytes"), (13_000, "exceeds 16384 bytes")] {
        let material = STANDARD.encode(vec![7; bytes]);
        let text = refused(&[("_custom_key_material_", &material)], false);
        assert!(
            text.contains(reason) && !text.contains(&material[..8]),
            "{text}"
        );
    }
}

#[test]
fn an_id_may_be_in_capitals_and_the_identity_home_takes_any_multi_region_id() {
    let mut f = Fixture::new();
    f.settings.is_local = true;
    for (id, multi_region) in [(ID, false), ("mrk-1234abcd12ab34cd56ef1234567890ab", true)] {
        let made = create(&mut f, &[("_custom_id_", &id.to_uppercase())], multi_region);
        assert_eq!(made.unwrap().key_id.to_string(), id);
    }
}

#[test]
fn the_id_of_a_deleted_key_is_refused() {
    let mut f = Fixture::new();
    f.settings.is_local = true;
    let tags = [("_custom_id_", ID)];
    let key = create(&mut f, &tags, false).unwrap().key_id;
    f.call(schedule(&key, Some(7))).unwrap();
    f.pass_days(8);
    f.run(kms_state::Command::DestroyKey { key });
    let refused = create(&mut f, &tags, false);
    assert!(matches!(refused, Err(Error::Validation(text)) if text.contains("deleted key")));
}

/// Elsewhere they are tags, as in AWS KMS: nobody who may tag a key chooses its material.
#[test]
fn a_deployment_draws_every_id() {
    let mut f = Fixture::new();
    assert_ne!(
        create(&mut f, &[("_custom_id_", ID)], false)
            .unwrap()
            .key_id
            .to_string(),
        ID
    );
}
