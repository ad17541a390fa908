//! One view of IAM and of keys, although the cluster and the emulator each have their own.
//!
//! Clients' changes go to both. Those that the emulator makes by itself are adopted afterwards.

pub(crate) mod access_keys;
pub(crate) mod adoption;
mod iam;
mod iam_copy;
mod inventory;
pub(crate) mod keys;
mod stacks;
mod template;
pub(crate) mod trust;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, request::Parts};
use kms_sigv4_verify::delegated::SignatureClaim;
use serde_json::Value;
use std::{io, sync::Arc, time::Duration};
use tokio::time::timeout;

use crate::{
    Front, Peer,
    context::{Caller, Context, api_version, parse_json},
    error::{Error, KmsError, Result},
    form::Form,
    front::{error_message, served},
    json::JsonExt,
    placeholders::sign_again,
    protocol::{Credential, FORM_TYPE, Protocol},
    services::lambda::role::FunctionToken,
    xml::Element,
};

/// The prefix of the records that give the emulator's id of a key or an access key.
const IDS: &str = "emulator-id/";

/// KMS and IAM keep working while the emulator hangs.
const EMULATOR_TIMEOUT: Duration = Duration::from_secs(15);

/// Sends a client's request to the cluster. An error ends the client's connection.
type Sender<'a> =
    dyn Fn(Request<Bytes>) -> BoxFuture<'a, io::Result<Response<Bytes>>> + Send + Sync + 'a;

/// A client's request to one of the cluster's own services.
struct Relay<'a> {
    front: Arc<Front>,
    head: Parts,
    body: Bytes,
    credential: Option<Credential>,
    /// The caller, if the credential is a placeholder.
    placeholder: Option<Context>,
    sender: Box<Sender<'a>>,
}

impl Front {
    /// Serves a request for KMS, IAM, STS or CloudTrail, and keeps the emulator informed.
    pub fn relay<'a>(
        self: Arc<Self>,
        request: Request<Bytes>,
        peer: Peer,
        sender: Box<Sender<'a>>,
    ) -> BoxFuture<'a, io::Result<Response<Bytes>>> {
        let (head, body) = request.into_parts();
        let protocol = Protocol::of(&head);
        let relayed = async move {
            let credential = Credential::of(&head);
            let placeholder = self
                .placeholder_of(&head, credential.as_ref(), peer)
                .await?;
            let anyone = Context::new(
                &self,
                "",
                &self.settings.default_region,
                kms_types::AccountId::LOCAL,
            );
            // What is left stays pending.
            let _ = timeout(
                EMULATOR_TIMEOUT,
                adoption::catch_up(placeholder.as_ref().unwrap_or(&anyone)),
            )
            .await;
            let mut relay = Relay {
                front: self,
                head,
                body,
                credential,
                placeholder,
                sender,
            };
            let token = relay
                .credential
                .as_ref()
                .and_then(|it| FunctionToken::of(&it.id, it.token.as_deref()));
            if token.is_some()
                && relay.placeholder.is_none()
                && let Some(context) = relay.context().await
            {
                let context = Context {
                    caller: relay.caller(),
                    ..context
                };
                // Any other caller keeps the token, which a node then refuses.
                relay.placeholder =
                    Some(context.with_function_role().await?).filter(Context::has_own_session);
            }
            match relay.credential.as_ref().map(|it| it.service.as_str()) {
                Some("iam" | "sts") => iam::relay(&relay).await,
                Some("kms") => keys::relay(relay).await,
                None if peer.is_trusted => iam::relay_unsigned(&relay).await,
                _ => relay.send().await,
            }
        };
        Box::pin(async move {
            match relayed.await {
                Err(error @ Error::Disconnected) => Err(io::Error::other(error)),
                result => Ok(result.unwrap_or_else(|error| protocol.error_response(error))),
            }
        })
    }

    /// Replaces the emulator's ids of keys and access keys with the cluster's, or the reverse.
    fn translate(&self, text: &[u8], is_for_emulator: bool) -> Result<String> {
        let mut text = String::from_utf8_lossy(text).into_owned();
        for (name, theirs) in self.store.list::<String>(IDS)? {
            let ours = name.trim_start_matches(IDS);
            text = match is_for_emulator {
                true => text.replace(ours, &theirs),
                false => text.replace(&theirs, ours),
            };
        }
        Ok(text)
    }

    /// Counts a change that has reached only one of the two sides.
    fn note_unshared(&self, what: &str, error: &Error) {
        tracing::warn!(what, %error, "the cluster and the emulator differ");
        self.count_unchecked(&format!("{what} was not shared: {error}"));
    }
}

