//! What a CreateGrant may ask for (section 8.3): principals, operations that fit the key,
//! constraints in bounds.

use kms_state::{ContextConstraint, GrantConstraints, GrantTerms, Key};
use kms_types::{
    EncryptionContext, GrantOperation, GrantPrincipal, KeyArn, KeySpec, KeyUsage, limits,
};

use super::principal::{self, Named, named};
use crate::{Error, GrantConstraintMembers, create_grant::Request, decision::DecisionContext};

/// The terms that a request states. Says nothing yet about the key.
pub(crate) fn of(context: &DecisionContext<'_>, request: &Request) -> Result<GrantTerms, Error> {
    let (grantee, retiring) = principals(context, request)?;
    Ok(GrantTerms {
        name: request.name.clone(),
        issuing_account: context.account(),
        grantee,
        retiring,
        operations: request.operations.iter().copied().collect(),
        constraints: constraints(request.constraints.as_ref())?,
    })
}

fn principals(
    context: &DecisionContext<'_>,
    request: &Request,
) -> Result<(GrantPrincipal, Option<GrantPrincipal>), Error> {
    let grantee = named(
        request.grantee_principal.as_deref(),
        request.grantee_service_principal.as_deref(),
        "GranteePrincipal and GranteeServicePrincipal",
    )?;
    let retiring = named(
        request.retiring_principal.as_deref(),
        request.retiring_service_principal.as_deref(),
        "RetiringPrincipal and RetiringServicePrincipal",
    )?;
    // Before the grantee: a service may be one only if somebody can retire the grant (section 8.3).
    let retiring = match retiring {
        Named::Identity(name) if is_calling_service(context, name) => {
            Some(principal::service(name)?)
        }
        Named::Identity(arn) => Some(principal::identity(context, arn)?),
        Named::Service(name) => Some(principal::service(name)?),
        Named::Nobody => None,
    };
    let grantee = match grantee {
        Named::Identity(name) if is_calling_service(context, name) => principal::service(name)?,
        Named::Identity(arn) => principal::identity(context, arn)?,
        Named::Service(name) => {
            let source_arn = request
                .constraints
                .as_ref()
                .and_then(|c| c.source_arn.as_ref());
            if source_arn.is_none() || retiring.is_none() {
                let text = "GranteeServicePrincipal requires a SourceArn constraint, and \
                            RetiringPrincipal or RetiringServicePrincipal.";
                return Err(Error::Validation(text.into()));
            }
            principal::service(name)?
        }
        Named::Nobody => {
            let text = "Specify either GranteePrincipal or GranteeServicePrincipal.";
            return Err(Error::Validation(text.into()));
        }
    };
    Ok((grantee, retiring))
}

/// Returns whether `name` is the service that makes this request for its caller. AWS's services
/// name themselves in `GranteePrincipal` and `RetiringPrincipal`, and need no `SourceArn`.
fn is_calling_service(context: &DecisionContext<'_>, name: &str) -> bool {
    let via = context.call.circumstances.via.as_ref();
    via.is_some_and(|service| {
        let regional = format!(".{}.amazonaws.com", context.region);
        name == service.name || name == service.name.replace(".amazonaws.com", &regional)
    })
}

/// Returns whether a service has granted itself these terms. No other grant to a service lacks a
/// `SourceArn`. Lists and conditions treat its principals as `GranteePrincipal` and
/// `RetiringPrincipal`.
pub(crate) fn is_self_granted(terms: &GrantTerms) -> bool {
    matches!(terms.grantee, GrantPrincipal::Service(_)) && terms.constraints.source_arn.is_none()
}

fn constraints(members: Option<&GrantConstraintMembers>) -> Result<GrantConstraints, Error> {
    let Some(members) = members else {
        return Ok(GrantConstraints::default());
    };
    // Terraform sends both, one of them empty.
    let (equals, subset) = match (
        &members.encryption_context_equals,
        &members.encryption_context_subset,
    ) {
        (Some(equals), filled @ Some(subset)) if equals.is_empty() && !subset.is_empty() => {
            (&None, filled)
        }
        (filled @ Some(equals), Some(subset)) if subset.is_empty() && !equals.is_empty() => {
            (filled, &None)
        }
        as_sent => as_sent,
    };
    let encryption_context = match (equals, subset) {
        (None, None) => None,
        (Some(pairs), None) => Some(ContextConstraint::Equals(bounded(pairs)?)),
        (None, Some(pairs)) => Some(ContextConstraint::Subset(bounded(pairs)?)),
        (Some(_), Some(_)) => {
            let text = "Specify only one of EncryptionContextEquals and EncryptionContextSubset.";
            return Err(Error::Validation(text.into()));
        }
    };
    Ok(GrantConstraints {
        encryption_context,
        source_arn: members.source_arn.clone(),
    })
}

