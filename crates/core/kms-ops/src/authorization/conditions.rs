//! The condition keys that every request on a key carries (sections 9.7 and 9.8). One that does not
//! apply is absent.

use kms_policy::{Caller, Context, Value};
use kms_state::{ContextConstraint, GrantConstraints, GrantTerms, Key, State};
use kms_types::{
    AccountId, EncryptionAlgorithm, EncryptionContext, GrantPrincipal, KeyOrigin, KeySpec,
    KeyUsage, MessageType, MultiRegionKeyType, Region, ServicePrincipal, SigningAlgorithm,
    Timestamp,
};

use crate::{Circumstances, Transport, decision::DecisionContext, grants::terms::is_self_granted};

/// What conditions see of a key, also of one that is only about to exist.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyFacts {
    pub(crate) account: AccountId,
    pub(crate) spec: KeySpec,
    pub(crate) usage: KeyUsage,
    pub(crate) origin: KeyOrigin,
    /// Absent for single-Region keys.
    pub(crate) multi_region: Option<MultiRegionKeyType>,
}

impl KeyFacts {
    pub(crate) fn of(key: &Key, region: &Region) -> Self {
        let multi_region = key
            .multi_region
            .as_ref()
            .map(|m| match m.primary == *region {
                true => MultiRegionKeyType::Primary,
                false => MultiRegionKeyType::Replica,
            });
        Self {
            account: key.account,
            spec: key.spec,
            usage: key.usage,
            origin: key.origin,
            multi_region,
        }
    }
}

/// What conditions see of a call before the key: who calls, where, when and how.
pub(crate) struct Setting<'a> {
    pub(crate) identity: &'a Caller,
    pub(crate) region: &'a Region,
    /// Region time.
    pub(crate) now: Timestamp,
    pub(crate) circumstances: &'a Circumstances,
}

impl<'a> Setting<'a> {
    fn of(context: &DecisionContext<'a>) -> Self {
        Self {
            identity: context.identity,
            region: context.region,
            now: context.now(),
            circumstances: &context.call.circumstances,
        }
    }

    pub(crate) fn conditions(&self) -> Context {
        let mut conditions = Context::default();
        self.identity.describe(&mut conditions);
        conditions.add("aws:RequestedRegion", self.region.as_str());
        // An action without a resource works in the caller's account; a resource replaces this.
        set_resource_account(&mut conditions, self.identity.principal.account());
        conditions.add("aws:CurrentTime", self.now);
        conditions.add("aws:EpochTime", self.now);
        let Circumstances {
            source_ip,
            user_agent,
            referer,
            transport,
            via,
            supplied,
        } = self.circumstances;
        if let Some(address) = source_ip {
            conditions.add("aws:SourceIp", *address);
        }
        if let Some(agent) = user_agent {
            conditions.add("aws:UserAgent", agent.as_str());
        }
        if let Some(referer) = referer {
            conditions.add("aws:Referer", referer.as_str());
        }
        conditions.add("aws:SecureTransport", *transport == Transport::Tls);
        if let Some(service) = via {
            describe_via(service, &mut conditions);
        }
        for (key, text) in supplied {
            let value = text
                .parse()
                .map_or_else(|_| text.as_str().into(), Value::Ip);
            conditions.set(key, (!text.is_empty()).then_some(value));
        }
        conditions
    }
}

/// A service that calls with the identity of whoever called it [IAM:forward-access-sessions]. One
/// that calls as itself gets `kms:ViaService` in `kms-policy/src/caller.rs`.
fn describe_via(service: &ServicePrincipal, conditions: &mut Context) {
    conditions.set("aws:ViaAWSService", [true.into()]);
    for key in ["aws:CalledVia", "aws:CalledViaFirst", "aws:CalledViaLast"] {
        conditions.add(key, service.name.as_str());
    }
    let says = service.on_behalf_of.as_ref();
    if let Some(host) = says.and_then(|says| says.via_service.as_deref()) {
        conditions.add("kms:ViaService", host);
    }
}

pub(crate) fn set_resource_account(conditions: &mut Context, account: AccountId) {
    conditions.set("aws:ResourceAccount", [account.to_string().into()]);
}

/// The condition keys of the caller, of the call and of this Region.
pub(crate) fn of_caller(context: &DecisionContext<'_>) -> Context {
    Setting::of(context).conditions()
}

/// The condition keys of the caller, the Region and the key.
pub(crate) fn of_key(context: &DecisionContext<'_>, key: &KeyFacts) -> Context {
    let mut conditions = of_caller(context);
    key.describe(&mut conditions);
    conditions
}

/// The condition keys of the caller, the Region and a key that exists.
pub(crate) fn of_existing(context: &DecisionContext<'_>, key: &Key) -> Context {
    let mut conditions = of_caller(context);
    describe(key, context.view, context.region, &mut conditions);
    conditions
}

/// Adds what conditions see of a key that exists. Tags and aliases mean something only in identity
/// policies, which `kms-policy` knows.
pub(crate) fn describe(key: &Key, view: &State, region: &Region, conditions: &mut Context) {
    KeyFacts::of(key, region).describe(conditions);
    for (name, value) in &key.tags {
        conditions.add(&format!("aws:ResourceTag/{name}"), value.as_str());
    }
    for alias in view.aliases_of_key(key.id) {
        conditions.add("kms:ResourceAliases", alias.as_str());
    }
}

