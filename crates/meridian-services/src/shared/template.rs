//! Finds the keys that templates give to resources. Each emulator drops some of these properties.

use serde_json::Value;
use std::collections::BTreeMap;

use super::inventory::pages;
use crate::{
    context::Context,
    error::{Result, ResultExt},
    json::JsonExt,
    services::s3,
    settings::{DECLARED, UNKNOWN_KEY},
    xml::Element,
};

const BUCKET_RULE: &str = "/BucketEncryption/ServerSideEncryptionConfiguration/0";

/// The values of parameters, exports, resources and their attributes.
struct Names(BTreeMap<String, String>);

pub(super) async fn stacks(context: &Context) -> Result<Vec<Element>> {
    let pages = pages(context, "DescribeStacks", &[], "NextToken").await?;
    let all = pages
        .iter()
        .flat_map(|page| page.items("DescribeStacksResult/Stacks"));
    Ok(all
        .filter(|it| it.text("StackStatus") != "DELETE_COMPLETE")
        .cloned()
        .collect())
}

/// Replaces the records of the keys that the stacks of an account and Region declare.
pub(super) async fn declare_keys(context: &Context, stacks: &[Element]) -> Result<()> {
    let mut declared = BTreeMap::new();
    for stack in stacks {
        read_stack(context, stack, stacks, &mut declared)
            .await
            .optional()?;
    }
    let record = format!("{DECLARED}{}/{}", context.account, context.region);
    let before: BTreeMap<String, String> = context.store().get(&record)?.unwrap_or_default();
    for (name, key) in &declared {
        let old = before.get(name);
        if let Some(bucket) = name
            .strip_prefix("s3/")
            .filter(|_| old.map_or("", String::as_str) != key)
        {
            s3::declare_key(&context.for_service("s3"), bucket, old, key).await?;
        }
    }
    context.store().put(&record, &declared).await
}

async fn read_stack(
    context: &Context,
    stack: &Element,
    stacks: &[Element],
    declared: &mut BTreeMap<String, String>,
) -> Result<()> {
    let name = [("StackName", stack.text("StackName"))];
    let template = context.fetch_xml("GetTemplate", &name).await.ok();
    let template = template
        .and_then(|it| parse(it.find_text("TemplateBody")))
        .unwrap_or_default();
    let pages = pages(context, "ListStackResources", &name, "NextToken").await?;
    let resources: Vec<_> = pages
        .iter()
        .flat_map(|page| page.find_all("member"))
        .collect();
    let names = Names::new(context, stack, stacks, &resources);
    for resource in resources {
        let properties = template
            .member("Resources")
            .member(resource.text("LogicalResourceId"))
            .member("Properties");
        let (service, name, key) = match resource.text("ResourceType") {
            "AWS::DynamoDB::Table" => ("dynamodb", "TableName", "/SSESpecification/KMSMasterKeyId"),
            "AWS::Lambda::Function" => ("lambda", "FunctionName", "/KmsKeyArn"),
            "AWS::Logs::LogGroup" => ("logs", "LogGroupName", "/KmsKeyId"),
            "AWS::S3::Bucket" => (
                "s3",
                "BucketName",
                &*format!("{BUCKET_RULE}/ServerSideEncryptionByDefault/KMSMasterKeyID"),
            ),
            _ => continue,
        };
        let name = names
            .resolve(properties.member(name))
            .unwrap_or(resource.text("PhysicalResourceId").to_owned());
        let key = properties
            .pointer(key)
            .map(|it| names.resolve(it).unwrap_or(UNKNOWN_KEY.to_owned()))
            .or_else(|| is_computed(properties, key).then(|| UNKNOWN_KEY.to_owned()))
            .or_else(|| template.is_null().then(|| UNKNOWN_KEY.to_owned()));
        if !["CREATE_IN_PROGRESS", "CREATE_FAILED", "DELETE_COMPLETE"]
            .contains(&resource.text("ResourceStatus"))
        {
            declared.insert(format!("{service}/{name}"), key.unwrap_or_default());
        }
    }
    Ok(())
}

/// Returns whether a function such as `Fn::If` stands on the way to a property.
fn is_computed(properties: &Value, pointer: &str) -> bool {
    let parents = pointer
        .match_indices('/')
        .filter_map(|(end, _)| properties.pointer(pointer.get(..end)?)?.as_object());
    parents
        .flatten()
        .any(|(name, _)| name.starts_with("Fn::") || name == "!If")
}

/// Parses JSON or YAML. A short form such as `!Ref Key` becomes `{"!Ref": "Key"}`.
pub(super) fn parse(text: &str) -> Option<Value> {
    let yaml =
        || serde_json::to_value(serde_norway::from_str::<serde_norway::Value>(text).ok()?).ok();
    serde_json::from_str(text).ok().or_else(yaml)
}

impl Names {
    fn new(context: &Context, stack: &Element, stacks: &[Element], resources: &[&Element]) -> Self {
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
        for resource in resources {
            let [name, id, kind] = ["LogicalResourceId", "PhysicalResourceId", "ResourceType"]
                .map(|it| resource.text(it));
            add(name, id);
            if ["AWS::KMS::Key", "AWS::KMS::ReplicaKey"].contains(&kind) {
                add(&format!("{name}.KeyId"), id);
                add(
                    &format!("{name}.Arn"),
                    &context.for_service("kms").arn("key/", id),
                );
            }
        }
        Self(names)
    }

    /// Returns `None` for an expression that needs more than these names, such as `Fn::If`.
    fn resolve(&self, expression: &Value) -> Option<String> {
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
