//! Identity providers whose issuer all of their customers share. A trust policy for one of them
//! must name the customer, as IAM's identity-provider controls require.

use kms_types::{AccountId, Principal, WebIdentity};

use crate::{
    Context, Effect, Policy, Steps,
    condition::Condition,
    operator::{Operand, Sense, Test},
    policy::{Conditions, Statement, Subject},
};

const GITHUB: &str = "token.actions.githubusercontent.com";
const AZURE_SENTINEL: &str = "sts.windows.net/33e01921-4d64-4f8c-a055-5bdaffd5e33d";

const TENANT_IN_SUBJECT: &[&str] = &[
    "agent.buildkite.com",
    "app.terraform.io",
    "gitlab.com",
    "oidc-configuration.audit-log.githubusercontent.com",
    "oidc.codefresh.io",
    "oidc.op1.openshiftapps.com/2c51blsaqa9gkjt0o9rt11mle8mmropu",
    "oidc.op1.openshiftapps.com/2f785sojlpb85i7402pk3qogugim5nfb",
    "proidc.upbound.io",
    "rh-oidc.s3.us-east-1.amazonaws.com/22ejnvnnturfmt6km08idd0nt4hekbn7",
    "rh-oidc.s3.us-east-1.amazonaws.com/23e3sd27sju1hoou6ohfs68vbno607tr",
    "rh-oidc.s3.us-east-1.amazonaws.com/23ne21h005qjl3n33d8dui5dlrmv2tmg",
    "rh-oidc.s3.us-east-1.amazonaws.com/24jrf12m5dj7ljlfb4ta2frhrcoadm26",
    "scalr.io",
    "studio.datachain.ai/api",
    "tokens.cloud.shisho.dev",
    "vstoken.actions.githubusercontent.com",
];

const TENANT_IN_AUDIENCE: &[&str] = &[
    "api.pulumi.com/oidc",
    "cognito-identity.amazonaws.com",
    "oidc.vercel.com",
    "sandboxes.cloud",
];

/// Precedes the customer's name in the subjects of GitHub, GitLab, HCP Terraform and Buildkite.
const SUBJECT_LABELS: &[&str] = &["repo:", "project_path:", "organization:"];

/// How much a condition must say about the customer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TenantCheck {
    /// Any fixed text. IAM accepts even `repo:*`.
    AsIam,
    /// A name.
    Strict,
}

impl Policy {
    /// If this trust policy admits every customer of the provider that `account` has registered at
    /// `url`, returns the condition keys of which it must test one.
    pub fn missing_tenant_keys(
        &self,
        account: AccountId,
        url: &str,
        check: TenantCheck,
    ) -> Option<Vec<String>> {
        let keys = tenant_keys(url)?;
        let subject = Subject {
            caller: &Principal::WebIdentity(WebIdentity {
                account,
                provider: url.into(),
                subject: String::new(),
                audience: String::new(),
            }),
            action: "sts:assumerolewithwebidentity",
            resource: "",
            context: &Context::default(),
            steps: &Steps::default(),
            conditions: Conditions::InItsFavour,
        };
        let is_open = |statement: &Statement| {
            statement.effect == Effect::Allow
                && statement.covers_action(&subject)
                && statement.covers_principal(&subject).any()
                && !statement
                    .conditions
                    .iter()
                    .any(|it| restricts(it, &keys, check))
        };
        self.statements.iter().any(is_open).then_some(keys)
    }
}

fn tenant_keys(url: &str) -> Option<Vec<String>> {
    let claim = |name: &str| format!("{url}:{name}");
    match url.to_lowercase().trim_end_matches('/') {
        GITHUB => Some(vec![claim("sub"), claim("job_workflow_ref")]),
        AZURE_SENTINEL => Some(vec!["sts:RoleSessionName".into()]),
        issuer if TENANT_IN_SUBJECT.contains(&issuer) => Some(vec![claim("sub")]),
        issuer if TENANT_IN_AUDIENCE.contains(&issuer) => Some(vec![claim("aud")]),
        _ => None,
    }
}

