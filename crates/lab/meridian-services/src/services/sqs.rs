//! SQS, in its JSON and Query protocols. Each message keeps the data key that it was sent under.

pub(super) mod delivery;
pub(crate) mod key_history;

use serde_json::{Value, json};

use crate::{
    Call,
    cache::MINUTE_MS,
    call::Reply,
    context::{Context, arn_account, parse_json},
    drop_in::with_own_address,
    error::{Error, KeyProblem, KmsError, Result, ResultExt},
    full,
    json::JsonExt,
    kms::DataKey,
    protocol::Protocol,
    settings::{UNKNOWN_KEY, declared_key},
    xml::Element,
};
use key_history::{KEY_HISTORIES, KeyPeriod};

const MESSAGES: &str = "sqs-message/";
const DEFAULT_REUSE_S: u64 = 300;
const MAX_VISIBILITY_MS: u64 = 12 * 60 * MINUTE_MS;
const KEYLESS: [&str; 6] = [
    "AddPermission",
    "ChangeMessageVisibility",
    "ChangeMessageVisibilityBatch",
    "GetQueueAttributes",
    "PurgeQueue",
    "RemovePermission",
];

/// The emulator's attributes of a queue.
struct Queue {
    modified_s: f64,
    key: Option<String>,
    reuse_ms: u64,
}

pub(super) async fn handle(call: &Call) -> Reply {
    let context = &call.context;
    let url = parameters(call, "QueueUrl")?
        .pop()
        .or(parameters(call, "QueueName")?.pop());
    let url = url.unwrap_or_else(|| format!("http://localhost{}", call.head.uri.path()));
    let arn = queue_arn(context, &url);
    let reply = match call.operation() {
        "SendMessage" | "SendMessageBatch" => send(call, &url, &arn).await,
        "ReceiveMessage" => receive(call, &url, &arn).await,
        "DeleteMessage" | "DeleteMessageBatch" => delete(call).await,
        "CreateQueue" | "SetQueueAttributes" | "DeleteQueue" | "GetQueueUrl" | "ListQueues" => {
            let has_own_key = attribute(call, "SqsManagedSseEnabled")?.eq_ignore_ascii_case("true");
            if has_own_key && !attribute(call, "KmsMasterKeyId")?.is_empty() {
                return Err(Error::client(
                    "InvalidAttributeName",
                    "You can use one type of server-side encryption (SSE) at one time. You can \
                     either enable KMS SSE or SQS SSE.",
                ));
            }
            let response = match call.operation() {
                "SetQueueAttributes" => {
                    key_history::around(context, &url, &arn, call.exchange()).await?
                }
                _ => call.exchange().await?,
            };
            if call.operation == "DeleteQueue" {
                context
                    .store()
                    .remove(&format!("{KEY_HISTORIES}{arn}"))
                    .await?;
            }
            // Enabling SSE-SQS replaces the KMS key, but emulators keep both attributes.
            if call.operation == "SetQueueAttributes" && has_own_key {
                set_key(context, &url, "").await?;
            }
            with_own_address(call, response)
        }
        _ => call.forward_other(&KEYLESS).await,
    };
    reply.map_kms(translate)
}

fn translate(error: &KmsError) -> Error {
    let code = match error.problem() {
        KeyProblem::Denied => "KMS.AccessDeniedException",
        KeyProblem::Disabled => "KMS.DisabledException",
        KeyProblem::NotFound => "KMS.NotFoundException",
        KeyProblem::WrongType => "KMS.InvalidKeyUsageException",
        KeyProblem::InvalidState => "KMS.InvalidStateException",
    };
    Error::client(code, error.relayed())
}

async fn send(call: &Call, url: &str, arn: &str) -> Reply {
    let context = &call.context;
    let Some(Queue {
        key: Some(key),
        reuse_ms,
        ..
    }) = load(context, url, arn).await?
    else {
        return call.forward().await;
    };
    let data_key = context
        .kms()
        .generate_cached(&key, json!({ "aws:sqs:arn": arn }), reuse_ms)
        .await?;
    context.kms().decrypt_cached(&data_key, reuse_ms).await?;
    let _sending = context.front.sending_messages.read().await;
    let response = call.exchange().await?;
    for id in results(call, response.body(), "MessageId")? {
        context
            .store()
            .put(&format!("{MESSAGES}{id}"), &data_key)
            .await?;
    }
    Ok(response.map(full))
}

