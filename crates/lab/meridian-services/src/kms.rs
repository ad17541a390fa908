//! The KMS calls that services make.

use http::Request;
use kms_client::KeyMetadata;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    context::{Context, arn_account, arn_region, parse_json},
    error::{Error, KmsError, Result, ResultExt},
    front::error_message,
    headers::HeadersExt,
    json::JsonExt,
    protocol::new_uuid,
    settings::if_checkable,
};

/// A KMS ciphertext, with everything that is needed to decrypt it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct DataKey {
    pub(crate) key_arn: String,
    /// In base64. Empty if [unknown](Self::unknown).
    pub(crate) ciphertext: String,
    pub(crate) encryption_context: Value,
}

impl DataKey {
    /// Stands for the data key of something that the emulator has written itself under `key`.
    pub(crate) fn unknown(key: &str, encryption_context: Value) -> Self {
        Self {
            key_arn: key.to_owned(),
            ciphertext: String::new(),
            encryption_context,
        }
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) key_arn: String,
    id: String,
}

/// The key that has made the copy of a snapshot fail.
pub(crate) enum CopyFailure {
    SourceKey,
    TargetKey,
}

/// A KMS client with one identity.
pub(crate) struct Kms<'a> {
    context: &'a Context,
    identity: Identity<'a>,
}

enum Identity<'a> {
    Caller,
    Grantee,
    Service {
        source_arn: &'a str,
    },
    Sender {
        source_arn: &'a str,
        principal: Option<&'a str>,
    },
}

impl Context {
    /// Calls KMS as the caller, through the service.
    pub(crate) fn kms(&self) -> Kms<'_> {
        Kms {
            context: self,
            identity: Identity::Caller,
        }
    }

    /// Calls KMS as the grantee of [`Kms::create_grant`].
    pub(crate) fn kms_as_grantee(&self) -> Kms<'_> {
        Kms {
            context: self,
            identity: Identity::Grantee,
        }
    }

    /// Calls KMS as the Regional service principal, which the key policy must allow.
    pub(crate) fn kms_as_service<'a>(&'a self, source_arn: &'a str) -> Kms<'a> {
        Kms {
            context: self,
            identity: Identity::Service { source_arn },
        }
    }

    /// Calls KMS as the global principal of the service that `source_arn` belongs to.
    pub(crate) fn kms_as_sender<'a>(&'a self, source_arn: &'a str) -> Kms<'a> {
        Kms {
            context: self,
            identity: Identity::Sender {
                source_arn,
                principal: None,
            },
        }
    }

    /// Like [`Self::kms_as_sender`], for a service whose principal has another name.
    pub(crate) fn kms_as<'a>(&'a self, principal: &'a str, source_arn: &'a str) -> Kms<'a> {
        Kms {
            context: self,
            identity: Identity::Sender {
                source_arn,
                principal: Some(principal),
            },
        }
    }

    /// Retires a grant. A failure does not fail the request, which has already had its effect.
    pub(crate) async fn retire(&self, grant: &Grant) {
        // KMS refuses if the user has revoked the grant or deleted the key.
        if let Err(error) = self.kms_as_grantee().retire(grant).await.split_kms() {
            tracing::warn!(%error, grant = grant.id, "cannot retire a grant");
        }
    }

    /// Retires `grant` if the work for which it was created has failed.
    pub(crate) async fn retire_on_error<T>(
        &self,
        grant: Option<&Grant>,
        result: Result<T>,
    ) -> Result<T> {
        if let Some(grant) = grant.filter(|_| result.is_err()) {
            self.retire(grant).await;
        }
        result
    }
}