/// One value is enough for a condition to hold, so each must have some fixed text.
fn restricts(condition: &Condition, keys: &[String], check: TenantCheck) -> bool {
    let has_text = |it: &Operand| match (it, check) {
        (Operand::Template(it), TenantCheck::AsIam) => it.has_literal_text(),
        (Operand::Template(it), TenantCheck::Strict) => it.has_name_after(SUBJECT_LABELS),
        _ => false,
    };
    keys.iter()
        .any(|key| key.eq_ignore_ascii_case(&condition.key))
        && condition.operator.sense == Sense::Positive
        && matches!(
            condition.operator.test,
            Test::StringEquals | Test::StringEqualsIgnoreCase | Test::StringLike
        )
        && condition.operands.iter().all(has_text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PolicyKind;

    const ACCOUNT: &str = "111122223333";

    fn is_open(url: &str, statements: &[(&str, &str)]) -> bool {
        fails(TenantCheck::AsIam, url, statements)
    }

    /// `@` stands for the provider's URL.
    fn fails(check: TenantCheck, url: &str, statements: &[(&str, &str)]) -> bool {
        let statement = |(effect, condition): &(&str, &str)| {
            format!(
                r#"{{"Effect":"{effect}","Action":"sts:AssumeRoleWith*","Condition":{{{condition}}},
                "Principal":{{"Federated":"arn:aws:iam::{ACCOUNT}:oidc-provider/@"}}}}"#
            )
        };
        let statements = Vec::from_iter(statements.iter().map(statement)).join(",");
        let document = format!(r#"{{"Version":"2012-10-17","Statement":[{statements}]}}"#);
        let policy = Policy::parse(PolicyKind::Trust, &document.replace('@', url)).unwrap();
        let missing = policy.missing_tenant_keys(ACCOUNT.parse().unwrap(), url, check);
        missing.is_some()
    }

    const AUDIENCE: &str = r#""StringEquals":{"@:aud":"sts.amazonaws.com"}"#;
    const SUBJECT: &str = r#""StringLike":{"@:sub":"repo:octo/app:*"}"#;

    #[test]
    fn each_allow_for_github_needs_a_condition_that_names_somebody() {
        for open in [
            AUDIENCE,
            r#""StringLike":{"@:sub":"*"}"#,
            r#""StringLike":{"@:sub":"?*"}"#,
            r#""StringLike":{"@:sub":["repo:octo/app:*","*"]}"#,
            r#""StringEquals":{"@:sub":"${@:sub}"}"#,
            r#""StringNotEquals":{"@:sub":"repo:evil/app"}"#,
            r#""Null":{"@:sub":"false"}"#,
            r#""StringEquals":{"gitlab.com:sub":"octo"}"#,
        ] {
            assert!(is_open(GITHUB, &[("Allow", open)]), "{open}");
            assert!(is_open(GITHUB, &[("Allow", SUBJECT), ("Allow", open)]));
            assert!(!is_open(GITHUB, &[("Allow", SUBJECT), ("Deny", open)]));
        }
        let workflow = r#""StringEquals":{"@:job_workflow_ref":"octo/app/ci.yml"}"#;
        assert!(!is_open(GITHUB, &[("Allow", workflow)]));
    }

    #[test]
    fn a_wildcard_for_the_customer_passes_as_in_iam_but_fails_the_strict_check() {
        let open = ["repo:*", "re*", "*:*", "repo:*/app:*", "project_path:*"];
        for subject in open.into_iter().chain(["repo:octo/*", "*:octo/app:*"]) {
            let condition = format!(r#""StringLike":{{"@:sub":"{subject}"}}"#);
            let statements = [("Allow", &*condition)];
            assert!(!is_open(GITHUB, &statements));
            let is_found = fails(TenantCheck::Strict, GITHUB, &statements);
            assert_eq!(is_found, open.contains(&subject), "{subject}");
        }
    }

    #[test]
    fn the_claim_that_names_the_customer_depends_on_the_provider() {
        let open = |url| [AUDIENCE, SUBJECT].map(|it| is_open(url, &[("Allow", it)]));
        assert_eq!(open("gitlab.com"), [true, false]);
        assert_eq!(open("GitLab.com/"), [true, false]);
        assert_eq!(open("oidc.vercel.com"), [false, true]);
        assert_eq!(open(AZURE_SENTINEL), [true, true]);
        assert_eq!(open("gitlab.example.com"), [false, false]);
    }
}
