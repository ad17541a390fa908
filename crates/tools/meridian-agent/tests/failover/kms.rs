//! A model of KMS in two Regions and two accounts.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];
pub(crate) const HOME: usize = 0;
pub(crate) const FALLBACK: usize = 1;

/// Each account has the keys 0 and 1 in both Regions, the single-Region key 2 at home, and the
/// multi-Region key 3 only in the fallback.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) account: u8,
    pub(crate) number: u8,
}

impl Key {
    pub(crate) fn is_shared(self) -> bool {
        self.number < 2
    }

    pub(crate) fn is_in(self, region: usize) -> bool {
        self.is_shared() || usize::from(self.number) == 2 + region
    }

    pub(crate) fn id(self) -> String {
        let end = format!("{:010}{:02}", self.account, self.number);
        match self.number {
            2 => format!("00000000-0000-0000-0000-{end}"),
            _ => format!("mrk-{end:0>32}"),
        }
    }

    pub(crate) fn arn(self, region: usize) -> String {
        arn(region, self.account, &format!("key/{}", self.id()))
    }

    /// An opaque ciphertext is one of AWS, whose header the agent cannot read.
    pub(crate) fn ciphertext(self, is_opaque: bool) -> String {
        let mut blob = [0; 140];
        blob[..3].copy_from_slice(&[
            if is_opaque { 99 } else { 1 },
            1,
            1 + u8::from(self.number != 2),
        ]);
        blob[17..19].copy_from_slice(&[self.account, self.number]);
        STANDARD.encode(blob)
    }

    pub(crate) fn parse(id_or_arn: &str) -> Self {
        let digits: u16 = id_or_arn[id_or_arn.len() - 4..].parse().unwrap();
        Self {
            account: (digits / 100) as u8,
            number: (digits % 100) as u8,
        }
    }
}

pub(crate) fn arn(region: usize, account: u8, resource: &str) -> String {
    format!("arn:aws:kms:{}:{account:012}:{resource}", REGIONS[region])
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum KeyState {
    Enabled,
    Disabled,
    Stopped,
    PendingDeletion,
}

/// The requests that a key policy denies.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Denied {
    Nothing,
    Everything,
    DescribeKey,
    WithoutAlias,
    WithAlias,
    WithMember(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Refusal {
    Unrecognized,
    NoAlias,
    NoKey,
    IncorrectKey,
    Denied(Key),
    State(Key),
}

#[derive(Clone, Default)]
pub(crate) struct ModelRegion {
    pub(crate) index: usize,
    /// The key of `alias/app` in each account.
    pub(crate) aliases: BTreeMap<u8, Key>,
    pub(crate) states: BTreeMap<Key, KeyState>,
    pub(crate) policies: BTreeMap<Key, Denied>,
    pub(crate) deleted_access_keys: BTreeSet<String>,
}

/// An access key id starts with its account.
fn account_of(caller: &str) -> u8 {
    caller[..1].parse().unwrap()
}

impl ModelRegion {
    pub(crate) fn state(&self, key: Key) -> KeyState {
        *self.states.get(&key).unwrap_or(&KeyState::Enabled)
    }

    /// Returns the keys that serve a request.
    pub(crate) fn decide(
        &self,
        caller: &str,
        operation: &str,
        request: &Value,
    ) -> Result<Vec<Key>, Refusal> {
        if self.deleted_access_keys.contains(caller) {
            return Err(Refusal::Unrecognized);
        }
        let members: &[_] = match operation {
            "UpdateAlias" | "DeleteAlias" => &[],
            "ReEncrypt" => &["SourceKeyId", "DestinationKeyId"],
            _ => &["KeyId"],
        };
        let blob = request["CiphertextBlob"]
            .as_str()
            .map(|blob| STANDARD.decode(blob).unwrap());
        let mut of_ciphertext = blob.map(|blob| Key {
            account: blob[17],
            number: blob[18],
        });
        let mut keys = Vec::new();
        for member in members {
            let name = request[member].as_str().unwrap_or_default();
            let by_alias = name.contains("alias/");
            if name.contains(REGIONS[1 - self.index]) {
                return Err(Refusal::NoKey);
            }
            let key = match name {
                "" => of_ciphertext.unwrap(),
                _ if by_alias => *self
                    .aliases
                    .get(&account_of(caller))
                    .ok_or(Refusal::NoAlias)?,
                _ => Key::parse(name),
            };
            if !key.is_in(self.index) {
                return Err(Refusal::NoKey);
            }
            if of_ciphertext.take().is_some_and(|own| own != key) {
                return Err(Refusal::IncorrectKey);
            }
            let is_denied = match self.policies.get(&key).unwrap_or(&Denied::Nothing) {
                Denied::Nothing => false,
                Denied::Everything => true,
                Denied::DescribeKey => operation == "DescribeKey",
                Denied::WithoutAlias => !by_alias,
                Denied::WithAlias => by_alias,
                Denied::WithMember(name) => request.get(name).is_some(),
            };
            match (self.state(key), operation) {
                _ if is_denied => return Err(Refusal::Denied(key)),
                (KeyState::Enabled, _)
                | (_, "DescribeKey")
                | (KeyState::Stopped | KeyState::Disabled, "GetPublicKey") => keys.push(key),
                _ => return Err(Refusal::State(key)),
            }
        }
        Ok(keys)
    }

    pub(crate) fn respond(&self, caller: &str, operation: &str, request: &Value) -> (u16, Value) {
        let account = account_of(caller);
        let (code, message) = match self.decide(caller, operation, request) {
            Ok(keys) => return (200, self.success(operation, &keys)),
            Err(Refusal::Unrecognized) => ("UnrecognizedClient", String::new()),
            Err(Refusal::IncorrectKey) => ("IncorrectKey", String::new()),
            Err(Refusal::NoKey) => (
                "NotFound",
                format!("Key '{}' does not exist", arn(self.index, account, "key/0")),
            ),
            Err(Refusal::NoAlias) => (
                "NotFound",
                format!(
                    "Alias {} is not found.",
                    arn(self.index, account, "alias/app")
                ),
            ),
            Err(Refusal::Denied(key)) => (
                "AccessDenied",
                format!(
                    "User: arn:aws:iam::{account:012}:root is not authorized on {}",
                    key.arn(self.index)
                ),
            ),
            Err(Refusal::State(key)) if self.state(key) == KeyState::PendingDeletion => (
                "KMSInvalidState",
                format!("{} is pending deletion.", key.arn(self.index)),
            ),
            Err(Refusal::State(key)) => {
                ("Disabled", format!("{} is disabled.", key.arn(self.index)))
            }
        };
        (
            400,
            json!({"__type": format!("{code}Exception"), "message": message}),
        )
    }

    fn success(&self, operation: &str, keys: &[Key]) -> Value {
        match *keys {
            [key] if operation == "DescribeKey" => {
                let members = (0..2).rev().filter(|region| key.is_in(*region));
                let members = members.map(|at| json!({"Region": REGIONS[at], "Arn": key.arn(at)}));
                let members: Vec<_> = members.collect();
                json!({"KeyMetadata": {
                    "KeyId": key.id(),
                    "Arn": key.arn(self.index),
                    "KeyState": format!("{:?}", self.state(key)).replace("Stopped", "Enabled"),
                    "MultiRegionConfiguration": {
                        "PrimaryKey": members[0], "ReplicaKeys": members[1..],
                    },
                }})
            }
            [key] => json!({"KeyId": key.arn(self.index)}),
            [from, to] => json!({"SourceKeyId": from.arn(self.index), "KeyId": to.arn(self.index)}),
            _ => json!({}),
        }
    }
}
