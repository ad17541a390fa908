//! Evaluates the common expressions of CloudFormation templates.

use kms_config::yaml::{self, Dialect, YamlError};
use serde_json::Value;
use std::collections::BTreeMap;

use crate::{context::Context, xml::Element};

/// The type and the physical id of each resource, by logical id.
pub(super) type StackResources = BTreeMap<String, (String, String)>;

/// The values of parameters, exports, resources and their attributes.
pub(super) struct Names(BTreeMap<String, String>);

/// Returns whether a function such as `Fn::If` stands on the way to a property.
pub(super) fn is_computed(properties: &Value, pointer: &str) -> bool {
    let parents = pointer
        .match_indices('/')
        .filter_map(|(end, _)| properties.pointer(pointer.get(..end)?)?.as_object());
    parents
        .flatten()
        .any(|(name, _)| name.starts_with("Fn::") || name == "!If")
}

/// Parses JSON or YAML. A short form such as `!Ref Key` becomes `{"!Ref": "Key"}`.
pub(super) fn parse(text: &str) -> Result<Value, YamlError> {
    serde_json::from_str(text).or_else(|_| yaml::parse(text, Dialect::CloudFormation))
}

impl Names {
    pub(super) fn new(
        context: &Context,
        stack: &Element,
        stacks: &[Element],
        resources: &StackResources,
    ) -> Self {
        let mut names = BTreeMap::new();
        let mut add = |name: &str, value: &str| _ = names.insert(name.to_owned(), value.to_owned());
        add("AWS::AccountId", &context.account.to_string());
        add("AWS::NoValue", "");
        add("AWS::Partition", "aws");
        add("AWS::Region", context.region.as_str());
        add("AWS::StackName", stack.text("StackName"));
        for parameter in stack.items("Parameters") {
            let value = parameter
                .at("ResolvedValue")
                .or(parameter.at("ParameterValue"));
            add(
                parameter.text("ParameterKey"),
                value.map_or("", |it| &it.content),
            );
        }
        for output in stacks.iter().flat_map(|stack| stack.items("Outputs")) {
            add(
                &format!("export {}", output.text("ExportName")),
                output.text("OutputValue"),
            );
        }
        for (name, (kind, id)) in resources {
            add(name, id);
            if kind == "AWS::IAM::Role" {
                add(
                    &format!("{name}.Arn"),
                    &format!("arn:aws:iam::{}:role/{id}", context.account),
                );
            }
            if ["AWS::KMS::Key", "AWS::KMS::ReplicaKey"].contains(&&**kind) {
                add(&format!("{name}.KeyId"), id);
                add(
                    &format!("{name}.Arn"),
                    &context.for_service("kms").arn("key/", id),
                );
            }
        }
        Self(names)
    }

    /// Resolves every expression in a document.
    pub(super) fn resolve_all(&self, document: &Value) -> Option<Value> {
        let is_function =
            |name: &String| name == "Ref" || name.starts_with("Fn::") || name.starts_with('!');
        match document {
            Value::Object(members) if members.keys().any(is_function) => {
                self.resolve(document).map(Value::String)
            }
            Value::Object(members) => members
                .iter()
                .map(|(name, it)| Some((name, self.resolve_all(it)?)))
                .collect(),
            Value::Array(items) => items.iter().map(|it| self.resolve_all(it)).collect(),
            other => Some(other.clone()),
        }
    }

    /// Returns `None` for an expression that needs more than these names, such as `Fn::If`.
    pub(super) fn resolve(&self, expression: &Value) -> Option<String> {
        if let Value::String(text) = expression {
            return Some(text.clone());
        }
        let (function, argument) = expression.as_object()?.iter().next()?;
        let get = |name: &str| self.0.get(name).cloned();
        let join = |parts: &Value, glue| {
            let parts = parts.as_array()?.iter().map(|part| self.resolve(part));
            Some(parts.collect::<Option<Vec<_>>>()?.join(glue))
        };
        match (function.rsplit(['!', ':']).next()?, argument.as_str()) {
            ("Ref" | "GetAtt", Some(name)) => get(name),
            ("GetAtt", None) => get(&join(argument, ".")?),
            ("ImportValue", _) => get(&format!("export {}", self.resolve(argument)?)),
            ("Join", _) => join(argument.get(1)?, argument.get(0)?.as_str()?),
            ("Sub", Some(text)) => {
                let mut parts = text.split("${");
                let start = parts.next()?.to_owned();
                parts.try_fold(start, |done, part| {
                    let (name, rest) = part.split_once('}')?;
                    Some(done + &get(name)? + rest)
                })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_gives_the_same_values_as_json() {
        let yaml =
            "Key: [\n  False, 'true', 7, 012, !!str 1, 2012-10-17\n]\n12: &a !Ref Key\nCopy: *a";
        let json = r#"{"Key": [false, "true", 7, "012", "1", "2012-10-17"],
            "12": {"!Ref": "Key"}, "Copy": {"!Ref": "Key"}}"#;
        assert_eq!(parse(yaml).unwrap(), parse(json).unwrap());
    }

    #[test]
    fn continuation_lines_need_no_deeper_indentation() {
        let yaml = "R:\n  A: !Join ['', [\n  a, b\n  ]]\n  B: 'c\n  d'\n";
        let json = r#"{"R": {"A": {"!Join": ["", ["a", "b"]]}, "B": "c d"}}"#;
        assert_eq!(parse(yaml).unwrap(), parse(json).unwrap());
    }

    #[test]
    fn expressions_are_resolved_in_both_syntaxes_or_not_at_all() {
        let names = Names(
            [("Key.Arn", "a"), ("export a", "b")]
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
        );
        for (text, value) in [
            ("!GetAtt Key.Arn", Some("a")),
            (
                r#"{"Fn::ImportValue": {"Fn::GetAtt": ["Key", "Arn"]}}"#,
                Some("b"),
            ),
            ("!Join ['-', [x, !Sub '<${Key.Arn}>']]", Some("x-<a>")),
            ("!If [Encrypted, a, b]", None),
            ("!Sub '${Other}'", None),
        ] {
            assert_eq!(
                names.resolve(&parse(text).unwrap()).as_deref(),
                value,
                "{text}"
            );
        }
    }
}
