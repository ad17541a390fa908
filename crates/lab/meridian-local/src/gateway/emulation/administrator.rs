//! Placeholder credentials act as an account's root, which cannot assume a role. For that one
//! request they act as an IAM user with all permissions.

use bytes::Bytes;
use http::Request;
use kms_types::AccountId;
use meridian_services::{ADMINISTRATOR, ADMINISTRATOR_ID};
use std::time::Duration;

use super::Emulation;
use crate::{
    client::USER_AGENT,
    credentials::ACCESS_KEY_ID,
    gateway::{Gateway, route, services::collect},
    identities,
    recording::GLOBAL_REGION,
};

const ALLOW_ALL: &str =
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}"#;
const REPLICATION_WAIT: Duration = Duration::from_secs(2);

impl Gateway {
    /// Creates the user together with the first role, so that an outage of IAM does not stop STS.
    pub(in crate::gateway) async fn allow_assuming_roles(
        &self,
        action: &str,
        request: Request<Bytes>,
    ) -> Request<Bytes> {
        let Some(emulation) = self
            .emulation
            .get()
            .filter(|_| matches!(action, "CreateRole" | "AssumeRole"))
        else {
            return request;
        };
        let root = route::signed_by(&request).and_then(|(id, region)| match id.as_str() {
            ACCESS_KEY_ID => Some((AccountId::LOCAL, region)),
            id => Some((id.parse().ok()?, region)),
        });
        let Some((account, region)) = root else {
            return request;
        };
        let id = format!("{ADMINISTRATOR_ID}{account}");
        if Box::pin(self.create_administrator(emulation, account, &id)).await == Some(false) {
            kms_os::say_err!(
                "meridian: warning: placeholders cannot assume roles while account {account} has a user `{ADMINISTRATOR}` of its own"
            );
            return request;
        }
        let mut changed = request.clone();
        let is_changed = action == "AssumeRole"
            && emulation
                .local_kms
                .sign(&mut changed, &id, region.as_str(), "sts")
                .is_ok();
        if is_changed { changed } else { request }
    }

    /// Returns `false` if another user has its name. If IAM fails, STS gives the client the reason,
    /// and the next request tries again.
    async fn create_administrator(
        &self,
        emulation: &Emulation,
        account: AccountId,
        id: &str,
    ) -> Option<bool> {
        let call = async |parameters: &[(&str, &str)]| {
            let form = form_urlencoded::Serializer::new(String::new())
                .extend_pairs([("Version", "2010-05-08"), ("UserName", ADMINISTRATOR)])
                .extend_pairs(parameters)
                .finish();
            let request = Request::post("/")
                .header("host", "localhost")
                .header("user-agent", USER_AGENT)
                .header("content-type", "application/x-www-form-urlencoded");
            let mut request = request.body(form.into()).ok()?;
            emulation
                .local_kms
                .sign(&mut request, &account.to_string(), GLOBAL_REGION, "iam")
                .ok()?;
            let response = collect(self.identity.send(request, &self.pools()).await)
                .await
                .ok()?;
            response
                .status()
                .is_success()
                .then(|| String::from_utf8_lossy(response.body()).into_owned())
        };
        let _creating = emulation.creating.lock().await;
        if emulation.administrators.lock().contains(&account) {
            return Some(true);
        }
        // An earlier attempt may have ended between the user and its policy.
        let user = match call(&[("Action", "CreateUser"), ("UniqueId", id)]).await {
            Some(created) => created,
            None => call(&[("Action", "GetUser")]).await?,
        };
        if !user.contains(id) {
            return Some(false);
        }
        call(&[
            ("Action", "PutUserPolicy"),
            ("PolicyName", ADMINISTRATOR),
            ("PolicyDocument", ALLOW_ALL),
        ])
        .await?;
        identities::await_replication(&emulation.dir, REPLICATION_WAIT)
            .await
            .ok()?;
        emulation.administrators.lock().insert(account);
        Some(true)
    }
}