impl Relay<'_> {
    fn is_by_administrator(&self) -> bool {
        self.placeholder
            .as_ref()
            .is_some_and(Context::is_administrator)
    }

    async fn send(&self) -> Result<Response<Bytes>> {
        let mut request = Request::from_parts(self.head.clone(), self.body.clone());
        if let Some(
            context @ Context {
                caller: Some(caller),
                region,
                service,
                ..
            },
        ) = &self.placeholder
        {
            context.await_identities().await?;
            request.headers_mut().remove("content-length");
            *request.body_mut() = self.front.with_first_ids(&self.body).into();
            sign_again(
                &mut request,
                (
                    &caller.access_key_id,
                    caller
                        .secret
                        .as_deref()
                        .unwrap_or(self.front.settings.secret),
                    caller.session_token.as_deref(),
                ),
                region.as_str(),
                service,
            )?;
        } else if let Some(Ok(region)) = self.credential.as_ref().map(|it| it.region.parse()) {
            Context::new(&self.front, "", &region, kms_types::AccountId::LOCAL)
                .await_identities()
                .await?;
        }
        (self.sender)(request)
            .await
            .map_err(|_| Error::Disconnected)
    }

    fn claim(&self) -> Option<SignatureClaim> {
        let hash = kms_sigv4::sha256_hex(&self.body);
        SignatureClaim::read(&self.head, &hash, kms_os::system::now()).ok()
    }

    /// Returns the claimed signer. Only [`Self::context`] verifies the signature.
    fn caller(&self) -> Option<Caller> {
        if let Some(placeholder) = &self.placeholder {
            return placeholder.caller.clone();
        }
        self.claim().map(|claim| Caller {
            access_key_id: claim.access_key_id,
            session_token: claim.session_token,
            secret: None,
        })
    }

    /// Returns `None` if the signature is not valid. The node then gives the client the reason.
    async fn context(&self) -> Option<Context> {
        if self.placeholder.is_some() {
            return self.placeholder.clone();
        }
        let claim = self.claim()?;
        let region = claim
            .region
            .parse()
            .unwrap_or(self.front.settings.default_region.clone());
        let (account, _) = self
            .front
            .verify_in(self.front.present(&region), &claim)
            .await
            .ok()?;
        Some(Context::new(
            &self.front,
            &self.credential.as_ref()?.service,
            &region,
            account,
        ))
    }
}

impl Context {
    fn has_own_session(&self) -> bool {
        self.caller.as_ref().is_some_and(|it| it.secret.is_some())
    }

    /// Calls KMS, IAM or STS in the cluster. Any refusal is an [`Error::Kms`].
    pub(crate) async fn call_as(&self, signer: &str, action: &str, input: &Value) -> Result<Bytes> {
        let request = Request::post("/");
        let (request, body) = if self.service == "kms" {
            let request = request.header("content-type", "application/x-amz-json-1.1");
            (
                request.header("x-amz-target", format!("TrentService.{action}")),
                input.to_string(),
            )
        } else {
            let mut form = Form::new(&[("Version", api_version(&self.service))]);
            for (name, _) in input.as_object().into_iter().flatten() {
                form.set(name, input.text(name));
            }
            form.set("Action", action);
            (request.header("content-type", FORM_TYPE), form.to_string())
        };
        let request = self
            .front
            .signed(&self.region, &self.service, signer, request, body)?;
        let response = served(
            &self.region,
            self.front.cluster.send_own(&self.region, request),
        )
        .await?;
        match refusal(&response) {
            Some(error) => Err(Error::Kms(error)),
            None => Ok(response.into_body()),
        }
    }

    pub(crate) async fn call_as_root(&self, action: &str, input: &Value) -> Result<Bytes> {
        self.call_as(&self.account.to_string(), action, input).await
    }
}

pub(crate) fn refusal(response: &Response<Bytes>) -> Option<KmsError> {
    if response.status().is_success() {
        return None;
    }
    let (code, message) = match Element::parse(response.body()) {
        Ok(xml) => (
            xml.find_text("Code").to_owned(),
            xml.find_text("Message").to_owned(),
        ),
        Err(_) => (
            parse_json(response.body())
                .unwrap_or_default()
                .text("__type")
                .to_owned(),
            error_message(response),
        ),
    };
    Some(KmsError {
        code,
        message,
        request_id: String::new(),
    })
}

fn is_read(action: &str) -> bool {
    ["Describe", "Get", "List"]
        .iter()
        .any(|verb| action.starts_with(verb))
}

fn with_body(mut response: Response<Bytes>, body: String) -> Response<Bytes> {
    response.headers_mut().remove("content-length");
    response.map(|_| body.into())
}

async fn in_time<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(EMULATOR_TIMEOUT, work)
        .await
        .map_err(Error::internal)?
}
