use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use kms_crypto::{GrantToken, ciphertext::Header};
pub use kms_failover::outage::key_name;
use kms_types::{Operation, Region};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;

/// Which calls a fault is about: every list that is empty means all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// Signing names of services. Unlike the other lists, an empty one means only KMS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// Operations; a `*` at the end stands for the rest of a name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<String>,
    /// The Regions that are called.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<Region>,
    /// Keys by id, ARN or alias. A request matches however it names the key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// Access key ids of those who call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub callers: Vec<String>,
    /// The cluster's aliases, if keys are selected. Any of them may come to name such a key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<AliasTarget>,
}

/// The key that an alias points to in one Region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasTarget {
    /// The alias's Region.
    pub region: Region,
    /// With the prefix `alias/`.
    pub alias: String,
    /// The key id.
    pub key: String,
}

/// What a call asks, as far as anybody can read it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Asked<'a> {
    /// The signing name of the service; `None` for KMS.
    pub service: Option<&'a str>,
    /// The operation.
    pub operation: &'a str,
    /// The Region that it is signed for.
    pub region: Option<&'a Region>,
    /// The access key id that it is signed with.
    pub caller: Option<&'a str>,
    /// Its body; not looked at unless a key is selected.
    pub body: &'a [u8],
}

/// The name of an operation, or how some begin. A misspelt one would be a fault that nothing ever
/// meets.
fn operation(text: &str) -> Result<String, String> {
    let known = |name: &str| match text.strip_suffix('*') {
        Some(beginning) => name.starts_with(beginning),
        None => name == text,
    };
    match Operation::ALL
        .iter()
        .any(|operation| known(operation.name()))
    {
        true => Ok(text.to_owned()),
        false => Err(format!("the KMS API has no operation `{text}`")),
    }
}

/// Checks the operations of a fault. Only those of KMS are known.
pub(super) fn check_operations(services: &[String], operations: &[String]) -> Result<(), String> {
    match services.iter().all(|service| service == "kms") {
        true => operations
            .iter()
            .try_for_each(|name| operation(name).map(drop)),
        false => Ok(()),
    }
}

impl Selection {
    /// Whether a call is one of them.
    pub fn has(&self, asked: &Asked<'_>) -> bool {
        let is_operation = |pattern: &String| match pattern.strip_suffix('*') {
            Some(beginning) => asked.operation.starts_with(beginning),
            None => pattern == asked.operation,
        };
        self.has_service(asked)
            && is_in(&self.operations, is_operation)
            && is_in(&self.regions, |region| asked.region == Some(region))
            && is_in(&self.callers, |caller| asked.caller == Some(caller))
            && (self.keys.is_empty() || self.has_key(asked))
    }

    fn has_service(&self, asked: &Asked<'_>) -> bool {
        let is_named = |name: &str| self.services.iter().any(|service| service == name);
        if let Some(service) = asked.service {
            return is_named(service);
        }
        // Together with a KMS operation or a key, a service selects the KMS calls that it makes.
        let signer = asked.caller.and_then(|id| id.split_once('.'));
        let is_narrowed = !self.operations.is_empty() || !self.keys.is_empty();
        is_in(&self.services, |name| name == "kms")
            || is_narrowed && signer.is_some_and(|(service, _)| is_named(service))
    }

    /// Drops the aliases that do not name a selected key now, for a listing.
    pub(crate) fn drop_other_aliases(&mut self) {
        let named = self.aliases.iter().filter(|it| self.names(&it.alias));
        let mut keys: Vec<String> = named.map(|it| it.key.clone()).collect();
        keys.extend(self.keys.iter().map(|key| key_name(key).to_owned()));
        self.aliases.retain(|it| keys.contains(&it.key));
    }

    /// Follows a successful CreateAlias, UpdateAlias or DeleteAlias request.
    pub(super) fn change_alias(&mut self, region: &Region, input: &Value) {
        let text = |name| input.get(name).and_then(Value::as_str).map(key_name);
        let Some(alias) = text("AliasName").filter(|_| !self.keys.is_empty()) else {
            return;
        };
        let all = &mut self.aliases;
        all.retain(|it| it.region != *region || it.alias != alias);
        all.extend(text("TargetKeyId").map(|key| AliasTarget {
            region: region.clone(),
            alias: alias.to_owned(),
            key: key.to_owned(),
        }));
    }

