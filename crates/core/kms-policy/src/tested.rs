//! Gives the keys and the values that a policy tests.

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use kms_types::{Network, Timestamp};

use crate::{
    Context, Policy, Steps, Value,
    arn_pattern::ArnPattern,
    condition::Condition,
    glob::Piece,
    operator::{Operand, Test},
    template::Template,
};

/// One line of a Condition block.
#[derive(Debug, Clone, Copy)]
pub struct ConditionTest<'p>(pub(crate) &'p Condition);

/// What a request's value is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TestedOperand {
    /// A text, perhaps without regard to case.
    Text(String),
    /// A text in which `*` and `?` are wildcards.
    Pattern(String),
    /// A range of addresses.
    Network(Network),
    /// A number, a time, a boolean or bytes.
    Typed,
}

impl<'p> ConditionTest<'p> {
    /// Returns the operator as it is written.
    pub fn operator(self) -> &'p str {
        &self.0.operator.name
    }

    /// Returns the key as it is written.
    pub fn name(self) -> &'p str {
        &self.0.name
    }

    /// Returns the key in lower case.
    pub fn key(self) -> &'p str {
        &self.0.key
    }

    /// Returns the keys of the policy variables in its values, in lower case.
    pub fn variables(self) -> impl Iterator<Item = &'p str> {
        let templates = self.0.operands.iter().flat_map(templates);
        templates.flat_map(Template::variables)
    }

    /// Returns its values, without those that have a variable which `context` lacks.
    pub fn operands(self, context: &Context) -> impl Iterator<Item = TestedOperand> {
        let operands = self.0.operands.iter();
        let operands = operands.filter(move |_| self.0.operator.test != Test::Null);
        operands.filter_map(move |operand| match operand {
            Operand::Arn(ArnPattern::Never) => None,
            Operand::Arn(ArnPattern::Any) => Some(TestedOperand::Pattern("*".into())),
            Operand::Template(_) | Operand::Arn(_) => {
                let pattern = example(operand, context, "?", "*")?;
                Some(match example(operand, context, "", "")? == pattern {
                    true => TestedOperand::Text(pattern),
                    false => TestedOperand::Pattern(pattern),
                })
            }
            Operand::Network(network) => Some(TestedOperand::Network(*network)),
            Operand::Number(_) | Operand::Time(_) | Operand::Bool(_) | Operand::Binary(_) => {
                Some(TestedOperand::Typed)
            }
        })
    }
}

impl Policy {
    /// Returns the conditions of the statement at `index`.
    pub fn tests(&self, index: usize) -> impl Iterator<Item = ConditionTest<'_>> {
        let statement = self.statements.get(index).into_iter();
        statement.flat_map(|it| &it.conditions).map(ConditionTest)
    }

    /// Returns `true` if a resource or a condition has a policy variable.
    pub fn has_variables(&self) -> bool {
        self.statements.iter().any(|statement| {
            let resources = statement.resources.iter().flat_map(|it| it.members());
            let operands = statement.conditions.iter().flat_map(|it| &it.operands);
            let mut all = resources
                .flat_map(fields)
                .chain(operands.flat_map(templates));
            all.any(Template::has_variables)
        })
    }

    /// Returns the values on both sides of each test of the statement at `index`, with their keys
    /// as written. `filler` stands for each `*`, and `context` has the values of variables.
    pub fn tested_values(
        &self,
        index: usize,
        context: &Context,
        filler: &str,
    ) -> Vec<(&str, Value)> {
        let values = self.tests(index).flat_map(|it| {
            let values = it.0.examples(context, filler);
            values.map(move |value| (it.name(), value))
        });
        values.collect()
    }
}

impl Condition {
    fn examples(&self, context: &Context, filler: &str) -> impl Iterator<Item = Value> {
        self.operands.iter().flat_map(move |operand| match operand {
            // Whether the key is absent is no value.
            _ if self.operator.test == Test::Null => Vec::new(),
            Operand::Template(_) | Operand::Arn(_) => {
                let text = example(operand, context, "x", filler);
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

pub(crate) fn templates(operand: &Operand) -> &[Template] {
    match operand {
        Operand::Template(one) => std::slice::from_ref(one),
        Operand::Arn(pattern) => fields(pattern),
        _ => &[],
    }
}

pub(crate) fn fields(pattern: &ArnPattern) -> &[Template] {
    match pattern {
        ArnPattern::Expanding(one) => std::slice::from_ref(one),
        ArnPattern::Fields(fields) => &**fields,
        ArnPattern::Any | ArnPattern::Never => &[],
    }
}

/// Returns the operand's text with `one` for each `?`, and `many` for each `*`.
fn example(operand: &Operand, context: &Context, one: &str, many: &str) -> Option<String> {
    let fields = templates(operand).iter().map(|template| {
        let pieces = template.expand(context, &Steps::default())?;
        let texts = pieces.iter().map(|piece| match piece {
            Piece::Literal(text) => text,
            Piece::One => one,
            Piece::Many => many,
        });
        Some(texts.collect())
    });
    Some(fields.collect::<Option<Vec<String>>>()?.join(":"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Effect, PolicyKind};

    fn policy(resource: &str, condition: &str) -> Policy {
        let text = format!(
            r#"{{"Version":"2012-10-17","Statement":{{"Effect":"Deny","NotAction":"kms:De*",
            "Resource":"{resource}","Condition":{condition}}}}}"#
        );
        Policy::parse(PolicyKind::Identity, &text).unwrap()
    }

    #[test]
    fn an_operand_is_a_pattern_only_where_its_operator_reads_wildcards() {
        use TestedOperand::{Pattern, Text, Typed};
        let mut context = Context::default();
        context.add("aws:username", "ann");
        for (operator, value, expected) in [
            ("StringEquals", "42", Some(Text("42".into()))),
            ("StringEquals", r#""a*""#, Some(Text("a*".into()))),
            ("StringLike", r#""a${*}""#, Some(Text("a*".into()))),
            (
                "StringLike",
                r#""${aws:username}/?""#,
                Some(Pattern("ann/?".into())),
            ),
            ("StringLike", r#""${aws:PrincipalTag/a}""#, None),
            (
                "ArnLike",
                r#""arn:aws:s3:::*""#,
                Some(Pattern("arn:aws:s3:::*".into())),
            ),
            ("NumericEquals", "42", Some(Typed)),
            ("Null", "true", None),
        ] {
            let line = format!(r#"{{"{operator}":{{"kms:EncryptionContext:a":{value}}}}}"#);
            let policy = policy("*", &line);
            let found = policy.tests(0).flat_map(|it| it.operands(&context)).next();
            assert_eq!(found, expected, "{line}");
            assert_eq!(policy.has_variables(), value.contains("${aws"), "{line}");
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
