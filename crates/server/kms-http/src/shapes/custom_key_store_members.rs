//! The members that CreateCustomKeyStore and UpdateCustomKeyStore share.

use kms_ops::key_stores::{StoreMembers, XksCredential};
use kms_types::XksProxyConnectivity;
use zeroize::Zeroizing;

use crate::validate::{Members, SerializationError, Text};

pub(super) fn read(members: &mut Members<'_>) -> Result<StoreMembers, SerializationError> {
    Ok(StoreMembers {
        cluster_id: members.text("CloudHsmClusterId", &Text::CLOUD_HSM_CLUSTER_ID)?,
        password: members
            .text("KeyStorePassword", &Text::KEY_STORE_PASSWORD)?
            .map(Zeroizing::new),
        endpoint: members.text("XksProxyUriEndpoint", &Text::XKS_URI_ENDPOINT)?,
        path: members.text("XksProxyUriPath", &Text::XKS_URI_PATH)?,
        vpc_service: members.text(
            "XksProxyVpcEndpointServiceName",
            &Text::XKS_VPC_SERVICE_NAME,
        )?,
        vpc_service_owner: members
            .text("XksProxyVpcEndpointServiceOwner", &Text::ACCOUNT_ID)?
            .and_then(|digits| digits.parse().ok()),
        credential: members.object("XksProxyAuthenticationCredential", credential)?,
        connectivity: members.choice("XksProxyConnectivity", XksProxyConnectivity::ALL)?,
    })
}

fn credential(members: &mut Members<'_>) -> Result<XksCredential, SerializationError> {
    Ok(XksCredential {
        access_key_id: members.required_text("AccessKeyId", &Text::XKS_ACCESS_KEY_ID)?,
        secret: members
            .required_text("RawSecretAccessKey", &Text::XKS_SECRET_ACCESS_KEY)?
            .into(),
    })
}
