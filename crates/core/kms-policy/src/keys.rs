//! The condition keys that AWS documents for the implemented actions (sections 9.7 and 9.8), in
//! lower case. Some describe things that do not exist here, such as a VPC, and are always absent.
//!
//! A key that is not here is one that no request carries. A positive operator on it fails anyway; a
//! negated one would let an Allow through on a misspelt name, so an Allow with an unknown key never
//! holds (B3).

const KNOWN: &[&str] = &[
    "aws:assumedroot",
    "aws:calledvia",
    "aws:calledviaawsmcp",
    "aws:calledviafirst",
    "aws:calledvialast",
    "aws:chatbotsourcearn",
    "aws:currenttime",
    "aws:ec2instancesourceprivateipv4",
    "aws:ec2instancesourcevpc",
    "aws:epochtime",
    "aws:federatedprovider",
    "aws:ismcpserviceaction",
    "aws:multifactorauthage",
    "aws:multifactorauthpresent",
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalisawsservice",
    "aws:principalorgid",
    "aws:principalorgpaths",
    "aws:principalservicename",
    "aws:principalservicenameslist",
    "aws:principaltype",
    "aws:referer",
    "aws:requestedregion",
    "aws:resourceaccount",
    "aws:resourceorgid",
    "aws:resourceorgpaths",
    "aws:securetransport",
    "aws:signinsessionarn",
    "aws:sourceaccount",
    "aws:sourcearn",
    "aws:sourceidentity",
    "aws:sourceip",
    "aws:sourceorgid",
    "aws:sourceorgpaths",
    "aws:sourceowner",
    "aws:sourcevpc",
    "aws:sourcevpcarn",
    "aws:sourcevpce",
    "aws:tagkeys",
    "aws:tokenissuetime",
    "aws:useragent",
    "aws:userid",
    "aws:username",
    "aws:viaawsmcpservice",
    "aws:viaawsservice",
    "aws:vpceaccount",
    "aws:vpceorgid",
    "aws:vpceorgpaths",
    "aws:vpcsourceip",
    "codebuild:buildarn",
    "codebuild:projectarn",
    "ec2:roledelivery",
    "ec2:sourceinstancearn",
    "glue:credentialissuingservice",
    "glue:roleassumedby",
    "iam:awsservicename",
    "iam:passedtoservice",
    "iam:permissionsboundary",
    "iam:policyarn",
    "iam:roletemplatearn",
    "identitystore:userid",
    "kms:bypasspolicylockoutsafetycheck",
    "kms:calleraccount",
    "kms:customermasterkeyspec",
    "kms:customermasterkeyusage",
    "kms:datakeypairspec",
    "kms:encapsulationalgorithm",
    "kms:encryptionalgorithm",
    "kms:encryptioncontextkeys",
    "kms:expirationmodel",
    "kms:grantconstraintsourcearn",
    "kms:grantconstrainttype",
    "kms:granteeprincipal",
    "kms:granteeserviceprincipal",
    "kms:grantisforawsresource",
    "kms:grantoperations",
    "kms:keyagreementalgorithm",
    "kms:keyorigin",
    "kms:keyspec",
    "kms:keyusage",
    "kms:macalgorithm",
    "kms:messagetype",
    "kms:multiregion",
    "kms:multiregionkeytype",
    "kms:policyname",
    "kms:primaryregion",
    "kms:reencryptonsamekey",
    "kms:replicaregion",
    "kms:requestalias",
    "kms:resourcealiases",
    "kms:retiringprincipal",
    "kms:retiringserviceprincipal",
    "kms:rotationperiodindays",
    "kms:schedulekeydeletionpendingwindowindays",
    "kms:signingalgorithm",
    "kms:trailingdayswithoutkeyusage",
    "kms:validto",
    "kms:viaservice",
    "kms:wrappingalgorithm",
    "kms:wrappingkeyspec",
    "lambda:sourcefunctionarn",
    "saml:aud",
    "saml:namequalifier",
    "saml:sub",
    "saml:sub_type",
    "ssm:sourceinstancearn",
    "sts:externalid",
    "sts:roleauthorizedbyidp",
    "sts:rolesessionname",
    "sts:sourceidentity",
    "sts:transitivetagkeys",
];

/// Names that end in something of the request: a tag key, a context key, a register of an
/// attestation.
const FAMILIES: &[&str] = &[
    "aws:principaltag/",
    "aws:requesttag/",
    "aws:resourcetag/",
    "iam:resourcetag/",
    "kms:encryptioncontext:",
    "kms:recipientattestation:",
];

/// Keys that hold sets; they cannot be policy variables (section 9.9).
const MULTIVALUED: &[&str] = &[
    "aws:calledvia",
    "aws:principalorgpaths",
    "aws:principalservicenameslist",
    "aws:resourceorgpaths",
    "aws:sourceorgpaths",
    "aws:tagkeys",
    "aws:vpceorgpaths",
    "kms:encryptioncontextkeys",
    "kms:grantoperations",
    "kms:resourcealiases",
    "sts:transitivetagkeys",
];

pub(crate) fn is_known(key: &str) -> bool {
    // A test keeps the table sorted.
    KNOWN.binary_search(&key).is_ok() || FAMILIES.iter().any(|family| key.starts_with(family))
}

/// Returns whether the key is a claim of an identity provider's token, such as `id.example:sub`.
/// The prefix is whatever URL the provider has.
pub(crate) fn is_of_web_identity(key: &str) -> bool {
    // None of the other keys has a host name before its first colon.
    key.split_once(':')
        .is_some_and(|(provider, _)| provider.contains('.'))
}

pub(crate) fn is_multivalued(key: &str) -> bool {
    MULTIVALUED.contains(&key)
}

/// Section 9.7: these have a meaning in identity policies only; for a key policy they are absent.
pub(crate) fn is_absent_in_key_policies(key: &str) -> bool {
    key == "kms:resourcealiases" || key.starts_with("aws:resourcetag/")
}

/// Section 9.4: keys that have one value or none by their nature, on which `ForAllValues` is
/// refused.
pub(crate) fn is_optional_single(key: &str) -> bool {
    key.starts_with("kms:encryptioncontext:") || key.starts_with("aws:requesttag/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_of_a_token_are_known_under_the_name_of_any_host() {
        assert!(is_of_web_identity(
            "token.actions.githubusercontent.com:sub"
        ));
        assert!(is_of_web_identity("id.example:8443/realms/ci:aud"));
        assert!(is_of_web_identity("id.example:email"));
        assert!(!is_of_web_identity("kms:encryptioncontext:id.example:sub"));
        assert!(!is_of_web_identity("aws:sub"));
    }

    #[test]
    fn the_table_is_sorted_and_has_every_multivalued_key() {
        assert!(KNOWN.is_sorted());
        assert!(MULTIVALUED.iter().all(|key| is_known(key)));
    }
}
