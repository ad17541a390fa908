//! Evaluates a policy for a request that is only partly known, and gives the values that it tests.

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use kms_types::{AccountId, Principal, Timestamp};

use crate::{
    Context, Effect, Policy, Steps, Value,
    arn_pattern::ArnPattern,
    condition::Condition,
    glob::Piece,
    operator::{Operand, Test},
    policy::{Conditions, Statement, Subject},
    template::Template,
};

/// Any request of a caller for a resource.
#[derive(Clone, Copy)]
pub struct PartialRequest<'a> {
    /// `None` stands for any caller.
    pub caller: Option<&'a Principal>,
    /// The resource's ARN.
    pub resource: &'a str,
    /// Has the values of the known keys.
    pub context: &'a Context,
    /// Whether all those requests have the same values for a key, which is given in lower case.
    pub is_known: &'a dyn Fn(&str) -> bool,
}

/// A statement that applies to such a request if it has its action, and the open conditions hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PossibleMatch<'p> {
    /// Its place in the policy.
    pub index: usize,
    /// Allow or Deny.
    pub effect: Effect,
    /// Whether it names the caller itself, its role, and its account.
    pub names: [bool; 3],
    /// The conditions that the known keys do not decide.
    pub open: Vec<OpenCondition<'p>>,
}

/// One line of a Condition block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenCondition<'p> {
    /// As it is written.
    pub operator: &'p str,
    /// As it is written.
    pub key: &'p str,
    /// The keys of the policy variables in its values, in lower case.
    pub variables: Vec<&'p str>,
}

