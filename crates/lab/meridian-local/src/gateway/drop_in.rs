//! The gateway under `--drop-in`: placeholder credentials, and the routes that test harnesses poll.

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, request::Parts};
use kms_os::say_err;
use kms_types::Region;
use meridian_services::{
    Destination, Error, Front, HostKind, Leniency, Placeholders, check_drop_in, error_response,
    is_from_web_page, is_reset,
};
use std::sync::Arc;

use super::{Gateway, route, strangers::Client};
use crate::{
    control,
    conventions::plain_response,
    credentials::{ACCESS_KEY_ID, SECRET_ACCESS_KEY},
    layout::Cluster,
    protocol,
};

impl Cluster {
    /// Returns `None` unless the cluster is a drop-in.
    pub fn placeholders(&self) -> Option<Placeholders> {
        let has_front = self.serving.has_drop_in_front();
        self.serving.emulator.drop_in.then_some(Placeholders {
            key_id: ACCESS_KEY_ID.to_owned(),
            secret: SECRET_ACCESS_KEY,
            region: self.data_regions().next()?.name.clone(),
            leniency: if has_front {
                Leniency::Unsigned
            } else {
                Leniency::All
            },
            // An emulator issues access keys too.
            are_issued_keys_marked: self.serving.marks_access_keys && !has_front,
        })
    }
}

impl Gateway {
    /// Returns the placeholders of the main port, or of a Region's own.
    pub(super) fn placeholders_in(&self, region: Option<&Region>) -> Option<Placeholders> {
        let placeholders = self.placeholders.clone()?;
        Some(Placeholders {
            region: region.unwrap_or(&placeholders.region).clone(),
            ..placeholders
        })
    }

    /// Serves an emulator's reset route in a drop-in that has no emulator.
    pub(super) async fn reset_without_front(
        &self,
        head: &Parts,
        client: Client,
    ) -> Option<Response<Bytes>> {
        let applies =
            is_reset(head) && self.placeholders.is_some() && self.services.get().is_none();
        let dir = &self.on_demand.get().filter(|_| applies)?.dir;
        // A reset destroys keys, and any web page can send a POST to a loopback port.
        if !client.is_trusted || is_from_web_page(&head.headers) {
            return Some(plain_response(StatusCode::FORBIDDEN));
        }
        let request = match self.emulation.get() {
            Some(_) => protocol::Request::ResetEmulation,
            None => protocol::Request::Reset,
        };
        Some(match control::request(dir, &request).await {
            Ok(_) => Response::new(r#"{"status": "ok"}"#.into()),
            Err(error) => {
                // moto's client does not read the response.
                say_err!("meridian: warning: cannot reset: {}", error.explain());
                error_response(head, Error::api(409, "ResetFailed", error.explain()))
            }
        })
    }

    /// Serves the health and init routes, and notes which services the other requests use.
    pub(super) async fn status_response(
        &self,
        head: &Parts,
        destination: &Destination,
    ) -> Option<Response<Bytes>> {
        let status = self.status.get()?;
        if let Some(service) = &destination.service {
            if !route::is_own_client(&head.headers) {
                status.note_use(service);
            }
            return None;
        }
        let is_ours = head.uri.path().starts_with("/_localstack/")
            || self.host_kind(head) == HostKind::Gateway;
        if ![Method::GET, Method::HEAD].contains(&head.method) || !is_ours {
            return None;
        }
        let placeholders = head.extensions.get::<Arc<Placeholders>>()?;
        // local-kms has no health route, so some harnesses wait for this status.
        if placeholders.has_one_account() && head.uri.path() == "/" {
            return Some(plain_response(StatusCode::METHOD_NOT_ALLOWED));
        }
        // A test that has killed one Region of several must not make its container unhealthy.
        let serves =
            self.restarting.try_read().is_ok() && self.pools().values().any(|it| !it.is_down());
        let response = status.respond(&head.uri, serves)?;
        match self.services.get() {
            Some(front) if serves && !front.reaches_emulator().await => {
                status.respond(&head.uri, false)
            }
            _ => Some(response),
        }
    }
}

/// Returns the request that the nodes are to get. The error is the response for the client.
pub(super) fn admit(
    request: Request<Bytes>,
    destination: &Destination,
    client: Client,
    front: Option<&Arc<Front>>,
) -> Result<Request<Bytes>, Box<Response<Bytes>>> {
    let Some(placeholders) = request.extensions().get::<Arc<Placeholders>>().cloned() else {
        return Ok(request);
    };
    let (head, body) = request.into_parts();
    let refuse = |error| Box::new(error_response(&head, error));
    // A front would have taken this request.
    if let Some(service) = &destination.service
        && destination.is_for_emulator
    {
        let message = format!(
            "Meridian needs an emulator for {service}. List it in SERVICES for the container, set \
             MERIDIAN_EMULATOR=moto_server for `meridian local emulate`, or pass --emulator \
             moto_server to `meridian local up`."
        );
        return Err(refuse(Error::api(501, "NotImplemented", message)));
    }
    check_drop_in(&head, &body, route::is_own_client(&head.headers)).map_err(refuse)?;
    match client.is_trusted && !front.is_some_and(|it| it.names_issued_key(&head)) {
        true => placeholders.replace(head.clone(), body).map_err(refuse),
        false => Ok(Request::from_parts(head, body)),
    }
}
