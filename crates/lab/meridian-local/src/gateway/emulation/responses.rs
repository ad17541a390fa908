//! Gives a client the response that it would get from an emulator, where a node's differs.

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Either;
use kms_client::KeyMetadata;
use kms_os::{say, say_err};
use kms_types::Region;
use meridian_services::{MANAGED_KEYS, Placeholders};
use serde_json::json;
use std::sync::Arc;

use super::{
    Emulation,
    node_call::{NodeCall, json_of, text_at, with_body},
};
use crate::{
    call_fault::key_name,
    conventions::{HookStage, key_ids},
    gateway::{Gateway, pool::RegionPool, refusal::Body, route},
};

/// Beside [`MANAGED_KEYS`], LocalStack creates these on their first use.
const FURTHER_MANAGED_KEYS: [&str; 8] = [
    "acm",
    "elasticfilesystem",
    "es",
    "glue",
    "kinesisvideo",
    "redshift",
    "sns",
    "xray",
];

impl Gateway {
    pub(in crate::gateway) async fn send_emulated(
        &self,
        emulation: &Emulation,
        request: Request<Bytes>,
        region: &Region,
        pool: &RegionPool,
    ) -> Response<Body> {
        let placeholders = request.extensions().get::<Arc<Placeholders>>();
        // local-kms lists keys by their ids, as a node does.
        let lists_by_id = placeholders.is_some_and(|it| it.has_one_account());
        let call = NodeCall::new(&emulation.local_kms, request, region, pool);
        let listed = match call.operation() {
            "ListKeys" if !lists_by_id => emulation.key_order.list(&call).await,
            _ => None,
        };
        let mut response = match listed {
            Some(response) => response,
            None => call.send().await,
        };
        if !response.status().is_success() {
            let other = self.instead_of_error(emulation, &call, &response).await;
            response = other.unwrap_or(response);
        } else if let "CreateKey" | "ReplicateKey" = call.operation()
            && let Some(key) = key_in(&response)
        {
            emulation.key_order.add(&key.arn);
        }
        if pool.is_invited
            && !response.status().is_success()
            && call.request.headers().contains_key("x-amz-security-token")
        {
            response = explain_older_session(response, region);
        }
        response.map(|body| Either::Right(body.into()))
    }

    async fn instead_of_error(
        &self,
        emulation: &Emulation,
        call: &NodeCall<'_>,
        error: &Response<Bytes>,
    ) -> Option<Response<Bytes>> {
        // The hooks of a persistent cluster meet what they have created in an earlier start.
        let is_repeated = emulation.is_persistent
            && !self.status.get()?.has_completed(HookStage::Ready)
            && !route::is_own_client(call.request.headers());
        let response = match (call.operation(), text_at(&json_of(error.body()), "/__type")) {
            ("CreateKey", "ValidationException") if is_repeated => {
                let id = key_ids::custom_id(&mut call.input.clone())?.take();
                let known = call
                    .send_other("DescribeKey", &json!({ "KeyId": id }))
                    .await?;
                if known.status().is_success() {
                    say!(
                        "the key {id} is from an earlier start, and keeps its material and its settings"
                    );
                }
                known
            }
            ("CreateAlias", "AlreadyExistsException") if is_repeated => {
                let alias = text_at(&call.input, "/AliasName");
                let target = text_at(&call.input, "/TargetKeyId");
                let known = call
                    .send_other("DescribeKey", &json!({ "KeyId": alias }))
                    .await?;
                match key_in(&known).map(|key| key.key_id) {
                    Some(id) if id == key_name(target) => {}
                    Some(id) => say_err!(
                        "meridian: warning: {alias} keeps the key {id} of an earlier start, and not the hook's new \
                         one; if the hook passes that key's id on, give the key a _custom_id_"
                    ),
                    None => say_err!("meridian: warning: cannot check which key {alias} names"),
                }
                let mut response = with_body(error.clone(), "{}".to_owned());
                response.headers_mut().remove("x-amzn-errortype");
                *response.status_mut() = StatusCode::OK;
                response
            }
            ("ReplicateKey", "AlreadyExistsException") if is_repeated => {
                let region = text_at(&call.input, "/ReplicaRegion").parse().ok()?;
                let pool = self.pools().get(&region)?.clone();
                let primary = call
                    .send_other("DescribeKey", &json!({ "KeyId": call.input.get("KeyId") }))
                    .await?;
                let input = json!({ "KeyId": key_in(&primary)?.key_id });
                let there =
                    NodeCall::new(&emulation.local_kms, call.request.clone(), &region, &pool);
                let replica = there.send_other("DescribeKey", &input).await?;
                let output =
                    json!({ "ReplicaKeyMetadata": json_of(replica.body()).get("KeyMetadata") });
                with_body(replica, output.to_string())
            }
            // With an emulator of the other services, the nodes have real AWS managed keys.
            (_, "NotFoundException") if self.services.get().is_none() => {
                return emulation.create_managed_key(call).await;
            }
            _ => return None,
        };
        response.status().is_success().then_some(response)
    }
}

impl Emulation {
    /// Gives an alias such as `alias/aws/s3` an ordinary key, as LocalStack does, and repeats the
    /// call.
    async fn create_managed_key(&self, call: &NodeCall<'_>) -> Option<Response<Bytes>> {
        let service = key_ids::named_keys(&call.input).find_map(|name| {
            let service = name.rsplit(':').next()?.strip_prefix("alias/aws/")?;
            MANAGED_KEYS
                .iter()
                .chain(&FURTHER_MANAGED_KEYS)
                .find(|it| **it == service)
        })?;
        let alias = format!("alias/aws/{service}");
        let _creating = self.creating.lock().await;
        let known = call
            .send_as_root("DescribeKey", &json!({ "KeyId": alias }))
            .await?;
        if text_at(&json_of(known.body()), "/__type") == "NotFoundException" {
            let input =
                json!({ "Description": format!("Stands in for the AWS managed key of {service}") });
            let arn = key_in(&call.send_as_root("CreateKey", &input).await?)?.arn;
            self.key_order.add(&arn);
            call.send_as_root(
                "CreateAlias",
                &json!({ "AliasName": alias, "TargetKeyId": arn }),
            )
            .await?;
        }
        Some(call.send().await)
    }
}

/// Returns `None` for an error response.
fn key_in(response: &Response<Bytes>) -> Option<KeyMetadata> {
    KeyMetadata::parse(&json_of(response.body())).ok()
}

/// A session is valid only in the Regions that existed when it was issued.
fn explain_older_session(response: Response<Bytes>, region: &Region) -> Response<Bytes> {
    let advice = format!(
        " {region} was added on demand, and refuses older sessions. Get a new session, or name the \
         Region in MERIDIAN_REGIONS."
    );
    let text = String::from_utf8_lossy(response.body()).into_owned();
    let mut error = json_of(response.body());
    let is_unknown = text_at(&error, "/__type") == "UnrecognizedClientException";
    match error.get_mut("message") {
        Some(message) if is_unknown => {
            *message = format!("{}{advice}", message.as_str().unwrap_or_default()).into();
            with_body(response, error.to_string())
        }
        None if text.contains("<Code>InvalidClientTokenId</Code>") => with_body(
            response,
            text.replace("</Message>", &format!("{advice}</Message>")),
        ),
        _ => response,
    }
}
