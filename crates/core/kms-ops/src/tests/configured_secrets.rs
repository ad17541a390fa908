//! Root secrets under an operator who misses nodes and puts old files back (invariant B8).

use kms_crypto::sigv4::SigningSecret;
use kms_state::Outcome;
use kms_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

use super::{fixture::*, region_secrets::follow};
use crate::iam::{self, ConfiguredSecret, FileSync, SecretStanding};

const ID: &str = "ROOT";

fn standing(region: &mut Fixture, node: NodeId, secret: &str) -> SecretStanding {
    let (env, state) = region.env();
    let stored = iam::access_key_signer(state, &env, ID);
    ConfiguredSecret { id: ID, secret }.standing(state, node, stored.as_ref())
}

/// Starts a node with a secret in its file, and lets it lead.
fn start(region: &mut Fixture, node: NodeId, secret: &str) {
    let file = [ConfiguredSecret { id: ID, secret }];
    loop {
        let (mut env, state) = region.env();
        let FileSync::Propose(command) = iam::sync_configured_secrets(state, &mut env, node, &file)
        else {
            break;
        };
        assert_eq!(region.run(*command), Outcome::Applied);
    }
    if standing(region, node, secret).may_renew() {
        let (mut env, state) = region.env();
        for renewal in iam::access_key_renewals(state, &mut env, node, &file, None, 1) {
            assert_eq!(region.apply(&renewal), Outcome::Applied);
        }
    }
}

/// Returns `true` if a node with `in_file` verifies a signature that a client makes with `secret`.
fn works(region: &mut Fixture, node: NodeId, in_file: &str, secret: &str) -> bool {
    if standing(region, node, in_file).is_accepted() {
        return in_file == secret;
    }
    let (env, state) = region.env();
    let name = state.region().unwrap().as_str();
    let sign = |key: SigningSecret| key.request_key(START, name, "kms").unwrap().sign("request");
    sign(iam::access_key_signer(state, &env, ID).unwrap())
        == sign(SigningSecret::whole(secret.to_owned().into()))
}

/// Tries every sequence of three starts. Node 3 is new at its first start.
#[test]
fn only_an_edit_replaces_the_secret_and_never_by_an_earlier_one() {
    let secrets = ["a", "b", "c"];
    let mut founded = Fixture::new();
    (1..=2).for_each(|node| start(&mut founded, node, "a"));
    let mut exercised = BTreeSet::new();
    for sequence in 0..9_usize.pow(3) {
        let mut home = founded.copy();
        let mut files = BTreeMap::from([(1, "a"), (2, "a")]);
        let mut versions = vec!["a"];
        for choice in [sequence % 9, sequence / 9 % 9, sequence / 81] {
            let node = [1, 2, 3][choice % 3];
            let secret = secrets[choice / 3];
            exercised.insert(match files.insert(node, secret) {
                None => "new node",
                Some(before) if before == secret => "unchanged",
                Some(_) if versions.contains(&secret) => "used before",
                Some(_) => {
                    versions.push(secret);
                    "replaced"
                }
            });
            start(&mut home, node, secret);
        }
        for (node, in_file) in files {
            let current = versions.last().unwrap();
            assert!(
                works(&mut home, node, in_file, current),
                "sequence {sequence}, node {node}"
            );
        }
    }
    assert_eq!(exercised.len(), 4);
}

#[test]
fn another_region_follows_the_home_whatever_its_files_have() {
    let mut home = Fixture::new();
    let mut other = Fixture::in_region("eu-west-1");
    for secret in ["a", "b"] {
        start(&mut home, 1, secret);
    }
    follow(&home, &mut other);
    for (in_file, expected) in [
        ("a", SecretStanding::Retired),
        ("b", SecretStanding::Current),
        ("c", SecretStanding::Superseded),
    ] {
        start(&mut other, 1, in_file);
        assert_eq!(standing(&mut other, 1, in_file), expected);
        assert!(works(&mut other, 1, in_file, "b"));
    }
}

#[test]
fn a_secret_that_an_earlier_release_has_stored_again_is_recognized() {
    let mut home = Fixture::new();
    for secret in ["a", "b"] {
        start(&mut home, 1, secret);
    }
    let (mut env, state) = home.env();
    assert!(!iam::keeps_retired_secret(state, &env, ID));
    let old_file = [ConfiguredSecret {
        id: ID,
        secret: "a",
    }];
    for renewal in iam::access_key_renewals(state, &mut env, 1, &old_file, None, 1) {
        home.apply(&renewal);
    }
    assert_eq!(standing(&mut home, 1, "a"), SecretStanding::Revived);
    let (env, state) = home.env();
    assert!(iam::keeps_retired_secret(state, &env, ID));
}
