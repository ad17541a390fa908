//! [KMS:DescribeCustomKeyStores]

use kms_ops::{
    Backend, KeyStore, XksProxy,
    describe_custom_key_stores::{Request, Response},
};

use super::{
    Input,
    answer::{Answer, Json},
    entries::{page, time},
};
use crate::validate::{Members, Text};

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    let custom_key_store_id = members.text("CustomKeyStoreId", &Text::CUSTOM_KEY_STORE_ID)?;
    let custom_key_store_name = members.text("CustomKeyStoreName", &Text::CUSTOM_KEY_STORE_NAME)?;
    let (limit, marker) = page(members)?;
    Ok(Request {
        custom_key_store_id,
        custom_key_store_name,
        limit,
        marker,
    })
}

pub(super) fn render(response: &Response) -> Json {
    Answer::default()
        .with(
            "CustomKeyStores",
            response
                .custom_key_stores
                .iter()
                .map(entry)
                .collect::<Json>(),
        )
        .with_page(response.truncated, response.next_marker.as_deref())
        .done()
}

fn entry(store: &KeyStore) -> Json {
    let answer = Answer::default()
        .with_text("CustomKeyStoreId", &store.id)
        .with_text("CustomKeyStoreName", &store.name)
        .with_text("CustomKeyStoreType", &store.backend.kind())
        .with_text("ConnectionState", &store.state)
        .with_some("ConnectionErrorCode", store.error.map(|code| code.as_str()))
        .with("CreationDate", time(store.created_at));
    match &store.backend {
        Backend::Cluster { id, trust_anchor } => answer
            .with_text("CloudHsmClusterId", id)
            .with_text("TrustAnchorCertificate", trust_anchor)
            .done(),
        Backend::Proxy(proxy) => answer
            .with("XksProxyConfiguration", configuration(proxy))
            .done(),
    }
}

fn configuration(proxy: &XksProxy) -> Json {
    let service = proxy.vpc_service.as_ref();
    Answer::default()
        .with_text("Connectivity", &proxy.connectivity())
        .with_text("AccessKeyId", &proxy.access_key_id)
        .with_text("UriEndpoint", &proxy.endpoint)
        .with_text("UriPath", &proxy.path)
        .with_some(
            "VpcEndpointServiceName",
            service.map(|service| service.name.as_str()),
        )
        .with_some(
            "VpcEndpointServiceOwner",
            service.map(|service| service.owner.to_string()),
        )
        .done()
}