impl Policy {
    /// Returns the statements that may apply to the request, whatever its action is.
    pub fn may_match(&self, request: &PartialRequest<'_>) -> Vec<PossibleMatch<'_>> {
        let statements = self.statements.iter().enumerate();
        let matches = statements.filter_map(|(index, it)| it.may_match(index, request));
        matches.collect()
    }

    /// Returns `true` if the statement at `index` is about this action.
    pub fn covers_action(&self, index: usize, action: &str) -> bool {
        let subject = Subject {
            caller: &ANYBODY,
            action: &action.to_ascii_lowercase(),
            resource: "",
            context: &Context::default(),
            steps: &Steps::default(),
            conditions: Conditions::OfRequest,
        };
        let statement = self.statements.get(index);
        statement.is_some_and(|it| it.covers_action(&subject))
    }

    /// Returns the values on both sides of each test of the statement at `index`, with their keys
    /// as written. `filler` stands for each `*`, and `context` has the values of variables.
    pub fn tested_values(
        &self,
        index: usize,
        context: &Context,
        filler: &str,
    ) -> Vec<(&str, Value)> {
        let conditions = self.statements.get(index).into_iter();
        let values = conditions.flat_map(|it| &it.conditions).flat_map(|it| {
            let values = it.examples(context, filler);
            values.map(|value| (&*it.name, value))
        });
        values.collect()
    }
}

const ANYBODY: Principal = Principal::Root {
    account: AccountId::SYSTEM,
};

impl Statement {
    fn may_match(&self, index: usize, request: &PartialRequest<'_>) -> Option<PossibleMatch<'_>> {
        let subject = Subject {
            caller: request.caller.unwrap_or(&ANYBODY),
            action: "",
            resource: request.resource,
            context: request.context,
            steps: &Steps::default(),
            conditions: Conditions::OfRequest,
        };
        let grasp = self.covers_principal(&subject);
        if request.caller.is_some() && !grasp.any() || !self.covers_resource(&subject) {
            return None;
        }
        let mut open = Vec::new();
        for condition in &self.conditions {
            let templates = condition.operands.iter().flat_map(templates);
            let variables = Vec::from_iter(templates.flat_map(Template::variables));
            let mut keys = variables.iter().copied().chain([&*condition.key]);
            if !keys.all(request.is_known) {
                open.push(OpenCondition {
                    operator: &condition.operator.name,
                    key: &condition.name,
                    variables,
                });
            } else if !condition.holds(request.context, self.effect, subject.steps) {
                return None;
            }
        }
        Some(PossibleMatch {
            index,
            effect: self.effect,
            names: [grasp.direct, grasp.role, grasp.account],
            open,
        })
    }
}

impl Condition {
    fn examples(&self, context: &Context, filler: &str) -> impl Iterator<Item = Value> {
        self.operands.iter().flat_map(move |operand| match operand {
            // Whether the key is absent is no value.
            _ if self.operator.test == Test::Null => Vec::new(),
            Operand::Template(_) | Operand::Arn(_) => {
                let parts = templates(operand).iter();
                let parts = parts.map(|it| example(it, context, filler));
                let text = parts.collect::<Option<Vec<_>>>().map(|it| it.join(":"));
                let ignores_case = self.operator.test == Test::StringEqualsIgnoreCase;
                let cases = text.iter().filter(|_| ignores_case);
                let cases =
                    Vec::from_iter(cases.flat_map(|it| [it.to_uppercase(), it.to_lowercase()]));
                text.into_iter().chain(cases).map(Value::Text).collect()
            }
            Operand::Number(number) => [-0.5, 0.0, 0.5]
                .map(|step| Value::Text((number + step).to_string()))
                .into(),
            Operand::Time(time) => {
                let ms = time.as_millis();
                let around = [ms.saturating_sub(1_000), ms, ms.saturating_add(1_000)];
                around
                    .map(|it| Value::Time(Timestamp::from_millis(it)))
                    .into()
            }
            Operand::Bool(_) => vec![Value::Bool(true), Value::Bool(false)],
            Operand::Binary(bytes) => vec![Value::Text(BASE64.encode(bytes))],
            Operand::Network(network) => {
                let text = network.to_string();
                let address = text.split('/').next().and_then(|it| it.parse().ok());
                Vec::from_iter(address.map(Value::Ip))
            }
        })
    }
}

fn templates(operand: &Operand) -> &[Template] {
    match operand {
        Operand::Template(one) | Operand::Arn(ArnPattern::Expanding(one)) => {
            std::slice::from_ref(one)
        }
        Operand::Arn(ArnPattern::Fields(fields)) => &**fields,
        _ => &[],
    }
}

fn example(template: &Template, context: &Context, filler: &str) -> Option<String> {
    let pieces = template.expand(context, &Steps::default())?;
    let texts = pieces.iter().map(|piece| match piece {
        Piece::Literal(text) => text,
        Piece::One => "x",
        Piece::Many => filler,
    });
    Some(texts.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PolicyKind;

    const KEY: &str = "arn:aws:kms:us-east-1:111122223333:key/k";

    fn policy(resource: &str, condition: &str) -> Policy {
        let text = format!(
            r#"{{"Version":"2012-10-17","Statement":{{"Effect":"Deny","NotAction":"kms:De*",
            "Resource":"{resource}","Condition":{condition}}}}}"#
        );
        Policy::parse(PolicyKind::Identity, &text).unwrap()
    }

    #[test]
    fn a_statement_may_match_unless_its_resource_or_a_known_condition_rules_that_out() {
        let mut context = Context::default();
        context.add("aws:RequestedRegion", "us-east-1");
        let request = PartialRequest {
            caller: None,
            resource: KEY,
            context: &context,
            is_known: &|key| key == "aws:requestedregion",
        };
        for (resource, key, value, expected) in [
            (
                "arn:aws:kms:us-*:*:key/*",
                "aws:RequestedRegion",
                "us-*",
                Some(0),
            ),
            (
                "arn:aws:kms:eu-*:*:key/*",
                "aws:RequestedRegion",
                "us-*",
                None,
            ),
            ("*", "aws:RequestedRegion", "eu-*", None),
            (
                "*",
                "aws:RequestedRegion",
                "${aws:PrincipalTag/home}",
                Some(1),
            ),
            ("*", "kms:EncryptionContext:a", "b", Some(1)),
        ] {
            let policy = policy(
                resource,
                &format!(r#"{{"StringLike":{{"{key}":"{value}"}}}}"#),
            );
            let found = policy.may_match(&request).pop();
            assert_eq!(
                found.map(|it| it.open.len()),
                expected,
                "{resource} {value}"
            );
            assert!(policy.covers_action(0, "kms:Sign") && !policy.covers_action(0, "kms:Decrypt"));
        }
    }

    #[test]
    fn some_tested_value_meets_each_condition_whatever_its_json_type_is() {
        for (operator, value) in [
            ("StringEquals", "42"),
            ("StringEquals", "true"),
            ("StringEquals", r#""a*""#),
            ("StringLike", r#"["a*b?"]"#),
            ("StringEqualsIgnoreCase", r#""Ab""#),
            ("NumericLessThan", "7"),
            ("DateGreaterThan", r#""2030-01-01T00:00:00Z""#),
            ("Bool", "false"),
            ("BinaryEquals", r#""YQ==""#),
            ("IpAddress", r#""10.0.0.0/8""#),
            ("ArnLike", r#""arn:aws:s3:::b/*""#),
        ] {
            let key = "kms:EncryptionContext:a";
            let policy = policy("*", &format!(r#"{{"{operator}":{{"{key}":{value}}}}}"#));
            let values = policy.tested_values(0, &Context::default(), "");
            let meets = |(key, value): (&str, Value)| {
                let mut context = Context::default();
                context.add(key, value);
                let condition = &policy.statements[0].conditions[0];
                condition.holds(&context, Effect::Allow, &Steps::default())
            };
            assert!(values.into_iter().any(meets), "{operator} {value}");
        }
    }
}
