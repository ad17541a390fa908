//! Sends the requests of `aws-config` through [`Endpoint`], so that they use the same proxy and
//! authorities as all others.

use aws_smithy_runtime_api::client::{
    http::{
        HttpClient, HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector,
    },
    orchestrator::{HttpRequest, HttpResponse},
    result::ConnectorError,
    runtime_components::RuntimeComponents,
};
use aws_smithy_types::body::SdkBody;
use bytes::Bytes;
use http_body_util::Full;
use std::{io, time::Duration};
use tokio::time::timeout;

use crate::{AwsEnvironment, Endpoint, endpoint::read_body};

/// The time limit of a request to STS or SSO.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(15);
/// The time limit of a request to the credential endpoint of a container or an instance.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(crate) struct SdkHttp {
    environment: AwsEnvironment,
    limit: Duration,
}

impl SdkHttp {
    pub(crate) fn new(environment: AwsEnvironment) -> Self {
        Self {
            environment,
            limit: SERVICE_TIMEOUT,
        }
    }

    async fn send(&self, request: HttpRequest) -> io::Result<HttpResponse> {
        let endpoint = Endpoint::parse(request.uri(), &self.environment);
        let endpoint = endpoint.map_err(io::Error::other)?;
        let (head, body) = request
            .try_into_http1x()
            .map_err(io::Error::other)?
            .into_parts();
        let body = body.bytes().ok_or(io::ErrorKind::Unsupported)?;
        let request = http::Request::from_parts(head, Full::new(Bytes::copy_from_slice(body)));
        let (head, body) = endpoint.exchange(request).await?.into_parts();
        let response = http::Response::from_parts(head, SdkBody::from(read_body(body).await?));
        response.try_into().map_err(io::Error::other)
    }
}

impl HttpClient for SdkHttp {
    fn http_connector(
        &self,
        settings: &HttpConnectorSettings,
        _: &RuntimeComponents,
    ) -> SharedHttpConnector {
        // Only the providers for containers and instances set a read timeout.
        let limit = settings
            .read_timeout()
            .map_or(SERVICE_TIMEOUT, |_| METADATA_TIMEOUT);
        SharedHttpConnector::new(Self {
            limit,
            ..self.clone()
        })
    }
}

impl HttpConnector for SdkHttp {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let http = self.clone();
        HttpConnectorFuture::new(async move {
            match timeout(http.limit, http.send(request)).await {
                Ok(response) => response.map_err(|error| ConnectorError::io(error.into())),
                Err(elapsed) => Err(ConnectorError::timeout(elapsed.into())),
            }
        })
    }
}
