//! Data keys, and the KMS keys that wrap them, each in its own Region.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_client::{AwsEnvironment, CallError, Credentials, Kms};
use meridian_local::system::now;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

use crate::{
    Error,
    header::{Header, KMS, WrappedKey},
    suite::KEY_BYTES,
};

pub(crate) type DataKey = Zeroizing<[u8; KEY_BYTES]>;
type Context = BTreeMap<String, String>;

/// KMS wherever a command needs it.
pub(crate) struct Keys {
    environment: AwsEnvironment,
    credentials: Arc<Credentials>,
    /// By Region; the one without a Region is for all others.
    endpoints: BTreeMap<Option<String>, String>,
}

/// The members of answers that are read.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    key_id: String,
    #[serde(default)]
    plaintext: Zeroizing<String>,
    #[serde(default)]
    ciphertext_blob: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Described {
    key_metadata: KeyMetadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeyMetadata {
    arn: String,
}

impl Keys {
    pub(crate) fn new(
        environment: AwsEnvironment,
        endpoints: BTreeMap<Option<String>, String>,
    ) -> Self {
        Self {
            credentials: Arc::new(Credentials::new(environment.clone())),
            environment,
            endpoints,
        }
    }

    /// A new data key, wrapped by each of these.
    pub(crate) async fn generate(
        &self,
        keys: &[String],
        context: &Context,
    ) -> Result<(DataKey, Vec<WrappedKey>), Error> {
        let [first, others @ ..] = keys else {
            return Err(Error::NoKey);
        };
        let question =
            json!({ "KeyId": first, "NumberOfBytes": KEY_BYTES, "EncryptionContext": context });
        let made: Answer = self.ask(first, "GenerateDataKey", &question).await?;
        let data_key = data_key(&made)?;
        let mut wrapped = vec![wrapped(&made)?];
        for key in others {
            let question = json!({
                "KeyId": key, "Plaintext": &*made.plaintext, "EncryptionContext": context,
            });
            wrapped.push(self::wrapped(&self.ask(key, "Encrypt", &question).await?)?);
        }
        Ok((data_key, wrapped))
    }

    /// The data key of a message, opened by one of `allowed`, or by whichever the message names.
    pub(crate) async fn open(
        &self,
        header: &Header,
        allowed: Option<&[String]>,
    ) -> Result<DataKey, Error> {
        let mut refusals = Vec::new();
        for wrapped in header.keys.iter().filter(|key| key.provider == KMS) {
            for key in candidates(&wrapped.info, allowed) {
                let question = json!({
                    "KeyId": key,
                    "CiphertextBlob": STANDARD.encode(&wrapped.wrapped),
                    "EncryptionContext": header.context,
                });
                match self.ask::<Answer>(key, "Decrypt", &question).await {
                    Ok(answer) if answer.key_id != key => {
                        return Err(Error::Answer("another key than was asked for"));
                    }
                    Ok(answer) => return data_key(&answer),
                    // Another Region may still have it.
                    Err(Error::Call(
                        error @ (CallError::Refused { .. } | CallError::Unreachable { .. }),
                    )) => {
                        refusals.push(error);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Err(Error::NotOpened(refusals))
    }

    /// The ARNs of keys that are named in any way. Wrapped keys name theirs so.
    pub(crate) async fn arns(&self, keys: &[String]) -> Result<Vec<String>, Error> {
        let mut arns = Vec::with_capacity(keys.len());
        for key in keys {
            arns.push(match key.starts_with("arn:") && key.contains(":key/") {
                true => key.clone(),
                false => {
                    let question = json!({ "KeyId": key });
                    let found: Described = self.ask(key, "DescribeKey", &question).await?;
                    found.key_metadata.arn
                }
            });
        }
        Ok(arns)
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        key: &str,
        operation: &'static str,
        question: &Value,
    ) -> Result<T, Error> {
        let region = match region_of(key) {
            Some(region) => region,
            None => {
                let region = self
                    .environment
                    .first(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
                region.ok_or_else(|| Error::NoRegion(key.to_owned()))?
            }
        };
        let own = self.endpoints.get(&Some(region.to_owned()));
        let endpoint = own.or_else(|| self.endpoints.get(&None));
        let kms = Kms::open(
            region,
            endpoint.map(String::as_str),
            &self.environment,
            self.credentials.clone(),
            Arc::new(now),
        )?;
        Ok(kms.call(operation, question).await?)
    }
}

fn region_of(key: &str) -> Option<&str> {
    let mut fields = key.split(':');
    (fields.next() == Some("arn"))
        .then(|| fields.nth(2))
        .flatten()
        .filter(|region| !region.is_empty())
}

/// By which keys a data key may be opened that `named` has wrapped: itself, and multi-Region keys
/// that share its id and material.
fn candidates<'a>(named: &'a str, allowed: Option<&'a [String]>) -> Vec<&'a str> {
    let Some(allowed) = allowed else {
        return vec![named];
    };
    let fits = |key: &&str| *key == named || are_related(key, named);
    allowed.iter().map(String::as_str).filter(fits).collect()
}

fn are_related(one: &str, other: &str) -> bool {
    let without_region = |arn: &str| -> Vec<String> {
        let fields = arn.split(':').enumerate();
        let kept = fields.filter(|(place, _)| *place != 3);
        kept.map(|(_, field)| field.to_owned()).collect()
    };
    one.contains(":key/mrk-") && without_region(one) == without_region(other)
}

fn data_key(answer: &Answer) -> Result<DataKey, Error> {
    let bytes = STANDARD.decode(answer.plaintext.as_bytes());
    let bytes = Zeroizing::new(bytes.unwrap_or_default());
    let key = <[u8; KEY_BYTES]>::try_from(bytes.as_slice());
    key.map(Zeroizing::new)
        .map_err(|_| Error::Answer("a data key that is not 32 bytes long"))
}

fn wrapped(answer: &Answer) -> Result<WrappedKey, Error> {
    let wrapped = STANDARD.decode(&answer.ciphertext_blob);
    Ok(WrappedKey {
        provider: KMS.to_owned(),
        info: answer.key_id.clone(),
        wrapped: wrapped.map_err(|_| Error::Answer("a wrapped key that is not base64"))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_multi_region_key_is_itself_in_every_region() {
        let arn = |region: &str, id: &str| format!("arn:aws:kms:{region}:000000000000:key/{id}");
        let us = arn("us-east-1", "mrk-1");
        let eu = arn("eu-west-1", "mrk-1");
        let other = arn("eu-west-1", "mrk-2");
        let allowed = [eu.clone(), other, us.clone()];
        assert_eq!(candidates(&us, Some(&allowed)), [eu.as_str(), us.as_str()]);
        assert_eq!(candidates(&us, None), [us.as_str()]);
        let single = [arn("eu-west-1", "1")];
        assert!(candidates(&arn("us-east-1", "1"), Some(&single)).is_empty());
        assert_eq!(region_of(&us), Some("us-east-1"));
        assert_eq!(region_of("alias/a"), None);
    }
}
