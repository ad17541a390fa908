//! The HTTP client of the user's emulator.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use parking_lot::Mutex;
use std::{error::Error as StdError, iter, time::Duration};

use crate::{
    Body, EmulatorUrl,
    error::{Error, Result},
    headers::{HOP_BY_HOP, HeadersExt},
    payload,
    replay::Replay,
};

/// Marks forwarded requests, so that a loop is detected.
pub(crate) const VIA: &str = "1.1 meridian";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than the time after which common Python servers close an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Emulator {
    pub(crate) url: EmulatorUrl,
    pub(crate) replay: Mutex<Replay>,
    client: Client<HttpConnector, Body>,
}

impl Emulator {
    pub(crate) fn new(url: EmulatorUrl) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector);
        Self {
            url,
            client,
            replay: Mutex::default(),
        }
    }

    /// Sends a request once, and streams both bodies.
    pub(crate) async fn transmit(&self, mut request: Request<Body>) -> Result<Response<Body>> {
        let path = request.uri().path_and_query().map(|path| path.as_str());
        let path = path
            .and_then(|path| path.strip_prefix('/'))
            .unwrap_or_default();
        *request.uri_mut() = format!("{}/{path}", self.url)
            .parse()
            .map_err(Error::internal)?;
        *request.version_mut() = http::Version::HTTP_11;
        request
            .headers_mut()
            .extract(|name| HOP_BY_HOP.contains(&name) || name.starts_with("x-meridian-"));
        request.headers_mut().set("via", VIA)?;
        let url = self.url.clone();
        let mut response = self
            .client
            .request(request)
            .await
            .map_err(|error| failure(&url, &error))?;
        *response.version_mut() = http::Version::HTTP_11;
        response
            .headers_mut()
            .extract(|name| HOP_BY_HOP.contains(&name));
        Ok(response.map(|body| {
            body.map_err(move |error| failure(&url, &error))
                .boxed_unsync()
        }))
    }
}

/// Reads a response into memory. An unsuccessful one becomes [`Error::Emulator`].
pub(crate) async fn read_success(response: Response<Body>) -> Result<Response<Bytes>> {
    let (head, body) = response.into_parts();
    let response = Response::from_parts(head, payload::read(body).await?);
    match response.status().is_success() {
        true => Ok(response),
        false => Err(Error::Emulator(Box::new(response))),
    }
}

/// Blames the emulator, unless the cause is an error in the request's own body.
fn failure(url: &EmulatorUrl, error: &(dyn StdError + 'static)) -> Error {
    let causes = || iter::successors(Some(error), |&error| error.source());
    let of_body = causes().find_map(|cause| cause.downcast_ref::<Error>());
    of_body.cloned().unwrap_or_else(|| Error::EmulatorDown {
        url: url.clone(),
        reason: causes().last().unwrap_or(error).to_string(),
    })
}
