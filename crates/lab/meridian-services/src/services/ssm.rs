//! Parameter Store. The emulator receives only the ciphertext of a SecureString.

mod message;

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_types::limits::MAX_PLAINTEXT_BYTES;
use serde_json::{Value, json};

use super::secrets_manager;
use crate::{
    Call,
    call::{Reply, reply},
    context::Context,
    error::{Error, KeyProblem, KmsError, Result, ResultExt},
    json::JsonExt,
    kms::DataKey,
};
use message::Message;

const SECURE: &str = "SecureString";
const DEFAULT_KEY: &str = "alias/aws/ssm";
const MAX_ADVANCED_BYTES: usize = 8192;
const KEYLESS: [&str; 4] = [
    "DeleteParameter",
    "DeleteParameters",
    "LabelParameterVersion",
    "UnlabelParameterVersion",
];

pub(super) async fn handle(call: &Call) -> Reply {
    let reply = match call.operation() {
        "PutParameter" => put(call).await,
        "GetParameter" => get(call, "Parameter").await,
        "GetParameters" | "GetParametersByPath" | "GetParameterHistory" => {
            get(call, "Parameters").await
        }
        _ => call.forward_other(&KEYLESS).await,
    };
    reply.map_kms(translate)
}

fn translate(error: &KmsError) -> Error {
    match error.problem() {
        KeyProblem::Denied => Error::client("AccessDeniedException", error.relayed()),
        KeyProblem::WrongType => Error::client("InvalidKeyId", "Invalid keyId."),
        _ => Error::client("InvalidKeyId", error.relayed()),
    }
}

async fn put(call: &Call) -> Reply {
    let context = &call.context;
    let mut input = call.input()?;
    // An overwritten parameter keeps its type and its tier.
    let mut existing = None;
    if input.is_true("Overwrite") {
        existing = context
            .fetch_json(
                "GetParameter",
                json!({ "Name": input.text("Name"), "WithDecryption": true }),
            )
            .await
            .optional()?;
    }
    let existing = existing.unwrap_or_default();
    let existing = existing.member("Parameter");
    let value = input.text("Value");
    if input.non_empty("Type").unwrap_or(existing.text("Type")) != SECURE || value.is_empty() {
        return call.forward().await;
    }
    let was_advanced = Message::parse(&stored_bytes(existing)).is_some();
    let is_advanced = match input.text("Tier") {
        "Advanced" => true,
        "Intelligent-Tiering" => {
            was_advanced
                || value.len() > MAX_PLAINTEXT_BYTES
                || input.non_empty("Policies").is_some()
        }
        tier => was_advanced && tier.is_empty(),
    };
    let (tier, limit) = if is_advanced {
        ("Advanced", MAX_ADVANCED_BYTES)
    } else {
        ("Standard", MAX_PLAINTEXT_BYTES)
    };
    if value.len() > limit {
        let message =
            format!("{tier} tier parameters support a maximum value of {limit} characters.");
        return Err(Error::client("ValidationException", message));
    }
    let key = input.non_empty("KeyId").unwrap_or(DEFAULT_KEY).to_owned();
    let pairs = encryption_context(context, &input);
    let (key_arn, ciphertext) = if is_advanced {
        let (data_key, plaintext) = context.kms().generate_with_plaintext(&key, pairs).await?;
        let message = message::encrypt(&data_key, &decode(&plaintext)?, value.as_bytes());
        (
            data_key.key_arn,
            STANDARD.encode(message.ok_or_else(invalid_message)?),
        )
    } else {
        let encrypted = context
            .kms()
            .encrypt(&key, &STANDARD.encode(value), pairs)
            .await?;
        (encrypted.key_arn, encrypted.ciphertext)
    };
    let key_id = key_arn.rsplit('/').next().unwrap_or_default();
    context
        .store()
        .put(&key_record(context, key_id), &key_arn)
        .await?;
    input.set("Value", ciphertext);
    input.set("KeyId", key);
    // The emulator would choose the tier by the length of the ciphertext.
    input.set("Tier", tier);
    reply(call.exchange_json(&input).await?)
}

/// `member` is the member of the response that holds the parameters.
async fn get(call: &Call, member: &str) -> Reply {
    let mut input = call.input()?;
    let mut response = call.exchange_json(&input).await?;
    let mut parameters: Vec<&mut Value> =
        response.body_mut().items_mut(member).iter_mut().collect();
    parameters.retain(|parameter| parameter.text("Type") == SECURE);
    if input.is_true("WithDecryption") {
        for parameter in parameters {
            decrypt(call, &input, parameter).await?;
        }
    } else if !parameters.is_empty() {
        // The emulator has wrapped the ciphertext in its own imitation of one.
        input.set("WithDecryption", true);
        let mut unwrapped = call.exchange_json(&input).await?.into_body();
        for stored in unwrapped.items_mut(member) {
            let is_same = |it: &&mut &mut Value| {
                ["Name", "Version"]
                    .iter()
                    .all(|name| it.get(name) == stored.get(name))
            };
            if is_ciphertext(&stored_bytes(stored)) {
                parameters
                    .iter_mut()
                    .filter(is_same)
                    .for_each(|it| it.set("Value", stored.text("Value")));
            }
        }
    }
    reply(response)
}

