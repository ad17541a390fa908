//! Tells which key a queue had when a message was sent. AWS does not encrypt a backlog again, and a
//! message that the emulator has written by itself has no record of its data key.

use bytes::Bytes;
use http::Response;
use kms_os::system::now;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Queue, load};
use crate::{
    Call,
    context::{Context, parse_json},
    error::Result,
    json::JsonExt,
    protocol::Protocol,
    store::Store,
    xml::Element,
};

pub(super) const KEY_HISTORIES: &str = "sqs-keys/";
const SENT: &str = "SentTimestamp";
const NAME_LISTS: [&str; 2] = ["AttributeName", "MessageSystemAttributeName"];

/// Lasts until the next one. The time is this machine's, as the emulator's is.
#[derive(Serialize, Deserialize)]
pub(super) struct KeyPeriod {
    pub(super) since_ms: u64,
    pub(super) key: Option<String>,
}

/// Returns the known periods of a queue, oldest first.
pub(super) fn periods(context: &Context, arn: &str, queue: &Queue) -> Result<Vec<KeyPeriod>> {
    let stored: Option<Vec<KeyPeriod>> = context.store().get(&format!("{KEY_HISTORIES}{arn}"))?;
    // The key may have been set on the emulator's own port.
    let stored = stored.filter(|it| it.last().is_some_and(|last| last.key == queue.key));
    Ok(stored.unwrap_or(vec![KeyPeriod {
        since_ms: (queue.modified_s * 1000.0) as u64,
        key: queue.key.clone(),
    }]))
}

/// Awaits a change of the queue's attributes, and records its effect on the key.
pub(super) async fn around<T>(
    context: &Context,
    url: &str,
    arn: &str,
    change: impl Future<Output = Result<T>>,
) -> Result<T> {
    let before = load(context, url, arn).await?;
    let output = change.await?;
    if let Some((before, after)) = before.zip(load(context, url, arn).await?) {
        let mut periods = periods(context, arn, &before)?;
        // MiniStack's own time of the change has only whole seconds.
        periods.extend((after.key != before.key).then(|| KeyPeriod {
            since_ms: now().as_millis(),
            key: after.key,
        }));
        context
            .store()
            .put(&format!("{KEY_HISTORIES}{arn}"), &periods)
            .await?;
    }
    Ok(output)
}

/// A reset has sent all messages again, so their times no longer tell a queue's keys apart.
pub(crate) async fn forget_earlier_keys(store: &Store) -> Result<()> {
    for (name, periods) in store.list::<Vec<KeyPeriod>>(KEY_HISTORIES)? {
        if let [_, .., last] = &periods[..] {
            let since_ms = now().as_millis();
            let key = last.key.clone();
            store.put(&name, &[KeyPeriod { since_ms, key }]).await?;
        }
    }
    Ok(())
}

/// Forwards ReceiveMessage so that it returns each message's SentTimestamp.
pub(super) async fn receive_with_times(call: &Call, url: &str) -> Result<Response<Bytes>> {
    let mut names = attribute_names(call)?;
    names.push(SENT.to_owned());
    if call.protocol == Protocol::SqsJson {
        let mut input = call.input()?;
        input.set("AttributeNames", names);
        return call
            .exchange_edited(call.head.clone(), input.to_string())
            .await;
    }
    let mut form = call.form.clone();
    form.set("QueueUrl", url);
    form.set_list(
        "AttributeName.",
        &Vec::from_iter(names.iter().map(String::as_str)),
    );
    Ok(call
        .exchange_xml(&form)
        .await?
        .map(|it| it.to_string().into()))
}

/// Returns the messages' times, and removes them from `body` unless the client has asked for them.
pub(super) fn take_times(call: &Call, body: &mut Bytes) -> Result<Vec<Option<u64>>> {
    let mut times = Vec::new();
    let stripped = if call.protocol == Protocol::SqsJson {
        let mut output = parse_json(body)?;
        for message in output.items_mut("Messages") {
            let mut attributes = message.remove("Attributes").unwrap_or(json!({}));
            times.push(attributes.text(SENT).parse().ok());
            attributes.remove(SENT);
            if attributes != json!({}) {
                message.set("Attributes", attributes);
            }
        }
        output.to_string()
    } else {
        let mut output = Element::parse(body)?;
        for message in output.find_all_mut("Message") {
            let mut time = message
                .children
                .extract_if(.., |it| it.text("Name") == SENT);
            times.push(time.next().and_then(|it| it.text("Value").parse().ok()));
        }
        output.to_string()
    };
    if !attribute_names(call)?
        .iter()
        .any(|it| it == "All" || it == SENT)
    {
        *body = stripped.into();
    }
    Ok(times)
}

fn attribute_names(call: &Call) -> Result<Vec<String>> {
    let input = match call.protocol {
        Protocol::SqsJson => call.input()?,
        _ => Value::Null,
    };
    let names = NAME_LISTS.iter().flat_map(|list| {
        let in_json = input
            .items(&format!("{list}s"))
            .iter()
            .filter_map(Value::as_str);
        in_json.chain(call.form.values(list))
    });
    Ok(names.map(str::to_owned).collect())
}