fn bounded(pairs: &EncryptionContext) -> Result<EncryptionContext, Error> {
    let most_pairs = limits::MAX_GRANT_CONSTRAINT_PAIRS;
    let most_chars = limits::MAX_GRANT_CONSTRAINT_CHARS;
    let chars: usize = pairs
        .pairs()
        .iter()
        .map(|(n, v)| n.chars().count() + v.chars().count())
        .sum();
    match pairs.pairs().len() <= most_pairs && chars <= most_chars {
        true => Ok(pairs.clone()),
        false => Err(Error::Validation(format!(
            "An encryption context constraint can have at most {most_pairs} pairs and {most_chars} \
             characters."
        ))),
    }
}

/// Refuses terms that do not fit the key [KMS:grants].
pub(crate) fn check_for(terms: &GrantTerms, key: &Key, arn: &KeyArn) -> Result<(), Error> {
    if terms.operations.is_empty() {
        return Err(Error::Validation(
            "Operations must name at least one operation.".into(),
        ));
    }
    if let Some(operation) = terms
        .operations
        .iter()
        .find(|o| !fits(**o, key.spec, key.usage))
    {
        return Err(Error::Validation(format!(
            "Operation {operation} is not supported by key {arn}."
        )));
    }
    // With other keys there is no context to compare: most operations would ignore the constraint,
    // and the grant would allow more than it says.
    let symmetric = key.spec == KeySpec::SymmetricDefault;
    if terms.constraints.encryption_context.is_some() && !symmetric {
        let text =
            "Encryption context constraints are only supported by symmetric encryption keys.";
        return Err(Error::Validation(text.into()));
    }
    Ok(())
}

/// The operations that a key of this kind has.
fn fits(operation: GrantOperation, spec: KeySpec, usage: KeyUsage) -> bool {
    use GrantOperation as O;
    let symmetric = spec == KeySpec::SymmetricDefault;
    match operation {
        O::CreateGrant | O::RetireGrant | O::DescribeKey => true,
        O::Encrypt | O::Decrypt | O::ReEncryptFrom | O::ReEncryptTo => {
            usage == KeyUsage::EncryptDecrypt
        }
        O::GenerateDataKey
        | O::GenerateDataKeyWithoutPlaintext
        | O::GenerateDataKeyPair
        | O::GenerateDataKeyPairWithoutPlaintext => symmetric,
        O::Sign | O::Verify => usage == KeyUsage::SignVerify,
        O::GenerateMac | O::VerifyMac => usage == KeyUsage::GenerateVerifyMac,
        O::DeriveSharedSecret => usage == KeyUsage::KeyAgreement,
        O::Encapsulate | O::Decapsulate => usage == KeyUsage::EncapsulateDecapsulate,
        O::GetPublicKey => !symmetric && usage != KeyUsage::GenerateVerifyMac,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_by_kind_of_key() {
        let kinds = [
            (
                "symmetric encryption",
                KeySpec::SymmetricDefault,
                KeyUsage::EncryptDecrypt,
            ),
            ("RSA encryption", KeySpec::Rsa2048, KeyUsage::EncryptDecrypt),
            ("signing", KeySpec::EccNistP256, KeyUsage::SignVerify),
            ("HMAC", KeySpec::Hmac256, KeyUsage::GenerateVerifyMac),
            (
                "key agreement",
                KeySpec::EccNistP256,
                KeyUsage::KeyAgreement,
            ),
            (
                "encapsulation",
                KeySpec::MlKem768,
                KeyUsage::EncapsulateDecapsulate,
            ),
        ];
        let row = |(name, spec, usage)| {
            let fitting = GrantOperation::ALL
                .iter()
                .filter(|o| fits(**o, spec, usage));
            format!(
                "{name}: {}",
                fitting.map(|o| o.as_str()).collect::<Vec<_>>().join(" ")
            )
        };
        insta::assert_snapshot!(kinds.map(row).join("\n"));
    }
}
