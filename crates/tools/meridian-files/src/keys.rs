//! Data keys, and the KMS keys that wrap them, each in its own Region.

use base64::{Engine, engine::general_purpose::STANDARD};
use futures::{StreamExt, stream::FuturesUnordered};
use kms_client::{
    AwsEnvironment, CallError, Client, Credentials, KeyDescription, retry::with_hedging, service,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use sha2::{Digest, Sha384};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};
use tokio::time::{error::Elapsed, timeout};
use zeroize::Zeroizing;

use crate::{
    Error,
    header::{Context, Header, KMS, KMS_RSA, WrappedKey, serialize_context},
    suite::KEY_BYTES,
};

/// How long one key's Region may take before the next key is tried as well.
const NEXT_KEY_DELAY: Duration = Duration::from_secs(1);
const INVALID_CIPHERTEXT: &str = "InvalidCiphertextException";
const REFUSALS: [&str; 3] = [
    "AccessDeniedException",
    "DisabledException",
    "KMSInvalidStateException",
];

pub(crate) type DataKey = Zeroizing<Vec<u8>>;

/// KMS wherever a command needs it.
pub(crate) struct Keys {
    environment: AwsEnvironment,
    credentials: Credentials,
    /// By Region; the one without a Region is for all others.
    endpoints: BTreeMap<Option<String>, String>,
    timeout: Duration,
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

impl Keys {
    pub(crate) fn new(
        environment: AwsEnvironment,
        endpoints: BTreeMap<Option<String>, String>,
        timeout: Duration,
    ) -> Self {
        Self {
            credentials: Credentials::new(environment.clone()),
            environment,
            endpoints,
            timeout,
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
        if data_key.len() != KEY_BYTES {
            return Err(Error::Answer("a data key that is not 32 bytes long"));
        }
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
    ///
    /// Keys are tried in order. The next one starts when one fails or takes too long. `required`
    /// has the pairs of the encryption context that the header does not store.
    pub(crate) async fn open(
        &self,
        header: &Header,
        required: &Context,
        allowed: Option<&[String]>,
    ) -> Result<DataKey, Error> {
        let other_keys = || Error::OtherKeys(header.keys.iter().map(describe).collect());
        if of_kms(header).next().is_none() {
            return Err(other_keys());
        }
        let mut context = header.context.clone();
        context.extend(required.clone());
        let (mut untried, mut replicas): (VecDeque<String>, _) = match allowed {
            Some(keys) => (keys.iter().cloned().collect(), VecDeque::new()),
            None => {
                let listed = of_kms(header).map(|wrapped| wrapped.info.clone());
                (listed.collect(), self.replicas(header)?)
            }
        };
        let context = &context;
        let mut attempts = FuturesUnordered::new();
        let mut failures = Vec::new();
        let mut mismatch = None;
        let named = untried.clone();
        let mut refused: Vec<String> = Vec::new();
        loop {
            if let Some(key) = untried.pop_front().or_else(|| replicas.pop_front()) {
                attempts.push(async move { (self.open_with(header, context, &key).await, key) });
            }
            let (result, key) = match timeout(NEXT_KEY_DELAY, attempts.next()).await {
                Ok(Some(finished)) => finished,
                Ok(None) => break,
                Err(Elapsed { .. }) => continue,
            };
            match result {
                // Its request was already under way when the refusal arrived.
                Ok(_)
                    if !named.contains(&key) && refused.iter().any(|it| is_same_key(it, &key)) => {}
                Ok(Some(data_key)) => return Ok(data_key),
                Ok(None) => {}
                Err(Error::Call(
                    error @ (CallError::Refused { .. } | CallError::Unreachable { .. }),
                )) => {
                    // A replica that nobody has named must not override a refusal.
                    if REFUSALS.iter().any(|code| has_code(&error, code)) {
                        replicas.retain(|replica| !is_same_key(replica, &key));
                        refused.push(key);
                    }
                    failures.push(error);
                }
                Err(error @ Error::ContextMismatch(_)) => mismatch = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(match mismatch {
            Some(mismatch) => mismatch,
            None if failures.is_empty() => other_keys(),
            None => Error::NotOpened(failures),
        })
    }

    /// Returns the other ARNs of the message's multi-Region keys: in the configured Region, and in
    /// each Region that has its own endpoint.
    fn replicas(&self, header: &Header) -> Result<VecDeque<String>, Error> {
        let mut seen: BTreeSet<_> = of_kms(header).map(|key| key.info.clone()).collect();
        let mut replicas = VecDeque::new();
        let configured = self.environment.region()?;
        for region in configured.iter().chain(self.endpoints.keys().flatten()) {
            for key in of_kms(header).filter(|key| key.info.contains(":key/mrk-")) {
                let replica = region_of(&key.info).map(|own| key.info.replacen(own, region, 1));
                replicas.extend(replica.filter(|arn| seen.insert(arn.clone())));
            }
        }
        Ok(replicas)
    }

    /// Returns `None` if the message has no data key under `key`.
    async fn open_with(
        &self,
        header: &Header,
        context: &Context,
        key: &str,
    ) -> Result<Option<DataKey>, Error> {
        let arn = self.arn(key).await?;
        let mut result = Ok(None);
        for wrapped in of_kms(header).filter(|wrapped| is_same_key(&arn, &wrapped.info)) {
            let data_key = match wrapped.provider.as_str() {
                KMS_RSA => self.decrypt_rsa(&arn, wrapped, context).await,
                _ => self.decrypt_symmetric(&arn, wrapped, context).await,
            };
            result = data_key.map(Some);
            if result.is_ok() {
                break;
            }
        }
        result
    }

    async fn decrypt_symmetric(
        &self,
        arn: &str,
        wrapped: &WrappedKey,
        context: &Context,
    ) -> Result<DataKey, Error> {
        match self
            .decrypt(arn, wrapped, ("EncryptionContext", json!(context)))
            .await
        {
            Err(Error::Call(error)) if has_code(&error, INVALID_CIPHERTEXT) => {
                Err(Error::ContextMismatch(Some(Box::new(error))))
            }
            result => result,
        }
    }

    /// The KMS RSA keyring encrypts the SHA-384 hash of the context, followed by the data key.
    async fn decrypt_rsa(
        &self,
        arn: &str,
        wrapped: &WrappedKey,
        context: &Context,
    ) -> Result<DataKey, Error> {
        let with =
            |algorithm: &str| self.decrypt(arn, wrapped, ("EncryptionAlgorithm", json!(algorithm)));
        // A message does not say which padding it uses, and a policy may allow only that one.
        let plaintext = match with("RSAES_OAEP_SHA_256").await {
            Err(Error::Call(error))
                if has_code(&error, INVALID_CIPHERTEXT)
                    || has_code(&error, "AccessDeniedException") =>
            {
                with("RSAES_OAEP_SHA_1").await?
            }
            result => result?,
        };
        let hash = serialize_context(context).map(Sha384::digest);
        let data_key = hash
            .ok()
            .and_then(|hash| plaintext.strip_prefix(hash.as_slice()));
        data_key
            .map(|key| Zeroizing::new(key.to_vec()))
            .ok_or(Error::ContextMismatch(None))
    }

    async fn decrypt(
        &self,
        arn: &str,
        wrapped: &WrappedKey,
        (parameter, value): (&str, Value),
    ) -> Result<DataKey, Error> {
        let blob = STANDARD.encode(&wrapped.wrapped);
        let request = json!({ "KeyId": arn, "CiphertextBlob": blob, parameter: value });
        let response: Answer = self.ask(arn, "Decrypt", &request).await?;
        match response.key_id == arn {
            true => data_key(&response),
            false => Err(Error::Answer("a different key than was requested")),
        }
    }

    /// The ARN of a key that is named in any way. Wrapped keys name theirs so.
    async fn arn(&self, key: &str) -> Result<String, Error> {
        if key.starts_with("arn:") && key.contains(":key/") {
            return Ok(key.to_owned());
        }
        let found: KeyDescription = self
            .ask(key, "DescribeKey", &json!({ "KeyId": key }))
            .await?;
        Ok(found.metadata.arn)
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        key: &str,
        operation: &'static str,
        question: &Value,
    ) -> Result<T, Error> {
        let region = match region_of(key) {
            Some(region) => Some(region.to_owned()),
            None => self.environment.region()?,
        };
        let region = &region.ok_or_else(|| Error::NoRegion(key.to_owned()))?;
        let own = self.endpoints.get(&Some(region.to_owned()));
        let endpoint = own.or_else(|| self.endpoints.get(&None));
        let kms = Client::open(
            &service::KMS,
            region,
            endpoint.map(String::as_str),
            &self.environment,
            self.credentials.clone(),
        )?;
        // Outside the time limit, because a credential process may wait for a person.
        self.credentials.current(kms_os::system::now()).await?;
        // Attempts may overlap, because none of these operations changes a key.
        let attempt = |limit| kms.call_once(operation, question, limit);
        Ok(with_hedging(self.timeout, CallError::is_retryable, attempt).await?)
    }
}

fn region_of(key: &str) -> Option<&str> {
    let mut fields = key.split(':');
    (fields.next() == Some("arn"))
        .then(|| fields.nth(2))
        .flatten()
        .filter(|region| !region.is_empty())
}

fn of_kms(header: &Header) -> impl Iterator<Item = &WrappedKey> {
    header
        .keys
        .iter()
        .filter(|key| matches!(key.provider.as_str(), KMS | KMS_RSA))
}

fn has_code(error: &CallError, wanted: &str) -> bool {
    matches!(error, CallError::Refused { code, .. } if code == wanted)
}

/// Names a wrapping key for an error message. The file's text is escaped.
fn describe(key: &WrappedKey) -> String {
    let keyring = match key.provider.as_str() {
        KMS | KMS_RSA => return format!("{:.200}", key.info.escape_debug().to_string()),
        "aws-kms-hierarchy" => "the hierarchical keyring",
        "aws-kms-ecdh" | "raw-ecdh" => "an ECDH keyring",
        _ => "a raw or custom keyring",
    };
    let provider = key.provider.escape_debug().to_string();
    format!("{keyring} (`{provider:.200}`), which is not supported: use the AWS Encryption SDK")
}

/// Returns whether two ARNs name one key, or multi-Region keys that share id and material.
fn is_same_key(one: &str, other: &str) -> bool {
    let without_region = |arn: &str| -> Vec<String> {
        let fields = arn.split(':').enumerate();
        let kept = fields.filter(|(place, _)| *place != 3);
        kept.map(|(_, field)| field.to_owned()).collect()
    };
    one == other || one.contains(":key/mrk-") && without_region(one) == without_region(other)
}

fn data_key(answer: &Answer) -> Result<DataKey, Error> {
    let bytes = STANDARD.decode(answer.plaintext.as_bytes());
    bytes
        .map(Zeroizing::new)
        .map_err(|_| Error::Answer("a data key that is not base64"))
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
        assert!(is_same_key(&us, &us) && is_same_key(&eu, &us) && !is_same_key(&other, &us));
        assert!(!is_same_key(&arn("us-east-1", "1"), &arn("eu-west-1", "1")));
        assert_eq!(region_of(&us), Some("us-east-1"));
        assert_eq!(region_of("alias/a"), None);
    }
}