async fn decrypt(call: &Call, input: &Value, parameter: &mut Value) -> Result<()> {
    let context = &call.context;
    // A name under /aws/reference/secretsmanager/ returns a secret.
    if let Ok(mut secret) = serde_json::from_str(parameter.text("SourceResult")) {
        for version in requested_versions(input, &secret) {
            secret.set("VersionId", version);
            secrets_manager::check_read(&context.for_service("secretsmanager"), &secret).await?;
        }
        return Ok(());
    }
    let stored = stored_bytes(parameter);
    if !is_ciphertext(&stored) {
        let Some(key) = named_key(context, parameter).await? else {
            return call.unchecked_read();
        };
        let data_key = DataKey::unknown(&key, encryption_context(context, parameter));
        return context.kms().check_decrypt(&data_key).await;
    }
    let message = Message::parse(&stored);
    let blob = message
        .as_ref()
        .map_or(&*stored, |it| it.encrypted_data_key);
    let key_id = kms_crypto::Header::parse(blob)
        .map_err(|_| invalid_message())?
        .key_id
        .to_string();
    let data_key = DataKey {
        key_arn: context
            .store()
            .get(&key_record(context, &key_id))?
            .unwrap_or(key_id),
        ciphertext: STANDARD.encode(blob),
        encryption_context: encryption_context(context, parameter),
    };
    let mut plaintext = decode(&context.kms().decrypt(&data_key).await?)?;
    if let Some(message) = message {
        plaintext = message.decrypt(&plaintext).ok_or_else(invalid_message)?;
    }
    parameter.set(
        "Value",
        String::from_utf8(plaintext).map_err(Error::internal)?,
    );
    Ok(())
}

/// Returns the key of a version that the emulator has written itself. Only its history has that.
async fn named_key(context: &Context, parameter: &Value) -> Result<Option<String>> {
    let mut input = json!({ "Name": parameter.text("Name") });
    while let Some(page) = context
        .fetch_json("GetParameterHistory", input.clone())
        .await
        .optional()?
    {
        let mut versions = page.items("Parameters").iter();
        if let Some(version) = versions.find(|it| it.get("Version") == parameter.get("Version")) {
            return Ok(Some(
                version.non_empty("KeyId").unwrap_or(DEFAULT_KEY).to_owned(),
            ));
        }
        let Some(token) = page.non_empty("NextToken") else {
            break;
        };
        input.set("NextToken", token);
    }
    Ok(None)
}

/// moto describes the whole secret, so only the request says which versions it has returned.
fn requested_versions(input: &Value, secret: &Value) -> Vec<String> {
    let stages = secret.member("VersionIdsToStages");
    let Some(versions) = stages.as_object() else {
        return vec![secret.text("VersionId").to_owned()];
    };
    let names = input.items("Names").iter().chain([input.member("Name")]);
    let selected = names.filter_map(|name| {
        let (_, name) = name.as_str()?.split_once("aws/reference/secretsmanager/")?;
        let (name, selector) = name.split_once(':').unwrap_or((name, "AWSCURRENT"));
        let is_selected =
            |id: &&String| *id == selector || stages.items(id).iter().any(|it| it == selector);
        (name == secret.text("Name")).then(|| versions.keys().find(is_selected).cloned())
    });
    let selected: Option<Vec<String>> = selected.collect();
    // If the request cannot be matched, it may have read any of them.
    selected
        .filter(|it| !it.is_empty())
        .unwrap_or_else(|| versions.keys().cloned().collect())
}

/// Names the record that holds a key's ARN. A ciphertext has only the id, and not the account.
fn key_record(context: &Context, key_id: &str) -> String {
    format!("ssm-key/{}/{key_id}", context.region)
}

fn encryption_context(context: &Context, parameter: &Value) -> Value {
    let name = parameter.text("Name").trim().trim_start_matches('/');
    json!({ "PARAMETER_ARN": context.arn("parameter/", name) })
}

/// Returns no bytes if the value is not base64.
fn stored_bytes(parameter: &Value) -> Vec<u8> {
    decode(parameter.text("Value")).unwrap_or_default()
}

/// Returns `false` for a value that was written past the front.
fn is_ciphertext(stored: &[u8]) -> bool {
    kms_crypto::Header::parse(stored).is_ok() || Message::parse(stored).is_some()
}

fn decode(text: &str) -> Result<Vec<u8>> {
    STANDARD.decode(text).map_err(Error::internal)
}

fn invalid_message() -> Error {
    Error::Internal("the parameter is not a valid Encryption SDK message".to_owned())
}