impl KeyFacts {
    fn describe(&self, conditions: &mut Context) {
        // Policies may still use the old names of these keys (section 9.7).
        for name in ["kms:KeySpec", "kms:CustomerMasterKeySpec"] {
            conditions.add(name, self.spec.as_str());
        }
        for name in ["kms:KeyUsage", "kms:CustomerMasterKeyUsage"] {
            conditions.add(name, self.usage.as_str());
        }
        conditions.add("kms:KeyOrigin", self.origin.as_str());
        conditions.add("kms:MultiRegion", self.multi_region.is_some());
        if let Some(part) = self.multi_region {
            conditions.add("kms:MultiRegionKeyType", part.as_str());
        }
        set_resource_account(conditions, self.account);
    }
}

/// The condition keys of a symmetric cryptographic request.
pub(crate) fn add_cryptography(
    conditions: &mut Context,
    algorithm: EncryptionAlgorithm,
    encryption_context: &EncryptionContext,
) {
    conditions.add("kms:EncryptionAlgorithm", algorithm.as_str());
    add_encryption_context(conditions, encryption_context);
}

fn add_encryption_context(conditions: &mut Context, encryption_context: &EncryptionContext) {
    for (key, value) in encryption_context.pairs() {
        conditions.add(&format!("kms:EncryptionContext:{key}"), value.as_str());
        conditions.add("kms:EncryptionContextKeys", key.as_str());
    }
}

/// The condition keys of Sign and Verify; the default type of a message counts.
pub(crate) fn add_signing(
    conditions: &mut Context,
    algorithm: SigningAlgorithm,
    message_type: MessageType,
) {
    conditions.add("kms:SigningAlgorithm", algorithm.as_str());
    conditions.add("kms:MessageType", message_type.as_str());
}

/// The condition keys of a CreateGrant, with the values of the request.
pub(crate) fn add_grant(
    conditions: &mut Context,
    context: &DecisionContext<'_>,
    terms: &GrantTerms,
) {
    for operation in &terms.operations {
        conditions.add("kms:GrantOperations", operation.as_str());
    }
    conditions.add(
        match terms.grantee {
            GrantPrincipal::Identity { .. } => "kms:GranteePrincipal",
            GrantPrincipal::Service(_) if is_self_granted(terms) => "kms:GranteePrincipal",
            GrantPrincipal::Service(_) => "kms:GranteeServicePrincipal",
        },
        terms.grantee.as_str(),
    );
    if let Some(retiring) = &terms.retiring {
        let name = match retiring {
            GrantPrincipal::Identity { .. } => "kms:RetiringPrincipal",
            GrantPrincipal::Service(_) if is_self_granted(terms) => "kms:RetiringPrincipal",
            GrantPrincipal::Service(_) => "kms:RetiringServicePrincipal",
        };
        conditions.add(name, retiring.as_str());
    }
    add_constraints(conditions, &terms.constraints);
    // Not among the shared ones: RetireGrant does not carry it (section 9.7).
    if let Some(arn) = &terms.constraints.source_arn {
        conditions.add("kms:GrantConstraintSourceArn", arn.as_str());
    }
    add_for_aws_resource(conditions, context);
}

/// What a grant's constraint about the encryption context shows to CreateGrant and RetireGrant
/// (section 9.7).
pub(crate) fn add_constraints(conditions: &mut Context, constraints: &GrantConstraints) {
    let Some(constraint) = &constraints.encryption_context else {
        return;
    };
    let kind = match constraint {
        ContextConstraint::Equals(_) => "EncryptionContextEquals",
        ContextConstraint::Subset(_) => "EncryptionContextSubset",
    };
    conditions.add("kms:GrantConstraintType", kind);
    add_encryption_context(conditions, constraint.pairs());
}

/// Whether a service makes the call for a customer.
pub(crate) fn add_for_aws_resource(conditions: &mut Context, context: &DecisionContext<'_>) {
    let acts_for = context
        .caller()
        .service()
        .is_some_and(|service| service.on_behalf_of.is_some());
    let acts_as_caller = context.call.circumstances.via.is_some();
    conditions.add("kms:GrantIsForAWSResource", acts_for || acts_as_caller);
}

/// The condition keys of a request that carries tags.
pub(crate) fn add_tags(conditions: &mut Context, tags: &[crate::Tag]) {
    for tag in tags {
        conditions.add(
            &format!("aws:RequestTag/{}", tag.tag_key),
            tag.tag_value.as_str(),
        );
        conditions.add("aws:TagKeys", tag.tag_key.as_str());
    }
}

/// A flag that the request leaves out counts as false, and `Null` sees it absent.
pub(crate) fn add_bypass(conditions: &mut Context, flag: Option<bool>) {
    match flag {
        Some(flag) => conditions.add("kms:BypassPolicyLockoutSafetyCheck", flag),
        None => conditions.add_assumed("kms:BypassPolicyLockoutSafetyCheck", false),
    }
}

const DAY_MS: u64 = 86_400_000;

/// `kms:TrailingDaysWithoutKeyUsage`: whole days since the last recorded use, or since uses of the
/// key are recorded.
pub(crate) fn trailing_days_without_usage(context: &DecisionContext<'_>, key: &Key) -> u32 {
    let since = context
        .view
        .last_usage(&key.id)
        .map_or(key.created_at, |last| last.at);
    u32::try_from(context.now().millis_since(since) / DAY_MS).unwrap_or(u32::MAX)
}
