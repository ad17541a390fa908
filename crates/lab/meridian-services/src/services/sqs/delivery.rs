//! Messages that SNS and S3 deliver to an encrypted queue, for which they must use its key.
//!
//! The emulator delivers in any case, so a message that AWS would not have is deleted on receipt.

use bytes::Bytes;
use http::Response;
use kms_types::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::VecDeque;

use super::{MESSAGES, Queue, key_history, load, results};
use crate::{
    Call,
    call::Reply,
    context::{Context, arn_account, arn_region, parse_json},
    error::{Error, KeyProblem, Result, ResultExt},
    json::JsonExt,
    kms::DataKey,
    protocol::Protocol,
    xml::Element,
};

#[derive(Serialize, Deserialize)]
enum Delivery {
    Encrypted(DataKey),
    /// The key's policy does not allow the sender.
    Denied,
    /// The key cannot be used at present.
    Failed,
}

/// Records, for each encrypted queue of a topic, what becomes of the messages.
pub(crate) async fn publish(call: &Call) -> Reply {
    let context = &call.context;
    let topic = call
        .form
        .non_empty("TopicArn")
        .unwrap_or(call.form.text("TargetArn"));
    let listed = context
        .fetch_xml("ListSubscriptionsByTopic", &[("TopicArn", topic)])
        .await;
    for endpoint in listed.optional()?.unwrap_or_default().find_all("Endpoint") {
        let delivery = attempt(context, topic, &endpoint.content).await?;
        for (name, message) in call.form.pairs("") {
            if name == "Message" || name.ends_with(".Message") {
                let record = record_name(&endpoint.content, message);
                let mut waiting: Vec<Value> = context.store().get(&record)?.unwrap_or_default();
                waiting.push(json!(delivery));
                context
                    .store()
                    .put(&record, &delivery.is_some().then_some(waiting))
                    .await?;
            }
        }
    }
    call.forward().await
}

/// Refuses a notification configuration if S3 could not send its test event.
pub(crate) async fn check_notifications(call: &Call, bucket: &str) -> Result<()> {
    if call
        .head
        .headers
        .get("x-amz-skip-destination-validation")
        .is_some_and(|it| it == "true")
    {
        return Ok(());
    }
    for queue in Element::parse(&call.body)
        .unwrap_or_default()
        .find_all("Queue")
    {
        let delivery = attempt(
            &call.context,
            &format!("arn:aws:s3:::{bucket}"),
            &queue.content,
        )
        .await?;
        if let Some(Delivery::Denied | Delivery::Failed) = delivery {
            let message = format!(
                "Unable to validate the following destination configurations: {}",
                queue.content
            );
            return Err(Error::client("InvalidArgument", message));
        }
    }
    Ok(())
}

/// Forwards ReceiveMessage, and returns only the messages that AWS would have delivered.
pub(super) async fn receive(
    call: &Call,
    url: &str,
    arn: &str,
    queue: &Queue,
    needs_times: bool,
) -> Result<Response<Bytes>> {
    let context = &call.context;
    loop {
        let mut response = match needs_times {
            true => key_history::receive_with_times(call, url).await?,
            false => call.exchange().await?,
        };
        // A long poll can return a message before its sender has stored the data key.
        drop(context.front.sending_messages.write().await);
        let [ids, handles, bodies] =
            ["MessageId", "ReceiptHandle", "Body"].map(|name| results(call, response.body(), name));
        let ids = ids?;
        let mut dropped = Vec::new();
        for ((id, handle), body) in ids.iter().zip(handles?).zip(bodies?) {
            let record = format!("{MESSAGES}{id}");
            if context.store().get::<Value>(&record)?.is_some() {
                continue;
            }
            match delivery_of(context, arn, queue, &body).await? {
                Some(Delivery::Encrypted(data_key)) => {
                    context.store().put(&record, &data_key).await?
                }
                Some(_) => {
                    tracing::warn!(
                        queue = arn,
                        "a message is not delivered, because its sender cannot use the queue's key"
                    );
                    context
                        .fetch_json(
                            "DeleteMessage",
                            json!({ "QueueUrl": url, "ReceiptHandle": handle }),
                        )
                        .await?;
                    dropped.push(id.as_str());
                }
                None => {}
            }
        }
        if dropped.is_empty() {
            return Ok(response);
        } else if dropped.len() < ids.len() {
            response.headers_mut().remove("content-length");
            response.headers_mut().remove("x-amz-crc32");
            *response.body_mut() = without(call, response.body(), &dropped)?.into();
            return Ok(response);
        }
    }
}