async fn receive(call: &Call, url: &str, arn: &str) -> Reply {
    let context = &call.context;
    let Some(queue) = load(context, url, arn).await? else {
        return call.forward().await;
    };
    let declared = declared_key(context, arn.rsplit(':').next().unwrap_or_default())?;
    let has_unknown_key = declared.is_some_and(|it| it == UNKNOWN_KEY);
    let periods = key_history::periods(context, arn, &queue)?;
    let has_had_key = periods.iter().any(|it| it.key.is_some());
    let mut response = delivery::receive(call, url, arn, &queue, has_had_key).await?;
    let mut times = Vec::new().into_iter();
    if has_had_key {
        times = key_history::take_times(call, response.body_mut())?.into_iter();
        response.headers_mut().remove("content-length");
        response.headers_mut().remove("x-amz-crc32");
    }
    let handles = results(call, response.body(), "ReceiptHandle")?;
    for (id, handle) in results(call, response.body(), "MessageId")?
        .iter()
        .zip(&handles)
    {
        let name = format!("{MESSAGES}{id}");
        let sent_ms = times.next().flatten();
        let period = periods.iter().rfind(|it| Some(it.since_ms) <= sent_ms);
        let checked = match context.store().get::<DataKey>(&name)? {
            Some(data_key) => {
                context
                    .kms()
                    .decrypt_cached(&data_key, queue.reuse_ms)
                    .await
            }
            // The emulator has written the message itself.
            None if let Some(KeyPeriod { key: Some(key), .. }) = period => {
                let data_key = DataKey::unknown(key, json!({ "aws:sqs:arn": arn }));
                context.kms().check_decrypt(&data_key).await
            }
            None if period.is_none() && has_had_key || has_unknown_key => call.unchecked_read(),
            None => continue,
        };
        if let Err(error) = checked {
            // A refused request must not hide messages from other consumers.
            for handle in &handles {
                let input =
                    json!({ "QueueUrl": url, "ReceiptHandle": handle, "VisibilityTimeout": 0 });
                context
                    .fetch_json("ChangeMessageVisibility", input)
                    .await
                    .optional()?;
            }
            return Err(error);
        }
        context.front.cache.insert(
            format!("receipt {handle}"),
            &name,
            context.now.plus_millis(MAX_VISIBILITY_MS),
        );
    }
    Ok(response.map(full))
}

async fn delete(call: &Call) -> Reply {
    let context = &call.context;
    let response = call.exchange().await?;
    // After a partial failure, some of the messages still need their data keys.
    if results(call, response.body(), "Code")?.is_empty() {
        for handle in parameters(call, "ReceiptHandle")? {
            if let Some(name) = context
                .front
                .cache
                .get::<String>(&format!("receipt {handle}"), context.now)
            {
                context.store().remove(&name).await?;
            }
        }
    }
    Ok(response.map(full))
}

pub(crate) async fn set_key(context: &Context, url: &str, key: &str) -> Result<()> {
    let output = context
        .fetch_json(
            "GetQueueAttributes",
            json!({ "QueueUrl": url, "AttributeNames": ["All"] }),
        )
        .await?;
    let mut attributes = json!({ "KmsMasterKeyId": key });
    // moto drops the policy unless each change repeats it.
    if let Some(policy) = output.member("Attributes").non_empty("Policy") {
        attributes.set("Policy", policy);
    }
    let input = json!({ "QueueUrl": url, "Attributes": attributes });
    let change = context.fetch_json("SetQueueAttributes", input);
    key_history::around(context, url, &queue_arn(context, url), change)
        .await
        .map(drop)
}

/// Returns a queue attribute of the request, or an empty string.
fn attribute(call: &Call, name: &str) -> Result<String> {
    if call.protocol == Protocol::SqsJson {
        return Ok(call.input()?.member("Attributes").text(name).to_owned());
    }
    let entry = call
        .form
        .pairs("Attribute.")
        .into_iter()
        .find_map(|(it, value)| it.strip_suffix("Name").filter(|_| value == name));
    Ok(entry
        .map_or("", |it| call.form.text(&format!("{it}Value")))
        .to_owned())
}

/// Returns `None` if the queue does not exist.
async fn load(context: &Context, url: &str, arn: &str) -> Result<Option<Queue>> {
    let context = context.in_account(arn_account(arn).unwrap_or(context.account));
    let output = context
        .fetch_json(
            "GetQueueAttributes",
            json!({ "QueueUrl": url, "AttributeNames": ["All"] }),
        )
        .await;
    let Some(output) = output.optional()? else {
        return Ok(None);
    };
    let attributes = output.member("Attributes");
    let reuse_s = attributes
        .text("KmsDataKeyReusePeriodSeconds")
        .parse()
        .unwrap_or(DEFAULT_REUSE_S);
    let queue = Queue {
        modified_s: attributes
            .text("LastModifiedTimestamp")
            .parse()
            .unwrap_or_default(),
        key: attributes.non_empty("KmsMasterKeyId").map(str::to_owned),
        reuse_ms: reuse_s.saturating_mul(1000),
    };
    Ok(Some(queue))
}

/// `url` ends in `ACCOUNT/NAME`, or is only a name.
fn queue_arn(context: &Context, url: &str) -> String {
    let mut segments = url.trim_end_matches('/').rsplit('/');
    let name = segments.next().unwrap_or_default();
    let account = segments.next().and_then(|it| it.parse().ok());
    context
        .in_account(account.unwrap_or(context.account))
        .arn("", name)
}

/// Returns the values of `name` in the request and in its batch entries.
fn parameters(call: &Call, name: &str) -> Result<Vec<String>> {
    if call.protocol == Protocol::SqsJson {
        return Ok(json_values(&call.input()?, name));
    }
    let matching = call
        .form
        .pairs("")
        .into_iter()
        .filter(|(it, _)| it.rsplit('.').next() == Some(name));
    Ok(matching.map(|(_, value)| value.to_owned()).collect())
}

/// Like [`parameters`], for a response.
fn results(call: &Call, body: &[u8], name: &str) -> Result<Vec<String>> {
    match call.protocol {
        Protocol::SqsJson => Ok(json_values(&parse_json(body)?, name)),
        _ => Ok(Element::parse(body)?
            .find_all(name)
            .iter()
            .map(|it| it.content.clone())
            .collect()),
    }
}

fn json_values(document: &Value, name: &str) -> Vec<String> {
    let entries = ["Entries", "Failed", "Messages", "Successful"]
        .into_iter()
        .flat_map(|list| document.items(list));
    entries
        .chain([document])
        .filter_map(|it| it.non_empty(name))
        .map(str::to_owned)
        .collect()
}