impl Kms<'_> {
    pub(crate) async fn generate(&self, key: &str, encryption_context: Value) -> Result<DataKey> {
        Ok(self
            .generate_with_plaintext(key, encryption_context)
            .await?
            .0)
    }

    /// Also returns the plaintext, in base64.
    pub(crate) async fn generate_with_plaintext(
        &self,
        key: &str,
        encryption_context: Value,
    ) -> Result<(DataKey, String)> {
        let input =
            json!({ "KeyId": key, "KeySpec": "AES_256", "EncryptionContext": encryption_context });
        let output = self.call("GenerateDataKey", input).await?;
        Ok((
            data_key(&output, encryption_context),
            output.text("Plaintext").to_owned(),
        ))
    }

    /// Generates a key for AES-256-XTS.
    pub(crate) async fn generate_volume_key(
        &self,
        key: &str,
        encryption_context: Value,
    ) -> Result<DataKey> {
        let input =
            json!({ "KeyId": key, "NumberOfBytes": 64, "EncryptionContext": encryption_context });
        Ok(data_key(
            &self.call("GenerateDataKeyWithoutPlaintext", input).await?,
            encryption_context,
        ))
    }

    /// `plaintext` is in base64.
    pub(crate) async fn encrypt(
        &self,
        key: &str,
        plaintext: &str,
        encryption_context: Value,
    ) -> Result<DataKey> {
        let input = json!({
            "KeyId": key,
            "Plaintext": plaintext,
            "EncryptionContext": encryption_context,
        });
        Ok(data_key(
            &self.call("Encrypt", input).await?,
            encryption_context,
        ))
    }

    /// Returns the plaintext in base64.
    pub(crate) async fn decrypt(&self, data_key: &DataKey) -> Result<String> {
        let input = json!({
            "KeyId": data_key.key_arn,
            "CiphertextBlob": data_key.ciphertext,
            "EncryptionContext": data_key.encryption_context,
        });
        Ok(self
            .call("Decrypt", input)
            .await?
            .text("Plaintext")
            .to_owned())
    }

    /// Reuses the data key that this caller has generated in the last `ttl_ms`.
    pub(crate) async fn generate_cached(
        &self,
        key: &str,
        encryption_context: Value,
        ttl_ms: u64,
    ) -> Result<DataKey> {
        let name = self.cache_name(&format!("{key} {encryption_context}"), ttl_ms);
        self.context
            .cached(name, ttl_ms, self.generate(key, encryption_context))
            .await
    }

    /// Decrypts `data_key` unless this caller has done so in the last `ttl_ms`.
    pub(crate) async fn decrypt_cached(&self, data_key: &DataKey, ttl_ms: u64) -> Result<()> {
        if data_key.ciphertext.is_empty() {
            return self.check_decrypt(data_key).await;
        }
        let decrypt = async { self.decrypt(data_key).await.map(drop) };
        self.context
            .cached(
                self.cache_name(&data_key.ciphertext, ttl_ms),
                ttl_ms,
                decrypt,
            )
            .await
    }

    /// Fails as Decrypt would because of the key's state or the caller's permissions.
    pub(crate) async fn check_decrypt(&self, data_key: &DataKey) -> Result<()> {
        let input = json!({
            "KeyId": data_key.key_arn,
            "EncryptionContext": data_key.encryption_context,
            "DryRun": true,
            "DryRunModifiers": ["IGNORE_CIPHERTEXT"],
        });
        let context = self.context;
        match self.call("Decrypt", input).await {
            Err(Error::Kms(error)) if error.code == "DryRunOperationException" => Ok(()),
            result => match if_checkable(context, &data_key.key_arn, result).await? {
                Some(_) => Ok(()),
                None => context.front.unchecked_read(&format!(
                    "{}:a read under a key that Meridian lacks",
                    context.service
                )),
            },
        }
    }

    fn cache_name(&self, subject: &str, ttl_ms: u64) -> String {
        let caller = self
            .context
            .caller
            .as_ref()
            .map(|caller| &caller.access_key_id);
        format!("{caller:?} {} {ttl_ms} {subject}", self.context.region)
    }

    pub(crate) async fn describe(&self, key: &str) -> Result<KeyMetadata> {
        let response = self.call("DescribeKey", json!({ "KeyId": key })).await?;
        KeyMetadata::parse(&response).map_err(Error::internal)
    }

    /// Returns the ARN of `key`, which must be a symmetric encryption key.
    pub(crate) async fn resolve(&self, key: &str) -> Result<String> {
        let metadata = self.describe(key).await?;
        match (
            metadata.arn,
            metadata.key_spec.as_deref().unwrap_or_default(),
        ) {
            (arn, "SYMMETRIC_DEFAULT") => Ok(arn),
            (arn, spec) => Err(Error::Kms(KmsError {
                code: "InvalidKeyUsageException".to_owned(),
                message: format!("{arn} key spec is {spec} which is not valid for this operation."),
                request_id: new_uuid(),
            })),
        }
    }

    pub(crate) async fn is_aws_managed(&self, key: &str) -> Result<bool> {
        // The policy of an AWS managed key allows this call, so a refusal means a customer's key.
        Ok(self
            .describe(key)
            .await
            .split_kms()?
            .is_ok_and(|metadata| metadata.key_manager.as_deref() == Some("AWS")))
    }

    /// Grants the service `operations` on a key, for one encryption context.
    pub(crate) async fn create_grant(
        &self,
        key_arn: &str,
        encryption_context: &Value,
        operations: &[&str],
    ) -> Result<Grant> {
        let constraints = json!({ "EncryptionContextSubset": encryption_context });
        self.grant_to(&self.context.host(), key_arn, constraints, operations)
            .await
    }

    pub(crate) async fn grant_to(
        &self,
        grantee: &str,
        key_arn: &str,
        constraints: Value,
        operations: &[&str],
    ) -> Result<Grant> {
        let input = json!({
            "KeyId": key_arn,
            "GranteePrincipal": grantee,
            "RetiringPrincipal": grantee,
            "Operations": operations,
            "Constraints": constraints,
        });
        let id = self
            .call("CreateGrant", input)
            .await?
            .text("GrantId")
            .to_owned();
        Ok(Grant {
            key_arn: key_arn.to_owned(),
            id,
        })
    }

    pub(crate) async fn retire(&self, grant: &Grant) -> Result<()> {
        let input = json!({ "KeyId": grant.key_arn, "GrantId": grant.id });
        self.call("RetireGrant", input).await.map(drop)
    }

    /// Grants the service the decryption of `data_key`.
    pub(crate) async fn grant_decrypt(&self, data_key: &DataKey) -> Result<Grant> {
        self.create_grant(
            &data_key.key_arn,
            &data_key.encryption_context,
            &["Decrypt"],
        )
        .await
    }

    /// Makes the calls with which a service gains access to a volume while it copies data.
    pub(crate) async fn open_for_copy(&self, data_key: &DataKey) -> Result<()> {
        let grant = self.grant_decrypt(data_key).await?;
        let decrypted = self.decrypt(data_key).await;
        self.context.retire(&grant).await;
        decrypted.map(drop)
    }

    /// Returns the data key for the copy of a snapshot. `source` is `None` if it is not encrypted.
    pub(crate) async fn copy_volume_key(
        &self,
        source: Option<&DataKey>,
        key: &str,
        encryption_context: Value,
    ) -> Result<Result<DataKey, CopyFailure>> {
        if let Some(source) = source {
            let origin = self.context.in_region(arn_region(&source.key_arn)).await?;
            let opened = async {
                origin.kms().describe(&source.key_arn).await?;
                origin.kms().open_for_copy(source).await
            };
            if opened.await.split_kms()?.is_err() {
                return Ok(Err(CopyFailure::SourceKey));
            }
        }
        let copied = async {
            let key = if source.is_some() {
                self.resolve(key).await?
            } else {
                key.to_owned()
            };
            let target = self.generate_volume_key(&key, encryption_context).await?;
            self.open_for_copy(&target).await?;
            match source
                .filter(|source| arn_region(&source.key_arn) == self.context.region.as_str())
            {
                Some(source) => {
                    self.re_encrypt(source, &key, target.encryption_context)
                        .await
                }
                None => Ok(target),
            }
        };
        Ok(copied.await.split_kms()?.map_err(|error| {
            match error.message.contains("kms:ReEncryptFrom") {
                true => CopyFailure::SourceKey,
                false => CopyFailure::TargetKey,
            }
        }))
    }

    async fn re_encrypt(
        &self,
        source: &DataKey,
        key: &str,
        encryption_context: Value,
    ) -> Result<DataKey> {
        let input = json!({
            "CiphertextBlob": source.ciphertext,
            "SourceKeyId": source.key_arn,
            "SourceEncryptionContext": source.encryption_context,
            "DestinationKeyId": key,
            "DestinationEncryptionContext": encryption_context,
        });
        Ok(data_key(
            &self.call("ReEncrypt", input).await?,
            encryption_context,
        ))
    }

    pub(crate) async fn call(&self, operation: &str, input: Value) -> Result<Value> {
        let context = self.context;
        context.front.note_change();
        context.await_identities().await?;
        let mut request = Request::post("/")
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", format!("TrentService.{operation}"));
        let mut signer = context.host();
        match self.identity {
            Identity::Caller => {
                let caller = context.caller.as_ref().ok_or_else(needs_signature)?;
                signer = format!("{}.amazonaws.com", context.service);
                request = caller.delegate(request, context);
            }
            Identity::Grantee => {
                request = request
                    .header("x-meridian-via-service", context.host())
                    .header("x-meridian-source-account", context.account.to_string());
            }
            Identity::Service { source_arn } | Identity::Sender { source_arn, .. } => {
                if let Identity::Sender { principal, .. } = self.identity {
                    let service = source_arn.split(':').nth(2).unwrap_or_default();
                    signer =
                        principal.map_or_else(|| format!("{service}.amazonaws.com"), str::to_owned);
                }
                let account = arn_account(source_arn).unwrap_or(context.account);
                request = request
                    .header("x-meridian-source-arn", source_arn)
                    .header("x-meridian-source-account", account.to_string());
            }
        }
        let body = context.front.with_first_ids(input.to_string().as_bytes());
        let body = String::from_utf8(body).map_err(Error::internal)?;
        let response = context
            .front
            .call_cluster(&context.region, "kms", &signer, request, body)
            .await?;
        let output = parse_json(response.body())?;
        match output.text("__type") {
            _ if response.status().is_success() => Ok(output),
            "ThrottlingException" => Err(Error::Throttled),
            code => Err(Error::Kms(KmsError {
                code: code.to_owned(),
                message: error_message(&response),
                request_id: response
                    .headers()
                    .text("x-amzn-requestid")
                    .unwrap_or_default()
                    .to_owned(),
            })),
        }
    }
}

/// Returns S3's error for an anonymous request. No other service accepts one.
pub(crate) fn needs_signature() -> Error {
    Error::client(
        "InvalidArgument",
        "Requests specifying Server Side Encryption with AWS KMS managed keys require AWS \
         Signature Version 4.",
    )
}

fn data_key(output: &Value, encryption_context: Value) -> DataKey {
    DataKey {
        key_arn: output.text("KeyId").to_owned(),
        ciphertext: output.text("CiphertextBlob").to_owned(),
        encryption_context,
    }
}