/// Returns `None` for a message whose sender or key is unknown.
async fn delivery_of(
    context: &Context,
    arn: &str,
    queue: &Queue,
    body: &str,
) -> Result<Option<Delivery>> {
    let document: Value = serde_json::from_str(body).unwrap_or_default();
    let text = |pointer| document.pointer(pointer).and_then(Value::as_str);
    let published = text("/TopicArn")
        .and(text("/Message"))
        .or(queue.key.as_ref().map(|_| body));
    // Messages with the same text get their results in the order of publication.
    if let Some(record) = published.map(|message| record_name(arn, message))
        && let Some(mut waiting) = context.store().get::<VecDeque<Delivery>>(&record)?
    {
        let delivery = waiting.pop_front();
        context
            .store()
            .put(&record, &Some(waiting).filter(|it| !it.is_empty()))
            .await?;
        return Ok(delivery);
    }
    // The emulator has sent it by itself, and perhaps before the queue had this key.
    let time = text("/Timestamp").or(text("/Records/0/eventTime"));
    let time = time.and_then(|it| Timestamp::parse_iso(&format!("{}Z", it.get(..19)?)));
    let source = text("/TopicArn").or(text("/Records/0/s3/bucket/arn"));
    match source.filter(|_| time.is_some_and(|it| it.as_secs_f64() >= queue.modified_s.floor())) {
        Some(source) => Ok(attempt(context, source, arn)
            .await?
            .filter(|it| !matches!(it, Delivery::Failed))),
        None => Ok(None),
    }
}

/// Makes the sender's KMS calls. Returns `None` unless `arn` is a queue with a KMS key.
async fn attempt(context: &Context, source: &str, arn: &str) -> Result<Option<Delivery>> {
    let Some((owner, region)) = arn_account(arn)
        .zip(arn_region(arn).parse().ok())
        .filter(|_| arn.contains(":sqs:"))
    else {
        return Ok(None);
    };
    let context = Context::new(&context.front, "sqs", &region, owner);
    let url = format!(
        "http://localhost/{owner}/{}",
        arn.rsplit(':').next().unwrap_or_default()
    );
    let Some(key) = load(&context, &url, arn).await?.and_then(|queue| queue.key) else {
        return Ok(None);
    };
    let kms = context.kms_as_sender(source);
    let used = async {
        let data_key = kms.generate(&key, json!({ "aws:sqs:arn": arn })).await?;
        kms.decrypt(&data_key).await.map(|_| data_key)
    };
    Ok(Some(match used.await.split_kms()? {
        Ok(data_key) => Delivery::Encrypted(data_key),
        Err(error)
            if matches!(
                error.problem(),
                KeyProblem::Disabled | KeyProblem::InvalidState
            ) =>
        {
            Delivery::Failed
        }
        Err(_) => Delivery::Denied,
    }))
}

fn without(call: &Call, body: &[u8], ids: &[&str]) -> Result<String> {
    if call.protocol == Protocol::SqsJson {
        let mut messages = parse_json(body)?.items("Messages").to_vec();
        messages.retain(|it| !ids.contains(&it.text("MessageId")));
        return Ok(json!({ "Messages": messages }).to_string());
    }
    let mut document = Element::parse(body)?;
    for result in document.find_all_mut("ReceiveMessageResult") {
        result
            .children
            .retain(|it| !ids.contains(&it.text("MessageId")));
    }
    Ok(document.to_string())
}

fn record_name(queue: &str, message: &str) -> String {
    format!(
        "sqs-delivery/{queue}/{}",
        kms_sigv4::sha256_hex(message.as_bytes())
    )
}
