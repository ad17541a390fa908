//! Generates what happens to an agent.

use kms_types::{Operation, UsageOperation};
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

use crate::kms::{Denied, FALLBACK, HOME, Key, KeyState, arn};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Naming {
    Id,
    Arn,
    ForeignArn,
    Alias,
    AliasArn,
    /// Leaves the name out where a ciphertext allows it.
    Omitted,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Outage {
    None,
    Down,
    Failing,
    Silent,
    /// Responds after the deadline.
    Late,
}

#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) operation: Operation,
    /// Two keys of one account for ReEncrypt, and otherwise one.
    pub(crate) keys: Vec<(Key, Naming)>,
    pub(crate) extra_member: Option<&'static str>,
    pub(crate) is_opaque: bool,
}

impl Naming {
    pub(crate) fn is_alias(self) -> bool {
        matches!(self, Self::Alias | Self::AliasArn)
    }
}

impl Request {
    pub(crate) fn account(&self) -> u8 {
        self.keys[0].0.account
    }

    pub(crate) fn has_alias(&self) -> bool {
        self.keys.iter().any(|(_, naming)| naming.is_alias())
    }

    pub(crate) fn body(&self, region: usize) -> Value {
        let mut body = json!({});
        let has_ciphertext = matches!(self.operation, Operation::Decrypt | Operation::ReEncrypt);
        if has_ciphertext {
            body["CiphertextBlob"] = self.keys[0].0.ciphertext(self.is_opaque).into();
        }
        let members: &[_] = match self.operation {
            Operation::ReEncrypt => &["SourceKeyId", "DestinationKeyId"],
            _ => &["KeyId"],
        };
        for (member, (key, naming)) in members.iter().zip(&self.keys) {
            body[member] = Value::from(match naming {
                Naming::Omitted if has_ciphertext && *member == members[0] => continue,
                Naming::Id | Naming::Omitted => key.id(),
                Naming::Arn => key.arn(region),
                Naming::ForeignArn => key.arn(FALLBACK),
                Naming::Alias => "alias/app".to_owned(),
                Naming::AliasArn => arn(region, key.account, "alias/app"),
            });
        }
        match self.extra_member {
            Some("MessageType") => body["MessageType"] = "DIGEST".into(),
            Some(member) => body[member] = json!({"a": "b"}),
            None => {}
        }
        body
    }
}

#[derive(Debug, Clone)]
pub(crate) enum Step {
    /// The index of a request, and the outage in each Region.
    Send(usize, [Outage; 2]),
    SetState(usize, Key, KeyState),
    SetPolicy(usize, Key, Denied),
    /// Deletes the alias if the Region does not have the key.
    MoveAlias(usize, Key),
    MoveAliasThroughAgent(Key),
    DeleteAccessKey(u8),
    RenewCredentials,
    Restart,
}

#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) has_directory: bool,
    pub(crate) trusts_fallback: bool,
    pub(crate) pin: Option<Key>,
    /// Few, so that each is repeated.
    pub(crate) requests: Vec<Request>,
    pub(crate) steps: Vec<Step>,
}

const REQUESTS: usize = 8;
const EXTRA_MEMBERS: &[&str] = &["EncryptionContext", "MessageType", "Recipient"];

pub(crate) fn scenario() -> impl Strategy<Value = Scenario> {
    let pin = proptest::option::weighted(0.3, key());
    let parts = (
        any::<[bool; 2]>(),
        pin,
        vec(request(), REQUESTS),
        vec(step(), 1..120),
    );
    parts.prop_map(
        |([has_directory, trusts_fallback], pin, requests, steps)| Scenario {
            has_directory,
            trusts_fallback,
            pin: pin.filter(|key| key.is_shared()),
            requests,
            steps,
        },
    )
}

fn key() -> impl Strategy<Value = Key> {
    let parts = (select(&[1, 1, 1, 2]), select(&[0, 0, 0, 0, 0, 1, 1, 2, 3]));
    parts.prop_map(|(account, number)| Key { account, number })
}

pub(crate) fn may_fail_over(operation: Operation) -> bool {
    UsageOperation::of(operation).is_some()
        || matches!(operation, Operation::DescribeKey | Operation::GetPublicKey)
}

fn request() -> impl Strategy<Value = Request> {
    use {Naming::*, Operation::*};
    let all = || Operation::ALL.iter().copied();
    let operation = prop_oneof![
        8 => select(&[Sign, Sign, Decrypt, Decrypt, ReEncrypt, GetPublicKey, DescribeKey]),
        1 => Just(DisableKey),
        2 => select(Vec::from_iter(all().filter(|operation| may_fail_over(*operation)))),
        1 => select(Vec::from_iter(all().filter(|operation| !operation.name().ends_with("Alias")))),
    ];
    let naming = prop_oneof![
        20 => select(&[Id, Arn, Alias, Alias, AliasArn, Omitted]),
        1 => Just(ForeignArn),
    ];
    let extra = proptest::option::weighted(0.3, select(EXTRA_MEMBERS));
    let parts = (operation, vec((key(), naming), 2), extra, any::<bool>());
    parts.prop_map(|(operation, mut keys, extra_member, is_opaque)| {
        keys[1].0.account = keys[0].0.account;
        keys.truncate(1 + usize::from(operation == ReEncrypt));
        Request {
            operation,
            keys,
            extra_member,
            is_opaque,
        }
    })
}

fn step() -> impl Strategy<Value = Step> {
    use KeyState::*;
    let region = || select(&[HOME, HOME, FALLBACK]);
    let outage = |healthy: u32| {
        let kinds = select(&[Outage::Down, Outage::Failing, Outage::Silent, Outage::Late]);
        prop_oneof![healthy => Just(Outage::None), 1 => kinds]
    };
    let state = select(&[
        Enabled,
        Enabled,
        Enabled,
        Disabled,
        Stopped,
        PendingDeletion,
    ]);
    let policy = prop_oneof![
        Just(Denied::Nothing),
        select(&[
            Denied::Everything,
            Denied::DescribeKey,
            Denied::WithoutAlias,
            Denied::WithAlias
        ]),
        select(EXTRA_MEMBERS).prop_map(Denied::WithMember),
    ];
    prop_oneof![
        150 => (0..REQUESTS, [outage(1), outage(12)]).prop_map(|(n, at)| Step::Send(n, at)),
        12 => (region(), key(), state).prop_map(|(at, key, to)| Step::SetState(at, key, to)),
        12 => (region(), key(), policy).prop_map(|(at, key, to)| Step::SetPolicy(at, key, to)),
        10 => (0..2_usize, key()).prop_map(|(at, key)| Step::MoveAlias(at, key)),
        3 => key().prop_map(Step::MoveAliasThroughAgent),
        1 => key().prop_map(|key| Step::DeleteAccessKey(key.account)),
        5 => Just(Step::RenewCredentials),
        4 => Just(Step::Restart),
    ]
}
