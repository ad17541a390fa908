//! A service that calls with the identity of whoever called it.

use kms_types::{OnBehalfOf, ServicePrincipal};
use std::sync::Arc;

use super::{
    fixture::*,
    identities::root,
    requests::{describe, encrypt, put_policy},
};
use crate::{Error, Response};

pub(super) fn through(service: &str) -> Option<Arc<ServicePrincipal>> {
    Some(Arc::new(ServicePrincipal {
        name: format!("{service}.amazonaws.com"),
        account: account_id(OWN),
        on_behalf_of: Some(OnBehalfOf {
            via_service: Some(format!("{service}.us-east-1.amazonaws.com")),
            ..OnBehalfOf::default()
        }),
    }))
}

/// As key policies of Terraform's modules have it: the keys of volumes are for EC2 alone.
#[test]
fn a_key_can_be_for_calls_through_one_service() {
    let mut f = Fixture::new();
    let ann = f.user(&root(), "ann");
    let key = f.single().key_id.to_string();
    let policy = format!(
        r#"{{"Version":"2012-10-17","Statement":[
        {{"Effect":"Allow","Principal":{{"AWS":"arn:aws:iam::{OWN}:root"}},"Action":["kms:PutKeyPolicy"],"Resource":"*"}},
        {{"Effect":"Allow","Principal":{{"AWS":"arn:aws:iam::{OWN}:user/ann"}},"Action":"kms:*","Resource":"*",
          "Condition":{{"StringEquals":{{"kms:ViaService":"ec2.us-east-1.amazonaws.com"}},
            "Bool":{{"aws:ViaAWSService":"true"}},
            "ForAnyValue:StringEquals":{{"aws:CalledVia":"ec2.amazonaws.com"}}}}}}]}}"#
    );
    f.call(put_policy(&key, &policy)).unwrap();
    assert!(!f.may_encrypt(&ann, &key));
    f.via = through("s3");
    assert!(!f.may_encrypt(&ann, &key));
    f.via = through("ec2");
    assert!(f.may_encrypt(&ann, &key));
}

#[test]
fn the_key_of_a_service_is_made_when_a_caller_first_needs_it() {
    let mut f = Fixture::new();
    f.settings.managed_services = ["ebs".to_owned()].into();
    let ann = f.user(&root(), "ann");
    let alias = "alias/aws/ebs";
    let ann = f.state.caller(&ann).unwrap();
    let sealed = |f: &mut Fixture| f.call_by(ann.clone(), encrypt(&alias, b"a"));
    assert!(matches!(sealed(&mut f), Err(Error::AliasNotFound { .. })));
    f.via = through("ec2");
    assert!(matches!(sealed(&mut f), Ok(Response::Encrypt(_))));
    f.via = None;
    assert!(matches!(sealed(&mut f), Err(Error::AccessDenied { .. })));
    assert!(f.call(describe(&alias)).is_ok());
}
