//! AWS managed policies [IAM:managed-policies]. Long documents keep only what they say about the
//! services that exist here. `tests/tools/managed_policies.py` writes `common.tsv`.

use kms_state::iam::PolicyDocument;
use std::{collections::BTreeMap, sync::LazyLock};

/// A policy of AWS.
pub(crate) struct AwsPolicy {
    /// For example `arn:aws:iam::aws:policy/IAMReadOnlyAccess`.
    pub(crate) arn: &'static str,
    /// The last field of the ARN.
    pub(crate) name: &'static str,
    /// The unique id, the same in every account.
    pub(crate) id: &'static str,
    /// What it says; compiled once for the process.
    pub(crate) document: PolicyDocument,
}

macro_rules! policies {
    ($($name:literal $id:literal),+ $(,)?) => {
        [$(AwsPolicy {
            arn: concat!("arn:aws:iam::aws:policy/", $name),
            name: $name,
            id: $id,
            document: include_str!(concat!("aws_policies/", $name, ".json")).into(),
        }),+]
    };
}

/// One policy per line: ARN, id and document.
const COMMON: &str = include_str!("aws_policies/common.tsv");

static POLICIES: LazyLock<Vec<AwsPolicy>> = LazyLock::new(|| {
    let basic = policies![
        "AWSKeyManagementServicePowerUser" "ANPAJNPP7PPPPMJRV2SA4",
        "AdministratorAccess" "ANPAIWMBCKSKIEE64ZLYK",
        "IAMFullAccess" "ANPAI7XKCFMBPM3QQRRVQ",
        "IAMReadOnlyAccess" "ANPAJKSO7NDY4T57MWDSQ",
        "PowerUserAccess" "ANPAJYRXTHIB4FOVS3ZXS",
        "ReadOnlyAccess" "ANPAILL3HVNFSB6DCOWYQ",
        "SecurityAudit" "ANPAIX2T3QCXHR2OGGCTO",
    ];
    basic
        .into_iter()
        .chain(COMMON.lines().filter_map(parse_line))
        .collect()
});

static BY_ARN: LazyLock<BTreeMap<&str, &AwsPolicy>> =
    LazyLock::new(|| all().map(|policy| (policy.arn, policy)).collect());

/// The policy with this ARN.
pub(crate) fn find(arn: &str) -> Option<&'static AwsPolicy> {
    BY_ARN.get(arn).copied()
}

/// All of them.
pub(crate) fn all() -> impl Iterator<Item = &'static AwsPolicy> {
    POLICIES.iter()
}

fn parse_line(line: &'static str) -> Option<AwsPolicy> {
    let mut fields = line.split('\t');
    let arn = fields.next()?;
    Some(AwsPolicy {
        arn,
        name: arn.rsplit('/').next()?,
        id: fields.next()?,
        document: fields.next()?.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_document_compiles_and_every_id_is_its_own() {
        let broken = all().filter(|policy| policy.document.compiled().is_none());
        assert_eq!(
            broken.map(|policy| policy.name).collect::<Vec<_>>(),
            [""; 0]
        );
        assert!(COMMON.lines().all(|line| parse_line(line).is_some()));
        assert_eq!(BY_ARN.len(), all().count());
        let ids: BTreeSet<&str> = all().map(|policy| policy.id).collect();
        assert_eq!(ids.len(), all().count());
        assert!(
            ids.iter()
                .all(|id| id.len() == 21 && id.starts_with("ANPA"))
        );
    }

    /// The identity home relies on this when it repeats a lost attachment or detachment.
    #[test]
    fn one_policy_only_denies_and_all_others_only_allow() {
        for policy in all() {
            let compiled = policy.document.compiled().map(|it| &**it);
            let takes_away = match policy.arn == kms_state::iam::AWS_DENY_ALL {
                true => kms_policy::only_takes_away(None, compiled),
                false => kms_policy::only_takes_away(compiled, None),
            };
            assert!(takes_away, "{}", policy.name);
        }
    }

    #[test]
    fn a_policy_is_found_by_its_whole_arn() {
        assert_eq!(
            find("arn:aws:iam::aws:policy/SecurityAudit").map(|p| p.name),
            Some("SecurityAudit")
        );
        assert!(find("arn:aws:iam::aws:policy/securityaudit").is_none());
        assert!(find("arn:aws:iam::111122223333:policy/SecurityAudit").is_none());
    }
}
