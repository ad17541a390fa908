//! The condition keys of a recorded call (sections 9.7 and 9.8): what its record supplies, and what
//! the account says of caller and key.

use kms_policy::{Context, Value};
use kms_types::{GrantOperation, Region};

use super::replay::Replay;
use crate::account::Key;

/// Beginnings of the keys that no record and no reading gives.
const UNKNOWN: [&str; 13] = [
    "aws:assumedroot",
    "aws:chatbot",
    "aws:ec2instance",
    "aws:federatedprovider",
    "aws:multifactorauthage",
    "aws:referer",
    "aws:sourceidentity",
    "aws:sourceorg",
    "aws:tokenissuetime",
    "aws:useragent",
    "aws:vpce",
    "kms:recipientattestation",
    "kms:reencryptonsamekey",
];

pub(super) fn is_unknown(key: &str) -> bool {
    let is_of_other_service = !key.starts_with("aws:") && !key.starts_with("kms:");
    is_of_other_service || UNKNOWN.iter().any(|beginning| key.starts_with(beginning))
}

/// Returns `true` if a request may have had another value for the key than its record shows.
pub(super) fn may_be_missing(key: &str) -> bool {
    const UNRECORDED: [&str; 8] = [
        "aws:calledvia",
        "aws:principalorg",
        "aws:principaltag/",
        "aws:resourceorg",
        "aws:securetransport",
        "aws:source",
        "kms:grant",
        "kms:viaservice",
    ];
    is_unknown(key) || UNRECORDED.iter().any(|start| key.starts_with(start))
}

pub(super) fn is_about_vpc(key: &str) -> bool {
    key.starts_with("aws:sourcevpc")
}

/// Returns the values of [`REGION_KEYS`](super::access::REGION_KEYS).
pub(super) fn of_region(key: &Key, region: &Region) -> Context {
    let mut context = Context::default();
    context.add("aws:RequestedRegion", region.as_str());
    let kind = |primary: &Region| {
        if primary == region {
            "PRIMARY"
        } else {
            "REPLICA"
        }
    };
    context.set(
        "kms:MultiRegionKeyType",
        key.primary.as_ref().map(|it| kind(it).into()),
    );
    context
}

impl Replay<'_> {
    pub(super) fn conditions(&self) -> Context {
        let mut context = of_region(&self.key, &self.call.key.region);
        self.caller.describe(&mut context);
        self.describe_account(&mut context);
        self.describe_key(&mut context);
        self.describe_request(&mut context);
        match self.call.is_by_service() {
            true => self.describe_service(&mut context),
            false => self.describe_network(&mut context),
        }
        for (key, value) in &self.assumed {
            context.set(key, value.clone());
        }
        context
    }

    /// The key under which policies see the caller's address.
    pub(super) fn address_key(&self) -> &'static str {
        match self.call.vpc_endpoint {
            Some(_) => "aws:vpcsourceip",
            None => "aws:sourceip",
        }
    }

    /// Records leave `aws:SourceArn` out, but services name their resource in the encryption
    /// context. Where that is another, the call is not reproduced.
    pub(super) fn source_arn(&self) -> Option<&str> {
        let mut values = self.call.context.values().map(String::as_str);
        values.find(|value| value.starts_with("arn:") && self.caller.principal.service().is_some())
    }

    fn describe_account(&self, context: &mut Context) {
        // The question is about the policies of that day, and not of the day of the record.
        context.add("aws:CurrentTime", self.account.read_at);
        context.add("aws:EpochTime", self.account.read_at);
        context.add("aws:ResourceAccount", self.account.id.to_string());
        for (key, value) in &self.account.organization.conditions {
            if self.caller.principal.service().is_none() || key.starts_with("aws:Resource") {
                context.add(key, value.as_str());
            }
        }
    }

    fn describe_key(&self, context: &mut Context) {
        let key = &self.key;
        for prefix in ["kms:", "kms:CustomerMaster"] {
            context.add(&format!("{prefix}KeySpec"), key.spec.as_str());
            context.add(&format!("{prefix}KeyUsage"), key.usage.as_str());
        }
        context.add("kms:KeyOrigin", key.origin.as_str());
        context.add("kms:MultiRegion", key.primary.is_some());
        for (name, value) in &key.tags {
            context.add(&format!("aws:ResourceTag/{name}"), value.as_str());
        }
        for alias in &self.aliases {
            context.add("kms:ResourceAliases", alias.as_str());
        }
    }

    fn describe_request(&self, context: &mut Context) {
        let call = &self.call;
        // AWS KMS takes no call without TLS.
        context.add("aws:SecureTransport", true);
        context.set("kms:RequestAlias", call.alias().map(Value::from));
        for (name, value) in &call.context {
            context.add(&format!("kms:EncryptionContext:{name}"), value.as_str());
            context.add("kms:EncryptionContextKeys", name.as_str());
        }
        for (key, values) in &call.conditions {
            context.set(key, values.iter().map(|value| value.as_str().into()));
        }
        if call.operation == GrantOperation::CreateGrant {
            context.add("kms:GrantIsForAWSResource", call.is_by_service());
        }
    }

    fn describe_service(&self, context: &mut Context) {
        let Some(service) = &self.call.via else {
            context.add("aws:SourceAccount", self.account.id.to_string());
            context.set("aws:SourceArn", self.source_arn().map(Value::from));
            return;
        };
        // Records have `s3.amazonaws.com` or `fas.s3.amazonaws.com`.
        let name = service
            .trim_start_matches("fas.")
            .split('.')
            .next()
            .unwrap_or_default();
        context.add(
            "kms:ViaService",
            format!("{name}.{}.amazonaws.com", self.call.key.region),
        );
        context.set("aws:ViaAWSService", [true.into()]);
        for key in ["aws:CalledVia", "aws:CalledViaFirst", "aws:CalledViaLast"] {
            context.add(key, format!("{name}.amazonaws.com"));
        }
    }

    fn describe_network(&self, context: &mut Context) {
        context.set(self.address_key(), self.call.source_ip.map(Value::from));
        context.set(
            "aws:SourceVpce",
            self.call.vpc_endpoint.clone().map(Value::from),
        );
        if let Some(vpc) = self.vpc {
            let region = &self.call.key.region;
            context.add("aws:SourceVpc", vpc);
            context.add(
                "aws:SourceVpcArn",
                format!("arn:aws:ec2:{region}:{}:vpc/{vpc}", self.account.id),
            );
        }
    }
}