    fn names(&self, name: &str) -> bool {
        self.keys.iter().any(|key| key_name(key) == name)
    }

    fn selects(&self, key: &str) -> bool {
        self.names(key)
            || self
                .aliases
                .iter()
                .any(|it| it.key == key && self.names(&it.alias))
    }

    fn has_key(&self, asked: &Asked<'_>) -> bool {
        let Ok(Value::Object(members)) = serde_json::from_slice(asked.body) else {
            return false;
        };
        let text = |name: &str| members.get(name).and_then(Value::as_str);
        let named = [
            "KeyId",
            "SourceKeyId",
            "DestinationKeyId",
            "TargetKeyId",
            "AliasName",
        ];
        let named = named.into_iter().filter_map(text).map(str::to_owned);
        let sealed = text("CiphertextBlob").and_then(|blob| STANDARD.decode(blob).ok());
        let sealed = sealed.and_then(|blob| Some(Header::parse(&blob).ok()?.key_id.to_string()));
        let token = text("GrantToken").and_then(|token| URL_SAFE_NO_PAD.decode(token).ok());
        let granted =
            token.and_then(|token| Some(GrantToken::parse(&token).ok()?.named().0.to_string()));
        named.chain(sealed).chain(granted).any(|name| {
            let name = key_name(&name);
            let is_it = |it: &AliasTarget| it.alias == name && Some(&it.region) == asked.region;
            self.selects(name)
                || self
                    .aliases
                    .iter()
                    .any(|it| is_it(it) && self.selects(&it.key))
        })
    }
}

fn is_in<T>(list: &[T], is_it: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(is_it)
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operations = match self.operations.is_empty() {
            true => "every call".to_owned(),
            false => self.operations.join(", "),
        };
        f.write_str(&operations)?;
        let regions: Vec<&str> = self.regions.iter().map(Region::as_str).collect();
        let lists = [
            ("of", self.services.iter().map(String::as_str).collect()),
            ("in", regions),
            ("with", self.keys.iter().map(String::as_str).collect()),
            ("by", self.callers.iter().map(String::as_str).collect()),
        ];
        let lists = lists.iter().filter(|(_, names)| !names.is_empty());
        for (word, names) in lists {
            write!(f, " {word} {}", names.join(", "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "1234abcd-12ab-34cd-56ef-1234567890ab";

    fn asked<'a>(operation: &'a str, body: &'a [u8]) -> Asked<'a> {
        Asked {
            operation,
            caller: Some("test"),
            body,
            ..Asked::default()
        }
    }

    #[test]
    fn an_empty_selection_has_every_call() {
        assert!(Selection::default().has(&asked("Encrypt", b"")));
        assert_eq!(Selection::default().to_string(), "every call");
    }

    #[test]
    fn operations_may_end_in_a_star() {
        let selection = Selection {
            operations: vec!["Generate*".into(), "Encrypt".into()],
            callers: vec!["test".into()],
            ..Selection::default()
        };
        assert!(selection.has(&asked("GenerateDataKey", b"")));
        assert!(selection.has(&asked("Encrypt", b"")));
        assert!(!selection.has(&asked("ReEncrypt", b"")));
        assert_eq!(selection.to_string(), "Generate*, Encrypt by test");
    }

    #[test]
    fn a_key_is_found_by_id_and_by_arn() {
        let body = format!(r#"{{"KeyId":"arn:aws:kms:us-east-1:000000000000:key/{KEY}"}}"#);
        let with = |key: &str| Selection {
            keys: vec![key.into()],
            ..Selection::default()
        };
        assert!(with(KEY).has(&asked("Encrypt", body.as_bytes())));
        assert!(!with("alias/app").has(&asked("Encrypt", body.as_bytes())));
        let alias = br#"{"KeyId":"alias/app"}"#;
        assert!(with("arn:aws:kms:us-east-1:1:alias/app").has(&asked("Encrypt", alias)));
        assert!(!with(KEY).has(&asked("Encrypt", b"no JSON")));
    }
}
